//! Moves the metadata records of each shard to the new shards. This module does no I/O.
//!
//! A checkpoint holds a snapshot, and after a recovery also the changes that were logged since. The records of a shard
//! therefore keep their order. [`Tables::read`] matches every kind of record, so a new kind does not compile until it is
//! handled here.

use super::placement::{Copies, Layout, home_of};
use super::waiting_groups::WaitingGroups;
use engine::MetaRecord;
use metadata::meta::history::HistoryRecord;
use metadata::meta::pop::{PopChange, PopEvent};
use metadata::meta::{
    DelayProgress, GroupActivity, GroupOffsets, MemberStart, Meta, OffsetChanges, OffsetsRemoved, QueueStart,
    TopicChange, UnreadLoss,
};
use metadata::redelivery::Redelivered;
use protocol::message::waiting::{Done, Progress, TRANSACTIONS_GROUP};
use protocol::model::{QueueId, ShardCount, ShardId, names as topics};
use std::collections::{BTreeMap, BTreeSet};

/// The metadata of one shard.
#[derive(Debug)]
pub(super) struct Tables {
    shard: ShardId,
    shards: ShardCount,
    /// The records of the control tables, unchanged.
    control: Vec<MetaRecord>,
    /// Consumer progress, in log order, because a pop also sets the consumer offset.
    consumers: Vec<ConsumerRecord>,
    offset_bases: BTreeSet<i64>,
    retired_base: Option<i64>,
    losses: Vec<UnreadLoss>,
    redelivered: Vec<Redelivered>,
    waiting: WaitingGroups,
    /// The number of readable queues of each topic in the control tables.
    queue_counts: BTreeMap<String, u32>,
    /// The last record of each topic and group.
    activity: BTreeMap<(String, String), GroupActivity>,
    member_starts: BTreeMap<(String, String), MemberStart>,
    /// The last start offset of each queue that has one, by topic.
    starts: BTreeMap<String, BTreeMap<QueueId, i64>>,
    progress: Progress,
    /// The delay levels that have progress.
    levels: BTreeSet<i32>,
    /// The number of offsets and pop records whose queue has another home shard. No request can reach them.
    pub(super) misplaced: u64,
}

#[derive(Debug)]
enum ConsumerRecord {
    Offsets(Vec<GroupOffsets>),
    Pop(PopChange),
    History(HistoryRecord),
}

/// The removals that follow a record.
#[derive(Debug, Default)]
struct Removals {
    topics: BTreeSet<String>,
    groups: BTreeSet<String>,
    pairs: BTreeMap<String, BTreeSet<String>>,
}

impl Removals {
    fn add(&mut self, removed: OffsetsRemoved) -> Result<(), String> {
        match (removed.topic, removed.consumer_group) {
            (Some(topic), Some(group)) => self.pairs.entry(topic).or_default().insert(group),
            (Some(topic), None) => self.topics.insert(topic),
            (None, Some(group)) => self.groups.insert(group),
            (None, None) => return Err("a removal of consumer offsets names no topic and no group".to_owned()),
        };
        Ok(())
    }

    fn cover(&self, topic: &str, group: &str) -> bool {
        self.topics.contains(topic)
            || self.groups.contains(group)
            || self.pairs.get(topic).is_some_and(|groups| groups.contains(group))
    }
}

