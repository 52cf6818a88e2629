//! Positional file I/O for one core.
//!
//! A [`File`] belongs to the core that opened it. Buffered writes run off the core: on the blocking pool or, when a
//! request is waiting for them, through io_uring ([`File::write_off_core`]). An inline write would block the core
//! whenever the file system is frozen, its journal waits for the device, or too many pages are dirty. That cannot be
//! tested in advance, because ext4 and tmpfs reject buffered writes with RWF_NOWAIT. Where the file system supports the
//! test (XFS), io_uring performs a write inline if it would not block.
//!
//! Reads try the page cache inline, and use io_uring or the pool only if they would wait for the disk. Syncs always use
//! io_uring or the pool.

use crate::pinned::resolve;
use crate::real_file::RealFile;
use crate::replace::Access;
#[cfg(feature = "sim")]
use crate::sim::file as sim;
use crate::world::is_simulated;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

/// Options for opening a file. Reading is always allowed.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenOptions {
    /// Allows writing.
    pub write: bool,
    /// Creates the file if it is missing.
    pub create: bool,
    /// Fails if the file exists.
    pub create_new: bool,
}

impl OpenOptions {
    /// Opens an existing file for reading.
    #[must_use]
    pub const fn read_only() -> Self {
        OpenOptions {
            write: false,
            create: false,
            create_new: false,
        }
    }

    /// Opens a file for reading and writing, creating it if it is missing.
    #[must_use]
    pub const fn read_write() -> Self {
        OpenOptions {
            write: true,
            create: true,
            create_new: false,
        }
    }

    /// Opens an existing file for reading and writing.
    #[must_use]
    pub const fn existing() -> Self {
        OpenOptions {
            write: true,
            create: false,
            create_new: false,
        }
    }

    /// Creates a file for reading and writing, and fails if it exists.
    #[must_use]
    pub const fn create_new() -> Self {
        OpenOptions {
            write: true,
            create: true,
            create_new: true,
        }
    }
}

/// An open file owned by the current core.
#[derive(Debug)]
pub struct File {
    path: PathBuf,
    pub(crate) inner: Inner,
}

#[derive(Debug)]
pub(crate) enum Inner {
    Real(RealFile),
    #[cfg(feature = "sim")]
    Simulated(sim::SimFile),
}

