//! Only checkpoints have the metadata of deleted segments, so two valid ones must remain whatever interrupts a write.

use super::*;
use crate::checkpoint::{self, Checkpoint};
use crate::reserve::Reserve;
use crate::store_files::{CHECKPOINT, METADATA_LOST, PREVIOUS_CHECKPOINT};
use runtime::sim::{CrashPoint, DiskImage, Fate};

const DIRECTORY: &str = "/shard";

async fn write(number: u64) -> Result<(), Error> {
    let checkpoint = Checkpoint {
        start: Position::new(number),
        ..Checkpoint::default()
    };
    checkpoint.write(Path::new(DIRECTORY)).await
}

/// The numbers of the current and the previous checkpoint; 0 for one that is missing or corrupt.
fn numbers(disk: &DiskImage) -> [u64; 2] {
    [checkpoint::current, checkpoint::previous].map(|name| {
        let bytes = disk.file(&name(Path::new(DIRECTORY))).unwrap_or_default();
        Checkpoint::decode(&bytes).map_or(0, |checkpoint| checkpoint.start.get())
    })
}

fn machine_with_two_checkpoints() -> Machine {
    let machine = Machine::new();
    machine.run(async |_machine| {
        runtime::file::create_directory(Path::new(DIRECTORY)).await.unwrap();
        write(1).await.unwrap();
        write(2).await.unwrap();
    });
    machine
}

/// Writes a checkpoint, checks the disk after a power cut at each step, and returns those steps.
fn write_with_power_cuts(machine: &Machine, number: u64) -> Vec<CrashPoint> {
    let points: Rc<RefCell<Vec<CrashPoint>>> = Rc::default();
    let (world, seen) = (&machine.world, Rc::clone(&points));
    world.observe_disk(machine.node, move |point| seen.borrow_mut().push(point));
    machine.run(async move |_machine| write(number).await.unwrap());
    assert_eq!(numbers(&world.crash_point(machine.node).cut(&[]))[0], number);
    for point in points.borrow().iter() {
        let changes = point.unsynced().len();
        for kept in 0..1_usize << changes {
            let fate = |change| [Fate::Lost, Fate::Kept][kept >> change & 1];
            let fates: Vec<Fate> = (0..changes).map(fate).collect();
            let [current, previous] = numbers(&point.cut(&fates));
            assert!(current > previous && previous > 0, "{current}, {previous}: {fates:?}");
        }
    }
    points.take()
}

#[test]
fn a_crash_during_a_checkpoint_leaves_two_valid_ones() {
    let points = write_with_power_cuts(&machine_with_two_checkpoints(), 3);
    let mut states: Vec<_> = points.iter().map(|point| numbers(&point.killed())).collect();
    states.dedup();
    assert_eq!(states, [[2, 1], [3, 1], [3, 2]]);
    // A killed process leaves a temporary file and unsynced names to the next one.
    for point in points {
        let machine = Machine::new();
        machine.world.kill(machine.node);
        machine.world.set_disk(machine.node, point.killed());
        machine.world.restart(machine.node);
        write_with_power_cuts(&machine, 4);
    }
}

#[test]
fn a_failed_checkpoint_leaves_two_valid_ones() {
    for kind in [Transient::Descriptors, Transient::Memory, Transient::WriteError] {
        machine_with_two_checkpoints().run(async move |machine| {
            machine.inject(kind);
            write(3).await.unwrap_err();
            assert_eq!(numbers(&machine.world.disk(machine.node)), [2, 1], "{kind:?}");
        });
    }
}

#[test]
fn a_full_disk_releases_the_reserve_before_it_drops_a_checkpoint() {
    let machine = machine_with_two_checkpoints();
    machine.run(async |_machine| Reserve::new(Path::new(DIRECTORY)).allocate_if_space_allows().await);
    machine.world.fill_disk(machine.node, 0);
    write_with_power_cuts(&machine, 3);

    machine.world.fill_disk(machine.node, 0);
    machine.run(async |_machine| write(4).await.unwrap());
    assert_eq!(numbers(&machine.world.disk(machine.node)), [4, 3]);
}

