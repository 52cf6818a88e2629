//! A directory as a bucket, usually on a network file system.

use object_store::local::LocalFileSystem;
use runtime::file::create_directory_blocking;
use runtime::objects::Error;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// No upload takes this long, so an older temporary file was left by a process that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(crate) fn open(root: &Path, creates: bool) -> Result<(Directory, LocalFileSystem), Error> {
        let refused = |cause: &dyn std::fmt::Display| {
            let root = root.display();
            Error::Refused(format!(
                "failed to open the directory {root}: {cause}; fix: create or mount it"
            ))
        };
        if creates {
            create_directory_blocking(root).map_err(|error| refused(&error))?;
        }
        std::fs::read_dir(root).map_err(|error| refused(&error))?;
        let store = LocalFileSystem::new_with_prefix(root).map_err(|error| refused(&error))?;
        Ok((Directory { root: root.to_owned() }, store.with_fsync(true)))
    }

    /// The library would create a missing directory again, and report its objects as deleted.
    pub(crate) async fn check_mounted(self: Arc<Self>) -> Result<(), Error> {
        let checked = tokio::task::spawn_blocking(move || match std::fs::metadata(&self.root) {
            Ok(metadata) if metadata.is_dir() && metadata.nlink() > 0 => Ok(()),
            Ok(_) => Err("it is not a directory".to_owned()),
            Err(error) => Err(error.to_string()),
        });
        let checked = checked.await.unwrap_or_else(|error| Err(error.to_string()));
        checked.map_err(|cause| Error::Unavailable(format!("the directory is unavailable: {cause}")))
    }

    /// The library would create the directories of an object so that every user can read it.
    pub(crate) async fn create_parents(&self, object: &object_store::path::Path) -> std::io::Result<()> {
        let path = self.root.join(object.as_ref());
        tokio::task::spawn_blocking(move || path.parent().map_or(Ok(()), create_directory_blocking)).await?
    }

    /// Deletes the library's old temporary files (`NAME#N`), which no listing shows.
    pub(crate) async fn remove_abandoned(&self, directory: &object_store::path::Path) {
        let directory = self.root.join(directory.as_ref());
        let remove = move || {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let name = entry.file_name();
                let suffix = name.to_str().and_then(|name| name.split_once('#'));
                let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
                if suffix.is_some_and(|(_, number)| number.parse::<u64>().is_ok()) && age() > Some(ABANDONED_AFTER) {
                    let _next_listing_retries = std::fs::remove_file(entry.path());
                }
            }
        };
        let _next_listing_retries = tokio::task::spawn_blocking(remove).await;
    }
}
