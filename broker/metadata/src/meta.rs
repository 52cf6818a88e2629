//! Metadata records: how the broker's tables last. Each record is a kind and a payload in a shard's log; a start takes those
//! of the last checkpoint and then those written since, in order.
//!
//! Payloads are big-endian and begin with one byte, the version of their format, 1. Text is its length as u16 and its UTF-8
//! bytes. The kinds, of which shard 0 holds 1 to 5, L + 23, L + 24, L + 32, L + 33, L + 41 and L + 42, the home shard of the queues the others:
//!
//! | kind | holds | payload after the version byte |
//! |---|---|---|
//! | 1 | a topic is there | table version, JSON of its settings |
//! | 2 | a topic is gone | table version, topic |
//! | 3 | a subscription group is there | table version, JSON of its settings |
//! | 4 | a subscription group is gone | table version, group |
//! | 5 | a group may not use a topic | table version, group, topic, bits i32 |
//! | 6 | consumer offsets | count of groups u32, then topic, group, count of queues u32, then (queue id i32, queue offset i64, state u8) |
//! | 7 | consumer offsets are gone | topic, group; an empty one stands for all |
//! | 8 | delayed messages delivered up to | count u32, then (delay level i32, queue offset i64); levels below 0 are figures of the timers |
//! | L + 15 | how a group gets messages of a topic | JSON of what was set |
//! | L + 16 | what a group has in hand of a queue has changed | see [`pop`] |
//! | L + 23 | the queues of a static topic | table version, JSON of their mapping |
//! | L + 24 | how much a group may read of old messages | bytes in five seconds i64, 0 for no limit of its own; group |
//! | L + 32 | a user is there, with its rights | JSON of the account |
//! | L + 33 | a user is gone | name |
//! | L + 41 | a client holds queue locks, from now on or still | JSON of request 41 with the queues that it got |
//! | L + 42 | it has given them back | JSON of request 42 |
//! | L + 50 | compacted values are carried up to here | log position i64 |
//! | L + 51 | in-flight messages were carried forward | as L + 16, see [`pop`] |
//!
//! L is `engine::LATER_META_KINDS`: release 6702b96 steps over these, so its brokers can copy newer ones. New kinds begin there.
//!
//! Table version: RocketMQ's data version, state version i64, timestamp i64 (milliseconds since 1970), counter i64.
//!
//! A record is only written by this broker, but it is read after every crash, so a payload that does not parse is an error
//! that says which kind and what is wrong, never a panic, and counts are checked against the bytes that are there.

mod codec;
pub mod pop;

pub use codec::MetaError;

use auth::Account;
use codec::{Reader, Writer};
use protocol::body::assignment::SetMessageRequestModeRequestBody;
use protocol::body::group::{LockBatchRequestBody, SubscriptionGroupConfig, UnlockBatchRequestBody};
use protocol::body::route::QueueMapping;
use protocol::body::topic::{DataVersion, TopicConfig};
use protocol::model::QueueId;
use std::sync::Arc;

/// Version of the payloads' format.
const FORMAT: u8 = 1;

/// The kind of records of consumer offsets.
pub const OFFSETS_KIND: u16 = kind::CONSUMER_OFFSETS;

/// Kinds of records, as the log has them. Never reuse a number.
mod kind {
    use engine::LATER_META_KINDS as LATER;
    pub(super) const TOPIC: u16 = 1;
    pub(super) const TOPIC_GONE: u16 = 2;
    pub(super) const SUBSCRIPTION_GROUP: u16 = 3;
    pub(super) const SUBSCRIPTION_GROUP_GONE: u16 = 4;
    pub(super) const GROUP_FORBIDDEN: u16 = 5;
    pub(super) const CONSUMER_OFFSETS: u16 = 6;
    pub(super) const CONSUMER_OFFSETS_REMOVED: u16 = 7;
    pub(super) const DELAY_PROGRESS: u16 = protocol::message::waiting::PROGRESS_KIND;
    pub(super) const REQUEST_MODE: u16 = LATER + 15;
    pub(super) const POP: u16 = LATER + 16;
    pub(super) const QUEUE_MAPPING: u16 = LATER + 23;
    pub(super) const COLD_READ_LIMIT: u16 = LATER + 24;
    pub(super) const ACCOUNT: u16 = LATER + 32;
    pub(super) const ACCOUNT_GONE: u16 = LATER + 33;
    pub(super) const QUEUES_LOCKED: u16 = LATER + 41;
    pub(super) const QUEUES_UNLOCKED: u16 = LATER + 42;
    pub(super) const COMPACTED_TO: u16 = LATER + 50;
    pub(super) const POP_CARRIED: u16 = LATER + 51;
}