impl Tables {
    /// Decodes the metadata of a shard's checkpoint.
    ///
    /// # Errors
    /// Describes the first record that is not recognized.
    pub(super) fn read(records: &[MetaRecord], shard: ShardId, shards: ShardCount) -> Result<Tables, String> {
        let mut tables = Tables {
            shard,
            shards,
            control: Vec::new(),
            consumers: Vec::new(),
            offset_bases: BTreeSet::new(),
            retired_base: None,
            losses: Vec::new(),
            redelivered: Vec::new(),
            waiting: WaitingGroups::default(),
            queue_counts: BTreeMap::new(),
            activity: BTreeMap::new(),
            member_starts: BTreeMap::new(),
            starts: BTreeMap::new(),
            progress: Progress::default(),
            levels: BTreeSet::new(),
            misplaced: 0,
        };
        // A removal covers only the earlier records of its own shard. In a new shard it would also hit those of others,
        // so it is applied here, from the last record to the first.
        let mut removals = Removals::default();
        for record in records.iter().rev() {
            let Some(meta) = recognize(record.kind, &record.payload)? else {
                continue;
            };
            match meta {
                Meta::Topic(TopicChange { config, .. }) => {
                    let count = u32::try_from(config.read_queue_nums).unwrap_or(0);
                    tables.queue_counts.entry(config.topic_name.clone()).or_insert(count);
                    tables.control.push(record.clone());
                }
                Meta::TopicDeleted(_)
                | Meta::QueueMapping(_)
                | Meta::SubscriptionGroup(_)
                | Meta::SubscriptionGroupDeleted(_)
                | Meta::GroupForbidden(_)
                | Meta::RequestMode(_)
                | Meta::ColdReadLimit(_)
                | Meta::Quota(_)
                | Meta::Account(_)
                | Meta::AccountDeleted(_)
                | Meta::Drain(_)
                | Meta::QueuesLocked(_)
                | Meta::QueuesUnlocked(_) => tables.control.push(record.clone()),
                Meta::ConsumerOffsets(OffsetChanges { mut groups }) => {
                    groups.retain(|group| !removals.cover(&group.topic, &group.consumer_group));
                    tables.add_offsets(groups);
                }
                Meta::Pop(change) if removals.cover(&change.topic, &change.consumer_group) => {}
                Meta::Pop(change) if !tables.is_home(&change.topic, change.queue_id) => tables.misplaced += 1,
                Meta::Pop(change) => tables.consumers.push(ConsumerRecord::Pop(change)),
                Meta::ConsumerOffsetsRemoved(removed) => removals.add(removed)?,
                Meta::OffsetBase(base) => tables.offset_bases.extend([base]),
                Meta::OffsetBaseRetired(base) => tables.retired_base = tables.retired_base.max(Some(base)),
                Meta::LossWindows(change) => tables.waiting.take(change, |topic, group| removals.cover(topic, group)),
                // For a group without offsets, any position in the new log would check nothing or replay whole queues.
                Meta::LossPoint(_) | Meta::Redirects(_) => {}
                Meta::UnreadLoss(loss) if removals.cover(&loss.topic, &loss.consumer_group) => {}
                Meta::UnreadLoss(loss) => tables.losses.push(loss),
                Meta::Redelivered(one) if removals.cover(&one.topic, topics::TOOLS_GROUP) => {}
                Meta::Redelivered(one) => tables.redelivered.push(one),
                Meta::ReadHistory(one) if removals.cover(&one.topic, &one.consumer_group) => {}
                Meta::ReadHistory(one) => tables.consumers.push(ConsumerRecord::History(one)),
                // It describes ranges of the old log. The new master begins another.
                Meta::ExpiryClock(_) => {}
                Meta::GroupActivity(one) if removals.cover(&one.topic, &one.consumer_group) => {}
                Meta::GroupActivity(one) => {
                    let pair = (one.topic.clone(), one.consumer_group.clone());
                    tables.activity.entry(pair).or_insert(one);
                }
                Meta::MemberStart(one) if removals.cover(&one.topic, &one.member) => {}
                Meta::MemberStart(one) => {
                    let pair = (one.topic.clone(), one.member.clone());
                    tables.member_starts.entry(pair).or_insert(one);
                }
                Meta::QueueStart(start) if removals.topics.contains(&start.topic) => {}
                Meta::QueueStart(start) => {
                    let queues = tables.starts.entry(start.topic).or_default();
                    queues.entry(start.queue_id).or_insert(start.queue_offset);
                }
                // Negative numbers belong to the timer lanes.
                Meta::DelayProgress(values) => {
                    let numbers = values.iter().map(|value| value.delay_level);
                    tables.levels.extend(numbers.filter(|&number| number > 0));
                }
                // A position in the old log. Without it, compaction inspects the older values again, and finds that
                // their copies have superseded them.
                Meta::CompactedTo(_) => {}
                // The source is refused unless the catalog is empty.
                Meta::Tiered(_) => {}
            }
        }
        if shard != ShardId::ZERO && !tables.control.is_empty() {
            return Err("a control table record is valid only in shard 0".to_owned());
        }
        tables.control.reverse();
        tables.consumers.reverse();
        tables.losses.reverse();
        for record in records {
            tables.progress.take(record.kind, &record.payload);
        }
        Ok(tables)
    }

    fn is_home(&self, topic: &str, queue_id: QueueId) -> bool {
        home_of(topic, queue_id.get(), self.shards) == self.shard
    }

