//! Records in the log that it may lack messages that consumers have read, and ends the window that follows.
//!
//! By default, a master logs a [`LossPoint`] and assigns the lost offsets again. With offsetGapAfterLoss it logs an
//! [offset base](super::offset_base) instead.

use crate::core_shard::CoreShard;
use engine::Position;
use metadata::error::Error;
use metadata::meta::{LossPoint, Meta, OffsetChanges};
use protocol::model::QueueId;
use runtime::{Instant, TimeSlice};
use std::rc::Rc;
use std::time::Duration;

/// How long a promotion waits for the disk. The records apply at once in any case.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_secs(1);
/// Freeing visits every remaining reader, and no decision depends on it.
const FREEING_INTERVAL: Duration = Duration::from_secs(15);

impl CoreShard {
    /// Keeps running consumers from skipping new messages. Call this before a new master appends any.
    #[runtime::boxed(?Send)]
    pub async fn protect_consumers(&self, may_lack_messages: bool) {
        let bases = self.engine.offset_bases();
        let makes_gaps = self.context.settings().config.offset_gap_after_loss;
        let open = self.stale_positions.borrow().point().filter(|point| point.in_window);
        // A retired base leaves the queues that have not jumped to it as unprotected as a new loss does.
        let suspect_below = if may_lack_messages { i64::MAX } else { bases.active() };
        let mut point = open;
        if !makes_gaps && suspect_below > 0 {
            // The consumers that the open window waits for have not necessarily returned.
            let position = open.map_or(self.engine.committed_position(), |open| open.position);
            point = Some(LossPoint {
                position,
                suspect_below: open.map_or(suspect_below, |open| open.suspect_below.max(suspect_below)),
                in_window: true,
            });
            bases.retire(bases.newest());
            self.report_loss_point(position, may_lack_messages);
        } else if may_lack_messages {
            self.add_offset_base().await;
        } else if open.is_none() {
            return;
        }
        // An open window is logged again, so that it also begins again on the slaves.
        if let Some(point) = point {
            self.set_loss_point(point);
        }
        self.has_unsaved_loss.set(true);
        if let Ok(Err(error)) = runtime::timeout(SAVE_TIMEOUT, self.save_loss()).await {
            tracing::warn!(shard = self.id.get(), %error, "failed to log the loss point or offset base; will retry");
        }
    }

    fn report_loss_point(&self, position: Position, may_lack_messages: bool) {
        let (shard, window_ms) = (self.id.get(), self.context.settings().config.loss_window_ms);
        if may_lack_messages {
            runtime::mark!("loss point set");
            tracing::warn!(
                shard,
                position = position.get(),
                window_ms,
                "the log may lack messages that consumers have read; checking the positions of returning consumers"
            );
        } else {
            tracing::info!(
                shard,
                position = position.get(),
                window_ms,
                "retired the offset base; queues that have not jumped to it keep consecutive offsets"
            );
        }
    }

    /// Makes the result of [`CoreShard::protect_consumers`] durable, unless it already is.
    ///
    /// # Errors
    /// The log rejects the records, or cannot be synced.
    pub async fn save_loss(&self) -> Result<(), Error> {
        if self.has_unsaved_loss.get() {
            let batch = self.append_relocated(&[], &self.loss_markers())?;
            self.await_commit(batch).await?;
            self.engine
                .flush()
                .await
                .map_err(|error| Error::store("syncing the log", &error))?;
            self.has_unsaved_loss.set(false);
        }
        Ok(())
    }

    /// The offset bases and the loss point, as records.
    pub(super) fn loss_markers(&self) -> Vec<Meta> {
        let (bases, stale) = (self.engine.offset_bases(), self.stale_positions.borrow());
        let retired = Some(bases.retired()).filter(|&base| base > 0);
        let all = bases.all().into_iter().map(Meta::OffsetBase);
        all.chain(retired.map(Meta::OffsetBaseRetired))
            .chain(stale.point().map(Meta::LossPoint))
            .collect()
    }

    pub(super) fn set_loss_point(&self, point: LossPoint) {
        self.stale_positions.borrow_mut().set_point(point);
        self.positions_tracked.notify_one();
        if point.in_window && self.engine.follows() {
            // While its master was away, a slave may have accepted commits that are valid only for the lost messages.
            let end_of = |topic: &str, queue_id: QueueId| self.appended_offsets(topic, queue_id).end;
            let pending: Vec<OffsetChanges> = self.consumer_offsets.borrow().pending_changes();
            for changes in pending {
                self.consumer_offsets.borrow_mut().apply(&changes.clamped(end_of));
            }
        }
    }

    /// Ends the window after its time of service, and then frees the state of the readers. Never returns.
    pub async fn expire_stale_positions(self: Rc<Self>) {
        let mut freed_at = Instant::now();
        loop {
            while !self.stale_positions.borrow().has_deadline() {
                self.positions_tracked.notified().await;
            }
            runtime::sleep(TICK).await;
            let window = self.context.settings().loss_window();
            if self.delivers.get() {
                let _repeated_at_next_tick = self.save_loss().await;
            }
            // A slave counts too, because a master of an earlier release never ends the window.
            if self.delivers.get() || self.slave_state.connected.get() {
                let ended = self.stale_positions.borrow_mut().serve_for(TICK, window);
                if let Some(point) = ended {
                    runtime::mark!("loss window ended");
                    tracing::info!(
                        shard = self.id.get(),
                        "stopped checking the positions of new connections"
                    );
                    self.log_hint(Meta::LossPoint(point));
                }
            }
            if freed_at.elapsed() < FREEING_INTERVAL {
                continue;
            }
            freed_at = Instant::now();
            let (mut last, mut slice) = (None, TimeSlice::start());
            loop {
                last = self.stale_positions.borrow_mut().expire_after(last.as_ref(), window);
                if last.is_none() {
                    break;
                }
                slice.step().await;
            }
            self.count_offsets();
        }
    }

    /// Appends a record that only a restart or failover needs. The next checkpoint contains it in any case.
    pub(super) fn log_hint(&self, record: Meta) {
        if !self.engine.follows()
            && let Err(error) = self.append_relocated(&[], &[record])
        {
            tracing::debug!(shard = self.id.get(), %error, "failed to log the state of the loss window");
        }
    }
}
