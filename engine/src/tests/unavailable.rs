//! The engine recovers from system errors without a restart, and never skips, marks or truncates data because of them.

use super::*;
use crate::checkpoint::CorruptRange;

const FAILING_READS: [Transient; 3] = [Transient::Descriptors, Transient::Memory, Transient::ReadError];

fn store() -> StoreOptions {
    StoreOptions {
        tail_cache_bytes: 1,
        cold_cache_bytes: 1,
        queue_cache_bytes: 1,
        ..options(Path::new("/store"))
    }
}

fn is_unavailable<T>(read: Result<T, ReadError>) -> bool {
    matches!(read.map_err(ReadError::classify), Err(ReadFailure::Unavailable(_)))
}

#[test]
fn failed_reads_are_unavailable_for_consumers_scrubber_replication_and_key_queries() {
    for kind in FAILING_READS {
        let machine = Machine::new();
        machine.run(async |_| {
            let (shard, _) = open(&store()).await;
            let keyed = NewMessage {
                properties: "KEYS\u{1}k\u{2}",
                keys: &["k"],
                ..message(&shard, "keyed", 0, b"x")
            };
            shard.append(&keyed).unwrap();
            send_large(&shard, "t", 30).await;
            shard.close().await.unwrap();
        });
        machine.run(async move |machine| {
            let (shard, _) = open(&store()).await;
            let by_key = KeyRequest {
                topic: "keyed",
                key: "k",
                store_time_ms: (0, i64::MAX),
                max: 10,
            };
            machine.inject(kind);
            assert!(
                is_unavailable(shard.read(&request(&shard, "t", 0, 0)).await),
                "{kind:?}"
            );
            assert!(shard.unavailable().is_some());
            assert!(is_unavailable(shard.query(&by_key).await));
            assert!(is_unavailable(shard.chain_at(Position::new(64 << 10)).await));
            assert_eq!(shard.behind_damage(Position::ZERO).await, None);
            assert_eq!(shard.scrub().await, 0);
            machine.heal();
            assert_eq!(shard.damage(), []);
            assert_eq!(read_all(&shard, "t", 0).await.len(), 30);
            assert_eq!(shard.query(&by_key).await.unwrap().records.len(), 1);
            until(|| shard.unavailable().is_none()).await;
        });
    }
}

#[test]
fn recovery_with_system_errors_fails_or_finds_everything() {
    let machine = Machine::new();
    machine.run(async |_| send_large(&open(&store()).await.0, "t", 30).await);
    let mut failed = 0;
    for (attempt, kind) in (0..300).zip(FAILING_READS.into_iter().cycle()) {
        failed += machine.run(async move |machine| {
            let layout = prepare_store(&store()).await.unwrap();
            let fault = machine.clone();
            let injector = runtime::spawn(async move {
                runtime::sleep(Duration::from_micros(attempt * 50)).await;
                fault
                    .world
                    .inject(fault.node, kind, runtime::sim::MILLION, Duration::from_millis(5));
            });
            let opened = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await;
            injector.await;
            machine.heal();
            let Ok((shard, found)) = opened else { return 1 };
            assert_eq!((found.damage, found.torn_bytes), (Vec::new(), 0), "attempt {attempt}");
            assert_eq!(read_all(&shard, "t", 0).await.len(), 30, "attempt {attempt}");
            0
        });
    }
    assert!(failed > 30, "only {failed} starts met an error");
    machine.run(async |_| assert_eq!(read_all(&open(&store()).await.0, "t", 0).await.len(), 30));
}

