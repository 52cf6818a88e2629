//! The files of one shard's log: segments of equal size, each named after its first position in 20 decimal digits.
//!
//! A segment's name is durable and its space allocated before anything is written into it, so a sync never needs the
//! directory. Only segments that are being written and those read recently are open.

#[cfg(test)]
pub(crate) mod faults;

use crate::error::Error;
use crate::limits::ResourceLimits;
use crate::log::directories::Directories;
use crate::log::mapped_windows::MappedWindows;
use crate::log::spare_segments::SpareSegments;
use crate::open_files::OpenFiles;
use crate::position::Position;
use crate::store::StoreLayout;
use bytes::Bytes;
use protocol::model::ShardId;
use runtime::file::{self, DiskSpace};
use runtime::{DirectFile, File, OpenOptions};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// One file of the log.
#[derive(Debug)]
pub(crate) struct Segment {
    /// Position of its first byte.
    pub(crate) base: Position,
    path: PathBuf,
    /// The index of its directory.
    directory: usize,
    files: Rc<SegmentFiles>,
    /// The length of the segment file. Assumed to be the segment size until [`SegmentedLog::prepare`] has checked it.
    allocated: Cell<u64>,
    /// The store time of its first record, cached on first use.
    pub(crate) first_store_time: Cell<Option<i64>>,
}

/// The open files of a log, by segment base.
#[derive(Debug)]
struct SegmentFiles {
    buffered: OpenFiles<File>,
    /// Present if the log bypasses the page cache.
    direct: Option<OpenFiles<DirectFile>>,
    windows: Rc<MappedWindows>,
}

impl Segment {
    pub(crate) fn allocated(&self) -> u64 {
        self.allocated.get()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the segment file, opening it if necessary. Retention may already have deleted the file.
    pub(crate) async fn file(&self) -> io::Result<Rc<File>> {
        self.buffered_file(false).await
    }

    async fn buffered_file(&self, pin: bool) -> io::Result<Rc<File>> {
        let open = async || File::open(&self.path, OpenOptions::existing()).await;
        self.files.buffered.get(self.base.get(), pin, open).await
    }

    async fn direct_file(&self, pin: bool) -> io::Result<Rc<DirectFile>> {
        let files = self.files.direct.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        files
            .get(self.base.get(), pin, async || DirectFile::open(&self.path).await)
            .await
    }

    /// Keeps the file open until [`SegmentedLog::unpin_below`], so that neither a write nor a sync needs a new
    /// descriptor.
    pub(crate) async fn open_for_writing(&self) -> io::Result<()> {
        if self.files.direct.is_some() {
            self.direct_file(true).await.map(drop)
        } else {
            self.buffered_file(true).await.map(drop)
        }
    }

    /// Reads up to `size` bytes at log position `position`; fewer at the end of the file.
    pub(crate) async fn read(&self, position: Position, size: usize) -> io::Result<Bytes> {
        let at = position - self.base;
        #[cfg(test)]
        faults::on_read(&[(position, size)]).await;
        if self.files.direct.is_some() {
            self.direct_file(false).await?.read_at(at, size).await
        } else {
            self.file().await?.read_at(at, size).await
        }
    }

    /// Reads ranges of the log, each a position and a size, into one buffer.
    pub(crate) async fn read_ranges(&self, ranges: &[(Position, usize)]) -> io::Result<Bytes> {
        let within = self.in_file(ranges);
        #[cfg(test)]
        faults::on_read(ranges).await;
        if self.files.direct.is_some() {
            self.direct_file(false).await?.read_ranges(&within).await
        } else {
            self.file().await?.read_ranges(&within).await
        }
    }

    /// Like [`Segment::read_ranges`], but copies from [mapped windows](super::mapped_windows), and returns `None` if they
    /// do not hold the ranges. The segment is committed up to `end`. The caller must verify the bytes.
    pub(crate) fn copy_ranges(&self, file: &File, ranges: &[(Position, usize)], end: Position) -> Option<Bytes> {
        let copied = self.files.windows.copy(file, self.base..end, &self.in_file(ranges))?;
        #[cfg(test)]
        faults::BYTES_READ.with(|bytes| bytes.update(|bytes| bytes + copied.len() as u64));
        Some(copied)
    }

    fn in_file(&self, ranges: &[(Position, usize)]) -> Vec<(u64, usize)> {
        Vec::from_iter(ranges.iter().map(|&(position, size)| (position - self.base, size)))
    }

    /// Writes whole blocks with direct I/O. They are durable on return.
    pub(crate) async fn write_direct(&self, position: Position, blocks: Vec<Bytes>) -> io::Result<()> {
        #[cfg(test)]
        faults::on_write()?;
        #[cfg(test)]
        faults::on_sync().await?;
        self.write_ahead(position, blocks).await
    }

    /// Like [`Segment::write_direct`], but for background writes ahead of the log end.
    pub(crate) async fn write_ahead(&self, position: Position, blocks: Vec<Bytes>) -> io::Result<()> {
        self.direct_file(true)
            .await?
            .write_at(position - self.base, blocks)
            .await
    }

    /// Writes `parts` contiguously at log position `position`, through the page cache.
    pub(crate) async fn write(&self, position: Position, parts: Vec<Bytes>) -> io::Result<()> {
        #[cfg(test)]
        faults::on_write()?;
        self.buffered_file(true)
            .await?
            .write_off_core(position - self.base, parts)
            .await
    }

    /// The parts of a log range that may hold data, according to the file system; the whole range if that is unknown.
    pub(crate) async fn data_ranges(&self, within: Range<Position>) -> Vec<Range<Position>> {
        let Ok(file) = self.file().await else {
            return vec![within];
        };
        let base = self.base;
        match file.data_ranges(within.start - base..within.end - base).await {
            Ok(found) => found
                .into_iter()
                .map(|data| base + data.start..base + data.end)
                .collect(),
            Err(_) => vec![within],
        }
    }

    pub(crate) async fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        faults::on_sync().await?;
        self.file().await?.sync_data().await
    }
}

