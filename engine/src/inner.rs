//! Everything that one shard is made of. Its parts are used by one core only; no borrow of a cell outlives a call, and none
//! is held while a hook runs.
//!
//! Positions of a log and their order: min <= checkpoint <= synced <= written <= end, and confirmed <= written. In sync flush mode
//! confirmed <= synced as well.

use crate::checkpoint::CheckpointState;
use crate::checkpointer::ages::Ages;
use crate::consume_queue::{ConsumeQueues, StoredEntry};
use crate::error::{AppendError, FenceReason};
use crate::indexes::readable::Hidden;
use crate::key_index::KeyIndex;
use crate::log::health::Health;
use crate::log::log_writer::LogWriter;
use crate::log::segmented_log::SegmentedLog;
use crate::log::staging::{Batch, Marks, Staging};
use crate::log::tail_cache::TailCache;
use crate::message::{Arrival, Commit, Hooks};
use crate::options::{FlushMode, Retention, StoreOptions, TransferLimit};
use crate::page_cache::PageCache;
use crate::planted::{self, Bug};
use crate::reader::cold::Block;
use crate::reader::cold::size::Rereads;
use crate::reserve::Reserve;
use crate::retention::watermarks::Watermarks;
use crate::role::{Epochs, Role};
use crate::store::StoreLayout;
use crate::writer::pace::Pace;
use crate::writer::zeros_ahead::ZerosAhead;
use protocol::model::{PhysicalOffset, ShardId};
use runtime::JoinHandle;
use runtime::sync::{Notify, Semaphore};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(crate) struct Inner {
    pub(crate) id: ShardId,
    pub(crate) hooks: Hooks,
    /// When old segments go; may change while the shard is open.
    pub(crate) retention: RefCell<Retention>,
    /// Limits of reads of what counts as in memory and of the rest; may change while the shard is open.
    pub(crate) limits: Cell<(TransferLimit, TransferLimit)>,
    pub(crate) log: SegmentedLog,
    pub(crate) log_writer: LogWriter,
    pub(crate) zeros_ahead: ZerosAhead,
    pub(crate) staging: RefCell<Staging>,
    pub(crate) tail: RefCell<TailCache>,
    pub(crate) cold: RefCell<PageCache<Block>>,
    pub(crate) rereads: Rereads,
    pub(crate) coverage: RefCell<crate::reader::coverage::Coverage>,
    pub(crate) pace: Pace,
    /// Blocks that are being read into `cold`.
    pub(crate) reading: RefCell<Vec<u64>>,
    pub(crate) queues: ConsumeQueues,
    pub(crate) keys: Option<KeyIndex>,
    /// By slot: the next queue offset to give out; [`OFFSET_UNKNOWN`] until it is needed.
    pub(crate) next_offsets: RefCell<Vec<i64>>,
    pub(crate) positions: Positions,
    /// What readers do not see yet.
    pub(crate) hidden: RefCell<Hidden>,
    /// CRC of the seal that ends at the confirm offset.
    pub(crate) confirmed_crc: Cell<u32>,
    /// Judges how old segments are.
    pub(crate) ages: RefCell<Ages>,
    /// The last batch that has been committed.
    pub(crate) committed_batch: Cell<u64>,
    /// Positions where batches begin, with the CRC of the seal before: where a walk can start.
    pub(crate) boundaries: RefCell<VecDeque<(u64, u32)>>,
    pub(crate) checkpoint: CheckpointState,
    pub(crate) fence: RefCell<Option<FenceReason>>,
    /// Why appends are refused for now; goes by itself.
    pub(crate) refusal: RefCell<Option<AppendError>>,
    /// Why the next segment could not be made; goes by itself.
    pub(crate) no_segment: RefCell<Option<AppendError>>,
    /// Why appends are refused while a write is being retried.
    pub(crate) write_refusal: RefCell<Option<AppendError>>,
    pub(crate) health: Health,
    /// Files below the log's start may still exist.
    pub(crate) deletion_unfinished: Cell<bool>,
    /// For a full disk.
    pub(crate) reserve: Reserve,
    pub(crate) watermarks: Watermarks,
    pub(crate) closing: Cell<bool>,
    /// What the log takes now.
    pub(crate) role: Cell<Role>,
    /// Of what is committed.
    pub(crate) epochs: RefCell<Epochs>,
    /// Of the last replicated batch, committed or not.
    pub(crate) copied_epoch: Cell<u32>,
    /// How far that log has been imported, as committed.
    pub(crate) source_position: Cell<Option<u64>>,
    /// The same, counting what is appended and not committed.
    pub(crate) imported_to: Cell<Option<u64>>,
    pub(crate) wakes: Wakes,
    pub(crate) counters: Counters,
    pub(crate) tasks: RefCell<Vec<JoinHandle<()>>>,
    /// The last to be dropped: with it goes the store's lock, and by then no write is under way.
    pub(crate) layout: StoreLayout,
}

