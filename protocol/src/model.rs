//! Types shared by all crates: topics, groups, queues, offsets and shards, and the mapping of queues to home shards.
//!
//! The home shard of a queue is (XXH3-64 of the topic's bytes with seed 0, mod shards + queue ID mod shards) mod
//! shards. Existing stores depend on this formula, so it must never change. `tests/fixtures/golden/data/home_shard.txt`
//! pins it.

use core::fmt;
use core::num::NonZeroU8;
use std::sync::Arc;

use thiserror::Error;

mod physical_offset;
mod queue_offset;

pub use physical_offset::{OffsetForm, PhysicalOffset};
pub use queue_offset::QueueOffset;

/// Longest topic, in bytes, that a client may create (RocketMQ's `TopicValidator`).
pub const TOPIC_LENGTH_MAX: usize = 127;
/// Maximum length of a producer or consumer group name in bytes. This is the limit of older clients; current clients
/// allow only 120.
pub const GROUP_LENGTH_MAX: usize = 255;
/// Maximum length of any topic name in bytes: `%RETRY%` followed by a group name.
pub const GROUP_TOPIC_LENGTH_MAX: usize = names::RETRY_PREFIX.len() + GROUP_LENGTH_MAX;
/// Maximum number of shards in a store: a physical offset has at most 7 bits for the shard ID.
pub const SHARDS_MAX: u8 = 128;

/// Names that RocketMQ reserves.
pub mod names {
    /// Prefix of a consumer group's retry topic.
    pub const RETRY_PREFIX: &str = "%RETRY%";
    /// Prefix of a consumer group's dead letter topic.
    pub const DLQ_PREFIX: &str = "%DLQ%";
    /// Prefix of an LMQ's name.
    pub const LMQ_PREFIX: &str = "%LMQ%";
    /// Separates queue names in the property `INNER_MULTI_DISPATCH`.
    pub const LMQ_DISPATCH_SEPARATOR: &str = ",";
    /// Stores delay-level messages until they are due.
    pub const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
    /// Template of automatically created topics.
    pub const AUTO_CREATE_TOPIC: &str = "TBW102";
    /// Used by RocketMQ's own benchmark programs.
    pub const BENCHMARK_TOPIC: &str = "BenchmarkTest";
    /// Half messages of open transactions.
    pub const TRANS_HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
    /// Commit and rollback markers of transactions.
    pub const TRANS_OP_HALF_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
    /// Half messages, when Apache keeps transactions in RocksDB.
    pub const ROCKSDB_TRANS_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC";
    /// Commit and rollback markers, when Apache keeps transactions in RocksDB.
    pub const ROCKSDB_TRANS_OP_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC";
    /// Client message traces.
    pub const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
    /// Half messages that exceeded the transaction check limit.
    pub const TRANS_CHECK_MAX_TIME_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
    /// Self test of a broker.
    pub const SELF_TEST_TOPIC: &str = "SELF_TEST_TOPIC";
    /// RocketMQ's topic for offset-moved events. Only the name is reserved.
    pub const OFFSET_MOVED_EVENT: &str = "OFFSET_MOVED_EVENT";
    /// Apache's RocksDB offset checkpoints.
    pub const CHECKPOINT_TOPIC: &str = "CHECKPOINT_TOPIC";
    /// Stores pending timer messages.
    pub const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
    /// Prefix of RocketMQ's system topics.
    pub const SYSTEM_TOPIC_PREFIX: &str = "rmq_sys_";
    /// Prefix of the topic through which the brokers of a replica group discover each other.
    pub const SYNC_BROKER_MEMBER_GROUP_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";
    /// Suffix of a cluster's reply topic.
    pub const REPLY_TOPIC_POSTFIX: &str = "REPLY_TOPIC";
    /// Prefix of system consumer groups.
    pub const SYSTEM_GROUP_PREFIX: &str = "CID_RMQ_SYS_";
    /// The consumer group with which tools read messages.
    pub const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
    /// Groups that every broker creates at startup.
    pub const PREDEFINED_GROUPS: [&str; 8] = [
        TOOLS_GROUP,
        "FILTERSRV_CONSUMER",
        "SELF_TEST_C_GROUP",
        "CID_ONS-HTTP-PROXY",
        "CID_ONSAPI_PULL",
        "CID_ONSAPI_PERMISSION",
        "CID_ONSAPI_OWNER",
        "CID_RMQ_SYS_TRANS",
    ];
    /// Topics that a client may not send to (`TopicValidator.isNotAllowedSendTopic`).
    pub const NOT_SENDABLE_TOPICS: [&str; 6] = [
        SCHEDULE_TOPIC,
        TRANS_HALF_TOPIC,
        TRANS_OP_HALF_TOPIC,
        TRANS_CHECK_MAX_TIME_TOPIC,
        SELF_TEST_TOPIC,
        OFFSET_MOVED_EVENT,
    ];