/// One metadata record.
#[derive(Clone, Debug, PartialEq)]
pub enum Meta {
    /// A topic is there, with these settings.
    Topic(TopicChange),
    /// A topic is gone.
    TopicGone(Gone),
    /// The queues of a static topic are these.
    QueueMapping(MappingChange),
    /// A subscription group is there, with these settings.
    SubscriptionGroup(GroupChange),
    /// A subscription group is gone.
    SubscriptionGroupGone(Gone),
    /// What a group may not do with a topic.
    GroupForbidden(GroupForbidden),
    /// Consumer offsets have changed.
    ConsumerOffsets(OffsetChanges),
    /// Consumer offsets are gone.
    ConsumerOffsetsRemoved(OffsetsRemoved),
    /// Delayed messages were delivered up to here.
    DelayProgress(Vec<DelayProgress>),
    /// Pop consumers have been given messages of a queue, or are done with them.
    Pop(pop::PopChange),
    /// Compacted values below this position of the shard's log have been carried forward.
    CompactedTo(u64),
    /// A group gets the messages of a topic by pull or by pop.
    RequestMode(SetMessageRequestModeRequestBody),
    /// How much a group may read of old messages.
    ColdReadLimit(ColdReadLimit),
    /// A user is there, with these rights.
    Account(Arc<Account>),
    /// A user is gone.
    AccountGone(String),
    /// A client holds these queues.
    QueuesLocked(LockBatchRequestBody),
    /// It has given them back.
    QueuesUnlocked(UnlockBatchRequestBody),
}

/// A topic that was made or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    /// Version of the table with this change.
    pub version: DataVersion,
    /// The settings.
    pub config: Arc<TopicConfig>,
}

/// The queues of a static topic, changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappingChange {
    /// Version of the table of topics with this change.
    pub version: DataVersion,
    /// The queues.
    pub mapping: Arc<QueueMapping>,
}

/// A subscription group that was made or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// Version of the table with this change.
    pub version: DataVersion,
    /// The settings.
    pub config: Arc<SubscriptionGroupConfig>,
}

/// A topic or subscription group that was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gone {
    /// Version of the table without it.
    pub version: DataVersion,
    /// Its name.
    pub name: String,
}

/// What a group may not do with a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupForbidden {
    /// Version of the table with this change.
    pub version: DataVersion,
    /// The consumer group.
    pub consumer_group: String,
    /// The topic.
    pub topic: String,
    /// Bits of RocketMQ's `PermName`; 0 means that nothing is forbidden.
    pub bits: i32,
}

/// Changed consumer offsets, group by group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetChanges {
    /// The groups, each once a topic.
    pub groups: Vec<GroupOffsets>,
}

impl OffsetChanges {
    /// The same with no offset beyond the end of its queue.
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
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub consumer_group: String,
    /// Its queues.
    pub offsets: Vec<OffsetChange>,
}

/// Where a group is in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetChange {
    /// The queue.
    pub queue_id: QueueId,
    /// The place.
    pub queue_offset: i64,
    /// How it came there.
    pub state: OffsetState,
}

/// How a group came to its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetState {
    /// It said so.
    Committed,
    /// An admin sent it there, and it does not know yet.
    ResetPending,
}

/// Offsets that are gone: of a topic, of a group, or of a group in a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsRemoved {
    /// The topic; `None` means each.
    pub topic: Option<String>,
    /// The consumer group; `None` means each.
    pub consumer_group: Option<String>,
}

/// How far a delay level is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayProgress {
    /// 1 is the shortest.
    pub delay_level: i32,
    /// The next queue offset to look at in the level's queue of `SCHEDULE_TOPIC_XXXX`.
    pub queue_offset: i64,
}

/// How much a consumer group may read of messages that are not in memory any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdReadLimit {
    /// The consumer group.
    pub consumer_group: String,
    /// Bytes in five seconds; 0 if it has no limit of its own.
    pub bytes: u64,
}

impl Meta {
    /// Whether the record belongs to the control tables, which only shard 0 logs.
    #[must_use]
    pub fn is_control(&self) -> bool {
        !matches!(
            self,
            Meta::ConsumerOffsets(_)
                | Meta::ConsumerOffsetsRemoved(_)
                | Meta::DelayProgress(_)
                | Meta::Pop(_)
                | Meta::CompactedTo(_)
        )
    }

