//! Topics with `cleanup.policy=COMPACTION`: of each key the newest message stays, however old it is.
//!
//! Their messages lie in the commitlog like all others. Before retention takes a segment, each message in it that is still the newest of its key in its
//! queue is stored again at the queue's end. The key index says which those are, so nothing about keys is held in memory. The log position up to which
//! that is done is a metadata record, from which slaves take their low watermark. A message without a body ends its key.
//!
//! What is stored again says where it was ([`KEPT_FROM`]). As long as that place is there, readers are led past the copy: they have had the message.
//!
//! What comes while the index is asked is noted ([`Compaction::note`]), and looked at in the same turn in which the old messages get their places: an old value
//! never stands behind a newer one.

use crate::requests::error::Error;
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::storing::OwnedMessage;
use crate::tables::meta::Meta;
use bytes::Bytes;
use engine::{Boundary, Entry, KeyRequest, NewMessage, QueueSlot};
use filter::KEPT_FROM;
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::model::QueueId;
use runtime::collections::{HashSet, hash_set};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// How often values are checked for their age.
const AGING_INTERVAL: Duration = Duration::from_secs(600);
/// Messages that are looked at before the survivors are stored.
const LOOKED_AT_ONCE: usize = 256;

/// What a shard knows of its compacted topics.
#[derive(Debug)]
pub struct Compaction {
    /// The queue whose old messages are looked at, by its index.
    looks_at: Cell<Option<usize>>,
    /// What the property `KEYS` of the messages says that have come to it meanwhile.
    came: RefCell<HashSet<String>>,
    /// Every value that was the newest of its key below this log position has been carried.
    carried_to: Cell<u64>,
}

impl Default for Compaction {
    fn default() -> Compaction {
        Compaction {
            looks_at: Cell::default(),
            came: RefCell::new(hash_set()),
            carried_to: Cell::default(),
        }
    }
}

impl Compaction {
    /// The log position below which no value is needed any more.
    #[must_use]
    pub fn carried_to(&self) -> u64 {
        self.carried_to.get()
    }

    /// Applies a record of that position.
    pub fn apply(&self, carried_to: u64) {
        self.carried_to.set(carried_to);
    }

    /// A message has got its place.
    pub fn note(&self, message: &NewMessage<'_>) {
        if self.looks_at.get() == Some(message.queue.index())
            && let Some(keys) = properties::get(message.properties, names::KEYS)
        {
            self.came.borrow_mut().insert(keys.to_owned());
        }
    }

    fn begin_to_note(&self, queue: QueueSlot) {
        self.came.borrow_mut().clear();
        self.looks_at.set(Some(queue.index()));
    }

    fn end_to_note(&self) {
        self.looks_at.set(None);
        self.came.borrow_mut().clear();
    }

    fn has_come(&self, message: &OwnedMessage) -> bool {
        let keys = message.property(names::KEYS).unwrap_or_default();
        self.came.borrow().contains(keys)
    }
}

/// The position from which compacted values have not been carried yet.
///
/// # Errors
/// When a consume queue cannot be read.
pub async fn low_watermark(core: &Core, shard: &CoreShard) -> Result<Option<u64>, Error> {
    let carried_to = shard.compaction.carried_to();
    let mut positions = Vec::new();
    for queue in compacted_queues(core, shard) {
        positions.extend(shard.first_position(queue, 0).await?);
    }
    Ok(positions.into_iter().min().map(|oldest| oldest.max(carried_to)))
}

/// Carries the values below a log position that are the newest of their key.
///
/// # Errors
/// When a value cannot be read or appended.
pub async fn carry(core: &Core, shard: &CoreShard, below: u64) -> Result<(), Error> {
    let below = below.min(shard.engine.log_bounds().1);
    let queues = compacted_queues(core, shard);
    if queues.is_empty() || below <= shard.compaction.carried_to() {
        return Ok(());
    }
    for queue in queues {
        let pass = Pass {
            core,
            shard,
            queue,
            below,
        };
        let kept = pass.keep_newest().await;
        shard.compaction.end_to_note();
        kept?;
    }
    shard.append_carried(core, &[], &[Meta::CompactedTo(below)])?;
    shard.compaction.apply(below);
    Ok(())
}

/// Waits until some values are three quarters of the retention period old, and returns the position below which they lie.
///
/// Readers skip a copy only while its original exists, so values are carried well before retention asks. That merely spares
/// up-to-date consumers a duplicate: no value depends on it.
pub async fn aging_values(core: &Core, shard: &CoreShard) -> u64 {
    loop {
        runtime::sleep(AGING_INTERVAL).await;
        match first_young_position(core, shard).await {
            Ok(Some(below)) if below > shard.compaction.carried_to() => return below,
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to find the age of compacted values; will retry"),
        }
    }
}

/// `None` if no value is old.
async fn first_young_position(core: &Core, shard: &CoreShard) -> Result<Option<u64>, Error> {
    let old_ms = runtime::wall_clock_ms().saturating_sub(super::retention_ms(core) / 4 * 3);
    let (mut position, mut any_old) = (shard.engine.log_bounds().1, false);
    for queue in compacted_queues(core, shard) {
        let young = shard.engine.offset_by_time(queue, old_ms, Boundary::Lower).await;
        let young = young.map_err(|error| failed(&error))?;
        any_old |= young > shard.engine.committed_bounds(queue).0;
        position = position.min(shard.first_position(queue, young.0).await?.unwrap_or(position));
    }
    Ok(any_old.then_some(position))
}

