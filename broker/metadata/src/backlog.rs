//! The responses to `GET_GROUP_BACKLOG` and `GET_LMQ_LAG`: what one broker has observed of a group's consumption.
//!
//! They hold no verdict, because a client consumes from several brokers; `mqadmin` derives the causes from all reports.
//! Times are durations on the broker's clock, so the clocks of other machines do not matter.

use protocol::body::subscription::{self, SubscriptionData};
use protocol::model::names::RETRY_PREFIX;
use protocol::quota::Quota;
use protocol::suspension::Suspension;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Clients register with a new master after their next route refresh and heartbeat, each every 30 s.
pub const CLIENTS_RETURN: Duration = Duration::from_secs(60);

/// A client's filter expressions by topic, in a form in which equivalent tag lists are equal.
pub type Expressions = BTreeMap<String, String>;

/// The response to `GET_LMQ_LAG`. By group: its lag in the lite topics of each parent topic, and under `%LMQ%` its lag
/// in all other LMQs. Online groups are listed even without such lag, since RocketMQ's requests
/// omit those without offsets. So are the groups whose requests are refused, and those that have lost messages.
pub type LmqLag = BTreeMap<String, BTreeMap<String, i64>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupBacklog {
    /// Whether the broker has a configuration, an offset or a client of the group.
    pub exists: bool,
    pub is_slave: bool,
    /// Whether the broker was elected less than [`CLIENTS_RETURN`] ago.
    pub awaits_clients: bool,
    /// Such a group keeps its offsets in its clients, so it has no queues here.
    pub is_broadcasting: bool,
    /// By client ID.
    pub members: BTreeMap<String, Member>,
    /// LMQs and lite topics are listed only while they have lag.
    pub queues: Vec<QueueBacklog>,
    /// The number of queues beyond the size limit of a report, and their totals.
    pub omitted_queues: usize,
    pub omitted_lag: i64,
    #[serde(default)]
    pub omitted_in_flight: i64,
    /// Whether the group consumes topics for which the requester has no permission.
    pub has_hidden_topics: bool,
    /// A lower bound of the messages that pull consumers have sent back in the last hour. They are no lag until due.
    pub sent_back: u64,
    /// The messages that the group lost unread, by topic. LMQs are summed as in [`LmqLag`].
    pub losses: BTreeMap<String, Loss>,
    /// The reasons for which the broker keeps refusing the group's requests.
    #[serde(default)]
    pub refusals: Vec<Refusal>,
    /// The addresses of the live clients that share an ID, by that ID.
    #[serde(default)]
    pub shared_ids: BTreeMap<String, Vec<String>>,
    /// Set if the group is a lane.
    #[serde(default)]
    pub lane: Option<LaneBacklog>,
    /// The group's lane, if that is disabled and may still have some of the group's messages.
    #[serde(default)]
    pub unfinished_lane: Option<String>,
    /// The memory share for which the broker is keeping consumers waiting.
    #[serde(default)]
    pub full_share: Option<String>,
    /// `None` if the broker has no configuration of the group.
    #[serde(default)]
    pub suspension: Option<Suspension>,
}

impl GroupBacklog {
    #[must_use]
    pub fn lag(&self) -> i64 {
        (self.queues.iter().map(|queue| queue.lag)).fold(self.omitted_lag, i64::saturating_add)
    }