/// All segments of a shard's log. No borrow outlives a call.
#[derive(Debug)]
pub(crate) struct SegmentedLog {
    directories: Directories,
    /// A segment's base and the directory in which a failed attempt may have left its file. It must not be created in
    /// another one, or recovery would find it twice.
    unfinished: Cell<Option<(Position, usize)>>,
    segment_size: u64,
    /// Reads and writes bypass the page cache.
    direct: bool,
    segments: RefCell<BTreeMap<Position, Rc<Segment>>>,
    /// Segments below the log's start whose files still exist, oldest first.
    expired: RefCell<VecDeque<Rc<Segment>>>,
    files: Rc<SegmentFiles>,
}

impl SegmentedLog {
    /// Finds the segments of a shard. Its directories are created if they do not exist.
    pub(crate) async fn open(layout: &StoreLayout, shard: ShardId) -> Result<SegmentedLog, Error> {
        let direct = layout.is_direct();
        let log = SegmentedLog {
            directories: Directories::of(layout, shard),
            unfinished: Cell::default(),
            segment_size: layout.segment_size(),
            direct,
            segments: RefCell::default(),
            expired: RefCell::default(),
            files: Rc::new(SegmentFiles {
                buffered: OpenFiles::new(0),
                direct: direct.then(|| OpenFiles::new(0)),
                windows: MappedWindows::new(layout.segment_size(), layout.shards().get()),
            }),
        };
        log.set_open_limit(ResourceLimits::default().open_segments_max);
        for index in 0..log.directories.all().len() {
            log.load(index).await?;
        }
        Ok(log)
    }

