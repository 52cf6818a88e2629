//! A backup directory.
//!
//! ```text
//! backups.lock      identifies the directory; writers lock it exclusively, and readers shared
//! NNNNNN.manifest   one for each backup
//! data/             chunks of the log, checkpoints and queue floors, named by their place and checksum
//! ```
//! Files get their names only when they are durable. A manifest is written after its data, and deleted before it, so an
//! interrupted command leaves only unused files in `data/`.

use super::Error;
use super::manifest::{DataFile, Manifest};
use crate::files::{exists, sync_directory};
use rustix::fs::FlockOperation;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const LOCK: &str = "backups.lock";
const PARTIAL: &str = "partial";

#[derive(Debug)]
pub(super) struct Repository {
    directory: PathBuf,
    lock: File,
}

impl Repository {
    /// Opens an existing backup directory without locking it.
    pub(super) fn open(directory: &Path) -> Result<Repository, Error> {
        let path = directory.join(LOCK);
        if !exists(&path)? {
            return Err(Error::NotBackups(directory.to_owned()));
        }
        // NFS grants an exclusive lock only on a writable file, but backups may also be on read-only media.
        let lock = OpenOptions::new().read(true).write(true).open(&path);
        Ok(Repository {
            directory: directory.to_owned(),
            lock: lock.or_else(|_| File::open(&path)).map_err(Error::io("open", &path))?,
        })
    }

    /// Opens a backup directory for writing, and creates it if necessary.
    pub(super) fn create(directory: &Path) -> Result<Repository, Error> {
        create_private_directory(directory)?;
        let path = directory.join(LOCK);
        if is_empty(directory)? {
            private_file(&path)?;
        }
        let repository = Repository::open(directory)?.exclusive()?;
        create_private_directory(&repository.data())?;
        Ok(repository)
    }

    pub(super) fn exclusive(self) -> Result<Repository, Error> {
        self.locked(FlockOperation::NonBlockingLockExclusive)
    }

    pub(super) fn shared(self) -> Result<Repository, Error> {
        self.locked(FlockOperation::NonBlockingLockShared)
    }

    fn locked(self, operation: FlockOperation) -> Result<Repository, Error> {
        match rustix::fs::flock(&self.lock, operation).map_err(io::Error::from) {
            Ok(()) => Ok(self),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(Error::Busy(self.directory)),
            Err(error) => Err(Error::io("lock", &self.directory)(error)),
        }
    }

    pub(super) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub(super) fn path_of(&self, file: &DataFile) -> PathBuf {
        self.data().join(&file.name)
    }

    fn manifest_path(&self, id: u64) -> PathBuf {
        self.directory.join(format!("{id:06}.manifest"))
    }

