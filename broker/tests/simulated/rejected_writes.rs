//! A master whose disk rejects writes for a while: afterwards it accepts sends, and its slave has the same state.

use crate::admin::{create_group, create_topic, delay_progress, lists, max_offset, ok};
use crate::replication::await_slave;
use crate::world::World;
use protocol::model::{QueueId, ShardCount, home_shard, names};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

/// A master and a slave with group g and topic T, which has one queue with a message in each shard.
fn pair(lines: &str) -> World {
    let world = World::with_slave(lines, lines);
    create_topic(&world, "T", 2, "");
    create_group(&world, "g");
    for queue_id in 0..2 {
        ok(world.send("T", queue_id, b"m"));
    }
    await_slave(&world);
    world
}

fn await_sends(world: &World, code: ResponseCode) {
    world.await_that(&format!("both shards respond to sends with {code:?}"), |world| {
        (0..2).all(|queue_id| world.send("T", queue_id, b"m").code() == code)
    });
}

/// Fills the master's disk until the log rejects appends. Checkpoints still fit.
fn fill_disk(world: &World) {
    world.simulation.set_disk_capacity(world.broker, 4 << 30);
    world.simulation.fill_disk(world.broker, 64 << 20);
    await_sends(world, ResponseCode::SERVICE_NOT_AVAILABLE);
}

fn free_disk(world: &World) {
    world.simulation.fill_disk(world.broker, u64::MAX);
}

/// Commits offset 1 with a pull, whose response does not wait for the log.
fn commit_by_pull(world: &World, queue_id: i32) {
    let fields = [("sysFlag", "5"), ("subscription", "*"), ("commitOffset", "1")];
    ok(world.pull_with("g", "T", (queue_id, 0), &fields));
}

#[test]
fn a_table_change_that_the_log_rejected_reaches_the_slave_without_another_request() {
    let world = pair("");
    let has_group = |world: &World| lists(world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "billing");
    fill_disk(&world);
    world.pull("billing", "T", 0, 0);
    assert!(has_group(&world), "the pull creates its group");
    world.run_for(1);
    world.use_slave();
    assert!(!has_group(&world), "the log rejects the record");
    free_disk(&world);
    world.await_that("the slave has the group", has_group);
}

#[test]
fn a_topic_first_used_on_a_full_disk_reaches_the_slave_after_a_restart() {
    let world = pair("");
    fill_disk(&world);
    assert_eq!(
        world.send("orders", 0, b"m").code(),
        ResponseCode::SERVICE_NOT_AVAILABLE
    );
    // If the topic existed now, the final checkpoint would save it without its log record.
    world.stop();
    free_disk(&world);
    world.restart();
    ok(world.send("orders", 0, b"m"));
    await_slave(&world);
    world.use_slave();
    assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "orders"));
}

#[test]
fn an_offset_committed_on_a_full_disk_reaches_the_slave_after_a_restart() {
    let world = pair("");
    fill_disk(&world);
    commit_by_pull(&world, 0);
    world.stop();
    free_disk(&world);
    world.restart();
    assert_eq!(world.committed("g", "T", 0).number("offset"), 1);
    await_slave(&world);
    world.use_slave();
    assert_eq!(ok(world.committed("g", "T", 0)).number("offset"), 1);
}

#[test]
fn delay_progress_that_the_log_rejected_reaches_the_slave_without_another_delivery() {
    let world = pair("messageDelayLevel=5s\n");
    let home = |topic| home_shard(topic, QueueId::ZERO, ShardCount::new(2).unwrap());
    let in_level_shard = i32::from(home("T") != home(names::SCHEDULE_TOPIC));
    let in_other_shard = 1 - in_level_shard;
    ok(world.send_delayed("T", in_other_shard, 1));
    // The fault ends just before the delivery. The level's shard rejects appends until it retries its failed write.
    let fault = Duration::from_millis(4_950);
    world
        .simulation
        .inject(world.broker, Transient::WriteError, MILLION, fault);
    commit_by_pull(&world, in_level_shard);
    world.simulation.run_for(fault);
    world.await_that("the message is delivered", |world| {
        max_offset(world, "T", in_other_shard) == 2
    });
    assert_ne!(world.send("T", in_level_shard, b"m").code(), ResponseCode::SUCCESS);
    world.use_slave();
    world.await_that("the slave has the progress", |world| {
        delay_progress(world, 1) == Some(1)
    });
}

#[test]
fn a_master_accepts_sends_although_the_checkpoint_after_its_tail_recovery_failed() {
    let world = pair("");
    world.run_for(1);
    world.simulation.kill(world.broker);
    // The first shard is read-only while it waits two seconds for the slave. Then it needs a checkpoint.
    world.simulation.pause(world.slave.unwrap());
    world.restart();
    world.run_for(1);
    world
        .simulation
        .inject(world.broker, Transient::NoSpace, MILLION, Duration::from_secs(2));
    world.run_for(2);
    assert!(world.simulation.report().marks.contains_key(Transient::NoSpace.mark()));
    await_sends(&world, ResponseCode::SUCCESS);
}
