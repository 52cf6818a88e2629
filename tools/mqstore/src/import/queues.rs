//! Decides what each queue of the new store must hold, and checks the commitlog against Apache's consume queues.
//!
//! The consume queues are read first. The scan of the log then sums the position, size and offset of the records that
//! each of them should point to. Equal sums show that every entry has its record, in constant memory per queue. Entries
//! below the start of the log belong to expired messages.

use super::Error;
use crate::apache_store::ApacheStore;
use crate::apache_store::consume_queue::{QueueKind, QueueName, Slot};
use crate::files;
use crate::migrate::digest::{Differences, Digest, each_queue};
use crate::verify::{Queues, queue_mut};
use migration::{Loss, Plan, SourceDelays, listed};
use mqadmin::output::counted;
use protocol::body::topic::TopicConfig;
use protocol::message::record::RecordView;
use protocol::model::names;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::RangeInclusive;

/// What a queue of the new store must hold.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Expected {
    pub(super) digest: Digest,
    /// The offset of the queue's next message.
    pub(super) end: i64,
    /// The position of the queue's first record. Earlier ones belong to a deleted topic, and are not imported.
    pub(super) from: u64,
}

/// The result of the comparison.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SourceQueues {
    pub(super) expected: Queues<Expected>,
    /// Whether the consume queues confirm that the commitlog is complete.
    pub(super) confirmed: bool,
    /// Records at a queue offset that an earlier record has.
    pub(super) repeated: u64,
    /// Offsets without a record, within queues.
    pub(super) missing: u64,
    /// Messages of deleted topics.
    pub(super) deleted: u64,
    /// Messages that have an entry below the start of the log.
    pub(super) expired: u64,
}

impl SourceQueues {
    /// Whether the record that the source has at `position` is imported.
    pub(super) fn wants(&self, position: u64, record: &RecordView<'_>) -> bool {
        let queue = self.expected.get(record.topic);
        let queue = queue.and_then(|queues| queues.get(&record.queue_id.get()));
        // A second record at offset 0 would make the shard delete the queue.
        let is_wanted = |from| position == from || position > from && record.queue_offset.0 != 0;
        !engine::in_consume_queue(record) || queue.is_none_or(|queue| is_wanted(queue.from))
    }
}

/// The number and the checksum of a set of consume queue entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct EntrySum {
    count: u64,
    sum: u64,
}

impl EntrySum {
    fn add(&mut self, position: u64, size: u64, offset: Option<u64>) {
        let mut hasher = DefaultHasher::new();
        (position, size, offset).hash(&mut hasher);
        self.count += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }
}

/// One of Apache's consume queues.
#[derive(Debug)]
struct Entries {
    kind: QueueKind,
    /// The positions of the first and the last entry that have not expired.
    positions: Option<RangeInclusive<u64>>,
    sum: EntrySum,
    /// The tag field of the last entry. For a delay level, it is the due time.
    last_tag_hash: i64,
    /// The offset of the next message.
    end: i64,
}

#[derive(Debug, Default)]
struct Queue {
    entries: Option<Entries>,
    expected: Expected,
    /// The entries that the log implies, within the positions of `entries`.
    implied: EntrySum,
    /// Messages that have no entry.
    unindexed: u64,
    last_position: Option<u64>,
    last_store_time: i64,
    repeated: u64,
}

/// Compares the commitlog with the consume queues during the scan.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    queues: Queues<Queue>,
    /// The delay of the newest message of each delay level.
    pub(super) delays: SourceDelays,
    /// The end of the last record that has an entry, or 0 if all entries have expired.
    dispatched_to: u64,
    expired: u64,
    deleted: u64,
}

/// The facts that tell a deleted queue from one that lacks its files.
#[derive(Debug)]
pub(super) struct Evidence<'a> {
    /// The topics of the broker, if its table is known.
    pub(super) topics: Option<&'a BTreeMap<String, TopicConfig>>,
    /// Whether the store has consume queues in RocksDB, in which case the files may be absent or stale.
    pub(super) has_database: bool,
    pub(super) after_crash: bool,
}

impl Comparison {
    /// Reads the consume queues of a store whose log starts at `log_min`.
    pub(super) fn read(store: &ApacheStore, log_min: u64) -> Result<Comparison, Error> {
        let mut comparison = Comparison::default();
        for name in store.queues()? {
            let entries = comparison.read_queue(store, &name, log_min)?;
            if entries.end > 0 {
                queue_mut(&mut comparison.queues, &name.topic, name.queue_id).entries = Some(entries);
            }
        }
        Ok(comparison)
    }

