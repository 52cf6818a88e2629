//! Pending messages: timers are delivered once and on time, and transactions end once, despite broker failures.

mod delay_levels;
mod lookups;
mod overdue;
mod pauses;
mod removed_queues;

use crate::world::{Response, World};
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
    world.await_that("a send succeeds", |world| {
        world.send(topic, 0, b"first").code() == ResponseCode::SUCCESS
    });
}

/// A message as a consumer receives it.
#[derive(Clone, Debug)]
struct Received {
    body: String,
    store_ms: i64,
    properties: BTreeMap<String, String>,
}

/// All messages of a queue.
fn all(world: &World, topic: &str, queue_id: i32) -> Vec<Received> {
    let (mut got, mut offset) = (Vec::new(), 0);
    loop {
        let response = world.pull("g", topic, queue_id, offset);
        let before = got.len();
        for record in Records::new(response.0.body()) {
            let record = record.unwrap();
            let properties = record.each_property();
            got.push(Received {
                body: String::from_utf8(record.body.to_vec()).unwrap(),
                store_ms: record.store_timestamp,
                properties: properties
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            });
        }
        if got.len() == before && response.code() != ResponseCode::PULL_RETRY_IMMEDIATELY {
            return got;
        }
        let next = response.number("nextBeginOffset");
        assert_ne!(next, offset, "a pull of {topic} makes no progress");
        offset = next;
    }
}

pub(crate) fn bodies(world: &World, topic: &str, queue_id: i32) -> Vec<String> {
    all(world, topic, queue_id)
        .into_iter()
        .map(|message| message.body)
        .collect()
}

fn text(response: &Response, field: &str) -> String {
    let value = response.0.ext().get(field).map(|text| text.to_cow().into_owned());
    value.unwrap_or_else(|| panic!("no {field}: {}", response.remark()))
}

pub(crate) fn half(world: &World, topic: &str, queue_id: i32, more: &str, body: &str) -> Response {
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}{more}");
    let response = world.send_with(topic, queue_id, &properties, body.as_bytes());
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    response
}

pub(crate) fn end(world: &World, half: &Response, group: &str, outcome: &str) -> Response {
    let physical_offset = OffsetMessageId::decode(&text(half, "msgId")).unwrap().physical_offset;
    end_at(
        world,
        (&physical_offset.to_wire().to_string(), &text(half, "queueOffset")),
        group,
        outcome,
    )
}

pub(crate) fn end_at(
    world: &World,
    (physical_offset, queue_offset): (&str, &str),
    group: &str,
    outcome: &str,
) -> Response {
    let fields = [
        ("producerGroup", group),
        ("tranStateTableOffset", queue_offset),
        ("commitLogOffset", physical_offset),
        ("commitOrRollback", outcome),
        ("fromTransactionCheck", "false"),
        ("msgId", "m"),
    ];
    world.request(RequestCode::END_TRANSACTION, &fields, b"")
}

#[test]
fn a_clock_that_jumps_ahead_abandons_no_transaction() {
    let world = World::new("", &[]);
    half(&world, "T", 0, "", "open");
    world.simulation.shift_wall_clock(world.broker, 365 * 24 * 3_600_000);
    world.produce("p");
    world.run_for(70);
    assert_eq!(world.checks()[0], "T: open");
}

#[test]
fn a_timer_is_delivered_on_time_with_its_properties() {
    let world = World::new("", &[]);
    send_until_ok(&world, "T");
    let sent = world.send_with(
        "T",
        1,
        "TIMER_DELAY_MS\u{1}1500\u{2}TAGS\u{1}a\u{2}KEYS\u{1}k\u{2}",
        b"later",
    );
    assert_eq!(sent.code(), ResponseCode::SUCCESS);
    assert_eq!(sent.number("queueId"), 1, "the response names the target queue");
    world.simulation.run_for(Duration::from_millis(1400));
    assert_eq!(bodies(&world, "T", 1), [""; 0]);
    world.simulation.run_for(Duration::from_millis(150));
    let got = all(&world, "T", 1);
    assert_eq!(got.len(), 1);
    let due_ms: i64 = got[0].properties[names::TIMER_OUT_MS].parse().unwrap();
    assert!((due_ms..due_ms + 5).contains(&got[0].store_ms), "{due_ms}: {got:?}");
    assert_eq!(got[0].properties["TAGS"], "a");
    let time_ms = |name: &str| got[0].properties[name].parse::<i64>().unwrap();
    assert_eq!(time_ms(names::TIMER_ENQUEUE_MS), due_ms - 1500);
    assert!((due_ms..=got[0].store_ms).contains(&time_ms(names::TIMER_DEQUEUE_MS)));
    // A message whose time has passed is delivered immediately.
    world.send_with("T", 1, "TIMER_DELIVER_MS\u{1}1000\u{2}", b"at once");
    assert_eq!(bodies(&world, "T", 1), ["later", "at once"]);
}