impl File {
    /// Opens `path`.
    ///
    /// # Errors
    /// As open(2).
    pub async fn open(path: &Path, options: OpenOptions) -> io::Result<File> {
        let inner = match () {
            #[cfg(feature = "sim")]
            () if is_simulated() => Inner::Simulated(sim::SimFile::open(path, options).await?),
            () => Inner::Real(RealFile::open(path, options).await?),
        };
        Ok(File {
            path: path.to_owned(),
            inner,
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The length in bytes.
    ///
    /// # Errors
    /// As fstat(2).
    pub async fn len(&self) -> io::Result<u64> {
        match &self.inner {
            Inner::Real(file) => file.len(),
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.len(),
        }
    }

    /// Reads `size` bytes at `position`, or fewer at the end of the file.
    ///
    /// # Errors
    /// As pread(2).
    pub async fn read_at(&self, position: u64, size: usize) -> io::Result<Bytes> {
        match &self.inner {
            Inner::Real(file) => file.read_at(position, size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.read_at(position, size).await,
        }
    }

    /// Reads the given (position, size) ranges into one buffer, in order. After the first call, kernel readahead is
    /// disabled for this file, so a sequential reader must use [`File::read_ahead`].
    ///
    /// # Errors
    /// Same as pread(2), or `UnexpectedEof` if the file ends within a range.
    pub async fn read_ranges(&self, ranges: &[(u64, usize)]) -> io::Result<Bytes> {
        if let Inner::Real(file) = &self.inner
            && let Some(bytes) = file.read_together(ranges).await
        {
            return Ok(bytes);
        }
        read_each(ranges, |position, size| self.read_at(position, size)).await
    }

    /// The descriptor, unless the file is simulated.
    pub(crate) fn real(&self) -> Option<std::sync::Arc<crate::open_file::OpenFile>> {
        match &self.inner {
            Inner::Real(file) => Some(file.shared()),
            #[cfg(feature = "sim")]
            Inner::Simulated(_) => None,
        }
    }

    /// Writes `parts` consecutively at `position`. Await the future to completion: if it is dropped, the write
    /// continues, and an unknown part of it reaches the file.
    ///
    /// # Errors
    /// As pwritev(2); some of the bytes may have been written.
    pub async fn write_at(&self, position: u64, parts: &[Bytes]) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.write_at(position, parts.to_vec()).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.write_at(position, parts).await,
        }
    }

    /// Like [`File::write_at`], but writes through io_uring or the core's flusher thread ([`crate::log_io`]). Dropping
    /// the future blocks until an io_uring write completes. A write on the flusher thread instead continues until the
    /// core's last file is dropped.
    ///
    /// # Errors
    /// Same as [`File::write_at`].
    pub async fn write_off_core(&self, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.write_off_core(position, parts).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.write_off_core(position, &parts).await,
        }
    }

    /// Makes all earlier writes and the file length durable (fdatasync).
    ///
    /// # Errors
    /// As fdatasync(2). After an error, the bytes written since the last success are undefined, even if a later sync
    /// succeeds: the kernel may have dropped them.
    pub async fn sync_data(&self) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.sync_data().await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.sync_data().await,
        }
    }

    /// Starts writeback of a range without waiting for it. A hint that limits dirty pages, and so shortens a later
    /// sync.
    ///
    /// # Errors
    /// As sync_file_range(2).
    pub async fn start_writeback(&self, position: u64, size: u64) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.start_writeback(position, size).await,
            // Only a hint: the simulated kernel writes back on its own schedule.
            #[cfg(feature = "sim")]
            Inner::Simulated(_) => Ok(()),
        }
    }

    /// Hints that the kernel should read a range into the page cache. Does not wait for the data.
    pub async fn read_ahead(&self, position: u64, size: u64) {
        match &self.inner {
            Inner::Real(file) => file.read_ahead(position, size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(_) => {}
        }
    }

    /// Starts writeback of a range and waits until the device accepts it, which throttles the writer to the device's
    /// speed. Does not make the range durable.
    ///
    /// # Errors
    /// Same as [`File::sync_data`]. The kernel may report a writeback failure to this call only.
    pub async fn write_back(&self, position: u64, size: u64) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.write_back(position, size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.sync_data().await,
        }
    }

    /// Reserves disk space for the first `size` bytes and makes the file at least that long, filled with zeros.
    ///
    /// # Errors
    /// `StorageFull` if there is no space; otherwise as fallocate(2).
    pub async fn allocate(&self, size: u64) -> io::Result<()> {
        self.allocate_from(0, size).await
    }

    /// Like [`File::allocate`], but skips the first `start` bytes, which are already allocated. Otherwise XFS would
    /// require free space for those bytes again.
    ///
    /// # Errors
    /// Same as [`File::allocate`].
    pub async fn allocate_from(&self, start: u64, size: u64) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.allocate(start, size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.allocate(size).await,
        }
    }

    /// Returns the parts of a range that were ever written, in order. The rest is preallocated zeros and need not be
    /// read. Call this before reading the range, because cached pages count as written. Without file system support,
    /// returns the whole range.
    ///
    /// # Errors
    /// As lseek(2).
    pub async fn data_ranges(&self, within: Range<u64>) -> io::Result<Vec<Range<u64>>> {
        match &self.inner {
            Inner::Real(file) => file.data_ranges(within).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.data_ranges(within),
        }
    }

    /// Truncates or extends the file.
    ///
    /// # Errors
    /// As ftruncate(2).
    pub async fn set_len(&self, size: u64) -> io::Result<()> {
        match &self.inner {
            Inner::Real(file) => file.set_len(size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.set_len(size).await,
        }
    }
}

