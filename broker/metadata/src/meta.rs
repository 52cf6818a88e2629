//! Metadata records, which persist the broker's tables. A record is a kind and a payload in a shard's log. Recovery
//! applies the records of the last checkpoint and then, in order, those written since.
//!
//! Payloads are big-endian and begin with a format version byte, currently 1. A string is a u16 length followed by
//! UTF-8 bytes. Shard 0 stores the kinds 1 to 5, L + 23, L + 24, L + 32, L + 33, L + 41, L + 42 and L + 60. The other
//! kinds are stored in the home shard of their queues.
//!
//! | kind | meaning | payload after the version byte |
//! |---|---|---|
//! | 1 | topic created or updated | table version, settings as JSON |
//! | 2 | topic deleted | table version, topic |
//! | 3 | subscription group created or updated | table version, settings as JSON |
//! | 4 | subscription group deleted | table version, group |
//! | 5 | a group's forbidden permissions on a topic | table version, group, topic, bits i32 |
//! | 6 | consumer offsets | count u32 of (topic, group, count u32 of (queue ID i32, queue offset i64, state u8)) |
//! | 7 | consumer offsets removed | topic, group; an empty string means all |
//! | 8 | delay progress | count u32 of (delay level i32, queue offset i64); negative levels hold timer progress |
//! | L + 15 | a group's request mode for a topic | the mode as JSON |
//! | L + 16 | change of a group's in-flight messages in a queue | see [`pop`] |
//! | L + 23 | queue mapping of a static topic | table version, mapping as JSON |
//! | L + 24 | a group's cold read limit | bytes per five seconds i64 (0 for no per-group limit), group |
//! | L + 32 | user created or updated, with its ACL | the account as JSON |
//! | L + 33 | user deleted | name |
//! | L + 41 | queue locks acquired or renewed | JSON body of request 41, with the granted queues |
//! | L + 42 | queue locks released | JSON body of request 42 |
//! | L + 50 | position up to which compacted values were relocated | log position i64 |
//! | L + 51 | in-flight messages relocated | as for L + 16, see [`pop`] |
//! | L + 60 | quota set, or deleted if it has no limits | the quota as JSON |
//! | L + 61 | the replica group was drained, or its drain was lifted; stored in shard 0 | the drain as JSON, or null |
//! | L + 65 | redelivered dead letters of a queue; stored in any shard | topic, queue ID i32, sequence i64, store time i64, count u32 of (start i64, end i64), count u32 of (queue offset i64, time i64) |
//! | L + 70 | change of the shard's catalog of tiered storage | see `tiered::record` |
//! | L + 80 | offset base of the shard's queues | queue offset i64 |
//! | L + 81 | messages that a group lost unread in a queue | topic, group, queue ID i32, total i64, counted to i64, time i64 |
//! | L + 82 | loss point of the shard | log position i64, suspect below i64, in its window u8 |
//! | L + 83 | the offset bases up to this one make no further gaps | queue offset i64 |
//! | L + 84 | positions from which a group was redirected in a queue | topic, group, queue ID i32, count u32 of i64 |
//! | L + 85 | start of a queue, whose earlier messages have expired or were purged | topic, queue ID i32, queue offset i64 |
//! | L + 86 | reading of the clock by which the shard's messages expire | the fields of [`ClockReading`] as i64, with a count u32 of ranges |
//! | L + 90 | when a group last consumed a topic | topic, group, time i64 (0 after a skip) |
//! | L + 93 | windows after a loss | 0 and log position i64, 1 and seconds i32, or 2 and count u32 of (topic, group, [`GroupWindow`]) |
//! | L + 97 | change of a group's read history in a queue | see [`history`] |
//!
//! L is `engine::LATER_META_KINDS`. Release 0.1.0 skips kinds from L up, so its brokers can replicate newer ones. New
//! kinds must be in that range.
//!
//! The table version is RocketMQ's data version: state version i64, timestamp i64 (milliseconds since the Unix epoch),
//! counter i64.
//!
//! Only brokers write these records, but they are read after every crash. A malformed payload is therefore an error
//! that names the kind and the problem, never a panic, and counts are checked against the remaining bytes.