#[test]
fn a_full_disk_drops_a_corrupt_checkpoint_rather_than_the_valid_one() {
    let machine = machine_with_two_checkpoints();
    let current = checkpoint::current(Path::new(DIRECTORY));
    machine.world.flip_bit(machine.node, &current, 20, 0).unwrap();
    machine.world.fill_disk(machine.node, 0);
    machine.run(async |_machine| write(3).await.unwrap());
    assert_eq!(numbers(&machine.world.disk(machine.node)), [3, 1]);
}

#[test]
fn a_new_shard_has_two_checkpoints() {
    Machine::new().run(async |_machine| {
        let _shard = open(&options(Path::new("/store"))).await;
        for name in [checkpoint::current, checkpoint::previous] {
            let bytes = runtime::file::read(&name(Path::new("/store/shard-00"))).await;
            assert!(Checkpoint::decode(&bytes.unwrap()).is_ok());
        }
    });
}

/// Runs a master and a new slave, kills the slave, corrupts the named files, and recovers it. Also returns whether the
/// slave has marked its metadata as lost.
fn recover_without<T: 'static>(
    names: &[&str],
    work: impl AsyncFnOnce(&Shard, &Shard) -> T + 'static,
) -> (T, Recovered, bool) {
    let machine = Machine::new();
    let (result, options) = machine.run(async |_machine| {
        let layout = prepare_store(&options(Path::new("/master"))).await.unwrap();
        let (master, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
        let options = StoreOptions {
            copy_of: Some(layout.identity()),
            ..options(Path::new("/slave"))
        };
        let (slave, _) = open(&options).await;
        slave.follow().await.unwrap();
        (work(&master, &slave).await, options)
    });
    let path = |name| Path::new("/slave/shard-00").join(name);
    for name in names {
        machine.world.flip_bit(machine.node, &path(*name), 20, 0).unwrap();
    }
    let recovered = machine.run(async move |_machine| open(&options).await.1);
    let is_lost = machine.world.file(machine.node, &path(METADATA_LOST)).is_some();
    (result, recovered, is_lost)
}

#[test]
fn metadata_from_the_master_survives_a_corrupt_checkpoint() {
    let (metadata, recovered, _) = recover_without(&[CHECKPOINT], async |_master, slave| {
        let metadata = || {
            let payload = b"topic".to_vec();
            vec![MetaRecord { kind: 7, payload }]
        };
        slave.want_metadata().await.unwrap();
        slave.set_async_snapshot(move || std::future::ready(metadata()));
        slave.metadata_came().await.unwrap();
        metadata()
    });
    assert_eq!(recovered.metadata, metadata);
}

#[test]
fn batches_after_a_skipped_range_survive_a_corrupt_checkpoint() {
    let (end, recovered, _) = recover_without(&[CHECKPOINT], async |master, slave| {
        send(master, "t", 0, b"before").await;
        copied_log::copy(master, slave, 1).await;
        send(master, "t", 0, b"skipped").await;
        slave.skip_to(master.log_end()).await.unwrap();
        send(master, "t", 0, b"after").await;
        copied_log::copy(master, slave, 1).await;
        slave.end_position()
    });
    assert_eq!(recovered.end, end);
}

/// Until its first retention round, the slave has the empty segments that it allocated for a log from position 0.
#[test]
fn a_new_slave_without_a_valid_checkpoint_marks_its_metadata_as_lost() {
    let position = Position::new(2 * (64 << 10));
    let (end, recovered, is_lost) = recover_without(&[CHECKPOINT, PREVIOUS_CHECKPOINT], async move |master, slave| {
        send_large(master, "t", 8).await;
        let chain = master.chain_at(position).await.unwrap().unwrap();
        slave.begin_at(LogPosition { position, chain }).unwrap();
        slave.metadata_came().await.unwrap();
        copied_log::copy(master, slave, 1).await;
        let first = Path::new("/slave/shard-00/commitlog/00000000000000000000");
        slave.close().await.unwrap();
        runtime::file::replace(first, vec![0; 64 << 10]).await.unwrap();
        slave.end_position()
    });
    assert!(is_lost && recovered.damage.is_empty(), "{recovered:?}");
    assert_eq!((recovered.min, recovered.end), (position, end));
}
