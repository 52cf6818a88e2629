//! The lag of consumer groups on one broker, for every command that lists or ranks groups.

use crate::consumer::{consumed, diff, inflight};
use crate::error::{Error, is_unsupported};
use client::{Admin, Client, NoFields};
use metadata::backlog::{GroupBacklog, LmqLag};
use protocol::body::heartbeat::MessageModel;
use protocol::body::offset::ConsumeStats;
use protocol::header::group::GetConsumerConnectionListRequest;
use protocol::lite_topic;
use protocol::model::names::LMQ_PREFIX;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupLag {
    pub(crate) lag: i64,
    pub(crate) in_flight: i64,
    /// Lite topics are listed under their parent, and other LMQs as `%LMQ%`.
    pub(crate) topics: BTreeSet<String>,
    /// The number of queues, without LMQs.
    pub(crate) queues: usize,
    /// The sum of the offsets up to which those queues were delivered.
    pub(crate) delivered: i64,
    /// Deliveries per second, over the last minute.
    pub(crate) consume_tps: f64,
}

impl GroupLag {
    pub(crate) fn of_stats(stats: &ConsumeStats) -> GroupLag {
        let sum = |of: fn(_) -> i64| stats.offset_table.values().map(of).fold(0, i64::saturating_add);
        GroupLag {
            lag: sum(diff),
            in_flight: sum(inflight),
            topics: stats.offset_table.keys().map(|queue| queue.topic.clone()).collect(),
            queues: stats.offset_table.len(),
            delivered: sum(consumed).saturating_add(sum(inflight)),
            consume_tps: stats.consume_tps,
        }
    }

    /// Adds the group's lag in other topics, or on another replica group.
    pub(crate) fn merge(&mut self, other: GroupLag) {
        self.lag = self.lag.saturating_add(other.lag);
        self.in_flight = self.in_flight.saturating_add(other.in_flight);
        self.topics.extend(other.topics);
        self.queues += other.queues;
        self.delivered = self.delivered.saturating_add(other.delivered);
        self.consume_tps += other.consume_tps;
    }
}

/// Returns the lag of all groups. A group without topics has only clients, refused requests or losses, and may not exist.
pub(crate) async fn of_all_groups(client: &Client, address: &str) -> Result<BTreeMap<String, GroupLag>, Error> {
    let mut groups: BTreeMap<String, GroupLag> = BTreeMap::new();
    let add = |name, topics: Vec<ConsumeStats>| {
        let group = groups.entry(name).or_default();
        topics.iter().for_each(|stats| group.merge(GroupLag::of_stats(stats)));
    };
    Admin::new(client).visit_group_progress(address, add).await?;
    let in_lmqs: LmqLag = match client
        .invoke_for_body(address, RequestCode::GET_LMQ_LAG, &NoFields)
        .await
    {
        Err(error) if is_unavailable(&error) => LmqLag::new(),
        lag => lag?,
    };
    for (name, parents) in in_lmqs {
        groups.entry(name).or_default().merge(GroupLag {
            lag: parents.values().copied().fold(0, i64::saturating_add),
            topics: parents.into_keys().collect(),
            ..GroupLag::default()
        });
    }
    Ok(groups)
}

/// Returns the lag of one group in the topics that the user may see, without rates. It needs no permission on the cluster.
pub(crate) async fn of_group(client: &Client, address: &str, group: &str) -> Result<GroupLag, Error> {
    let backlog = match backlog(client, address, group).await {
        Err(error) if is_unavailable(&error) => {
            let stats = Admin::new(client).consume_stats(address, group, None).await?;
            return Ok(GroupLag::of_stats(&stats));
        }
        backlog => backlog?,
    };
    let listed_name = |topic: &str| match lite_topic::of_light_queue(topic) {
        Some((parent, _name)) => parent.to_owned(),
        None if topic.starts_with(LMQ_PREFIX) => LMQ_PREFIX.to_owned(),
        None => topic.to_owned(),
    };
    Ok(GroupLag {
        lag: backlog.lag(),
        in_flight: backlog.in_flight(),
        topics: backlog.queues.iter().map(|queue| listed_name(&queue.topic)).collect(),
        ..GroupLag::default()
    })
}

pub(crate) async fn backlog(client: &Client, address: &str, group: &str) -> Result<GroupBacklog, client::Error> {
    let consumer_group = group.to_owned();
    let header = GetConsumerConnectionListRequest { consumer_group };
    client
        .invoke_for_body(address, RequestCode::GET_GROUP_BACKLOG, &header)
        .await
}

/// Whether the group's connected clients broadcast. Its lag is then unknown, because they keep their own offsets.
pub(crate) async fn is_broadcasting(admin: &Admin, address: &str, group: &str) -> Result<bool, Error> {
    match admin.consumer_connection(address, group).await {
        Ok(connection) => Ok(connection.message_model == MessageModel::Broadcasting),
        Err(error) if error.code().is_some() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Apache's broker may deny a request that it does not know. RocketMQ's request beside it needs the same permission.
fn is_unavailable(error: &client::Error) -> bool {
    is_unsupported(error) || error.code() == Some(ResponseCode::NO_PERMISSION)
}