mod clock;
mod codec;
pub mod history;
mod loss;
pub mod pop;
mod redelivered;

pub use clock::{ClockRange, ClockReading};
pub use codec::MetaError;
pub use loss::{GroupWindow, LossPoint, LossWindows, Redirects};

use crate::drain::Drain;
use crate::redelivery::Redelivered;
use auth::Account;
use codec::{Reader, Writer};
use engine::Position;
use protocol::body::assignment::SetMessageRequestModeRequestBody;
use protocol::body::group::{LockBatchRequestBody, SubscriptionGroupConfig, UnlockBatchRequestBody};
use protocol::body::route::QueueMapping;
use protocol::body::topic::{DataVersion, TopicConfig};
use protocol::model::QueueId;
use protocol::quota::Quota;
use std::sync::Arc;

/// The payload format version.
const FORMAT: u8 = 1;

/// The record kind of consumer offsets.
pub const OFFSETS_KIND: u16 = kind::CONSUMER_OFFSETS;

/// What a record means for a broker that is restored from a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restorability {
    /// A definition or a deletion.
    Table,
    /// It marks messages as done, which may depend on messages that were appended to other shards.
    Progress,
    /// It contains a password.
    Secret,
    /// It is not restored.
    Transient,
}

impl Restorability {
    #[must_use]
    pub fn of(record_kind: u16) -> Restorability {
        match record_kind {
            kind::CONSUMER_OFFSETS | kind::DELAY_PROGRESS | kind::POP | kind::POP_RELOCATED => Restorability::Progress,
            kind::REDELIVERED => Restorability::Progress,
            // Pre-release builds wrote accounts as kind 32.
            kind::ACCOUNT | 32 => Restorability::Secret,
            kind::QUEUES_LOCKED | kind::QUEUES_UNLOCKED | kind::COMPACTED_TO | kind::TIERED => Restorability::Transient,
            // The restored log has other positions, and its queues continue after a gap.
            kind::LOSS_POINT | kind::LOSS_WINDOWS | kind::REDIRECTS | kind::EXPIRY_CLOCK => Restorability::Transient,
            // The restored broker may not have the offsets to which it belongs.
            kind::GROUP_ACTIVITY | kind::MEMBER_START | kind::READ_HISTORY => Restorability::Transient,
            _ => Restorability::Table,
        }
    }
}

/// Record kinds, as stored in the log. Never reuse a number.
mod kind {
    use engine::LATER_META_KINDS as LATER;
    pub(super) const TOPIC: u16 = 1;
    pub(super) const TOPIC_DELETED: u16 = 2;
    pub(super) const SUBSCRIPTION_GROUP: u16 = 3;
    pub(super) const SUBSCRIPTION_GROUP_DELETED: u16 = 4;
    pub(super) const GROUP_FORBIDDEN: u16 = 5;
    pub(super) const CONSUMER_OFFSETS: u16 = 6;
    pub(super) const CONSUMER_OFFSETS_REMOVED: u16 = 7;
    pub(super) const DELAY_PROGRESS: u16 = protocol::message::waiting::PROGRESS_KIND;
    pub(super) const REQUEST_MODE: u16 = LATER + 15;
    pub(super) const POP: u16 = LATER + 16;
    pub(super) const QUEUE_MAPPING: u16 = LATER + 23;
    pub(super) const COLD_READ_LIMIT: u16 = LATER + 24;
    pub(super) const ACCOUNT: u16 = LATER + 32;
    pub(super) const ACCOUNT_DELETED: u16 = LATER + 33;
    pub(super) const QUEUES_LOCKED: u16 = LATER + 41;
    pub(super) const QUEUES_UNLOCKED: u16 = LATER + 42;
    pub(super) const COMPACTED_TO: u16 = LATER + 50;
    pub(super) const POP_RELOCATED: u16 = LATER + 51;
    pub(super) const DRAIN: u16 = LATER + 61;
    pub(super) const QUOTA: u16 = LATER + 60;
    pub(super) const REDELIVERED: u16 = LATER + 65;
    pub(super) const TIERED: u16 = LATER + 70;
    pub(super) const OFFSET_BASE: u16 = LATER + 80;
    pub(super) const UNREAD_LOSS: u16 = LATER + 81;
    pub(super) const LOSS_POINT: u16 = LATER + 82;
    pub(super) const LOSS_WINDOWS: u16 = LATER + 93;
    pub(super) const OFFSET_BASE_RETIRED: u16 = LATER + 83;
    pub(super) const REDIRECTS: u16 = LATER + 84;
    pub(super) const QUEUE_START: u16 = LATER + 85;
    pub(super) const EXPIRY_CLOCK: u16 = LATER + 86;
    pub(super) const READ_HISTORY: u16 = LATER + 97;
    pub(super) const GROUP_ACTIVITY: u16 = LATER + 90;
    pub(super) const MEMBER_START: u16 = LATER + 94;
}

