//! Errors that keep a broker from starting.

use config::Finding;
use protocol::model::ShardId;
use replication::apache;
use replication::table_files::import::ImportError;
use shard::core_shard::RecoverError;
use std::io;
use std::net::{AddrParseError, SocketAddr};
use std::path::PathBuf;

/// A failure to start a broker, or to close its store.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] config::Error),
    #[error("bindAddress={host}: {source}")]
    BindAddress { host: String, source: AddrParseError },
    /// The host does not have the resources that the store needs.
    #[error("{0}")]
    Resources(Finding),
    #[error("failed to create an event loop: {0}")]
    EventLoop(#[source] io::Error),
    /// The controller of a DLedger group member failed to start.
    #[error(transparent)]
    Controller(#[from] runtime::background::StartError),
    #[error("{}: {source}", path.display())]
    StoreDirectory { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Store(#[from] engine::Error),
    #[error("failed to read the metadata of shard {shard}: {cause}")]
    Metadata { shard: ShardId, cause: RecoverError },
    #[error(
        "shard {shard} has no valid checkpoint, and only that had the topics, users and consumer offsets of its deleted \
         segments, so this broker cannot be master; fix: run it as the slave of an intact replica, or restore a backup \
         or the bucket; to continue without that metadata, delete {} and restart",
        marker.display()
    )]
    MetadataLost { shard: ShardId, marker: PathBuf },
    #[error(transparent)]
    Replication(#[from] replication::Error),
    #[error(
        "slaves may have messages that this broker lost in a power cut, and it failed to recover them: {0}; fix: \
         repair the disk and start the broker again"
    )]
    TailRecovery(#[source] replication::Error),
    #[error("tiered storage: {0}")]
    Tiered(#[from] tiering::Error),
    /// Apache's metadata files could not be imported into an empty store.
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error("this broker cannot take over from the Apache master: {0}")]
    TakeOver(#[source] apache::Error),
    /// An account in the ACL 1.0 files is invalid.
    #[error(transparent)]
    InvalidAccount(#[from] auth::Invalid),
    /// An account from the ACL 1.0 files could not be written to the log.
    #[error(transparent)]
    MigrateAccount(metadata::error::Error),
    #[error(
        "failed to listen on {address}: {source}; is another broker running? Each needs listenPort, the port two below \
         and haListenPort; fix: set a listenPort that differs from the others by at least 4"
    )]
    Listen { address: SocketAddr, source: io::Error },
}
