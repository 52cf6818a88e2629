//! Real files. Cached reads run inline; operations that may block use io_uring, the blocking pool or the flusher
//! thread.

use crate::file::OpenOptions;
use crate::flusher::WriteMode;
use crate::kernel::{Fallback, is_unavailable};
use crate::log_io::LogWrites;
use crate::open_file::OpenFile;
use crate::ring::Ring;
use crate::task::blocking;
use bytes::Bytes;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::num::NonZero;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// Buffers per pwritev(2). The kernel accepts at most 1024.
const WRITE_PARTS_MAX: usize = 256;
/// Bytes per read-ahead hint. The kernel silently caps a hint at the device's request size, and every device accepts
/// this much.
const ADVICE_SIZE: usize = 128 << 10;

static NO_CACHED_READS: Fallback =
    Fallback::new("RWF_NOWAIT is not available; all reads use io_uring or blocking threads");
static EARLY_ZERO: Fallback = Fallback::new("RWF_NOWAIT returned 0 before the end of a file; such reads are repeated");
static NO_SYNC_RANGE: Fallback = Fallback::new("sync_file_range is not available; writeback uses fdatasync");
static NO_SEEK_DATA: Fallback = Fallback::new("SEEK_DATA is not available; recovery reads preallocated space too");

#[derive(Debug)]
pub(crate) struct RealFile {
    file: Arc<OpenFile>,
    /// The io_uring of the core that opened the file. Without one, the blocking pool is used.
    ring: Option<Rc<Ring>>,
    writes: LogWrites,
    /// The kernel's own read-ahead is switched off.
    is_random: Cell<bool>,
}

