//! By default, a full disk rejects sends before it deletes messages that an active group has not consumed.

use crate::admin::{create_group, create_topic, delete_group, delete_topic, max_offset, min_offset, ok, runtime_info};
use crate::live_records::SMALL_SEGMENTS;
use crate::pop::{acknowledge, pop};
use crate::replication::await_slave;
use crate::world::World;
use protocol::model::{QueueId, ShardCount, home_shard};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::NodeId;

const DISK_MIB: u64 = 1000;
const BACKLOG: i64 = 300;

fn lines(more: &str) -> String {
    format!("{SMALL_SEGMENTS}cleanResourceInterval=500\n{more}")
}

/// Gives group `g` an offset in both queues of `T`, which are in different shards.
fn subscribe(world: World) -> World {
    create_topic(&world, "T", 2, "");
    create_group(&world, "g");
    for queue_id in 0..2 {
        ok(world.commit("g", "T", queue_id, 0));
    }
    world
}

/// Sends 12% of the disk to one queue.
fn send_backlog(world: &World, topic: &str, queue_id: i32) {
    for number in 0..BACKLOG {
        ok(world.send(topic, queue_id, &[7; 400_000]));
        world.run_for(u64::from(number % 4 == 0));
    }
}

fn with_backlog(more: &str) -> World {
    let world = subscribe(World::new(&lines(more), &[]));
    send_backlog(&world, "T", 0);
    world
}

/// Lets other files fill a disk, and outlasts the time for which shards wait for a blocked one.
fn fill_to(world: &World, node: NodeId, percent: u64) {
    world.simulation.set_disk_capacity(node, DISK_MIB << 20);
    world
        .simulation
        .fill_disk(node, (DISK_MIB * (100 - percent) / 100) << 20);
    world.run_for(45);
}

fn accepts_sends(world: &World) -> bool {
    (0..2).all(|queue_id| world.send("other", queue_id, b"m").code() == ResponseCode::SUCCESS)
}

fn reset(world: &World, timestamp: &str) {
    let fields = [
        ("topic", "T"),
        ("group", "g"),
        ("timestamp", timestamp),
        ("isForce", "true"),
    ];
    ok(world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b""));
}

fn set(world: &World, line: &str) {
    ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], line.as_bytes()));
}

#[track_caller]
fn assert_held(world: &World, offset: i64) {
    fill_to(world, world.broker, 92);
    for queue_id in 0..2 {
        let remark = world.send("T", queue_id, b"m").remark();
        let cause = format!("group g has yet to consume queue 0 of topic T from offset {offset}; fix: consume");
        assert!(remark.contains(&cause), "{remark}");
    }
    assert!(min_offset(world, "T", 0) <= offset);
}

#[track_caller]
fn assert_not_held(world: &World) {
    fill_to(world, world.broker, 92);
    assert!(accepts_sends(world));
}

#[test]
fn a_lane_without_clients_holds_its_messages_until_it_is_closed_on_the_full_disk() {
    let world = subscribe(World::new(&lines(""), &[]));
    ok(world.heartbeat(crate::lanes::base("*")));
    crate::lanes::change(&world, metadata::lanes::Step::Open);
    ok(world.send_with("T", 0, "env\u{1}gray\u{2}", b"gray"));
    send_backlog(&world, "T", 0);
    ok(world.commit("g", "T", 0, BACKLOG + 1));
    fill_to(&world, world.broker, 92);
    let remark = world.send("T", 0, b"m").remark();
    assert!(remark.contains("mqadmin lane close --lane gray"), "{remark}");
    ok(world.heartbeat(crate::lanes::base("*")));
    assert_eq!(crate::lanes::change(&world, metadata::lanes::Step::Close), 1);
    assert_not_held(&world);
    assert!(min_offset(&world, "T", 0) > 0);
}