    /// The record's kind, with its payload appended to `payload`.
    pub fn encode(&self, payload: &mut Vec<u8>) -> u16 {
        let mut writer = Writer(payload);
        writer.u8(FORMAT);
        match self {
            Meta::Topic(change) => {
                write_version(change.version, &mut writer);
                write_json(&*change.config, &mut writer);
                kind::TOPIC
            }
            Meta::TopicGone(gone) => {
                write_version(gone.version, &mut writer);
                writer.text(&gone.name);
                kind::TOPIC_GONE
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
            Meta::SubscriptionGroupGone(gone) => {
                write_version(gone.version, &mut writer);
                writer.text(&gone.name);
                kind::SUBSCRIPTION_GROUP_GONE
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
            Meta::Pop(change) => {
                change.write(&mut writer);
                if change.is_carry() {
                    kind::POP_CARRIED
                } else {
                    kind::POP
                }
            }
            Meta::CompactedTo(position) => {
                writer.i64(i64::try_from(*position).unwrap_or(i64::MAX));
                kind::COMPACTED_TO
            }
            Meta::Account(account) => {
                write_json(&**account, &mut writer);
                kind::ACCOUNT
            }
            Meta::AccountGone(username) => {
                writer.text(username);
                kind::ACCOUNT_GONE
            }
            Meta::QueuesLocked(locks) => {
                write_json(locks, &mut writer);
                kind::QUEUES_LOCKED
            }
            Meta::QueuesUnlocked(locks) => {
                write_json(locks, &mut writer);
                kind::QUEUES_UNLOCKED
            }
        }
    }

    /// The record as the log takes it.
    #[must_use]
    pub fn to_record(&self) -> engine::MetaRecord {
        let mut payload = Vec::new();
        engine::MetaRecord {
            kind: self.encode(&mut payload),
            payload,
        }
    }

    /// Reads a record as [`Meta::decode`] does; `None` for one of a kind that a later version has and this one can do without.
    ///
    /// # Errors
    /// As there.
    pub fn decode_known(record: &engine::MetaRecord) -> Result<Option<Meta>, MetaError> {
        match Meta::decode(record.kind, &record.payload) {
            Err(MetaError::UnknownKind { kind }) if kind >= engine::LATER_META_KINDS => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads a record.
    ///
    /// # Errors
    /// An unknown kind or format (a newer version wrote it), or a payload that is cut short, too long or holds what cannot be.
    pub fn decode(kind: u16, payload: &[u8]) -> Result<Meta, MetaError> {
        // So they stood in logs for a while before there was a release that has them.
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
            kind::TOPIC_GONE => Meta::TopicGone(read_gone(&mut reader)?),
            kind::QUEUE_MAPPING => Meta::QueueMapping(MappingChange {
                version: read_version(&mut reader)?,
                mapping: Arc::new(read_json(&mut reader, "queue mapping")?),
            }),
            kind::SUBSCRIPTION_GROUP => Meta::SubscriptionGroup(GroupChange {
                version: read_version(&mut reader)?,
                config: Arc::new(read_json(&mut reader, "group settings")?),
            }),
            kind::SUBSCRIPTION_GROUP_GONE => Meta::SubscriptionGroupGone(read_gone(&mut reader)?),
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
                    bytes: u64::try_from(bytes).map_err(|_| reader.impossible("bytes", bytes))?,
                    consumer_group: reader.text("consumer group")?,
                })
            }
            kind::COMPACTED_TO => {
                let position = reader.i64("position")?;
                Meta::CompactedTo(u64::try_from(position).map_err(|_| reader.impossible("position", position))?)
            }
            kind::POP | kind::POP_CARRIED => Meta::Pop(pop::PopChange::read(&mut reader)?),
            kind::ACCOUNT => Meta::Account(Arc::new(read_json(&mut reader, "account")?)),
            kind::ACCOUNT_GONE => Meta::AccountGone(reader.text("username")?),
            kind::QUEUES_LOCKED => Meta::QueuesLocked(read_json(&mut reader, "queue locks")?),
            kind::QUEUES_UNLOCKED => Meta::QueuesUnlocked(read_json(&mut reader, "queue locks")?),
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
        // Two empty names and a count of no queues: the least a group takes.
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
            other => return Err(reader.impossible("state", other)),
        };
        let queue_id = QueueId::from_wire(queue_id).ok_or_else(|| reader.impossible("queue id", queue_id))?;
        Ok(OffsetChange {
            queue_id,
            queue_offset,
            state,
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

fn read_gone(reader: &mut Reader<'_>) -> Result<Gone, MetaError> {
    Ok(Gone {
        version: read_version(reader)?,
        name: reader.text("name")?,
    })
}

fn write_json(settings: &impl serde::Serialize, writer: &mut Writer<'_>) {
    writer.rest(&serde_json::to_vec(settings).expect("settings have text for keys, and memory takes all bytes"));
}

fn read_json<T: serde::de::DeserializeOwned>(reader: &mut Reader<'_>, field: &'static str) -> Result<T, MetaError> {
    serde_json::from_slice(reader.rest()).map_err(|error| reader.impossible(field, error))
}

#[cfg(test)]
mod tests;
