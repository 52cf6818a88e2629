//! Direct I/O files (`O_DIRECT|O_DSYNC`): a write is durable when it returns, and reads bypass the page cache.
//!
//! A [`DirectFile`] belongs to the core that opened it. [`crate::log_io`] selects how it is written, and the core never
//! blocks on a write. Reads use io_uring or the blocking pool.
//!
//! Positions and sizes of writes are multiples of [`BLOCK_SIZE`]. Memory that is not aligned is copied. A power cut
//! during a write leaves each 512-byte sector old or new.

use crate::aligned::AlignedBuffer;
use crate::flusher::WriteMode;
use crate::kernel::{Fallback, is_unavailable};
use crate::log_io::LogWrites;
use crate::open_file::OpenFile;
use crate::pinned::resolve;
use crate::ring::Ring;
#[cfg(feature = "sim")]
use crate::sim::file as sim;
use crate::task::blocking;
use crate::world::is_simulated;
use bytes::{Bytes, BytesMut};
use rustix::fs::{AtFlags, StatxFlags};
use std::fmt;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// Block size in bytes. The positions, sizes and memory addresses of direct writes are multiples of it.
pub const BLOCK_SIZE: usize = 4096;

static NO_ALIGNMENT: Fallback = Fallback::new("statx does not report the direct I/O alignment; assuming 4096 bytes");

/// The reason why a directory does not support direct I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectRefusal {
    /// The file system has no direct I/O (tmpfs, or an overlay on it).
    FileSystem(PathBuf),
    /// The file system requires this alignment, which does not divide [`BLOCK_SIZE`].
    Alignment(PathBuf, u32),
}

impl fmt::Display for DirectRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DirectRefusal::FileSystem(directory) => write!(
                f,
                "the file system of {} does not support direct I/O; fix: put the directory on ext4 or XFS",
                directory.display()
            ),
            DirectRefusal::Alignment(directory, wanted) => write!(
                f,
                "the file system of {} requires direct I/O in blocks of {wanted} bytes, not {BLOCK_SIZE}; fix: put the \
                 directory on a disk with blocks of {BLOCK_SIZE} bytes or less",
                directory.display()
            ),
        }
    }
}

/// Probes an existing directory for direct I/O support. Returns `None` if it is supported.
///
/// # Errors
/// As open(2), statx(2) and unlink(2) on a temporary file.
pub async fn direct_refusal(directory: &Path) -> io::Result<Option<DirectRefusal>> {
    if is_simulated() {
        return Ok(None);
    }
    let directory = directory.to_owned();
    blocking(move || {
        let probe_file = resolve(&directory)?.join(format!("direct-writes.{}", std::process::id()));
        std::fs::File::create(&probe_file)?;
        let probed = try_open(&probe_file);
        std::fs::remove_file(&probe_file)?;
        probed.map(|opened| opened.err().map(|cause| cause.refusal(directory)))
    })
    .await
}

/// The reason why an existing file cannot be opened for direct I/O.
enum Cause {
    FileSystem,
    Alignment(u32),
}

impl Cause {
    fn refusal(self, directory: PathBuf) -> DirectRefusal {
        match self {
            Cause::FileSystem => DirectRefusal::FileSystem(directory),
            Cause::Alignment(wanted) => DirectRefusal::Alignment(directory, wanted),
        }
    }
}

fn try_open(path: &Path) -> io::Result<Result<std::fs::File, Cause>> {
    // rustix defines `OFlags::DSYNC` as `O_SYNC`, which also commits the journal for each new modification time.
    let opened = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DIRECT | libc::O_DSYNC)
        .open(path);
    let file = match opened {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(Err(Cause::FileSystem)),
        Err(error) => return Err(error),
    };
    // Some file systems accept O_DIRECT but still use the page cache (tmpfs since 6.6). statx reveals that.
    match rustix::fs::statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).map_err(io::Error::from) {
        Ok(found) if found.stx_mask & StatxFlags::DIOALIGN.bits() != 0 => {
            let wanted = found.stx_dio_offset_align.max(found.stx_dio_mem_align);
            let fits = |wanted: u32| (BLOCK_SIZE as u64).is_multiple_of(u64::from(wanted));
            Ok(match wanted {
                0 => Err(Cause::FileSystem),
                wanted if fits(wanted) => Ok(file),
                wanted => Err(Cause::Alignment(wanted)),
            })
        }
        Err(error) if !is_unavailable(&error) => Err(error),
        _ if is_in_memory(&file)? => Ok(Err(Cause::FileSystem)),
        Ok(_) => {
            NO_ALIGNMENT.taken("it needs Linux 6.1 and support by the file system");
            Ok(Ok(file))
        }
        Err(error) => {
            NO_ALIGNMENT.taken(error);
            Ok(Ok(file))
        }
    }
}

/// Detects tmpfs, for which statx reports no alignment.
fn is_in_memory(file: &std::fs::File) -> io::Result<bool> {
    // TMPFS_MAGIC. The type of `f_type` depends on the platform.
    Ok(rustix::fs::fstatfs(file)?.f_type == 0x0102_1994)
}

/// A file that is open for direct writes and reads.
#[derive(Debug)]
pub struct DirectFile {
    path: PathBuf,
    inner: Inner,
}

