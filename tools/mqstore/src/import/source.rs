//! Read-only access to the parts of an Apache store that an import needs: commitlog records and metadata files.

mod log;
#[cfg(test)]
mod tests;

pub use log::{ApacheLog, Reader};

use crate::files::{self, read_if_exists, twenty_digits};
use protocol::message::commitlog::CommitlogError;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// A reason why an Apache store cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("{} has no Apache RocketMQ commitlog: {reason}; pass the broker's storePathRootDir, and --commitlog if it sets storePathCommitLog or storePathDLedgerCommitLog", directory.display())]
    NoStore { directory: PathBuf, reason: String },
    /// The broker is running or was killed.
    #[error("{} exists, so the Apache broker is running or was killed; shut it down cleanly first, or pass --after-crash to import the data on disk", path.display())]
    NotStopped {
        /// The `abort` file.
        path: PathBuf,
    },
    /// A commitlog file is missing.
    #[error(
        "the commitlog file that starts at {position} is missing, although later files exist; restore it to {}, or \
         list all commitlog directories in --commitlog, separated by commas",
        directory.display()
    )]
    Hole { position: u64, directory: PathBuf },
    #[error(
        "{} and {} cover the same part of the commitlog; pass only the directories that the broker uses with \
         --commitlog",
        paths[0].display(), paths[1].display()
    )]
    Overlap { paths: [PathBuf; 2] },
    #[error(
        "the commitlog continues at {position}, but no file holds that part; restore it, or list all commitlog \
         directories in --commitlog, separated by commas"
    )]
    EndsEarly { position: u64 },
    #[error(
        "the DLedger log ends at {position}, before the entry {index} that its checkpoint lists; import another \
         node's store, or list all data directories in --commitlog, separated by commas"
    )]
    EntriesMissing { position: u64, index: i64 },
    #[error("the DLedger log is corrupt: no valid entry at {position}; import another node's store")]
    InvalidEntry { position: u64 },
    #[error(transparent)]
    Files(#[from] files::Error),
    #[error(
        "the commitlog is corrupt: {0}; nothing after that point was imported. Repair the store with Apache's broker, or import a slave's copy"
    )]
    Corrupt(#[from] CommitlogError),
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SourceError {
    let path = path.to_owned();
    move |source| SourceError::Io { action, path, source }
}

/// Whether a path exists; an error if that cannot be determined.
pub(super) fn exists(path: &Path) -> Result<bool, SourceError> {
    match path.try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        exists => exists.map_err(io_error("inspect", path)),
    }
}

/// Reads a metadata file. Falls back to its `.bak` copy if the file is missing or empty.
///
/// # Errors
/// [`SourceError::Files`]
pub fn table(config: &Path, name: &str) -> Result<Option<Vec<u8>>, SourceError> {
    for name in [name.to_owned(), format!("{name}.bak")] {
        let text = read_if_exists(&config.join(name))?;
        if let Some(text) = text.filter(|text| !text.trim_ascii().is_empty()) {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

/// Returns the number and size of each file with a 20-digit name; empty if the directory does not exist.
pub(super) fn numbered_files(directory: &Path) -> Result<BTreeMap<u64, u64>, SourceError> {
    let mut files = BTreeMap::new();
    for entry in entries(directory)? {
        let Some(begin) = entry.file_name().to_str().and_then(twenty_digits) else {
            continue;
        };
        let size = std::fs::metadata(entry.path())
            .map_err(io_error("inspect", &entry.path()))?
            .len();
        files.insert(begin, size);
    }
    Ok(files)
}

pub(super) fn directories(directory: &Path) -> Result<Vec<(String, PathBuf)>, SourceError> {
    let mut found = Vec::new();
    for entry in entries(directory)? {
        let is_directory = std::fs::metadata(entry.path())
            .map_err(io_error("inspect", &entry.path()))?
            .is_dir();
        if let Some(name) = entry.file_name().to_str().filter(|_name| is_directory) {
            found.push((name.to_owned(), entry.path()));
        }
    }
    Ok(found)
}

fn entries(directory: &Path) -> Result<Vec<std::fs::DirEntry>, SourceError> {
    match std::fs::read_dir(directory) {
        Ok(list) => list.collect::<Result<_, _>>().map_err(io_error("list", directory)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(io_error("list", directory)(error)),
    }
}
