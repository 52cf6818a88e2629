//! Iterates over one shard's log batch by batch, as broker recovery does, but read-only. Memory use does not grow with
//! the log or with a batch.
//!
//! 1. The records of a batch are returned only after [`BatchScan`] has verified the whole batch.
//! 2. If a batch is invalid and a valid seal of this log follows, the bytes in between are corrupt and the walk
//!    continues there. A batch that a running broker is writing can briefly look invalid, so it is reread first.
//! 3. If no seal follows, the log ends. Any later bytes are a torn or in-progress write. They are not corruption,
//!    unless the checkpoint or a seal shows that the log was durable beyond that point.

use super::files::{Error, LogFiles};
use super::quarantine::crc_of_range;
use super::window::{SECTOR_SIZE, WINDOW_SIZE, Window};
use engine::inspect::{
    BatchScan, Checkpoint, Description, InvalidBatch, RecordKind, SEAL_SIZE, Seal, kind_and_size, last_not_zero,
    seals_in,
};
use protocol::model::{OffsetForm, ShardId};
use std::io;
use std::time::Duration;

/// The delay before rereading a batch that a broker may still be writing, and the maximum number of such retries per
/// scan.
const SETTLE_TIME: Duration = Duration::from_millis(20);
const SETTLE_WAITS_MAX: u32 = 50;

/// The result of one step of the walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// An intact batch.
    Batch(Batch),
    /// A corrupt range.
    Corrupt(CorruptRange),
    End(LogEnd),
}

/// An intact batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub seal: Seal,
    pub seal_position: u64,
}

/// A corrupt range of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// Start of the first corrupt batch.
    pub from: u64,
    /// The position at which the walk resumes.
    pub to: u64,
    /// The first problem found in the range.
    pub reason: String,
}

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The position after the last intact batch.
    pub position: u64,
    /// Bytes of a torn or in-progress write after that position.
    pub torn_bytes: u64,
}

/// A cursor over one shard's log.
#[derive(Debug)]
pub struct LogWalk {
    window: Window,
    shard: ShardId,
    store_id: u64,
    offsets: OffsetForm,
    position: u64,
    previous: Option<u32>,
    /// The log's end according to the checkpoint, if the store was closed cleanly.
    clean_end: Option<u64>,
    /// Maximum distance by which writes can extend beyond the durable position.
    reach: u64,
    /// The log is known to have been durable up to this position.
    pub synced: u64,
    waits: u32,
}

impl LogWalk {
    /// Starts at the first retained byte.
    #[must_use]
    pub fn new(log: LogFiles, shard: ShardId, store: &Description, checkpoint: Option<&Checkpoint>) -> LogWalk {
        let position = log.min().unwrap_or(0);
        LogWalk {
            window: Window::new(log),
            shard,
            store_id: store.store_id,
            offsets: store.offset_form(),
            position,
            previous: None,
            clean_end: checkpoint.filter(|found| found.clean).map(|found| found.end),
            reach: checkpoint.map_or(u64::MAX, |found| found.unsynced_max),
            synced: checkpoint.map_or(0, |found| found.synced),
            waits: 0,
        }
    }

    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the position after the last segment.
    #[must_use]
    pub fn estimated_end(&self) -> u64 {
        self.window.log.max().unwrap_or(0)
    }

    /// Skips the segments before the one containing `position`. Every segment starts with a batch.
    pub fn skip_to_segment_of(&mut self, position: u64) {
        let base = self.window.log.base_of(position);
        if base > self.position {
            (self.position, self.previous) = (base, None);
        }
    }

    /// Continues at the start of a batch. `previous` is the CRC of the seal before it, if known.
    pub fn continue_at(&mut self, position: u64, previous: Option<u32>) {
        (self.position, self.previous) = (position, previous);
    }

