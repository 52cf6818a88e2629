//! Reads the messages of a queue.
//!
//! The newest records come from the tail cache, as slices of the bytes that were written. Older ones are read from the
//! page cache or the disk and are verified first: by the checksum in their entry ([`exact`]), or else by the seal of
//! their batch ([`crate::reader::cold`]).

mod batches;
pub(crate) mod cold;
mod coverage;
mod exact;
mod gathering;
mod iteration_budget;
mod lookup;
mod ranges;
mod read_ahead;
mod scrub;
pub(crate) mod scrubber;

use crate::QueueSlot;
use crate::consume_queue::StoredEntry;
use crate::error::ReadError;
use crate::indexes::{ENTRIES_MAX, Indexes};
use crate::log::CommitLog;
use crate::options::TransferLimit;
use crate::page_cache::PageCache;
use crate::position::Position;
use crate::read::{ReadRequest, ReadResult, ReadStatus, ReserveRecords};
use crate::signals::CheckpointSignal;
use crate::stats::ShardStats;
use crate::stats::add;
use bytes::Bytes;
use cold::Block;
use cold::size::Rereads;
use coverage::Coverage;
use exact::Wanted;
use gathering::{Gathering, Limits};
use iteration_budget::IterationBudget;
use protocol::message::record::RecordView;
use protocol::model::QueueOffset;
use ranges::Route;
use runtime::sync::{Notify, Semaphore};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::slice;
use std::time::Duration;

/// A read from memory looks up only this many entries at first, because a read of a backlog uses none of them.
const HOT_PROBE: usize = 4;
/// The most reads of a shard that inspect the properties of records at the same time. Each reserves memory for records
/// that it will mostly reject, and keeps it while it waits for the disk. Further ones wait without a reservation.
const SCANS_MAX: usize = 8;
/// A read that takes longer no longer counts, so that a slow disk does not stop the reads of cached records.
const SCAN_PERMIT_TIME: Duration = Duration::from_millis(10);

/// Serves all reads of a shard, and owns the block cache.
pub(crate) struct Reader {
    /// The transfer limits for records considered in memory and for all other records. They can change while the shard
    /// is open.
    limits: Cell<(TransferLimit, TransferLimit)>,
    /// The block cache.
    cold: RefCell<PageCache<Block>>,
    /// The blocks that are being read into the block cache or the page cache.
    reading: RefCell<BTreeSet<Position>>,
    /// Notified when a block read completes.
    block_read: Notify,
    /// When a damaged batch was last logged.
    damage_logged_at: Cell<Option<runtime::Instant>>,
    rereads: Rereads,
    coverage: RefCell<Coverage>,
    budget: IterationBudget,
    /// The number of bytes that a lookup reads before it knows the size of its record.
    lookup_size: Cell<usize>,
    /// Bounds the memory of the lookups that are reading a large record.
    large_lookups: Semaphore,
    /// See [`SCANS_MAX`].
    scans: Semaphore,
    /// The buffer for the entries of a read from memory.
    hot_entries: RefCell<Vec<StoredEntry>>,
    /// Messages served from the tail cache.
    read_hot: Cell<u64>,
    /// Messages served from the block cache or the disk.
    read_cold: Cell<u64>,
    checkpoint_signal: Rc<CheckpointSignal>,
    indexes: Rc<Indexes>,
    log: Rc<CommitLog>,
    this: Weak<Reader>,
}

/// Whether a read can take more records.
#[derive(PartialEq, Eq)]
enum Step {
    More,
    Full,
    /// The message's segment was deleted after its entry was read.
    Removed,
}

impl Reader {
    pub(crate) fn new(log: Rc<CommitLog>, indexes: Rc<Indexes>, checkpoint_signal: Rc<CheckpointSignal>) -> Rc<Reader> {
        let options = log.options();
        Rc::new_cyclic(|this| Reader {
            limits: Cell::new((options.limit_in_memory, options.limit_on_disk)),
            cold: RefCell::new(PageCache::new(options.cold_cache_bytes)),
            reading: RefCell::default(),
            block_read: Notify::new(),
            damage_logged_at: Cell::default(),
            rereads: Rereads::default(),
            coverage: RefCell::default(),
            budget: IterationBudget::new(),
            lookup_size: Cell::default(),
            large_lookups: Semaphore::new(exact::LARGE_LOOKUP_BYTES),
            scans: Semaphore::new(SCANS_MAX),
            hot_entries: RefCell::default(),
            read_hot: Cell::default(),
            read_cold: Cell::default(),
            checkpoint_signal,
            indexes,
            log: Rc::clone(&log),
            this: Weak::clone(this),
        })
    }

