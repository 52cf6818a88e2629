//! Moves pending messages to where Apache's broker expects them: timer messages and open half messages each go to queue
//! 0 of their topic. Completed ones are skipped, because that broker reads both queues from the start and would
//! redeliver them or send transaction checks. Pop state becomes timer messages ([`super::in_flight`]).

use super::Error;
use super::in_flight::{Redeliveries, Relocated};
use crate::pending::turn_of;
use crate::reshard::stopped::StoppedStore;
use bytes::{Bytes, BytesMut};
use engine::Incomplete;
use migration::{REVIVE_TOPIC_PREFIX, is_pop_timer};
use protocol::body::from_slice;
use protocol::body::offset::ConsumerOffsetSerializeWrapper;
use protocol::message::properties::names;
use protocol::message::record::{RecordError, RecordView};
use protocol::message::waiting::{IN_FLIGHT_TOPIC, Progress, TRANSACTIONS_GROUP, ended_halves};
use protocol::model::names as topics;
use std::collections::BTreeSet;
use std::path::Path;

/// Whether the export relocates this topic's messages: each is either moved to queue 0 or skipped.
pub(super) fn is_moved(topic: &str) -> bool {
    let moved = [
        topics::TIMER_TOPIC,
        topics::TRANS_HALF_TOPIC,
        topics::TRANS_OP_HALF_TOPIC,
        IN_FLIGHT_TOPIC,
        // An earlier migration has replaced the records of these topics, and Apache would act on them again.
        topics::ROCKSDB_TRANS_HALF_TOPIC,
        topics::ROCKSDB_TRANS_OP_HALF_TOPIC,
    ];
    moved.contains(&topic) || topic.starts_with(REVIVE_TOPIC_PREFIX)
}

/// Refuses a store in which it is not yet decided which of Apache's messages are pending.
pub(super) fn check_taken_over(root: &Path, source: &StoppedStore) -> Result<(), Error> {
    match source.state().check_ready(root) {
        Err(Incomplete { marker, .. }) if has_moved_messages(source) => Err(Error::NotTakenOver { marker }),
        _ => Ok(()),
    }
}

fn has_moved_messages(source: &StoppedStore) -> bool {
    source.queues().any(|queue| queue.messages > 0 && is_moved(queue.topic))
}

/// The state needed to decide which timer and half messages are still pending.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// Delivery progress per shard.
    progress: Vec<Progress>,
    /// Queue offsets of committed or rolled back half messages, per shard.
    ended: Vec<BTreeSet<i64>>,
    /// Queue offsets of the half messages in queue 0 that an Apache broker committed or rolled back. Queue 0 may be in
    /// any shard.
    ended_by_apache: BTreeSet<i64>,
    offsets: ConsumerOffsetSerializeWrapper,
    /// Due time, real topic and unique ID of each recalled timer message.
    recalled: BTreeSet<(i64, String, String)>,
    redeliveries: Redeliveries,
    redelivered: i64,
    next_timer: i64,
    next_half: i64,
}

impl Pending {
    /// Reads the transaction outcomes and timer recalls, which are not exported. Also returns the result of
    /// [`Relocated::expired`].
    pub(super) fn find(
        source: &StoppedStore,
        consumer_offsets: Option<&[u8]>,
    ) -> Result<(Pending, Vec<(usize, Bytes)>), Error> {
        let offsets = consumer_offsets.map(from_slice).transpose();
        let offsets =
            offsets.map_err(|error| Error::Tables(format!("failed to parse consumerOffset.json: {error}")))?;
        let mut pending = Pending {
            progress: source.tables().map(|tables| tables.progress.clone()).collect(),
            ended: source.tables().map(|_tables| BTreeSet::new()).collect(),
            offsets: offsets.unwrap_or_default(),
            ..Pending::default()
        };
        let mut relocated = Relocated::default();
        pending.redeliveries = Redeliveries::find(source.tables(), &pending.offsets, &mut relocated);
        if has_moved_messages(source) {
            source.for_each_message::<Error>(|shard, record| {
                match record.topic {
                    topics::TRANS_OP_HALF_TOPIC => pending.note_ends(shard, record),
                    topics::TIMER_TOPIC => pending.note_recall(shard, record),
                    _ => relocated.note(shard, record),
                }
                Ok(())
            })?;
        }
        Ok((pending, relocated.expired()))
    }

    fn done_below(&self, topic: &str, queue_id: u32) -> i64 {
        let queues = self.offsets.offset_table.get(&format!("{topic}@{TRANSACTIONS_GROUP}"));
        let queue_id = i32::try_from(queue_id).unwrap_or(i32::MAX);
        queues.and_then(|queues| queues.get(&queue_id)).copied().unwrap_or(0)
    }

