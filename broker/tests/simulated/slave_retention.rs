//! Slaves that depend on their master for state whose log records retention has deleted.

use crate::admin::{create_topic, delay_progress, lists, max_offset, min_offset, ok};
use crate::live_records::{SMALL_SEGMENTS, fill};
use crate::pending_messages::bodies;
use crate::replication::{await_slave, diverge};
use crate::store_editor::truncate_slave;
use crate::world::{World, has_truncated};
use protocol::model::names;
use protocol::request_code::RequestCode;

pub(crate) fn hourly_retention() -> String {
    format!("{SMALL_SEGMENTS}fileReservedTime=1\n")
}

/// Lets two hours pass without simulating them, and then a cleanup.
pub(crate) fn skip_retention_period(world: &World) {
    let simulation = &world.simulation;
    let nodes = || {
        world
            .slave
            .into_iter()
            .chain([world.broker])
            .filter(|node| simulation.is_running(*node))
    };
    world.run_for(30);
    nodes().for_each(|node| simulation.pause(node));
    world.run_for(2 * 3600);
    nodes().for_each(|node| simulation.resume(node));
    world.run_for(120);
}

/// Delivers a delayed message to topic T, and starts an empty slave once both of its records have expired.
fn join_after_expiry() -> World {
    let world = World::with_slave(&hourly_retention(), &hourly_retention());
    world.simulation.kill(world.slave.unwrap());
    ok(world.send_delayed("T", 0, 1));
    world.await_that("the message is delivered", |world| max_offset(world, "T", 0) == 1);
    fill(&world);
    fill(&world);
    skip_retention_period(&world);
    for topic in ["T", names::SCHEDULE_TOPIC] {
        assert_eq!(min_offset(&world, topic, 0), 1, "{topic} has expired");
    }
    world.simulation.restart(world.slave.unwrap());
    await_slave(&world);
    world
}

#[test]
fn a_new_slave_that_becomes_master_reuses_no_offset_of_an_expired_queue() {
    let world = join_after_expiry();
    let (simulation, slave) = (&world.simulation, world.slave.unwrap());
    world.run_for(30);
    simulation.kill(world.broker);
    simulation.kill(slave);
    simulation.set_disk(world.broker, simulation.backup(slave));
    world.restart();
    assert_eq!(max_offset(&world, "T", 0), 1);
    let next = ok(world.send("T", 0, b"m")).number("queueOffset");
    assert_eq!(next, 1);
}

#[test]
fn a_new_slave_has_the_progress_of_a_delay_level_whose_queue_has_expired() {
    let world = join_after_expiry();
    world.use_slave();
    assert_eq!(delay_progress(&world, 1), Some(1));
}

#[test]
fn a_truncated_slave_keeps_compacted_values_while_it_lacks_the_topic_table() {
    let world = World::with_slave(SMALL_SEGMENTS, &hourly_retention());
    // The slave deletes the topic's record, so it cannot replay it after the truncation.
    create_topic(&world, "compacted", 2, "+cleanup.policy=COMPACTION");
    fill(&world);
    fill(&world);
    skip_retention_period(&world);
    for queue_id in 0..2 {
        ok(world.send_with("compacted", queue_id, "KEYS\u{1}k\u{2}", b"value"));
    }
    fill(&world);
    fill(&world);
    await_slave(&world);
    // A slave advances its watermarks only if it has saved that its whole log is acknowledged.
    world.run_for(5);
    world.simulation.kill(world.broker);
    world.simulation.kill(world.slave.unwrap());
    truncate_slave(&world, 0);
    world.simulation.restart(world.slave.unwrap());
    world.use_slave();
    let has_topic = |world: &World| lists(world, RequestCode::GET_ALL_TOPIC_CONFIG, "compacted");
    assert!(!has_topic(&world));
    skip_retention_period(&world);
    world.restart();
    world.await_that("the slave has the topic again", has_topic);
    for queue_id in 0..2 {
        assert_eq!(bodies(&world, "compacted", queue_id), ["value"], "queue {queue_id}");
    }
}

#[test]
fn a_diverged_slave_truncates_although_its_master_has_deleted_most_of_their_common_log() {
    let master = format!(
        "{}writePath=buffered\nflushIntervalCommitLog=1000000\n",
        hourly_retention()
    );
    let world = World::with_slave(&master, SMALL_SEGMENTS);
    for _round in 0..6 {
        fill(&world);
    }
    await_slave(&world);
    skip_retention_period(&world);
    let world = diverge(world);
    await_slave(&world);
    assert!(has_truncated(&world.simulation, world.slave.unwrap()));
}