    /// Whether RocketMQ treats this as a system topic (`TopicValidator.isSystemTopic`).
    #[must_use]
    pub fn is_system_topic(topic: &str) -> bool {
        const EXACT: [&str; 12] = [
            AUTO_CREATE_TOPIC,
            SCHEDULE_TOPIC,
            BENCHMARK_TOPIC,
            TRANS_HALF_TOPIC,
            TRACE_TOPIC,
            TRANS_OP_HALF_TOPIC,
            TRANS_CHECK_MAX_TIME_TOPIC,
            SELF_TEST_TOPIC,
            OFFSET_MOVED_EVENT,
            CHECKPOINT_TOPIC,
            ROCKSDB_TRANS_HALF_TOPIC,
            ROCKSDB_TRANS_OP_HALF_TOPIC,
        ];
        EXACT.contains(&topic) || topic.starts_with(SYSTEM_TOPIC_PREFIX)
    }

    /// Retry topic of a consumer group.
    #[must_use]
    pub fn retry_topic(consumer_group: &str) -> String {
        [RETRY_PREFIX, consumer_group].concat()
    }

    /// Splits `%RETRY%group` or `%RETRY%group+topic` into its group and its topic. `None` if it is no retry topic.
    /// `%RETRY%group_topic` cannot be split by its name alone, and is taken for the first form.
    #[must_use]
    #[inline]
    pub fn split_retry_topic(name: &str) -> Option<(&str, Option<&str>)> {
        let rest = name.strip_prefix(RETRY_PREFIX)?;
        Some(
            rest.split_once('+')
                .map_or((rest, None), |(group, topic)| (group, Some(topic))),
        )
    }

    /// Whether only the broker reads this system topic.
    #[must_use]
    pub fn is_internal_topic(topic: &str) -> bool {
        is_system_topic(topic) && ![BENCHMARK_TOPIC, TRACE_TOPIC, TRANS_CHECK_MAX_TIME_TOPIC].contains(&topic)
    }

    /// Whether these consumer offsets record how far dead letters were redelivered. They have no consumer, and so no lag.
    #[must_use]
    pub fn is_redelivery_position(topic: &str, consumer_group: &str) -> bool {
        consumer_group == TOOLS_GROUP && topic.starts_with(DLQ_PREFIX)
    }

    /// Dead letter topic of a consumer group.
    #[must_use]
    pub fn dlq_topic(consumer_group: &str) -> String {
        [DLQ_PREFIX, consumer_group].concat()
    }
}

/// An invalid topic or group name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NameError {
    /// The name is empty or only whitespace.
    #[error("the specified {kind} is blank; give it a name of [%|a-zA-Z0-9_-]")]
    Blank {
        /// "topic" or "group".
        kind: &'static str,
    },
    /// Longer than the limit.
    #[error("the specified {kind} is {length} bytes long, longer than the {kind} max length {length_max}; shorten it")]
    TooLong {
        /// "topic" or "group".
        kind: &'static str,
        /// The name's length in bytes.
        length: usize,
        /// The limit in bytes.
        length_max: usize,
    },
    /// The name contains a character that is not allowed.
    #[error(
        "the specified {kind} contains the illegal character {character:?} at byte {at}, allowing only ^[%|a-zA-Z0-9_-]+$"
    )]
    IllegalCharacter {
        /// "topic" or "group".
        kind: &'static str,
        /// The first illegal character.
        character: char,
        /// The byte offset of that character.
        at: usize,
    },
}

fn check_name(kind: &'static str, name: &str, length_max: usize, allowed: fn(char) -> bool) -> Result<(), NameError> {
    if name.trim().is_empty() {
        return Err(NameError::Blank { kind });
    }
    if name.len() > length_max {
        return Err(NameError::TooLong {
            kind,
            length: name.len(),
            length_max,
        });
    }
    match name.char_indices().find(|(_, c)| !allowed(*c)) {
        Some((at, character)) => Err(NameError::IllegalCharacter { kind, character, at }),
        None => Ok(()),
    }
}

