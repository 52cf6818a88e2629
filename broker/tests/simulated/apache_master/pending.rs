//! The unfinished work of an Apache master, after a takeover with four shards. The master's offsets and its timer
//! checkpoint lag behind its log, as they do when it stops.

use super::{MASTER, Pair, SLAVE};
use crate::pending_messages::bodies;
use crate::pop;
use crate::world::{LIMIT, STORE};
use protocol::model::QueueId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use shard::message::recall::Handle;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

const TIMER: &str = "rmq_sys_wheel_timer";
const REVIVE: &str = "rmq_sys_REVIVE_LOG_c";
const HALF: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
const HOUR_MS: i64 = 3_600_000;

struct Master {
    pair: Pair,
    next: RefCell<BTreeMap<(&'static str, i32), i64>>,
    now_ms: i64,
}

impl Master {
    fn new() -> Master {
        let pair = Pair::configured(&format!("{SLAVE}shards=4\n"), 0);
        let now_ms = pair.world.simulation.on(pair.master, runtime::wall_clock_ms);
        let next = RefCell::default();
        Master { pair, next, now_ms }
    }

    /// `properties` is `NAME=value;...`.
    fn put(&self, topic: &'static str, queue_id: i32, properties: &str, body: &str) {
        let mut next = self.next.borrow_mut();
        let next = next.entry((topic, queue_id)).or_default();
        let properties = properties.replace('=', "\u{1}").replace(';', "\u{2}");
        let Pair { world, apache, master } = &self.pair;
        let put = || apache.put_body(topic, (queue_id, *next), &properties, body.as_bytes());
        world.simulation.on(*master, put);
        *next += 1;
    }

    /// Appends a pending message for a queue of T. Its name is its body and its ID.
    fn pending(&self, topic: &'static str, queue_id: i32, name: &str, more: &str) {
        let properties = format!("UNIQ_KEY={name};REAL_TOPIC=T;REAL_QID={queue_id};{more}");
        self.put(topic, 0, &properties, name);
    }

    fn deliver(&self, queue_id: i32, name: &str, more: &str) {
        self.put("T", queue_id, &format!("UNIQ_KEY={name};{more}"), name);
    }

    fn due_in(&self, wait_ms: i64) -> String {
        format!("TIMER_OUT_MS={};", self.now_ms + wait_ms)
    }

