//! When committed consumer offsets reach the log with `SYNC_FLUSH`, where each write is a request to the disk.

use crate::admin::{create_topic, ok};
use crate::world::World;
use protocol::request_code::RequestCode;
use std::time::Duration;

const QUEUE: [(&str, &str); 3] = [("consumerGroup", "G"), ("topic", "T"), ("queueId", "0")];

/// A queue with ten messages, after the checkpoint that follows them.
fn world(flush: &str) -> World {
    let world = World::new(&format!("shards=1\nflushDiskType={flush}\n"), &[]);
    create_topic(&world, "T", 1, "");
    (0..10).for_each(|_message| drop(ok(world.send("T", 0, b"m"))));
    ok(world.pull("G", "T", 0, 0));
    world.run_for(30);
    world
}

fn commit(world: &World, offset: i64) {
    let offset = offset.to_string();
    let fields = [&QUEUE[..], &[("commitOffset", &offset)]].concat();
    ok(world.request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, b""));
}

fn wait(world: &World, milliseconds: u64) {
    world.simulation.run_for(Duration::from_millis(milliseconds));
}

fn offset_after_a_kill(world: &World) -> i64 {
    world.simulation.kill(world.broker);
    world.restart();
    world
        .request(RequestCode::QUERY_CONSUMER_OFFSET, &QUEUE, b"")
        .number("offset")
}

#[test]
fn offsets_share_the_writes_of_messages() {
    let world = world("SYNC_FLUSH");
    commit(&world, 1);
    let writes = world.count_writes();
    let writes_with = |commits: bool| {
        world.run_for(30);
        writes.set(0);
        for offset in 2..22 {
            if commits {
                commit(&world, offset);
            }
            wait(&world, 100);
            ok(world.send("T", 0, b"m"));
        }
        writes.get()
    };
    let (alone, with_commits) = (writes_with(false), writes_with(true));
    assert!(alone >= 20 && with_commits <= alone, "{alone}, {with_commits}");
    assert_eq!(offset_after_a_kill(&world), 21);
}

#[test]
fn without_messages_only_a_forward_commit_waits_and_at_most_for_a_second() {
    for (flush, forward_ms) in [("SYNC_FLUSH", 1050), ("ASYNC_FLUSH", 0)] {
        let world = world(flush);
        for (offset, milliseconds) in [(5, 0), (7, forward_ms), (3, 0)] {
            commit(&world, offset);
            wait(&world, milliseconds);
            assert_eq!(offset_after_a_kill(&world), offset, "{flush}");
        }
        commit(&world, 8);
        world.stop();
        assert_eq!(offset_after_a_kill(&world), 8, "{flush}");
    }
}

#[test]
fn a_backward_commit_in_a_pull_does_not_wait_with_earlier_forward_ones() {
    let world = world("SYNC_FLUSH");
    commit(&world, 5);
    commit(&world, 8);
    wait(&world, 300);
    // The pull carries a commit and its subscription: bits 0 and 2.
    let fields = [("sysFlag", "5"), ("commitOffset", "2"), ("subscription", "*")];
    ok(world.pull_with("G", "T", (0, 2), &fields));
    wait(&world, 100);
    assert_eq!(offset_after_a_kill(&world), 2);
}
