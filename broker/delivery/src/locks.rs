//! The queue locks of orderly consumers, on core 0. With controllers they are logged in shard 0, so that a new master
//! honours them.

pub mod queue_locks;

use metadata::meta::Meta;
use metadata::walk::walk;
use queue_locks::QueueLocks;
use runtime::{Instant, TimeSlice};
use shard::context::{Context, PerCore};
use shard::feature::{Deleted, Feature, LiveRecords, Source};
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Debug)]
pub struct Locks {
    context: Rc<Context>,
    pub table: RefCell<QueueLocks>,
}

impl Locks {
    pub(crate) fn new(context: Rc<Context>) -> Rc<Locks> {
        Rc::new(Locks {
            context,
            table: RefCell::default(),
        })
        .register()
    }

    /// Removes expired locks, so that inactive groups use no memory.
    pub async fn forget_expired(&self) {
        let (mut slice, mut last) = (TimeSlice::start(), None);
        loop {
            last = self
                .table
                .borrow_mut()
                .forget_expired_after(last.as_ref(), Instant::now());
            if last.is_none() {
                return;
            }
            slice.step().await;
        }
    }

    /// Whether an orderly consumer of the group holds a queue.
    #[must_use]
    pub(crate) fn is_locked(&self, consumer_group: &str) -> bool {
        self.table.borrow().is_locked(consumer_group, Instant::now())
    }
}

impl PerCore for Locks {
    fn context(&self) -> &Context {
        &self.context
    }
}

impl Feature for Locks {
    fn apply(&self, record: &Meta, _source: Source) {
        let mut table = self.table.borrow_mut();
        match record {
            Meta::QueuesLocked(locks) => table.apply_locked(locks.clone(), Instant::now()),
            Meta::QueuesUnlocked(locks) => table.apply_unlocked(locks.clone()),
            Meta::TopicDeleted(topic) => table.remove_topic(&topic.name),
            Meta::SubscriptionGroupDeleted(group) => table.remove_group(&group.name),
            _ => {}
        }
    }

    fn snapshot(&self, _records: &mut Vec<Meta>) {}

    fn snapshot_tables(self: Rc<Self>) -> Box<dyn Iterator<Item = Meta>> {
        if self.context.settings().assigned_identity.is_none() {
            return Box::new(std::iter::empty());
        }
        Box::new(walk(move |last| self.table.borrow().records_after(last, Instant::now())).map(Meta::QueuesLocked))
    }

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        None
    }

    fn on_slave(&self) {}

    fn on_master(self: Rc<Self>) {}

    fn on_deleted(&self, deleted: Deleted<'_>) {
        match deleted {
            // A slave has applied the deletion in log order, and may hold newer locks by now.
            _ if self.context.is_slave() => {}
            Deleted::Topic(topic) => self.table.borrow_mut().remove_topic(topic),
            Deleted::Group(group) => self.table.borrow_mut().remove_group(group),
            Deleted::Progress(_) => {}
        }
    }
}
