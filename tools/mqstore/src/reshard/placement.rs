//! Decides where each message record goes. This module does no I/O.
//!
//! Most queues move as a whole to their new home shard, with their offsets. Some system topics instead have queues per
//! shard, whose records must be in the same shard as the queue that they are for. These are rebuilt from their live
//! records.

use super::Error;
use super::merge::Record;
use super::queues::Queues;
use super::survey::Survey;
use bytes::{Bytes, BytesMut};
use protocol::message::properties::{self, names};
use protocol::message::record::{QUEUE_ID_AT, QUEUE_OFFSET_AT, RecordError, RecordView};
use protocol::message::waiting::{HALF_ORIGIN, IN_FLIGHT_TOPIC, queue_at_home};
use protocol::model::{QueueId, ShardCount, ShardId, home_shard, names as topics};
use std::collections::BTreeMap;

/// How the records of a queue are carried over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// The queue keeps its id and offsets.
    Kept,
    /// A timer lane. Its pending timers go to the same lane in the home shard of their real queue.
    Timers,
    /// The half messages of open transactions go to the home shard of their real queue.
    Halves,
    /// Op records are not needed, because only open transactions are copied.
    Ops,
    /// Copies of in-flight pop messages follow the queue of their original.
    InFlightCopies,
}

impl Layout {
    pub(super) fn of(topic: &str, queue_id: u32) -> Layout {
        match topic {
            // Queue 0 holds the timers imported from Apache RocketMQ, and is the first lane with any shard count.
            topics::TIMER_TOPIC if queue_id > 0 => Layout::Timers,
            topics::TRANS_HALF_TOPIC => Layout::Halves,
            topics::TRANS_OP_HALF_TOPIC => Layout::Ops,
            IN_FLIGHT_TOPIC => Layout::InFlightCopies,
            _ => Layout::Kept,
        }
    }
}

pub(super) fn home_of(topic: &str, queue_id: u32, shards: ShardCount) -> ShardId {
    home_shard(topic, QueueId::new(queue_id).unwrap_or(QueueId::ZERO), shards)
}

/// The new queue offsets of the copies of in-flight messages, by their old shard and queue offset.
pub(super) type Copies = BTreeMap<(ShardId, i64), i64>;

/// Assigns records to the new shards.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    survey: &'a Survey,
    shards: ShardCount,
    /// The queues that are not [`Layout::Kept`], as written so far.
    rebuilt: Queues,
    /// The new shard of each copy that a pop record refers to, by its old shard and queue offset.
    wanted_copies: BTreeMap<(ShardId, i64), ShardId>,
    copies: Copies,
}

