//! Commits written batches in order, and waits for commits.

use crate::error::{AppendError, FenceReason};
use crate::key_index::KeyIndex;
use crate::log::staging::Batch;
use crate::message::{BatchId, Commit};
use crate::position::Position;
use crate::stats::add;
use crate::writer::Writer;

impl Writer {
    /// Publishes the batch's bytes, its index entries and the committed position, in that order, then notifies the
    /// broker.
    pub(super) fn commit(&self, mut batch: Batch) -> Result<(), FenceReason> {
        self.assert_is_next(&batch);
        self.log.cache_batch(batch.start, batch.bytes.clone());
        // The batch is already in the log. Continuing without its entries would hide its messages from consumers.
        if let Err(error) = self.indexes.index(&batch, self.role.get()) {
            let reason = self
                .log
                .fence_with("index a batch in", self.indexes.queues_directory(), &error);
            self.fail([batch], &reason);
            return Err(reason);
        }
        self.log.set_confirmed(batch.end, batch.crc);
        self.log.check_positions(self.end());
        self.committed_batch.set(batch.id.0);
        self.epochs.borrow_mut().note(batch.epoch, batch.start);
        if batch.source_position.is_some() {
            self.source_position.set(batch.source_position);
        }
        self.log.note_boundary(batch.start, batch.previous_crc);
        let took = batch.opened.elapsed();
        self.counters
            .commit_time_max
            .set(self.counters.commit_time_max.get().max(took));
        let recent = &self.counters.commit_time_max_recent;
        recent.set(recent.get().max(took));
        add(&self.counters.batches, 1);
        for record in std::mem::take(&mut batch.metadata) {
            self.checkpoint_signal.note_metadata(record.payload.len());
            (self.hooks.on_copied_metadata)(record);
        }
        // This acknowledges the messages and wakes held pulls, so they must be readable by now.
        (self.hooks.on_commit)(&Commit {
            batch: batch.id,
            end: batch.end,
            result: Ok(()),
            arrivals: batch.arrivals.messages(),
        });
        self.staging.borrow_mut().recycle(std::mem::take(&mut batch.arrivals));
        Ok(())
    }

    fn assert_is_next(&self, batch: &Batch) {
        let (shard, confirmed) = (self.log.id(), self.log.confirmed());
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

    /// Notifies the broker that these batches failed.
    pub(super) fn fail(&self, batches: impl IntoIterator<Item = Batch>, reason: &FenceReason) {
        let error = AppendError::Fenced(reason.clone());
        for batch in batches {
            (self.hooks.on_commit)(&Commit {
                batch: batch.id,
                end: batch.end,
                result: Err(&error),
                arrivals: &[],
            });
        }
        self.commit_done.notify_waiters();
    }

    pub(super) fn after_commit(&self) {
        self.commit_done.notify_waiters();
        let wanted = self
            .checkpoint_signal
            .note_commit(self.log.confirmed(), self.log.options().checkpoint_bytes);
        let keys_want = self.indexes.keys().is_some_and(KeyIndex::wants_write);
        if wanted || self.indexes.queues().wants_write() || keys_want {
            self.checkpoint_signal.wake();
        }
    }

    pub(crate) async fn committed(&self, batch: BatchId) -> Result<(), AppendError> {
        loop {
            let woken = self.commit_done.notified();
            if self.committed_batch.get() >= batch.0 {
                return Ok(());
            }
            self.log.check_fence()?;
            woken.await;
        }
    }

    pub(crate) async fn grown_beyond(&self, position: Position) {
        loop {
            let woken = self.commit_done.notified();
            if self.log.confirmed() > position || self.log.stopping() {
                return;
            }
            woken.await;
        }
    }

    /// Waits until every append is committed, including those made while waiting.
    pub(crate) async fn all_committed(&self) -> Result<(), FenceReason> {
        while self.log.confirmed() < self.end() {
            self.committed_to(self.end()).await?;
        }
        Ok(())
    }

    /// Waits until the log is committed up to `end`, which must already be appended.
    pub(crate) async fn committed_to(&self, end: Position) -> Result<(), FenceReason> {
        self.wake_writer();
        while self.log.confirmed() < end {
            let woken = self.commit_done.notified();
            self.log.check_fence()?;
            woken.await;
        }
        Ok(())
    }
}
