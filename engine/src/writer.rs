//! The writer of a shard's log: many appends, one write, one sync.
//!
//! The first append after a pause wakes the writer, which runs after the tasks that were ready in that turn of the event loop:
//! what they all append is one batch, without a timer. While a batch is on its way to the disk, the next one gathers. One
//! commit is in flight at a time: two cost more than one larger.
//!
//! Async flush: write, commit; the flusher syncs in the background, once an interval or after [`SYNC_SIZE`], and only when there is
//! something to sync. Sync flush: write, sync, commit. Where the log is written directly (see [`crate::log::log_writer`]) a write is a
//! sync as well, in both modes.
//!
//! A failed write is repeated from memory until it succeeds, and appends are refused meanwhile. A failed sync is never repeated: it
//! fences the shard, see [`FenceReason`]. A direct write that the device fails counts as a failed sync.

pub(crate) mod append;
pub(crate) mod copied_log;
pub(crate) mod pace;
pub(crate) mod preallocation;
pub(crate) mod writeback;
pub(crate) mod zeros_ahead;

use crate::error::FenceReason;
use crate::inner::{Inner, add};
use crate::log::health::{Activity, Backoff, is_device_error, is_out_of_resources, is_out_of_space};
use crate::log::segmented_log::Segment;
use crate::log::staging::{Batch, LogPart};
use crate::options::FlushMode;
use crate::planted::{self, Bug};
use bytes::Bytes;
use runtime::sync::race;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

/// Bytes after which the flusher does not wait for its interval to end: a start after a kill writes again what was not synced.
const SYNC_SIZE: u64 = 64 << 20;

/// Writes what is appended until the shard closes or is fenced.
pub(crate) async fn run_writer(inner: Rc<Inner>) {
    loop {
        inner.wakes.writer_woken.set(false);
        let batches = inner.staging.borrow_mut().take(inner.marks());
        if let Some(reason) = inner.fenced() {
            return inner.fail(batches, &reason);
        }
        if batches.is_empty() {
            if inner.closing.get() {
                return;
            }
            inner.wakes.writer.notified().await;
            continue;
        }
        if let Err(reason) = inner.write_and_commit(batches).await {
            // What was appended meanwhile fails as well, in order.
            let rest = inner.staging.borrow_mut().take(inner.marks());
            return inner.fail(rest, &reason);
        }
    }
}

/// Makes what is written durable in the background, one interval after it came.
pub(crate) async fn run_flusher(inner: Rc<Inner>) {
    while !inner.stopping() {
        if inner.positions.synced.get() == inner.positions.written.get() {
            race(inner.wakes.flusher.notified(), inner.stopped()).await;
            continue;
        }
        let due = race(
            runtime::sleep(inner.options().flush_interval),
            inner.wakes.much_unsynced.notified(),
        );
        race(due, inner.stopped()).await;
        if inner.sync_to(inner.positions.written.get()).await.is_err() {
            return;
        }
    }
}

impl Inner {
    async fn write_and_commit(&self, mut batches: VecDeque<Batch>) -> Result<(), FenceReason> {
        while !batches.is_empty() {
            let later = batches.split_off(self.log_writer.batches_at_once(&batches));
            if let Err(reason) = self.write_and_sync(&batches).await {
                self.fail(batches.into_iter().chain(later), &reason);
                return Err(reason);
            }
            while let Some(batch) = batches.pop_front() {
                if let Err(reason) = self.commit(batch) {
                    self.fail(batches.into_iter().chain(later), &reason);
                    return Err(reason);
                }
            }
            self.after_commit();
            batches = later;
        }
        Ok(())
    }

    async fn write_and_sync(&self, batches: &VecDeque<Batch>) -> Result<(), FenceReason> {
        let parts: Vec<LogPart> = batches.iter().map(Batch::part).collect();
        self.write(&parts).await?;
        let written = self.positions.written.get();
        let in_sync_mode = self.options().flush == FlushMode::Sync;
        if in_sync_mode {
            for batch in batches {
                (self.hooks.on_written)(batch.id);
            }
        }
        // The consume queues forget a topic for ever, so its deletion must be there after any crash.
        if (in_sync_mode && !planted::is(Bug::AckBeforeSync)) || batches.iter().any(|batch| !batch.deletions.is_empty())
        {
            self.sync_to(written).await?;
        }
        self.check_fence()
    }

    /// Parts that follow each other, those of one segment together: where they begin, where the next one does, their bytes.
    fn by_segment(&self, parts: &[LogPart]) -> Vec<(u64, u64, Vec<Bytes>)> {
        let same_segment =
            |one: &LogPart, other: &LogPart| self.log.base_of(one.start) == self.log.base_of(other.start);
        let runs = parts.chunk_by(same_segment);
        runs.filter_map(|run| {
            let (first, last) = (run.first()?, run.last()?);
            let bytes = run.iter().map(|part| part.bytes.clone()).collect();
            Some((first.start, last.end, bytes))
        })
        .collect()
    }