    fn pop_record(&self, topic: &'static str, tag: &str, popped_ms: i64, fields: &str) {
        let properties = format!("TAGS={tag};REAL_TOPIC={REVIVE};REAL_QID=0;{}", self.due_in(20_000));
        let body = format!(r#"{{"c":"g","t":"T","q":0,"pt":{},{fields}}}"#, self.now_ms + popped_ms);
        self.put(topic, 0, &properties, &body);
    }

    fn report(&self, offsets: &str, (read_ms, queue_offset): (i64, i64)) {
        let apache = &self.pair.apache;
        apache.offsets.replace(format!(r#"{{"offsetTable":{{{offsets}}}}}"#));
        let checkpoint = [self.now_ms + read_ms, 0, queue_offset, 0].map(i64::to_be_bytes);
        apache.extra.replace(Some(Box::new(move |request| {
            let is_wanted = request.request_code() == RequestCode::GET_TIMER_CHECK_POINT;
            is_wanted.then(|| (ResponseCode::SUCCESS, Vec::new(), checkpoint.concat()))
        })));
    }

    /// Takes over twice: the second start finds the marker file, as after a crash just before its removal.
    fn take_over(&self) {
        let Pair { world, master, .. } = &self.pair;
        self.pair.await_replication();
        world.run_for(3);
        world.simulation.kill(*master);
        let master = format!("{MASTER}shards=4\nrecallMessageEnable=true\n");
        world.restart_with(&format!("{master}timerStopDequeue=true\n"));
        let marked = replication::apache::mark(Path::new(STORE));
        world.simulation.block_on(world.broker, marked, LIMIT).unwrap().unwrap();
        world.restart_with(&master);
    }

    fn delivered(&self) -> Vec<String> {
        let queues = (0..4).flat_map(|queue_id| bodies(&self.pair.world, "T", queue_id));
        let mut all: Vec<String> = queues.collect();
        all.sort();
        all
    }
}

#[test]
fn only_unacknowledged_pops_are_redelivered_when_their_invisible_time_ends() {
    let master = Master::new();
    for number in 0..9 {
        master.deliver(0, &format!("m{number}"), "");
    }
    // Apache has moved m0 to the retry topic.
    let revived = r#""so":0,"n":1,"it":1"#;
    master.pop_record(TIMER, "ck", -3, revived);
    master.pop_record(REVIVE, "ck", -3, revived);
    // The checkpoint of m1 is due, and Apache has not handled it yet.
    master.pop_record(REVIVE, "ck", -2, r#""so":1,"n":1,"it":1"#);
    master.pop_record(TIMER, "ck", 0, r#""so":2,"n":6,"d":[0,1,2,3,4,5],"it":20000"#);
    master.pop_record(TIMER, "ack", 0, r#""so":2,"ao":2"#);
    master.pop_record(TIMER, "bAck", 0, r#""so":2,"ao":-1,"aol":[4,7]"#);
    // The invisible time of m5 was extended.
    master.pop_record(TIMER, "ck", 1, r#""so":5,"n":1,"d":[0],"it":60000"#);
    master.pop_record(TIMER, "ack", 0, r#""so":2,"ao":5"#);
    let offsets = format!(r#""T@g":{{0:2}},"{REVIVE}@CID_RMQ_SYS_REVIVE_GROUP":{{0:0}}"#);
    master.report(&offsets, (0, 8));
    master.take_over();
    let world = &master.pair.world;
    let consume = || {
        let (_response, popped) = pop::pop(world, &[("queueId", "0")]);
        for message in &popped {
            assert_eq!(pop::acknowledge(world, message), ResponseCode::SUCCESS);
        }
        pop::bodies(&popped).join(" ")
    };
    assert_eq!(consume(), "m1 m8");
    world.run_for(20);
    assert_eq!(consume(), "m3 m6");
    world.run_for(40);
    assert_eq!(consume(), "m5");
    assert_eq!(world.committed("g", "T", 0).number("offset"), 9);
}

#[test]
fn every_timer_is_delivered_once() {
    // The RocksDB engine leaves the queue offset in the checkpoint at 0.
    for (queue_offset, rolled) in [(6, "TIMER_ROLL_TIMES=1;"), (0, "TIMER_ROLL_LABEL=R;")] {
        let master = Master::new();
        let (old, now, later) = (master.due_in(-HOUR_MS), master.due_in(-500), master.due_in(100_000));
        master.pending(TIMER, 0, "old", &old);
        master.pending(TIMER, 1, "rolled", &later);
        master.pending(TIMER, 2, "just delivered", &now);
        master.pending(TIMER, 2, "same slot", &now);
        master.pending(TIMER, 3, "later", &later);
        master.pending(TIMER, 1, "rolled", &format!("{later}{rolled}"));
        master.pending(TIMER, 3, "not in the wheel", &old);
        master.deliver(0, "old", &old);
        master.deliver(2, "just delivered", &now);
        master.report("", (-1000, queue_offset));
        master.take_over();
        master.pair.world.run_for(1);
        assert_eq!(
            master.delivered(),
            ["just delivered", "not in the wheel", "old", "same slot"]
        );
        master.pair.world.run_for(100);
        let all = [
            "just delivered",
            "later",
            "not in the wheel",
            "old",
            "rolled",
            "same slot",
        ];
        assert_eq!(master.delivered(), all);
    }
}

#[test]
fn apaches_recalls_and_recall_handles_apply_after_the_takeover() {
    let master = Master::new();
    let due = master.due_in(30_000);
    for (queue_id, name) in (0..).zip(["before", "after", "kept", "reimported"]) {
        master.pending(TIMER, queue_id, name, &due);
    }
    master.pending(TIMER, 0, "before", &format!("{due}TIMER_DEL_UNIQKEY=T+before;"));
    master.report("", (0, 5));
    master.take_over();
    let world = &master.pair.world;
    let recall = |id: &str, queue_id| {
        let handle = Handle {
            topic: "T".to_owned(),
            broker_name: "broker-a".to_owned(),
            due_ms: master.now_ms + 30_001,
            unique_id: id.to_owned(),
            queue_id,
        };
        let handle = handle.encode();
        let fields = [("producerGroup", "p"), ("topic", "T"), ("recallHandle", &handle)];
        world.request(RequestCode::RECALL_MESSAGE, &fields, b"").code()
    };
    assert_eq!(recall("after", None), ResponseCode::SUCCESS);
    // RingMQ's own handle, for a message that has been to Apache and back.
    assert_eq!(recall("reimported", QueueId::new(3)), ResponseCode::SUCCESS);
    assert_eq!(recall("unknown", None), ResponseCode::ILLEGAL_OPERATION);
    world.run_for(30);
    assert_eq!(master.delivered(), ["kept"]);
}

#[test]
fn a_delayed_message_that_apache_delivered_after_its_last_report_is_not_repeated() {
    let master = Master::new();
    for name in ["first", "second"] {
        master.pending("SCHEDULE_TOPIC_XXXX", 1, name, "DELAY=1;");
    }
    master.pair.world.run_for(2);
    master.deliver(1, "first", "");
    master.take_over();
    master.pair.world.run_for(2);
    assert_eq!(master.delivered(), ["first", "second"]);
}

#[test]
fn every_open_transaction_is_checked_once() {
    let master = Master::new();
    let half = |topic, queue_id, name: &str, more: &str| {
        let more = format!("PGROUP=p;TRAN_MSG=true;__transactionId__={name};{more}");
        master.pending(topic, queue_id, name, &more);
    };
    for more in ["", "TRANSACTION_CHECK_TIMES=1;"] {
        for (queue_id, name) in (0..).zip(["open", "rolled back", "committed", "open too"]) {
            half(HALF, queue_id, name, more);
        }
    }
    master.put("RMQ_SYS_TRANS_OP_HALF_TOPIC", 0, "TAGS=d;", "5,");
    // The op record of this commit was still in the master's memory.
    master.deliver(2, "committed", "");
    for name in ["open in RocksDB", "ended in RocksDB"] {
        half("RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC", 1, name, "");
    }
    let ended = "REAL_TOPIC=T;__transactionId__=ended in RocksDB;";
    master.put("RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC", 0, ended, "0");
    master.take_over();
    let world = &master.pair.world;
    world.produce("p");
    world.run_for(15);
    let mut checked = world.checks();
    checked.sort();
    assert_eq!(checked, ["T: open", "T: open in RocksDB", "T: open too"]);
}