#[test]
fn a_full_disk_deletes_only_consumed_messages_and_sends_resume_with_consumption() {
    let world = with_backlog("");
    ok(world.commit("g", "T", 0, 10));
    assert_held(&world, 10);
    assert_eq!(min_offset(&world, "T", 0), 10, "the consumed segments are deleted");
    assert_eq!(runtime_info(&world, "unreadHoldGroup"), "g");
    ok(world.commit("g", "T", 0, BACKLOG));
    world.await_that("sends resume", accepts_sends);
}

#[test]
fn the_group_is_named_while_the_disk_has_room() {
    let world = with_backlog("");
    fill_to(&world, world.broker, 50);
    assert!(!crate::admin::listing(&world, RequestCode::GET_BROKER_RUNTIME_INFO).contains("unreadHold"));
    fill_to(&world, world.broker, 78);
    assert_eq!(runtime_info(&world, "unreadHoldGroup"), "g");
    let percent: u8 = runtime_info(&world, "unreadHoldPercent").parse().unwrap();
    assert!((50..65).contains(&percent), "{percent}");
}

#[test]
fn a_hold_survives_a_crash_a_restart_and_a_rewind() {
    let world = with_backlog("");
    world.simulation.kill(world.broker);
    world.restart();
    assert_held(&world, 0);
    world.stop();
    world.restart();
    reset(&world, "0");
    assert_held(&world, 0);
}

#[test]
fn other_shards_keep_what_is_newer_than_the_held_message() {
    let world = with_backlog("");
    let home = |topic, id| home_shard(topic, QueueId::new(id).unwrap(), ShardCount::new(2).unwrap());
    let queue_id = i32::from(home("newer", 0) == home("T", 0));
    send_backlog(&world, "newer", queue_id);
    assert_held(&world, 0);
    assert_eq!(min_offset(&world, "newer", queue_id), 0);
}

#[test]
fn a_pop_group_holds_what_it_has_not_received() {
    let world = World::new(&lines(""), &[]);
    create_topic(&world, "T", 2, "");
    create_group(&world, "g");
    send_backlog(&world, "T", 0);
    let popped: Vec<_> = (0..6)
        .flat_map(|_pop| pop(&world, &[("maxMsgNums", "1"), ("invisibleTime", "3600000")]).1)
        .collect();
    assert_eq!(acknowledge(&world, &popped[5]), ResponseCode::SUCCESS);
    assert_held(&world, 6);
    assert_eq!(min_offset(&world, "T", 0), 6, "the messages in flight are relocated");
}

#[test]
fn a_range_without_a_match_counts_as_consumed_but_a_range_that_was_not_scanned_does_not() {
    let world = with_backlog("");
    let scan_from = |offset| {
        let response = world.pull_tags("g", "T", 0, offset, "rare");
        assert_eq!(response.number("nextBeginOffset"), BACKLOG);
    };
    scan_from(1);
    assert_held(&world, 0);
    scan_from(0);
    world.await_that("sends resume", accepts_sends);
}

#[test]
fn each_remedy_works_on_a_disk_that_rejects_commits() {
    let remedies: [fn(&World); 5] = [
        |world| reset(world, "-1"),
        |world| delete_group(world, "g"),
        |world| {
            let fields = [("groupName", "g"), ("cleanOffset", "false")];
            ok(world.request(RequestCode::DELETE_SUBSCRIPTIONGROUP, &fields, b""));
        },
        |world| delete_topic(world, "T"),
        |world| set(world, "cleanFileForciblyEnable=true"),
    ];
    for remedy in remedies {
        let world = with_backlog("");
        fill_to(&world, world.broker, 99);
        assert_ne!(world.commit("g", "T", 0, 1).code(), ResponseCode::SUCCESS);
        assert_eq!(min_offset(&world, "T", 0), 0);
        remedy(&world);
        world.await_that("sends resume", accepts_sends);
    }
}