/// Reads the ranges concurrently with separate calls, and concatenates the results.
pub(crate) async fn read_each<F>(ranges: &[(u64, usize)], read: impl Fn(u64, usize) -> F) -> io::Result<Bytes>
where
    F: Future<Output = io::Result<Bytes>>,
{
    let reads = crate::sync::join_all(ranges.iter().map(|&(position, size)| read(position, size))).await;
    let parts: Vec<Bytes> = reads.into_iter().collect::<io::Result<_>>()?;
    if parts
        .iter()
        .zip(ranges)
        .any(|(part, (_position, size))| part.len() < *size)
    {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(match <[Bytes; 1]>::try_from(parts) {
        Ok([whole]) => whole,
        Err(parts) => parts.concat().into(),
    })
}

/// An exclusive lock that limits a data directory to one broker. Released on drop or when the process exits.
#[derive(Debug)]
pub struct DirectoryLock {
    _held: Held,
}

#[derive(Debug)]
#[expect(dead_code, reason = "held only to be released on drop")]
enum Held {
    Real(std::fs::File),
    #[cfg(feature = "sim")]
    Simulated(sim::SimLock),
}

/// Acquires the lock file `path`, creating it if it is missing.
///
/// # Errors
/// `WouldBlock` if another process holds the lock; otherwise as open(2).
pub async fn lock(path: &Path) -> io::Result<DirectoryLock> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        let held = Held::Simulated(sim::lock(path).await?);
        return Ok(DirectoryLock { _held: held });
    }
    crate::pinned::on_lock(parent(path))?;
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(resolve(path)?)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
    Ok(DirectoryLock {
        _held: Held::Real(file),
    })
}

/// Reads an entire small file.
///
/// # Errors
/// As open(2) and read(2).
pub async fn read(path: &Path) -> io::Result<Vec<u8>> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::read(path).await;
    }
    let path = path.to_owned();
    crate::task::blocking(move || std::fs::read(resolve(&path)?)).await
}

/// Atomically replaces a small file: after a crash at any moment it holds either the old bytes or the new ones. A
/// symbolic link is followed, and an existing file keeps its mode and, where permitted, its owner.
///
/// # Errors
/// As open(2), write(2), fsync(2) and rename(2); the old file then remains.
pub async fn replace(path: &Path, contents: Vec<u8>) -> io::Result<()> {
    replace_with_access(path, contents, Access::Inherited).await
}

/// Like [`replace`], but only the owner can read the new file. Use it for contents that may include secrets.
///
/// # Errors
/// Same as [`replace`].
pub async fn replace_private(path: &Path, contents: Vec<u8>) -> io::Result<()> {
    replace_with_access(path, contents, Access::Private).await
}

async fn replace_with_access(path: &Path, contents: Vec<u8>, access: Access) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::replace(path, contents).await;
    }
    let path = path.to_owned();
    let ticket = Ticket::take(&path);
    crate::task::blocking(move || {
        ticket.wait();
        crate::replace::replace(&resolve(&path)?, &contents, access)
    })
    .await
}

/// Atomically replaces a file, and keeps its old version as `previous`, which must be in the same directory.
///
/// The new file and the old one exchange their names, so `path` and an existing `previous` are two complete files at
/// every moment. Where that is not supported, `path` is missing between two renames.
///
/// # Errors
/// As open(2), write(2), fsync(2) and rename(2). Each file then has either its old or its new contents.
pub async fn rotate(path: &Path, previous: &Path, parts: Vec<Bytes>) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::rotate(path, previous, parts.concat().into()).await;
    }
    let (path, previous) = (path.to_owned(), previous.to_owned());
    let ticket = Ticket::take(&path);
    crate::task::blocking(move || {
        ticket.wait();
        crate::replace::rotate(&resolve(&path)?, &resolve(&previous)?, &parts)
    })
    .await
}

