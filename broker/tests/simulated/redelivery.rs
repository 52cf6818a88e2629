//! A dead letter is redelivered exactly once, however its request is repeated or interrupted.

use crate::admin::{create_group, create_topic, delete_topic, ok};
use crate::offset_bases::send;
use crate::pending_messages::bodies;
use crate::unsynced_tail::{RARE_SYNCS, lose_unsynced_writes};
use crate::world::World;
use metadata::redelivery::{Change, Letter, SOURCE_PROPERTY, Verdict};
use protocol::body::{from_slice, to_java_json};
use protocol::message::record::Records;
use protocol::model::{QueueId, ShardCount, home_shard};
use protocol::request_code::RequestCode;
use std::collections::BTreeSet;
use std::time::Duration;

const CODE: RequestCode = RequestCode::REDELIVER_DEAD_LETTERS;
const DEAD: &str = "%DLQ%g";
const FIELDS: [(&str, &str); 4] = [
    ("topic", DEAD),
    ("consumerGroup", "TOOLS_CONSUMER"),
    ("queueId", "0"),
    ("redelivered", "true"),
];

/// A topic whose first queue is on another core than the dead letters.
fn destination() -> String {
    let core_of = |topic: &str| home_shard(topic, QueueId::ZERO, ShardCount::new(4).unwrap()).get() % 2;
    let mut names = (0..100).map(|number| format!("T{number}"));
    names.find(|name| core_of(name) != core_of(DEAD)).unwrap()
}

fn with_letters(lines: &str) -> World {
    let world = World::on_cores(2, &format!("shards=4\n{lines}"), &[]);
    create_group(&world, "g");
    create_topic(&world, DEAD, 1, "");
    create_topic(&world, &destination(), 1, "");
    send(&world, DEAD, &["a", "b", "c"]);
    // This makes the topics and the letters durable.
    world.restart_with(&format!("shards=4\n{lines}"));
    world
}

pub(crate) fn sending(world: &World, topic: &str, offsets: &[i64]) -> Change {
    let letter = |&queue_offset: &i64| {
        let response = world.pull("g", DEAD, 0, queue_offset);
        let store_timestamp = Records::new(response.0.body()).next().unwrap().unwrap().store_timestamp;
        Letter {
            queue_offset,
            store_timestamp,
        }
    };
    Change::Send {
        topic: topic.to_owned(),
        letters: offsets.iter().map(letter).collect(),
    }
}

#[track_caller]
pub(crate) fn request(world: &World, change: &Change) -> Vec<Verdict> {
    from_slice(ok(world.request(CODE, &FIELDS, &to_java_json(change))).0.body()).unwrap()
}

/// Whether each letter was sent now.
#[track_caller]
fn redeliver(world: &World, offsets: &[i64]) -> Vec<bool> {
    let verdicts = request(world, &sending(world, &destination(), offsets));
    verdicts.iter().map(|one| matches!(one, Verdict::Sent(_))).collect()
}

fn redelivered(world: &World) -> Vec<(i64, i64)> {
    from_slice(
        ok(world.request(RequestCode::QUERY_CONSUMER_OFFSET, &FIELDS, b""))
            .0
            .body(),
    )
    .unwrap()
}

fn copies(world: &World) -> Vec<String> {
    bodies(world, &destination(), 0)
}

fn position(world: &World) -> i64 {
    ok(world.committed("TOOLS_CONSUMER", DEAD, 0)).number("offset")
}

#[test]
fn a_selected_letter_is_not_sent_with_all_the_others_after_a_restart() {
    let world = with_letters("");
    assert_eq!(redeliver(&world, &[1, 1]), [true, false]);
    assert_eq!((redelivered(&world), position(&world)), (vec![(1, 2)], 0));
    world.restart_with("shards=4\n");
    assert_eq!(redeliver(&world, &[0, 1, 2]), [true, false, true]);
    assert_eq!((redelivered(&world), position(&world)), (vec![(0, 3)], 3));
    assert_eq!(copies(&world), ["b", "a", "c"]);
    let response = world.pull("g", &destination(), 0, 0);
    let copy = Records::new(response.0.body()).next().unwrap().unwrap();
    assert!(copy.property(SOURCE_PROPERTY).is_some() && copy.reconsume_times == 0);
}

