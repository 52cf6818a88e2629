//! Pop consumption: delivery, acknowledgement and redelivery, including after kills and power losses.

mod batch_acks;
mod lag;
mod many_cores;
mod orderly;
mod redelivery;
mod retry_share;
mod visits;

use crate::world::{Response, World};
use protocol::message::receipt::{PopTexts, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

type Fields = Vec<(&'static str, String)>;

#[derive(Clone, Debug)]
pub(crate) struct Popped {
    pub(crate) body: String,
    pub(crate) reconsume_times: i32,
    queue_offset: i64,
    receipt: ReceiptHandle,
}

fn text(response: &Response, field: &str) -> String {
    response
        .0
        .ext()
        .get(field)
        .map(|text| text.to_cow().into_owned())
        .unwrap_or_default()
}

/// Pops messages from topic T and builds their receipt handles, as Java's client does.
pub(crate) fn pop(world: &World, more: &[(&str, &str)]) -> (Response, Vec<Popped>) {
    let born = "1";
    let mut fields = vec![
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "-1"),
        ("maxMsgNums", "32"),
        ("invisibleTime", "60000"),
        ("pollTime", "0"),
        ("bornTime", born),
        ("initMode", "0"),
    ];
    for &(name, value) in more {
        fields.retain(|(known, _)| *known != name);
        fields.push((name, value));
    }
    let response = world.request(RequestCode::POP_MESSAGE, &fields, b"");
    let texts = PopTexts {
        start_offsets: text(&response, "startOffsetInfo"),
        offsets: text(&response, "msgOffsetInfo"),
        order_counts: text(&response, "orderCountInfo"),
    };
    let queues = texts.read().unwrap();
    let records = Records::new(response.0.body()).map(|record| {
        let record = record.unwrap();
        let queue = queues
            .iter()
            .find(|queue| queue.queue_id == record.queue_id.to_wire())
            .unwrap();
        let queue_offset = record.queue_offset.0;
        assert!(queue.messages.iter().any(|message| message.0 == queue_offset));
        Popped {
            body: String::from_utf8(record.body.to_vec()).unwrap(),
            reconsume_times: record.reconsume_times,
            queue_offset,
            receipt: ReceiptHandle {
                start_offset: queue.start_offset,
                pop_time: response.number("popTime"),
                invisible_time: response.number("invisibleTime"),
                revive_queue_id: i32::try_from(response.number("reviveQid")).unwrap(),
                topic: queue.topic,
                broker_name: "broker-a".to_owned(),
                queue_id: queue.queue_id,
                queue_offset,
                physical_offset: None,
            },
        }
    });
    let popped: Vec<Popped> = records.collect();
    assert_eq!(
        popped.len(),
        queues.iter().map(|queue| queue.messages.len()).sum::<usize>()
    );
    (response, popped)
}

fn receipt_fields(message: &Popped) -> Vec<(&'static str, String)> {
    vec![
        ("consumerGroup", "g".to_owned()),
        ("topic", "T".to_owned()),
        ("queueId", message.receipt.queue_id.to_string()),
        ("extraInfo", message.receipt.to_string()),
        ("offset", message.queue_offset.to_string()),
    ]
}

fn request(world: &World, code: RequestCode, fields: &[(&'static str, String)]) -> Response {
    let fields: Vec<(&str, &str)> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    world.request(code, &fields, b"")
}

pub(crate) fn acknowledge(world: &World, message: &Popped) -> ResponseCode {
    request(world, RequestCode::ACK_MESSAGE, &receipt_fields(message)).code()
}

pub(crate) fn change_time(world: &World, message: &Popped, time_ms: u32) -> Response {
    let mut fields = receipt_fields(message);
    fields.push(("invisibleTime", time_ms.to_string()));
    request(world, RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &fields)
}

pub(crate) fn bodies(popped: &[Popped]) -> Vec<&str> {
    let mut bodies: Vec<&str> = popped.iter().map(|message| message.body.as_str()).collect();
    bodies.sort_unstable();
    bodies
}

fn consumer_offset(world: &World, queue_id: i32) -> i64 {
    world.committed("g", "T", queue_id).number("offset")
}

#[test]
fn messages_are_delivered_once_and_redelivered_after_their_invisible_time() {
    let world = World::new("", &[]);
    for number in 0..8 {
        world.send("T", number % 4, format!("m{number}").as_bytes());
    }
    let (response, popped) = pop(&world, &[]);
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    assert_eq!(bodies(&popped), ["m0", "m1", "m2", "m3", "m4", "m5", "m6", "m7"]);
    let (response, nothing) = pop(&world, &[]);
    assert_eq!((response.code(), nothing.len()), (ResponseCode::POLLING_TIMEOUT, 0));

    let is_kept = |message: &&Popped| message.body == "m2";
    for message in popped.iter().filter(|message| !is_kept(message)) {
        assert_eq!(acknowledge(&world, message), ResponseCode::SUCCESS);
    }
    let offsets: Vec<i64> = (0..4).map(|queue_id| consumer_offset(&world, queue_id)).collect();
    assert_eq!(offsets, [2, 2, 0, 2], "each offset is the first unacknowledged message");
    world.run_for(59);
    assert!(pop(&world, &[]).1.is_empty());
    world.run_for(2);
    let (_, again) = pop(&world, &[]);
    assert_eq!((bodies(&again), again[0].reconsume_times), (vec!["m2"], 1));
    // A late acknowledgement is accepted, because the message has been consumed.
    let kept = popped.iter().find(is_kept).unwrap();
    assert_eq!(acknowledge(&world, kept), ResponseCode::SUCCESS);
    world.run_for(61);
    assert!(pop(&world, &[]).1.is_empty());
    assert_eq!(consumer_offset(&world, 2), 2);
}

#[test]
fn a_held_pop_is_woken_when_an_invisible_time_expires() {
    let world = World::new("", &[]);
    world.send("T", 1, b"first");
    let (_, first) = pop(&world, &[("invisibleTime", "5000")]);
    let started = world.simulation.now();
    let (_, again) = pop(&world, &[("pollTime", "20000")]);
    let took = world.simulation.now() - started;
    assert_eq!((bodies(&again), again[0].reconsume_times), (vec!["first"], 1));
    assert!(
        took > Duration::from_secs(4) && took < Duration::from_secs(6),
        "{took:?}"
    );
    // The first receipt can no longer change the invisible time. The current one can return the message immediately.
    assert_eq!(change_time(&world, &first[0], 1000).code(), ResponseCode::NO_MESSAGE);
    let changed = change_time(&world, &again[0], 0);
    assert_eq!(
        (changed.code(), changed.number("invisibleTime")),
        (ResponseCode::SUCCESS, 0)
    );
    let (_, third) = pop(&world, &[("pollTime", "20000")]);
    assert_eq!(third[0].reconsume_times, 2);

    let started = world.simulation.now();
    let (response, nothing) = pop(&world, &[("pollTime", "3000")]);
    let took = world.simulation.now() - started;
    assert_eq!((response.code(), nothing.len()), (ResponseCode::POLLING_TIMEOUT, 0));
    assert!(
        took >= Duration::from_secs(3) && took < Duration::from_secs(4),
        "{took:?}"
    );
    assert_eq!(
        pop(&world, &[("consumerGroup", "h"), ("pollTime", "3000")]).1.len(),
        1,
        "another group pops independently"
    );
}

#[test]
fn the_polling_limit_applies_and_notification_and_peek_consume_nothing() {
    let world = World::new("popPollingSize=0\n", &[]);
    world.send("T", 0, b"x");
    assert_eq!(pop(&world, &[]).1.len(), 1);
    let (response, _) = pop(&world, &[("pollTime", "3000")]);
    assert_eq!(response.code(), ResponseCode::POLLING_FULL);
    let queue_fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
    assert_eq!(
        world
            .request(RequestCode::POLLING_INFO, &queue_fields, b"")
            .number("pollingNum"),
        0
    );
    let mut notification = queue_fields.to_vec();
    notification.extend([("pollTime", "0"), ("bornTime", "1")]);
    assert_eq!(
        text(&world.request(RequestCode::NOTIFICATION, &notification, b""), "hasMsg"),
        "false"
    );
    world.send("T", 3, b"y");
    assert_eq!(
        text(&world.request(RequestCode::NOTIFICATION, &notification, b""), "hasMsg"),
        "true"
    );
    let mut peek = queue_fields.to_vec();
    peek.push(("maxMsgNums", "9"));
    for _ in 0..2 {
        let peeked = world.request(RequestCode::PEEK_MESSAGE, &peek, b"");
        assert_eq!(
            (peeked.code(), Records::new(peeked.0.body()).count()),
            (ResponseCode::SUCCESS, 1)
        );
    }
    assert_eq!(bodies(&pop(&world, &[]).1), ["y"]);
}

#[test]
fn an_orderly_pop_blocks_its_queue_while_messages_are_in_flight() {
    let world = World::new("", &[]);
    for body in ["a", "b", "c"] {
        world.send("T", 1, body.as_bytes());
    }
    let ordered = |attempt, max| {
        let fields = [
            ("order", "true"),
            ("attemptId", attempt),
            ("queueId", "1"),
            ("maxMsgNums", max),
            ("invisibleTime", "10000"),
        ];
        pop(&world, &fields).1
    };
    let first = ordered("one", "2");
    assert_eq!(bodies(&first), ["a", "b"]);
    assert!(
        ordered("two", "2").is_empty(),
        "the queue is blocked while messages are in flight"
    );
    let repeated = ordered("one", "2");
    assert_eq!((bodies(&repeated), repeated[0].reconsume_times), (vec!["a", "b"], 0));
    assert_eq!(acknowledge(&world, &repeated[0]), ResponseCode::SUCCESS);
    assert!(ordered("two", "2").is_empty());
    world.run_for(11);
    let again = ordered("two", "2");
    assert_eq!((bodies(&again), again[0].reconsume_times), (vec!["b", "c"], 1));
    assert_eq!(
        acknowledge(&world, &repeated[1]),
        ResponseCode::NO_MESSAGE,
        "the message was redelivered to another consumer"
    );
    for message in &again {
        assert_eq!(acknowledge(&world, message), ResponseCode::SUCCESS);
    }
    assert_eq!(consumer_offset(&world, 1), 3);
}

#[test]
fn a_group_keeps_its_offset_when_it_switches_between_pull_and_pop() {
    let world = World::new("", &[]);
    for number in 0..6 {
        world.send("T", 0, format!("m{number}").as_bytes());
    }
    world.pull("g", "T", 0, 0);
    world.commit("g", "T", 0, 2);
    let (_, popped) = pop(&world, &[("maxMsgNums", "2")]);
    assert_eq!(bodies(&popped), ["m2", "m3"]);
    acknowledge(&world, &popped[1]);
    assert_eq!(consumer_offset(&world, 0), 2);
    // A pull consumer takes over, and commits all but the last message.
    world.commit("g", "T", 0, 5);
    let (_, popped) = pop(&world, &[]);
    assert_eq!(bodies(&popped), ["m5"]);
    acknowledge(&world, &popped[0]);
    assert_eq!(consumer_offset(&world, 0), 6);
    // After a rewind, by an operator or by the group itself, the messages are redelivered.
    world.commit("g", "T", 0, 4);
    assert_eq!(bodies(&pop(&world, &[]).1), ["m4", "m5"]);
}

#[test]
fn filtered_messages_count_as_consumed() {
    let world = World::new("", &[]);
    for number in 0..2000 {
        world.send_tagged("T", 0, if number == 1500 { "b" } else { "a" });
    }
    let (_, popped) = pop(&world, &[("exp", "b"), ("expType", "TAG")]);
    assert_eq!((popped.len(), popped[0].queue_offset), (1, 1500));
    assert_eq!(consumer_offset(&world, 0), 1500);
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    assert!(pop(&world, &[("exp", "b"), ("expType", "TAG")]).1.is_empty());
    assert_eq!(consumer_offset(&world, 0), 2000);
    let refused = pop(&world, &[("exp", "a >"), ("expType", "SQL92")]).0;
    assert_ne!(refused.code(), ResponseCode::SUCCESS);
}

#[test]
fn invalid_receipts_are_refused_without_side_effects() {
    let world = World::new("", &[]);
    for _ in 0..3 {
        world.send("T", 0, b"x");
    }
    let (_, popped) = pop(&world, &[("maxMsgNums", "1")]);
    let refused = |change: &dyn Fn(&mut Fields)| {
        let mut fields = receipt_fields(&popped[0]);
        change(&mut fields);
        request(&world, RequestCode::ACK_MESSAGE, &fields).code()
    };
    assert_eq!(
        refused(&|fields| fields[3].1 = "no receipt".to_owned()),
        ResponseCode::MESSAGE_ILLEGAL
    );
    assert_eq!(
        refused(&|fields| fields[2].1 = "77".to_owned()),
        ResponseCode::MESSAGE_ILLEGAL
    );
    assert_eq!(
        refused(&|fields| fields[1].1 = "nowhere".to_owned()),
        ResponseCode::TOPIC_NOT_EXIST
    );
    for offset in [-1, 1, 2, 3, i64::MAX] {
        let code = refused(&|fields| fields[4].1 = offset.to_string());
        assert_eq!(code, ResponseCode::NO_MESSAGE, "{offset}");
    }
    for (field, value) in [
        ("maxMsgNums", "33"),
        ("maxMsgNums", "0"),
        ("invisibleTime", "-1"),
        ("queueId", "99"),
    ] {
        assert_eq!(
            pop(&world, &[(field, value)]).0.code(),
            ResponseCode::INVALID_PARAMETER,
            "{field}={value}"
        );
    }
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    assert_eq!(pop(&world, &[]).1.len(), 2, "the other messages are unaffected");
}

/// A seeded pseudo-random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// Randomly sends, pops, acknowledges, advances time and kills the broker, then consumes all remaining messages.
fn survive(seed: u64, lines: &str, kill: impl Fn(&World)) {
    let world = World::new(lines, &[]);
    let mut rng = Rng(seed);
    let mut sent = BTreeSet::new();
    let mut in_flight: Vec<Popped> = Vec::new();
    let mut done: BTreeMap<String, u32> = BTreeMap::new();
    let mut next = 0;
    let take = |in_flight: &mut Vec<Popped>, done: &BTreeMap<String, u32>| {
        let (_, popped) = pop(&world, &[("invisibleTime", "3000"), ("maxMsgNums", "5")]);
        for message in popped {
            assert!(
                !done.contains_key(&message.body),
                "{} was redelivered after it was acknowledged: seed {seed}",
                message.body
            );
            in_flight.push(message);
        }
    };
    for _step in 0..60 {
        match rng.below(10) {
            0..=2 => {
                let body = format!("m{next}");
                next += 1;
                let queue_id = i32::try_from(rng.below(4)).unwrap();
                if world.send("T", queue_id, body.as_bytes()).code() == ResponseCode::SUCCESS {
                    sent.insert(body);
                }
            }
            3..=5 => take(&mut in_flight, &done),
            6 | 7 if !in_flight.is_empty() => {
                let which = usize::try_from(rng.below(in_flight.len() as u64)).unwrap();
                let message = in_flight.swap_remove(which);
                if acknowledge(&world, &message) == ResponseCode::SUCCESS {
                    *done.entry(message.body).or_default() += 1;
                }
            }
            8 => world.simulation.run_for(Duration::from_millis(rng.below(2500))),
            9 => kill(&world),
            _ => {}
        }
    }
    for _round in 0..40 {
        world.run_for(1);
        take(&mut in_flight, &done);
        for message in std::mem::take(&mut in_flight) {
            assert_eq!(acknowledge(&world, &message), ResponseCode::SUCCESS, "seed {seed}");
            *done.entry(message.body).or_default() += 1;
        }
    }
    let left: Vec<&String> = sent.iter().filter(|body| !done.contains_key(*body)).collect();
    assert!(
        left.is_empty(),
        "never delivered or never redelivered: {left:?}, seed {seed}"
    );
}

#[test]
fn repeated_kills_lose_no_message_and_redeliver_no_acknowledged_one() {
    for seed in 0..12 {
        survive(seed, "", |world| {
            world.simulation.kill(world.broker);
            world.restart();
        });
    }
}

#[test]
fn power_losses_with_sync_flush_lose_no_message_and_redeliver_no_acknowledged_one() {
    for seed in 100..112 {
        survive(seed, "flushDiskType=SYNC_FLUSH\n", |world| {
            world.simulation.crash(world.broker);
            world.restart();
        });
    }
}

#[test]
fn a_receipt_of_another_topic_acknowledges_nothing() {
    let world = World::new("", &[]);
    let topics = ["Earlier", "T", "Later"];
    for topic in topics {
        world.send(topic, 0, topic.as_bytes());
    }
    let [earlier, _own, later] = topics.map(|topic| {
        world.run_for(1);
        pop(&world, &[("topic", topic)]).1.remove(0)
    });
    acknowledge(&world, &earlier);
    assert_eq!(acknowledge(&world, &later), ResponseCode::NO_MESSAGE);
    world.run_for(61);
    assert_eq!(bodies(&pop(&world, &[]).1), ["T"]);
}
