//! Which consumers make the tail cache grow. The simulator has no free memory, so the cache keeps its 32 MiB.

use crate::admin::{create_topic, ok};
use crate::pop::pop;
use crate::world::World;

fn world(lines: &str) -> World {
    let world = World::new(&format!("shards=1\nwritePath=buffered\n{lines}"), &[]);
    create_topic(&world, "T", 1, "");
    ok(world.send("T", 0, b"first"));
    world
}

fn send_mib(world: &World, count: usize) {
    for _message in 0..count {
        ok(world.send("T", 0, &vec![7; 1 << 20]));
    }
}

fn wants_to_grow(world: &World) -> bool {
    let hits = || world.simulation.hits("backlog kept in the cache");
    let before = hits();
    world.run_for(3);
    hits() > before
}

#[test]
fn a_backlog_is_kept_until_its_group_has_read_it() {
    let by_pull = |world: &World, offset| drop(ok(world.pull("g", "T", 0, offset)));
    let by_pop = |world: &World, _offset| assert_eq!(pop(world, &[]).1.len(), 1);
    for read in [by_pull, by_pop] {
        let world = world("");
        read(&world, 0);
        send_mib(&world, 24);
        ok(world.pull("faster", "T", 0, 24));
        assert!(wants_to_grow(&world));
        (1..=24).for_each(|offset| read(&world, offset));
        assert!(!wants_to_grow(&world));
    }
}

#[test]
fn a_group_that_has_stopped_reading_keeps_nothing() {
    let world = world("");
    ok(world.pull("g", "T", 0, 0));
    world.run_for(110);
    send_mib(&world, 24);
    assert!(wants_to_grow(&world));
    world.run_for(10);
    assert!(!wants_to_grow(&world));
}

#[test]
fn a_backlog_that_has_left_the_cache_keeps_nothing_until_its_group_catches_up() {
    let world = world("");
    ok(world.pull("g", "T", 0, 0));
    send_mib(&world, 40);
    assert!(!wants_to_grow(&world));
    ok(world.pull("g", "T", 0, 30));
    send_mib(&world, 14);
    assert!(wants_to_grow(&world));
}

#[test]
fn pulls_of_a_cached_backlog_yield_to_sends() {
    let world = world("tailCacheBytes=67108864\n");
    send_mib(&world, 40);
    for (offset, throttled) in [(30, 0), (1, 1)] {
        assert_eq!(
            ok(world.pull("g", "T", 0, offset)).number("nextBeginOffset"),
            offset + 1
        );
        assert_eq!(world.simulation.hits("cached backlog throttled"), throttled);
    }
}