    async fn load(&self, index: usize) -> Result<(), Error> {
        let directory = &self.directories.all()[index];
        let created = file::create_directory(&directory.path).await;
        created.map_err(Error::io("create the directory", &directory.path))?;
        // The listing must be stable across a crash, but the previous process may not have synced its creations and
        // deletions.
        directory.sync().await?;
        let listed = file::list(&directory.path).await;
        for path in listed.map_err(Error::io("list", &directory.path))? {
            match base_of_name(&path).map(Position::new) {
                Some(base) if base.is_aligned(self.segment_size) => {
                    if let Some(other) = self.get(base) {
                        return Err(Error::BadOption {
                            option: "a duplicate segment",
                            value: format!("{} and {}", other.path.display(), path.display()),
                            reason: "only one commitlog path may hold it; fix: move the incomplete or foreign copy away",
                        });
                    }
                    self.insert(base, index, self.segment_size);
                }
                _ if SpareSegments::is_spare(&path) => {
                    let wanted = self.direct && !directory.read_only;
                    let adopted = directory.spares.adopt(path.clone(), wanted).await;
                    adopted.map_err(Error::io("delete the spare segment", &path))?;
                }
                _ => tracing::warn!(path = %path.display(), "unexpected file in the commitlog directory; ignoring it"),
            }
        }
        Ok(())
    }

    pub(crate) fn set_open_limit(&self, limit: usize) {
        match &self.files.direct {
            Some(direct) => {
                direct.set_limit(limit);
                // Only allocation uses these.
                self.files.buffered.set_limit(1);
            }
            None => self.files.buffered.set_limit(limit),
        }
    }

    /// Allows the segments that end at or below `synced` to be closed.
    pub(crate) fn unpin_below(&self, synced: Position) {
        match &self.files.direct {
            Some(direct) => {
                direct.unpin_below(self.base_of(synced).get());
                // Recovery rewrites through the page cache, and has synced.
                self.files.buffered.unpin_below(u64::MAX);
            }
            None => self.files.buffered.unpin_below(self.base_of(synced).get()),
        }
    }

    pub(crate) fn close_idle(&self) {
        self.files.buffered.close_idle();
        if let Some(direct) = &self.files.direct {
            direct.close_idle();
        }
    }

    /// Closes and unmaps a segment that has left the log. Its deletion then frees the space at once, or retention would
    /// find the disk still full and delete another one.
    async fn close(&self, segment: &Segment) {
        self.files.buffered.close(segment.base.get());
        if let Some(direct) = &self.files.direct {
            direct.close(segment.base.get());
        }
        self.windows().release(segment.base..self.end_of(segment.base)).await;
    }

    pub(crate) fn windows(&self) -> &MappedWindows {
        &self.files.windows
    }

    /// The number of allocated but unused bytes, both after `written` and in spare segments.
    pub(crate) fn unused_bytes(&self, written: Position) -> u64 {
        let segments = self.segments.borrow();
        let ahead = segments.range(self.base_of(written)..);
        let unwritten = ahead.map(|(base, segment)| (*base + segment.allocated()).bytes_after(written.max(*base)));
        let spares: usize = self
            .directories
            .writable()
            .map(|directory| directory.spares.count())
            .sum();
        unwritten.sum::<u64>() + spares as u64 * self.segment_size
    }

    fn path_in(&self, directory: usize, base: Position) -> PathBuf {
        self.directories.all()[directory].path.join(format!("{base:020}"))
    }

    fn insert(&self, base: Position, directory: usize, allocated: u64) {
        let segment = Segment {
            base,
            path: self.path_in(directory, base),
            directory,
            files: Rc::clone(&self.files),
            allocated: Cell::new(allocated),
            first_store_time: Cell::default(),
        };
        self.segments.borrow_mut().insert(base, Rc::new(segment));
    }

    /// Whether reads and writes bypass the page cache.
    pub(crate) fn is_direct(&self) -> bool {
        self.direct
    }

    pub(crate) fn directories(&self) -> &Directories {
        &self.directories
    }

    /// The first writable directory, which stands for the log in messages.
    pub(crate) fn directory(&self) -> &Path {
        &self.directories.all()[0].path
    }