    /// Writes parts that follow each other.
    async fn write(&self, parts: &[LogPart]) -> Result<(), FenceReason> {
        let behind = self.positions.written.get() - self.positions.synced.get();
        if behind > self.options().unsynced_bytes_max {
            // A start after a crash counts on the bound.
            self.sync_to(self.positions.written.get()).await?;
        }
        if self.options().flush == FlushMode::Async && !self.log_writer.is_direct() {
            self.keep_pace().await;
        }
        self.await_allocation().await;
        for (start, end, together) in self.by_segment(parts) {
            self.check_fence()?;
            self.write_parts(start, together).await?;
            self.positions.written.set(end);
            if self.log_writer.is_direct() {
                self.advance_synced(end);
                add(&self.counters.syncs, 1);
                if self.zeros_ahead.wanted(end) {
                    self.wakes.zeros.notify_one();
                }
            }
        }
        self.wakes.writeback.notify_one();
        self.wakes.flusher.notify_one();
        if self.positions.written.get() - self.positions.synced.get() >= SYNC_SIZE {
            self.wakes.much_unsynced.notify_one();
        }
        Ok(())
    }

    async fn write_parts(&self, position: u64, parts: Vec<Bytes>) -> Result<(), FenceReason> {
        let Some(segment) = self.log.get(position) else {
            let path = self.log.directory().to_owned();
            return Err(self.fence_with("find the segment of a batch in", path, &"it is gone"));
        };
        let mut backoff = Backoff::default();
        loop {
            let Err((error, may_retry)) = self.try_write(&segment, position, parts.clone()).await else {
                if self.write_refusal.take().is_some() {
                    self.note_success(Activity::Write);
                }
                return Ok(());
            };
            if !may_retry && self.log_writer.is_direct() && planted::is(Bug::AckAfterFailedSync) {
                return Ok(());
            }
            if !may_retry || self.stopping() {
                return Err(self.fence_with("write to", segment.path().to_owned(), &error));
            }
            runtime::mark!("log write retried");
            self.note_failure(Activity::Write, &format_args!("{}: {error}", segment.path().display()));
            let refusal = self.refusal_for(&error).await;
            self.write_refusal.replace(Some(refusal));
            self.wakes.retention.notify_one();
            race(runtime::sleep(backoff.next_pause()), self.stopped()).await;
        }
    }

    /// Returns the error together with whether the write may be repeated.
    async fn try_write(&self, segment: &Segment, position: u64, parts: Vec<Bytes>) -> Result<(), (io::Error, bool)> {
        if let Err(error) = segment.open_for_writing().await {
            let may_retry = error.kind() != io::ErrorKind::NotFound;
            return Err((error, may_retry));
        }
        let _turn = self.wakes.write_turn.acquire().await;
        self.log_writer.write(segment, position, parts).await.map_err(|error| {
            let may_retry = is_out_of_space(&error)
                || is_out_of_resources(&error)
                || (is_device_error(&error) && !self.log_writer.is_direct());
            (error, may_retry)
        })
    }

    /// Makes everything up to `target`, which is written, durable. One at a time; who comes meanwhile is served by the next.
    pub(crate) async fn sync_to(&self, target: u64) -> Result<(), FenceReason> {
        let _turn = self.wakes.sync_turn.acquire().await;
        if self.positions.synced.get() >= target {
            return Ok(());
        }
        self.check_fence()?;
        let written = self.positions.written.get();
        let mut position = self.positions.synced.get();
        while position < written {
            let end = self.log.end_of(position).min(written);
            if let Some(segment) = self.log.get(position) {
                let synced = segment.sync().await;
                add(&self.counters.syncs, 1);
                if let Err(error) = synced
                    && !planted::is(Bug::AckAfterFailedSync)
                {
                    return Err(self.fence_with("sync", segment.path().to_owned(), &error));
                }
            }
            position = end;
            self.advance_synced(position);
        }
        Ok(())
    }

    fn advance_synced(&self, synced: u64) {
        let before = self.positions.synced.replace(synced);
        assert!(
            before <= synced,
            "shard {}: the synced position moves back from {before} to {synced}",
            self.id
        );
        self.check_positions();
        if self.log.end_of(before) <= synced {
            self.log.unpin_below(synced);
        }
    }

    fn after_commit(&self) {
        self.wakes.commit.notify_waiters();
        self.checkpoint.used.set(true);
        let since_checkpoint = self.positions.confirmed.get() - self.checkpoint.taken_at.get();
        let wanted = since_checkpoint >= self.options().checkpoint_bytes || !self.checkpoint.dirty.replace(true);
        let keys_want = self.keys.as_ref().is_some_and(crate::key_index::KeyIndex::wants_write);
        if wanted || self.queues.wants_write() || keys_want {
            self.wakes.upkeep.notify_one();
        }
    }
}
