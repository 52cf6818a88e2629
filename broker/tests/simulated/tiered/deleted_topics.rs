//! A deleted topic stays in memory for as long as only that hides its messages in the bucket.

use super::{evict, expected, lines, read_all, send, set_outage};
use crate::admin::{create_topic, delete_topic};
use crate::replication::await_slave;
use crate::world::World;

#[test]
fn a_deleted_topic_is_released_only_after_its_deletion_has_left_the_local_log() {
    let world = World::with_slave(&lines(""), &lines("slaveReadEnable=true\n"));
    let released = || world.simulation.hits("unused topic released");
    send(&world, "filling", 0..1, true);
    let used = world.memory().tables.all.used();
    create_topic(&world, "T", 1, "");
    send(&world, "T", 0..3, true);
    evict(&world);
    set_outage(&world, true);
    delete_topic(&world, "T");
    world.run_for(100);
    assert_eq!((released(), world.memory().tables.all.used()), (0, used));
    set_outage(&world, false);
    for _round in 0..3 {
        world.run_for(60);
        evict(&world);
    }
    world.run_for(100);
    assert_eq!(released(), 2);
    create_topic(&world, "T", 1, "");
    send(&world, "T", 10..15, true);
    evict(&world);
    assert_eq!(read_all(&world, "T"), expected(10..15));
    await_slave(&world);
    world.use_slave();
    assert_eq!(read_all(&world, "T"), expected(10..15));
}