    fn read_queue(&mut self, store: &ApacheStore, name: &QueueName, log_min: u64) -> Result<Entries, Error> {
        let unreadable = || files::Error::io("read a consume queue in", store.root());
        let mut queue = store.consume_queue(name)?;
        let (mut slot, end) = (queue.first_slot(), queue.end().map_err(unreadable())?);
        let mut entries = Entries {
            kind: name.kind,
            positions: None,
            sum: EntrySum::default(),
            last_tag_hash: 0,
            end: queue.next_offset().map_err(unreadable())?,
        };
        while slot < end {
            let slots = queue.slots(slot).map_err(unreadable())?;
            let count = slots.len().max(1) as u64;
            for (slot, found) in (slot..end).zip(slots) {
                let Slot::Entry(entry) = found else { continue };
                if entry.position < log_min {
                    self.expired += u64::from(entry.messages);
                } else {
                    let size = u64::from(entry.record_size);
                    let offset = (name.kind == QueueKind::Single).then_some(slot);
                    entries.sum.add(entry.position, size, offset);
                    entries.last_tag_hash = entry.tag_hash;
                    let first = entries.positions.map_or(entry.position, |known| *known.start());
                    entries.positions = Some(first..=entry.position);
                    self.dispatched_to = self.dispatched_to.max(entry.position.saturating_add(size));
                }
            }
            slot += count;
        }
        Ok(entries)
    }

    /// Adds a record for the new store, which was derived from the source's record of `size` bytes at `position`.
    pub(super) fn add(&mut self, position: u64, size: usize, record: &RecordView<'_>) {
        let queue = queue_mut(&mut self.queues, record.topic, record.queue_id.get());
        let offset = record.queue_offset.0;
        if queue.expected.digest.messages > 0 && offset < queue.expected.digest.next {
            // An export has both the copy of a message in an LMQ and its parent, which may name the LMQ too.
            let is_copy =
                record.topic.starts_with(names::LMQ_PREFIX) && record.store_timestamp <= queue.last_store_time;
            if offset != 0 || is_copy {
                queue.repeated += 1;
                return;
            }
            // The topic was deleted and created again.
            self.deleted += queue.expected.digest.messages;
            *queue = Queue {
                entries: queue.entries.take(),
                ..Queue::default()
            };
        }
        if queue.expected.digest.messages == 0 {
            queue.expected.from = position;
        }
        queue.last_store_time = record.store_timestamp;
        queue.expected.digest.add(offset, record);
        let is_first_of_batch = queue.last_position.replace(position) != Some(position);
        let entries = queue.entries.as_ref();
        if record.topic == names::SCHEDULE_TOPIC
            && let Some(entries) = entries
            && entries.positions.as_ref().is_some_and(|all| *all.end() == position)
        {
            self.delays.observe(record, entries.last_tag_hash);
        }
        match entries.filter(|entries| entries.positions.as_ref().is_some_and(|all| all.contains(&position))) {
            Some(entries) if entries.kind == QueueKind::Single => {
                queue.implied.add(position, size as u64, offset.try_into().ok());
            }
            Some(_batches) if is_first_of_batch => queue.implied.add(position, size as u64, None),
            Some(_batches) => {}
            None => queue.unindexed += 1,
        }
    }

    /// Whether an entry points into the commitlog.
    pub(super) fn has_entries(&self) -> bool {
        self.dispatched_to > 0
    }

