//! Errors that keep a broker from finding its master, identifying itself or recovering its replication state.

use crate::apache;
use crate::controller_client::ControllerError;
use crate::master_lookup::LookupError;
use std::io;
use std::path::PathBuf;

/// A failure to set up replication.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error(transparent)]
    Apache(#[from] apache::Error),
    #[error("enableControllerMode is not set")]
    ControllerModeDisabled,
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("the controllers have not elected a master yet")]
    NoMasterElected,
    #[error("the controllers cannot elect a master: {obstacle}")]
    ElectionBlocked { obstacle: String },
    /// The controllers name this broker as master, but its store was deleted.
    #[error(
        "the log in {} is gone and no other replica has it; fix: restore the store; or accept the loss by emptying \
         the directory and running mqadmin cleanBrokerMetadata -a {controller} -bn {broker_name} -l",
        root.display()
    )]
    LogLost {
        root: PathBuf,
        controller: String,
        broker_name: String,
    },
    /// The broker's identity could not be read or persisted.
    #[error("{}: {source}", path.display())]
    IdentityFile { path: PathBuf, source: io::Error },
    #[error(
        "failed to read {}: {source}; fix: repair the disk, or delete the file if mqadmin getSyncStateSet shows the \
         group's SyncStateSet",
        path.display()
    )]
    SyncStateFile { path: PathBuf, source: io::Error },
    #[error(
        "failed to read {}: {source}; fix: repair the disk, or delete the file if it is corrupt",
        path.display()
    )]
    ReplicaStateFile { path: PathBuf, source: io::Error },
    #[error("failed to inspect {}: {source}", path.display())]
    StoreFile { path: PathBuf, source: io::Error },
    #[error("failed to read {}: {source}", path.display())]
    SlavesFile { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Store(#[from] engine::Error),
}