/// One metadata record.
#[derive(Clone, Debug, PartialEq)]
pub enum Meta {
    /// A topic was created or updated.
    Topic(TopicChange),
    TopicDeleted(Deletion),
    /// The queue mapping of a static topic was set.
    QueueMapping(MappingChange),
    /// A subscription group was created or updated.
    SubscriptionGroup(GroupChange),
    SubscriptionGroupDeleted(Deletion),
    GroupForbidden(GroupForbidden),
    ConsumerOffsets(OffsetChanges),
    ConsumerOffsetsRemoved(OffsetsRemoved),
    /// The delivery progress of delayed and timer messages.
    DelayProgress(Vec<DelayProgress>),
    /// Messages of a queue were popped or acknowledged.
    Pop(pop::PopChange),
    /// Live values of compacted topics below this position in the shard's log have been relocated.
    CompactedTo(Position),
    /// A group's consumption mode for a topic was set to pull or pop.
    RequestMode(SetMessageRequestModeRequestBody),
    ColdReadLimit(ColdReadLimit),
    /// A quota was set, or deleted if it has no limits.
    Quota(Quota),
    /// A user was created or updated.
    Account(Arc<Account>),
    AccountDeleted(String),
    /// The replica group was drained, or with `None`, its drain was lifted.
    Drain(Option<Drain>),
    /// A client acquired or renewed queue locks.
    QueuesLocked(LockBatchRequestBody),
    /// A client released queue locks.
    QueuesUnlocked(UnlockBatchRequestBody),
    Redelivered(Redelivered),
    /// The catalog of tiered storage changed. The crate `tiered` defines the encoding.
    Tiered(Vec<u8>),
    /// See [`engine::OffsetBases`].
    OffsetBase(i64),
    OffsetBaseRetired(i64),
    LossPoint(LossPoint),
    LossWindows(LossWindows),
    Redirects(Redirects),
    UnreadLoss(UnreadLoss),
    ReadHistory(history::HistoryRecord),
    QueueStart(QueueStart),
    ExpiryClock(ClockReading),
    GroupActivity(GroupActivity),
    MemberStart(MemberStart),
}

/// The [member](protocol::broadcast_member) of a broadcasting group receives a topic's messages from this time on. It is
/// removed with the member's offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStart {
    pub topic: String,
    pub member: String,
    /// In Unix milliseconds.
    pub since_ms: i64,
}

/// When a group's clients last committed, popped or acknowledged in a topic, to within an hour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupActivity {
    pub topic: String,
    pub consumer_group: String,
    /// In Unix milliseconds; 0 if the group has skipped the topic's messages since.
    pub active_ms: i64,
}

