//! Counts the unfinished work of an Apache broker in one pass over its commitlog, for the plan of a migration.

use crate::identity::{Identity, destination};
use crate::pops::InFlightPops;
use crate::timers::{DeliveredTimers, is_pop_timer, timer_due_ms};
use crate::transactions::OpenTransactions;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use protocol::message::waiting::TRANSACTIONS_GROUP;
use protocol::model::names as topics;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of pending timers that are tracked. Further ones are counted even if they were rolled or recalled.
const TRACKED_TIMERS_MAX: usize = 200_000;

/// The unfinished work of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// Timer messages that are neither delivered nor recalled.
    pub timers: u64,
    /// Whether `timers` is only an upper bound, because there are too many to track.
    pub is_timer_bound: bool,
    /// Open transactions.
    pub transactions: u64,
    /// Messages that were popped without order and are not acknowledged.
    pub in_flight_pops: u64,
    /// Checkpoints and acknowledgements of pops that cannot be parsed.
    pub unreadable_pop_records: u64,
}

/// Accumulates [`PendingCounts`].
#[derive(Debug)]
pub struct PendingCounter {
    pops: InFlightPops,
    transactions: OpenTransactions,
    delivered: DeliveredTimers,
    /// The pending timers, each with the key by which it is recalled.
    timers: BTreeMap<Identity, Identity>,
    /// The keys of the recalled timers.
    recalls: BTreeSet<Identity>,
    untracked_timers: u64,
}

impl PendingCounter {
    /// `offsets` is the source's consumer offset table, and `timer_checkpoint` the content of `config/timercheck`.
    #[must_use]
    pub fn new(offsets: BTreeMap<String, BTreeMap<i32, i64>>, timer_checkpoint: &[u8]) -> PendingCounter {
        let halves = offsets.get(&format!("{}@{TRANSACTIONS_GROUP}", topics::TRANS_HALF_TOPIC));
        PendingCounter {
            transactions: OpenTransactions::new(halves.and_then(|queues| queues.get(&0)).map_or(0, |done| *done)),
            pops: InFlightPops::new(offsets),
            delivered: DeliveredTimers::of_checkpoint(timer_checkpoint),
            timers: BTreeMap::new(),
            recalls: BTreeSet::new(),
            untracked_timers: 0,
        }
    }

    /// Processes the next record of the commitlog.
    pub fn observe(&mut self, record: &RecordView<'_>) {
        self.transactions.observe(record);
        let queue = (record.topic, record.queue_id);
        if record.topic == topics::TIMER_TOPIC {
            return self.observe_timer(record);
        }
        self.pops.observe(record);
        if sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_COMMIT {
            self.transactions.end_all(Identity::of_half(record, queue));
        }
        if !self.timers.is_empty() && timer_due_ms(record).is_some() {
            self.timers.remove(&Identity::of_timer(record, queue));
        }
    }

    fn observe_timer(&mut self, record: &RecordView<'_>) {
        let due_ms = timer_due_ms(record).filter(|due_ms| !self.delivered.contains(*due_ms, record.queue_offset.0));
        let Some((due_ms, queue)) = due_ms.zip(destination(record)) else {
            return;
        };
        // Apache may prefix the ID in a recall with the topic.
        let key = |id: &str| Identity::of(&(queue.0, due_ms, id.rsplit('+').next()));
        if is_pop_timer(record) {
            self.pops.observe(record);
        } else if self.timers.len() + self.recalls.len() >= TRACKED_TIMERS_MAX {
            self.untracked_timers += 1;
        } else if let Some(id) = record.property(names::TIMER_DEL_UNIQKEY) {
            self.recalls.insert(key(id));
        } else {
            let key = key(record.property(names::UNIQ_KEY).unwrap_or_default());
            self.timers.insert(Identity::of_timer(record, queue), key);
        }
    }

    /// Returns the counts for the records so far.
    #[must_use]
    pub fn counts(&self) -> PendingCounts {
        let timers = self.timers.values().filter(|key| !self.recalls.contains(key));
        let queues = self.pops.queues();
        PendingCounts {
            timers: timers.count() as u64 + self.untracked_timers,
            is_timer_bound: self.untracked_timers > 0,
            transactions: (self.transactions.halves().len() + self.transactions.rocksdb_halves().len()) as u64,
            in_flight_pops: queues.iter().map(|queue| queue.messages.len() as u64).sum(),
            unreadable_pop_records: self.pops.unreadable(),
        }
    }
}

#[cfg(test)]
mod tests;
