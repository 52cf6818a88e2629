//! Recovery of messages that a killed broker of an earlier release had acknowledged only in shared memory.

use super::*;
use crate::log::crash_memory::{Owner, tests::leave};
use std::fs;
use std::os::unix::fs::FileExt;

/// Creates a killed store with ten messages, of which those from index `from` on are only in shared memory.
fn killed(root: &Path, from: usize) -> (i32, u64) {
    let (owner, start) = run(async {
        let layout = prepare_store(&options(root)).await.unwrap();
        let (shard, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
        let mut starts = Vec::new();
        for (_, body) in numbered(10) {
            let sent = send(&shard, "t", 0, &body).await;
            starts.push(shard.position(sent.physical_offset).get());
        }
        (Owner::of(&layout, ShardId::ZERO), starts[from])
    });
    let log = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(root.join("shard-00/commitlog").join(format!("{:020}", 0)))
        .unwrap();
    let mut rest = vec![0; usize::try_from(log.metadata().unwrap().len() - start).unwrap()];
    log.read_exact_at(&mut rest, start).unwrap();
    let end = rest.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    log.write_all_at(&vec![0; end], start).unwrap();
    // Split into two parts at an arbitrary byte.
    let (first, second) = rest[..end].split_at(end / 3);
    let parts = [(start, first), (start + first.len() as u64, second)];
    (leave(&root.join("shard-00"), owner, &parts), end as u64)
}

#[test]
fn messages_left_in_shared_memory_are_recovered_with_either_write_path() {
    for flush in [FlushMode::Async, FlushMode::Sync] {
        let directory = tempfile::tempdir().unwrap();
        let (id, left) = killed(directory.path(), 6);
        let options = StoreOptions {
            flush,
            ..options(directory.path())
        };
        let handle = directory.path().join("shard-00/crash-memory");
        let store = fs::read(directory.path().join("store.json")).unwrap();
        let store_id = inspect::Description::decode(&store).unwrap().store_id;
        let reported = inspect::left_in_memory(&fs::read(&handle).unwrap(), store_id, ShardId::ZERO);
        assert_eq!(reported, left, "the size reported to tools");
        for _ in 0..2 {
            run(async {
                let (shard, recovered) = open(&options).await;
                assert!(
                    recovered.damage.is_empty() && recovered.torn_bytes == 0,
                    "{recovered:?}"
                );
                assert_eq!(read_all(&shard, "t", 0).await, numbered(10));
            });
            assert!(runtime::CrashMemory::attach(id).unwrap().is_none() && !handle.exists());
        }
    }
}

#[test]
fn removed_shared_memory_is_reported_and_counts_as_a_reboot() {
    let directory = tempfile::tempdir().unwrap();
    let (id, _) = killed(directory.path(), 6);
    runtime::CrashMemory::attach(id).unwrap().unwrap().remove().unwrap();
    run(async {
        let (shard, recovered) = open(&options(directory.path())).await;
        assert!(!recovered.same_boot);
        assert!(recovered.reports[0].contains("is missing"), "{:?}", recovered.reports);
        assert_eq!(read_all(&shard, "t", 0).await, numbered(6));
    });
}