impl<'a> Placement<'a> {
    pub(super) fn new(survey: &'a Survey, shards: ShardCount) -> Placement<'a> {
        let mut wanted_copies = BTreeMap::new();
        for (shard, tables) in survey.shard_count().shards().zip(survey.tables()) {
            let copies = tables.in_flight_copies();
            wanted_copies.extend(copies.map(|(copy, topic, id)| ((shard, copy), home_shard(topic, id, shards))));
        }
        // A producer ends a transaction by the position and queue offset of its half message. Offsets that no old half
        // queue has used keep a late request from ending another transaction.
        let mut rebuilt: Queues = Queues::default();
        for shard in shards.shards() {
            let queue_id = queue_at_home(topics::TRANS_HALF_TOPIC, shard, 0, shards);
            rebuilt.entry(topics::TRANS_HALF_TOPIC, queue_id.get()).end = survey.half_offsets_end();
        }
        Placement {
            survey,
            shards,
            rebuilt,
            wanted_copies,
            copies: Copies::new(),
        }
    }

    /// Adds the records that replace one of the source to `out`, each with its new shard.
    pub(super) fn place(&mut self, record: &Record, out: &mut Vec<(ShardId, Bytes)>) -> Result<(), Error> {
        self.try_place(record, out).map_err(|error| Error::Record {
            shard: record.shard,
            position: record.position,
            cause: error.to_string(),
        })
    }

    fn try_place(&mut self, record: &Record, out: &mut Vec<(ShardId, Bytes)>) -> Result<(), RecordError> {
        let view = RecordView::decode(&record.bytes)?;
        let source = self.survey.shard(record.shard);
        let home = home_shard(view.topic, view.queue_id, self.shards);
        if !engine::in_consume_queue(&view) {
            out.push((home, record.bytes.clone()));
            return Ok(());
        }
        if source.is_deleted(&view, record.position) || !source.is_home(view.topic, view.queue_id.get()) {
            return Ok(());
        }
        match Layout::of(view.topic, view.queue_id.get()) {
            Layout::Kept => out.push((home, record.bytes.clone())),
            Layout::Timers => {
                let Some((lane, turn)) = source.pending_timer(&view) else {
                    return Ok(());
                };
                // A recall applies to the timers of its topic in its old shard, which may now be in any shard.
                let real_home = self.real_home(&view);
                for shard in self.shards.shards() {
                    if shard == real_home || turn.is_recall() {
                        out.push(self.append(view.topic, (shard, lane.max(1)), view.bytes)?.0);
                    }
                }
            }
            Layout::Halves if self.survey.is_open(record.shard, &view) => {
                let half = without_old_location(&view)?;
                out.push(self.append(view.topic, (self.real_home(&view), 0), &half)?.0);
            }
            Layout::Halves | Layout::Ops => {}
            Layout::InFlightCopies => {
                let old = (record.shard, view.queue_offset.0);
                if let Some(shard) = self.wanted_copies.remove(&old) {
                    let (placed, queue_offset) = self.append(view.topic, (shard, 0), view.bytes)?;
                    self.copies.insert(old, queue_offset);
                    out.push(placed);
                }
            }
        }
        Ok(())
    }

    /// The new home shard of the queue in which a pending message will be stored. A message that names none goes to
    /// shard 0, where the broker reports it as it would have before.
    fn real_home(&self, record: &RecordView<'_>) -> ShardId {
        let queue_id = record.property(names::REAL_QID).and_then(|id| id.parse().ok());
        let real = record.property(names::REAL_TOPIC).zip(queue_id);
        real.map_or(ShardId::ZERO, |(topic, queue_id)| home_of(topic, queue_id, self.shards))
    }

    /// Readdresses a record to the end of a shard's `number`th queue of its topic. Also returns its new queue offset.
    fn append(
        &mut self,
        topic: &str,
        (shard, number): (ShardId, usize),
        record: &[u8],
    ) -> Result<((ShardId, Bytes), i64), RecordError> {
        let queue_id = queue_at_home(topic, shard, number, self.shards);
        let queue = self.rebuilt.entry(topic, queue_id.get());
        let queue_offset = queue.end;
        let mut record = BytesMut::from(record);
        record[QUEUE_ID_AT..][..4].copy_from_slice(&queue_id.to_wire().to_be_bytes());
        record[QUEUE_OFFSET_AT..][..8].copy_from_slice(&queue_offset.to_be_bytes());
        queue.add(&RecordView::decode(&record)?);
        queue.end = queue.next;
        Ok(((shard, record.freeze()), queue_offset))
    }

    /// Returns the rebuilt queues, and the new offsets of the in-flight copies.
    pub(super) fn finish(self) -> (Queues, Copies) {
        (self.rebuilt, self.copies)
    }
}

/// A relocated half message names the location of its original, which is ambiguous once shards are merged. Replaces it
/// by one that no request names, and keeps the store time from which the transaction's age counts.
fn without_old_location(half: &RecordView<'_>) -> Result<Bytes, RecordError> {
    let Some(stored_ms) = half.property(HALF_ORIGIN).and_then(|origin| origin.split(' ').nth(2)) else {
        return Ok(Bytes::copy_from_slice(half.bytes));
    };
    let properties = properties::with(&half.properties_text(), HALF_ORIGIN, &format!("0 -1 {stored_ms}"));
    let mut record = BytesMut::new();
    half.fields(&properties).encode(&mut record)?;
    Ok(record.freeze())
}
