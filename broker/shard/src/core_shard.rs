//! A shard as its core sees it: the engine, the responses that wait for commits, consumer offsets and replication
//! progress.

mod ages;
pub(crate) mod append;
mod batch_room;
mod commits;
mod expiry;
mod fan_out;
mod history;
mod lifecycle;
mod loss_point;
mod loss_windows;
mod offset_base;
mod offsetless_readers;
mod offsets;
mod pending;
mod position_checks;
mod snapshot;
mod start_offsets;
pub mod unread_losses;

pub use append::append_error;
pub use commits::AppendReceipt;
pub use history::{PullStart, ServedRead};
pub use lifecycle::RecoverError;
pub use offsets::report_rewind;
pub use position_checks::PullPosition;

use crate::checked_engine::CheckedEngine;
use crate::consumer_offsets::ConsumerOffsets;
use crate::context::Context;
use crate::core_shard::commits::PendingResponses;
use crate::feature::Feature;
use crate::key_watch::KeyWatch;
use crate::lost_messages::LostMessages;
use crate::pull_offsets::PullOffsets;
use crate::read_histories::ReadHistories;
use crate::read_throttle::ReadThrottle;
use crate::slave_state::SlaveState;
use crate::slaves::Slaves;
use crate::stale_positions::StalePositions;
use engine::{BatchId, ShardStats};
use protocol::model::ShardId;
use runtime::Instant;
use runtime::memory::Reservation;
use runtime::sync::{Notify, Semaphore};
use stats::recent::RecentMax;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// One shard of this core.
#[derive(Debug)]
pub struct CoreShard {
    pub id: ShardId,
    pub context: Rc<Context>,
    pub engine: CheckedEngine,
    /// Sends that wait for their group commit or for slaves.
    pub pending_responses: PendingResponses,
    pub consumer_offsets: RefCell<ConsumerOffsets>,
    offsets_memory: RefCell<Reservation>,
    unused_queues_memory: RefCell<Reservation>,
    /// The group commit of the newest change to delivery state.
    pub delivery_batch: Cell<BatchId>,
    /// Delivery tasks that keep failing.
    pub stalls: Stalls,
    pub key_watch: KeyWatch,
    /// One permit for each byte of the LMQ copies that may wait for their commit.
    copy_permits: Semaphore,
    /// Whether the features have been started in the master role.
    pub(crate) delivers: Cell<bool>,
    /// How often the features have been stopped in the master role.
    demotions: Cell<u64>,
    demoted: Notify,
    /// Replication state while this broker is a slave.
    pub slave_state: SlaveState,
    /// The slaves that replicate this shard.
    pub slaves: Slaves,
    /// Notified when consumer offsets change.
    pub offsets_changed: Notify,
    /// An offset is not logged yet whose loss would make a group skip messages instead of repeating them.
    has_urgent_offsets: Cell<bool>,
    offsets_became_urgent: Notify,
    ages: ages::Ages,
    expiry: expiry::Schedule,
    pub lost: LostMessages,
    pub unread_losses: RefCell<unread_losses::UnreadLosses>,
    pub read_histories: RefCell<ReadHistories>,
    recorder: history::Recorder,
    pub stale_positions: RefCell<StalePositions>,
    /// Notified when `stale_positions` may have gained state that expires.
    positions_tracked: Notify,
    /// The newest loss point or offset base is not durable in the log yet.
    has_unsaved_loss: Cell<bool>,
    pub pull_offsets: RefCell<PullOffsets>,
    offsetless_readers: RefCell<offsetless_readers::OffsetlessReaders>,
    pub read_throttle: ReadThrottle,
    /// Messages within this many bytes of the end of the log count as in memory.
    pub in_memory_distance: u64,
    /// The longest recent group commit.
    commit_time_max: RecentMax,
    /// The attached features. They own their shard, so the references are weak.
    features: RefCell<Vec<Weak<dyn Feature>>>,
}

impl CoreShard {
    #[must_use]
    pub fn new(context: Rc<Context>, id: ShardId, engine: engine::Shard, in_memory_distance: u64) -> Rc<CoreShard> {
        Rc::new(CoreShard {
            id,
            engine: CheckedEngine::new(engine, &context.memory),
            offsets_memory: RefCell::new(context.memory.tables.for_objects()),
            offsetless_readers: RefCell::new(offsetless_readers::OffsetlessReaders::new(&context.memory.statistics)),
            unused_queues_memory: RefCell::new(context.memory.tables.clients.reservation()),
            pending_responses: PendingResponses::default(),
            consumer_offsets: RefCell::new(ConsumerOffsets::new(context.rewinds.clone())),
            delivery_batch: Cell::default(),
            stalls: Stalls::default(),
            key_watch: KeyWatch::default(),
            copy_permits: Semaphore::new(fan_out::UNCOMMITTED_MAX),
            delivers: Cell::new(false),
            demotions: Cell::new(0),
            demoted: Notify::new(),
            features: RefCell::default(),
            context,
            slave_state: SlaveState::default(),
            slaves: Slaves::default(),
            offsets_changed: Notify::new(),
            has_urgent_offsets: Cell::new(false),
            offsets_became_urgent: Notify::new(),
            ages: ages::Ages::new(),
            expiry: expiry::Schedule::default(),
            lost: LostMessages::default(),
            unread_losses: RefCell::default(),
            read_histories: RefCell::default(),
            recorder: history::Recorder::default(),
            stale_positions: RefCell::default(),
            positions_tracked: Notify::new(),
            has_unsaved_loss: Cell::new(false),
            pull_offsets: RefCell::default(),
            read_throttle: ReadThrottle::default(),
            in_memory_distance,
            commit_time_max: RecentMax::new(Instant::now()),
        })
    }

    /// Returns the storage metrics. The engine resets its recent maximum on every read, so the maximum is cached here
    /// for its several readers: health checks, metric scrapes and operators.
    pub fn stats(&self) -> ShardStats {
        let stats = self.engine.stats();
        let recent = self
            .commit_time_max
            .observe(stats.commit_time_max_recent, Instant::now());
        ShardStats {
            commit_time_max_recent: recent,
            ..stats
        }
    }
}

/// The stalled tasks of one shard, each with its latest error.
#[derive(Debug, Default)]
pub struct Stalls(pub(crate) RefCell<BTreeMap<String, String>>);

impl Stalls {
    /// One line per stalled task.
    #[must_use]
    pub fn report(&self) -> Vec<String> {
        let stalls = self.0.borrow();
        let line = |(task, error)| format!("{task} is stalled and will retry: {error}");
        stalls.iter().map(line).collect()
    }
}
