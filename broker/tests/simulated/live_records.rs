//! Retention deletes segments, but never the live records in them.

use crate::admin::{create_topic, min_offset, ok, runtime_info};
use crate::pending_messages::{COMMIT, bodies, end, half};
use crate::pop::{acknowledge, change_time, pop};
use crate::world::{Response, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

pub(crate) const SMALL_SEGMENTS: &str = "mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\nmessageDelayLevel=1s 3h\n\
                              deleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n";
const FOUR_HOURS_MS: &str = "14400000";

/// Sends more than a segment to each shard. A full disk may refuse some of it.
pub(crate) fn fill(world: &World) {
    for number in 0..8 {
        world.send("filling", number % 4, &[7; 400_000]);
    }
}

/// Stores one live record of each kind, and returns the half message.
fn store_live_records(world: &World) -> Response {
    create_topic(world, "C", 1, "+cleanup.policy=COMPACTION");
    ok(world.send_with("C", 0, "KEYS\u{1}k\u{2}", b"value"));
    ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}10800\u{2}", b"timer"));
    ok(world.send_delayed("delayed", 0, 2));
    ok(world.send("T", 0, b"in flight"));
    assert_eq!(pop(world, &[("invisibleTime", FOUR_HOURS_MS)]).1.len(), 1);
    half(world, "transaction", 0, "", "half")
}

fn compacted_values(world: &World) -> usize {
    let response = world.pull("reader", "C", 0, min_offset(world, "C", 0));
    protocol::message::record::Records::new(response.0.body()).count()
}

#[test]
fn forced_cleaning_deletes_no_live_record() {
    let world = World::new(SMALL_SEGMENTS, &[]);
    world.simulation.set_disk_capacity(world.broker, 160 << 20);
    let half = store_live_records(&world);
    for _round in 0..80 {
        fill(&world);
        world.run_for(11);
    }
    assert_eq!(min_offset(&world, "T", 0), 1, "the original segment is deleted");
    world.simulation.set_disk_capacity(world.broker, 1 << 30);
    world.simulation.kill(world.broker);
    world.restart();
    // The first transaction check reads the half message, and with it the original offsets that its producer uses.
    world.run_for(11);
    ok(end(&world, &half, "p", COMMIT));
    assert_eq!(bodies(&world, "transaction", 0), ["half"]);
    assert_eq!(compacted_values(&world), 1);
    assert!(bodies(&world, "delayed", 0).is_empty() && pop(&world, &[]).1.is_empty());
    world.run_for(4 * 3600);
    assert_eq!(bodies(&world, "timer", 0), ["timer"]);
    assert_eq!(bodies(&world, "delayed", 0), ["body"]);
    let again = pop(&world, &[]).1;
    assert_eq!((again[0].body.as_str(), again[0].reconsume_times), ("in flight", 1));
    assert_eq!(runtime_info(&world, "lostMessages"), "0");
}

#[test]
fn lowering_the_retention_period_deletes_no_live_record() {
    let world = World::new(SMALL_SEGMENTS, &[]);
    let half = store_live_records(&world);
    fill(&world);
    fill(&world);
    world.run_for(2 * 3600);
    ok(end(&world, &half, "p", COMMIT));
    ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"fileReservedTime=1\n"));
    world.run_for(300);
    assert_eq!(min_offset(&world, "T", 0), 1, "the original segment is deleted");
    world.run_for(2 * 3600);
    assert_eq!(bodies(&world, "timer", 0), ["timer"]);
    assert_eq!(bodies(&world, "delayed", 0), ["body"]);
    assert_eq!(compacted_values(&world), 1);
    assert_eq!(pop(&world, &[]).1.len(), 1);
}

