//! A disk that refuses sends still accepts what consumers and deletions need.

use crate::admin::{create_topic, delete_group, delete_topic, listing, lists, max_offset, min_offset, ok};
use crate::live_records::SMALL_SEGMENTS;
use crate::pending_messages::{COMMIT, bodies, end, half};
use crate::pop::{acknowledge, change_time, pop};
use crate::replication::await_slave;
use crate::world::World;
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const KEEP: &str = "cleanFileForciblyEnable=false\ncleanResourceInterval=500\n";
const TIMER: &str = "TIMER_DELAY_SEC\u{1}20\u{2}";
const ROLLBACK: &str = "12";
const REFUSED: ResponseCode = ResponseCode::SERVICE_NOT_AVAILABLE;

/// Gives every broker a disk of `total_mib` with `free_mib` left, and lets retention notice it.
fn resize(world: &World, total_mib: u64, free_mib: u64) {
    for node in world.slave.into_iter().chain([world.broker]) {
        world.simulation.set_disk_capacity(node, total_mib << 20);
        world.simulation.fill_disk(node, free_mib << 20);
    }
    world.run_for(2);
}

fn await_sends(world: &World) {
    world.await_that("sends resume", |world| {
        world.send("T", 0, b"m").code() == ResponseCode::SUCCESS
    });
}

fn consume_one(world: &World) {
    let popped = pop(world, &[("maxMsgNums", "1")]).1;
    assert_eq!(popped.len(), 1);
    assert_eq!(acknowledge(world, &popped[0]), ResponseCode::SUCCESS);
}

#[test]
fn only_new_messages_are_refused_and_the_slave_receives_the_rest() {
    let lines = format!("{KEEP}messageDelayLevel=20s\nenableLmq=true\nenableMultiDispatch=true\n");
    let world = World::with_slave(&lines, &lines);
    for topic in ["T", "T", "obsolete"] {
        ok(world.send(topic, 0, b"m"));
    }
    ok(world.send_with("timer", 0, TIMER, b"m"));
    ok(world.send_delayed("delayed", 0, 1));
    let halves = [COMMIT, ROLLBACK].map(|outcome| (half(&world, "paid", 0, "", outcome), outcome));
    await_slave(&world);
    resize(&world, 1000, 80);
    for properties in [
        "",
        TIMER,
        "DELAY\u{1}1\u{2}",
        "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}",
        "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}",
    ] {
        assert_eq!(
            world.send_with("T", 0, properties, b"m").code(),
            REFUSED,
            "{properties:?}"
        );
    }
    assert_eq!(world.send("unborn", 0, b"m").code(), REFUSED);
    assert!(!listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("unborn"));

    let (response, popped) = pop(&world, &[]);
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    ok(change_time(&world, &popped[1], 1000));
    let offset = RecordView::decode(response.0.body())
        .unwrap()
        .physical_offset
        .to_wire()
        .to_string();
    for level in ["1", "-1"] {
        let fields = [("offset", &*offset), ("group", "puller"), ("delayLevel", level)];
        ok(world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b""));
    }
    ok(world.send("%RETRY%puller", 0, b"sent by the consumer"));
    ok(world.commit("puller", "T", 0, 2));
    for (half, outcome) in &halves {
        ok(end(&world, half, "p", outcome));
    }
    delete_topic(&world, "obsolete");
    world.run_for(25);
    consume_one(&world);
    delete_group(&world, "g");

    await_slave(&world);
    world.use_slave();
    for (topic, count) in [
        ("timer", 1),
        ("delayed", 1),
        ("%RETRY%puller", 2),
        ("%DLQ%puller", 1),
        ("%LMQ%a", 0),
    ] {
        assert_eq!(max_offset(&world, topic, 0), count, "{topic}");
    }
    assert_eq!(world.committed("puller", "T", 0).number("offset"), 2);
    assert!(!listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("obsolete"));
    world.use_master();
    assert_eq!(bodies(&world, "paid", 0), [COMMIT]);
    resize(&world, 1000, 500);
    await_sends(&world);
}