pub(crate) const OFFSET_UNKNOWN: i64 = -1;
/// Bytes between two known batch boundaries.
pub(crate) const BOUNDARY_DISTANCE: u64 = 1 << 20;

/// See the head of this file.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    pub(crate) min: Cell<u64>,
    pub(crate) written: Cell<u64>,
    pub(crate) synced: Cell<u64>,
    pub(crate) confirmed: Cell<u64>,
    /// Up to here segments have their space.
    pub(crate) prepared: Cell<u64>,
    /// An append was refused because there was no space up to here.
    pub(crate) wanted: Cell<u64>,
    /// Up to here the kernel was asked to begin writing, and up to here it was seen to have written; see [`crate::writer::writeback`].
    pub(crate) writeback: Cell<u64>,
    pub(crate) taken: Cell<u64>,
}

/// What the tasks of a shard wait for.
#[derive(Debug)]
pub(crate) struct Wakes {
    /// Something was appended.
    pub(crate) writer: Notify,
    /// The writer has been woken and has not looked yet.
    pub(crate) writer_woken: Cell<bool>,
    /// A batch was committed or failed.
    pub(crate) commit: Notify,
    /// Something was written that is not durable.
    pub(crate) flusher: Notify,
    /// So much is not durable that the flusher's interval is too long.
    pub(crate) much_unsynced: Notify,
    /// Something was written that is to go to the disk.
    pub(crate) writeback: Notify,
    /// The tail cache has little room for more.
    pub(crate) tail_full: Notify,
    /// The caches have taken memory that is worth giving back.
    pub(crate) cached: Notify,
    /// A part of the log that is not new has been read.
    pub(crate) cold_read: Notify,
    /// The next segment is wanted.
    pub(crate) preparer: Notify,
    /// It is ready, or cannot be made.
    pub(crate) prepared: Notify,
    /// The log has come nearer to where nothing was written before.
    pub(crate) zeros: Notify,
    /// The disk has less room than before, or other rules hold.
    pub(crate) retention: Notify,
    /// Indexes or checkpoint want to be looked at.
    pub(crate) upkeep: Notify,
    /// The key index may have runs to merge.
    pub(crate) merger: Notify,
    /// The shard closes, or was fenced.
    pub(crate) stop: Notify,
    /// Held while the log is written, or space ahead of it: one write at a time.
    pub(crate) write_turn: Semaphore,
    /// Held while the log is synced: one sync at a time.
    pub(crate) sync_turn: Semaphore,
    /// Held while a checkpoint is taken or segments are deleted.
    pub(crate) checkpoint_turn: Semaphore,
    /// Held while corrupt runs of the key index are rebuilt.
    pub(crate) reindex_turn: Semaphore,
}

impl Default for Wakes {
    fn default() -> Self {
        Wakes {
            writer: Notify::new(),
            writer_woken: Cell::new(false),
            commit: Notify::new(),
            flusher: Notify::new(),
            much_unsynced: Notify::new(),
            writeback: Notify::new(),
            tail_full: Notify::new(),
            cached: Notify::new(),
            cold_read: Notify::new(),
            preparer: Notify::new(),
            prepared: Notify::new(),
            zeros: Notify::new(),
            retention: Notify::new(),
            upkeep: Notify::new(),
            merger: Notify::new(),
            stop: Notify::new(),
            write_turn: Semaphore::new(1),
            sync_turn: Semaphore::new(1),
            checkpoint_turn: Semaphore::new(1),
            reindex_turn: Semaphore::new(1),
        }
    }
}

/// See [`crate::ShardStats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) puts: Cell<u64>,
    pub(crate) put_bytes: Cell<u64>,
    pub(crate) put_refused: Cell<u64>,
    pub(crate) batches: Cell<u64>,
    pub(crate) syncs: Cell<u64>,
    pub(crate) commit_time_max: Cell<Duration>,
    pub(crate) commit_time_max_recent: Cell<Duration>,
    pub(crate) read_hot: Cell<u64>,
    pub(crate) read_cold: Cell<u64>,
}

pub(crate) fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get().wrapping_add(count));
}

impl Inner {
    pub(crate) fn retention(&self) -> Retention {
        self.retention.borrow().clone()
    }

    pub(crate) fn set_retention(&self, retention: Retention) {
        *self.retention.borrow_mut() = retention;
        self.wakes.retention.notify_one();
    }