/// Checks that an existing file is writable. [`replace`] needs only a writable directory, so without this check it
/// would overwrite a read-only file.
///
/// # Errors
/// Same as access(2).
pub async fn check_writable(path: &Path) -> io::Result<()> {
    if is_simulated() {
        return Ok(());
    }
    let path = path.to_owned();
    crate::task::blocking(move || Ok(rustix::fs::access(&path, rustix::fs::Access::WRITE_OK)?)).await
}

/// A ticket in the FIFO queue that serializes replacements of one path. This is needed because a replacement keeps
/// running on its thread after its future is dropped, and the next replacement uses the same temporary file name.
struct Ticket {
    path: PathBuf,
    number: u64,
}

/// The queue of each path. Its first entry is the replacement in progress.
static REPLACE_QUEUES: Mutex<BTreeMap<PathBuf, VecDeque<u64>>> = Mutex::new(BTreeMap::new());
static TICKET_RELEASED: Condvar = Condvar::new();
static NEXT_TICKET: AtomicU64 = AtomicU64::new(0);

impl Ticket {
    fn take(path: &Path) -> Ticket {
        let number = NEXT_TICKET.fetch_add(1, Ordering::Relaxed);
        let mut queues = REPLACE_QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
        queues.entry(path.to_owned()).or_default().push_back(number);
        Ticket {
            path: path.to_owned(),
            number,
        }
    }

    /// Blocks the thread until this ticket is first in its queue.
    fn wait(&self) {
        let mut queues = REPLACE_QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
        while queues.get(&self.path).and_then(VecDeque::front) != Some(&self.number) {
            queues = TICKET_RELEASED.wait(queues).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queues = REPLACE_QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(waiting) = queues.get_mut(&self.path) {
            waiting.retain(|number| *number != self.number);
            if waiting.is_empty() {
                queues.remove(&self.path);
            }
        }
        drop(queues);
        TICKET_RELEASED.notify_all();
    }
}

pub(crate) fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.to_owned().into_os_string();
    name.push(".new");
    PathBuf::from(name)
}

/// The parent directory; `.` for a bare file name.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// The entries in a directory, sorted by name.
///
/// # Errors
/// As opendir(3) and readdir(3).
pub async fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::list(directory).await;
    }
    let directory = directory.to_owned();
    crate::task::blocking(move || {
        let mut paths = std::fs::read_dir(resolve(&directory)?)?
            .map(|entry| Ok(directory.join(entry?.file_name())))
            .collect::<io::Result<Vec<PathBuf>>>()?;
        paths.sort();
        Ok(paths)
    })
    .await
}

/// Creates a directory and any missing parents, durably. If a power cut lost a store's directory, everything synced
/// into it would be lost too.
///
/// # Errors
/// As mkdir(2) and fsync(2).
pub async fn create_directory(path: &Path) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::create_directory(path).await;
    }
    let path = path.to_owned();
    crate::task::blocking(move || create_directory_blocking(&path)).await
}

/// [`create_directory`] for a thread without an event loop.
///
/// # Errors
/// As mkdir(2) and fsync(2).
pub fn create_directory_blocking(path: &Path) -> io::Result<()> {
    let path = resolve(path)?;
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|directory| !directory_exists(directory))
        .collect();
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(&path)?;
    for made in missing {
        std::fs::File::open(parent(made))?.sync_all()?;
    }
    Ok(())
}

/// Permissions for new files. Other users get no access, because stores hold messages and passwords. The group has read
/// access, for backups.
pub(crate) const FILE_MODE: u32 = 0o640;
const DIRECTORY_MODE: u32 = 0o750;

