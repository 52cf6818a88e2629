//! The commands and the manual agree with the registry of a store's files.

use super::{TestStore, open, run};
use crate::backup::{Backup, Restore};
use crate::files::StoreFiles;
use crate::migrate::plan::ringmq;
use crate::reshard::Reshard;
use engine::store_files::{FILES, Handling};
use engine::{Hooks, Shard, StoreOptions, StoreState};
use protocol::model::{ShardCount, ShardId};
use std::fs;

#[test]
fn the_manual_describes_every_file() {
    let page = include_str!("../../../../docs/internals/format.md");
    for file in FILES {
        let name = file.pattern.rsplit('/').next().unwrap().trim_end_matches('*');
        assert!(page.contains(name), "{}", file.pattern);
    }
}

#[test]
fn commands_refuse_exactly_the_markers_that_the_registry_names() {
    let (store, work) = (TestStore::new(), tempfile::tempdir().unwrap());
    let root = store.directory.path();
    fs::create_dir_all(root.join("config")).unwrap();
    let backup = Backup {
        store: root.to_owned(),
        to: work.path().join("backups"),
        ..Backup::default()
    };
    let reshard = Reshard {
        from: root.to_owned(),
        from_commitlog: None,
        to: work.path().join("resharded"),
        to_commitlog: None,
        shards: ShardCount::new(2).unwrap(),
        segment_size: None,
        accepted_losses: Vec::new(),
    };
    let files = StoreFiles::find(root, None).unwrap();
    let mut dropped = Vec::new();
    for file in FILES
        .iter()
        .filter(|file| matches!(file.backup, Handling::Refused | Handling::Dropped))
    {
        let name = file.pattern.replace('*', "00");
        // The marker of lost metadata counts only together with the other one.
        let paths = [name.replace("-lost", "-wanted"), name.clone()].map(|name| root.join(name));
        let paths = std::collections::BTreeSet::from(paths);
        for path in &paths {
            fs::write(path, "").unwrap();
        }
        let is_marker = files.state().unwrap() != StoreState::Ready;
        for handling in [file.backup, file.reshard] {
            assert_eq!(handling == Handling::Refused, is_marker, "{name}");
        }
        if is_marker {
            backup.run(&mut |_, _| {}).unwrap_err();
            let refusal = reshard.run(&mut |_, _, _| {}).unwrap_err().to_string();
            assert!(refusal.contains(&name), "{refusal}");
            let plan = ringmq::plan(root, None, &mut |_, _, _| {});
            assert_eq!(file.export == Handling::Refused, plan.is_err(), "{name}");
        } else {
            dropped.push(name);
        }
        for path in paths {
            fs::remove_file(path).unwrap();
        }
    }
    for name in &dropped {
        fs::write(root.join(name), "").unwrap();
    }
    backup.run(&mut |_, _| {}).unwrap();
    let restore = Restore {
        from: backup.to,
        to: work.path().join("restored"),
        ..Restore::default()
    };
    restore.run(&mut |_, _| {}).unwrap();
    assert_eq!(dropped.iter().find(|name| restore.to.join(name).exists()), None);
}

#[test]
fn a_promotion_accepts_missing_metadata_and_an_unreadable_marker_is_an_error() {
    let store = TestStore::new();
    let root = store.directory.path();
    let files = StoreFiles::find(root, None).unwrap();
    run(async {
        let shard = open(root).await;
        for epoch in [1, 2] {
            shard.follow().await.unwrap();
            shard.want_metadata().await.unwrap();
            assert_eq!(files.state().unwrap(), StoreState::LacksMetadata(ShardId::ZERO));
            shard.lead(epoch).await.unwrap();
            assert_eq!(files.state().unwrap(), StoreState::Ready);
            assert!(shard.lacks_metadata(), "as a slave, it would still fetch the metadata");
        }
        shard.close().await.unwrap();
    });
    let marker = root.join("shard-00/metadata-wanted");
    fs::remove_file(&marker).unwrap();
    std::os::unix::fs::symlink(&marker, &marker).unwrap();
    files.state().unwrap_err();
    run(async {
        let layout = engine::prepare_store(&StoreOptions::new(root, 1)).await.unwrap();
        let error = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap_err();
        assert!(error.to_string().contains("metadata-wanted"), "{error}");
    });
}
