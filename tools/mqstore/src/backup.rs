//! Online backup and restore.
//!
//! A backup holds each shard's log up to a consistent [`cut`], with its checkpoint and queue floors. The broker
//! rebuilds the indexes from them. The store is only read, so the broker takes no part and may be of any release.

pub(super) mod command;
mod create;
mod cursor;
pub(super) mod cut;
pub(crate) mod destination;
mod journal;
mod manifest;
pub(super) mod repository;
mod restore;
mod verify;

pub use create::{Backup, Created};
pub use restore::{Restore, Restored};

use super::files;
use std::io;
use std::path::{Path, PathBuf};

/// Why a backup command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Files(#[from] files::Error),
    #[error(transparent)]
    Engine(#[from] engine::Error),
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("failed to write the output: {0}")]
    Output(#[from] io::Error),
    #[error("{} is not a backup directory; fix: pass one that mqstore backup create wrote, or an empty one to create a backup", .0.display())]
    NotBackups(PathBuf),
    #[error("another mqstore backup command is using {}; fix: wait until it has finished", .0.display())]
    Busy(PathBuf),
    #[error("{} has no backup{}; fix: see mqstore backup list", directory.display(), id.map(|id| format!(" {id}")).unwrap_or_default())]
    NoBackup { directory: PathBuf, id: Option<u64> },
    #[error(
        "backup {older} has a longer log than the newest backup, {newest}, whose source lagged or was truncated; \
         fix: see mqstore backup list, and choose one with --id"
    )]
    NewestIsShorter { newest: u64, older: u64 },
    #[error("{} holds backups of store {expected}, but this store is {found}: it belongs to another replica group, or was restored, resharded or recreated; fix: use a new backup directory", directory.display())]
    OtherStore {
        directory: PathBuf,
        expected: String,
        found: String,
    },
    /// A file of the store or of a backup failed verification.
    #[error("{} is corrupt: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    #[error(transparent)]
    Incomplete(#[from] engine::Incomplete),
    /// The broker changed the store in a way that invalidates the cut. A later attempt may succeed.
    #[error(
        "failed to take a consistent backup of shard {shard}: {reason}; fix: run the command again, with a higher --rate if one is set"
    )]
    Changed { shard: u8, reason: &'static str },
    #[error("{} is not empty; fix: restore into a new directory", .0.display())]
    NotEmpty(PathBuf),
    #[error("failed to create an event loop: {0}")]
    EventLoop(String),
}

impl Error {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    fn corrupt(path: &Path, reason: &str) -> Error {
        Error::Corrupt {
            path: path.to_owned(),
            reason: reason.to_owned(),
        }
    }
}

/// Receives the bytes of log that are done, and their total.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);