#[test]
fn sends_work_again_without_a_restart_when_the_fault_ends() {
    let faults = [Transient::Descriptors, Transient::Memory, Transient::NoSpace];
    let cases = faults
        .into_iter()
        .flat_map(|kind| [(kind, WritePath::Buffered), (kind, WritePath::Direct)]);
    for (kind, write_path) in cases.chain([(Transient::WriteError, WritePath::Buffered)]) {
        let machine = Machine::new();
        let options = move || StoreOptions { write_path, ..store() };
        let accepted = machine.run(async move |machine| {
            let (shard, _) = open(&options()).await;
            send_large(&shard, "t", 1).await;
            machine.inject(kind);
            let mut accepted = 1;
            for _ in 0..60 {
                match shard.append(&message(&shard, "t", 0, &[7; 20_000])) {
                    Ok(_) => accepted += 1,
                    Err(AppendError::Busy { .. } | AppendError::DiskFull { .. }) => {}
                    Err(error) => panic!("{kind:?}: {error}"),
                }
                runtime::sleep(Duration::from_secs(1)).await;
            }
            assert!(accepted < 60 && shard.unavailable().is_some(), "{kind:?}");
            machine.heal();
            until(|| shard.unavailable().is_none() && !shard.is_disk_full()).await;
            send_large(&shard, "t", 1).await;
            shard.close().await.unwrap();
            accepted + 1
        });
        machine.run(async move |_| assert_eq!(read_all(&open(&options()).await.0, "t", 0).await.len(), accepted));
    }
}

#[test]
fn an_idle_shard_retries_a_checkpoint_that_failed_for_another_caller() {
    Machine::new().run(async |machine| {
        let (shard, _) = open(&store()).await;
        runtime::sleep(Duration::from_secs(60)).await;
        machine.inject(Transient::Descriptors);
        shard.checkpoint().await.unwrap_err();
        machine.heal();
        assert!(shard.unavailable().is_some());
        until(|| shard.unavailable().is_none()).await;
    });
}

#[test]
fn ranges_that_are_marked_as_corrupt_are_served_again_if_they_verify() {
    let segment = Path::new("/store/shard-00/commitlog/00000000000000065536");
    let machine = Machine::new();
    machine.run(async |_| {
        let (shard, _) = open(&store()).await;
        send_large(&shard, "t", 30).await;
        // What the scrubber of release 0.1.1 recorded when it ran out of descriptors.
        shard.0.log.damage_mut().push(CorruptRange {
            from: Position::ZERO,
            to: shard.0.log.confirmed(),
            reason: "the log cannot be read at 0: Too many open files (os error 24)".to_owned(),
        });
        shard.close().await.unwrap();
    });
    machine.world.flip_bit(machine.node, segment, 500, 0).unwrap();
    machine.run(async move |machine| {
        let (shard, found) = open(&store()).await;
        let ranges = found
            .damage
            .iter()
            .map(|range| shard.position(range.from).get()..shard.position(range.to).get());
        let ranges: Vec<_> = ranges.collect();
        assert!(
            matches!(&ranges[..], [range] if range.start == 65_536 && range.end < 90_000),
            "{ranges:?}"
        );
        let read = shard
            .read(&request(&shard, "t", 0, 3))
            .await
            .map_err(ReadError::classify);
        assert!(matches!(read, Err(ReadFailure::Corrupt(found)) if found.resume_at() == Some(QueueOffset(4))));
        // The operator restores the segment from a replica.
        machine.world.flip_bit(machine.node, segment, 500, 0).unwrap();
        assert_eq!((shard.scrub().await, shard.damage()), (0, Vec::new()));
        assert_eq!(read_all(&shard, "t", 0).await.len(), 30);
    });
}

#[test]
fn open_files_are_bounded_by_the_limit_and_not_by_the_size_of_the_log() {
    for write_path in [WritePath::Buffered, WritePath::Direct] {
        let directory = tempfile::tempdir().unwrap();
        let options = StoreOptions {
            write_path,
            tail_cache_bytes: 1,
            ..options(directory.path())
        };
        let limits = ResourceLimits {
            open_segments_max: 2,
            ..ResourceLimits::default()
        };
        run(async {
            let layout = prepare_store_with_limits(&options, limits).await.unwrap();
            let (shard, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
            send_large(&shard, "t", 120).await;
            shard.flush().await.unwrap();
            assert_eq!(read_all(&shard, "t", 0).await.len(), 120);
            let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
            let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
            let commitlog = layout.commitlog_dir(ShardId::ZERO);
            let open = targets.filter(|target| target.starts_with(&commitlog)).count();
            // Nine of the 48 segments are prepared for writing.
            assert!((1..=14).contains(&open), "{open} segments are open");
        });
    }
}
