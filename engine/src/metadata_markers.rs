//! The files in a shard's directory which record that its metadata is incomplete.

use crate::error::Error;
use crate::log::segmented_log::remove_if_exists;
use crate::store_files::{METADATA_LOST as LOST, METADATA_WANTED as WANTED};
use runtime::file;
use std::path::{Path, PathBuf};

/// The content of [`WANTED`] for [`Completeness::Accepted`]. Earlier releases only test whether the file exists.
const ACCEPTED: &[u8] = b"accepted\n";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Completeness {
    #[default]
    Complete,
    /// The shard has become a master without the wanted metadata, so it has the state that its clients see. If it
    /// becomes a slave, it still fetches the metadata, because that master may have more.
    Accepted,
    Wanted,
    Lost,
}

impl Completeness {
    /// Interprets the content of [`WANTED`], and whether [`LOST`] exists.
    pub(crate) fn of(wanted: Option<&[u8]>, is_lost: bool) -> Completeness {
        match wanted {
            // An earlier release that has fetched the metadata leaves the other file behind.
            None => Completeness::Complete,
            Some(_) if is_lost => Completeness::Lost,
            Some(ACCEPTED) => Completeness::Accepted,
            Some(_) => Completeness::Wanted,
        }
    }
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

/// Records that a shard in this state has become a master, and returns its new state.
pub(crate) async fn accept(directory: &Path, state: Completeness) -> Completeness {
    if state != Completeness::Wanted {
        return state;
    }
    let path = directory.join(WANTED);
    match file::replace(&path, ACCEPTED.to_vec()).await {
        Ok(()) => Completeness::Accepted,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to record the accepted loss of metadata; backups are refused until the next start");
            state
        }
    }
}

pub(crate) async fn read(directory: &Path) -> Result<Completeness, Error> {
    let exists = async |path: &Path| file::try_exists(path).await.map_err(Error::io("inspect", path));
    let path = directory.join(WANTED);
    if !exists(&path).await? {
        return Ok(Completeness::Complete);
    }
    let wanted = file::read(&path).await.map_err(Error::io("read", &path))?;
    Ok(Completeness::of(Some(&wanted), exists(&lost_path(directory)).await?))
}

pub(crate) async fn clear(directory: &Path) -> Result<(), Error> {
    for path in [lost_path(directory), directory.join(WANTED)] {
        remove_if_exists(&path).await.map_err(Error::io("delete", &path))?;
    }
    Ok(())
}