#[test]
fn a_position_that_another_tool_has_saved_counts_until_a_rewind() {
    let world = with_letters("");
    ok(world.commit("TOOLS_CONSUMER", DEAD, 0, 2));
    assert_eq!(redeliver(&world, &[0, 1, 2]), [false, false, true]);
    request(&world, &Change::Rewind(vec![(1, 2)].into()));
    lose_unsynced_writes(&world);
    assert_eq!((redelivered(&world), position(&world)), (vec![(0, 1), (2, 3)], 1));
    assert_eq!(redeliver(&world, &[0, 1, 2]), [false, true, false]);
}

#[test]
fn concurrent_requests_send_each_letter_once() {
    let world = with_letters("");
    let body = to_java_json(&sending(&world, &destination(), &[0, 1, 2]));
    let responses = [(); 3].map(|()| world.spawn_request_with(CODE, &FIELDS, &body));
    world.run_for(5);
    for response in responses {
        ok(response.take().unwrap());
    }
    assert_eq!(copies(&world), ["a", "b", "c"]);
}

#[test]
fn a_kill_or_a_power_failure_at_any_moment_neither_repeats_nor_skips_a_letter() {
    let mut outcomes = BTreeSet::new();
    for (step, micros) in (0..16).map(|step| (step, 25 << (step / 2 + 2))) {
        let world = with_letters(RARE_SYNCS);
        let body = to_java_json(&sending(&world, &destination(), &[0, 1]));
        world.spawn_request_with(CODE, &FIELDS, &body);
        world.simulation.run_for(Duration::from_micros(micros));
        if step % 2 == 0 {
            lose_unsynced_writes(&world);
        } else {
            world.simulation.kill(world.broker);
            world.restart();
        }
        outcomes.insert(redeliver(&world, &[0, 1, 2]));
        assert_eq!(copies(&world), ["a", "b", "c"], "after {micros} µs");
    }
    assert_eq!(outcomes.len(), 2, "{outcomes:?}");
}

#[test]
fn a_new_letter_at_the_offset_of_a_lost_or_deleted_one_is_not_skipped() {
    let world = with_letters(RARE_SYNCS);
    send(&world, DEAD, &["lost"]);
    assert_eq!(redeliver(&world, &[1, 3]), [true, true]);
    lose_unsynced_writes(&world);
    assert_eq!(send(&world, DEAD, &["new"]), 3);
    assert_eq!(redeliver(&world, &[1, 3]), [false, true]);

    delete_topic(&world, DEAD);
    create_topic(&world, DEAD, 1, "");
    let last = send(&world, DEAD, &["d", "e"]);
    assert_eq!(redeliver(&world, &[last - 1, last]), [true, true]);
    assert_eq!(copies(&world), ["b", "lost", "new", "d", "e"]);
}

#[test]
fn a_letter_for_another_broker_has_one_sender_at_a_time() {
    let world = with_letters("");
    let change = sending(&world, "Elsewhere", &[0, 1]);
    let [Verdict::Claimed(claim)] = request(&world, &change)[..] else {
        panic!("the letter was not claimed")
    };
    world.restart_with("shards=4\n");
    assert_eq!(request(&world, &change), [Verdict::InProgress(claim)]);
    world.run_for(31);
    assert_eq!(request(&world, &change), [Verdict::Abandoned(claim)]);
    request(&world, &Change::Release(claim));
    let [Verdict::Claimed(second)] = request(&world, &change)[..] else {
        panic!("the letter was not claimed again")
    };
    request(&world, &Change::Release(claim));
    request(&world, &Change::Confirm(second));
    assert_eq!(request(&world, &change), [Verdict::AlreadySent]);
}