    /// Whether an intact batch has been appended since the walk reached the end.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn has_more(&mut self) -> Result<bool, Error> {
        self.window.forget();
        self.window.log.refresh()?;
        if !self.window.log.has(self.position) {
            return Ok(false);
        }
        // If the shard has been written since, the checkpoint's clean end no longer applies.
        self.clean_end = None;
        Ok(self.check_batch(self.position, self.previous).is_ok())
    }

    /// Returns the next batch, corrupt range or the end. Calls after the end return the end again.
    ///
    /// # Errors
    /// The directory cannot be listed, or a segment cannot be read.
    pub fn step(&mut self) -> Result<Step, Error> {
        let step = self.next_step()?;
        match step {
            Step::Batch(_) => self.window.log.clear_failure(),
            Step::Corrupt(_) => self.window.log.check_skippable()?,
            Step::End(_) => self.check_available()?,
        }
        Ok(step)
    }

    /// See [`LogFiles::check_available`].
    ///
    /// # Errors
    /// [`Error::Unavailable`]
    pub fn check_available(&mut self) -> Result<(), Error> {
        self.window.log.check_available()
    }

    fn next_step(&mut self) -> Result<Step, Error> {
        if let Some(step) = self.skip_missing_segment()? {
            return Ok(step);
        }
        match self.check_batch(self.position, self.previous) {
            Ok(batch) => Ok(self.advance(batch)),
            Err(_) if self.clean_end == Some(self.position) => Ok(self.end(0)),
            Err(reason) => {
                // Check first, since the search for the next seal would try every sector of an unreadable log.
                self.window.log.check_before_search()?;
                self.classify_failure(reason)
            }
        }
    }

    fn advance(&mut self, batch: Batch) -> Step {
        self.position = self.position_after(&batch.seal, batch.seal_position);
        self.previous = Some(batch.seal.crc);
        self.synced = self.synced.max(batch.seal.synced_to);
        Step::Batch(batch)
    }

    fn end(&self, torn_bytes: u64) -> Step {
        Step::End(LogEnd {
            position: self.position,
            torn_bytes,
        })
    }

    fn corruption(&mut self, to: u64, previous: Option<u32>, reason: String) -> Step {
        let from = self.position;
        (self.position, self.previous) = (to, previous);
        Step::Corrupt(CorruptRange { from, to, reason })
    }

    /// Handles a missing segment. It is reported as corruption if a later segment exists, unless retention deleted it
    /// during the scan.
    fn skip_missing_segment(&mut self) -> Result<Option<Step>, Error> {
        while !self.window.log.has(self.position) {
            let was_first = self.window.log.min().is_none_or(|min| min >= self.position);
            self.window.log.refresh()?;
            if self.window.log.has(self.position) {
                break;
            }
            let is_first = self.window.log.min().is_none_or(|min| min > self.position);
            match self.window.log.first_from(self.position) {
                Some(next) if is_first || was_first => {
                    (self.position, self.previous) = (next, None);
                }
                Some(next) => {
                    let reason = format!("segment {:020} is missing", self.window.log.base_of(self.position));
                    return Ok(Some(self.corruption(next, None, reason)));
                }
                None if self.position < self.synced => {
                    let reason =
                        "the log was durable up to the end of this range, but its last segments are missing".to_owned();
                    return Ok(Some(self.corruption(self.synced, None, reason)));
                }
                None => return Ok(Some(self.end(0))),
            }
        }
        Ok(None)
    }

    /// Classifies an invalid batch as corruption or the end of the log (rules 2 and 3 in the module documentation).
    fn classify_failure(&mut self, reason: String) -> Result<Step, Error> {
        let from = self.position;
        if self.is_segment_deleted(from)? {
            return self.next_step();
        }
        let to = if from < self.synced {
            u64::MAX
        } else {
            from.saturating_add(self.reach)
        };
        let (seal, last_used) = self.find_seal(from, to);
        if seal.is_none() && from >= self.synced {
            return Ok(self.end(last_used.saturating_sub(from)));
        }
        if let Some(batch) = self.reread_batch(from) {
            return Ok(self.advance(batch));
        }
        // Retention may have deleted the segment during the waits above.
        if self.is_segment_deleted(from)? {
            return self.next_step();
        }
        let reason = self.explain(from, reason);
        let Some((to, previous)) = self.resume_position(from) else {
            let to = self.synced.max(from);
            let reason = format!("{reason}; no valid batch follows, although the log was durable up to {to}");
            return Ok(self.corruption(to, None, reason));
        };
        Ok(self.corruption(to, previous, reason))
    }

    /// Whether retention has deleted the segment containing `position`.
    fn is_segment_deleted(&mut self, position: u64) -> Result<bool, Error> {
        self.window.log.refresh()?;
        Ok(!self.window.log.has(position))
    }

    fn reread_batch(&mut self, from: u64) -> Option<Batch> {
        loop {
            self.window.forget();
            if let Ok(batch) = self.check_batch(from, self.previous) {
                return Some(batch);
            }
            if self.waits == SETTLE_WAITS_MAX || self.clean_end.is_some() {
                return None;
            }
            self.waits += 1;
            std::thread::sleep(SETTLE_TIME);
        }
    }

    /// Returns the position at which to resume after corruption at `from`, and the CRC of the preceding seal if it is
    /// known.
    fn resume_position(&mut self, from: u64) -> Option<(u64, Option<u32>)> {
        let mut search = from;
        loop {
            let (seal, position) = self.find_seal(search, u64::MAX).0?;
            if seal.start > from && self.check_batch(seal.start, None).is_ok() {
                return Some((seal.start, None));
            }
            // This seal's own batch is corrupt.
            if seal.start >= from {
                return Some((self.position_after(&seal, position), Some(seal.crc)));
            }
            search = position + 1;
        }
    }

    fn position_after(&self, seal: &Seal, position: u64) -> u64 {
        seal.next_batch(self.window.log.end_of(position))
    }

    /// Verifies the batch at `start`, and returns it or a description of the problem.
    fn check_batch(&mut self, start: u64, previous: Option<u32>) -> Result<Batch, String> {
        let mut crc = crc32fast::Hasher::new();
        let mut scan = BatchScan::new(self.store_id, self.shard, Some(self.offsets), start, previous);
        // Keep the batch in the window, since its records are visited next.
        self.window.keep_from(start);
        loop {
            let position = scan.position();
            let (kind, size) = self.record_size(position)?;
            let record = self.window.bytes(position, size)?;
            match scan.push(kind, record, |_| crc.clone().finalize()) {
                Ok(None) => crc.update(record),
                Ok(Some(seal)) => {
                    return Ok(Batch {
                        seal,
                        seal_position: position,
                    });
                }
                Err(invalid) => return Err(describe(&invalid, start, position, self.offsets)),
            }
        }
    }

    fn record_size(&mut self, position: u64) -> Result<(RecordKind, usize), String> {
        let segment_end = self.window.log.end_of(position);
        let header = self.window.bytes(position, 8)?;
        let (kind, size) = kind_and_size(header).ok_or_else(|| {
            let hex: String = header.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("no valid record at {position}: size and magic are {hex}")
        })?;
        if position + size as u64 > segment_end {
            return Err(format!(
                "the record at {position} of {size} bytes extends beyond its segment"
            ));
        }
        Ok((kind, size))
    }

    /// Visits the records of an intact batch, excluding its seal.
    ///
    /// # Errors
    /// An error from `visit`, or the segment has been deleted in the meantime.
    pub fn records<E: From<Error>>(
        &mut self,
        batch: &Batch,
        mut visit: impl FnMut(RecordKind, u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut position = batch.seal.start;
        while position < batch.seal_position {
            let (kind, size) = self.record_size(position).map_err(reread_error)?;
            visit(kind, position, self.window.bytes(position, size).map_err(reread_error)?)?;
            position += size as u64;
        }
        Ok(())
    }

    /// Reads the record at `position`, which must have the given size.
    ///
    /// # Errors
    /// A description of why no such record is there.
    pub fn record_at(&mut self, position: u64, size: usize) -> Result<(RecordKind, &[u8]), String> {
        self.window.fill(position, size.max(8))?;
        let (kind, found) = self.record_size(position)?;
        if found != size {
            return Err(format!("the record at {position} has {found} bytes"));
        }
        Ok((kind, self.window.bytes(position, size)?))
    }

    /// Returns the CRC-32 of the readable bytes of a range.
    pub fn crc_of_range(&mut self, from: u64, to: u64) -> u32 {
        crc_of_range(&mut self.window, from, to)
    }

    /// Whether `position` is below the current first segment.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn is_deleted(&mut self, position: u64) -> Result<bool, Error> {
        // A previously listed segment may have been deleted since.
        let path = self.window.log.path_of(position);
        if path.is_none_or(|path| !path.exists()) {
            self.window.log.refresh()?;
        }
        Ok(self.window.log.min().is_none_or(|min| position < min))
    }

    /// Extends `reason` with the first corrupt message of the batch, if one can be identified.
    fn explain(&mut self, start: u64, reason: String) -> String {
        let mut position = start;
        while let Ok((kind, size)) = self.record_size(position) {
            if kind == RecordKind::Seal {
                break;
            }
            let Ok(bytes) = self.window.bytes(position, size) else {
                break;
            };
            if kind == RecordKind::Message {
                let record = protocol::message::record::RecordView::decode(bytes);
                if let Err(error) = record.and_then(|record| record.check_body()) {
                    return format!("{reason}; the message at {position}: {error}");
                }
            }
            position += size as u64;
        }
        reason
    }

    /// Searches `from..to` for the first valid seal of this log. Returns the seal with its position, and the position
    /// after the last non-zero byte scanned.
    fn find_seal(&mut self, from: u64, to: u64) -> (Option<(Seal, u64)>, u64) {
        let (mut position, mut last_used) = (from, from);
        loop {
            if !self.window.log.has(position) {
                match self.window.log.first_from(position) {
                    Some(base) => position = base,
                    None => return (None, last_used),
                }
            }
            let segment_end = self.window.log.end_of(position);
            if position >= to {
                return (None, last_used);
            }
            let written = self.window.log.data_from(position);
            if written > position {
                // Skip unwritten space, which cannot contain a seal.
                position = written;
                continue;
            }
            if self.window.fill(position, WINDOW_SIZE).is_err() {
                position = (position - position % SECTOR_SIZE + SECTOR_SIZE).min(segment_end);
                continue;
            }
            if let Some(last) = last_not_zero(self.window.content()) {
                let content = self.window.content();
                let used = content.get(..(last + SEAL_SIZE).min(content.len())).unwrap_or_default();
                let seals = || seals_in(used, position, self.store_id, self.shard);
                if let Some((at, seal)) = seals().find(|(at, seal)| seal.position() == Some(*at)) {
                    return (Some((seal, at)), last_used);
                }
                // A recycled segment is full of its old content, which is not a torn write.
                if !seals().any(|(at, seal)| seal.position() < Some(at)) {
                    last_used = position + last as u64 + 1;
                }
            }
            let read = self.window.content().len();
            // Windows overlap by one byte less than a seal, so that none is missed at a boundary.
            position = match read {
                0..SEAL_SIZE => segment_end,
                _ if position + read as u64 >= segment_end => segment_end,
                _ => position + (read - (SEAL_SIZE - 1)) as u64,
            };
        }
    }
}

fn reread_error<E: From<Error>>(reason: String) -> E {
    let source = io::Error::other(reason);
    E::from(Error::Io {
        action: "reread",
        path: "the log".into(),
        source,
    })
}

/// Describes why the batch at `start` is invalid. Its scan stopped at `position`.
fn describe(invalid: &InvalidBatch, start: u64, position: u64, offsets: OffsetForm) -> String {
    match invalid {
        InvalidBatch::WrongOffset(own) => {
            let claimed = own.map_or("missing".to_owned(), |own| {
                format!("{} of shard {}", offsets.position(own), offsets.shard(own))
            });
            format!("the record at {position} has the wrong physical offset: {claimed}")
        }
        InvalidBatch::CorruptSeal | InvalidBatch::OtherLog(_) | InvalidBatch::MisplacedSeal(_) => {
            format!("the seal at {position} is corrupt")
        }
        InvalidBatch::OtherBatch { seal, records } => format!(
            "a batch of {records} records starts at {start}, but its seal covers {} records starting at {}",
            seal.records, seal.start
        ),
        InvalidBatch::Unlinked(_) => format!("the batch at {start} does not link to the previous seal"),
        InvalidBatch::WrongChecksum(_) => format!("checksum mismatch in the batch at {start}"),
    }
}