    #[must_use]
    pub fn in_flight(&self) -> i64 {
        (self.queues.iter().map(|queue| queue.in_flight)).fold(self.omitted_in_flight, i64::saturating_add)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LaneBacklog {
    pub state: crate::lanes::State,
    /// The filters of the base's clients in the lane's topics, each with its topic.
    pub base_subscriptions: BTreeSet<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    pub messages: i64,
    /// The time since the latest loss was found.
    pub age_ms: u64,
}

impl Loss {
    pub const NONE: Loss = Loss {
        messages: 0,
        age_ms: u64::MAX,
    };

    pub fn merge(&mut self, other: Loss) {
        self.messages = self.messages.saturating_add(other.messages);
        self.age_ms = self.age_ms.min(other.age_ms);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Refusal {
    pub kind: RefusalKind,
    pub count: u64,
    /// The remark of the latest response.
    pub remark: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    UnknownGroup,
    Denied,
    /// The filter is invalid, or it or broadcasting is disabled.
    Subscription,
    /// A failed message cannot be stored for a retry.
    SendBack,
    /// The broker cannot read the next messages from its disk or bucket.
    Read,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The time since it joined the group.
    pub joined_ms: u64,
    /// `None` if it has registered no subscription.
    pub subscriptions: Option<Expressions>,
    /// A gRPC push consumer, whose proxy extends the invisible time of its messages.
    pub is_renewed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueBacklog {
    pub topic: String,
    pub queue_id: i32,
    pub lag: i64,
    pub in_flight: i64,
    /// Whether no message after the head is acknowledged or skipped.
    pub is_lag_contiguous: bool,
    /// The offset and age of the oldest unconsumed message, the head.
    pub head_offset: Option<i64>,
    pub head_age_ms: Option<u64>,
    /// For a queue with popped messages: the age of the oldest message that was never delivered.
    pub ready_age_ms: Option<u64>,
    /// Whether the settings of the broker, topic or group forbid consumption.
    pub is_disabled: bool,
    /// A lite topic to which no client of the group subscribes.
    pub is_unsubscribed: bool,
    /// The quota that has recently delayed the group's reads of this topic.
    pub quota: Option<Quota>,
    /// `None` if the group has not read the queue since the broker started.
    pub activity: Option<Activity>,
    /// Set if the head was popped.
    pub popped_head: Option<PoppedHead>,
    /// The client that has left the group without releasing the queue's lock, until a successor can have taken it over.
    #[serde(default)]
    pub departed_holder: Option<String>,
}

/// The recent consumption of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Activity {
    /// The client that holds the head, or else the latest reader: its ID, or its address if it is not registered.
    pub client: String,
    pub is_connected: bool,
    pub is_pop: bool,
    /// The time since the latest pull, or the latest pop that returned messages.
    pub read_ms: u64,
    /// For a gRPC client: the time since its latest pop, even an empty one.
    pub polled_ms: Option<u64>,
    /// The time for which the head has not moved, although the client had messages to consume.
    pub stalled_ms: u64,
    /// The earlier and the later half of the last minute, or of the time since the client was last caught up.
    pub periods: [Period; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Period {
    pub length_ms: u64,
    pub produced: i64,
    pub consumed: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PoppedHead {
    pub deliveries: u32,
    pub is_orderly: bool,
    /// Whether its client has changed its invisible time since its latest delivery. A proxy's renewal does not count.
    pub is_postponed: bool,
}

/// Returns `None` for a client without subscriptions, such as one that assigns its queues itself. Omits the retry topic,
/// to which only some kinds of client subscribe.
#[must_use]
pub fn expressions(subscriptions: &[SubscriptionData]) -> Option<Expressions> {
    let own = subscriptions
        .iter()
        .filter(|data| !data.topic.starts_with(RETRY_PREFIX));
    let all: Expressions = own.map(|data| (data.topic.clone(), expression(data))).collect();
    (!all.is_empty()).then_some(all)
}

pub(crate) fn expression(data: &SubscriptionData) -> String {
    if !subscription::is_tag_type(&data.expression_type) {
        return data.sub_string.trim().to_owned();
    }
    let tags: BTreeSet<&str> = subscription::tags(&data.sub_string).into_iter().flatten().collect();
    if tags.is_empty() {
        return subscription::ALL.to_owned();
    }
    Vec::from_iter(tags).join(" || ")
}

#[must_use]
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_subscriptions_are_equal() {
        let of = |topic: &str, text: &str| {
            expressions(&[SubscriptionData {
                topic: topic.to_owned(),
                sub_string: text.to_owned(),
                ..SubscriptionData::default()
            }])
        };
        assert_eq!(of("T", "B||A"), of("T", " A || B || A"));
        assert_eq!(of("T", ""), of("T", "*"));
        assert_ne!(of("T", "A"), of("T", "*"));
        assert_eq!(of("%RETRY%g", "*"), None);
    }
}