    /// A handle for reads that outlive the request that starts them.
    fn shared(&self) -> Rc<Reader> {
        self.this.upgrade().expect("a reader is only reached through its Rc")
    }

    pub(crate) fn set_limits(&self, in_memory: TransferLimit, on_disk: TransferLimit) {
        self.limits.set((in_memory, on_disk));
    }

    pub(crate) fn limit_in_memory(&self) -> TransferLimit {
        self.limits.get().0
    }

    /// The number of messages served since the shard was opened.
    pub(crate) fn messages_read(&self) -> u64 {
        self.read_hot.get() + self.read_cold.get()
    }

    /// The size of the block cache's contents.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cold.borrow().bytes()
    }

    /// Evicts about `bytes` from the block cache, and then from the tail cache. Each keeps an eighth of its configured
    /// size, without which replication and consumers that keep up would read from the disk.
    pub(crate) fn shrink_caches(&self, bytes: usize) {
        let (options, cold, tail) = (self.log.options(), self.cached_bytes(), self.log.tail().bytes());
        self.cold
            .borrow_mut()
            .evict_to(cold.saturating_sub(bytes).max(options.cold_cache_bytes / 8));
        let rest = bytes.saturating_sub(cold - self.cached_bytes());
        self.log
            .tail_mut()
            .shrink_to(tail.saturating_sub(rest).max(options.tail_cache_bytes / 8));
    }

    /// Evicts the cached blocks that start below `position`.
    pub(crate) fn evict_below(&self, position: Position) {
        self.cold.borrow_mut().remove_where(|start| start < position.get());
    }

    /// Fills in the reader's fields of `stats`.
    pub(crate) fn fill_stats(&self, stats: &mut ShardStats) {
        stats.read_hot = self.read_hot.get();
        stats.read_cold = self.read_cold.get();
        stats.cold_cache_bytes = self.cached_bytes();
    }

    /// Serves a read from memory, or returns `None`.
    pub(crate) fn read_hot(&self, request: &ReadRequest) -> Option<ReadResult> {
        let mut gathering = match self.begin_read(request) {
            Ok(gathering) => gathering,
            Err(ended) => return Some(ended),
        };
        let mut entries = self.hot_entries.borrow_mut();
        let mut inspected = 0;
        let is_complete = 'entries: loop {
            let (from, wanted) = (gathering.result.next, gathering.entries_wanted());
            if inspected >= ENTRIES_MAX || wanted == 0 {
                break true;
            }
            let wanted = wanted.min(if inspected == 0 {
                HOT_PROBE
            } else {
                ENTRIES_MAX - inspected
            });
            entries.clear();
            if self
                .indexes
                .queues()
                .entries_hot(request.queue, from, wanted, &mut entries)
                == 0
            {
                runtime::mark!("read that waits for the disk");
                break false;
            }
            inspected += entries.len();
            for entry in entries.iter() {
                if !request.wants(entry.tag_hash) {
                    gathering.skip();
                } else if gathering.is_full(entry) {
                    break 'entries true;
                } else if !self.offer_from_tail(request, &mut gathering, entry) {
                    break 'entries false;
                }
            }
        };
        // Return the cached messages immediately, and leave the rest to a read that may wait for the disk.
        (is_complete || gathering.result.count > 0).then(|| self.finish(gathering))
    }

    #[runtime::boxed(?Send)]
    pub(crate) async fn read(
        &self,
        request: &ReadRequest,
        reserve: &mut ReserveRecords<'_>,
    ) -> Result<ReadResult, ReadError> {
        if !request.reads_properties() {
            return self.read_entries(request, reserve).await;
        }
        let permit = self.scans.acquire().await;
        let mut read = Box::pin(self.read_entries(request, reserve));
        if let Ok(result) = runtime::timeout(SCAN_PERMIT_TIME, &mut read).await {
            return result;
        }
        drop(permit);
        read.await
    }

    async fn read_entries(
        &self,
        request: &ReadRequest,
        reserve: &mut ReserveRecords<'_>,
    ) -> Result<ReadResult, ReadError> {
        let mut gathering = match self.begin_read(request) {
            Ok(gathering) => gathering,
            Err(ended) => return Ok(ended),
        };
        let mut inspected = 0;
        while inspected < ENTRIES_MAX && gathering.entries_wanted() > 0 {
            let from = gathering.result.next;
            let step = match self
                .indexes
                .stored_entries(request.queue, from, gathering.entries_to_plan(inspected))
                .await
            {
                Ok(entries) if entries.is_empty() => return Ok(self.vanished(request, gathering)),
                Ok(entries) => self.gather(request, &mut gathering, &entries, reserve).await,
                Err(error) => Err(error),
            };
            match step {
                Ok(Step::More) => inspected += gathering.result.next.count_from(from),
                Ok(Step::Full) => break,
                // Return the messages found so far. The next read starts at the problem and reports it.
                Ok(Step::Removed) | Err(_) if gathering.result.count > 0 => break,
                Ok(Step::Removed) => return Ok(self.result_after_removal(request.queue, gathering.result.next).await),
                Err(error) => return Err(error),
            }
        }
        Ok(self.finish(gathering))
    }

    fn finish(&self, gathering: Gathering) -> ReadResult {
        gathering.finish(self.log.confirmed())
    }

    /// Adds the records of the leading entries to the result: at least one, and up to as many as a single I/O
    /// submission can read.
    async fn gather(
        &self,
        request: &ReadRequest,
        gathering: &mut Gathering,
        entries: &[StoredEntry],
        reserve: &mut ReserveRecords<'_>,
    ) -> Result<Step, ReadError> {
        let mut candidates = entries;
        let (planned, old) = loop {
            let (planned, (count, size), old) = self.plan(request, gathering, candidates);
            if size == gathering.result.size || reserve(size, count) {
                break (planned, old);
            }
            runtime::mark!("read shrunk for memory");
            candidates = &entries[..planned / 2];
        };
        if planned == 0 {
            return Ok(Step::Full);
        }
        let mut exact = self.read_exactly(old, Route::Cheapest).await;
        let (mut rest, size_before) = (&entries[..planned], gathering.result.size);
        while let Some(entry) = rest.first() {
            let mut taken = &rest[..1];
            // A filter decides about each record.
            let candidates = if request.filter.is_some() { taken } else { rest };
            if !request.wants(entry.tag_hash) {
                gathering.skip();
            } else if let Some((count, within)) = exact.verified(candidates) {
                taken = &rest[..count];
                add(&self.read_cold, count as u64);
                gathering.offer(request, taken, exact.bytes(), within);
            } else if !self.offer_from_tail(request, gathering, entry) {
                let queue_offset = gathering.result.next;
                let read = self.read_with_batch(entry, request.queue, queue_offset).await;
                let Some((buffer, within)) = read.map_err(|error| with_next(error, queue_offset))? else {
                    return Ok(Step::Removed);
                };
                add(&self.read_cold, 1);
                gathering.offer(request, taken, &buffer, within);
            }
            rest = &rest[taken.len()..];
        }
        // Only the result stays reserved, and not the records that the filter has rejected.
        if request.filter.is_some() && gathering.result.size - size_before < exact.bytes().len() / 4 * 3 {
            gathering.release(exact.bytes());
        }
        Ok(Step::More)
    }

    /// Plans a read within one segment. Returns the number of entries that fit into the result, its count and size with
    /// them, and the ranges of those records that are older than the tail cache and must be read.
    fn plan(
        &self,
        request: &ReadRequest,
        gathering: &Gathering,
        entries: &[StoredEntry],
    ) -> (usize, (usize, usize), Wanted) {
        let tail_start = self.log.tail().start().unwrap_or(Position::MAX);
        let mut old = self.wanted(entries.len());
        let (mut count, mut size) = (gathering.result.count, gathering.result.size);
        let Some(first) = entries.iter().position(|entry| request.wants(entry.tag_hash)) else {
            return (entries.len(), (count, size), old);
        };
        let (segment_end, count_max) = (
            self.log.end_of(entries[first].position),
            count + gathering.entries_wanted(),
        );
        let (mut rest, mut previous) = (&entries[first..], Position::ZERO);
        while let [entry, after @ ..] = rest
            && count < count_max
        {
            if request.wants(entry.tag_hash) {
                // Entries are out of order if a corrupt range has held the deletion of their topic.
                if gathering.would_be_full((count, size), entry) || !(previous..segment_end).contains(&entry.position) {
                    break;
                }
                previous = entry.position;
                (count, size) = (count + 1, size + entry.record_size as usize);
                if entry.position < tail_start {
                    old.add(entry);
                }
            }
            rest = after;
        }
        (entries.len() - rest.len(), (count, size), old)
    }

    /// Returns false if the record is not in the tail cache.
    fn offer_from_tail(&self, request: &ReadRequest, gathering: &mut Gathering, entry: &StoredEntry) -> bool {
        let tail = self.log.tail();
        let Some((batch, within)) = tail.find(entry.position, entry.record_size as usize) else {
            return false;
        };
        add(&self.read_hot, 1);
        gathering.offer(request, slice::from_ref(entry), batch, within);
        true
    }

    /// Reads a record and verifies its batch. Returns a buffer and the record's range in it, or `None` if the record
    /// was deleted.
    async fn read_with_batch(
        &self,
        entry: &StoredEntry,
        queue: QueueSlot,
        queue_offset: QueueOffset,
    ) -> Result<Option<(Bytes, std::ops::Range<usize>)>, ReadError> {
        let checked = self.checked_on_disk(entry.position, entry.record_size as usize).await;
        if let Err(ReadError::Damaged { .. }) = checked {
            let mut wanted = self.wanted(1);
            wanted.add(entry);
            let mut alone = self.read_exactly(wanted, Route::Exact).await;
            if let Some((_count, within)) = alone.verified(&[*entry]) {
                return Ok(Some((alone.bytes().clone(), within)));
            }
        }
        let Some((buffer, within)) = checked? else {
            return Ok(None);
        };
        // Without its name, the record would look misplaced.
        if self.indexes.queues().is_released(queue) {
            return Ok(None);
        }
        let (topic, queue_id) = self.indexes.queues().name(queue);
        let is_expected = |view: &RecordView<'_>| {
            view.topic == &*topic && view.queue_id.get() == queue_id && view.queue_offset == queue_offset
        };
        self.check(entry.position, &buffer[within.clone()], is_expected)?;
        Ok(Some((buffer, within)))
    }

    /// Starts a read, or returns its final result if the offset is out of range.
    fn begin_read(&self, request: &ReadRequest) -> Result<Gathering, ReadResult> {
        let bounds = self.indexes.readable_bounds(request.queue);
        let (min, max, from) = (bounds.start, bounds.end, request.from);
        let none = |status, next| Err(ReadResult::none(status, next, min, max));
        if from > max && from <= self.indexes.queues().bounds(request.queue).end {
            // A consumer group read these messages before the restart that hid them. It waits instead of being reset.
            return none(ReadStatus::OffsetOverflowOne, from);
        }
        if max == QueueOffset::ZERO {
            return none(ReadStatus::NoMessageInQueue, QueueOffset::ZERO);
        }
        if from < min {
            return none(ReadStatus::OffsetTooSmall, min);
        }
        if from == max {
            return none(ReadStatus::OffsetOverflowOne, from);
        }
        if from > max {
            return none(ReadStatus::OffsetOverflowBadly, max);
        }
        let (in_memory, on_disk) = self.limits.get();
        let in_memory_from = self
            .log
            .confirmed()
            .saturating_sub(self.log.options().in_memory_distance);
        Ok(Gathering::new(
            request,
            bounds,
            Limits {
                in_memory,
                on_disk,
                in_memory_from,
            },
        ))
    }

    /// Waits for the segment deletion to finish, then returns a result with the next offset. Until then, the queue's
    /// bounds still include the deleted message, and a consumer of a compacted topic would also skip the message's
    /// relocated copy.
    async fn result_after_removal(&self, queue: QueueSlot, removed: QueueOffset) -> ReadResult {
        drop(self.log.lock_checkpoints().await);
        let bounds = self.indexes.readable_bounds(queue);
        let next = bounds.start.max(removed + 1);
        ReadResult::none(ReadStatus::MessageWasRemoving, next, bounds.start, bounds.end)
    }

    /// The result for a message that was within the queue's bounds but has no entry.
    fn vanished(&self, request: &ReadRequest, gathering: Gathering) -> ReadResult {
        if gathering.result.count > 0 {
            return self.finish(gathering);
        }
        let bounds = self.indexes.queues().bounds(request.queue);
        let (status, next) = if request.from < bounds.start {
            (ReadStatus::OffsetTooSmall, bounds.start)
        } else {
            (ReadStatus::OffsetFoundNull, request.from)
        };
        ReadResult::none(status, next, bounds.start, bounds.end)
    }

    /// Checks that a record from a verified batch is the expected one.
    fn check(
        &self,
        position: Position,
        bytes: &[u8],
        is_expected: impl FnOnce(&RecordView<'_>) -> bool,
    ) -> Result<(), ReadError> {
        let physical_offset = self.log.physical(position);
        let damaged = |reason: String| ReadError::Damaged {
            physical_offset,
            reason,
            next: None,
        };
        let view = RecordView::decode(bytes).map_err(|error| damaged(error.to_string()))?;
        if view.size() != bytes.len() || view.physical_offset != physical_offset {
            return Err(damaged("another record is stored there".to_owned()));
        }
        if is_expected(&view) {
            Ok(())
        } else {
            Err(damaged(format!(
                "it is message {} of queue {} of topic {}",
                view.queue_offset, view.queue_id, view.topic
            )))
        }
    }
}

fn with_next(error: ReadError, queue_offset: QueueOffset) -> ReadError {
    match error {
        ReadError::Damaged {
            physical_offset,
            reason,
            ..
        } => ReadError::Damaged {
            physical_offset,
            reason,
            next: Some(queue_offset + 1),
        },
        other => other,
    }
}