/// The first message of a queue that has neither expired nor been purged. It holds until the topic is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStart {
    pub topic: String,
    pub queue_id: QueueId,
    pub queue_offset: i64,
}

/// The new state of a group's losses in one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadLoss {
    pub topic: String,
    pub consumer_group: String,
    pub queue_id: QueueId,
    pub loss: QueueLoss,
}

/// The messages of a queue that were deleted or corrupt before a group had consumed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLoss {
    pub messages: i64,
    /// The losses below this queue offset are counted.
    pub counted_to: i64,
    /// When the latest loss was found, in Unix milliseconds.
    pub found_ms: i64,
}

/// A created or updated topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    /// The table's version after this change.
    pub version: DataVersion,
    pub config: Arc<TopicConfig>,
}

/// The new queue mapping of a static topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappingChange {
    /// The topic table's version after this change.
    pub version: DataVersion,
    pub mapping: Arc<QueueMapping>,
}

/// A created or updated subscription group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// The table's version after this change.
    pub version: DataVersion,
    pub config: Arc<SubscriptionGroupConfig>,
}

/// The deletion of a topic or subscription group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The table's version after the deletion.
    pub version: DataVersion,
    pub name: String,
}

/// The permissions that a group is denied on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupForbidden {
    /// The table's version after this change.
    pub version: DataVersion,
    pub consumer_group: String,
    pub topic: String,
    /// Bits of RocketMQ's `PermName`; 0 means that nothing is forbidden.
    pub bits: i32,
}

/// Changed consumer offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetChanges {
    /// One entry per group and topic.
    pub groups: Vec<GroupOffsets>,
}

impl OffsetChanges {
    /// Clamps every offset to the end offset of its queue.
    #[must_use]
    pub fn clamped(mut self, end_of: impl Fn(&str, QueueId) -> i64) -> OffsetChanges {
        for group in &mut self.groups {
            for change in &mut group.offsets {
                change.queue_offset = change.queue_offset.min(end_of(&group.topic, change.queue_id));
            }
        }
        self
    }
}

/// Changed offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    pub topic: String,
    pub consumer_group: String,
    pub offsets: Vec<OffsetChange>,
}

/// A group's new offset in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetChange {
    pub queue_id: QueueId,
    pub queue_offset: i64,
    pub state: OffsetState,
}

/// How a consumer offset was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetState {
    /// A consumer committed it.
    Committed,
    /// An admin reset it, and the consumer has not been notified yet.
    ResetPending,
}

/// Removes the offsets of a topic, of a group, or of a group in a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsRemoved {
    /// `None` means all topics.
    pub topic: Option<String>,
    /// `None` means all groups.
    pub consumer_group: Option<String>,
}

/// The delivery progress of a delay level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayProgress {
    /// The delay level; 1 is the shortest delay.
    pub delay_level: i32,
    /// The next offset to read in the level's queue of `SCHEDULE_TOPIC_XXXX`.
    pub queue_offset: i64,
}

/// A consumer group's limit on cold reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdReadLimit {
    pub consumer_group: String,
    /// Bytes per five seconds. 0 removes the per-group limit.
    pub bytes: u64,
}

impl Meta {
    /// A record without effect, which every release can read. It only advances the log.
    #[must_use]
    pub fn barrier() -> Meta {
        Meta::ConsumerOffsets(OffsetChanges::default())
    }

