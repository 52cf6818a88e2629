//! Overdue timers are read in log order, whatever the order of their delivery.

use super::bodies;
use crate::admin::ok;
use crate::world::World;
use protocol::request_code::RequestCode;

/// Sends timers, shuffled within each thousand, and lets `interruption` make them overdue. Returns how many of them
/// delivery had to read by itself.
fn read_singly(count: usize, size: usize, interruption: impl Fn(&World)) -> u64 {
    let world = World::new("flushDiskType=SYNC_FLUSH\nshards=1\n", &[]);
    let first_ms = world.simulation.on(world.broker, runtime::wall_clock_ms).unsigned_abs() + 100_000;
    let body = |rank: usize| format!("{rank}{}", " ".repeat(size));
    for rank in (0..count).map(|number| number / 1_000 * 1_000 + number * 617 % 1_000) {
        let properties = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", first_ms + rank as u64);
        ok(world.send_with("T", 0, &properties, body(rank).as_bytes()));
    }
    interruption(&world);
    world.run_for(20);
    assert!(bodies(&world, "T", 0).into_iter().eq((0..count).map(body)));
    let marks = world.simulation.report().marks;
    marks.get("timer read at its delivery").copied().unwrap_or(0)
}

fn downtime(world: &World) {
    world.stop();
    world.run_for(120);
    world.restart();
}

#[test]
fn after_downtime() {
    assert_eq!(read_singly(1_000, 100, downtime), 0);
}

#[test]
fn after_a_pause() {
    let pause = |world: &World| {
        ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"timerStopDequeue=true"));
        world.run_for(120);
        ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"timerStopDequeue=false"));
    };
    assert_eq!(read_singly(1_000, 100, pause), 0);
}

#[test]
fn in_several_passes_if_they_exceed_the_cache() {
    assert_eq!(read_singly(4_000, 12 << 10, downtime), 0);
}

#[test]
fn with_messages_that_exceed_the_cache_among_small_ones() {
    let world = World::new("shards=16\nmappedFileSizeCommitLog=16777216\n", &[]);
    let first_ms = world.simulation.on(world.broker, runtime::wall_clock_ms).unsigned_abs() + 100_000;
    let body = |rank: u64| format!("{rank}{}", " ".repeat(if rank % 20 == 1 { 3 << 20 } else { 0 }));
    for rank in 0..100 {
        let properties = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", first_ms + rank);
        ok(world.send_with("T", 0, &properties, body(rank).as_bytes()));
    }
    downtime(&world);
    world.run_for(2);
    assert!(bodies(&world, "T", 0).into_iter().eq((0..100).map(body)));
}