impl RealFile {
    pub(crate) async fn open(path: &Path, options: OpenOptions) -> io::Result<RealFile> {
        let path = path.to_owned();
        let file = blocking(move || {
            std::fs::OpenOptions::new()
                .read(true)
                .write(options.write)
                .create(options.create)
                .create_new(options.create_new)
                .truncate(false)
                .mode(crate::file::FILE_MODE)
                .open(crate::pinned::resolve(&path)?)
        })
        .await?;
        Ok(RealFile {
            file: Arc::new(file.into()),
            ring: crate::ring::of_this_thread(),
            writes: LogWrites::new(WriteMode::Buffered),
            is_random: Cell::new(false),
        })
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Runs on the blocking pool, because the extent map may have to be read from disk.
    pub(crate) async fn data_ranges(&self, within: Range<u64>) -> io::Result<Vec<Range<u64>>> {
        let file = Arc::clone(&self.file);
        blocking(move || data_ranges(&file, within)).await
    }

    pub(crate) async fn read_at(&self, position: u64, size: usize) -> io::Result<Bytes> {
        self.read_trying(read_cached, position, size).await
    }

    /// Reads all ranges in a single submission. Returns `None` if they must be read individually.
    pub(crate) async fn read_together(&self, ranges: &[(u64, usize)]) -> Option<Bytes> {
        self.prepare_scattered_reads();
        let ring = self.ring.as_ref().filter(|_ring| ranges.len() > 1)?;
        // Ordinary reads repeat what was short or failed, and report the error.
        ring.read_all(&self.file, ranges).await.ok().map(Bytes::from)
    }

    /// Disables kernel read-ahead and access time updates. Both are only optimizations, so a failure is harmless.
    /// `O_NOATIME` is rejected unless the current user owns the file.
    pub(crate) fn prepare_scattered_reads(&self) {
        use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
        if self.is_random.replace(true) {
            return;
        }
        let no_read_ahead = fadvise(&self.file, 0, None, Advice::Random);
        let no_access_times =
            fcntl_getfl(&self.file).and_then(|flags| fcntl_setfl(&self.file, flags | OFlags::NOATIME));
        if let Err(error) = no_read_ahead.and(no_access_times) {
            tracing::debug!(%error, "failed to switch off read-ahead or access times");
        }
    }

    pub(crate) fn shared(&self) -> Arc<OpenFile> {
        Arc::clone(&self.file)
    }

    /// Reads from the page cache with `cached` while that makes progress, and otherwise falls back to an ordinary read.
    /// Only the ordinary read may report an error or a premature end of file.
    async fn read_trying(
        &self,
        cached: impl Fn(&std::fs::File, u64, usize, &mut Vec<u8>) -> io::Result<usize>,
        position: u64,
        size: usize,
    ) -> io::Result<Bytes> {
        let mut buffer = Vec::with_capacity(size);
        while buffer.len() < size {
            let (at, wanted) = (position + buffer.len() as u64, size - buffer.len());
            match cached(&self.file, at, wanted, &mut buffer) {
                Ok(0) if at >= self.len()? => break,
                Ok(0) => EARLY_ZERO.taken("see BUGS in readv(2)"),
                Ok(_count) => continue,
                Err(error) if is_unavailable(&error) => NO_CACHED_READS.taken(error),
                Err(_would_block) => {}
            }
            match self.read_from_disk(at, wanted).await {
                Ok(rest) if rest.len() == size => return Ok(rest),
                Ok(rest) if rest.is_empty() => break,
                Ok(rest) => buffer.extend_from_slice(&rest),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(buffer.into())
    }

    async fn read_from_disk(&self, position: u64, size: usize) -> io::Result<Bytes> {
        if let Some(ring) = &self.ring {
            return ring.read(&self.file, position, size).await.map(Bytes::from);
        }
        let file = Arc::clone(&self.file);
        blocking(move || {
            let mut buffer = vec![0; size];
            let count = std::os::unix::fs::FileExt::read_at(&**file, &mut buffer, position)?;
            buffer.truncate(count);
            Ok(Bytes::from(buffer))
        })
        .await
    }

    pub(crate) async fn write_at(&self, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        blocking(move || write_all(&file, position, &parts)).await
    }

    pub(crate) async fn write_off_core(&self, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        self.writes.write(&self.file, position, parts).await
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        if let Some(ring) = &self.ring {
            return ring.sync_data(&self.file).await;
        }
        let file = Arc::clone(&self.file);
        blocking(move || file.sync_data()).await
    }

    pub(crate) async fn start_writeback(&self, position: u64, size: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        match blocking(move || sync_range(&file, position, size, libc::SYNC_FILE_RANGE_WRITE)).await {
            Err(error) if is_unavailable(&error) => {
                NO_SYNC_RANGE.taken(error);
                Ok(())
            }
            started => started,
        }
    }

    pub(crate) async fn write_back(&self, position: u64, size: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        let all = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        match blocking(move || sync_range(&file, position, size, all)).await {
            Err(error) if is_unavailable(&error) => {
                NO_SYNC_RANGE.taken(error);
                self.sync_data().await
            }
            written => written,
        }
    }

    pub(crate) async fn read_ahead(&self, position: u64, size: u64) {
        let file = Arc::clone(&self.file);
        let advise = move || {
            let end = position.saturating_add(size);
            (position..end).step_by(ADVICE_SIZE).try_for_each(|at| {
                let size = NonZero::new((end - at).min(ADVICE_SIZE as u64));
                rustix::fs::fadvise(&file, at, size, rustix::fs::Advice::WillNeed)
            })
        };
        let advised = blocking(move || advise().map_err(io::Error::from)).await;
        if let Err(error) = advised {
            tracing::debug!(%error, "failed to start read-ahead");
        }
    }

    pub(crate) async fn allocate(&self, start: u64, size: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        blocking(move || {
            let allocate = || {
                rustix::fs::fallocate(
                    &file,
                    rustix::fs::FallocateFlags::empty(),
                    start,
                    size.saturating_sub(start),
                )
            };
            match rustix::io::retry_on_intr(allocate) {
                // NFS before 4.2, ext3, ramfs.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => fill_with_zeros(&file, size),
                allocated => Ok(allocated?),
            }
        })
        .await
    }

    pub(crate) async fn set_len(&self, size: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        blocking(move || file.set_len(size)).await
    }
}

/// Allocates a file up to `size` without fallocate(2), by appending zeros.
fn fill_with_zeros(file: &std::fs::File, size: u64) -> io::Result<()> {
    const AT_ONCE: usize = 1 << 20;
    let zeros = Bytes::from(vec![0; AT_ONCE]);
    let mut end = file.metadata()?.len();
    if end >= size {
        return Ok(());
    }
    tracing::info!(
        bytes = size - end,
        "fallocate is not supported; filling the file with zeros instead, which is slower"
    );
    while end < size {
        let rest = usize::try_from(size - end).unwrap_or(AT_ONCE).min(AT_ONCE);
        write_all(file, end, &[zeros.slice(..rest)])?;
        end += rest as u64;
    }
    // Some file systems report ENOSPC only at the sync. Later direct writes must also not overlap dirty cached zeros.
    file.sync_data()
}

/// Writes all parts consecutively. May block.
pub(crate) fn write_all(file: &std::fs::File, position: u64, parts: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let (mut slices, mut position) = (&mut slices[..], position);
    // Skip leading empty parts: a write of 0 bytes would be treated as an error.
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        let some = slices.get(..WRITE_PARTS_MAX).unwrap_or(slices);
        let written = match rustix::io::pwritev(file, some, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => written,
            Err(Errno::INTR) => 0,
            Err(error) => return Err(error.into()),
        };
        position += written as u64;
        IoSlice::advance_slices(&mut slices, written);
    }
    Ok(())
}

/// Appends up to `size` bytes from the page cache without waiting for the disk. `into` must have spare capacity for
/// them.
#[expect(
    unsafe_code,
    reason = "safe wrappers of preadv2 need initialized memory, which costs an extra pass over all consumed data"
)]
fn read_cached(file: &std::fs::File, position: u64, size: usize, into: &mut Vec<u8>) -> io::Result<usize> {
    let position = i64::try_from(position).map_err(|_error| io::ErrorKind::InvalidInput)?;
    let room = &mut into.spare_capacity_mut()[..size];
    let part = libc::iovec {
        iov_base: room.as_mut_ptr().cast(),
        iov_len: room.len(),
    };
    // SAFETY: the descriptor is open for as long as `file` is borrowed, and the buffer is memory of `into`, which is
    // exclusively borrowed.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const part, 1, position, libc::RWF_NOWAIT) };
    let count = usize::try_from(read).map_err(|_negative| io::Error::last_os_error())?;
    // SAFETY: the kernel has initialized `count` bytes after the existing ones, within the spare capacity.
    unsafe { into.set_len(into.len() + count) };
    Ok(count)
}

