//! The types for appending messages and metadata, and the hooks that report their commits.

use crate::QueueSlot;
use crate::error::AppendError;
use crate::position::Position;
use protocol::message::properties;
use protocol::message::record::{RecordFields, RecordView};
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};
use std::fmt;
use std::net::SocketAddr;

/// The sequence number of a shard's group commit. It starts at 1 each time the shard is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(pub u64);

/// A message to be stored. The shard assigns its queue offset, physical offset and store timestamp.
#[derive(Clone, Copy, Debug)]
pub struct NewMessage<'a> {
    /// The handle of its queue in this shard.
    pub queue: QueueSlot,
    /// Must match `queue`.
    pub topic: &'a str,
    /// Must match `queue`.
    pub queue_id: QueueId,
    /// An application-defined value.
    pub flag: i32,
    /// See [`protocol::message::sys_flag`].
    pub sys_flag: i32,
    /// Milliseconds since 1970 on the producer's clock.
    pub born_timestamp: i64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// This broker's advertised address.
    pub store_host: SocketAddr,
    /// The number of redeliveries so far.
    pub reconsume_times: i32,
    /// Queue or physical offset of the half message.
    pub prepared_transaction_offset: i64,
    /// The body as sent.
    pub body: &'a [u8],
    /// Its properties as text, see [`protocol::message::properties`].
    pub properties: &'a str,
    /// The hash that tag filters compare. It must equal the result of [`crate::Hooks::tag_hash`], by default
    /// [`tag_hash_of`].
    pub tag_hash: i64,
    /// The unique key and the user's keys, which must match the properties. They are not indexed for rolled-back
    /// messages.
    pub keys: &'a [&'a str],
    /// Whether consumers can see the message. False for half messages and rolled-back messages, whose queue offset is
    /// 0.
    pub in_consume_queue: bool,
}

impl<'a> NewMessage<'a> {
    pub(crate) fn record(&self, offsets: (QueueOffset, PhysicalOffset), store_timestamp: i64) -> RecordFields<'a> {
        RecordFields {
            queue_id: self.queue_id,
            flag: self.flag,
            queue_offset: offsets.0,
            physical_offset: offsets.1,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_timestamp,
            born_host: self.born_host,
            store_timestamp,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
            body: self.body,
            topic: self.topic,
            properties: self.properties,
        }
    }
}

/// The offsets assigned to a message. It is stored once the group commit `batch` has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub batch: BatchId,
    pub queue_offset: QueueOffset,
    pub physical_offset: PhysicalOffset,
    /// The size of its record in bytes.
    pub size: usize,
    /// Milliseconds since 1970 on this broker's clock.
    pub store_timestamp: i64,
}

/// A message that has become readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub queue: QueueSlot,
    pub queue_offset: QueueOffset,
    pub physical_offset: PhysicalOffset,
    /// The size of its record in bytes.
    pub size: u32,
    /// The hash that tag filters compare.
    pub tag_hash: i64,
    /// Milliseconds since 1970 on this broker's clock.
    pub store_timestamp: i64,
}

/// The outcome of a group commit.
#[derive(Clone, Copy, Debug)]
pub struct Commit<'a> {
    /// Batches complete in order.
    pub batch: BatchId,
    /// The position after the batch in the shard's log.
    pub end: Position,
    /// `Ok` if the batch was stored with the durability that the flush mode requires.
    pub result: Result<(), &'a AppendError>,
    /// The batch's messages that consumers can see, in log order. They are already readable. Empty if the commit
    /// failed.
    pub arrivals: &'a [Arrival],
}

/// A broker's metadata record, stored in the log among the messages: topics, offsets, progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaRecord {
    /// The record type, defined by the broker. Kinds for which [`is_brokers_kind`] is false are reserved for the
    /// engine.
    pub kind: u16,
    pub payload: Vec<u8>,
}

/// A metadata record to be stored.
#[derive(Clone, Copy, Debug)]
pub struct NewMetadata<'a> {
    /// See [`MetaRecord::kind`].
    pub kind: u16,
    pub payload: &'a [u8],
}

/// The highest kind in the first range of broker kinds. The second range starts at [`LATER_META_KINDS`].
pub const META_KIND_MAX: u16 = 0xfeff;

/// The start of the second range of broker kinds, which all new kinds must use. Release 0.1.0 skips this range as
/// engine records, but fails to start on any other unknown kind. Using this range lets slaves on that release replicate
/// from newer masters.
pub const LATER_META_KINDS: u16 = 0xff80;

/// Whether a broker may use this kind.
#[must_use]
pub const fn is_brokers_kind(kind: u16) -> bool {
    kind <= META_KIND_MAX || kind >= LATER_META_KINDS
}

/// Callbacks from a shard to its broker. They run on the shard's core with no borrow held, so they may use the shard.
pub struct Hooks {
    /// Called once per group commit, in order, when its messages are readable and may be acknowledged, or when it has
    /// failed.
    pub on_commit: Box<dyn Fn(&Commit<'_>)>,
    /// Called in sync flush mode when a batch is written but not yet durable. Its messages with the property WAIT=false
    /// may then be acknowledged. They become readable with the commit.
    pub on_written: Box<dyn Fn(BatchId)>,
    /// Called for each metadata record of a replicated batch, in order, when the batch is committed. It is not called
    /// for local records, which the broker has already applied.
    pub on_copied_metadata: Box<dyn Fn(MetaRecord)>,
    /// Returns a snapshot: metadata records that are equivalent to all committed ones. The snapshot may also reflect
    /// uncommitted records. It takes effect only once those records are durable, so recovery never sees the effect of a
    /// partial batch. Recovery returns the snapshot, followed in order by the log's records starting slightly before
    /// the snapshot, so applying a record must be idempotent.
    pub snapshot: Box<dyn Fn() -> Vec<MetaRecord>>,
    /// Computes the tag hash of a record when an index is rebuilt. The result must equal the original
    /// [`NewMessage::tag_hash`]. Use [`tag_hash_of`] unless the broker stores something else in that field for some
    /// queues.
    pub tag_hash: Box<dyn Fn(&RecordView<'_>) -> i64>,
}

impl Default for Hooks {
    /// Hooks that ignore all events and return no metadata.
    fn default() -> Self {
        Hooks {
            on_commit: Box::new(|_commit| {}),
            on_written: Box::new(|_batch| {}),
            on_copied_metadata: Box::new(|_record| {}),
            snapshot: Box::new(Vec::new),
            tag_hash: Box::new(tag_hash_of),
        }
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hooks")
    }
}

/// Java's `String.hashCode` of the TAGS property, or 0 if the record has no tag.
#[must_use]
pub fn tag_hash_of(record: &RecordView<'_>) -> i64 {
    protocol::model::tag_hash(record.property(properties::names::TAGS))
}
