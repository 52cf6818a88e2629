//! Detects the type of a store and provides a common interface to its logs.

use super::files::{Error, StoreFiles, exists, numbered_files};
use super::scan::LogScan;
use super::walk::LogWalk;
use crate::apache_store::ApacheStore;
use engine::store_files::STORE_JSON;
use protocol::model::{ShardCount, ShardId};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// A store of either type.
#[derive(Clone, Debug)]
pub enum Store {
    /// A RingMQ store.
    RingMq(StoreFiles),
    /// An Apache RocketMQ store, which has a single log.
    Apache(ApacheStore),
}

impl Store {
    /// Detects and opens the store in `root`. `commitlogs` overrides the segment directories.
    ///
    /// # Errors
    /// [`Error::NoStore`] if the directory is neither type of store.
    pub fn find(root: &Path, commitlogs: &[PathBuf]) -> Result<Store, Error> {
        if exists(&root.join(STORE_JSON))? {
            let list: Vec<&OsStr> = commitlogs.iter().map(|path| path.as_os_str()).collect();
            let list = PathBuf::from(list.join(OsStr::new(",")));
            return Ok(Store::RingMq(StoreFiles::find(root, Some(&list))?));
        }
        if ApacheStore::is_at(root) || !commitlogs.is_empty() {
            return Ok(Store::Apache(ApacheStore::open(root, commitlogs)?));
        }
        match &stores_below(root)[..] {
            // A `ringmq up` directory with a single broker's store.
            [only] => Store::find(only, commitlogs),
            [] => Err(Error::NoStore {
                directory: root.to_owned(),
                reason: why_not_a_store(root),
            }),
            several => Err(Error::NoStore {
                directory: root.to_owned(),
                reason: format!("it contains several stores, choose one of {}", names(several)),
            }),
        }
    }

    /// Returns all shards, or only `wanted`. An Apache store has one shard.
    ///
    /// # Errors
    /// [`Error::NoSuchShard`]
    pub fn shards(&self, wanted: Option<u8>) -> Result<Vec<ShardId>, Error> {
        let count = match self {
            Store::RingMq(files) => files.description.shards,
            Store::Apache(_) => ShardCount::new(1).expect("1 is a valid shard count"),
        };
        let all = count
            .shards()
            .filter(|shard| wanted.is_none_or(|wanted| shard.get() == wanted));
        let found: Vec<ShardId> = all.collect();
        match wanted {
            Some(shard) if found.is_empty() => Err(Error::NoSuchShard {
                shard,
                shards: count.get(),
            }),
            _ => Ok(found),
        }
    }

    /// Starts a scan at the first retained record of a shard's log.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn scan(&self, shard: ShardId) -> Result<LogScan, Error> {
        match self {
            Store::RingMq(files) => Ok(LogScan::RingMq(LogWalk::open(files, shard)?.salvaging())),
            Store::Apache(store) => Ok(LogScan::Apache(store.walk_over(store.log()?.salvaging())?)),
        }
    }

    /// Returns the display name of the store's type.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Store::RingMq(_) => "RingMQ",
            Store::Apache(_) => "Apache RocketMQ",
        }
    }
}

/// Finds RingMQ stores one or two levels below `root`, as `ringmq up` lays them out.
fn stores_below(root: &Path) -> Vec<PathBuf> {
    let folders = |directory: &Path| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .map(|entry| entry.path())
            .filter(|path| path.is_dir())
            .collect::<Vec<_>>()
    };
    let below = folders(root);
    let further = below.iter().flat_map(|folder| folders(folder));
    let mut stores: Vec<PathBuf> = below.iter().cloned().chain(further).collect();
    stores.retain(|folder| folder.join(STORE_JSON).exists());
    stores.sort();
    stores
}

fn names(stores: &[PathBuf]) -> String {
    let names: Vec<String> = stores.iter().map(|store| store.display().to_string()).collect();
    names.join(", ")
}

/// Explains why a directory is neither type of store.
fn why_not_a_store(root: &Path) -> String {
    if !root.exists() {
        return "it does not exist".to_owned();
    }
    if !root.is_dir() {
        return "it is not a directory".to_owned();
    }
    if numbered_files(root).is_ok_and(|files| !files.is_empty()) {
        return "it contains only segments: pass its parent directory, or pass the store directory and use --commitlog for this one".to_owned();
    }
    "it has neither store.json (RingMQ) nor a commitlog directory with 20-digit file names (Apache RocketMQ)".to_owned()
}