    fn add_offsets(&mut self, mut groups: Vec<GroupOffsets>) {
        for GroupOffsets {
            topic,
            consumer_group,
            offsets,
        } in &mut groups
        {
            self.waiting.take_offsets(topic, consumer_group);
            let before = offsets.len();
            offsets.retain(|change| self.is_home(topic, change.queue_id));
            self.misplaced += (before - offsets.len()) as u64;
        }
        self.consumers.push(ConsumerRecord::Offsets(groups));
    }

    /// The offset below which a queue's messages have expired or were purged.
    pub(super) fn start_offset(&self, topic: &str, queue_id: QueueId) -> i64 {
        let start = self.starts.get(topic).and_then(|queues| queues.get(&queue_id));
        start.copied().unwrap_or(0)
    }

    pub(super) fn lane(&self, lane: usize) -> Done {
        self.progress.lane(lane)
    }

    /// The offset from which a broker would load a half queue or an op queue.
    pub(super) fn transaction_offset(&self, topic: &str, queue_id: QueueId) -> i64 {
        let groups = self.consumers.iter().flat_map(|record| match record {
            ConsumerRecord::Offsets(groups) => &groups[..],
            ConsumerRecord::Pop(_) | ConsumerRecord::History(_) => &[],
        });
        let own = groups.filter(|group| group.topic == topic && group.consumer_group == TRANSACTIONS_GROUP);
        let last = own
            .flat_map(|group| &group.offsets)
            .rfind(|change| change.queue_id == queue_id);
        last.map_or(0, |change| change.queue_offset)
    }

    /// The queue offset of each relocated in-flight message's copy, with the topic and queue of the original.
    pub(super) fn in_flight_copies(&self) -> impl Iterator<Item = (i64, &str, QueueId)> {
        let changes = self.consumers.iter().filter_map(|record| match record {
            ConsumerRecord::Offsets(_) | ConsumerRecord::History(_) => None,
            ConsumerRecord::Pop(change) => Some(change),
        });
        changes.flat_map(|change| {
            let copies = change.events.iter().flat_map(|event| match event {
                PopEvent::Relocated { copies } => &copies[..],
                PopEvent::Begin { .. } | PopEvent::Popped(_) | PopEvent::Acked { .. } => &[],
            });
            copies.map(|&(_original, copy)| (copy, change.topic.as_str(), change.queue_id))
        })
    }

    fn rehome(&self, shards: ShardCount, copies: &Copies, out: &mut [Vec<MetaRecord>]) {
        out[ShardId::ZERO.index()].extend_from_slice(&self.control);
        let mut push = |shard: ShardId, meta: Meta| out[shard.index()].push(meta.to_record());
        let bases = self.offset_bases.iter().copied().map(Meta::OffsetBase);
        for record in bases.chain(self.retired_base.map(Meta::OffsetBaseRetired)) {
            shards.shards().for_each(|shard| push(shard, record.clone()));
        }
        for one in &self.redelivered {
            push(
                home_of(&one.topic, one.queue_id.get(), shards),
                Meta::Redelivered(one.clone()),
            );
        }
        for loss in &self.losses {
            push(
                home_of(&loss.topic, loss.queue_id.get(), shards),
                Meta::UnreadLoss(loss.clone()),
            );
        }
        for start in self.member_starts.values() {
            push(home_of(&start.topic, 0, shards), Meta::MemberStart(start.clone()));
        }
        for (topic, queues) in &self.starts {
            for (&queue_id, &queue_offset) in queues {
                let start = QueueStart {
                    topic: topic.clone(),
                    queue_id,
                    queue_offset,
                };
                push(home_of(topic, queue_id.get(), shards), Meta::QueueStart(start));
            }
        }
        for record in &self.consumers {
            match record {
                ConsumerRecord::Offsets(groups) => {
                    for (shard, groups) in split(groups, shards) {
                        let pairs = groups.iter().map(|one| (one.topic.clone(), one.consumer_group.clone()));
                        for activity in pairs.filter_map(|pair| self.activity.get(&pair)) {
                            push(shard, Meta::GroupActivity(activity.clone()));
                        }
                        push(shard, Meta::ConsumerOffsets(OffsetChanges { groups }));
                    }
                }
                ConsumerRecord::Pop(change) if Layout::of(&change.topic, change.queue_id.get()) == Layout::Kept => {
                    let home = home_of(&change.topic, change.queue_id.get(), shards);
                    push(home, Meta::Pop(self.with_new_copies(change, copies)));
                }
                ConsumerRecord::History(one) if Layout::of(&one.topic, one.queue_id.get()) == Layout::Kept => {
                    push(
                        home_of(&one.topic, one.queue_id.get(), shards),
                        Meta::ReadHistory(one.clone()),
                    );
                }
                ConsumerRecord::Pop(_) | ConsumerRecord::History(_) => {}
            }
        }
        let levels = self.levels.iter().map(|&level| {
            let values = vec![(level, self.progress.level(level))];
            (topics::SCHEDULE_TOPIC, (level - 1).unsigned_abs(), values)
        });
        // The other lanes contain only pending timers afterwards, and need no progress.
        let imported = Some(self.lane(0)).filter(|done| *done != Done::default());
        let imported = imported.map(|done| (topics::TIMER_TOPIC, 0, done.stored_values(0).to_vec()));
        for (topic, queue_id, values) in levels.chain(imported) {
            if home_of(topic, queue_id, self.shards) == self.shard {
                let values = values.into_iter().map(|(delay_level, queue_offset)| DelayProgress {
                    delay_level,
                    queue_offset,
                });
                push(home_of(topic, queue_id, shards), Meta::DelayProgress(values.collect()));
            }
        }
    }

