//! Groups, their members and settings: codes 38, 41, 42, 200, 201, 203, 204, 225, 300, 328, 345, 352.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel};
use crate::body::queue::WireQueue;
use crate::body::subscription::SubscriptionData;
use crate::body::topic::DataVersion;
use crate::language::Language;

impl Serialize for Language {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Language {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|name| Self::from_name(&name))
    }
}

/// Response to request 38.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GetConsumerListByGroupResponseBody {
    pub consumer_id_list: Vec<String>,
}

/// Body of requests 41 and 42.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LockBatchRequestBody {
    pub client_id: String,
    pub consumer_group: String,
    pub mq_set: Vec<WireQueue>,
    /// Do not forward the request to the broker's replicas.
    pub only_this_broker: bool,
}

/// Request 42 has the same body as request 41.
pub type UnlockBatchRequestBody = LockBatchRequestBody;

/// Response to request 41.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LockBatchResponseBody {
    /// The queues that the client has locked.
    #[serde(rename = "lockOKMQSet")]
    pub lock_ok_mq_set: Vec<WireQueue>,
}

/// A client connection.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Connection {
    /// The client's `ip:port`.
    pub client_addr: String,
    pub client_id: String,
    pub language: Language,
    pub version: i32,
}

/// Response to request 203.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerConnection {
    pub connection_set: Vec<Connection>,
    pub consume_from_where: ConsumeFromWhere,
    pub consume_type: ConsumeType,
    pub message_model: MessageModel,
    /// Subscriptions by topic.
    pub subscription_table: BTreeMap<String, SubscriptionData>,
}

/// Response to request 204.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProducerConnection {
    pub connection_set: Vec<Connection>,
}

/// One producer entry in [`ProducerTableInfo`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProducerInfo {
    pub client_id: String,
    pub language: Language,
    /// Last heartbeat, milliseconds since 1970.
    pub last_update_timestamp: i64,
    /// The client's `ip:port`.
    #[serde(rename = "remoteIP")]
    pub remote_ip: String,
    pub version: i32,
}

/// Response to request 328.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProducerTableInfo {
    /// Producers by group.
    pub data: BTreeMap<String, Vec<ProducerInfo>>,
}

/// Response to request 300.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupList {
    pub group_list: BTreeSet<String>,
}

/// Response to request 345.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QuerySubscriptionResponseBody {
    pub group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data: Option<SubscriptionData>,
    pub topic: String,
}

/// Delays of an exponential [`GroupRetryPolicy`], in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExponentialRetryPolicy {
    /// The first delay.
    pub initial: i64,
    /// The maximum delay.
    pub max: i64,
    /// The factor between consecutive delays.
    pub multiplier: i64,
}

/// RocketMQ's values. With zeros, a policy that omits a field would retry without any delay.
impl Default for ExponentialRetryPolicy {
    fn default() -> Self {
        Self {
            initial: 5_000,
            max: 7_200_000,
            multiplier: 2,
        }
    }
}

/// Delays of a customized [`GroupRetryPolicy`], in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CustomizedRetryPolicy {
    /// The delay of each retry, in order.
    pub next: Vec<i64>,
}

/// The delays before a failed message is redelivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupRetryPolicy {
    /// Used if the type is `CUSTOMIZED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customized_retry_policy: Option<CustomizedRetryPolicy>,
    /// Used if the type is `EXPONENTIAL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exponential_retry_policy: Option<ExponentialRetryPolicy>,
    /// `CUSTOMIZED` or `EXPONENTIAL`.
    #[serde(rename = "type")]
    pub kind: String,
}

impl GroupRetryPolicy {
    /// The longest delay: 30 days. A group that does not enforce its policy accepts any number, as in RocketMQ.
    pub const DELAY_MAX_MS: i64 = 30 * 86_400_000;
    /// The delays of a policy that names none, in seconds.
    const DEFAULT_DELAYS_S: [i64; 18] = [
        1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200,
    ];

    /// The delay after a failure of a message that has had `retries` retries.
    #[must_use]
    pub fn delay_ms(&self, retries: u32) -> i64 {
        let pick = |delays: &[i64]| delays.get(retries as usize).or(delays.last()).copied().unwrap_or(0);
        let delay_ms = match (self.formula(), self.list()) {
            (Some(delays), _) => {
                let factor = delays.multiplier.max(1).saturating_pow(retries);
                delays.initial.saturating_mul(factor).min(delays.max)
            }
            (None, Some(delays)) => pick(delays),
            (None, None) => pick(&Self::DEFAULT_DELAYS_S) * 1000,
        };
        delay_ms.clamp(0, Self::DELAY_MAX_MS)
    }

