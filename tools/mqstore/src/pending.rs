//! Counts a store's pending messages (timer, delayed and half messages) by destination topic.
//!
//! The broker's delivery progress is loaded before the messages are read, so memory grows only with open transactions.
//! RingMQ records that progress in the log, and Apache in separate files.

use super::files::{Error, read_if_exists};
use super::open::Store;
use super::scan::Item;
use super::verify::RunError;
use engine::inspect::Metadata;
use metadata::file_names::{CONSUMER_OFFSETS, DELAY_OFFSETS};
use metadata::meta::{Kind, Meta};
use metadata::tables::Tables;
use migration::DelayOffsets;
use protocol::body::offset::ConsumerOffsetSerializeWrapper;
use protocol::body::{from_slice, lenient};
use protocol::message::delay_levels::DelayLevels;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::waiting::{Done, Progress, TRANSACTIONS_GROUP, Turn, ended_halves, key_of};
use protocol::model::{ShardId, names as topics};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

/// The pending messages of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicPending {
    /// Timer messages.
    pub timers: u64,
    /// Delay level messages, most of which are consumer retries.
    pub delayed: u64,
    /// Half messages of open transactions.
    pub transactions: u64,
    /// Earliest due time, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_due: Option<i64>,
    /// Latest due time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_due: Option<i64>,
}

impl TopicPending {
    fn due(&mut self, due_ms: i64) {
        self.first_due = Some(self.first_due.map_or(due_ms, |first| first.min(due_ms)));
        self.last_due = Some(self.last_due.map_or(due_ms, |last| last.max(due_ms)));
    }
}

/// Accumulates the pending messages of the scanned shards.
#[derive(Debug)]
pub struct Pending {
    shards: u32,
    levels: DelayLevels,
    /// Delivery progress of the current shard.
    progress: Progress,
    topics: BTreeMap<String, TopicPending>,
    /// The destination topic of each open transaction, by the queue and offset of its half message.
    halves: BTreeMap<(u32, i64), String>,
    /// The offset below which all transactions have ended, by half queue. Some of them have no op record.
    halves_from: BTreeMap<i32, i64>,
    /// The half message queue of the current shard.
    half_queue: Option<u32>,
    /// Half messages in queue 0 that an Apache broker committed or rolled back. Queue 0 may be in another shard.
    ended_by_apache: Vec<i64>,
}

impl Pending {
    #[must_use]
    pub fn new(store: &Store) -> Pending {
        let shards = match store {
            Store::RingMq(files) => files.description.shards.get(),
            Store::Apache(_) => 1,
        };
        Pending {
            shards: u32::from(shards),
            levels: DelayLevels::default(),
            progress: Progress::default(),
            topics: BTreeMap::new(),
            halves: BTreeMap::new(),
            halves_from: BTreeMap::new(),
            half_queue: None,
            ended_by_apache: Vec::new(),
        }
    }

    /// Loads a shard's delivery progress before it is scanned.
    ///
    /// # Errors
    /// [`RunError`]
    pub fn begin(&mut self, store: &Store, shard: ShardId) -> Result<(), RunError> {
        self.half_queue = None;
        self.halves_from = halves_from(match store {
            Store::RingMq(files) => files.root(),
            Store::Apache(apache) => apache.root(),
        })?;
        self.progress = match store {
            Store::RingMq(_) => progress_of(store, shard)?,
            Store::Apache(apache) => apache_progress(apache.root())?,
        };
        Ok(())
    }