    pub(crate) fn options(&self) -> &StoreOptions {
        self.layout.options()
    }

    pub(crate) fn marks(&self) -> Marks {
        Marks {
            epoch: self.epoch(),
            confirmed: self.positions.confirmed.get(),
            synced: self.positions.synced.get(),
        }
    }

    /// For whoever has moved a position: the order at the head of this file holds, or nothing that is decided by it can be trusted.
    pub(crate) fn check_positions(&self) {
        let positions = &self.positions;
        let (min, synced, written) = (positions.min.get(), positions.synced.get(), positions.written.get());
        let (confirmed, end) = (positions.confirmed.get(), self.end());
        let confirmed_max = match self.options().flush {
            FlushMode::Sync if !planted::is(Bug::AckBeforeSync) => synced,
            FlushMode::Sync | FlushMode::Async => written,
        };
        assert!(
            min <= synced && synced <= written && written <= end && min <= confirmed && confirmed <= confirmed_max,
            "shard {}: positions out of order: min {min}, synced {synced}, written {written}, confirmed {confirmed}, end {end}",
            self.id
        );
    }

    pub(crate) fn end(&self) -> u64 {
        self.staging.borrow().end()
    }

    pub(crate) fn physical(&self, position: u64) -> PhysicalOffset {
        self.layout.offset_form().offset(self.id, position)
    }

    /// Where in the shard's log a record of its lies.
    pub(crate) fn position(&self, physical_offset: PhysicalOffset) -> u64 {
        self.layout.offset_form().position(physical_offset)
    }

    /// Why the shard takes no more data, if so.
    pub(crate) fn fenced(&self) -> Option<FenceReason> {
        self.fence.borrow().clone()
    }

    pub(crate) fn check_fence(&self) -> Result<(), FenceReason> {
        self.fenced().map_or(Ok(()), Err)
    }

    /// Takes no more data from now on; the first reason stays. The writer fails what was appended and not committed.
    pub(crate) fn fence_with(&self, action: &'static str, path: PathBuf, answer: &dyn fmt::Display) -> FenceReason {
        let reason = FenceReason {
            action,
            path,
            answer: answer.to_string(),
        };
        if let Some(first) = self.fenced() {
            return first;
        }
        self.fence.replace(Some(reason.clone()));
        runtime::mark!("shard fenced");
        tracing::error!(shard = self.id.get(), %reason, "shard fenced");
        self.wakes.writer.notify_one();
        self.wakes.stop.notify_waiters();
        reason
    }

    /// Tells that these batches were not committed.
    pub(crate) fn fail(&self, batches: impl IntoIterator<Item = Batch>, reason: &FenceReason) {
        let error = AppendError::Fenced(reason.clone());
        for batch in batches {
            (self.hooks.on_commit)(&Commit {
                batch: batch.id,
                end: batch.end,
                result: Err(&error),
                arrivals: &[],
            });
        }
        self.wakes.commit.notify_waiters();
    }

    /// Makes the batch visible: its bytes, its entries, then the confirm offset; then tells the broker.
    pub(crate) fn commit(&self, mut batch: Batch) -> Result<(), FenceReason> {
        self.assert_is_next(&batch);
        if self.tail.borrow_mut().push(batch.start, batch.bytes.clone()) {
            self.wakes.tail_full.notify_one();
        }
        if self.tail.borrow().older_bytes() > crate::rest::TRICKLE {
            self.wakes.cached.notify_one();
        }
        if let Err(error) = self.index(&batch) {
            let reason = self.fence_with("index a batch in", self.queues_directory(), &error);
            self.fail([batch], &reason);
            return Err(reason);
        }
        self.positions.confirmed.set(batch.end);
        self.check_positions();
        self.confirmed_crc.set(batch.crc);
        self.committed_batch.set(batch.id.0);
        self.epochs.borrow_mut().note(batch.epoch, batch.start);
        if batch.source_position.is_some() {
            self.source_position.set(batch.source_position);
        }
        self.note_boundary(batch.start, batch.previous_crc);
        let took = batch.opened.elapsed();
        self.counters
            .commit_time_max
            .set(self.counters.commit_time_max.get().max(took));
        let recent = &self.counters.commit_time_max_recent;
        recent.set(recent.get().max(took));
        add(&self.counters.batches, 1);
        for record in std::mem::take(&mut batch.metadata) {
            (self.hooks.on_copied_metadata)(record);
        }
        (self.hooks.on_commit)(&Commit {
            batch: batch.id,
            end: batch.end,
            result: Ok(()),
            arrivals: &batch.arrivals,
        });
        self.staging.borrow_mut().recycle(std::mem::take(&mut batch.arrivals));
        Ok(())
    }