/// Removes other users' access to an existing file or directory that holds secrets. A failure is only logged: the file
/// may be on a read-only mount.
pub async fn deny_others(path: &Path) {
    if is_simulated() {
        return;
    }
    let owned = path.to_owned();
    let changed = crate::task::blocking(move || {
        let owned = resolve(&owned)?;
        let mode = std::fs::metadata(&owned)?.permissions().mode() & 0o7777;
        let is_exposed = mode & 0o007 != 0;
        if is_exposed {
            std::fs::set_permissions(&owned, std::fs::Permissions::from_mode(mode & !0o007))?;
        }
        Ok::<_, io::Error>(is_exposed)
    });
    let path = path.display();
    match changed.await {
        Ok(true) => tracing::info!(%path, "removed other users' access to a path that contains passwords"),
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%path, %error, "failed to restrict the permissions of a path that contains passwords; fix: chmod o-rwx");
        }
        Ok(false) | Err(_) => {}
    }
}

fn directory_exists(directory: &Path) -> bool {
    directory.as_os_str().is_empty() || directory.exists()
}

/// Renames a file. Durable only after [`sync_directory`] of its directory.
///
/// # Errors
/// As rename(2).
pub async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::rename(from, to).await;
    }
    let (from, to) = (from.to_owned(), to.to_owned());
    crate::task::blocking(move || std::fs::rename(resolve(&from)?, resolve(&to)?)).await
}

/// Deletes a file. Runs outside the event loop thread, because deleting a large file is slow.
///
/// # Errors
/// Same as unlink(2).
pub async fn remove(path: &Path) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::remove(path).await;
    }
    let path = path.to_owned();
    crate::task::blocking(move || std::fs::remove_file(resolve(&path)?)).await
}

/// Creates the symbolic link `path`. It is durable once its directory is synced.
///
/// # Errors
/// Same as symlink(2). A simulated disk has no links, and returns [`io::ErrorKind::Unsupported`].
pub async fn symlink(target: &Path, path: &Path) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let (target, path) = (target.to_owned(), path.to_owned());
    crate::task::blocking(move || std::os::unix::fs::symlink(target, resolve(&path)?)).await
}

/// Whether `path` exists. Returns false if that cannot be determined, so use [`try_exists`] for decisions that affect
/// stored data.
pub async fn exists(path: &Path) -> bool {
    try_exists(path).await.unwrap_or(false)
}

/// Whether `path` exists.
///
/// # Errors
/// As stat(2), except that a missing file is not an error.
pub async fn try_exists(path: &Path) -> io::Result<bool> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::exists(path).await;
    }
    resolve(path)?.try_exists()
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// As fsync(2).
pub async fn sync_directory(directory: &Path) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::sync_directory(directory).await;
    }
    let directory = directory.to_owned();
    crate::task::blocking(move || std::fs::File::open(resolve(&directory)?)?.sync_all()).await
}

/// The capacity of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Excludes blocks reserved for root.
    pub total: u64,
    /// Bytes that this process can still use.
    pub available: u64,
}

impl DiskSpace {
    /// The used fraction, from 0.0 to 1.0, as `df` computes it.
    #[must_use]
    pub fn used_ratio(self) -> f64 {
        #[expect(
            clippy::cast_precision_loss,
            reason = "a ratio of disk sizes needs no more than 52 bits"
        )]
        let ratio = |part: u64| part as f64 / self.total.max(1) as f64;
        ratio(self.total.saturating_sub(self.available))
    }
}

/// Space of the file system that holds `path`.
///
/// # Errors
/// As statvfs(3).
pub async fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return sim::disk_space().await;
    }
    let stats = rustix::fs::statvfs(resolve(path)?)?;
    if stats.f_blocks == 0 {
        // ramfs and some FUSE and network file systems report no size. That does not mean the disk is full.
        return Ok(DiskSpace {
            total: u64::MAX,
            available: u64::MAX,
        });
    }
    // Blocks reserved for root are neither available nor used. Counting them as used would stop a broker early.
    let reserved = stats.f_bfree.saturating_sub(stats.f_bavail);
    Ok(DiskSpace {
        total: stats.f_frsize * stats.f_blocks.saturating_sub(reserved),
        available: stats.f_frsize * stats.f_bavail,
    })
}
