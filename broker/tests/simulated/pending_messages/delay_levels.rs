//! Bursts of a delay level: their waits for the slave, their order, and their duplicates.

use super::bodies;
use crate::admin::{create_group, create_topic, max_offset, ok};
use crate::replication::await_slave;
use crate::world::World;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

const LEVEL: &str = "messageDelayLevel=100s\n";

/// Sends this many messages to each queue of T, and returns the bodies of one queue.
fn send(world: &World, queues: i32, count: usize, size: usize) -> Vec<String> {
    create_topic(world, "T", queues.unsigned_abs(), "");
    let sent: Vec<String> = (0..count).map(|number| format!("{number:size$}")).collect();
    for body in &sent {
        for queue_id in 0..queues {
            ok(world.send_with("T", queue_id, "DELAY\u{1}1\u{2}", body.as_bytes()));
        }
    }
    sent
}

#[test]
fn a_burst_waits_for_the_slave_once() {
    let master = format!("{LEVEL}brokerRole=SYNC_MASTER\ninSyncReplicas=2\ntotalReplicas=2\n");
    let world = World::with_slave(&master, LEVEL);
    world.await_that("the slave is connected", |world| {
        world.send("first", 0, b"m").code().0 == 0
    });
    await_slave(&world);
    let sent = send(&world, 2, 300, 1);
    world.simulation.shift_wall_clock(world.broker, 100_000);
    // Each wait now lasts until its timeout.
    world.simulation.pause(world.slave.unwrap());
    world.await_that("the delivery starts", |world| {
        (0..2).any(|queue_id| max_offset(world, "T", queue_id) > 0)
    });
    world.run_for(6);
    assert!((0..2).all(|queue_id| bodies(&world, "T", queue_id) == sent));
}

#[test]
fn a_shard_that_refuses_its_messages_causes_no_duplicates_in_the_others() {
    // The queue's shard is the level's own in one of the rounds.
    let mut stored_ahead = 0;
    for failing in 0..3 {
        let world = World::new(&format!("{LEVEL}shards=3\n"), &[]);
        let sent = send(&world, 3, 20, 1);
        create_group(&world, "g");
        world.run_for(1);
        // A shard rejects appends once a write has failed. The others accept the delivery, and commit it after the fault.
        let fault = Duration::from_secs(20);
        world
            .simulation
            .inject(world.broker, Transient::WriteError, MILLION, fault);
        world.pull_with(
            "g",
            "T",
            (failing, 0),
            &[("sysFlag", "5"), ("subscription", "*"), ("commitOffset", "0")],
        );
        world.simulation.shift_wall_clock(world.broker, 100_000);
        world.run_for(40);
        stored_ahead += world.simulation.hits("delayed message already stored");
        assert!((0..3).all(|queue_id| bodies(&world, "T", queue_id) == sent));
    }
    assert!(stored_ahead > 0);
}

#[test]
fn a_power_cut_during_a_burst_duplicates_nothing_in_the_shard_of_the_level() {
    let world = World::new(&format!("{LEVEL}shards=1\nflushDiskType=SYNC_FLUSH\n"), &[]);
    let sent = send(&world, 1, 200, 20_000);
    world.simulation.shift_wall_clock(world.broker, 100_000);
    for commits in [3, 9] {
        let has_begun = || world.simulation.hits("delayed messages stored with their progress") >= commits;
        world.simulation.run_until(has_begun, Duration::from_secs(30)).unwrap();
        world.simulation.crash(world.broker);
        world.restart();
    }
    world.run_for(10);
    assert!(bodies(&world, "T", 0) == sent);
}