    /// Counts a message if it is pending.
    pub fn take(&mut self, record: &RecordView<'_>) {
        let (queue_id, queue_offset) = (record.queue_id.get(), record.queue_offset.0);
        match record.topic {
            topics::TIMER_TOPIC if self.is_pending_timer(record) => {
                let topic = self.topic_of(record);
                topic.timers += 1;
                topic.due(turn_of(record).due_ms());
            }
            topics::SCHEDULE_TOPIC => {
                let level = record.queue_id.to_wire().saturating_add(1);
                if queue_offset >= self.progress.level(level) {
                    let due_ms = self.levels.due_ms(record).unwrap_or(record.store_timestamp);
                    let topic = self.topic_of(record);
                    topic.delayed += 1;
                    topic.due(due_ms);
                }
            }
            topics::TRANS_HALF_TOPIC => {
                self.half_queue = Some(queue_id);
                let from = self.halves_from.get(&record.queue_id.to_wire());
                if from.is_none_or(|from| queue_offset >= *from) {
                    let topic = record.property(names::REAL_TOPIC).unwrap_or_default();
                    self.halves.insert((queue_id, queue_offset), topic.to_owned());
                }
            }
            topics::TRANS_OP_HALF_TOPIC if queue_id == 0 => self.ended_by_apache.extend(ended_halves(record.body)),
            topics::TRANS_OP_HALF_TOPIC => {
                for queue_offset in ended_halves(record.body) {
                    if let Some(half_queue) = self.half_queue {
                        self.halves.remove(&(half_queue, queue_offset));
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether a record of the timer topic in the current shard is a message that has not been delivered.
    pub(crate) fn is_pending_timer(&self, timer: &RecordView<'_>) -> bool {
        let lane = usize::try_from(timer.queue_id.get() / self.shards).unwrap_or(usize::MAX);
        let turn = turn_of(timer);
        !turn.is_recall() && self.progress.lane(lane).leaves(turn)
    }

    fn topic_of(&mut self, record: &RecordView<'_>) -> &mut TopicPending {
        let topic = record.property(names::REAL_TOPIC).unwrap_or_default();
        self.topics.entry(topic.to_owned()).or_default()
    }

    /// Returns the pending messages per topic, after all shards have been scanned.
    #[must_use]
    pub fn end(mut self) -> BTreeMap<String, TopicPending> {
        for queue_offset in self.ended_by_apache {
            self.halves.remove(&(0, queue_offset));
        }
        for topic in self.halves.into_values() {
            self.topics.entry(topic).or_default().transactions += 1;
        }
        self.topics
    }
}

/// The place of a timer message in the order of delivery.
pub(crate) fn turn_of(timer: &RecordView<'_>) -> Turn {
    Turn {
        key: key_of(timer),
        queue_offset: timer.queue_offset,
    }
}

/// Reads a RingMQ shard's delivery progress from its last checkpoint and the log after it.
fn progress_of(store: &Store, shard: ShardId) -> Result<Progress, RunError> {
    let mut tables = Tables::default();
    // The other kinds would make memory grow with the log.
    let mut take_progress = |kind: u16, payload: &[u8]| {
        if kind == Kind::DelayProgress as u16
            && let Ok(record) = Meta::decode(kind, payload)
        {
            tables.apply(record);
        }
    };
    let mut scan = store.scan(shard)?;
    if let Store::RingMq(files) = store
        && let Some(checkpoint) = files.checkpoint(shard)?
    {
        for record in &checkpoint.metadata {
            take_progress(record.kind, &record.payload);
        }
        scan.skip_to_segment_of(checkpoint.start);
    }
    let mut take = |_position, item: Item<'_>| {
        if let Item::Metadata(bytes) = item
            && let Some(metadata) = Metadata::decode(bytes)
        {
            take_progress(metadata.kind, metadata.payload);
        }
        Ok(())
    };
    while scan.next(&mut take)?.is_none() {}
    Ok(tables.progress)
}

/// Reads the offsets of the transaction checks from `consumerOffset.json`, which both kinds of broker write.
fn halves_from(root: &Path) -> Result<BTreeMap<i32, i64>, Error> {
    let text = read_if_exists(&root.join("config").join(CONSUMER_OFFSETS))?;
    let file = text.and_then(|text| lenient::from_slice::<ConsumerOffsetSerializeWrapper>(&text).ok());
    let key = format!("{}@{TRANSACTIONS_GROUP}", topics::TRANS_HALF_TOPIC);
    Ok(file
        .and_then(|mut file| file.offset_table.remove(&key))
        .unwrap_or_default())
}

/// Reads an Apache broker's delivery progress from `delayOffset.json` and `timercheck`. The first field of `timercheck`
/// is the time up to which timer messages were delivered.
fn apache_progress(root: &Path) -> Result<Progress, Error> {
    let mut progress = Progress::default();
    let config = root.join("config");
    let offsets = read_if_exists(&config.join(DELAY_OFFSETS))?;
    let offsets: DelayOffsets = offsets.and_then(|text| from_slice(&text).ok()).unwrap_or_default();
    progress.extend(offsets.offset_table);
    let checkpoint = read_if_exists(&config.join(migration::TIMER_CHECKPOINT_FILE))?;
    if let Some(delivered_to) = checkpoint.as_deref().and_then(<[u8]>::first_chunk) {
        progress.extend(Done::before(i64::from_be_bytes(*delivered_to)).stored_values(0));
    }
    Ok(progress)
}
