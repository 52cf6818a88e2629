//! A commitlog on several paths.

use super::*;
use crate::log::segmented_log::SegmentedLog;
use runtime::file;
use std::path::PathBuf;

fn path(directory: &str) -> CommitlogPath {
    CommitlogPath::writable(Some(PathBuf::from(directory)))
}

fn read_only(path: CommitlogPath) -> CommitlogPath {
    CommitlogPath {
        read_only: true,
        ..path
    }
}

async fn open_on(paths: &[CommitlogPath]) -> Result<(StoreLayout, SegmentedLog), Error> {
    let options = options(Path::new("/store"));
    let layout = prepare_store_on_paths(&options, ResourceLimits::default(), paths.to_vec()).await?;
    let log = SegmentedLog::open(&layout, ShardId::ZERO).await?;
    Ok((layout, log))
}

/// Adds `count` segments, and returns the top directory of each segment of the log.
async fn grow(paths: &[CommitlogPath], count: usize) -> Vec<String> {
    let (layout, log) = open_on(paths).await.unwrap();
    for _ in 0..count {
        let base = log.bases().last().map_or(Position::ZERO, |last| log.end_of(*last));
        log.prepare(base, layout.segment_size()).await.unwrap();
    }
    let top = |base| {
        log.get(base)
            .unwrap()
            .path()
            .iter()
            .nth(1)
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned()
    };
    log.bases().into_iter().map(top).collect()
}

async fn refusal(paths: &[CommitlogPath]) -> String {
    open_on(paths).await.unwrap_err().to_string()
}

#[test]
fn segments_rotate_over_the_writable_paths_and_a_path_can_be_added_and_retired() {
    Machine::new().run(async |_| {
        let default = CommitlogPath::writable(None);
        assert_eq!(grow(std::slice::from_ref(&default), 1).await, ["store"]);
        let all = [default.clone(), path("/a"), path("/b")];
        assert_eq!(grow(&all, 3).await, ["store", "a", "b", "store"]);
        let retiring = [path("/a"), path("/b"), read_only(default)];
        assert_eq!(grow(&retiring, 3).await[4..], ["a", "b", "a"]);

        let error = refusal(&retiring[..2]).await;
        assert!(
            error.contains("/store/commitlog") && error.contains("still holds"),
            "{error}"
        );
        let (layout, log) = open_on(&retiring).await.unwrap();
        log.expire_below(Position::new(4 * layout.segment_size()));
        while log.delete_first_expired(true).await.unwrap().is_some() {}
        drop((layout, log));
        assert_eq!(grow(&retiring[..2], 1).await, ["a", "b", "a", "b"]);
    });
}

#[test]
fn a_missing_path_stops_the_start_and_a_moved_one_does_not() {
    Machine::new().run(async |_| {
        let both = [path("/a"), path("/b")];
        assert_eq!(grow(&both, 2).await, ["a", "b"]);
        assert!(refusal(&both[..1]).await.contains("still holds"));
        file::create_directory(Path::new("/moved/shard-00")).await.unwrap();
        for directory in ["/b", "/b/shard-00"] {
            for from in file::list(Path::new(directory)).await.unwrap() {
                if !from.ends_with("shard-00") && !from.ends_with("lock") {
                    let to = Path::new("/moved").join(from.strip_prefix("/b").unwrap());
                    file::rename(&from, &to).await.unwrap();
                }
            }
        }
        // The first refusal must not make the empty mount point look like the disk.
        for paths in [&both[..], &both[..], &both[..1]] {
            let error = refusal(paths).await;
            assert!(error.contains("/b") && error.contains("mount its disk"), "{error}");
        }
        assert_eq!(grow(&[path("/moved"), path("/a")], 0).await, ["a", "moved"]);
    });
}

#[test]
fn a_segment_in_two_paths_stops_the_start() {
    Machine::new().run(async |_| {
        let both = [path("/a"), path("/b")];
        grow(&both, 1).await;
        let copy = format!("/b/shard-00/{:020}", 0);
        file::replace(Path::new(&copy), Vec::new()).await.unwrap();
        let error = refusal(&both).await;
        assert!(error.contains(&copy) && error.contains("/a/shard-00"), "{error}");
    });
}