#[test]
fn timers_are_delivered_once_and_never_early_despite_repeated_kills() {
    let world = World::new("flushDiskType=SYNC_FLUSH\n", &[]);
    send_until_ok(&world, "T");
    let mut sent = Vec::new();
    for round in 0..12_u32 {
        for number in 0..20_u32 {
            let body = format!("{round}-{number}");
            // Some timers outlast several kills, and some become due while the broker is down.
            let delay_ms = (number * 137 + round * 31) % 9_000;
            let property = format!("TIMER_DELAY_MS\u{1}{delay_ms}\u{2}");
            let response = world.send_with("T", i32::try_from(number % 4).unwrap(), &property, body.as_bytes());
            assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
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
fn a_message_is_recalled_only_by_its_own_handle() {
    let world = World::new("recallMessageEnable=true\n", &[]);
    send_until_ok(&world, "T");
    let sent = world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}3\u{2}", b"not wanted");
    let kept = world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}3\u{2}", b"wanted");
    let recall = |handle: &str| {
        let fields = [("topic", "T"), ("recallHandle", handle), ("producerGroup", "p")];
        world.request(RequestCode::RECALL_MESSAGE, &fields, b"")
    };
    let handle = text(&sent, "recallHandle");
    assert_ne!(handle, text(&kept, "recallHandle"));
    let recalled = recall(&handle);
    assert_eq!(recalled.code(), ResponseCode::SUCCESS, "{}", recalled.remark());
    assert_eq!(text(&recalled, "msgId"), text(&sent, "transactionId"));
    for rubbish in ["", "rubbish", "djEgVCBicm9rZXItYSA5OTk5OTk5OTk5OTk5IFUgMA=="] {
        assert_eq!(recall(rubbish).code(), ResponseCode::ILLEGAL_OPERATION, "{rubbish}");
    }
    // The recall survives a kill.
    world.simulation.kill(world.broker);
    world.restart();
    world.await_that("the other message is delivered", |world| {
        !bodies(world, "T", 1).is_empty()
    });
    world.run_for(3);
    assert_eq!(bodies(&world, "T", 1), ["wanted"]);
    assert_eq!(
        recall(&handle).code(),
        ResponseCode::ILLEGAL_OPERATION,
        "it is too late"
    );
}

#[test]
fn a_delay_over_the_limit_is_refused_and_the_remark_names_the_key() {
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
fn ending_a_transaction_is_idempotent() {
    let world = World::new("", &[]);
    send_until_ok(&world, "T");
    let committed = half(&world, "T", 1, "", "committed");
    let rolled_back = half(&world, "T", 1, "", "rolled back");
    assert_eq!(
        bodies(&world, "T", 1),
        [""; 0],
        "a half message is invisible to consumers"
    );
    assert_eq!(
        end(&world, &committed, "other", COMMIT).code(),
        ResponseCode::SYSTEM_ERROR
    );
    let physical_offset = OffsetMessageId::decode(&text(&committed, "msgId"))
        .unwrap()
        .physical_offset
        .to_wire();
    for made_up in [physical_offset + 1, physical_offset + 1_000_000, -1, i64::MAX] {
        let refused = end_at(&world, (&made_up.to_string(), "0"), "p", COMMIT);
        assert_eq!(refused.code(), ResponseCode::SYSTEM_ERROR, "{made_up}");
    }
    assert_eq!(
        end_at(&world, (&physical_offset.to_string(), "77"), "p", COMMIT).code(),
        ResponseCode::SYSTEM_ERROR
    );
    assert_eq!(bodies(&world, "T", 1), [""; 0]);

    assert_eq!(end(&world, &committed, "p", COMMIT).code(), ResponseCode::SUCCESS);
    assert_eq!(end(&world, &rolled_back, "p", ROLLBACK).code(), ResponseCode::SUCCESS);
    let again = |world: &World| {
        for outcome in [COMMIT, ROLLBACK, "0"] {
            assert_eq!(end(world, &committed, "p", outcome).code(), ResponseCode::SUCCESS);
            assert_eq!(end(world, &rolled_back, "p", outcome).code(), ResponseCode::SUCCESS);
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
fn the_delay_of_a_transactional_message_starts_at_its_commit() {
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
fn an_open_transaction_is_checked_until_the_check_limit() {
    let world = World::new("transactionCheckMax=2\ntransactionCheckInterval=5000\n", &[]);
    send_until_ok(&world, "T");
    let open = half(&world, "T", 1, "", "left open");
    let patient = half(&world, "T", 1, "CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}100\u{2}", "patient");
    world.produce("p");
    world.run_for(5);
    assert_eq!(world.checks(), [""; 0], "transactionTimeOut is 6 s");
    world.run_for(2);
    assert_eq!(world.checks(), ["T: left open"]);
    // The producer does not respond. After a restart, the broker checks again.
    world.simulation.kill(world.broker);
    world.restart();
    send_until_ok(&world, "T");
    world.produce("p");
    world.run_for(7);
    assert_eq!(
        world.checks(),
        ["T: left open"; 2],
        "the other transaction has a longer immunity time"
    );
    world.await_that("the transaction exceeds its check limit", |world| {
        bodies(world, "TRANS_CHECK_MAX_TIME_TOPIC", 0).contains(&"left open".to_owned())
    });
    assert_eq!(end(&world, &open, "p", COMMIT).code(), ResponseCode::SUCCESS);
    let late = end(&world, &patient, "p", COMMIT);
    assert_eq!(
        late.code(),
        ResponseCode::ILLEGAL_OPERATION,
        "its bornTimestamp is in 1970: {}",
        late.remark()
    );
    assert_eq!(bodies(&world, "T", 1), [""; 0]);

    // An operator resumes the checks.
    let topic = "TRANS_CHECK_MAX_TIME_TOPIC";
    let exceeded = world.pull("g", topic, 0, crate::admin::min_offset(&world, topic, 0));
    let record = Records::new(exceeded.0.body()).next().unwrap().unwrap();
    let id = OffsetMessageId {
        store_host: record.store_host,
        physical_offset: record.physical_offset,
    };
    let checks_before = world.checks().len();
    let resumed = world.request(
        RequestCode::RESUME_CHECK_HALF_MESSAGE,
        &[("msgId", &id.to_string())],
        b"",
    );
    assert_eq!(resumed.code(), ResponseCode::SUCCESS, "{}", resumed.remark());
    world.run_for(7);
    assert_eq!(world.checks().len(), checks_before + 1);
}

#[test]
fn a_pending_message_outlives_its_original_segment() {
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
    let physical_offset = OffsetMessageId::decode(&text(&sent, "msgId")).unwrap().physical_offset;
    let old = world.request(
        RequestCode::VIEW_MESSAGE_BY_ID,
        &[("topic", "T"), ("offset", &physical_offset.to_wire().to_string())],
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

#[test]
fn a_clean_stop_repeats_no_delayed_message() {
    const PER_ROUND: usize = 24;
    let world = World::on_cores(4, "messageDelayLevel=1s\n", &[]);
    send_until_ok(&world, "T");
    let delivered = || (0..4).map(|queue_id| all(&world, "T", queue_id).len()).sum::<usize>() - 1;
    for round in 1..=4 {
        let started = world.simulation.now();
        for queue_id in (0..4).cycle().take(PER_ROUND) {
            assert_eq!(world.send_delayed("T", queue_id, 1).code(), ResponseCode::SUCCESS);
        }
        // Stop while the messages are becoming due.
        let sending = world.simulation.now() - started;
        world
            .simulation
            .run_for(Duration::from_secs(1).saturating_sub(sending * round / 5));
        world.stop();
        world.restart();
        world.run_for(2);
        assert_eq!(world.simulation.hits("loss point set"), 0);
        assert_eq!(delivered(), PER_ROUND * round as usize);
    }
}