    /// Whether the record belongs to the control tables, which are stored only in shard 0's log.
    #[must_use]
    pub fn is_control(&self) -> bool {
        match self {
            Meta::Topic(_)
            | Meta::TopicDeleted(_)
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
            | Meta::QueuesUnlocked(_) => true,
            Meta::ConsumerOffsets(_)
            | Meta::ConsumerOffsetsRemoved(_)
            | Meta::DelayProgress(_)
            | Meta::Pop(_)
            | Meta::Redelivered(_)
            | Meta::CompactedTo(_)
            | Meta::OffsetBase(_)
            | Meta::OffsetBaseRetired(_)
            | Meta::LossPoint(_)
            | Meta::LossWindows(_)
            | Meta::Redirects(_)
            | Meta::UnreadLoss(_)
            | Meta::ReadHistory(_)
            | Meta::QueueStart(_)
            | Meta::ExpiryClock(_)
            | Meta::GroupActivity(_)
            | Meta::MemberStart(_)
            | Meta::Tiered(_) => false,
        }
    }

    /// Appends the encoded payload to `payload` and returns the record's kind.
    pub fn encode(&self, payload: &mut Vec<u8>) -> u16 {
        let mut writer = Writer(payload);
        writer.u8(FORMAT);
        match self {
            Meta::Topic(change) => {
                write_version(change.version, &mut writer);
                write_json(&*change.config, &mut writer);
                kind::TOPIC
            }
            Meta::TopicDeleted(deletion) => {
                write_version(deletion.version, &mut writer);
                writer.text(&deletion.name);
                kind::TOPIC_DELETED
            }
            Meta::QueueMapping(change) => {
                write_version(change.version, &mut writer);
                write_json(&*change.mapping, &mut writer);
                kind::QUEUE_MAPPING
            }
            Meta::SubscriptionGroup(change) => {
                write_version(change.version, &mut writer);
                write_json(&*change.config, &mut writer);
                kind::SUBSCRIPTION_GROUP
            }
            Meta::SubscriptionGroupDeleted(deletion) => {
                write_version(deletion.version, &mut writer);
                writer.text(&deletion.name);
                kind::SUBSCRIPTION_GROUP_DELETED
            }
            Meta::GroupForbidden(forbidden) => {
                write_version(forbidden.version, &mut writer);
                writer.text(&forbidden.consumer_group);
                writer.text(&forbidden.topic);
                writer.i32(forbidden.bits);
                kind::GROUP_FORBIDDEN
            }
            Meta::ConsumerOffsets(changes) => {
                changes.write(&mut writer);
                kind::CONSUMER_OFFSETS
            }
            Meta::ConsumerOffsetsRemoved(removed) => {
                writer.text(removed.topic.as_deref().unwrap_or_default());
                writer.text(removed.consumer_group.as_deref().unwrap_or_default());
                kind::CONSUMER_OFFSETS_REMOVED
            }
            Meta::DelayProgress(levels) => {
                writer.count(levels.len());
                for level in levels {
                    writer.i32(level.delay_level);
                    writer.i64(level.queue_offset);
                }
                kind::DELAY_PROGRESS
            }
            Meta::RequestMode(mode) => {
                write_json(mode, &mut writer);
                kind::REQUEST_MODE
            }
            Meta::ColdReadLimit(limit) => {
                writer.i64(i64::try_from(limit.bytes).unwrap_or(i64::MAX));
                writer.text(&limit.consumer_group);
                kind::COLD_READ_LIMIT
            }
            Meta::Quota(quota) => {
                write_json(quota, &mut writer);
                kind::QUOTA
            }
            Meta::Pop(change) => change.view().write(&mut writer),
            Meta::CompactedTo(position) => {
                writer.position(*position);
                kind::COMPACTED_TO
            }
            Meta::Account(account) => {
                write_json(&**account, &mut writer);
                kind::ACCOUNT
            }
            Meta::AccountDeleted(username) => {
                writer.text(username);
                kind::ACCOUNT_DELETED
            }
            Meta::Drain(drain) => {
                write_json(drain, &mut writer);
                kind::DRAIN
            }
            Meta::QueuesLocked(locks) => {
                write_json(locks, &mut writer);
                kind::QUEUES_LOCKED
            }
            Meta::QueuesUnlocked(locks) => {
                write_json(locks, &mut writer);
                kind::QUEUES_UNLOCKED
            }
            Meta::Redelivered(record) => {
                record.write(&mut writer);
                kind::REDELIVERED
            }
            Meta::Tiered(change) => {
                writer.rest(change);
                kind::TIERED
            }
            Meta::OffsetBase(base) => {
                writer.i64(*base);
                kind::OFFSET_BASE
            }
            Meta::OffsetBaseRetired(base) => {
                writer.i64(*base);
                kind::OFFSET_BASE_RETIRED
            }
            Meta::LossPoint(point) => {
                point.write(&mut writer);
                kind::LOSS_POINT
            }
            Meta::LossWindows(record) => {
                record.write(&mut writer);
                kind::LOSS_WINDOWS
            }
            Meta::Redirects(record) => {
                record.write(&mut writer);
                kind::REDIRECTS
            }
            Meta::UnreadLoss(record) => {
                record.write(&mut writer);
                kind::UNREAD_LOSS
            }
            Meta::ReadHistory(record) => {
                record.write(&mut writer);
                kind::READ_HISTORY
            }
            Meta::QueueStart(start) => {
                writer.text(&start.topic);
                writer.i32(start.queue_id.to_wire());
                writer.i64(start.queue_offset);
                kind::QUEUE_START
            }
            Meta::ExpiryClock(reading) => {
                reading.write(&mut writer);
                kind::EXPIRY_CLOCK
            }
            Meta::GroupActivity(activity) => {
                writer.text(&activity.topic);
                writer.text(&activity.consumer_group);
                writer.i64(activity.active_ms);
                kind::GROUP_ACTIVITY
            }
            Meta::MemberStart(start) => {
                writer.text(&start.topic);
                writer.text(&start.member);
                writer.i64(start.since_ms);
                kind::MEMBER_START
            }
        }
    }

