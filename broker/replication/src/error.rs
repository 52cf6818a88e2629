//! Errors that keep a broker from finding its master, identifying itself or recovering its replication state.

use crate::apache;
use crate::controller_client::ControllerError;
use crate::registration::RegistrationError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// A failure to set up replication.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("brokerRole=SLAVE needs a way to find its master; fix: set namesrvAddr or haMasterAddress")]
    MasterNotConfigured,
    #[error("the address server has not listed the name servers yet")]
    NameServersUnknown,
    #[error("name server {name_server} knows no master of this brokerName")]
    MasterUnknown { name_server: String },
    #[error("name server {address}: {source}")]
    NameServer { address: String, source: RegistrationError },
    #[error("no master was found within {limit:?}")]
    MasterLookupTimedOut { limit: Duration },
    /// The handshake on the master's HA port failed.
    #[error(transparent)]
    Handshake(io::Error),
    #[error(transparent)]
    Apache(#[from] apache::Error),
    #[error("enableControllerMode is not set")]
    ControllerModeDisabled,
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("the controllers have not elected a master yet")]
    NoMasterElected,
    /// The group has no master, or its master is this broker.
    #[error("the controllers report no other broker as master")]
    NoOtherMaster,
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