    fn note_ends(&mut self, shard: usize, op: &RecordView<'_>) {
        let queue_id = op.queue_id.get();
        if op.queue_offset.0 < self.done_below(op.topic, queue_id) {
            return;
        }
        let ended = match self.ended.get_mut(shard) {
            Some(ended) if queue_id > 0 => ended,
            _ => &mut self.ended_by_apache,
        };
        ended.extend(ended_halves(op.body));
    }

    fn note_recall(&mut self, shard: usize, timer: &RecordView<'_>) {
        if let Some(id) = timer.property(names::TIMER_DEL_UNIQKEY)
            && self.is_pending_timer(shard, timer)
        {
            // Apache's broker prefixes the ID with the topic.
            self.recalled
                .insert(recall_key(timer, id.rsplit('+').next().unwrap_or(id)));
        }
    }

    fn lane_of(&self, timer: &RecordView<'_>) -> usize {
        usize::try_from(timer.queue_id.get()).unwrap_or(usize::MAX) / self.progress.len()
    }

    fn is_pending_timer(&self, shard: usize, timer: &RecordView<'_>) -> bool {
        let progress = self.progress.get(shard);
        progress.is_some_and(|progress| progress.lane(self.lane_of(timer)).leaves(turn_of(timer)))
    }

    /// Returns the records that an exported record adds to queue 0 of the timer and half topics, with their offsets.
    pub(super) fn moved(&mut self, shard: usize, view: &RecordView<'_>) -> Result<Vec<(Bytes, i64)>, RecordError> {
        let mut timers = self.redeliveries.of(view)?;
        let mut moved = Vec::new();
        self.redelivered += i64::try_from(timers.len()).unwrap_or(0);
        let unchanged = || Bytes::copy_from_slice(view.bytes);
        match view.topic {
            topics::TIMER_TOPIC if self.is_pending_timer(shard, view) => {
                let id = view.property(names::UNIQ_KEY).unwrap_or_default();
                let is_void = turn_of(view).is_recall() || is_pop_timer(view);
                if !is_void && !self.recalled.contains(&recall_key(view, id)) {
                    let is_apaches = self.lane_of(view) == 0;
                    timers.push(if is_apaches { unchanged() } else { due_earlier(view) });
                }
            }
            topics::TRANS_HALF_TOPIC if self.is_open(shard, view) => {
                moved.push((unchanged(), self.next_half));
                self.next_half += 1;
            }
            _ => {}
        }
        for timer in timers {
            moved.push((timer, self.next_timer));
            self.next_timer += 1;
        }
        Ok(moved)
    }

    fn is_open(&self, shard: usize, half: &RecordView<'_>) -> bool {
        let (queue_id, queue_offset) = (half.queue_id.get(), half.queue_offset.0);
        let by_apache = queue_id == 0 && self.ended_by_apache.contains(&queue_offset);
        let by_us = self.ended.get(shard).is_some_and(|ended| ended.contains(&queue_offset));
        !by_apache && !by_us && queue_offset >= self.done_below(half.topic, queue_id)
    }

    /// Adjusts a metadata file for the redeliveries. Call this after all records, and before offsets are renumbered.
    pub(super) fn table(&self, name: &str, text: Vec<u8>) -> Result<Vec<u8>, String> {
        self.redeliveries.table(name, text)
    }

    pub(super) fn repeating_queues(&self) -> usize {
        self.redeliveries.repeating_queues()
    }

    /// Returns the number of pending timer messages, half messages, and redeliveries of in-flight messages.
    pub(super) fn counts(&self) -> (i64, i64, i64) {
        (self.next_timer - self.redelivered, self.next_half, self.redelivered)
    }
}

fn recall_key(timer: &RecordView<'_>, id: &str) -> (i64, String, String) {
    let topic = timer.property(names::REAL_TOPIC).unwrap_or_default();
    (turn_of(timer).due_ms(), topic.to_owned(), id.to_owned())
}

/// Lowers `TIMER_OUT_MS` by 1 ms. Apache delivers a slot of its timer wheel when the slot has ended, and so expects a
/// message that is due at the start of a slot in the previous one. A recall searches only that slot.
fn due_earlier(timer: &RecordView<'_>) -> Bytes {
    let mut record = BytesMut::from(timer.bytes);
    if let Some(due) = timer.property(names::TIMER_OUT_MS) {
        let at = due.as_ptr().addr() - timer.bytes.as_ptr().addr();
        let earlier = format!("{:01$}", turn_of(timer).due_ms() - 1, due.len());
        if let Some(field) = record
            .get_mut(at..at + due.len())
            .filter(|field| field.len() == earlier.len())
        {
            field.copy_from_slice(earlier.as_bytes());
        }
    }
    record.freeze()
}