    /// Encodes the record for the log.
    #[must_use]
    pub fn to_record(&self) -> engine::MetaRecord {
        let mut payload = Vec::new();
        engine::MetaRecord {
            kind: self.encode(&mut payload),
            payload,
        }
    }

    /// Like [`Meta::decode`], but returns `None` for a record kind from a later version that is safe to skip.
    ///
    /// # Errors
    /// Same as [`Meta::decode`].
    pub fn decode_known(record: &engine::MetaRecord) -> Result<Option<Meta>, MetaError> {
        match Meta::decode(record.kind, &record.payload) {
            Err(MetaError::UnknownKind { kind }) if kind >= engine::LATER_META_KINDS => Ok(None),
            read => read.map(Some),
        }
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// The kind or format is unknown (a newer version wrote it), or the payload is truncated, too long or has an
    /// invalid value.
    pub fn decode(kind: u16, payload: &[u8]) -> Result<Meta, MetaError> {
        // Pre-release builds wrote these kinds without the offset.
        let kind = if matches!(kind, 15 | 16 | 32 | 33) {
            kind + engine::LATER_META_KINDS
        } else {
            kind
        };
        let mut reader = Reader::new(kind, payload);
        let format = reader.u8("format")?;
        if format != FORMAT {
            return Err(MetaError::UnknownFormat { kind, format });
        }
        let record = match kind {
            kind::TOPIC => Meta::Topic(TopicChange {
                version: read_version(&mut reader)?,
                config: Arc::new(read_json(&mut reader, "topic settings")?),
            }),
            kind::TOPIC_DELETED => Meta::TopicDeleted(read_deletion(&mut reader)?),
            kind::QUEUE_MAPPING => Meta::QueueMapping(MappingChange {
                version: read_version(&mut reader)?,
                mapping: Arc::new(read_json(&mut reader, "queue mapping")?),
            }),
            kind::SUBSCRIPTION_GROUP => Meta::SubscriptionGroup(GroupChange {
                version: read_version(&mut reader)?,
                config: Arc::new(read_json(&mut reader, "group settings")?),
            }),
            kind::SUBSCRIPTION_GROUP_DELETED => Meta::SubscriptionGroupDeleted(read_deletion(&mut reader)?),
            kind::GROUP_FORBIDDEN => Meta::GroupForbidden(GroupForbidden {
                version: read_version(&mut reader)?,
                consumer_group: reader.text("consumer group")?,
                topic: reader.text("topic")?,
                bits: reader.i32("bits")?,
            }),
            kind::CONSUMER_OFFSETS => Meta::ConsumerOffsets(OffsetChanges::read(&mut reader)?),
            kind::CONSUMER_OFFSETS_REMOVED => Meta::ConsumerOffsetsRemoved(OffsetsRemoved {
                topic: Some(reader.text("topic")?).filter(|topic| !topic.is_empty()),
                consumer_group: Some(reader.text("consumer group")?).filter(|group| !group.is_empty()),
            }),
            kind::DELAY_PROGRESS => {
                let levels = (0..reader.count("delay levels", 12)?).map(|_| {
                    let delay_level = reader.i32("delay level")?;
                    Ok(DelayProgress {
                        delay_level,
                        queue_offset: reader.i64("queue offset")?,
                    })
                });
                Meta::DelayProgress(levels.collect::<Result<_, _>>()?)
            }
            kind::REQUEST_MODE => Meta::RequestMode(read_json(&mut reader, "request mode")?),
            kind::COLD_READ_LIMIT => {
                let bytes = reader.i64("bytes")?;
                Meta::ColdReadLimit(ColdReadLimit {
                    bytes: u64::try_from(bytes).map_err(|_| reader.invalid("bytes", bytes))?,
                    consumer_group: reader.text("consumer group")?,
                })
            }
            kind::QUOTA => Meta::Quota(read_json(&mut reader, "quota")?),
            kind::COMPACTED_TO => Meta::CompactedTo(reader.position()?),
            kind::POP | kind::POP_RELOCATED => Meta::Pop(pop::PopChange::read(&mut reader)?),
            kind::ACCOUNT => Meta::Account(Arc::new(read_json(&mut reader, "account")?)),
            kind::ACCOUNT_DELETED => Meta::AccountDeleted(reader.text("username")?),
            kind::DRAIN => Meta::Drain(read_json(&mut reader, "drain")?),
            kind::QUEUES_LOCKED => Meta::QueuesLocked(read_json(&mut reader, "queue locks")?),
            kind::QUEUES_UNLOCKED => Meta::QueuesUnlocked(read_json(&mut reader, "queue locks")?),
            kind::REDELIVERED => Meta::Redelivered(Redelivered::read(&mut reader)?),
            kind::TIERED => Meta::Tiered(reader.rest().to_vec()),
            kind::OFFSET_BASE => Meta::OffsetBase(reader.i64("queue offset")?),
            kind::OFFSET_BASE_RETIRED => Meta::OffsetBaseRetired(reader.i64("queue offset")?),
            kind::LOSS_POINT => Meta::LossPoint(LossPoint::read(&mut reader)?),
            kind::LOSS_WINDOWS => Meta::LossWindows(LossWindows::read(&mut reader)?),
            kind::REDIRECTS => Meta::Redirects(Redirects::read(&mut reader)?),
            kind::UNREAD_LOSS => Meta::UnreadLoss(UnreadLoss::read(&mut reader)?),
            kind::READ_HISTORY => Meta::ReadHistory(history::HistoryRecord::read(&mut reader)?),
            kind::QUEUE_START => Meta::QueueStart(QueueStart {
                topic: reader.text("topic")?,
                queue_id: reader.queue_id()?,
                queue_offset: reader.i64("queue offset")?,
            }),
            kind::EXPIRY_CLOCK => Meta::ExpiryClock(ClockReading::read(&mut reader)?),
            kind::GROUP_ACTIVITY => Meta::GroupActivity(GroupActivity {
                topic: reader.text("topic")?,
                consumer_group: reader.text("consumer group")?,
                active_ms: reader.i64("time")?,
            }),
            kind::MEMBER_START => Meta::MemberStart(MemberStart {
                topic: reader.text("topic")?,
                member: reader.text("member")?,
                since_ms: reader.i64("time")?,
            }),
            _ => return Err(MetaError::UnknownKind { kind }),
        };
        reader.end()?;
        Ok(record)
    }
}

impl OffsetChanges {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.count(self.groups.len());
        for group in &self.groups {
            writer.text(&group.topic);
            writer.text(&group.consumer_group);
            writer.count(group.offsets.len());
            for change in &group.offsets {
                writer.i32(change.queue_id.to_wire());
                writer.i64(change.queue_offset);
                writer.u8(match change.state {
                    OffsetState::Committed => 0,
                    OffsetState::ResetPending => 1,
                });
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<OffsetChanges, MetaError> {
        // The smallest group is two empty names and a queue count of zero.
        let groups = (0..reader.count("groups", 8)?).map(|_| {
            Ok(GroupOffsets {
                topic: reader.text("topic")?,
                consumer_group: reader.text("consumer group")?,
                offsets: (0..reader.count("queues", 13)?)
                    .map(|_| OffsetChange::read(reader))
                    .collect::<Result<_, _>>()?,
            })
        });
        Ok(OffsetChanges {
            groups: groups.collect::<Result<_, _>>()?,
        })
    }
}

impl OffsetChange {
    fn read(reader: &mut Reader<'_>) -> Result<OffsetChange, MetaError> {
        let queue_id = reader.i32("queue id")?;
        let queue_offset = reader.i64("queue offset")?;
        let state = match reader.u8("state")? {
            0 => OffsetState::Committed,
            1 => OffsetState::ResetPending,
            other => return Err(reader.invalid("state", other)),
        };
        let queue_id = QueueId::from_wire(queue_id).ok_or_else(|| reader.invalid("queue id", queue_id))?;
        Ok(OffsetChange {
            queue_id,
            queue_offset,
            state,
        })
    }
}

impl UnreadLoss {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.text(&self.topic);
        writer.text(&self.consumer_group);
        writer.i32(self.queue_id.to_wire());
        for value in [self.loss.messages, self.loss.counted_to, self.loss.found_ms] {
            writer.i64(value);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<UnreadLoss, MetaError> {
        let (topic, consumer_group, queue_id) = reader.group_queue()?;
        Ok(UnreadLoss {
            topic,
            consumer_group,
            queue_id,
            loss: QueueLoss {
                messages: reader.i64("messages")?,
                counted_to: reader.i64("queue offset")?,
                found_ms: reader.i64("time")?,
            },
        })
    }
}

fn write_version(version: DataVersion, writer: &mut Writer<'_>) {
    writer.i64(version.state_version);
    writer.i64(version.timestamp);
    writer.i64(version.counter);
}

fn read_version(reader: &mut Reader<'_>) -> Result<DataVersion, MetaError> {
    let state_version = reader.i64("state version")?;
    let timestamp = reader.i64("timestamp")?;
    Ok(DataVersion {
        state_version,
        timestamp,
        counter: reader.i64("counter")?,
    })
}

fn read_deletion(reader: &mut Reader<'_>) -> Result<Deletion, MetaError> {
    Ok(Deletion {
        version: read_version(reader)?,
        name: reader.text("name")?,
    })
}

fn write_json(settings: &impl serde::Serialize, writer: &mut Writer<'_>) {
    writer.rest(&serde_json::to_vec(settings).expect("settings have string keys, so serialization cannot fail"));
}

fn read_json<T: serde::de::DeserializeOwned>(reader: &mut Reader<'_>, field: &'static str) -> Result<T, MetaError> {
    serde_json::from_slice(reader.rest()).map_err(|error| reader.invalid(field, error))
}

#[cfg(test)]
mod tests;