    pub(crate) fn segment_size(&self) -> u64 {
        self.segment_size
    }

    /// The start of the segment that contains `position`.
    pub(crate) fn base_of(&self, position: Position) -> Position {
        position.align_down(self.segment_size)
    }

    /// The end of the segment that contains `position`.
    pub(crate) fn end_of(&self, position: Position) -> Position {
        self.base_of(position) + self.segment_size
    }

    /// The segment that contains `position`.
    pub(crate) fn get(&self, position: Position) -> Option<Rc<Segment>> {
        self.segments.borrow().get(&self.base_of(position)).cloned()
    }

    /// The first segment that begins at `position` or later.
    pub(crate) fn first_from(&self, position: Position) -> Option<Rc<Segment>> {
        self.segments
            .borrow()
            .range(position..)
            .next()
            .map(|(_, segment)| Rc::clone(segment))
    }

    /// Positions of all segments, in order.
    pub(crate) fn bases(&self) -> Vec<Position> {
        self.segments.borrow().keys().copied().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.segments.borrow().len()
    }

    /// Position of the first segment.
    pub(crate) fn min(&self) -> Option<Position> {
        self.segments.borrow().keys().next().copied()
    }

    /// Makes the segment that begins at `base` ready for writing its first `size` bytes: created, allocated and open.
    pub(crate) async fn prepare(&self, base: Position, size: u64) -> Result<(), Error> {
        assert!(base.is_aligned(self.segment_size), "no segment begins at {base}");
        match self.get(base) {
            Some(segment) => {
                let extended = self.extend(&segment, size).await;
                extended.map_err(Error::io("allocate", &segment.path))?;
            }
            // A segment cannot continue on another disk, so it takes all its space at once.
            None if self.directories.are_several() => self.create(base, self.segment_size).await?,
            None => self.create(base, size).await?,
        }
        let Some(segment) = self.get(base) else { return Ok(()) };
        let opened = segment.open_for_writing().await;
        opened.map_err(Error::io("open", &segment.path))
    }

    /// Creates a segment in the next directory that has space for it.
    async fn create(&self, base: Position, size: u64) -> Result<(), Error> {
        let candidates = match self.unfinished.get() {
            Some((unfinished, directory)) if unfinished == base => vec![directory],
            _ => {
                let previous = base.checked_sub(1).and_then(|position| self.get(position));
                let previous = previous.map(|segment| segment.directory);
                self.directories.candidates(previous).await
            }
        };
        let mut failure = None;
        for directory in candidates {
            let path = self.path_in(directory, base);
            let error = match self.make(directory, &path, size).await {
                Ok(allocated) => {
                    self.unfinished.set(None);
                    self.insert(base, directory, allocated);
                    return Ok(());
                }
                Err(error) => Error::io("create the segment", &path)(error),
            };
            // Recovery must not find a segment whose space is not allocated.
            if let Err(left) = self.undo(directory, &path).await {
                tracing::warn!(path = %path.display(), error = %left, "failed to delete an incomplete segment");
                self.unfinished.set(Some((base, directory)));
                return Err(error);
            }
            self.unfinished.set(None);
            failure.get_or_insert(error);
        }
        Err(failure.expect("a store has a writable path"))
    }

    async fn undo(&self, directory: usize, path: &Path) -> io::Result<()> {
        if !self.directories.are_several() {
            return remove_if_exists(path).await;
        }
        // A disk that became read-only refuses to delete even a file that does not exist.
        if file::try_exists(path).await? {
            file::remove(path).await?;
        } else if self.unfinished.get().is_none() {
            return Ok(());
        }
        file::sync_directory(&self.directories.all()[directory].path).await
    }

