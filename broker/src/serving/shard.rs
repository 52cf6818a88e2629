//! A shard as its core sees it: the engine's storage, the sends that wait for it, and what belongs to its queues.

use crate::consuming::consumer_offsets::ConsumerOffsets;
use crate::consuming::held_pulls::QueueKey;
use crate::consuming::lost_messages::LostMessages;
use crate::consuming::pop_ledger::PopLedger;
use crate::consuming::pull_offsets::PullOffsets;
use crate::consuming::read_turns::ReadTurns;
use crate::handlers::{pop, pull};
use crate::replication::follower::Copying;
use crate::replication::followers::Followers;
use crate::requests::error::Error;
use crate::serving::checked_engine::CheckedEngine;
use crate::serving::core::Core;
use crate::stats::recent::RecentMax;
use crate::storing::EngineAppend;
use crate::storing::commits::Unanswered;
use crate::storing::compaction::Compaction;
use crate::storing::delayed_messages::DelayedMessages;
use crate::storing::retry::Stalls;
use crate::storing::timers::Timers;
use crate::storing::transactions::Transactions;
use crate::storing::watermarks::Watermarks;
use crate::tables::meta::Meta;
use engine::{AppendError, Arrival, BatchId, NewMetadata, QueueSlot, ShardStats};
use protocol::message::record::RecordView;
use protocol::model::ShardId;
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, LazyCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Consumer offsets that change within this time share a record.
const OFFSETS_GATHER: Duration = Duration::from_millis(50);
/// Pause after the log took no record.
const OFFSETS_RETRY: Duration = Duration::from_secs(1);

/// One shard of this core.
#[derive(Debug)]
pub struct CoreShard {
    /// Its number.
    pub id: ShardId,
    /// Its storage.
    pub engine: CheckedEngine,
    /// Sends that wait for their group commit, or for slaves.
    pub unanswered: Unanswered,
    /// How far consumer groups are in the queues of this shard.
    pub consumer_offsets: RefCell<ConsumerOffsets>,
    /// What pop consumers have in hand of the queues of this shard.
    pub pop_ledger: RefCell<PopLedger>,
    /// The group commit that has the newest record of it.
    pub pop_batch: Cell<BatchId>,
    /// The group commit of the newest delivery or carry by the broker's own tasks.
    pub delivery_batch: Cell<BatchId>,
    /// What retention must keep.
    pub watermarks: Watermarks,
    /// Delivery tasks that keep failing.
    pub stalls: Stalls,
    /// The delay levels whose queues are here.
    pub delayed: DelayedMessages,
    /// Messages that wait for a time of their own.
    pub timers: Timers,
    /// Messages that wait for their producer's word.
    pub transactions: Transactions,
    /// What is known of topics that keep the newest message of each key.
    pub compaction: Compaction,
    /// On a slave: how the copying goes.
    pub copying: Copying,
    /// The slaves that copy it.
    pub followers: Followers,
    /// Rung when consumer offsets have changed.
    pub offsets_changed: Notify,
    /// What readers have met that cannot be read.
    pub lost: LostMessages,
    /// What groups were given.
    pub pull_offsets: RefCell<PullOffsets>,
    /// When older messages are read.
    pub read_turns: ReadTurns,
    /// Messages no further than this from the end of the log count as in memory.
    pub in_memory_distance: u64,
    /// How long group commits took of late.
    commit_time_max: RecentMax,
}

impl CoreShard {
    /// A shard that has been opened.
    #[must_use]
    pub fn new(id: ShardId, engine: engine::Shard, in_memory_distance: u64) -> Rc<CoreShard> {
        Rc::new(CoreShard {
            id,
            engine: engine.into(),
            unanswered: Unanswered::default(),
            consumer_offsets: RefCell::default(),
            pop_ledger: RefCell::default(),
            pop_batch: Cell::default(),
            delivery_batch: Cell::default(),
            watermarks: Watermarks::default(),
            stalls: Stalls::default(),
            delayed: DelayedMessages::default(),
            timers: Timers::default(),
            transactions: Transactions::default(),
            compaction: Compaction::default(),
            copying: Copying::default(),
            followers: Followers::default(),
            offsets_changed: Notify::new(),
            lost: LostMessages::default(),
            pull_offsets: RefCell::default(),
            read_turns: ReadTurns::default(),
            in_memory_distance,
            commit_time_max: RecentMax::new(Instant::now()),
        })
    }

    /// Figures of the storage. The engine forgets its recent ones when it is asked, which here everybody may do: health checks, scrapes, people.
    pub fn stats(&self) -> ShardStats {
        let stats = self.engine.stats();
        let recent = self.commit_time_max.with(stats.commit_time_max_recent, Instant::now());
        ShardStats {
            commit_time_max_recent: recent,
            ..stats
        }
    }

