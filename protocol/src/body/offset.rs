//! Offsets of queues and groups: codes 43, 208, 220, 221, 222, 223, 303, 308, 317.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::queue::{self, WireQueue};
use crate::body::topic::DataVersion;

/// A consumer group's progress in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OffsetWrapper {
    /// The queue's maximum offset.
    pub broker_offset: i64,
    /// The group's consumer offset.
    pub consumer_offset: i64,
    /// Store time of the message at the consumer offset, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// The offset up to which the group has pulled.
    pub pull_offset: i64,
}

/// Response to request 208.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumeStats {
    /// Messages consumed per second.
    pub consume_tps: f64,
    /// By queue.
    #[serde(with = "queue::map")]
    pub offset_table: BTreeMap<WireQueue, OffsetWrapper>,
}

/// Response to request 317.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumeStatsList {
    /// `ip:port` of the broker.
    pub broker_addr: String,
    /// One map per consumer group.
    pub consume_stats_list: Vec<BTreeMap<String, Vec<ConsumeStats>>>,
    /// Total unconsumed messages of all groups.
    pub total_diff: i64,
    /// Total messages of all groups that are pulled but not yet consumed.
    pub total_inflight_diff: i64,
}

/// Response to request 222 and body of request 220.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResetOffsetBody {
    /// New offsets by queue.
    #[serde(with = "queue::map")]
    pub offset_table: BTreeMap<WireQueue, i64>,
}

/// One queue in the response to request 19571. The counts are `None` if the broker has no offset of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResetPreview {
    pub topic: String,
    pub broker_name: String,
    pub queue_id: i32,
    pub consumer_offset: Option<i64>,
    /// The offset after the reset.
    pub offset: i64,
    pub repeated: Option<i64>,
    pub skipped: Option<i64>,
}

/// Response to request 19570.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnblockedQueue {
    pub msg_id: Option<String>,
    pub continuation: Continuation,
}

/// How a group continues after its head has become a dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Continuation {
    /// The holder of the queue's lock was sent the new offset.
    Notified { client_id: String },
    /// The holder of the queue's lock is not connected.
    Unreachable { client_id: String },
    /// No client holds the lock or the head. The next pull or pop gets the new offset.
    NextPull,
    /// The popped head is acknowledged, and this many later messages are still invisible.
    NextPop { in_flight: i64 },
    /// The group's offset changed while the dead letter was stored, and was kept.
    OffsetChanged,
}

/// A queue and its offset, for clients that cannot parse JSON objects as map keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MessageQueueForC {
    pub broker_name: String,
    /// The new offset.
    pub offset: i64,
    pub queue_id: i32,
    pub topic: String,
}

/// Like [`ResetOffsetBody`], for C++ clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResetOffsetBodyForC {
    /// New offsets.
    pub offset_table: Vec<MessageQueueForC>,
}

impl From<&ResetOffsetBody> for ResetOffsetBodyForC {
    fn from(body: &ResetOffsetBody) -> Self {
        let entry = |(queue, offset): (&WireQueue, &i64)| MessageQueueForC {
            broker_name: queue.broker_name.clone(),
            offset: *offset,
            queue_id: queue.queue_id,
            topic: queue.topic.clone(),
        };
        Self {
            offset_table: body.offset_table.iter().map(entry).collect(),
        }
    }
}

/// Response to requests 221 and 223.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GetConsumerStatusBody {
    /// Offsets by client ID and queue.
    #[serde(with = "queue::map_of_maps")]
    pub consumer_table: BTreeMap<String, BTreeMap<WireQueue, i64>>,
    /// The responding client's offsets, by queue.
    #[serde(with = "queue::map")]
    pub message_queue_table: BTreeMap<WireQueue, i64>,
}

/// Response to request 43, and Apache's `consumerOffset.json`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerOffsetSerializeWrapper {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Offsets by `topic@group`, then by queue ID.
    pub offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// Store times of a queue's messages for one group, in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueTimeSpan {
    /// Store time of the message at the consumer offset.
    pub consume_time_stamp: i64,
    /// How long the message at the consumer offset has been waiting.
    pub delay_time: i64,
    /// Store time of the last message.
    pub max_time_stamp: i64,
    pub message_queue: WireQueue,
    /// Store time of the first message.
    pub min_time_stamp: i64,
}

/// Response to request 303.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueryConsumeTimeSpanBody {
    /// One entry per queue.
    pub consume_time_span_set: Vec<QueueTimeSpan>,
}

/// Response to request 308.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueryCorrectionOffsetBody {
    /// Offsets by queue ID.
    pub correction_offsets: BTreeMap<i32, i64>,
}