#[test]
fn a_segment_whose_creation_was_interrupted_is_not_bound_to_its_disk() {
    for length in [0, 4096] {
        let machine = Machine::new();
        machine.run(async move |_| {
            let (layout, _log) = open_on(&[path("/a"), path("/b")]).await.unwrap();
            let (shard, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
            send(&shard, "t", 0, b"body").await;
            shard.close().await.unwrap();
        });
        machine.run(async move |_| {
            // A read-only path stands for a full disk: no new segment belongs there.
            let (layout, log) = open_on(&[path("/a"), read_only(path("/b"))]).await.unwrap();
            let next = log.end_of(*log.bases().last().unwrap());
            let interrupted = PathBuf::from(format!("/b/shard-00/{next:020}"));
            file::replace(&interrupted, vec![0; length]).await.unwrap();
            let (shard, recovered) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
            assert!(recovered.damage.is_empty(), "{recovered:?}");
            while shard.end_position() <= next {
                send(&shard, "t", 0, &[7; 20_000]).await;
            }
            assert!(!file::try_exists(&interrupted).await.unwrap());
        });
    }
}

#[test]
fn a_path_is_not_forgotten_while_its_segments_are_missing() {
    Machine::new().run(async |_| {
        let both = [path("/a"), path("/b")];
        grow(&both, 3).await;
        let segment = file::list(Path::new("/b/shard-00")).await.unwrap().remove(0);
        let (misplaced, name) = (Path::new("/b/misplaced"), segment.file_name().unwrap());
        file::rename(&segment, misplaced).await.unwrap();
        assert!(refusal(&both[..1]).await.contains("lack some segments"));
        file::rename(misplaced, &Path::new("/a/shard-00").join(name))
            .await
            .unwrap();
        assert_eq!(grow(&both[..1], 0).await, ["a"; 3]);
    });
}

#[test]
fn another_path_is_refused_after_a_kill_before_the_first_checkpoint_with_data() {
    let machine = Machine::new();
    machine.run(async |_| {
        let (shard, _) = open(&options(Path::new("/store"))).await;
        send(&shard, "t", 0, b"body").await;
    });
    machine.run(async |_| assert!(refusal(&[path("/a")]).await.contains("/a/shard-00 is missing")));
}

#[test]
fn a_missing_segment_below_the_checkpoint_is_corrupt_until_it_returns() {
    let machine = Machine::new();
    let store = || options(Path::new("/store"));
    let size = store().segment_size;
    let (segment, away) = (
        format!("/store/shard-00/commitlog/{size:020}"),
        Path::new("/store/away"),
    );
    machine.run(async move |_| {
        let (shard, _) = open(&store()).await;
        while shard.end_position().get() < 4 * size {
            send(&shard, "t", 0, &[7; 20_000]).await;
        }
        shard.close().await.unwrap();
    });
    let moved = segment.clone();
    machine.run(async move |_| {
        file::rename(Path::new(&moved), away).await.unwrap();
        let (shard, recovered) = open(&store()).await;
        assert_eq!(recovered.damage.len(), 1, "{recovered:?}");
        shard.close().await.unwrap();
    });
    machine.run(async move |_| {
        file::rename(away, Path::new(&segment)).await.unwrap();
        let (_shard, recovered) = open(&store()).await;
        assert!(recovered.damage.is_empty(), "{recovered:?}");
    });
}

#[test]
fn only_a_release_that_knows_the_list_of_paths_passes_the_rollback_guard() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("store");
    let both = [None, Some(directory.path().join("disk"))].map(CommitlogPath::writable);
    let handle = root.join("shard-00/crash-memory");
    let stops_old_releases = || std::fs::read(&handle).unwrap_err().kind() != std::io::ErrorKind::NotFound;
    run(async {
        let prepare = async |paths: &[CommitlogPath]| {
            prepare_store_on_paths(&options(&root), ResourceLimits::default(), paths.to_vec())
                .await
                .unwrap()
        };
        prepare(&both).await;
        assert!(stops_old_releases());
        prepare(&both[..1]).await;
        assert!(!stops_old_releases() && !handle.is_symlink());
        prepare(&both).await;
        // Release 0.2.0 replaces a list that differs from its own text.
        let list = root.join(PATH_LIST_NAME);
        let found = file::read(&list).await.unwrap();
        let own = serde_json::to_vec_pretty(&serde_json::from_slice::<Vec<ListedPath>>(&found).unwrap()).unwrap();
        assert_ne!(found, own);
        file::replace(&list, own).await.unwrap();
        assert!(!stops_old_releases());
        let layout = prepare(&both).await;
        let (shard, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
        shard.close().await.unwrap();
        assert!(stops_old_releases());
    });
}
