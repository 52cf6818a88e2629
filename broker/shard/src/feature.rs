//! The life cycle of everything that keeps state on top of a shard.
//!
//! The life-cycle methods of [`Feature`] have no defaults, so a new feature does not compile until it handles each
//! event.

use crate::checked_engine::CheckedEngine;
use crate::message::OwnedMessage;
use engine::{Appended, Arrival, Position, QueueSlot};
use metadata::error::Error;
use metadata::meta::{Meta, OffsetsRemoved};
use runtime::sync::Notify;
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;

/// A shard calls its features in the order in which they were attached.
pub trait Feature {
    /// Applies a recovered or replicated metadata record, as opposed to one that this broker has just appended. Every
    /// feature receives every record of its shard, and a record may duplicate state already restored from a snapshot.
    fn apply(&self, record: &Meta, source: Source);

    /// Adds the records from which [`Feature::apply`] rebuilds the current state, for a checkpoint or a new slave.
    /// State that grows with the number of topics, groups or messages belongs in [`Feature::snapshot_tables`] instead.
    fn snapshot(&self, records: &mut Vec<Meta>);

    /// The rest of the snapshot, as a lazy [`metadata::walk`]. Other tasks run between two records, and their changes
    /// are replayed after the snapshot. Each entry must therefore be rebuilt by its own records alone.
    fn snapshot_tables(self: Rc<Self>) -> Box<dyn Iterator<Item = Meta>> {
        Box::new(std::iter::empty())
    }

    /// The old commitlog records that the feature still needs, or `None` if it places no limit on retention.
    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>>;

    /// Called when the broker starts as master, is promoted, or resumes after a failed handover. Start tasks with
    /// [`crate::core_shard::CoreShard::spawn_as_master`].
    fn on_master(self: Rc<Self>);

    /// Called when a master hands over. Drops the state that [`Feature::on_master`] builds.
    fn on_slave(&self);

    /// Drops the state of a deleted topic, group or offset. Called in any role.
    fn on_deleted(&self, deleted: Deleted<'_>);

    /// Called when a message that the broker redirected or created has been assigned a log position, but is not
    /// committed yet.
    fn on_append(&self, _message: &OwnedMessage, _appended: &Appended) {}

    /// Called when more of the shard's messages become visible to consumers.
    fn on_visible(&self, _engine: &CheckedEngine, _visible: Visible<'_>) {}
}

/// Where a metadata record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The local checkpoint or log, during startup.
    Recovery,
    Master,
}

#[derive(Clone, Copy, Debug)]
pub enum Deleted<'a> {
    /// A topic and its lite topics. Reported shortly after the control tables change.
    Topic(&'a str),
    /// A consumer group. Reported shortly after the control tables change.
    Group(&'a str),
    /// The consumer offsets of a group or topic were deleted. Reported in log order, so logged state must be dropped here.
    Progress(&'a OffsetsRemoved),
}

#[derive(Clone, Copy, Debug)]
pub enum Visible<'a> {
    /// The messages of one group commit.
    Messages(&'a [Arrival]),
    /// Messages of a queue that were stored before the last restart.
    Queue(QueueSlot),
}

impl Visible<'_> {
    /// The queues that have new messages. A queue may occur more than once.
    pub fn queues(self) -> impl Iterator<Item = QueueSlot> {
        let (arrivals, queue) = match self {
            Visible::Messages(arrivals) => (arrivals, None),
            Visible::Queue(queue) => (&[][..], Some(queue)),
        };
        let runs = arrivals.chunk_by(|before, after| before.queue == after.queue);
        runs.map(|run| run[0].queue).chain(queue)
    }
}

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Records that must outlive their segment. [`crate::retention`] calls these methods.
pub trait LiveRecords {
    fn watermark(&self) -> &Watermark;

    /// Finds the position of the oldest live record. It uses only replicated state, so a master and its slaves agree.
    fn low_watermark(&self) -> BoxFuture<'_, Result<Option<Position>, Error>>;

    /// Copies the live records below a position to the end of the log. Runs only on the master.
    fn relocate(&self, below: Position) -> BoxFuture<'_, Result<(), Error>>;

    /// Waits until the feature requests an early relocation, before retention requires one. Returns the position below
    /// which records should be relocated.
    fn early_request(&self) -> BoxFuture<'_, Position> {
        Box::pin(std::future::pending())
    }

    /// Whether record liveness depends on the control tables. If so, a slave advances the watermark only as far as
    /// retention requests, because it may replicate this shard's records before those of shard 0.
    fn depends_on_control_tables(&self) -> bool {
        false
    }
}

/// One feature's low watermark: retention keeps the log from this position on.
#[derive(Debug)]
pub struct Watermark {
    /// The holder's name, as used in the engine and in log messages.
    pub(crate) holder: &'static str,
    pub(crate) published: Cell<Position>,
    /// Upper bound on the watermark that the computation in progress may publish.
    pub(crate) ceiling: Cell<Position>,
    pub(crate) invalidated: Notify,
}

impl Watermark {
    #[must_use]
    pub fn new(holder: &'static str) -> Watermark {
        Watermark {
            holder,
            published: Cell::new(Position::ZERO),
            ceiling: Cell::new(Position::ZERO),
            invalidated: Notify::new(),
        }
    }

    #[must_use]
    pub fn holder(&self) -> &'static str {
        self.holder
    }

    /// Lowers the watermark to `position`, because an old record there has become live and must be retained.
    pub fn lower(&self, engine: &CheckedEngine, position: Position) {
        self.ceiling.set(self.ceiling.get().min(position));
        if position < self.published.get() {
            self.publish(engine, position);
        }
    }

    /// Schedules a recomputation: an old record at an unknown position has become live.
    pub fn invalidate(&self) {
        self.invalidated.notify_one();
    }

    pub(crate) fn publish(&self, engine: &CheckedEngine, position: Position) {
        self.published.set(position);
        engine.publish_low_watermark(self.holder, position);
    }
}
