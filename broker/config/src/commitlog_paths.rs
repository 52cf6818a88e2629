//! The commitlog paths that storePathCommitLog and readOnlyCommitLogStorePaths list.

use crate::BrokerConfig;
use engine::CommitlogPath;
use runtime::file::{self, DiskSpace};
use std::io;
use std::path::{Component, Path, PathBuf};

/// Splits the value of either key.
pub(crate) fn split(list: Option<&Path>) -> Vec<PathBuf> {
    let text = list.map(Path::to_string_lossy).unwrap_or_default();
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(PathBuf::from).collect()
}

/// Removes `.` and `..` from a path lexically, without accessing the file system.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir
                if normalized
                    .components()
                    .next_back()
                    .is_some_and(|last| matches!(last, Component::Normal(_))) =>
            {
                normalized.pop();
            }
            other => normalized.push(other),
        }
    }
    normalized
}

impl BrokerConfig {
    /// All commitlog paths, the writable ones first. As in RocketMQ, a path in both keys is read-only.
    #[must_use]
    pub fn commitlog_paths(&self) -> Vec<CommitlogPath> {
        let default = self.store_path_root_dir.join("commitlog");
        let read_only = split(self.read_only_commit_log_store_paths.as_deref());
        let mut writable = split(self.store_path_commit_log.as_deref());
        if writable.is_empty() {
            writable.push(default.clone());
        }
        writable.retain(|path| read_only.iter().all(|other| normalize(other) != normalize(path)));
        let path = |directory: PathBuf, read_only| CommitlogPath {
            directory: Some(directory).filter(|directory| *directory != default),
            read_only,
        };
        let writable = writable.into_iter().map(|directory| path(directory, false));
        writable
            .chain(read_only.into_iter().map(|directory| path(directory, true)))
            .collect()
    }

    /// The commitlog directories, except the default one inside the data directory.
    #[must_use]
    pub fn commitlog_directories(&self) -> Vec<PathBuf> {
        let paths = self.commitlog_paths().into_iter();
        paths.filter_map(|path| path.directory).collect()
    }

    /// The first writable commitlog directory, unless it is the default one inside the data directory.
    #[must_use]
    pub fn commitlog_directory(&self) -> Option<PathBuf> {
        self.commitlog_paths().into_iter().next()?.directory
    }

    /// A directory on the file system of each writable commitlog path.
    #[must_use]
    pub fn commitlog_volumes(&self) -> Vec<PathBuf> {
        let writable = self.commitlog_paths().into_iter().filter(|path| !path.read_only);
        writable
            .map(|path| path.volume(&self.store_path_root_dir).to_owned())
            .collect()
    }

    /// The space that decides about retention and a full disk, which is that of the emptiest writable path.
    ///
    /// # Errors
    /// A file system cannot be inspected.
    pub async fn commitlog_space(&self) -> io::Result<DiskSpace> {
        let mut spaces = Vec::new();
        for volume in self.commitlog_volumes() {
            spaces.push(file::disk_space(&volume).await?);
        }
        engine::emptiest(spaces).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}
