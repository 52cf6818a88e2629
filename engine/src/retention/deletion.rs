//! Deleting the start of the log.
//!
//! 1. Queue bounds are raised, so that no reader is directed to a message that is about to disappear.
//! 2. The queue floors and the new log start are made durable. From then on a restart does not bring the segments back.
//! 3. The log start moves in memory.
//! 4. Segment files are deleted, then index files. If that fails, every later retention round tries again.

use crate::error::Error;
use crate::inner::Inner;
use crate::log::health::is_out_of_space;

impl Inner {
    /// Deletes segments below `wanted` as far as checkpoints and low watermarks allow. Returns how many.
    pub(crate) async fn delete_below(&self, wanted: u64, recycle: bool) -> Result<usize, Error> {
        let _turn = self.wakes.checkpoint_turn.acquire().await;
        let needed_from = self.watermarks.lowest().map_or(u64::MAX, |(_, position)| position);
        let limit = wanted
            .min(needed_from)
            .min(self.checkpoint.deletable_to.get())
            .min(self.positions.synced.get());
        let old_min = self.positions.min.get();
        let bases = self.log.bases();
        let Some(min) = bases.into_iter().rfind(|base| (old_min + 1..=limit).contains(base)) else {
            return Ok(0);
        };
        self.queues.raise_bounds(min).await?;
        match self.write_floors(min).await {
            // A full disk must be able to free itself. The index holds the same offsets until the next checkpoint writes the file.
            Err(Error::Io { source, .. }) if is_out_of_space(&source) => self.checkpoint.dirty.set(true),
            written => written?,
        }
        self.positions.min.set(min);
        self.check_positions();
        self.epochs.borrow_mut().drop_below(min);
        self.cold.borrow_mut().remove_where(|start| start < min);
        let count = self.log.expire_below(min);
        self.delete_expired_files(recycle).await?;
        if self.checkpoint.floors_dirty.get() {
            self.wakes.upkeep.notify_one();
        }
        Ok(count)
    }

    /// Deletes the files that an earlier deletion, in this process or before a crash, has left below the log's start.
    pub(crate) async fn finish_deletion(&self, recycle: bool) -> Result<(), Error> {
        let _turn = self.wakes.checkpoint_turn.acquire().await;
        if !self.log.has_expired() && !self.deletion_unfinished.get() {
            return Ok(());
        }
        let min = self.positions.min.get();
        if self.checkpoint.last.borrow().start < min {
            // A new slave has not yet recorded where its log begins.
            return Ok(());
        }
        if !self.watermarks.allow(min) {
            self.watermarks.request_carry(min);
            return Ok(());
        }
        self.delete_expired_files(recycle).await
    }

    async fn delete_expired_files(&self, recycle: bool) -> Result<(), Error> {
        self.deletion_unfinished.set(true);
        while let Some(base) = self.log.delete_first_expired(recycle).await? {
            runtime::mark!("segment deleted");
            tracing::info!(shard = self.id.get(), segment = base, "segment deleted");
        }
        self.log.sync_names().await?;
        let min = self.positions.min.get();
        self.queues.drop_below(min).await?;
        if let Some(keys) = &self.keys {
            keys.drop_below(min).await?;
        }
        self.deletion_unfinished.set(false);
        Ok(())
    }
}
