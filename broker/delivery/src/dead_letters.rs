//! Remembers which dead letters were redelivered.
//!
//! The state of a dead letter queue is one [`Redelivered`] record. It is logged in the shard that receives the copies,
//! and in their group commit, so no crash or failover keeps one without the other. Each record repeats the whole state.
//! The next one is written only after it is durable and replicated, because the shards lose their tails independently.
//!
//! The offset of `TOOLS_CONSUMER` follows the first dead letter that still waits. Every offset below it counts as
//! redelivered, because Apache RocketMQ, which an export or import may involve, has only that position.

mod ledger;

pub use ledger::Ledger;

use crate::Delivery;
use metadata::error::Error;
use metadata::intervals::Intervals;
use metadata::meta::Meta;
use metadata::redelivery::Redelivered;
use metadata::walk::{entry_after, walk};
use protocol::model::QueueId;
use protocol::model::names::TOOLS_GROUP;
use runtime::memory::Reservation;
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use shard::feature::{Deleted, Feature, LiveRecords, Source};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The latest records that one shard has logged.
#[derive(Debug)]
pub(crate) struct Redeliveries {
    shard: Rc<CoreShard>,
    /// By topic, with one record per queue.
    records: RefCell<BTreeMap<String, Vec<Redelivered>>>,
    memory: RefCell<Reservation>,
}

impl Redeliveries {
    pub(crate) fn new(shard: &Rc<CoreShard>) -> Rc<Redeliveries> {
        Rc::new(Redeliveries {
            shard: Rc::clone(shard),
            records: RefCell::default(),
            memory: RefCell::new(shard.context.memory.tables.for_objects()),
        })
    }

    fn get(&self, topic: &str, queue_id: QueueId) -> Option<Redelivered> {
        let records = self.records.borrow();
        records.get(topic)?.iter().find(|one| one.queue_id == queue_id).cloned()
    }

    /// A change of the shard count can bring the records of several shards together, in any order.
    fn keep_latest(&self, record: &Redelivered) {
        let mut records = self.records.borrow_mut();
        let queues = records.entry(record.topic.clone()).or_default();
        let before = bytes_of(queues);
        match queues.iter_mut().find(|one| one.queue_id == record.queue_id) {
            Some(known) if known.sequence > record.sequence => {}
            Some(known) => known.clone_from(record),
            None => queues.push(record.clone()),
        }
        self.resize(before, bytes_of(queues));
    }

    fn resize(&self, removed_bytes: usize, added_bytes: usize) {
        let mut memory = self.memory.borrow_mut();
        let bytes = memory.bytes() + added_bytes;
        memory.set(bytes.saturating_sub(removed_bytes));
    }

    fn check_room(&self, record: &Redelivered) -> Result<(), Error> {
        let held = self.records.borrow().get(&record.topic).map_or(0, |all| bytes_of(all));
        let shards = usize::from(self.shard.context.map.shards().get());
        let table = ("redelivered dead letters", self.memory.borrow().bytes() * shards);
        let tables = &self.shard.context.memory.tables;
        tables.check_essential(table, record.bytes().saturating_sub(held), |_max| held)
    }
}

fn bytes_of(records: &[Redelivered]) -> usize {
    records.iter().map(Redelivered::bytes).sum()
}

impl Feature for Redeliveries {
    fn apply(&self, record: &Meta, _source: Source) {
        if let Meta::Redelivered(record) = record {
            self.keep_latest(record);
        }
    }

    fn snapshot(&self, _records: &mut Vec<Meta>) {}

    fn snapshot_tables(self: Rc<Self>) -> Box<dyn Iterator<Item = Meta>> {
        let records = walk(move |last: Option<&String>| {
            let records = self.records.borrow();
            entry_after(&records, last).map(|(topic, queues)| (topic.clone(), queues.clone()))
        });
        Box::new(records.map(Meta::Redelivered))
    }

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        None
    }

    fn on_master(self: Rc<Self>) {}

    fn on_slave(&self) {}

    /// The records go with the offset of `TOOLS_CONSUMER`.
    fn on_deleted(&self, deleted: Deleted<'_>) {
        let Deleted::Progress(removed) = deleted else { return };
        if removed.consumer_group.as_deref().is_none_or(|name| name == TOOLS_GROUP) {
            let mut records = self.records.borrow_mut();
            let dropped = match &removed.topic {
                Some(topic) => records.remove(topic).unwrap_or_default(),
                None => std::mem::take(&mut *records).into_values().flatten().collect(),
            };
            self.resize(bytes_of(&dropped), 0);
        }
    }
}

impl Delivery {
    /// The offsets of a dead letter queue that no longer wait for a redelivery. Works on any core, and in any role.
    ///
    /// # Errors
    /// The queue cannot be read.
    #[runtime::boxed(?Send)]
    pub async fn redelivered(&self, topic: &str, queue_id: QueueId) -> Result<Intervals, Error> {
        let (home, topic) = (self.store.map.home(topic, queue_id), topic.to_owned());
        let found = self.call(self.store.map.core_of(home), move |delivery| async move {
            Ok(Ledger::read(&delivery, &topic, queue_id).await?.state.offsets)
        });
        found.await.unwrap_or_else(|| Err(Error::stopping()))
    }
}