#[derive(Debug)]
enum Inner {
    Real(RealDirect),
    #[cfg(feature = "sim")]
    Simulated(sim::SimFile),
}

#[derive(Debug)]
struct RealDirect {
    file: Arc<OpenFile>,
    ring: Option<Rc<Ring>>,
    writes: LogWrites,
}

impl DirectFile {
    /// Opens an existing file.
    ///
    /// # Errors
    /// As open(2); `Unsupported`, with the text of [`DirectRefusal`], if the file system does not support direct I/O.
    pub async fn open(path: &Path) -> io::Result<DirectFile> {
        let inner = match () {
            #[cfg(feature = "sim")]
            () if is_simulated() => Inner::Simulated(sim::SimFile::open(path, crate::OpenOptions::existing()).await?),
            () => {
                let wanted = path.to_owned();
                let opened = blocking(move || try_open(&resolve(&wanted)?)).await?;
                let file = opened.map_err(|cause| {
                    let refusal = cause.refusal(crate::file::parent(path).to_owned());
                    io::Error::new(io::ErrorKind::Unsupported, refusal.to_string())
                })?;
                let writes = LogWrites::new(WriteMode::Direct);
                writes.prepare()?;
                Inner::Real(RealDirect {
                    file: Arc::new(file.into()),
                    ring: crate::ring::of_this_thread(),
                    writes,
                })
            }
        };
        Ok(DirectFile {
            path: path.to_owned(),
            inner,
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes `parts` consecutively at `position`; they are durable on return. `position` and the total size must be
    /// multiples of [`BLOCK_SIZE`]. Two writes to one block must not be in flight at once. If the future is dropped,
    /// the write continues, and an unknown part of it reaches the disk.
    ///
    /// # Errors
    /// As pwrite(2); the contents of the range are then undefined. `InvalidInput` if the position or size is unaligned.
    pub async fn write_at(&self, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        check_alignment(position, parts.iter().map(Bytes::len).sum())?;
        match &self.inner {
            Inner::Real(direct) => direct.writes.write(&direct.file, position, parts).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.write_direct(position, &parts).await,
        }
    }

    /// Like [`crate::File::read_ranges`], but uses direct I/O.
    ///
    /// # Errors
    /// Same as [`crate::File::read_ranges`].
    pub async fn read_ranges(&self, ranges: &[(u64, usize)]) -> io::Result<Bytes> {
        crate::file::read_each(ranges, |position, size| self.read_at(position, size)).await
    }

    /// Reads `size` bytes at `position`, or fewer at the end of the file. No alignment is required.
    ///
    /// # Errors
    /// As pread(2).
    pub async fn read_at(&self, position: u64, size: usize) -> io::Result<Bytes> {
        match &self.inner {
            Inner::Real(direct) => direct.read_unaligned(position, size).await,
            #[cfg(feature = "sim")]
            Inner::Simulated(file) => file.read_at(position, size).await,
        }
    }
}

fn check_alignment(position: u64, size: usize) -> io::Result<()> {
    if position.is_multiple_of(BLOCK_SIZE as u64) && size.is_multiple_of(BLOCK_SIZE) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("a direct write of {size} bytes at {position}: both must be multiples of {BLOCK_SIZE}"),
    ))
}

impl RealDirect {
    /// One aligned read, which may be short.
    async fn read_some(&self, position: u64, size: usize) -> io::Result<Bytes> {
        loop {
            match self.read_once(position, size).await {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }

    async fn read_once(&self, position: u64, size: usize) -> io::Result<Bytes> {
        let buffer = AlignedBuffer::zeroed(size);
        if let Some(ring) = &self.ring {
            return ring.read_aligned(&self.file, position, buffer).await;
        }
        let file = Arc::clone(&self.file);
        blocking(move || {
            let mut buffer = buffer;
            let count = file.read_at(buffer.bytes_mut(), position)?;
            Ok(buffer.freeze(count))
        })
        .await
    }

    /// Reads the blocks that contain the range, and returns only the range.
    async fn read_unaligned(&self, position: u64, size: usize) -> io::Result<Bytes> {
        let first = position - position % BLOCK_SIZE as u64;
        let before = usize::try_from(position - first).unwrap_or(0);
        let wanted = (before + size).next_multiple_of(BLOCK_SIZE);
        let mut bytes = self.read_some(first, wanted).await?;
        if bytes.len() < wanted && bytes.len().is_multiple_of(BLOCK_SIZE) && !bytes.is_empty() {
            bytes = self.read_rest(first, bytes, wanted).await?;
        }
        let end = (before + size).min(bytes.len());
        Ok(bytes.slice(before.min(end)..end))
    }

    /// Completes a short read.
    async fn read_rest(&self, position: u64, first: Bytes, size: usize) -> io::Result<Bytes> {
        let mut all = BytesMut::from(first);
        while all.len() < size {
            let more = self.read_some(position + all.len() as u64, size - all.len()).await?;
            all.extend_from_slice(&more);
            if more.is_empty() || !more.len().is_multiple_of(BLOCK_SIZE) {
                break;
            }
        }
        Ok(all.freeze())
    }
}