    fn assert_is_next(&self, batch: &Batch) {
        let (shard, confirmed) = (self.id, self.positions.confirmed.get());
        assert!(
            batch.start == confirmed && batch.start < batch.end,
            "shard {shard}: batch {}..{} is committed at {confirmed}",
            batch.start,
            batch.end
        );
        let last = self.epochs.borrow().0.last().map_or(0, |last| last.epoch);
        assert!(
            batch.epoch >= last,
            "shard {shard}: a batch of epoch {} is committed after one of epoch {last}",
            batch.epoch
        );
    }

    fn index(&self, batch: &Batch) -> Result<(), crate::IndexError> {
        for (begin, position) in &batch.begins {
            self.queues
                .begin_empty(&begin.topic, begin.queue_id, begin.queue_offset, *position)?;
        }
        let mut deletions = batch.deletions.iter();
        let mut deletion = deletions.next();
        for (at, arrival) in batch.arrivals.iter().enumerate() {
            while let Some((_, position, deleted)) = deletion.filter(|(after, _, _)| *after <= at) {
                self.queues.delete(deleted, *position);
                deletion = deletions.next();
            }
            self.index_arrival(batch, arrival)?;
        }
        for (_, position, deleted) in deletion.into_iter().chain(deletions) {
            self.queues.delete(deleted, *position);
        }
        Ok(())
    }

    fn index_arrival(&self, batch: &Batch, arrival: &Arrival) -> Result<(), crate::IndexError> {
        let entry = crate::Entry {
            position: self.position(arrival.physical_offset),
            record_size: arrival.size,
            tag_hash: arrival.tag_hash,
        };
        let start = usize::try_from(entry.position - batch.start).expect("a batch is in memory");
        let entry = StoredEntry::of_record(entry, &batch.bytes[start..][..arrival.size as usize]);
        match self.queues.append_stored(arrival.queue, arrival.queue_offset.0, entry) {
            // Messages before it went with the other log's older segments, or with damage there.
            Err(crate::IndexError::NotNext { expected, .. })
                if (self.follows() || self.imports()) && arrival.queue_offset.0 > expected =>
            {
                self.queues
                    .append_after_gap_stored(arrival.queue, arrival.queue_offset.0, entry)
            }
            Err(crate::IndexError::NotNext { expected, .. }) if self.follows() && arrival.queue_offset.0 < expected => {
                self.queues
                    .append_in_skipped_stored(arrival.queue, arrival.queue_offset.0, entry)
            }
            Err(crate::IndexError::NotNext { topic, queue_id, .. }) => {
                // Its topic was deleted after the handle was made; this is the first message of the topic's next life.
                self.queues.queue(&topic, queue_id)?;
                self.queues.append_stored(arrival.queue, arrival.queue_offset.0, entry)
            }
            appended => appended,
        }
    }

    pub(crate) fn queues_directory(&self) -> PathBuf {
        self.layout.shard_dir(self.id).join("consumequeue")
    }

    /// One in every MiB is enough: a walk that starts a little too early only reads a little more.
    fn note_boundary(&self, start: u64, previous_crc: u32) {
        let distance = BOUNDARY_DISTANCE.min(self.layout.segment_size() / 4);
        let mut boundaries = self.boundaries.borrow_mut();
        if boundaries.back().is_none_or(|(last, _)| start >= last + distance) {
            boundaries.push_back((start, previous_crc));
        }
    }

    /// The last known begin of a batch that is not above `position`, with the CRC of the seal before.
    pub(crate) fn boundary_below(&self, position: u64) -> Option<(u64, u32)> {
        let boundaries = self.boundaries.borrow();
        let after = boundaries.partition_point(|(start, _)| *start <= position);
        boundaries.get(after.checked_sub(1)?).copied()
    }

    /// Whether the tasks should end.
    pub(crate) fn stopping(&self) -> bool {
        self.closing.get() || self.fence.borrow().is_some()
    }

    /// Waits until the tasks should end.
    pub(crate) async fn stopped(&self) {
        loop {
            let woken = self.wakes.stop.notified();
            if self.stopping() {
                return;
            }
            woken.await;
        }
    }

    /// Starts a task of this shard; [`crate::Shard::close`] waits for its end.
    pub(crate) fn start_task<F: Future<Output = ()> + 'static>(self: &Rc<Self>, task: impl FnOnce(Rc<Inner>) -> F) {
        let handle = runtime::spawn(task(Rc::clone(self)));
        self.tasks.borrow_mut().push(handle);
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard")
            .field("id", &self.id)
            .field("positions", &self.positions)
            .finish_non_exhaustive()
    }
}