fn compacted_queues(core: &Core, shard: &CoreShard) -> Vec<QueueSlot> {
    let tables = core.tables.borrow();
    let mut queues = Vec::new();
    shard.engine.for_each_queue(|queue, topic, queue_id, (min, end)| {
        // Earlier releases committed imported transactions into shards where no consumer reads them.
        let is_home = || QueueId::new(queue_id).is_some_and(|queue_id| core.map.home(topic, queue_id) == shard.id);
        if min < end && tables.topic(topic).is_some_and(|topic| topic.keeps_newest) && is_home() {
            queues.push(queue);
        }
    });
    queues
}

/// One pass over the old messages of one queue.
struct Pass<'a> {
    core: &'a Core,
    shard: &'a CoreShard,
    queue: QueueSlot,
    below: u64,
}

impl Pass<'_> {
    /// Stores again what is old and the newest of its key.
    async fn keep_newest(&self) -> Result<(), Error> {
        let (shard, mut next) = (self.shard, 0);
        loop {
            let removals = shard.pop_ledger.borrow().removals();
            let (first, mut entries) = shard.entries_from(self.queue, next, LOOKED_AT_ONCE).await?;
            entries.retain(|entry| entry.position < self.below);
            if entries.is_empty() {
                return Ok(());
            }
            let (mut newest, inspected) = self.newest_of(&entries).await?;
            if shard.pop_ledger.borrow().removals() != removals {
                // The topic may have been deleted, and a copy would bring its queue back.
                return Err(Error::Busy("a topic or group was deleted meanwhile".to_owned()));
            }
            // From here to the append nothing else comes.
            newest.retain(|message| !shard.compaction.has_come(message));
            if !newest.is_empty() {
                runtime::mark!("newest messages of keys stored again");
                shard.append_carried(self.core, &newest, &[])?;
            }
            next = first.saturating_add_unsigned(inspected as u64);
            runtime::yield_now().await;
        }
    }

    /// The messages that are the newest of their keys among the first entries, and how many entries were inspected.
    async fn newest_of(&self, entries: &[Entry]) -> Result<(Vec<OwnedMessage>, usize), Error> {
        let shard = self.shard;
        let mut inspected = entries.partition_point(|entry| entry.position < shard.compaction.carried_to());
        let (mut newest, mut room) = (Vec::new(), shard.batch_room());
        if inspected == entries.len() {
            return Ok((newest, inspected));
        }
        shard.compaction.begin_to_note(self.queue);
        // A message that is appended but not committed cannot be found by its key.
        let barrier = shard.append_carried(self.core, &[], &[Meta::DelayProgress(Vec::new())])?;
        shard.await_commit(barrier).await?;
        while let Some(entry) = entries.get(inspected) {
            let record = shard.read_pending(entry.position).await?;
            if let Some(message) = self.if_newest(record.as_ref()).await? {
                if !room.take(message.size()) {
                    break;
                }
                newest.push(message);
            }
            inspected += 1;
        }
        Ok((newest, inspected))
    }

    /// The message of a record, unless it says that its key has ended, or the queue has a newer one with the same `KEYS`. One without a key is
    /// nobody's newest: it was sent before its topic was compacted.
    async fn if_newest(&self, record: Option<&Bytes>) -> Result<Option<OwnedMessage>, Error> {
        let Some(record) = record else { return Ok(None) };
        let message = RecordView::decode(record).map_err(|error| failed(&error))?;
        let keys = message.property(names::KEYS).unwrap_or_default();
        let key = keys.split(properties::KEY_SEPARATOR).find(|key| !key.is_empty());
        let Some(key) = key.filter(|_key| !message.body.is_empty()) else {
            return Ok(None);
        };
        let mut max = 1;
        loop {
            let request = KeyRequest {
                topic: message.topic,
                key,
                store_time_ms: (0, i64::MAX),
                max,
            };
            let found = self
                .shard
                .engine
                .unchecked()
                .query(&request)
                .await
                .map_err(|error| failed(&error))?;
            let in_queue = found.records.iter().find_map(|record| {
                let found = RecordView::decode(record).ok()?;
                let is_same = found.queue_id == message.queue_id && found.property(names::KEYS) == Some(keys);
                is_same.then_some(found.queue_offset)
            });
            match in_queue {
                Some(newest) if newest > message.queue_offset => return Ok(None),
                // Others with the key are of other queues, or have more keys: nearly never, as the key says which queue it is.
                None if found.records.len() == max => max *= 8,
                _ => {
                    let mut kept = OwnedMessage::of_record(&message);
                    kept.set_property(KEPT_FROM, &message.queue_offset.0.to_string());
                    return Ok(Some(kept));
                }
            }
        }
    }
}

fn failed(error: &impl std::fmt::Display) -> Error {
    Error::store("reading a compacted topic", error)
}
