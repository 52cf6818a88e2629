//! A consumer's running info: a client's response to request 307. Brokers relay it as bytes, and tools decode it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::queue::{self, WireQueue};
use crate::body::subscription::SubscriptionData;

/// A consumer's state for one queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProcessQueueInfo {
    /// Number of messages pulled but not yet consumed.
    pub cached_msg_count: i32,
    /// Offset of the last cached message.
    pub cached_msg_max_offset: i64,
    /// Offset of the first cached message.
    pub cached_msg_min_offset: i64,
    /// Total size of the cached messages.
    #[serde(rename = "cachedMsgSizeInMiB")]
    pub cached_msg_size_in_mib: i32,
    /// The consumer offset.
    pub commit_offset: i64,
    /// Whether the consumer has released the queue. The spelling is RocketMQ's.
    pub droped: bool,
    /// Time of the last consumption, in milliseconds since 1970.
    pub last_consume_timestamp: i64,
    /// Time at which the queue was last locked, in milliseconds since 1970.
    pub last_lock_timestamp: i64,
    /// Time of the last pull, in milliseconds since 1970.
    pub last_pull_timestamp: i64,
    /// Whether the consumer holds the queue's lock.
    pub locked: bool,
    /// Number of attempts to release the lock.
    pub try_unlock_times: i64,
}

/// A consumer's statistics for one topic.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumeStatus {
    /// Messages that failed processing in the last hour.
    pub consume_failed_msgs: i64,
    /// Failures per second.
    #[serde(rename = "consumeFailedTPS")]
    pub consume_failed_tps: f64,
    /// Messages consumed per second.
    #[serde(rename = "consumeOKTPS")]
    pub consume_ok_tps: f64,
    /// Consume latency in milliseconds.
    #[serde(rename = "consumeRT")]
    pub consume_rt: f64,
    /// Pull latency in milliseconds.
    #[serde(rename = "pullRT")]
    pub pull_rt: f64,
    /// Messages pulled per second.
    #[serde(rename = "pullTPS")]
    pub pull_tps: f64,
}

/// A client's response to request 307.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerRunningInfo {
    /// A thread dump, if requested.
    pub jstack: Option<String>,
    /// The consumer's assigned queues.
    #[serde(with = "queue::map")]
    pub mq_table: BTreeMap<WireQueue, ProcessQueueInfo>,
    /// The consumer's settings.
    pub properties: BTreeMap<String, String>,
    /// By topic.
    pub status_table: BTreeMap<String, ConsumeStatus>,
    pub subscription_set: Vec<SubscriptionData>,
}

impl ConsumerRunningInfo {
    /// Whether this is a push consumer.
    #[must_use]
    pub fn is_push(&self) -> bool {
        self.properties
            .get("PROP_CONSUME_TYPE")
            .is_some_and(|kind| kind == "CONSUME_PASSIVELY")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::from_slice;

    #[test]
    fn running_info_from_a_java_consumer_is_parsed() {
        let body = br#"{"mqTable":{{"brokerName":"broker-a","queueId":3,"topic":"T"}:{"cachedMsgCount":2,"cachedMsgMaxOffset":9,
            "cachedMsgMinOffset":8,"cachedMsgSizeInMiB":0,"commitOffset":8,"droped":false,"lastConsumeTimestamp":5,"locked":false}},
            "properties":{"PROP_CONSUME_TYPE":"CONSUME_PASSIVELY","PROP_CONSUMER_START_TIMESTAMP":"17"},
            "statusTable":{"T":{"consumeFailedMsgs":1,"consumeFailedTPS":0.5,"consumeOKTPS":2.0,"consumeRT":1.25,"pullRT":3.0,"pullTPS":4.0}},
            "subscriptionSet":[{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","subString":"*","subVersion":1,"tagsSet":[],"topic":"T"}]}"#;
        let info: ConsumerRunningInfo = from_slice(body).unwrap();
        let (queue, state) = info.mq_table.first_key_value().unwrap();
        assert_eq!((queue.queue_id, state.commit_offset, state.cached_msg_count), (3, 8, 2));
        assert!(info.is_push());
        assert_eq!(info.status_table["T"].consume_rt, 1.25);
        assert_eq!(info.subscription_set[0].sub_string, "*");
    }
}