/// Whether RocketMQ's `TopicValidator` accepts the character.
fn is_valid_in_new_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '_' | '-')
}

/// Whether the character can occur in existing stores, because some RocketMQ version or tool accepted it.
fn is_valid_in_existing_name(c: char) -> bool {
    !c.is_control()
}

/// Validates a topic name received in a request or from another broker.
///
/// # Errors
/// The name is blank, is longer than any version allows, or contains a control character.
pub fn check_topic(topic: &str) -> Result<(), NameError> {
    check_name("topic", topic, GROUP_TOPIC_LENGTH_MAX, is_valid_in_existing_name)
}

/// Validates the name of a topic that a client wants to create.
///
/// # Errors
/// The name is blank, is longer than 127 bytes, or contains a character outside `[%|a-zA-Z0-9_-]`. After `%RETRY%` or
/// `%DLQ%`, any valid group name is allowed.
pub fn check_new_topic(topic: &str) -> Result<(), NameError> {
    if topic.starts_with(names::RETRY_PREFIX) || topic.starts_with(names::DLQ_PREFIX) {
        return check_topic(topic);
    }
    check_name("topic", topic, TOPIC_LENGTH_MAX, is_valid_in_new_name)
}

/// Validates a producer or consumer group name received in a request or from another broker.
///
/// # Errors
/// The name is blank, is longer than any version allows, or contains a control character.
pub fn check_group(group: &str) -> Result<(), NameError> {
    check_name("group", group, GROUP_LENGTH_MAX, is_valid_in_existing_name)
}

/// Validates the name of a consumer group to be created.
///
/// # Errors
/// The name is blank, is longer than 255 bytes, or contains a character outside `[%|a-zA-Z0-9_-]`.
pub fn check_new_group(group: &str) -> Result<(), NameError> {
    check_name("group", group, GROUP_LENGTH_MAX, is_valid_in_new_name)
}

