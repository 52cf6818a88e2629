//! Pop consumers: what they are given, what comes again, and what does not, through kills and power cuts too.

use crate::world::{Answer, World};
use protocol::message::receipt::{PopTexts, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Fields of a request.
type Fields = Vec<(&'static str, String)>;

/// A message that was popped.
#[derive(Clone, Debug)]
pub(crate) struct Popped {
    pub(crate) body: String,
    pub(crate) reconsume_times: i32,
    queue_offset: i64,
    receipt: ReceiptHandle,
}

fn text(answer: &Answer, field: &str) -> String {
    answer
        .0
        .ext()
        .get(field)
        .map(|text| text.to_cow().into_owned())
        .unwrap_or_default()
}

/// Asks for messages of topic T, as Java's client does, and makes the receipts that it makes.
pub(crate) fn pop(world: &World, more: &[(&str, &str)]) -> (Answer, Vec<Popped>) {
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
    let answer = world.ask(RequestCode::POP_MESSAGE, &fields, b"");
    let texts = PopTexts {
        start_offsets: text(&answer, "startOffsetInfo"),
        offsets: text(&answer, "msgOffsetInfo"),
        order_counts: text(&answer, "orderCountInfo"),
    };
    let queues = texts.read().unwrap();
    let records = Records::new(answer.0.body()).map(|record| {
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
                pop_time: answer.number("popTime"),
                invisible_time: answer.number("invisibleTime"),
                revive_queue_id: i32::try_from(answer.number("reviveQid")).unwrap(),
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
    (answer, popped)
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

fn ask(world: &World, code: RequestCode, fields: &[(&'static str, String)]) -> Answer {
    let fields: Vec<(&str, &str)> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    world.ask(code, &fields, b"")
}

pub(crate) fn acknowledge(world: &World, message: &Popped) -> ResponseCode {
    ask(world, RequestCode::ACK_MESSAGE, &receipt_fields(message)).code()
}

pub(crate) fn change_time(world: &World, message: &Popped, time_ms: u32) -> Answer {
    let mut fields = receipt_fields(message);
    fields.push(("invisibleTime", time_ms.to_string()));
    ask(world, RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &fields)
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
fn messages_of_all_queues_are_given_once_and_again_when_their_time_is_over() {
    let world = World::new("", &[]);
    for number in 0..8 {
        world.send("T", number % 4, format!("m{number}").as_bytes());
    }
    let (answer, popped) = pop(&world, &[]);
    assert_eq!(answer.code(), ResponseCode::SUCCESS, "{}", answer.remark());
    assert_eq!(bodies(&popped), ["m0", "m1", "m2", "m3", "m4", "m5", "m6", "m7"]);
    let (answer, nothing) = pop(&world, &[]);
    assert_eq!((answer.code(), nothing.len()), (ResponseCode::POLLING_TIMEOUT, 0));

    let is_kept = |message: &&Popped| message.body == "m2";
    for message in popped.iter().filter(|message| !is_kept(message)) {
        assert_eq!(acknowledge(&world, message), ResponseCode::SUCCESS);
    }
    let offsets: Vec<i64> = (0..4).map(|queue_id| consumer_offset(&world, queue_id)).collect();
    assert_eq!(offsets, [2, 2, 0, 2], "the first message that is not done");
    world.run_for(59);
    assert!(pop(&world, &[]).1.is_empty());
    world.run_for(2);
    let (_, again) = pop(&world, &[]);
    assert_eq!((bodies(&again), again[0].reconsume_times), (vec!["m2"], 1));
    // A late acknowledgement counts: whoever has consumed it has.
    let kept = popped.iter().find(is_kept).unwrap();
    assert_eq!(acknowledge(&world, kept), ResponseCode::SUCCESS);
    world.run_for(61);
    assert!(pop(&world, &[]).1.is_empty());
    assert_eq!(consumer_offset(&world, 2), 2);
}

#[test]
fn a_pop_waits_for_a_message_and_for_the_end_of_anothers_time() {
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
    // The one who had it first may not keep it longer now; who has it may give it back at once.
    assert_eq!(change_time(&world, &first[0], 1000).code(), ResponseCode::NO_MESSAGE);
    let changed = change_time(&world, &again[0], 0);
    assert_eq!(
        (changed.code(), changed.number("invisibleTime")),
        (ResponseCode::SUCCESS, 0)
    );
    let (_, third) = pop(&world, &[("pollTime", "20000")]);
    assert_eq!(third[0].reconsume_times, 2);

    let started = world.simulation.now();
    let (answer, nothing) = pop(&world, &[("pollTime", "3000")]);
    let took = world.simulation.now() - started;
    assert_eq!((answer.code(), nothing.len()), (ResponseCode::POLLING_TIMEOUT, 0));
    assert!(
        took >= Duration::from_secs(3) && took < Duration::from_secs(4),
        "{took:?}"
    );
    assert_eq!(
        pop(&world, &[("consumerGroup", "h"), ("pollTime", "3000")]).1.len(),
        1,
        "another group has its own"
    );
}

#[test]
fn who_waits_is_counted_and_one_too_many_is_told_so() {
    let world = World::new("popPollingSize=0\n", &[]);
    world.send("T", 0, b"x");
    assert_eq!(pop(&world, &[]).1.len(), 1);
    let (answer, _) = pop(&world, &[("pollTime", "3000")]);
    assert_eq!(answer.code(), ResponseCode::POLLING_FULL);
    let place = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
    assert_eq!(
        world.ask(RequestCode::POLLING_INFO, &place, b"").number("pollingNum"),
        0
    );
    let mut notification = place.to_vec();
    notification.extend([("pollTime", "0"), ("bornTime", "1")]);
    assert_eq!(
        text(&world.ask(RequestCode::NOTIFICATION, &notification, b""), "hasMsg"),
        "false"
    );
    world.send("T", 3, b"y");
    assert_eq!(
        text(&world.ask(RequestCode::NOTIFICATION, &notification, b""), "hasMsg"),
        "true"
    );
    let mut peek = place.to_vec();
    peek.push(("maxMsgNums", "9"));
    for _ in 0..2 {
        let peeked = world.ask(RequestCode::PEEK_MESSAGE, &peek, b"");
        assert_eq!(
            (peeked.code(), Records::new(peeked.0.body()).count()),
            (ResponseCode::SUCCESS, 1)
        );
    }
    assert_eq!(bodies(&pop(&world, &[]).1), ["y"]);
}

#[test]
fn a_group_in_order_has_one_hand_a_queue() {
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
    assert!(ordered("two", "2").is_empty(), "the queue waits for them");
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
        "another one is at it now"
    );
    for message in &again {
        assert_eq!(acknowledge(&world, message), ResponseCode::SUCCESS);
    }
    assert_eq!(consumer_offset(&world, 1), 3);
}

#[test]
fn a_group_changes_between_pull_and_pop_and_loses_no_place() {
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
    // A pull consumer takes over, and is done with all but the last.
    world.commit("g", "T", 0, 5);
    let (_, popped) = pop(&world, &[]);
    assert_eq!(bodies(&popped), ["m5"]);
    acknowledge(&world, &popped[0]);
    assert_eq!(consumer_offset(&world, 0), 6);
    // Sent back by an operator or by itself, it gets all again.
    world.commit("g", "T", 0, 4);
    assert_eq!(bodies(&pop(&world, &[]).1), ["m4", "m5"]);
}

#[test]
fn what_a_filter_does_not_want_is_done() {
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
fn receipts_that_are_none_are_refused_and_harm_nobody() {
    let world = World::new("", &[]);
    for _ in 0..3 {
        world.send("T", 0, b"x");
    }
    let (_, popped) = pop(&world, &[("maxMsgNums", "1")]);
    let refused = |change: &dyn Fn(&mut Fields)| {
        let mut fields = receipt_fields(&popped[0]);
        change(&mut fields);
        ask(&world, RequestCode::ACK_MESSAGE, &fields).code()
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
    assert_eq!(pop(&world, &[]).1.len(), 2, "the others are still there");
}

/// Small numbers that look random, the same for the same seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// Sends, pops, acknowledges and lets time pass while the broker dies now and then; then all that is left is consumed.
fn survive(seed: u64, lines: &str, die: impl Fn(&World)) {
    let world = World::new(lines, &[]);
    let mut dice = Dice(seed);
    let mut sent = BTreeSet::new();
    let mut in_hand: Vec<Popped> = Vec::new();
    let mut done: BTreeMap<String, u32> = BTreeMap::new();
    let mut next = 0;
    let take = |in_hand: &mut Vec<Popped>, done: &BTreeMap<String, u32>| {
        let (_, popped) = pop(&world, &[("invisibleTime", "3000"), ("maxMsgNums", "5")]);
        for message in popped {
            assert!(
                !done.contains_key(&message.body),
                "{} came again after it was acknowledged: seed {seed}",
                message.body
            );
            in_hand.push(message);
        }
    };
    for _step in 0..60 {
        match dice.below(10) {
            0..=2 => {
                let body = format!("m{next}");
                next += 1;
                let queue_id = i32::try_from(dice.below(4)).unwrap();
                if world.send("T", queue_id, body.as_bytes()).code() == ResponseCode::SUCCESS {
                    sent.insert(body);
                }
            }
            3..=5 => take(&mut in_hand, &done),
            6 | 7 if !in_hand.is_empty() => {
                let which = usize::try_from(dice.below(in_hand.len() as u64)).unwrap();
                let message = in_hand.swap_remove(which);
                if acknowledge(&world, &message) == ResponseCode::SUCCESS {
                    *done.entry(message.body).or_default() += 1;
                }
            }
            8 => world.simulation.run_for(Duration::from_millis(dice.below(2500))),
            9 => die(&world),
            _ => {}
        }
    }
    for _round in 0..40 {
        world.run_for(1);
        take(&mut in_hand, &done);
        for message in std::mem::take(&mut in_hand) {
            assert_eq!(acknowledge(&world, &message), ResponseCode::SUCCESS, "seed {seed}");
            *done.entry(message.body).or_default() += 1;
        }
    }
    let left: Vec<&String> = sent.iter().filter(|body| !done.contains_key(*body)).collect();
    assert!(left.is_empty(), "never given, or never again: {left:?}, seed {seed}");
}

#[test]
fn killed_again_and_again_nothing_is_lost_and_nothing_comes_after_its_acknowledgement() {
    for seed in 0..12 {
        survive(seed, "", |world| {
            world.simulation.kill(world.broker);
            world.restart();
        });
    }
}

#[test]
fn the_same_holds_through_power_cuts_where_each_commit_is_synced() {
    for seed in 100..112 {
        survive(seed, "flushDiskType=SYNC_FLUSH\n", |world| {
            world.simulation.crash(world.broker);
            world.restart();
        });
    }
}
