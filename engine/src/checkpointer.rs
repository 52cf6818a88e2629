//! What a shard does beside its messages: index files and checkpoints.
//!
//! Order of a checkpoint at position P, the confirm offset when it begins: snapshot of the broker's metadata, sync of the log to
//! P, indexes made durable, then the file. Tails of queues that were in no page at the checkpoint before are written now, so a
//! restart walks over two intervals at most.

pub(crate) mod ages;

use crate::checkpoint::{Checkpoint, is_later};
use crate::error::{AppendError, Error, FenceReason, ReadError};
use crate::imported;
use crate::indexed::MessageAdds;
use crate::inner::Inner;
use crate::log::health::Activity;
use crate::planted::{self, Bug};
use runtime::Instant;
use runtime::sync::{Either, race};
use std::rc::Rc;
use std::time::Duration;

/// How long after a failure it is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Writes index pages as they fill, and takes checkpoints.
pub(crate) async fn run_upkeep(inner: Rc<Inner>) {
    // What this start had to read the next one would read again, and more: a broker that never lives for long would start ever
    // later.
    let walked = inner.checkpoint.taken_at.get() - inner.checkpoint.last.borrow().start;
    let mut checkpoint_due = (walked >= inner.options().checkpoint_bytes).then(Instant::now);
    while !inner.stopping() {
        let mut retry = inner.write_indexes().await.is_err();
        let now = Instant::now();
        if inner.checkpoint.dirty.get() {
            checkpoint_due.get_or_insert(now + inner.options().checkpoint_interval);
        }
        let since = inner.positions.confirmed.get() - inner.checkpoint.taken_at.get();
        if checkpoint_due.is_some_and(|due| due <= now) || since >= inner.options().checkpoint_bytes {
            checkpoint_due = None;
            if inner.take_checkpoint().await.is_err() {
                checkpoint_due = Some(now);
                retry = true;
            }
        }
        if retry {
            inner.reserve.give_back_if_needed().await;
        }
        let wait = match (retry, checkpoint_due) {
            (true, _) => Some(RETRY),
            (false, Some(due)) => Some(due - Instant::now()),
            (false, None) => None,
        };
        let woken = race(inner.wakes.upkeep.notified(), inner.stopped());
        match wait {
            // After a failure not even a full page is a reason to hurry.
            Some(delay) if retry => race(runtime::sleep(delay), inner.stopped()).await.into_unit(),
            Some(delay) => race(runtime::sleep(delay), woken).await.into_unit(),
            None => woken.await.into_unit(),
        }
    }
}

/// Merges runs of the key index, slowly. Ends at once when the shard closes: half a merge is as good as none.
pub(crate) async fn run_merger(inner: Rc<Inner>) {
    let Some(keys) = &inner.keys else { return };
    while !inner.stopping() {
        match race(inner.stopped(), keys.merge()).await {
            Either::First(()) => return,
            Either::Second(Ok(true)) => {}
            Either::Second(Ok(false)) => race(inner.wakes.merger.notified(), inner.stopped()).await.into_unit(),
            Either::Second(Err(error)) => {
                tracing::warn!(shard = inner.id.get(), %error, "runs of the key index are not merged for now");
                race(runtime::sleep(RETRY), inner.stopped()).await.into_unit();
            }
        }
    }
}

/// Either way it is time to look again.
trait IntoUnit {
    fn into_unit(self);
}

impl<A, B> IntoUnit for runtime::sync::Either<A, B> {
    fn into_unit(self) {}
}

impl Inner {
    /// Writes full pages and tables. While the disk refuses, what waits is bounded by refusing appends.
    async fn write_indexes(&self) -> Result<(), Error> {
        let written = self.try_write_indexes().await;
        self.note_outcome(Activity::Index, &written);
        if written.is_err() {
            let waiting = self.queues.stats().unwritten_bytes;
            let limit = self.layout.limits().unwritten_pages_max;
            if waiting > limit {
                self.refusal.replace(Some(AppendError::Busy {
                    resource: "consume queue pages that could not be written",
                    used: waiting as u64,
                    limit: limit as u64,
                }));
            }
        } else if matches!(&*self.refusal.borrow(), Some(AppendError::Busy { .. })) {
            self.refusal.replace(None);
        }
        written
    }

    async fn try_write_indexes(&self) -> Result<(), Error> {
        if self.queues.wants_write() {
            self.queues.write_pages().await?;
        }
        let Some(keys) = &self.keys else { return Ok(()) };
        if keys.wants_write() {
            keys.write_runs().await?;
            self.wakes.merger.notify_one();
        }
        Ok(self.feed_missing_keys(keys).await?)
    }

    /// Rebuilds corrupt runs of the key index from the log.
    pub(crate) async fn feed_missing_keys(&self, keys: &crate::key_index::KeyIndex) -> Result<(), ReadError> {
        let _turn = self.wakes.reindex_turn.acquire().await;
        for range in keys.missing() {
            self.each_record(range.start, range.end, |position, view| {
                MessageAdds::of_record(view, &self.hooks).add_keys(keys, position);
            })
            .await?;
            keys.refed(&range);
        }
        Ok(())
    }