#[test]
fn after_a_skip_a_group_holds_nothing_until_it_commits() {
    for commits in [false, true] {
        let world = subscribe(World::new(&lines(""), &[]));
        reset(&world, "-1");
        send_backlog(&world, "T", 0);
        world.stop();
        world.restart();
        if commits {
            world.pull("g", "T", 0, 0);
            ok(world.commit("g", "T", 0, 0));
            assert_held(&world, 0);
        } else {
            assert_not_held(&world);
        }
    }
}

#[test]
fn a_group_holds_nothing_after_the_retention_time_unless_it_commits_in_any_shard() {
    for commits in [false, true] {
        let world = subscribe(World::new(
            &lines("fileReservedTime=1\ncleanResourceInterval=10000\n"),
            &[],
        ));
        world.run_for(2 * 3600 + 120);
        if commits {
            ok(world.commit("g", "T", 1, 0));
        }
        send_backlog(&world, "T", 0);
        if commits {
            assert_held(&world, 0);
        } else {
            assert_not_held(&world);
        }
    }
}

#[test]
fn a_paused_group_holds_after_the_retention_time_and_resumes_on_a_full_disk() {
    let lines = lines("fileReservedTime=1\ncleanResourceInterval=10000\n");
    let world = subscribe(World::new(&lines, &[]));
    ok(crate::suspension::set_paused(&world, true));
    world.run_for(2 * 3600 + 120);
    send_backlog(&world, "T", 0);
    assert_held(&world, 0);
    fill_to(&world, world.broker, 99);
    ok(crate::suspension::set_paused(&world, false));
    // Its clients have had no time to return.
    world.run_for(60);
    assert_eq!(min_offset(&world, "T", 0), 0);
    ok(world.pull("g", "T", 0, 0));
}

#[test]
fn retention_by_age_ignores_a_hold() {
    let world = with_backlog("fileReservedTime=1\ncleanResourceInterval=10000\n");
    assert_held(&world, 0);
    world.run_for(3600);
    assert!(accepts_sends(&world));
}

#[test]
fn tools_dead_letters_and_unreadable_queues_hold_nothing() {
    for (group, topic, queue_id) in [("TOOLS_CONSUMER", "T", 0), ("g", "%DLQ%h", 0), ("g", "T", 1)] {
        let world = World::new(&lines(""), &[]);
        create_topic(&world, topic, 2, "");
        create_group(&world, "g");
        ok(world.commit(group, topic, queue_id, 0));
        send_backlog(&world, topic, queue_id);
        create_topic(&world, topic, 1, "");
        assert_not_held(&world);
    }
}

#[test]
fn a_slave_holds_until_95_percent_unless_it_has_no_master() {
    let world = subscribe(World::with_slave(&lines(""), &lines("")));
    let slave = world.slave.unwrap();
    send_backlog(&world, "T", 0);
    await_slave(&world);
    world.use_slave();
    fill_to(&world, slave, 94);
    assert_eq!(min_offset(&world, "T", 0), 0);
    world.simulation.kill(world.broker);
    fill_to(&world, slave, 99);
    assert_eq!(min_offset(&world, "T", 0), 0, "this may be the only copy");
    world.use_master();
    world.restart();
    ok(world.send("T", 0, b"m"));
    world.use_slave();
    world.await_that("the slave replicates", |world| max_offset(world, "T", 0) > BACKLOG);
    assert!(min_offset(&world, "T", 0) > 0);
}

#[test]
fn cleaning_that_cannot_reach_its_ratio_waits_until_sends_would_be_rejected() {
    let world = World::new(
        &lines("diskSpaceCleanForciblyRatio=60\ndiskMaxUsedSpaceRatio=60\n"),
        &[],
    );
    send_backlog(&world, "T", 0);
    fill_to(&world, world.broker, 88);
    assert_eq!(min_offset(&world, "T", 0), 0);
    assert_not_held(&world);
    assert!((1..BACKLOG / 2).contains(&min_offset(&world, "T", 0)));
    set(&world, "cleanFileForciblyEnable=true");
    world.await_that("the ratio applies", |world| min_offset(world, "T", 0) > BACKLOG - 10);
}
