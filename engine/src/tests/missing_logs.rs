//! Directories of a store that are empty because their disk is late.

use super::*;
use std::fs;

/// The default place and `others`.
fn paths(home: &Path, others: &[&str]) -> Vec<CommitlogPath> {
    let others = others.iter().map(|name| Some(home.join(name)));
    [None].into_iter().chain(others).map(CommitlogPath::writable).collect()
}

async fn open_on(home: &Path, others: &[&str]) -> Result<(Shard, Recovered), Error> {
    let options = options(&home.join("store"));
    let layout = prepare_store_on_paths(&options, ResourceLimits::default(), paths(home, others)).await?;
    Shard::open(&layout, ShardId::ZERO, Hooks::default()).await
}

fn fill(home: &Path, others: &[&str], count: usize) {
    run(async {
        let (shard, _) = open_on(home, others).await.unwrap();
        for _ in 0..count {
            send(&shard, "t", 0, &[7; 20_000]).await;
        }
        shard.close().await.unwrap();
    });
    fs::write(home.join("store/replicaState.json"), "{}").unwrap();
}

fn unmount(home: &Path, point: &str) {
    fs::rename(home.join(point), home.join("disk")).unwrap();
    fs::create_dir(home.join(point)).unwrap();
}

#[test]
fn an_empty_mount_point_stops_the_start_and_costs_no_message() {
    for (others, point, count) in [
        (&[][..], "store/shard-00/commitlog", 10),
        (&[], "store/shard-00", 10),
        (&["b"], "store/shard-00", 10),
        (&["b"], "b/shard-00", 10),
        // Only the first segment is missing, and only the last.
        (&["b"], "store/shard-00/commitlog", 4),
        (&["b"], "b/shard-00", 4),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        fill(home, others, count);
        unmount(home, point);
        for _attempt in 0..2 {
            let refused = run(open_on(home, others)).map(drop).unwrap_err().to_string();
            assert!(
                refused.contains(point) && refused.contains("mount its disk"),
                "{refused}"
            );
        }
        // This fails unless the mount point is still empty.
        fs::rename(home.join("disk"), home.join(point)).unwrap();
        run(async {
            let (shard, recovered) = open_on(home, others).await.unwrap();
            assert_eq!(recovered.damage, []);
            assert_eq!(read_all(&shard, "t", 0).await.len(), count, "{point}");
        });
    }
}

#[test]
fn an_accepted_loss_applies_to_one_start() {
    for point in ["store/shard-00/commitlog", "store/shard-00"] {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        fill(home, &[], 10);
        unmount(home, point);
        fs::write(home.join("store/shard-00/accept-loss"), "").unwrap();
        fill(home, &[], 1);
        assert!(home.join("store/may-lack-messages").exists());
        fill(home, &[], 1);
        fs::remove_dir_all(home.join("disk")).unwrap();
        unmount(home, point);
        assert!(run(open_on(home, &[])).is_err());
    }
}

#[test]
fn only_a_slave_replaces_a_missing_shard_by_itself() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    fill(home, &[], 1);
    fs::remove_dir_all(home.join("store/shard-00")).unwrap();
    let passes = |copies| run(check_disks(&home.join("store"), &paths(home, &[]), copies)).is_ok();
    assert_eq!((passes(true), passes(false)), (true, false));
    fs::create_dir(home.join("store/shard-00")).unwrap();
    assert_eq!((passes(true), passes(false)), (true, false));
}

#[test]
fn a_log_that_no_checkpoint_shows_yet_is_missed_too() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    // The process ends before any task of the shard has run.
    run(async { drop(open_on(home, &[]).await.unwrap()) });
    fs::write(home.join("store/replicaState.json"), "{}").unwrap();
    let check = || run(check_disks(&home.join("store"), &paths(home, &[]), false));
    check().unwrap();
    unmount(home, "store/shard-00/commitlog");
    assert!(matches!(check(), Err(Error::NoLog { .. })));
}
