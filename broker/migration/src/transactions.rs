//! Finds the open transactions of an Apache broker.
//!
//! By default, an op record ends the half messages whose queue offsets it lists. Before each transaction check, Apache
//! appends the half message again, and only later advances its consumer offset past the older record. With
//! `transRocksDBEnable`, it uses two other topics, appends no copies, and an op record names the transaction ID.

use crate::identity::{Identity, destination};
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::waiting::ended_halves;
use protocol::model::names as topics;
use std::collections::{BTreeMap, BTreeSet};

/// The property of a half message that was appended again before its first check.
const PREPARED_QUEUE_OFFSET: &str = "TRAN_PREPARED_QUEUE_OFFSET";

/// Tracks the open transactions during a log scan.
#[derive(Debug, Default)]
pub struct OpenTransactions {
    /// The offset of the next record in the half queue.
    next: i64,
    /// Every copy of the open half messages, by queue offset.
    halves: BTreeMap<i64, Identity>,
    /// The queue offsets of the copies of each open half message, in order.
    copies: BTreeMap<Identity, Vec<i64>>,
    /// Half messages whose op record was observed first.
    ended_early: BTreeSet<i64>,
    /// The open half messages of the RocksDB engine, by topic and transaction ID.
    in_rocksdb: BTreeMap<Identity, Vec<i64>>,
}

impl OpenTransactions {
    /// `done_below` is the offset of the group `CID_RMQ_SYS_TRANS` in the half queue.
    #[must_use]
    pub fn new(done_below: i64) -> OpenTransactions {
        OpenTransactions {
            next: done_below,
            ..OpenTransactions::default()
        }
    }

    /// Processes a source record of any topic. The records of each queue must be in order.
    pub fn observe(&mut self, record: &RecordView<'_>) {
        let queue_offset = record.queue_offset.0;
        match record.topic {
            topics::TRANS_HALF_TOPIC if queue_offset >= self.next => {
                self.next = queue_offset + 1;
                self.open(record);
                if self.ended_early.remove(&queue_offset) {
                    self.end(queue_offset);
                }
            }
            topics::TRANS_OP_HALF_TOPIC => {
                for ended in ended_halves(record.body) {
                    self.ended_early.extend(Some(ended).filter(|ended| *ended >= self.next));
                    self.end(ended);
                }
            }
            topics::ROCKSDB_TRANS_HALF_TOPIC => {
                let halves = self.in_rocksdb.entry(transaction_of(record)).or_default();
                halves.push(queue_offset);
            }
            topics::ROCKSDB_TRANS_OP_HALF_TOPIC => {
                // A producer that retried a send ends only the half message of its last attempt.
                let transaction = transaction_of(record);
                if let Some(halves) = self.in_rocksdb.get_mut(&transaction)
                    && halves.pop().is_some()
                    && halves.is_empty()
                {
                    self.in_rocksdb.remove(&transaction);
                }
            }
            _ => {}
        }
    }

    fn open(&mut self, half: &RecordView<'_>) {
        let queue_offset = half.queue_offset.0;
        let mut identity = Identity::of_half(half, destination(half).unwrap_or((half.topic, half.queue_id)));
        let marks = [names::TRANSACTION_CHECK_TIMES, PREPARED_QUEUE_OFFSET];
        if self.copies.contains_key(&identity) && marks.iter().all(|name| half.property(name).is_none()) {
            // The producer sent an identical message, which is a transaction of its own.
            identity = Identity::of(&queue_offset);
        }
        self.halves.insert(queue_offset, identity);
        self.copies.entry(identity).or_default().push(queue_offset);
    }

    fn end(&mut self, queue_offset: i64) {
        if let Some(&identity) = self.halves.get(&queue_offset) {
            self.end_all(identity);
        }
    }

    /// Ends a transaction whose committed message was found. Apache holds op records in memory for a few seconds, so
    /// the log may lack them.
    pub fn end_all(&mut self, identity: Identity) {
        for queue_offset in self.copies.remove(&identity).unwrap_or_default() {
            self.halves.remove(&queue_offset);
        }
    }

    /// Whether the half queue has an open half message with this identity.
    #[must_use]
    pub fn contains(&self, identity: Identity) -> bool {
        self.copies.contains_key(&identity)
    }

    /// The offset of the latest record of each open transaction in the half queue.
    #[must_use]
    pub fn halves(&self) -> BTreeSet<i64> {
        self.copies
            .values()
            .filter_map(|copies| copies.last().copied())
            .collect()
    }

    /// The offsets of the open transactions in the half queue of the RocksDB engine.
    #[must_use]
    pub fn rocksdb_halves(&self) -> BTreeSet<i64> {
        self.in_rocksdb.values().flatten().copied().collect()
    }
}

fn transaction_of(record: &RecordView<'_>) -> Identity {
    Identity::of(&[names::REAL_TOPIC, names::TRANSACTION_ID].map(|name| record.property(name)))
}
