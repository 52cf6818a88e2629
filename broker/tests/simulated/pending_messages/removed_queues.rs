//! Pending messages whose queue is removed before they are due.

use super::{COMMIT, bodies, end, half};
use crate::admin::{create_group, create_topic, max_offset, ok};
use crate::clients::send_backs::offset_of;
use crate::world::{Response, World};
use protocol::request_code::RequestCode;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

const QUEUES: i32 = 7;
const LINES: &str = "shards=4\nmessageDelayLevel=20s\n";
const KINDS: [&str; 4] = ["delayed half", "half", "level", "timer"];
/// The queue that receives the messages of each original queue.
const UNMOVED: [i32; 7] = [0, 1, 2, 3, 4, 5, 6];
const THREE_QUEUES: [i32; 7] = [0, 1, 2, 0, 1, 2, 0];

fn update(world: &World, (read, write): (&str, &str), perm: &str) {
    let fields = [
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", read),
        ("writeQueueNums", write),
        ("perm", perm),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
    ];
    ok(world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b""));
}

/// Sends each of the [`KINDS`] to each queue, and returns the half messages.
fn send_pending(world: &World, attributes: &str) -> Vec<Response> {
    create_topic(world, "T", QUEUES.unsigned_abs(), attributes);
    let mut halves = Vec::new();
    for queue_id in 0..QUEUES {
        let level = "KEYS\u{1}a\u{2}DELAY\u{1}1\u{2}";
        let timer = "KEYS\u{1}b\u{2}TIMER_DELAY_SEC\u{1}20\u{2}";
        let body = |kind| format!("{kind} {queue_id}");
        ok(world.send_with("T", queue_id, level, body("level").as_bytes()));
        ok(world.send_with("T", queue_id, timer, body("timer").as_bytes()));
        halves.push(half(world, "T", queue_id, "KEYS\u{1}c\u{2}", &body("half")));
        halves.push(half(world, "T", queue_id, timer, &body("delayed half")));
    }
    halves
}

fn commit(world: &World, halves: &[Response]) {
    for half in halves {
        ok(end(world, half, "p", COMMIT));
    }
}

#[track_caller]
fn assert_delivered_to(world: &World, targets: [i32; 7]) {
    update(world, ("7", "7"), "6");
    for queue_id in 0..QUEUES {
        let sources = || (0..QUEUES).filter(|&source| targets[usize::try_from(source).unwrap()] == queue_id);
        let of_kind = |kind| sources().map(move |source| format!("{kind} {source}"));
        let mut delivered = bodies(world, "T", queue_id);
        delivered.sort();
        assert_eq!(delivered, Vec::from_iter(KINDS.into_iter().flat_map(of_kind)));
    }
}

#[test]
fn only_messages_beyond_both_queue_counts_move() {
    for (counts, perm, targets) in [
        (("3", "3"), "6", THREE_QUEUES),
        (("3", "3"), "0", THREE_QUEUES),
        (("3", "0"), "6", THREE_QUEUES),
        (("7", "2"), "6", UNMOVED),
        (("2", "7"), "6", UNMOVED),
        (("2", "4"), "6", [0, 1, 2, 3, 0, 1, 0]),
    ] {
        let world = World::on_cores(2, LINES, &[]);
        let halves = send_pending(&world, "");
        update(&world, counts, perm);
        commit(&world, &halves);
        world.run_for(25);
        assert_delivered_to(&world, targets);
    }
}

#[test]
fn messages_that_became_due_while_the_broker_was_down_move_once() {
    let world = World::on_cores(2, &format!("{LINES}flushDiskType=SYNC_FLUSH\n"), &[]);
    let halves = send_pending(&world, "");
    update(&world, ("3", "3"), "6");
    commit(&world, &halves);
    for _restart in 0..2 {
        world.simulation.kill(world.broker);
        world.run_for(25);
        world.restart();
        world.run_for(5);
    }
    commit(&world, &halves);
    assert_delivered_to(&world, THREE_QUEUES);
}

#[test]
fn a_shard_that_refuses_appends_causes_no_duplicates_in_the_others() {
    for failing in 0..3 {
        let world = World::new(LINES, &[]);
        let halves = send_pending(&world, "");
        update(&world, ("3", "3"), "6");
        commit(&world, &halves);
        create_group(&world, "g");
        world.run_for(1);
        // A shard rejects appends once a write has failed. The others accept them, and commit them after the fault.
        let fault = Duration::from_secs(18);
        world
            .simulation
            .inject(world.broker, Transient::WriteError, MILLION, fault);
        let commits = [("sysFlag", "5"), ("subscription", "*"), ("commitOffset", "0")];
        world.pull_with("g", "T", (failing, 0), &commits);
        world.simulation.shift_wall_clock(world.broker, 100_000);
        world.run_for(40);
        assert_delivered_to(&world, THREE_QUEUES);
    }
}

#[test]
fn the_messages_of_a_compacted_topic_stay_in_their_queues() {
    let world = World::new(LINES, &[]);
    let halves = send_pending(&world, "+cleanup.policy=COMPACTION");
    update(&world, ("3", "3"), "6");
    commit(&world, &halves);
    world.run_for(25);
    assert_delivered_to(&world, UNMOVED);
}

#[test]
fn retries_reach_a_retry_topic_with_fewer_queues_than_its_group() {
    let world = World::on_cores(2, LINES, &[]);
    create_topic(&world, "%RETRY%g", 1, "");
    let group = br#"{"groupName":"g","retryQueueNums":4}"#;
    ok(world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group));
    for _message in 0..20 {
        let offset = offset_of(&ok(world.send("T", 0, b"fails")));
        let fields = [("offset", &*offset), ("group", "g"), ("delayLevel", "1")];
        ok(world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b""));
    }
    world.run_for(25);
    assert_eq!(max_offset(&world, "%RETRY%g", 0), 20);
}
