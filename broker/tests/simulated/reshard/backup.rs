//! The same comparison for a backup of a running broker.

use super::{History, SETTINGS, create_state, observe, save, start_on};
use crate::backup::back_up_and_restore;
use crate::world::World;

fn compare_restored(history: History) {
    let world = World::on_cores(2, &format!("{SETTINGS}fileReservedTime=1\n"), &[]);
    let held = create_state(&world, history);
    world.simulation.kill(world.broker);
    let now_ms = world.simulation.on(world.client, runtime::wall_clock_ms);
    let directory = tempfile::tempdir().unwrap();
    let (original, restored) = (directory.path().join("original"), directory.path().join("restored"));
    save(&world, &original);
    back_up_and_restore(&original, &restored);
    let [expected, found] = [original, restored].map(|store| observe(&start_on(&store, now_ms), &held, history));
    assert!(expected.iter().any(|line| line.contains("Half: m3")), "{expected:#?}");
    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!(found, expected);
    }
}

#[test]
#[ignore = "ci: simulates five hours for each of two stores"]
fn clients_observe_the_same_on_a_restored_backup() {
    compare_restored(History::Young);
    compare_restored(History::Old);
}
