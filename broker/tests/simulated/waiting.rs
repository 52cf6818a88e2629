//! Messages that wait: timers are delivered in time and once, transactions end once, whatever happens to the broker meanwhile.

use crate::world::{Answer, World};
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::names;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const COMMIT: &str = "8";
const ROLLBACK: &str = "12";

fn send_until_ok(world: &World, topic: &str) {
    world.await_that("a send is answered OK", |world| {
        world.send(topic, 0, b"first").code() == ResponseCode::SUCCESS
    });
}

/// A message as a consumer gets it.
#[derive(Clone, Debug)]
struct Got {
    body: String,
    store_ms: i64,
    properties: BTreeMap<String, String>,
}

/// All messages of a queue.
fn all(world: &World, topic: &str, queue_id: i32) -> Vec<Got> {
    let mut got = Vec::new();
    loop {
        let answer = world.pull("g", topic, queue_id, i64::try_from(got.len()).unwrap());
        let before = got.len();
        for record in Records::new(answer.0.body()) {
            let record = record.unwrap();
            let properties = record.each_property();
            got.push(Got {
                body: String::from_utf8(record.body.to_vec()).unwrap(),
                store_ms: record.store_timestamp,
                properties: properties
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            });
        }
        if got.len() == before {
            return got;
        }
    }
}

pub(crate) fn bodies(world: &World, topic: &str, queue_id: i32) -> Vec<String> {
    all(world, topic, queue_id)
        .into_iter()
        .map(|message| message.body)
        .collect()
}

fn text(answer: &Answer, field: &str) -> String {
    let value = answer.0.ext().get(field).map(|text| text.to_cow().into_owned());
    value.unwrap_or_else(|| panic!("no {field}: {}", answer.remark()))
}

pub(crate) fn half(world: &World, topic: &str, queue_id: i32, more: &str, body: &str) -> Answer {
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}{more}");
    let answer = world.send_with(topic, queue_id, &properties, body.as_bytes());
    assert_eq!(answer.code(), ResponseCode::SUCCESS, "{}", answer.remark());
    answer
}

pub(crate) fn end(world: &World, half: &Answer, group: &str, what: &str) -> Answer {
    let place = OffsetMessageId::decode(&text(half, "msgId")).unwrap().physical_offset;
    end_at(
        world,
        (&place.to_wire().to_string(), &text(half, "queueOffset")),
        group,
        what,
    )
}

pub(crate) fn end_at(world: &World, (place, queue_offset): (&str, &str), group: &str, what: &str) -> Answer {
    let fields = [
        ("producerGroup", group),
        ("tranStateTableOffset", queue_offset),
        ("commitLogOffset", place),
        ("commitOrRollback", what),
        ("fromTransactionCheck", "false"),
        ("msgId", "m"),
    ];
    world.ask(RequestCode::END_TRANSACTION, &fields, b"")
}

#[test]
fn a_timer_is_delivered_at_its_millisecond_and_keeps_what_it_said() {
    let world = World::new("", &[]);
    send_until_ok(&world, "T");
    let sent = world.send_with(
        "T",
        1,
        "TIMER_DELAY_MS\u{1}1500\u{2}TAGS\u{1}a\u{2}KEYS\u{1}k\u{2}",
        b"later",
    );
    assert_eq!(sent.code(), ResponseCode::SUCCESS);
    assert_eq!(sent.number("queueId"), 1, "the queue it is for");
    world.simulation.run_for(Duration::from_millis(1400));
    assert_eq!(bodies(&world, "T", 1), [""; 0]);
    world.simulation.run_for(Duration::from_millis(150));
    let got = all(&world, "T", 1);
    assert_eq!(got.len(), 1);
    let due_ms: i64 = got[0].properties[names::TIMER_OUT_MS].parse().unwrap();
    assert!((due_ms..due_ms + 5).contains(&got[0].store_ms), "{due_ms}: {got:?}");
    assert_eq!(got[0].properties["TAGS"], "a");
    // A time that is over is no reason to wait.
    world.send_with("T", 1, "TIMER_DELIVER_MS\u{1}1000\u{2}", b"at once");
    assert_eq!(bodies(&world, "T", 1), ["later", "at once"]);
}