#[expect(
    unsafe_code,
    reason = "sync_file_range has no safe wrapper; early writeback bounds dirty pages"
)]
fn sync_range(file: &std::fs::File, position: u64, size: u64, how: libc::c_uint) -> io::Result<()> {
    let out_of_range = |_error| io::Error::from(io::ErrorKind::InvalidInput);
    let position = i64::try_from(position).map_err(out_of_range)?;
    let size = i64::try_from(size).map_err(out_of_range)?;
    // SAFETY: the descriptor is open for as long as `file` is borrowed; the call takes no pointers.
    let done = unsafe { libc::sync_file_range(file.as_raw_fd(), position, size, how) };
    if done == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Lists the file's data ranges. Moves the file offset, which is safe because no other code uses it.
fn data_ranges(file: &std::fs::File, within: Range<u64>) -> io::Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    let mut position = within.start;
    while position < within.end {
        let data = match seek(file, SeekFrom::Data(position)) {
            Ok(data) if data < within.end => data,
            Ok(_) | Err(Errno::NXIO) => break,
            Err(error) if is_unavailable(&error.into()) => {
                NO_SEEK_DATA.taken(error);
                ranges.push(position..within.end);
                break;
            }
            Err(error) => return Err(error.into()),
        };
        position = seek(file, SeekFrom::Hole(data))?.min(within.end);
        ranges.push(data..position);
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_read_that_fails_or_returns_zero_early_does_not_shorten_the_result() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&path, b"0123456789").unwrap();
        let work = async {
            let file = RealFile::open(&path, OpenOptions::read_only()).await.unwrap();
            for outcome in [Ok(0), Err(Errno::AGAIN), Err(Errno::NOSYS), Err(Errno::PERM)] {
                let cached = |_file: &_, at, _size, into: &mut Vec<u8>| {
                    if at > 0 {
                        return outcome.map_err(io::Error::from);
                    }
                    into.extend_from_slice(b"012");
                    Ok(3)
                };
                assert_eq!(file.read_trying(cached, 0, 8).await.unwrap(), "01234567");
                assert_eq!(file.read_trying(cached, 4, 20).await.unwrap(), "456789");
                assert_eq!(file.read_trying(cached, 10, 20).await.unwrap(), "");
            }
        };
        crate::core::run_here(&crate::probe::probe(), work).unwrap();
    }
}
