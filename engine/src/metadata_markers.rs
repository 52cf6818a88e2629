//! The files in a shard's directory which record that its metadata is incomplete.

use crate::error::Error;
use crate::log::segmented_log::remove_if_exists;
use runtime::file;
use std::path::{Path, PathBuf};

/// All metadata must be fetched from the master again.
const WANTED: &str = "metadata-wanted";
/// With [`WANTED`]: the metadata was lost with the checkpoints. An operator accepts that by deleting this file.
const LOST: &str = "metadata-lost";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Completeness {
    #[default]
    Complete,
    Wanted,
    Lost,
}

pub(crate) fn lost_path(directory: &Path) -> PathBuf {
    directory.join(LOST)
}

async fn create(path: &Path) -> Result<(), Error> {
    file::replace(path, Vec::new()).await.map_err(Error::io("write", path))
}

pub(crate) async fn mark_wanted(directory: &Path) -> Result<(), Error> {
    create(&directory.join(WANTED)).await
}

pub(crate) async fn mark_lost(directory: &Path) -> Result<(), Error> {
    create(&lost_path(directory)).await?;
    mark_wanted(directory).await
}

/// A marker that cannot be inspected counts as present.
pub(crate) async fn read(directory: &Path) -> Completeness {
    let exists = async |name| file::try_exists(&directory.join(name)).await.unwrap_or(true);
    if !exists(WANTED).await {
        // An earlier release that has fetched the metadata leaves the other file behind.
        Completeness::Complete
    } else if exists(LOST).await {
        Completeness::Lost
    } else {
        Completeness::Wanted
    }
}

pub(crate) async fn clear(directory: &Path) -> Result<(), Error> {
    for path in [lost_path(directory), directory.join(WANTED)] {
        remove_if_exists(&path).await.map_err(Error::io("delete", &path))?;
    }
    Ok(())
}