    /// Returns the length of the new file.
    async fn make(&self, directory: usize, path: &Path, size: u64) -> io::Result<u64> {
        #[cfg(test)]
        faults::on_allocate().await?;
        let directory = &self.directories.all()[directory];
        if self.direct && directory.spares.provide(path, self.segment_size).await? {
            file::sync_directory(&directory.path).await?;
            return Ok(self.segment_size);
        }
        let opened = File::open(path, OpenOptions::read_write()).await?;
        // An existing file can only be left over from an attempt that a crash interrupted.
        opened.set_len(0).await?;
        if size > 0 {
            opened.allocate(size).await?;
        }
        // Later syncs cover only the file. Without a durable name, a power failure could remove it with acknowledged
        // messages.
        opened.sync_data().await?;
        file::sync_directory(&directory.path).await?;
        Ok(size)
    }

    async fn extend(&self, segment: &Segment, size: u64) -> io::Result<()> {
        #[cfg(test)]
        faults::on_allocate().await?;
        segment.open_for_writing().await?;
        let length = segment.file().await?.len().await?;
        segment.allocated.set(length.min(self.segment_size));
        if length < size {
            // Without fallocate(2) this syncs. A failed writeback is reported once per descriptor, and the log's
            // descriptor must receive it too.
            let own = File::open(&segment.path, OpenOptions::existing()).await?;
            own.allocate_from(length, size).await?;
            segment.allocated.set(size);
        }
        Ok(())
    }

    /// Whether the files contain data far enough after `position` that a buffered write cannot have produced it. Such
    /// data is zero fill, or stale records in a recycled segment.
    pub(crate) async fn has_data_after(&self, position: Position) -> bool {
        const REACH: u64 = 1 << 20;
        let from = position + REACH;
        for base in self.bases() {
            let end = self.end_of(base);
            if let Some(segment) = self.get(base).filter(|_segment| end > from)
                && !segment.data_ranges(from.max(base)..end).await.is_empty()
            {
                return true;
            }
        }
        false
    }

    /// Durably truncates the log at `position`: the rest of its segment reads as zeros, and later segments are deleted.
    pub(crate) async fn cut(&self, position: Position) -> Result<(), Error> {
        let later: Vec<Position> = self
            .bases()
            .into_iter()
            .filter(|base| *base >= self.end_of(position))
            .collect();
        // Delete the last segment first, so that a crash leaves no gap.
        for base in later.into_iter().rev() {
            self.remove(base).await?;
        }
        if let Some(segment) = self.get(position) {
            let file = segment.file().await.map_err(Error::io("open", &segment.path))?;
            let cut = file.set_len(position - segment.base).await;
            cut.map_err(Error::io("truncate", &segment.path))?;
            segment.allocated.set(position - segment.base);
            file.sync_data().await.map_err(Error::io("sync", &segment.path))?;
        }
        self.sync_names().await
    }

    /// Deletes the last segment if it begins at or after `end`, the end of the log, and a crash has interrupted its
    /// creation. Its disk may be full, and another one may have space for it.
    pub(crate) async fn remove_incomplete_from(&self, end: Position) -> Result<(), Error> {
        let last = self.segments.borrow().values().next_back().cloned();
        // The first segment records where the log starts.
        let is_unused = |last: &Rc<Segment>| last.base >= end && Some(last.base) != self.min();
        let Some(last) = last.filter(|last| self.directories.are_several() && is_unused(last)) else {
            return Ok(());
        };
        let length = async { last.file().await?.len().await }.await;
        if length.map_err(Error::io("inspect", &last.path))? < self.segment_size {
            self.remove(last.base).await?;
        }
        Ok(())
    }

    /// Makes the creation and deletion of segments durable.
    pub(crate) async fn sync_names(&self) -> Result<(), Error> {
        for directory in self.directories.all() {
            directory.sync().await?;
        }
        Ok(())
    }

    /// Orders a deletion before the next one. Separate file systems persist their changes in any order, and a crash
    /// must leave no gap in the log.
    async fn order_deletion(&self, segment: &Segment) -> Result<(), Error> {
        if self.directories.are_several() {
            self.directories.all()[segment.directory].sync().await?;
        }
        Ok(())
    }