macro_rules! name_type {
    ($(#[$meta:meta])* $name:ident, $check:ident) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates a name.
            ///
            /// # Errors
            #[doc = concat!("The errors of [`", stringify!($check), "`].")]
            pub fn new(name: &str) -> Result<Self, NameError> {
                $check(name)?;
                Ok(Self(Arc::from(name)))
            }

            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        // Allows lookups by `&str` in maps keyed by this type, which hashes and orders like `str`.
        impl core::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl core::ops::Deref for $name {
            type Target = str;
            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl core::str::FromStr for $name {
            type Err = NameError;
            fn from_str(name: &str) -> Result<Self, NameError> {
                Self::new(name)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

name_type! {
    /// A topic with a legal name; cheap to clone.
    TopicName, check_topic
}
name_type! {
    /// A producer or consumer group with a legal name; cheap to clone.
    GroupName, check_group
}

impl TopicName {
    /// Whether this is a consumer group's retry topic.
    #[must_use]
    pub fn is_retry(&self) -> bool {
        self.0.starts_with(names::RETRY_PREFIX)
    }
}

/// The ID of a queue within its topic on one broker, counted from 0. Always fits a non-negative Java int.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct QueueId(u32);

impl QueueId {
    /// The first queue of a topic.
    pub const ZERO: Self = Self(0);

    /// Returns `None` above 2^31 - 1, the maximum of a Java int.
    #[must_use]
    pub fn new(queue_id: u32) -> Option<Self> {
        i32::try_from(queue_id).is_ok().then_some(Self(queue_id))
    }

    /// Converts the wire value. Returns `None` if it is negative. In a send request, a negative ID lets the broker pick
    /// the queue.
    #[must_use]
    pub fn from_wire(queue_id: i32) -> Option<Self> {
        u32::try_from(queue_id).ok().map(Self)
    }

    #[must_use]
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The wire value.
    #[must_use]
    pub const fn to_wire(self) -> i32 {
        self.0.cast_signed()
    }
}

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The ID of a shard within a store, below 128.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ShardId(u8);

impl ShardId {
    /// The first shard, which also stores data not associated with any queue.
    pub const ZERO: Self = Self(0);

    /// Returns `None` unless `shard` is below 128.
    #[must_use]
    pub const fn new(shard: u8) -> Option<Self> {
        if shard < SHARDS_MAX { Some(Self(shard)) } else { None }
    }

    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// The ID as a slice index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// How many shards a store has, 1 to 128; fixed when the store is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardCount(NonZeroU8);

impl ShardCount {
    /// A store of one shard.
    pub const ONE: Self = Self(NonZeroU8::MIN);

    /// Returns `None` unless `shards` is 1 to 128.
    #[must_use]
    #[inline]
    pub fn new(shards: u8) -> Option<Self> {
        NonZeroU8::new(shards).filter(|n| n.get() <= SHARDS_MAX).map(Self)
    }

    #[must_use]
    pub const fn get(self) -> u8 {
        self.0.get()
    }

    /// Every shard of the store, in order.
    pub fn shards(self) -> impl Iterator<Item = ShardId> {
        (0..self.get()).map(ShardId)
    }
}

/// Returns the shard that owns a queue. The formula is given in the module documentation and must never change.
#[must_use]
pub fn home_shard(topic: &str, queue_id: QueueId, shards: ShardCount) -> ShardId {
    if shards == ShardCount::ONE {
        return ShardId::ZERO;
    }
    let count = u64::from(shards.get());
    let sum = xxhash_rust::xxh3::xxh3_64(topic.as_bytes()) % count + u64::from(queue_id.get()) % count;
    let shard = u8::try_from(sum % count).unwrap_or(0);
    debug_assert!(shard < shards.get(), "home shard {shard} of {count}");
    ShardId(shard)
}

/// The term of a master, counted from 1: Apache's masterEpoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u32);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A queue of a topic in one replica group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageQueue {
    pub topic: TopicName,
    /// Name that a master and its slaves share.
    pub broker_name: Arc<str>,
    pub queue_id: QueueId,
}

/// Java's `String.hashCode`: over UTF-16 code units, wrapping at 32 bits.
#[must_use]
pub fn java_hash(text: &str) -> i32 {
    let add = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
    let ascii = text
        .bytes()
        .try_fold(0, |hash, byte| byte.is_ascii().then(|| add(hash, byte.into())));
    ascii.unwrap_or_else(|| text.encode_utf16().fold(0, add))
}

/// Java's `String.trim`. Unlike [`str::trim`], it keeps spaces such as U+3000, which can be part of a tag or key.
#[must_use]
pub fn java_trim(text: &str) -> &str {
    text.trim_matches(|char| char <= ' ')
}

/// Tag hash of a consume queue entry: Java's hash of the tag, sign-extended; 0 without a tag.
#[must_use]
pub fn tag_hash(tag: Option<&str>) -> i64 {
    tag.map_or(0, |tag| i64::from(java_hash(tag)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_of_a_topic_spread_evenly_over_the_shards() {
        let shards = ShardCount::new(4).unwrap();
        let mut counts = [0; 4];
        for queue in 0..8 {
            counts[home_shard("TopicA", QueueId::new(queue).unwrap(), shards).index()] += 1;
        }
        assert_eq!(counts, [2; 4]);
    }

    #[test]
    fn invalid_new_names_are_rejected_with_a_reason() {
        assert_eq!(check_new_topic("a|B_-9"), Ok(()));
        assert_eq!(check_new_topic("  "), Err(NameError::Blank { kind: "topic" }));
        assert_eq!(
            check_new_topic("a b"),
            Err(NameError::IllegalCharacter {
                kind: "topic",
                character: ' ',
                at: 1
            })
        );
        assert_eq!(
            check_new_group("gé"),
            Err(NameError::IllegalCharacter {
                kind: "group",
                character: 'é',
                at: 1
            })
        );
        assert_eq!(check_new_topic(&"t".repeat(127)), Ok(()));
        assert_eq!(
            check_new_topic(&"t".repeat(128)),
            Err(NameError::TooLong {
                kind: "topic",
                length: 128,
                length_max: 127
            })
        );
    }

    #[test]
    fn names_accepted_by_any_rocketmq_version_are_valid() {
        for name in ["a+b", "orders.eu", "a:b", "a b", "gé", &"g".repeat(255)] {
            assert!(TopicName::new(name).is_ok() && GroupName::new(name).is_ok(), "{name}");
            assert_eq!(check_new_topic(&names::retry_topic(name)), Ok(()), "{name}");
        }
        for name in ["", " ", "a\n", "a\0", &"g".repeat(256)] {
            assert!(GroupName::new(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn java_hash_is_that_of_java() {
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("TagA"), 2_598_919);
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(tag_hash(Some("polygenelubricants")), i64::from(i32::MIN));
        assert_eq!(tag_hash(None), 0);
    }
}
