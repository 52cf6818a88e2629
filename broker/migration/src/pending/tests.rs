//! The records are shaped like those of RocketMQ 5.5.0, unless a test names another release.

use super::*;
use crate::ordered_pops;
use protocol::message::record::RecordFields;
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};

const REVIVE: &str = "rmq_sys_REVIVE_LOG_c";
const CHECKPOINT: &str =
    r#"{"bm":0,"bn":"a","c":"g","d":[0,1,5],"it":6000,"n":3,"pt":17,"q":0,"ro":0,"so":10,"sp":false,"t":"T"}"#;
const ACK: &str = r#"{"ao":10,"bn":"a","c":"g","pt":17,"q":0,"so":10,"t":"T"}"#;
const BATCH_ACK: &str = r#"{"ao":-1,"aol":[11,15],"bn":"a","c":"g","pt":17,"q":0,"so":10,"t":"T"}"#;

struct Log {
    counter: PendingCounter,
    next: BTreeMap<&'static str, i64>,
}

impl Log {
    /// `offsets` are the consumer offsets in queue 0, by `topic@group`.
    fn new(offsets: &[(&str, i64)]) -> Log {
        let offsets = offsets
            .iter()
            .map(|&(key, offset)| (key.to_owned(), BTreeMap::from([(0, offset)])));
        Log {
            counter: PendingCounter::new(offsets.collect(), &[]),
            next: BTreeMap::new(),
        }
    }

    /// `properties` is `NAME=value;...`.
    fn put(&mut self, topic: &'static str, properties: &str, body: &str) -> PendingCounts {
        let host = "10.0.0.1:10911".parse().unwrap();
        let next = self.next.entry(topic).or_default();
        let fields = RecordFields {
            queue_id: QueueId::ZERO,
            flag: 0,
            queue_offset: QueueOffset(*next),
            physical_offset: PhysicalOffset::from_wire(0).unwrap(),
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: body.as_bytes(),
            topic,
            properties: &properties.replace('=', "\u{1}").replace(';', "\u{2}"),
        };
        let mut record = bytes::BytesMut::new();
        fields.encode(&mut record).unwrap();
        *next += 1;
        self.counter.observe(&RecordView::decode(&record).unwrap());
        self.counter.counts()
    }

    fn pop_record(&mut self, topic: &'static str, tag: &str, body: &str) -> PendingCounts {
        self.put(
            topic,
            &format!("TAGS={tag};REAL_TOPIC={REVIVE};REAL_QID=0;TIMER_OUT_MS=6017;"),
            body,
        )
    }
}

#[test]
fn pops_are_in_flight_until_they_are_acknowledged() {
    let mut log = Log::new(&[]);
    assert_eq!(log.pop_record(topics::TIMER_TOPIC, "ck", CHECKPOINT).in_flight_pops, 3);
    assert_eq!(log.pop_record(topics::TIMER_TOPIC, "ack", ACK).in_flight_pops, 2);
    assert_eq!(log.pop_record(topics::TIMER_TOPIC, "bAck", BATCH_ACK).in_flight_pops, 0);
    // The broker stopped after the timer had copied the checkpoint, and before it copied the acknowledgements.
    assert_eq!(log.pop_record(REVIVE, "ck", CHECKPOINT), PendingCounts::default());
    assert_eq!(log.pop_record(REVIVE, "ck", "{}").unreadable_pop_records, 1);
}

#[test]
fn an_acknowledgement_of_release_5_0_is_understood() {
    let mut log = Log::new(&[]);
    log.pop_record(topics::TIMER_TOPIC, "ck", CHECKPOINT);
    let ack = r#"{"ackOffset":11,"consumerGroup":"g","popTime":17,"queueId":0,"startOffset":10,"topic":"T"}"#;
    assert_eq!(log.pop_record(topics::TIMER_TOPIC, "ack", ack).in_flight_pops, 2);
}

#[test]
fn pops_that_apache_has_moved_to_the_retry_topic_are_not_in_flight() {
    for (revived, in_flight) in [(-1, 3), (0, 0)] {
        let mut log = Log::new(&[("rmq_sys_REVIVE_LOG_c@CID_RMQ_SYS_REVIVE_GROUP", revived)]);
        log.pop_record(topics::TIMER_TOPIC, "ck", CHECKPOINT);
        assert_eq!(log.pop_record(REVIVE, "ck", CHECKPOINT).in_flight_pops, in_flight);
    }
}

#[test]
fn a_timer_counts_once_until_it_is_delivered_or_recalled() {
    let mut log = Log::new(&[]);
    let timer = |id: &str| format!("UNIQ_KEY={id};REAL_TOPIC=T;REAL_QID=0;TIMER_OUT_MS=9000;");
    log.put(topics::TIMER_TOPIC, &timer("A"), "a");
    log.put(topics::TIMER_TOPIC, &timer("B"), "b");
    assert_eq!(
        log.put(topics::TIMER_TOPIC, &(timer("A") + "TIMER_ROLL_TIMES=1;"), "a")
            .timers,
        2
    );
    assert_eq!(
        log.put(topics::TIMER_TOPIC, &(timer("B") + "TIMER_DEL_UNIQKEY=T+B;"), "0")
            .timers,
        1
    );
    assert_eq!(log.put("T", "UNIQ_KEY=A;TIMER_OUT_MS=9000;", "a").timers, 0);
}

#[test]
fn the_end_of_any_copy_of_a_half_message_ends_its_transaction() {
    let mut log = Log::new(&[("RMQ_SYS_TRANS_HALF_TOPIC@CID_RMQ_SYS_TRANS", 1)]);
    let half = |id: &str| format!("UNIQ_KEY={id};__transactionId__={id};REAL_TOPIC=T;REAL_QID=0;");
    assert_eq!(log.put(topics::TRANS_HALF_TOPIC, &half("done"), "").transactions, 0);
    log.put(topics::TRANS_HALF_TOPIC, &half("A"), "");
    let copy = half("A") + "TRANSACTION_CHECK_TIMES=1;";
    assert_eq!(log.put(topics::TRANS_HALF_TOPIC, &copy, "").transactions, 1);
    // An identical message from the producer is not a copy.
    assert_eq!(log.put(topics::TRANS_HALF_TOPIC, &half("A"), "").transactions, 2);
    assert_eq!(log.put(topics::TRANS_OP_HALF_TOPIC, "TAGS=d;", "0,1,").transactions, 1);
    assert_eq!(
        log.put(topics::ROCKSDB_TRANS_HALF_TOPIC, &half("B"), "").transactions,
        2
    );
    assert_eq!(
        log.put(topics::ROCKSDB_TRANS_OP_HALF_TOPIC, &half("B"), "")
            .transactions,
        1
    );
}

#[test]
fn an_orderly_pop_is_unfinished_from_its_first_unacknowledged_message() {
    let text = br#"{"table":{"F@g":{0:{"cm":5,"i":6000,"o":[10,1,2,4],"oc":{11:2},"ot":{14:9017},"popTime":17},
        1:{"cm":1,"i":6000,"o":[3],"popTime":17}}}}"#;
    let [queue] = &ordered_pops(text).unwrap()[..] else {
        panic!("only queue 0 is unfinished");
    };
    let messages = queue.messages.iter();
    let messages = messages.map(|(offset, one)| (*offset, one.invisible_ms, one.deliveries, one.is_acknowledged));
    assert_eq!(
        messages.collect::<Vec<_>>(),
        [(11, 6000, 3, false), (12, 6000, 1, true), (14, 9000, 1, false)]
    );
    assert_eq!(queue.popped, 11..15);
}