#[test]
fn timers_are_delivered_once_and_never_early_by_a_broker_that_is_killed_again_and_again() {
    let world = World::new("flushDiskType=SYNC_FLUSH\n", &[]);
    send_until_ok(&world, "T");
    let mut sent = Vec::new();
    for round in 0..12_u32 {
        for number in 0..20_u32 {
            let body = format!("{round}-{number}");
            // Some wait past several kills, some fall due in the midst of one.
            let delay_ms = (number * 137 + round * 31) % 9_000;
            let property = format!("TIMER_DELAY_MS\u{1}{delay_ms}\u{2}");
            let answer = world.send_with("T", i32::try_from(number % 4).unwrap(), &property, body.as_bytes());
            assert_eq!(answer.code(), ResponseCode::SUCCESS, "{}", answer.remark());
            sent.push(body);
        }
        world
            .simulation
            .run_for(Duration::from_millis(u64::from(200 + round * 173 % 900)));
        world.simulation.kill(world.broker);
        world
            .simulation
            .run_for(Duration::from_millis(u64::from(round * 211 % 1500)));
        world.restart();
    }
    send_until_ok(&world, "U");
    world.run_for(12);
    let mut got = Vec::new();
    for queue_id in 0..4 {
        for message in all(&world, "T", queue_id) {
            if let Some(due_ms) = message.properties.get(names::TIMER_OUT_MS) {
                assert!(message.store_ms >= due_ms.parse().unwrap(), "early: {message:?}");
            }
            if message.body != "first" {
                got.push(message.body);
            }
        }
    }
    got.sort();
    sent.sort();
    assert_eq!(got, sent);
}

#[test]
fn a_message_is_called_back_by_its_handle_and_not_by_another() {
    let world = World::new("recallMessageEnable=true\n", &[]);
    send_until_ok(&world, "T");
    let sent = world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}3\u{2}", b"not wanted");
    let kept = world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}3\u{2}", b"wanted");
    let recall = |handle: &str| {
        let fields = [("topic", "T"), ("recallHandle", handle), ("producerGroup", "p")];
        world.ask(RequestCode::RECALL_MESSAGE, &fields, b"")
    };
    let handle = text(&sent, "recallHandle");
    assert_ne!(handle, text(&kept, "recallHandle"));
    let recalled = recall(&handle);
    assert_eq!(recalled.code(), ResponseCode::SUCCESS, "{}", recalled.remark());
    assert_eq!(text(&recalled, "msgId"), text(&sent, "transactionId"));
    for rubbish in ["", "rubbish", "djEgVCBicm9rZXItYSA5OTk5OTk5OTk5OTk5IFUgMA=="] {
        assert_eq!(recall(rubbish).code(), ResponseCode::ILLEGAL_OPERATION, "{rubbish}");
    }
    // The recall lasts.
    world.simulation.kill(world.broker);
    world.restart();
    world.await_that("the other one comes", |world| !bodies(world, "T", 1).is_empty());
    world.run_for(3);
    assert_eq!(bodies(&world, "T", 1), ["wanted"]);
    assert_eq!(
        recall(&handle).code(),
        ResponseCode::ILLEGAL_OPERATION,
        "it is too late"
    );
}

#[test]
fn a_time_beyond_the_bound_is_refused_with_its_key() {
    let world = World::new("timerMaxDelaySec=100\n", &[]);
    send_until_ok(&world, "T");
    for property in [
        "TIMER_DELAY_SEC\u{1}101\u{2}",
        "TIMER_DELIVER_MS\u{1}9223372036854775807\u{2}",
    ] {
        let refused = world.send_with("T", 1, property, b"body");
        assert_eq!(refused.code(), ResponseCode::MESSAGE_ILLEGAL);
        assert!(
            refused.remark().contains("timerMaxDelaySec=100"),
            "{}",
            refused.remark()
        );
    }
    assert_eq!(
        world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}99\u{2}", b"body").code(),
        ResponseCode::SUCCESS
    );
}

#[test]
fn a_transaction_ends_once_whoever_ends_it_again() {
    let world = World::new("", &[]);
    send_until_ok(&world, "T");
    let committed = half(&world, "T", 1, "", "committed");
    let rolled_back = half(&world, "T", 1, "", "rolled back");
    assert_eq!(bodies(&world, "T", 1), [""; 0], "nobody sees a half message");
    assert_eq!(
        end(&world, &committed, "other", COMMIT).code(),
        ResponseCode::SYSTEM_ERROR
    );
    let place = OffsetMessageId::decode(&text(&committed, "msgId"))
        .unwrap()
        .physical_offset
        .to_wire();
    for made_up in [place + 1, place + 1_000_000, -1, i64::MAX] {
        let refused = end_at(&world, (&made_up.to_string(), "0"), "p", COMMIT);
        assert_eq!(refused.code(), ResponseCode::SYSTEM_ERROR, "{made_up}");
    }
    assert_eq!(
        end_at(&world, (&place.to_string(), "77"), "p", COMMIT).code(),
        ResponseCode::SYSTEM_ERROR
    );
    assert_eq!(bodies(&world, "T", 1), [""; 0]);

    assert_eq!(end(&world, &committed, "p", COMMIT).code(), ResponseCode::SUCCESS);
    assert_eq!(end(&world, &rolled_back, "p", ROLLBACK).code(), ResponseCode::SUCCESS);
    let again = |world: &World| {
        for what in [COMMIT, ROLLBACK, "0"] {
            assert_eq!(end(world, &committed, "p", what).code(), ResponseCode::SUCCESS);
            assert_eq!(end(world, &rolled_back, "p", what).code(), ResponseCode::SUCCESS);
        }
        assert_eq!(bodies(world, "T", 1), ["committed"]);
    };
    again(&world);
    world.simulation.kill(world.broker);
    world.restart();
    again(&world);
    world.stop();
    world.restart();
    again(&world);
}

