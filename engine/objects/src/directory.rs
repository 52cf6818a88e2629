//! A directory as a bucket, usually on a network file system.
//!
//! An object is written to a temporary file, synced, and then linked to its name, which fails if the name exists.

use crate::names::listed;
use crate::progress::Progress;
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use runtime::file::create_directory_blocking;
use runtime::mounts;
use runtime::objects::{Error, Listed};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

/// No upload stalls for this long, so an older temporary file was left by a process that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
/// Objects are transferred in pieces, so that a slow file system shows progress. Each written piece is synced.
const WRITE_SIZE: usize = 4 << 20;
const READ_SIZE: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    store: LocalFileSystem,
    /// The root at the last write, and the file of that write.
    written: Mutex<Option<(Identity, PathBuf)>>,
}

/// The inode and the creation time of a directory. Unlike its device number, they survive a remount.
type Identity = (u64, Option<SystemTime>);

impl Directory {
    pub(crate) fn open(root: &Path, creates: bool) -> Result<Directory, Error> {
        let refused = |cause: &dyn std::fmt::Display| {
            let root = root.display();
            Error::Refused(format!(
                "failed to open the directory {root}: {cause}; fix: create or mount it"
            ))
        };
        let is_used = std::fs::read_dir(root).is_ok_and(|mut entries| entries.next().is_some());
        if let Some(unmounted) = mounts::unmounted_above(root, &[]).filter(|_unmounted| !is_used) {
            return Err(Error::Unavailable(format!("{unmounted}; fix: {}", unmounted.fix())));
        }
        if creates {
            create_directory_blocking(root).map_err(|error| refused(&error))?;
        }
        std::fs::read_dir(root).map_err(|error| refused(&error))?;
        let store = LocalFileSystem::new_with_prefix(root).map_err(|error| refused(&error))?;
        Ok(Directory {
            root: root.to_owned(),
            store: store.with_fsync(true),
            written: Mutex::default(),
        })
    }

    /// A write would create a missing directory again, and a read would report its objects as deleted.
    pub(crate) async fn check_mounted(self: Arc<Self>) -> Result<(), Error> {
        let checked = blocking(move || self.check_root().map(drop)).await;
        checked.map_err(|cause| Error::Unavailable(format!("the directory is unavailable: {cause}")))
    }

    /// Another directory at the root's path is the same bucket only if it has the last written file.
    fn check_root(&self) -> io::Result<Identity> {
        let metadata = std::fs::metadata(&self.root)?;
        if !metadata.is_dir() || metadata.nlink() == 0 {
            return Err(io::Error::other("it is not a directory"));
        }
        let (identity, written) = ((metadata.ino(), metadata.created().ok()), self.written().clone());
        match written {
            Some((before, file)) if before != identity && !file.try_exists()? => Err(io::Error::other(
                "it was unmounted or replaced; fix: mount it again, or restart the broker to use the new one",
            )),
            _ => Ok(identity),
        }
    }

    fn written(&self) -> MutexGuard<'_, Option<(Identity, PathBuf)>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn create(
        self: Arc<Self>,
        object: &ObjectPath,
        bytes: Bytes,
        progress: Progress,
    ) -> Result<(), Error> {
        let path = self.root.join(object.as_ref());
        let created = blocking(move || {
            let is_new = create(&path, &bytes, &progress)?;
            // An unmount since the check before this request must fail the write.
            let root = self.check_root()?;
            *self.written() = Some((root, path));
            Ok(is_new)
        });
        match created.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::AlreadyExists),
            Err(error) => Err(classify(&error)),
        }
    }

    pub(crate) async fn get(&self, object: &ObjectPath, range: Range<u64>, progress: Progress) -> Result<Bytes, Error> {
        let path = self.root.join(object.as_ref());
        match blocking(move || read(&path, range, &progress)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::NotFound),
            read => read.map_err(|error| classify(&error)),
        }
    }

    pub(crate) async fn list(&self, directory: &ObjectPath) -> Result<Vec<Listed>, Error> {
        self.remove_abandoned(directory).await;
        let result = self.store.list_with_delimiter(Some(directory)).await;
        result.map(listed).map_err(|error| classify(&error))
    }

    pub(crate) async fn delete(&self, object: &ObjectPath) -> Result<(), Error> {
        self.written()
            .take_if(|(_root, file)| *file == self.root.join(object.as_ref()));
        match self.store.delete(object).await {
            Err(object_store::Error::NotFound { .. }) => Err(Error::NotFound),
            deleted => deleted.map_err(|error| classify(&error)),
        }
    }

    /// Deletes old temporary files (`NAME#N`), which the library's listing omits.
    async fn remove_abandoned(&self, directory: &ObjectPath) {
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

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Returns false if the file exists.
fn create(path: &Path, bytes: &[u8], progress: &Progress) -> io::Result<bool> {
    let directory = path.parent().ok_or(ErrorKind::InvalidInput)?;
    create_directory_blocking(directory)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!("#{}", runtime::rng::random_u64()));
    // Objects contain messages. The group has read access, as in a store.
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o640)
        .open(&temporary)?;
    let written = write(file, bytes, progress);
    let linked = written.and_then(|()| std::fs::hard_link(&temporary, path));
    let _a_listing_retries = std::fs::remove_file(&temporary);
    let is_new = match linked {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        linked => linked.map(|()| true)?,
    };
    // An existing file may be that of an attempt that has not reached this sync.
    File::open(directory)?.sync_all()?;
    Ok(is_new)
}

