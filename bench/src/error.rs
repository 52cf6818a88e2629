//! Errors that abort a run or prevent its result from being written.

use std::io;
use std::path::{Path, PathBuf};

/// An error that ends a run without a result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to a name server or a broker failed.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// Invalid or conflicting arguments.
    #[error("{0}")]
    Arguments(String),
    /// TLS was requested, but its configuration is invalid.
    #[error("{0}; correct the file, or unset RINGMQ_TLS")]
    Tls(String),
    #[error("failed to start the generator's event loops: {0}")]
    Loops(#[source] io::Error),
    #[error("failed to connect to the broker at {address}: {why}; check that it is running and reachable")]
    NoConnection { address: String, why: String },
    #[error("failed to connect to the proxy at {address}: {why}; check --grpc, --topic, TLS and the credentials")]
    NoSession { address: String, why: String },
    #[error("topic {topic} has no {wanted} queue; add queues, or choose another --topic")]
    NoQueue {
        topic: String,
        /// `writable` or `readable`.
        wanted: &'static str,
    },
    #[error(
        "--verify cannot read the messages back as group {group}: {error}; create the group with `mqadmin updateSubGroup`, or choose a --group that may read the topic"
    )]
    Unreadable { group: String, error: Box<client::Error> },
    #[error("failed to send the backlog: {count} requests failed with {cause}")]
    Backlog { count: u64, cause: String },
    #[error("interrupted")]
    Interrupted,
    #[error("failed to install the signal handlers: {0}")]
    Signals(#[source] io::Error),
    #[error("the run was cancelled because another event loop failed to start")]
    Cancelled,
    /// A file could not be read or written.
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
}

impl Error {
    /// Wraps an I/O error with the path of the file.
    #[must_use]
    pub fn file(path: &Path, error: io::Error) -> Error {
        Error::File {
            path: path.to_owned(),
            error,
        }
    }
}