    /// Points a change at the new copies of its messages. A copy that has expired or is lost has no successor.
    fn with_new_copies(&self, change: &PopChange, new: &Copies) -> PopChange {
        let mut change = change.clone();
        for event in &mut change.events {
            match event {
                PopEvent::Relocated { copies } => {
                    let moved = |&(original, copy): &(i64, i64)| Some((original, *new.get(&(self.shard, copy))?));
                    *copies = copies.iter().filter_map(moved).collect();
                }
                PopEvent::Begin { .. } | PopEvent::Popped(_) | PopEvent::Acked { .. } => {}
            }
        }
        change
    }
}

/// Decodes a broker's record. Returns `None` for a record of the engine, whose effect is part of the queues.
///
/// # Errors
/// Describes a record that this version does not know.
pub(super) fn recognize(kind: u16, payload: &[u8]) -> Result<Option<Meta>, String> {
    if engine::inspect::is_engine_record(kind, payload) {
        Ok(None)
    } else if engine::is_brokers_kind(kind) {
        Meta::decode(kind, payload).map(Some).map_err(|error| error.to_string())
    } else {
        Err(format!("unknown storage engine record of kind {kind}"))
    }
}

/// Returns the metadata records of each new shard.
pub(super) fn rehome<'a>(
    tables: impl Iterator<Item = &'a Tables>,
    shards: ShardCount,
    copies: &Copies,
) -> Vec<Vec<MetaRecord>> {
    let mut out = vec![Vec::new(); usize::from(shards.get())];
    let all = Vec::from_iter(tables);
    all.iter().for_each(|tables| tables.rehome(shards, copies, &mut out));
    // An LMQ is in no table, and has one queue.
    let queue_count = |topic: &str| {
        all.iter()
            .find_map(|tables| tables.queue_counts.get(topic))
            .map_or(1, |&count| count)
    };
    for (home, record) in all.iter().flat_map(|tables| tables.waiting.rehome(queue_count, shards)) {
        out[home.index()].push(Meta::LossWindows(record).to_record());
    }
    out
}

/// Splits offsets by their new home shard. Offsets in queues that are rebuilt have no meaning afterwards.
fn split(groups: &[GroupOffsets], shards: ShardCount) -> BTreeMap<ShardId, Vec<GroupOffsets>> {
    let mut by_shard: BTreeMap<ShardId, Vec<GroupOffsets>> = BTreeMap::new();
    for group in groups {
        let mut parts: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for change in &group.offsets {
            if Layout::of(&group.topic, change.queue_id.get()) == Layout::Kept {
                let home = home_of(&group.topic, change.queue_id.get(), shards);
                parts.entry(home).or_default().push(*change);
            }
        }
        for (shard, offsets) in parts {
            by_shard.entry(shard).or_default().push(GroupOffsets {
                topic: group.topic.clone(),
                consumer_group: group.consumer_group.clone(),
                offsets,
            });
        }
    }
    by_shard
}