/// A broker at 92%, with one message and more due timers than fit.
fn with_timers(lines: &str) -> World {
    let world = World::new(&format!("{SMALL_SEGMENTS}{lines}"), &[]);
    ok(world.send("T", 0, b"m"));
    for _timer in 0..100 {
        ok(world.send_with("timer", 0, TIMER, &[7; 400_000]));
    }
    world.run_for(11);
    resize(&world, 400, 32);
    assert_eq!(world.send("T", 0, b"m").code(), REFUSED);
    world.run_for(40);
    world
}

#[test]
fn a_disk_that_is_full_of_timers_delivers_them_and_recovers() {
    let world = with_timers("cleanResourceInterval=500\n");
    assert_eq!(max_offset(&world, "timer", 0), 100);
    await_sends(&world);
}

#[test]
fn due_timers_leave_room_for_pops_and_retention() {
    let world = with_timers(KEEP);
    assert!((1..100).contains(&max_offset(&world, "timer", 0)));
    consume_one(&world);
    ok(world.request(
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"cleanFileForciblyEnable=true\n",
    ));
    world.run_for(60);
    assert!(min_offset(&world, "timer", 0) > 0);
    assert_eq!(max_offset(&world, "timer", 0), 100);
}

#[test]
fn sends_leave_a_part_of_the_last_allocation_to_consumers_also_after_a_restart() {
    let lines = "shards=1\ndiskSpaceWarningLevelRatio=100\nmappedFileSizeCommitLog=1073741824\n";
    let options = runtime::sim::Options {
        disk_capacity: 400 << 20,
        ..Default::default()
    };
    let world = World::with_options(&format!("{KEEP}{lines}"), &[], options);
    create_topic(&world, "T", 1, "");
    ok(world.send("T", 0, b"m"));
    world.run_for(11);
    resize(&world, 400, 2);
    for size in [400_000, 10_000, 1] {
        while world.send("T", 0, &vec![b'x'; size]).code() == ResponseCode::SUCCESS {}
    }
    consume_one(&world);
    world.stop();
    resize(&world, 400, 0);
    world.restart();
    assert_eq!(world.send("T", 0, b"m").code(), REFUSED);
    consume_one(&world);
}

#[test]
fn a_group_that_the_log_rejected_reaches_the_slave_after_a_restart() {
    let world = World::with_slave(KEEP, KEEP);
    ok(world.send("T", 0, b"m"));
    await_slave(&world);
    resize(&world, 4000, 60);
    ok(world.pull("billing", "T", 0, 0));
    world.stop();
    resize(&world, 4000, 2000);
    world.restart();
    await_slave(&world);
    world.use_slave();
    assert!(lists(&world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "billing"));
}

#[test]
fn a_broker_restarts_without_room_for_a_whole_consume_queue_file() {
    let world = World::new(&format!("{SMALL_SEGMENTS}{KEEP}"), &[]);
    for number in 0..1000 {
        ok(world.send("T", number % 2, b"m"));
    }
    world.stop();
    let mut disk = world.simulation.backup(world.broker);
    for (path, _length) in disk.files() {
        if path.ends_with("reserve") || path.to_string_lossy().contains("/consumequeue/") {
            disk.remove(&path).unwrap();
        }
    }
    world.simulation.set_disk(world.broker, disk);
    resize(&world, 60, 8);
    world.restart();
    consume_one(&world);
    world.stop();
}

#[test]
fn consumers_can_use_the_preallocation_that_has_filled_the_disk() {
    let world = World::new(&format!("{KEEP}shards=8\n"), &[]);
    ok(world.send("T", 0, b"m"));
    world.run_for(2);
    resize(&world, 600, 3);
    assert_eq!(world.send("T", 0, b"m").code(), REFUSED);
    consume_one(&world);
}