#[test]
fn live_records_are_relocated_and_delivered_although_together_they_exceed_a_segment() {
    let lines = "maxMessageSize=950000\nfileReservedTime=1\nenableLmq=true\nenableMultiDispatch=true\n";
    let world = World::new(&format!("{SMALL_SEGMENTS}{lines}"), &[]);
    create_topic(&world, "C", 1, "+cleanup.policy=COMPACTION");
    let lmqs: Vec<String> = (0..8).map(|number| format!("%LMQ%{number}")).collect();
    let timer = format!(
        "TIMER_DELAY_SEC\u{1}10800\u{2}INNER_MULTI_DISPATCH\u{1}{}\u{2}",
        lmqs.join(",")
    );
    for size in [200_000, 940_000] {
        let body = vec![b'x'; size];
        ok(world.send_with("C", 0, &format!("KEYS\u{1}{size}\u{2}"), &body));
        ok(world.send_with("timer", 0, &timer, &body));
        ok(world.send_with("delayed", 0, "DELAY\u{1}2\u{2}", &body));
        ok(world.send("T", 0, &body));
        assert_eq!(pop(&world, &[("invisibleTime", FOUR_HOURS_MS)]).1.len(), 1);
    }
    fill(&world);
    world.run_for(5000);
    for topic in ["C", "T"] {
        assert_eq!(min_offset(&world, topic, 0), 2, "{topic} is relocated");
    }
    world.run_for(6000);
    for topic in ["timer", "delayed", "%LMQ%7"] {
        assert_eq!(world.pull("g", topic, 0, 0).number("maxOffset"), 2, "{topic}");
    }
}

#[test]
fn the_receipt_of_a_relocated_message_stays_valid() {
    let world = World::new(&format!("{SMALL_SEGMENTS}fileReservedTime=1\n"), &[]);
    ok(world.send("T", 0, b"acknowledged"));
    ok(world.send("T", 0, b"returned"));
    let popped = pop(&world, &[("invisibleTime", FOUR_HOURS_MS)]).1;
    for _round in 0..6 {
        fill(&world);
        world.run_for(1800);
    }
    assert_eq!(min_offset(&world, "T", 0), 2);
    world.stop();
    world.restart();
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    ok(change_time(&world, &popped[1], 0));
    let again = pop(&world, &[]).1;
    assert_eq!(crate::pop::bodies(&again), ["returned"]);
    assert_eq!(acknowledge(&world, &again[0]), ResponseCode::SUCCESS);
    assert_eq!(world.committed("g", "T", 0).number("offset"), 2);
}

#[test]
fn a_message_that_is_popped_while_it_is_relocated_stays_in_flight() {
    let world = World::new(&format!("{SMALL_SEGMENTS}flushDiskType=SYNC_FLUSH\n"), &[]);
    ok(world.send("T", 0, b"in flight"));
    let pop_briefly = || pop(&world, &[("invisibleTime", "1")]).1.len();
    // Only in some rounds does a pop hit the short window between the copy's append and its commit.
    for round in 0..12 {
        ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"fileReservedTime=72\n"));
        fill(&world);
        world.run_for(3700);
        assert_eq!(pop_briefly(), 1, "round {round}");
        ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"fileReservedTime=1\n"));
        for _pop in 0..40 {
            pop_briefly();
        }
    }
    assert_eq!(min_offset(&world, "T", 0), 1, "the message was relocated");
}

#[test]
fn an_abandoned_pop_expires_after_a_retention_period_and_is_counted() {
    let world = World::new(&format!("{SMALL_SEGMENTS}fileReservedTime=1\n"), &[]);
    ok(world.send("T", 0, b"abandoned"));
    fill(&world);
    world.run_for(1800);
    assert_eq!(pop(&world, &[]).1.len(), 1);
    fill(&world);
    world.run_for(3000);
    assert_eq!(min_offset(&world, "T", 0), 1);
    assert_eq!(runtime_info(&world, "expiredPopMessages"), "0");
    for _round in 0..4 {
        fill(&world);
        world.run_for(1800);
    }
    assert_eq!(runtime_info(&world, "expiredPopMessages"), "1");
    assert!(pop(&world, &[]).1.is_empty());
}

#[test]
fn a_slave_keeps_a_live_record_until_its_master_has_relocated_it() {
    let hourly = "fileReservedTime=1\ndeleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n";
    let world = World::with_slave(SMALL_SEGMENTS, hourly);
    ok(world.send("T", 0, b"ordinary"));
    ok(world.send_with("T", 0, "TIMER_DELAY_SEC\u{1}36000\u{2}", b"timer"));
    fill(&world);
    fill(&world);
    world.run_for(4000);
    world.use_slave();
    assert_eq!(min_offset(&world, "T", 0), 0, "the timer holds the segment");
    world.use_master();
    ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"fileReservedTime=1\n"));
    world.run_for(300);
    world.use_slave();
    assert_eq!(min_offset(&world, "T", 0), 1);
}