#[test]
fn a_transaction_that_waits_for_its_time_does_so_from_its_commit_on() {
    let world = World::new("", &[]);
    send_until_ok(&world, "T");
    let half = half(&world, "T", 1, "TIMER_DELAY_MS\u{1}2000\u{2}", "later");
    world.run_for(3);
    assert_eq!(end(&world, &half, "p", COMMIT).code(), ResponseCode::SUCCESS);
    world.simulation.run_for(Duration::from_millis(1900));
    assert_eq!(bodies(&world, "T", 1), [""; 0]);
    world.simulation.run_for(Duration::from_millis(200));
    assert_eq!(bodies(&world, "T", 1), ["later"]);
}

#[test]
fn a_producer_is_asked_about_what_it_left_open_until_the_message_is_given_up() {
    let world = World::new("transactionCheckMax=2\ntransactionCheckInterval=5000\n", &[]);
    send_until_ok(&world, "T");
    let open = half(&world, "T", 1, "", "left open");
    let patient = half(&world, "T", 1, "CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}100\u{2}", "patient");
    world.produce("p");
    world.run_for(5);
    assert_eq!(world.checks(), [""; 0], "transactionTimeOut is 6 s");
    world.run_for(2);
    assert_eq!(world.checks(), ["T: left open"]);
    // Nobody answers. A restart asks again.
    world.simulation.kill(world.broker);
    world.restart();
    send_until_ok(&world, "T");
    world.produce("p");
    world.run_for(7);
    assert_eq!(world.checks(), ["T: left open"; 2], "the other one asked for more time");
    world.await_that("it is given up", |world| {
        bodies(world, "TRANS_CHECK_MAX_TIME_TOPIC", 0).contains(&"left open".to_owned())
    });
    assert_eq!(end(&world, &open, "p", COMMIT).code(), ResponseCode::SUCCESS);
    let late = end(&world, &patient, "p", COMMIT);
    assert_eq!(
        late.code(),
        ResponseCode::ILLEGAL_OPERATION,
        "it was born in 1970: {}",
        late.remark()
    );
    assert_eq!(bodies(&world, "T", 1), [""; 0]);

    // An operator has it asked about again.
    let given_up = world.pull("g", "TRANS_CHECK_MAX_TIME_TOPIC", 0, 0);
    let record = Records::new(given_up.0.body()).next().unwrap().unwrap();
    let id = OffsetMessageId {
        store_host: record.store_host,
        physical_offset: record.physical_offset,
    };
    let asked = world.checks().len();
    let resumed = world.ask(
        RequestCode::RESUME_CHECK_HALF_MESSAGE,
        &[("msgId", &id.to_string())],
        b"",
    );
    assert_eq!(resumed.code(), ResponseCode::SUCCESS, "{}", resumed.remark());
    world.run_for(7);
    assert_eq!(world.checks().len(), asked + 1);
}

#[test]
fn what_still_waits_outlives_the_segment_that_it_was_stored_in() {
    let lines = "fileReservedTime=1\ndeleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n\
                 mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\n";
    let world = World::new(lines, &[]);
    send_until_ok(&world, "T");
    let sent = world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}18000\u{2}", b"in five hours");
    assert_eq!(sent.code(), ResponseCode::SUCCESS);
    for _half_hour in 0..9 {
        for number in 0..8 {
            let filling = world.send("filling", number % 4, &[7; 400_000]);
            assert_eq!(filling.code(), ResponseCode::SUCCESS, "{}", filling.remark());
        }
        world.run_for(1800);
    }
    let place = OffsetMessageId::decode(&text(&sent, "msgId")).unwrap().physical_offset;
    let old = world.ask(
        RequestCode::VIEW_MESSAGE_BY_ID,
        &[("topic", "T"), ("offset", &place.to_wire().to_string())],
        b"",
    );
    assert_ne!(old.code(), ResponseCode::SUCCESS, "its segment is deleted");
    world.simulation.kill(world.broker);
    world.restart();
    send_until_ok(&world, "U");
    assert_eq!(bodies(&world, "T", 1), [""; 0]);
    world.run_for(1800);
    assert_eq!(bodies(&world, "T", 1), ["in five hours"]);
}