    /// Takes a checkpoint of what is committed now.
    pub(crate) async fn take_checkpoint(&self) -> Result<(), Error> {
        self.checkpoint_at_least(self.checkpoint.taken_at.get(), false).await
    }

    /// Takes a checkpoint; no index needs to be fed from below `target`.
    pub(crate) async fn checkpoint_at_least(&self, target: u64, clean: bool) -> Result<(), Error> {
        let _turn = self.wakes.checkpoint_turn.acquire().await;
        self.check_fence()?;
        self.checkpoint.dirty.set(false);
        let position = self.positions.confirmed.get();
        // Until more is known, a walk may begin where the confirmed batches end.
        let end = (position, self.confirmed_crc.get());
        let mut next = self.checkpoint.last.borrow().clone();
        if self.checkpoint.used.get() {
            next.metadata = (self.hooks.snapshot)();
            next.metadata
                .extend(self.source_position.get().map(imported::position_record));
            // In this order the file holds no record twice.
            next.metadata.sort_by_key(is_later);
            // It may say what is appended and not committed: a crash must not leave that without the rest of its batch.
            let said = self.end();
            self.committed_to(said).await?;
            self.sync_to(said).await?;
        }
        // Who waited for a commit may be about to note it: what came since the last checkpoint is taken from the log as well.
        next.snapshot_position = if clean {
            position
        } else {
            self.checkpoint.taken_at.get()
        };
        let taken = self.make_checkpoint(&mut next, end, target.min(position), clean).await;
        self.note_outcome(Activity::Checkpoint, &taken);
        if taken.is_err() {
            // The caller may not retry, and an idle shard would report the failure for ever.
            self.checkpoint.dirty.set(true);
            self.wakes.upkeep.notify_one();
            return taken;
        }
        self.checkpoint
            .taken_at
            .set(position.max(self.checkpoint.taken_at.get()));
        self.checkpoint
            .deletable_to
            .set(self.checkpoint.last.borrow().start.min(next.start));
        self.drop_boundaries_below(next.start);
        if self.checkpoint.used.get() {
            // The next snapshot is the broker's again.
            next.metadata = Vec::new();
        }
        self.checkpoint.last.replace(next);
        self.wakes.merger.notify_one();
        Ok(())
    }

    /// Waits until all is committed that is appended, meanwhile too.
    pub(crate) async fn all_committed(&self) -> Result<(), FenceReason> {
        while self.positions.confirmed.get() < self.end() {
            self.committed_to(self.end()).await?;
        }
        Ok(())
    }

    /// Waits until all below `end`, which is appended, is committed.
    async fn committed_to(&self, end: u64) -> Result<(), FenceReason> {
        self.wake_writer();
        while self.positions.confirmed.get() < end {
            let woken = self.wakes.commit.notified();
            self.check_fence()?;
            woken.await;
        }
        Ok(())
    }

    async fn make_checkpoint(
        &self,
        next: &mut Checkpoint,
        (position, crc): (u64, u32),
        target: u64,
        clean: bool,
    ) -> Result<(), Error> {
        self.sync_to(position).await?;
        if self.checkpoint.floors_dirty.get() {
            self.await_first_segment().await?;
            self.write_floors(self.positions.min.get()).await?;
        }
        let mut start = self.queues.checkpoint(target, position).await?;
        if let Some(keys) = &self.keys {
            start = start.min(keys.checkpoint(target, position).await?);
        }
        start = start.min(next.snapshot_position);
        if planted::is(Bug::EarlyCheckpoint) {
            start = position;
        }
        let boundary = if start >= position {
            Some((position, crc))
        } else {
            self.boundary_below(start)
        };
        if let Some((boundary, previous_crc)) = boundary.filter(|(boundary, _)| *boundary >= next.start) {
            next.start = boundary;
            next.start_crc = previous_crc;
        }
        next.clean = clean;
        next.copies = self.checkpoint.copies.get();
        next.epochs.clone_from(&self.epochs.borrow());
        next.synced = self.positions.synced.get();
        if planted::is(Bug::EarlySyncedMark) {
            next.synced = self.positions.written.get().max(self.end());
        }
        next.end = position;
        next.shown = self.hidden.borrow().from.map(|hidden| hidden.min(position));
        next.newest_ms = self.ages.borrow_mut().now_ms();
        next.clock_gaps = self.ages.borrow().gaps_to_keep(self.checkpoint.used.get());
        let min = self.positions.min.get();
        next.damage.retain(|range| range.to > min);
        next.unsynced_max = self.layout.unsynced_reach();
        runtime::mark!("checkpoint taken");
        next.write(&self.layout.shard_dir(self.id)).await
    }

    fn drop_boundaries_below(&self, start: u64) {
        let mut boundaries = self.boundaries.borrow_mut();
        while boundaries.get(1).is_some_and(|(second, _)| *second <= start) {
            boundaries.pop_front();
        }
    }
}