    /// Takes the segments below `min` out of the log and returns how many. [`SegmentedLog::delete_first_expired`]
    /// deletes their files.
    pub(crate) fn expire_below(&self, min: Position) -> usize {
        let mut segments = self.segments.borrow_mut();
        let kept = segments.split_off(&min);
        let expired = std::mem::replace(&mut *segments, kept);
        let count = expired.len();
        self.expired.borrow_mut().extend(expired.into_values());
        count
    }

    pub(crate) fn has_expired(&self) -> bool {
        !self.expired.borrow().is_empty()
    }

    /// Deletes the oldest expired segment. If `recycle` is set, the file may be kept as a spare instead. Returns the
    /// segment's base, or `None` if no segment has expired.
    pub(crate) async fn delete_first_expired(&self, recycle: bool) -> Result<Option<Position>, Error> {
        let first = self.expired.borrow().front().cloned();
        let Some(segment) = first else { return Ok(None) };
        self.close(&segment).await;
        // A file that cannot be renamed is deleted instead.
        let directory = &self.directories.all()[segment.directory];
        let recycle = recycle && self.direct && !directory.read_only;
        let is_spare = recycle && directory.spares.keep(&segment.path).await.is_ok_and(|kept| kept);
        if !is_spare {
            remove_if_exists(&segment.path)
                .await
                .map_err(Error::io("delete", &segment.path))?;
        }
        self.order_deletion(&segment).await?;
        // It stays listed until here, so that the next retention round retries after an error.
        self.expired.borrow_mut().pop_front();
        Ok(Some(segment.base))
    }

    /// Deletes the spare segments.
    pub(crate) async fn drop_spares(&self) -> Result<(), Error> {
        for directory in self.directories.writable() {
            let cleared = directory.spares.clear().await;
            cleared.map_err(Error::io("delete a spare segment in", &directory.path))?;
        }
        Ok(())
    }

    /// Deletes the segment that begins at `base`.
    async fn remove(&self, base: Position) -> Result<(), Error> {
        let removed = self.segments.borrow_mut().remove(&base);
        if let Some(segment) = removed {
            self.close(&segment).await;
            file::remove(&segment.path)
                .await
                .map_err(Error::io("delete", &segment.path))?;
            self.order_deletion(&segment).await?;
        }
        Ok(())
    }

    /// Reads up to `size` bytes at `position`, within one segment. Returns fewer at the end of the file, and none if it
    /// is missing.
    pub(crate) async fn read(&self, position: Position, size: usize) -> io::Result<Bytes> {
        let Some(segment) = self.get(position) else {
            return Ok(Bytes::new());
        };
        let rest = usize::try_from(self.end_of(position) - position).unwrap_or(usize::MAX);
        segment.read(position, size.min(rest)).await
    }

    /// Like [`SegmentedLog::read`], but retries a few times, so that a single error does not fail recovery.
    pub(crate) async fn read_with_retries(&self, position: Position, size: usize) -> io::Result<Bytes> {
        const TRIES: usize = 4;
        for _ in 1..TRIES {
            if let Ok(bytes) = self.read(position, size).await {
                return Ok(bytes);
            }
        }
        self.read(position, size).await
    }

    pub(crate) async fn disk_space(&self) -> io::Result<DiskSpace> {
        self.directories.disk_space().await
    }
}

pub(crate) async fn remove_if_exists(path: &Path) -> io::Result<()> {
    match file::remove(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(crate) fn base_of_name(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let digits = name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| name.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_twenty_digits_are_segments() {
        let base = |name: &str| base_of_name(Path::new(name));
        assert_eq!(base("/x/00000000001073741824"), Some(1 << 30));
        assert_eq!(base("0000000000107374182"), None);
        assert_eq!(base("+0000000001073741824"), None);
        assert_eq!(base("99999999999999999999"), None);
        assert_eq!(base("lock"), None);
    }
}
