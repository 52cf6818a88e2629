//! Problems other than corruption are not misreported as corruption.

use super::*;
use crate::files::Error;
use crate::verify::RunError;

fn plan(store: &TestStore) -> Result<Plan, RunError> {
    repair::plan(
        &StoreFiles::find(store.directory.path(), None).unwrap(),
        &[ShardId::ZERO],
    )
}

#[test]
fn a_system_error_on_any_file_is_neither_a_finding_nor_a_repair() {
    let store = TestStore::new();
    let mut tried = 0;
    for directory in ["commitlog", "consumequeue", "index"] {
        for entry in fs::read_dir(store.path(directory)).unwrap().collect::<Vec<_>>() {
            let (path, aside) = (entry.unwrap().path(), store.path("aside"));
            fs::rename(&path, &aside).unwrap();
            // Both fail for root too: the first in open(2), the second in read(2).
            std::os::unix::fs::symlink(&path, &path).unwrap();
            let unopenable = plan(&store);
            fs::remove_file(&path).unwrap();
            fs::create_dir(&path).unwrap();
            let unreadable = plan(&store);
            fs::remove_dir(&path).unwrap();
            fs::rename(&aside, &path).unwrap();
            for result in [unopenable, unreadable] {
                match result {
                    Err(RunError::Store(Error::Unavailable { .. } | Error::Io { .. })) => tried += 1,
                    // A preallocated file that nothing refers to.
                    other => assert_eq!(other.unwrap(), Plan::default(), "{}", path.display()),
                }
            }
        }
    }
    assert!(tried >= 10, "{tried}");
}

#[test]
fn a_commitlog_that_is_elsewhere_is_not_corruption() {
    let (store, elsewhere) = (TestStore::new(), tempfile::tempdir().unwrap());
    fs::rename(store.path("commitlog"), elsewhere.path().join("shard-00")).unwrap();
    assert!(plan(&store).unwrap_err().to_string().contains("--commitlog"));
    let files = StoreFiles::find(store.directory.path(), Some(elsewhere.path())).unwrap();
    assert_eq!(repair::plan(&files, &[ShardId::ZERO]).unwrap(), Plan::default());
}

#[test]
fn a_range_that_is_marked_corrupt_and_verifies_is_reported() {
    let store = TestStore::new();
    let position = store.messages[20].start + 200;
    store.flip_in_log(position);
    // Without its indexes the engine reads the whole log, and marks the range.
    fs::remove_dir_all(store.path("consumequeue")).unwrap();
    run(async { open(store.directory.path()).await.close().await.unwrap() });
    store.flip_in_log(position);
    let findings = store.verify().1;
    let mark = findings.iter().find(|finding| finding.part == Part::CorruptMark);
    assert!(
        mark.is_some_and(|mark| mark.from <= Some(position) && mark.to > Some(position)),
        "{findings:?}"
    );
}

#[test]
fn a_queue_outside_its_home_shard_is_reported_once() {
    let store = TestStore::new();
    let mut files = StoreFiles::find(store.directory.path(), None).unwrap();
    // Of the two queues of a topic, one has its home in the second of two shards.
    files.description.shards = protocol::model::ShardCount::new(2).unwrap();
    let mut found = Found::default();
    verify_shard(&files, ShardId::ZERO, &mut found).unwrap();
    let misplaced = found.0.iter().filter(|finding| finding.part == Part::HomeShard);
    assert_eq!(misplaced.filter(|finding| finding.reason.contains("Orders")).count(), 1);
}