    /// The ids of all backups, oldest first.
    pub(super) fn ids(&self) -> Result<Vec<u64>, Error> {
        let names = names_in(&self.directory)?;
        let ids = names
            .iter()
            .filter_map(|name| name.strip_suffix(".manifest")?.parse().ok());
        let mut ids: Vec<u64> = ids.collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Checks that a backup exists. The default is the newest one.
    pub(super) fn choose(&self, id: Option<u64>) -> Result<u64, Error> {
        let found = self.ids()?.into_iter().rfind(|found| id.is_none_or(|id| id == *found));
        let directory = self.directory.clone();
        found.ok_or(Error::NoBackup { directory, id })
    }

    pub(super) fn manifest(&self, id: u64) -> Result<Manifest, Error> {
        let path = self.manifest_path(id);
        let bytes = std::fs::read(&path).map_err(Error::io("read", &path))?;
        Manifest::decode(&bytes).map_err(|reason| Error::Corrupt { path, reason })
    }

    /// The backups that have a longer log than the newest one in some shard, oldest first.
    pub(super) fn longer_than_newest(&self) -> Result<Vec<u64>, Error> {
        let (mut ids, mut longer) = (self.ids()?, Vec::new());
        let Some(newest) = ids.pop() else {
            return Ok(longer);
        };
        let newest = self.manifest(newest)?;
        for id in ids {
            let older = match self.manifest(id) {
                // It cannot be restored anyway.
                Err(Error::Corrupt { .. }) => continue,
                older => older?,
            };
            if older
                .shards
                .iter()
                .zip(&newest.shards)
                .any(|(old, new)| old.end > new.end)
            {
                longer.push(id);
            }
        }
        Ok(longer)
    }

    /// Starts a data file. Only one can be unfinished at a time.
    pub(super) fn writer(&self) -> Result<DataWriter, Error> {
        let path = self.data().join(PARTIAL);
        Ok(DataWriter {
            file: BufWriter::with_capacity(1 << 20, private_file(&path)?),
            path,
            crc: crc32fast::Hasher::new(),
            bytes: 0,
        })
    }

    /// Makes a backup exist, durably.
    pub(super) fn commit(&self, manifest: &Manifest) -> Result<(), Error> {
        sync_directory(&self.data())?;
        let (partial, path) = (self.data().join(PARTIAL), self.manifest_path(manifest.id));
        write_private(&partial, manifest.encode().as_bytes())?;
        std::fs::rename(&partial, &path).map_err(Error::io("create", &path))?;
        Ok(sync_directory(&self.directory)?)
    }

    /// Deletes all but the newest `keep` backups and those with a longer log than the newest. Returns the deleted ids.
    pub(super) fn prune(&self, keep: usize) -> Result<Vec<u64>, Error> {
        let mut old = self.ids()?;
        // An old backup may be the only usable one.
        for id in old.split_off(old.len().saturating_sub(keep)) {
            for file in self.manifest(id)?.files() {
                if !self.has(file)? {
                    return Err(Error::Missing(self.path_of(file)));
                }
            }
        }
        let longer = self.longer_than_newest()?;
        old.retain(|id| !longer.contains(id));
        for id in &old {
            let path = self.manifest_path(*id);
            std::fs::remove_file(&path).map_err(Error::io("delete", &path))?;
        }
        Ok(old)
    }

    /// Whether a data file exists with its full size.
    pub(super) fn has(&self, file: &DataFile) -> Result<bool, Error> {
        let path = self.path_of(file);
        match path.metadata() {
            Ok(metadata) => Ok(metadata.len() == file.bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(Error::io("inspect", &path)(error)),
        }
    }

    /// Deletes the data files that no backup uses, and returns their size. Deletes none if a manifest is unreadable.
    pub(super) fn delete_unused(&self) -> Result<u64, Error> {
        // A deleted manifest must not reappear after a power failure.
        sync_directory(&self.directory)?;
        let mut unused: BTreeSet<String> = names_in(&self.data())?.into_iter().collect();
        for id in self.ids()? {
            for file in self.manifest(id)?.files() {
                unused.remove(&file.name);
            }
        }
        let mut bytes = 0;
        for name in unused {
            let path = self.data().join(name);
            bytes += path.metadata().map_err(Error::io("inspect", &path))?.len();
            std::fs::remove_file(&path).map_err(Error::io("delete", &path))?;
        }
        Ok(bytes)
    }
}

/// An unfinished data file.
#[derive(Debug)]
pub(super) struct DataWriter {
    file: BufWriter<File>,
    path: PathBuf,
    crc: crc32fast::Hasher,
    bytes: u64,
}

impl DataWriter {
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.crc.update(bytes);
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map_err(Error::io("write", &self.path))
    }

    /// Syncs and names the file. An existing file of that name has the same content, unless it is corrupt.
    pub(super) fn finish(mut self, prefix: &str) -> Result<DataFile, Error> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(Error::io("write", &self.path))?;
        let (bytes, crc32) = (self.bytes, self.crc.finalize());
        let name = format!("{prefix}-{bytes}-{crc32:08x}");
        let path = self.path.with_file_name(&name);
        std::fs::rename(&self.path, &path).map_err(Error::io("create", &path))?;
        Ok(DataFile { name, bytes, crc32 })
    }
}

pub(super) fn names_in(directory: &Path) -> Result<Vec<String>, Error> {
    let name = |entry: io::Result<std::fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let names = std::fs::read_dir(directory).and_then(|entries| entries.map(name).collect());
    names.map_err(Error::io("list", directory))
}

/// Whether a directory is empty, apart from what a new file system has.
pub(super) fn is_empty(directory: &Path) -> Result<bool, Error> {
    Ok(names_in(directory)?.iter().all(|name| name == "lost+found"))
}

/// Creates the directories of a new store, after checking that none of them has any content.
pub(super) fn create_empty(directories: &[&Path]) -> Result<(), Error> {
    for directory in directories {
        if crate::files::exists(directory)? && !is_empty(directory)? {
            return Err(Error::NotEmpty(directory.to_path_buf()));
        }
    }
    directories
        .iter()
        .try_for_each(|directory| create_private_directory(directory))
}

/// Durably creates a directory and its missing parents, for their owner only.
pub(super) fn create_private_directory(directory: &Path) -> Result<(), Error> {
    if exists(directory)? {
        return Ok(());
    }
    let absolute = std::path::absolute(directory).map_err(Error::io("resolve", directory))?;
    let parent = absolute.parent().unwrap_or(&absolute);
    create_private_directory(parent)?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(Error::io("create", directory))?;
    Ok(sync_directory(parent)?)
}

pub(super) fn private_file(path: &Path) -> Result<File, Error> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(Error::io("create", path))
}

pub(super) fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut file = private_file(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    written.map_err(Error::io("write", path))
}