fn write(mut file: File, bytes: &[u8], progress: &Progress) -> io::Result<()> {
    for piece in bytes.chunks(WRITE_SIZE) {
        check_awaited(progress)?;
        file.write_all(piece)?;
        file.sync_all()?;
        progress.advance(piece.len());
    }
    Ok(())
}

fn read(path: &Path, range: Range<u64>, progress: &Progress) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let size = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(usize::try_from(size).map_err(io::Error::other)?);
    file.seek(SeekFrom::Start(range.start))?;
    let mut rest = file.take(size);
    loop {
        check_awaited(progress)?;
        match rest.by_ref().take(READ_SIZE).read_to_end(&mut bytes)? {
            0 => return Ok(bytes.into()),
            count => progress.advance(count),
        }
    }
}

/// A thread cannot be cancelled, and an abandoned transfer would take bandwidth from its own retry.
fn check_awaited(progress: &Progress) -> io::Result<()> {
    match progress.is_stalled() {
        true => Err(ErrorKind::TimedOut.into()),
        false => Ok(()),
    }
}

fn classify(error: &(dyn std::error::Error + 'static)) -> Error {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    match causes.find_map(|cause| cause.downcast_ref().map(io::Error::kind)) {
        Some(
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::Unsupported
            | ErrorKind::NotADirectory,
        ) => {
            let fix = "use a directory that this user can read and write, on a file system with hard links";
            Error::Refused(format!("{error}; fix: {fix}"))
        }
        Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Error::Full(error.to_string()),
        _ => Error::Unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_created_once_and_only_as_a_whole() {
        let (root, progress) = (tempfile::tempdir().unwrap(), Progress::new(ABANDONED_AFTER));
        let path = root.path().join("objects/1");
        let bytes = b"seven b".repeat(WRITE_SIZE / 5);
        assert!(create(&path, &bytes, &Progress::new(Duration::ZERO)).is_err());
        assert!(create(&path, &bytes, &progress).unwrap());
        assert!(!create(&path, b"other", &progress).unwrap());
        assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
        assert!(read(&path, 3..u64::MAX, &progress).unwrap() == bytes[3..]);
        assert_eq!(read(&path, 1..5, &progress).unwrap(), "even");
        assert_eq!(read(&path, 1 << 30..1 << 31, &progress).unwrap(), "");
    }

    #[test]
    fn another_directory_at_the_root_is_used_only_if_it_has_the_last_write() {
        let parent = tempfile::tempdir().unwrap();
        let (root, hidden) = (parent.path().join("bucket"), parent.path().join("hidden"));
        let directory = Arc::new(Directory::open(&root, true).unwrap());
        let event_loop = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let write = |name: &str| {
            event_loop.block_on(Arc::clone(&directory).create(
                &name.into(),
                Bytes::new(),
                Progress::new(ABANDONED_AFTER),
            ))
        };
        write("1").unwrap();
        std::fs::rename(&root, &hidden).unwrap();
        std::fs::create_dir(&root).unwrap();
        assert!(matches!(write("2"), Err(Error::Unavailable(_))));
        std::fs::copy(hidden.join("1"), root.join("1")).unwrap();
        write("3").unwrap();
    }

    #[test]
    fn read_only_and_full_directories_are_recognized() {
        assert!(matches!(
            classify(&io::Error::from(ErrorKind::StorageFull)),
            Error::Full(_)
        ));
        let is_refused = |kind| matches!(classify(&io::Error::from(kind)), Error::Refused(_));
        assert!(is_refused(ErrorKind::ReadOnlyFilesystem) && is_refused(ErrorKind::PermissionDenied));
        assert!(!is_refused(ErrorKind::StaleNetworkFileHandle));
    }
}