    /// Adds the findings to the plan, after a scan that ended at `log_end`.
    pub(super) fn finish(mut self, log_end: u64, evidence: &Evidence<'_>, plan: &mut Plan) -> SourceQueues {
        let agrees = self.check_entries(log_end, evidence, plan);
        // Only consume queues that match the log are proof that a queue no longer exists.
        let is_complete = agrees && self.has_entries() && !evidence.has_database;
        let has_lost_queues = is_complete && self.drop_deleted(evidence, plan);
        let mut result = SourceQueues {
            deleted: self.deleted,
            expired: self.expired,
            ..SourceQueues::default()
        };
        let mut unindexed = 0;
        for (topic, queues) in self.queues {
            let queues = queues.into_iter().map(|(id, queue)| {
                let digest = queue.expected.digest;
                result.repeated += queue.repeated;
                result.missing += digest.next.abs_diff(digest.first).saturating_sub(digest.messages);
                unindexed += queue.unindexed;
                let end = match queue.entries {
                    Some(entries) if digest.messages == 0 => entries.end,
                    _ => digest.next,
                };
                (id, Expected { end, ..queue.expected })
            });
            let queues = queues.collect();
            result.expected.insert(topic, queues);
        }
        result.confirmed = agrees && !has_lost_queues && (is_complete || unindexed == 0);
        if result.expired > 0 {
            // Apache records no start of its log, so files that were not copied look the same.
            let note = "they precede the first commitlog file; if this store is a copy, check that it has all files";
            plan.skips("expired-messages", Some(result.expired), note);
        }
        if result.deleted > 0 {
            plan.skips("deleted-messages", Some(result.deleted), "their topics were deleted");
        }
        if unindexed > 0 {
            let note = "no consume queue file lists them, so they are verified against the commitlog only";
            plan.migrates("unindexed-messages", Some(unindexed), note);
        }
        result
    }

    /// Returns whether every entry has its record.
    fn check_entries(&self, log_end: u64, evidence: &Evidence<'_>, plan: &mut Plan) -> bool {
        let (mut differences, mut lacking) = (Differences::default(), 0);
        for (topic, id, queue) in each_queue(&self.queues) {
            let Some(entries) = queue.entries.as_ref().filter(|entries| entries.sum != queue.implied) else {
                continue;
            };
            lacking += entries.sum.count.saturating_sub(queue.implied.count);
            let (listed, found) = (counted(entries.sum.count, "entry"), queue.implied.count);
            if entries.sum.count == found {
                differences.add(topic, id, format_args!("its {listed} point to other records"));
            } else {
                differences.add(topic, id, format_args!("{listed}, but {}", counted(found, "record")));
            }
        }
        let has_queues = each_queue(&self.queues).any(|(_topic, _id, queue)| queue.entries.is_some());
        let has_records = each_queue(&self.queues).any(|(_topic, _id, queue)| queue.last_position.is_some());
        let found = match differences.check() {
            Err(differences) if self.dispatched_to > log_end => format!(
                "the commitlog ends at {log_end}, but the consume queues reach {}; it does not match {differences}",
                self.dispatched_to
            ),
            Err(differences) => format!("the commitlog does not match {differences}"),
            Ok(()) if has_queues && has_records && !self.has_entries() && !evidence.has_database => {
                "no consume queue entry points into the commitlog".to_owned()
            }
            Ok(()) => return true,
        };
        plan.loses(Loss::IncompleteCommitlog, (lacking > 0).then_some(lacking), found);
        false
    }

    /// Excludes the queues that have records but no files. Returns whether some may not have been deleted.
    fn drop_deleted(&mut self, evidence: &Evidence<'_>, plan: &mut Plan) -> bool {
        let Some(topics) = evidence.topics else { return false };
        let mut doubtful: BTreeMap<&str, u64> = BTreeMap::new();
        for (topic, queues) in &mut self.queues {
            // The broker's own topics are never deleted, and need not be in its table.
            if names::is_system_topic(topic) {
                continue;
            }
            // The files of an LMQ with a slash in its name are in nested directories, which Apache's broker does not
            // list either.
            if topic.contains('/') {
                continue;
            }
            let indexed = queues.values().filter(|queue| queue.entries.is_some());
            let starts = indexed.map(|queue| (queue.expected.digest.first == 0).then_some(queue.expected.from));
            let created_at = starts.min().flatten();
            for queue in queues.values_mut().filter(|queue| queue.entries.is_none()) {
                if evidence.after_crash && queue.last_position >= Some(self.dispatched_to) {
                    continue;
                }
                let messages = queue.expected.digest.messages;
                if topics.contains_key(topic) && queue.last_position >= created_at {
                    *doubtful.entry(topic).or_default() += messages;
                } else {
                    self.deleted += messages;
                }
                *queue = Queue::default();
                queue.expected.from = u64::MAX;
            }
        }
        if !doubtful.is_empty() {
            let found = format!("queues of {} have messages but no files", listed(doubtful.keys()));
            plan.loses(Loss::MissingConsumeQueues, Some(doubtful.values().sum()), found);
        }
        !doubtful.is_empty()
    }
}