    /// Saves consumer offsets a moment after they have changed, for ever.
    pub async fn keep_consumer_offsets(self: Rc<Self>) {
        loop {
            self.offsets_changed.notified().await;
            // What changes together is saved together.
            runtime::sleep(OFFSETS_GATHER).await;
            if let Err(error) = self.append_consumer_offsets(engine::Shard::append_together) {
                tracing::warn!(shard = self.id.get(), %error, "consumer offsets are not saved; trying again");
                runtime::sleep(OFFSETS_RETRY).await;
                self.offsets_changed.notify_one();
            }
        }
    }

    /// Saves the consumer offsets that have changed and waits until that lasts.
    ///
    /// # Errors
    /// When the log takes no records now; the offsets are saved later then.
    pub async fn save_consumer_offsets(&self) -> Result<(), Error> {
        if self.engine.follows() {
            // What consumers tell a slave holds in memory: it counts while the master is away.
            return Ok(());
        }
        let failed = |error: AppendError| Error::NotAvailable(format!("consumer offsets are not saved: {error}"));
        if let Some(batch) = self
            .append_consumer_offsets(engine::Shard::append_together)
            .map_err(failed)?
        {
            self.engine.committed(batch).await.map_err(failed)?;
            runtime::mark!("consumer offsets saved");
        }
        Ok(())
    }

    /// Appends the changed consumer offsets ahead of a checkpoint. After a restart they would no longer count as changed, and the
    /// slaves would never get them, so they may use the space that a full disk keeps in reserve.
    pub fn log_consumer_offsets(&self) {
        if !self.engine.follows()
            && let Err(error) = self.append_consumer_offsets(engine::Shard::append_carried)
        {
            tracing::debug!(shard = self.id.get(), %error, "the checkpoint holds consumer offsets that are not logged");
        }
    }

    fn append_consumer_offsets(&self, append: EngineAppend) -> Result<Option<BatchId>, AppendError> {
        let changes = self.consumer_offsets.borrow_mut().take_changes();
        let mut last = None;
        for (index, change) in changes.iter().enumerate() {
            let record = Meta::ConsumerOffsets(change.clone()).to_record();
            let (kind, payload) = (record.kind, &*record.payload);
            match append(&self.engine, &[], &[NewMetadata { kind, payload }]) {
                Ok((batch, _no_messages)) => last = Some(batch),
                Err(error) => {
                    let mut offsets = self.consumer_offsets.borrow_mut();
                    for unsaved in changes.iter().skip(index) {
                        offsets.put_back(unsaved);
                    }
                    return Err(error);
                }
            }
        }
        Ok(last)
    }

    /// A message can be read now.
    pub fn on_arrival(&self, core: &Rc<Core>, arrival: &Arrival) {
        self.delayed.arrived(arrival.queue.index());
        self.wake_held_pulls(core, arrival);
    }

    /// Tells those who hold pops of messages that have come, once a queue and commit.
    pub fn ring_for_pops(&self, core: &Rc<Core>, arrivals: &[Arrival]) {
        for same_queue in arrivals.chunk_by(|before, after| before.queue == after.queue) {
            if let Some(arrival) = same_queue.first() {
                let queue = QueueKey {
                    shard: self.id,
                    slot: arrival.queue.index(),
                };
                pop::ring(core, queue);
                if arrival.queue_offset.0 == 0 {
                    pop::lite::born(core, &self.engine.queue_name(arrival.queue).0);
                }
            }
        }
    }

    /// Messages of a queue can be read now that came before the last start.
    pub fn on_arrivals_before(&self, core: &Rc<Core>, queue: QueueSlot) {
        self.delayed.arrived(queue.index());
        let queue = QueueKey {
            shard: self.id,
            slot: queue.index(),
        };
        let woken = core.held_pulls.borrow_mut().take(queue, |_pull| true);
        for pull in woken {
            pull::run_again(core, pull);
        }
        pop::ring(core, queue);
    }

    fn wake_held_pulls(&self, core: &Rc<Core>, arrival: &Arrival) {
        let queue = QueueKey {
            shard: self.id,
            slot: arrival.queue.index(),
        };
        if !core.held_pulls.borrow().waits_for(queue) {
            return;
        }
        let record = LazyCell::new(|| self.engine.record_of(arrival));
        let view = LazyCell::new(|| record.as_ref().and_then(|record| RecordView::decode(record).ok()));
        let woken = core
            .held_pulls
            .borrow_mut()
            .take(queue, |pull| pull.wants(arrival, || view.as_ref()));
        for pull in woken {
            pull::run_again(core, pull);
        }
    }
}
