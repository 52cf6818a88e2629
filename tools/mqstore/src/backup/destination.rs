//! The directories of a store that is being restored, from a backup or from a bucket.
//!
//! Until the store is finished, it has the directory [`RESTORING`] with whatever lets a later run continue. That run
//! deletes only the store that is named there, and only with the engine's mark of an unfinished store: no broker has opened it.

use super::Error;
use super::repository::{create_empty, create_private_directory, names_in, write_private};
use crate::files::{exists, read_if_exists, sync_directory};
use engine::inspect::Description;
use engine::store_files::{LOCK, PATH_LIST_NAME, RESTORING, SHARD_PREFIX, STORE_JSON, UNFINISHED};
use rustix::fs::FlockOperation;
use std::fs::File;
use std::path::{Path, PathBuf};

/// In [`RESTORING`]: names the backup that the unfinished store comes from.
pub(super) const SOURCE: &str = "source";
/// In [`RESTORING`]: the id of the unfinished store.
const STORE_ID: &str = "store-id";

#[derive(Debug)]
pub(crate) struct Destination {
    /// A separate commitlog directory, if any, and the store's.
    directories: Vec<PathBuf>,
    pub(crate) work: PathBuf,
    /// The store that an earlier run has begun.
    pub(super) begun: Option<u64>,
    /// Keeps a second restore from deleting the files of this one.
    _lock: File,
}

impl Destination {
    /// Creates the directories, or accepts those of an interrupted restore.
    ///
    /// # Errors
    /// They have other content, or another restore is writing them.
    pub(crate) fn open(root: &Path, commitlog: Option<&Path>) -> Result<Destination, Error> {
        let (work, description) = (root.join(RESTORING), read_if_exists(&root.join(STORE_JSON))?);
        let directories: Vec<&Path> = commitlog.into_iter().chain([root]).collect();
        let begun = read_if_exists(&work.join(STORE_ID))?.and_then(|text| text.try_into().ok().map(u64::from_be_bytes));
        let is_interrupted = match &description {
            Some(text) => {
                let is_named = Description::decode(text).is_ok_and(|store| Some(store.store_id) == begun);
                is_named && exists(&root.join(UNFINISHED))?
            }
            None => exists(&work)? && (begun.is_some() || !names_in(root)?.iter().any(|name| is_store_part(name))),
        };
        if !is_interrupted {
            create_empty(&directories)?;
        } else if let Some(commitlog) = commitlog {
            create_private_directory(commitlog)?;
            let is_ours = match read_if_exists(&commitlog.join(STORE_JSON))? {
                Some(copy) => Some(copy) == description,
                None => names_in(commitlog)?.iter().all(|name| is_leftover(name)),
            };
            if !is_ours {
                return Err(Error::NotEmpty(commitlog.to_owned()));
            }
        }
        create_private_directory(&work)?;
        let lock = File::open(&work).map_err(Error::io("open", &work))?;
        if rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(rustix::io::Errno::WOULDBLOCK) {
            let directory = root.to_owned();
            return Err(engine::Error::InUse { directory }.into());
        }
        Ok(Destination {
            directories: directories.into_iter().map(Path::to_owned).collect(),
            work,
            begun,
            _lock: lock,
        })
    }

    /// Deletes what an interrupted run has written of the store. Its description goes last, because it proves the owner.
    pub(crate) fn delete_store(&self) -> Result<(), Error> {
        delete_in(&self.work, |name| name == SOURCE)?;
        for directory in &self.directories {
            delete_in(directory, is_store_part)?;
            delete_in(directory, |name| name == STORE_JSON)?;
        }
        Ok(())
    }

    /// Call this before the first file of a store is written.
    pub(crate) fn begin(&self, store_id: u64) -> Result<(), Error> {
        write_private(&self.work.join(STORE_ID), &store_id.to_be_bytes())?;
        Ok(sync_directory(&self.work)?)
    }

    pub(crate) fn delete_work(&self) -> Result<(), Error> {
        delete_in(&self.work, |_name| true)
    }

    /// Call this once the store is finished.
    pub(crate) fn finish(self) -> Result<(), Error> {
        std::fs::remove_dir_all(&self.work).map_err(Error::io("delete", &self.work))
    }
}

impl Drop for Destination {
    /// A run that has written nothing leaves nothing.
    fn drop(&mut self) {
        let root = self.work.parent().unwrap_or(&self.work);
        if names_in(root).is_ok_and(|names| names.iter().all(|name| name == RESTORING || name == "lost+found")) {
            let _has_content = std::fs::remove_dir(&self.work);
        }
    }
}

fn is_store_part(name: &str) -> bool {
    name.starts_with(SHARD_PREFIX) || name == PATH_LIST_NAME
}

/// Whether the engine can leave this file in a commitlog directory before that has its description.
fn is_leftover(name: &str) -> bool {
    name == LOCK || name == "lost+found" || name.starts_with(STORE_JSON)
}

fn delete_in(directory: &Path, is_deleted: impl Fn(&str) -> bool) -> Result<(), Error> {
    for name in names_in(directory)?.into_iter().filter(|name| is_deleted(name)) {
        let path = directory.join(name);
        let deleted = match path.is_dir() {
            true => std::fs::remove_dir_all(&path),
            false => std::fs::remove_file(&path),
        };
        deleted.map_err(Error::io("delete", &path))?;
    }
    Ok(sync_directory(directory)?)
}