    /// The delays in order, at least one. The last one repeats.
    #[must_use]
    pub fn delays_ms(&self) -> Vec<i64> {
        let delays = (0..=u32::MAX).map(|retries| self.delay_ms(retries));
        if self.formula().is_none() {
            let count = self.list().map_or(Self::DEFAULT_DELAYS_S.len(), <[i64]>::len);
            return delays.take(count).collect();
        }
        // Each step at least doubles the delay, until it stays the same.
        let mut delays: Vec<i64> = delays.take(i64::BITS as usize).collect();
        delays.dedup();
        delays
    }

    /// The exponential delays, if they apply.
    #[must_use]
    pub fn formula(&self) -> Option<&ExponentialRetryPolicy> {
        let formula = self.exponential_retry_policy.as_ref();
        formula.filter(|_formula| self.kind == "EXPONENTIAL")
    }

    fn list(&self) -> Option<&[i64]> {
        Some(&*self.customized_retry_policy.as_ref()?.next).filter(|next| !next.is_empty())
    }
}

impl Default for GroupRetryPolicy {
    fn default() -> Self {
        Self {
            customized_retry_policy: None,
            exponential_retry_policy: None,
            kind: "CUSTOMIZED".to_owned(),
        }
    }
}

/// A group's subscription as stored by a broker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SimpleSubscriptionData {
    pub expression: String,
    /// `TAG` or `SQL92`.
    pub expression_type: String,
    pub topic: String,
    /// Milliseconds since 1970.
    pub version: i64,
}

/// Settings of a subscription group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupConfig {
    pub attributes: BTreeMap<String, String>,
    /// The broker ID to consume from. 0 is the master.
    pub broker_id: i64,
    /// Whether the group may consume in broadcasting mode.
    pub consume_broadcast_enable: bool,
    /// Whether the group may consume.
    pub consume_enable: bool,
    /// Whether the group may start at the oldest message.
    pub consume_from_min_enable: bool,
    /// Whether pop delivers messages in order.
    pub consume_message_orderly: bool,
    /// Minutes after which consuming a message times out.
    pub consume_timeout_minute: i32,
    pub group_name: String,
    /// The delays before failed messages are redelivered.
    pub group_retry_policy: GroupRetryPolicy,
    pub group_sys_flag: i32,
    /// Whether consumers are notified when the group's membership changes.
    pub notify_consumer_ids_changed_enable: bool,
    /// Maximum retries before a message goes to the dead letter queue.
    pub retry_max_times: i32,
    /// Queue count of the group's retry topic.
    pub retry_queue_nums: i32,
    /// The subscriptions that the broker stores for the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data_set: Option<Vec<SimpleSubscriptionData>>,
    /// The broker ID to consume from when the group lags far behind.
    pub which_broker_when_consume_slowly: i64,
}

impl SubscriptionGroupConfig {
    /// Whether the group's retry limit and delays replace those of its clients.
    #[must_use]
    pub fn enforces_retries(&self) -> bool {
        let value = self.attributes.get(crate::attributes::RETRY_ENFORCE);
        value.is_some_and(|value| value == "true")
    }
}

impl Default for SubscriptionGroupConfig {
    /// RocketMQ's defaults.
    fn default() -> Self {
        Self {
            attributes: BTreeMap::new(),
            broker_id: 0,
            consume_broadcast_enable: true,
            consume_enable: true,
            consume_from_min_enable: true,
            consume_message_orderly: false,
            consume_timeout_minute: 15,
            group_name: String::new(),
            group_retry_policy: GroupRetryPolicy::default(),
            group_sys_flag: 0,
            notify_consumer_ids_changed_enable: true,
            retry_max_times: 16,
            retry_queue_nums: 1,
            subscription_data_set: None,
            which_broker_when_consume_slowly: 1,
        }
    }
}

/// Response to request 201.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupWrapper {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Bitmask of forbidden operations, by group and topic.
    pub forbidden_table: BTreeMap<String, BTreeMap<String, i32>>,
    /// Groups by name.
    pub subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

/// Body of request 5003.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeleteSubscriptionGroupListRequestBody {
    pub clean_offset: bool,
    pub group_name_list: Vec<String>,
}

/// Body of request 225.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupList {
    pub group_config_list: Vec<SubscriptionGroupConfig>,
}
