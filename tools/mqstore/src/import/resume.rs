//! The file in which an unfinished import keeps the result of its inspection, so that a later run neither repeats the
//! inspection nor continues from a source that has changed.

use super::Error;
use super::queues::SourceQueues;
use crate::files::{self, entry_names, read_if_exists};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const FILE: &str = "import-progress.json";

/// The state of an import that is not in its shards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) source: Fingerprint,
    pub(super) queues: SourceQueues,
    pub(super) outside_of_queues: u64,
    /// The name and CRC-32 of each file that was written to `config/`.
    pub(super) files: Vec<(String, u32)>,
    pub(super) accepted_losses: Vec<String>,
    /// The advice of the inspection.
    #[serde(default)]
    pub(super) notes: Vec<String>,
    /// The number of shards that have been verified.
    pub(super) verified_shards: usize,
}

impl Saved {
    pub(super) fn load(store: &Path) -> Result<Option<Saved>, Error> {
        let Some(text) = read_if_exists(&store.join(FILE))? else {
            return Ok(None);
        };
        serde_json::from_slice(&text).map(Some).map_err(|error| Error::Restart {
            cause: format!("{FILE} is invalid: {error}"),
            directory: store.to_owned(),
        })
    }

    pub(super) async fn save(&self, store: &Path) -> Result<(), Error> {
        let path = store.join(FILE);
        let text = serde_json::to_vec(self).map_err(|error| files::Error::io("encode", &path)(error.into()))?;
        let written = runtime::file::replace(&path, text).await;
        Ok(written.map_err(files::Error::io("write", &path))?)
    }

    pub(super) async fn remove(store: &Path) -> Result<(), Error> {
        let path = store.join(FILE);
        Ok(runtime::file::remove(&path)
            .await
            .map_err(files::Error::io("remove", &path))?)
    }
}

/// A checksum for each part of a source: over the names, sizes and modification times of its files, or over an option.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(BTreeMap<String, u64>);

impl Fingerprint {
    /// Adds the files below a directory, which may be absent.
    pub(super) fn add_directory(&mut self, part: &str, directory: &Path) -> Result<(), Error> {
        let sum = self.0.entry(part.to_owned()).or_default();
        let mut directories = vec![PathBuf::new()];
        while let Some(relative) = directories.pop() {
            let path = directory.join(&relative);
            for name in entry_names(&path)? {
                let path = path.join(&name);
                let file = std::fs::metadata(&path).map_err(files::Error::io("inspect", &path))?;
                if file.is_dir() {
                    directories.push(relative.join(name));
                    continue;
                }
                let mut hasher = crc32fast::Hasher::new();
                hasher.update(relative.join(name).as_os_str().as_bytes());
                for number in [file.len().cast_signed(), file.mtime(), file.mtime_nsec()] {
                    hasher.update(&number.to_be_bytes());
                }
                *sum = sum.wrapping_add(hasher.finalize().into());
            }
        }
        Ok(())
    }

    pub(super) fn add_option(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), crc32fast::hash(value.as_bytes()).into());
    }

    /// Fails if the source is no longer the one that was inspected.
    pub(super) fn check(&self, now: &Fingerprint, store: &Path) -> Result<(), Error> {
        let changed = now.0.iter().filter(|(part, sum)| self.0.get(*part) != Some(sum));
        let changed = migration::listed(changed.map(|(part, _sum)| part));
        if changed.is_empty() {
            return Ok(());
        }
        Err(Error::Restart {
            cause: format!("the source has changed since the import started ({changed})"),
            directory: store.to_owned(),
        })
    }
}
