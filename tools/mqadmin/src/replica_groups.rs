//! The replica groups of a cluster and their topics, for the commands that add or retire a group.

use super::context::Context;
use super::error::{Error, is_unsupported};
use bytes::Bytes;
use protocol::body::route::{BrokerData, ClusterInfo};
use protocol::body::topic::TopicConfig;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::message::sys_flag::perm;
use protocol::model::names;
use protocol::request_code::RequestCode;
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

/// The number of names that a message lists.
const NAMES_MAX: usize = 10;

pub(super) fn find<'a>(info: &'a ClusterInfo, name: &str) -> Result<&'a BrokerData, Error> {
    let missing = || {
        Error::other(
            format!("replica group {name} is not registered"),
            "`mqadmin clusterList` lists the broker names",
        )
    };
    info.broker_addr_table
        .get(name)
        .filter(|group| !group.broker_addrs.is_empty())
        .ok_or_else(missing)
}

pub(super) fn master_of(group: &BrokerData) -> Result<&str, Error> {
    let missing = || {
        let cause = format!("replica group {} has no master", group.broker_name);
        Error::other(
            cause,
            "start its master or wait for the election; `mqadmin broker forget` retires a group",
        )
    };
    group.broker_addrs.get(&0).map(String::as_str).ok_or_else(missing)
}

/// The topics of applications on one broker, without system, retry and dead letter topics.
#[derive(Debug, Default)]
pub(super) struct UserTopics {
    pub(super) configs: BTreeMap<String, TopicConfig>,
    /// All static topics.
    pub(super) static_topics: BTreeSet<String>,
    /// The static topics that have a logical queue whose newest part is on this broker.
    pub(super) led: BTreeSet<String>,
}

impl UserTopics {
    pub(super) async fn of(context: &Context, broker: &str) -> Result<UserTopics, Error> {
        let system = context.admin.system_topics(broker).await?;
        let all = context.admin.all_topic_config(broker).await?;
        let mut topics = UserTopics {
            configs: all.topic_config_table,
            ..UserTopics::default()
        };
        topics
            .configs
            .retain(|name, _config| !system.contains(name) && is_user_topic(name));
        for (name, mapping) in all.topic_queue_mapping_detail_map {
            let mut queues = mapping.hosted_queues.iter().flat_map(BTreeMap::values);
            if queues.any(|parts| parts.last().is_some_and(|part| part.bname == mapping.bname)) {
                topics.led.insert(name.clone());
            }
            topics.static_topics.insert(name);
        }
        Ok(topics)
    }
}

pub(super) fn is_user_topic(name: &str) -> bool {
    !names::is_system_topic(name) && !name.starts_with(names::RETRY_PREFIX) && !name.starts_with(names::DLQ_PREFIX)
}

pub(super) fn is_writable(topic: &TopicConfig) -> bool {
    topic.perm & perm::WRITE != 0 && topic.write_queue_nums > 0
}

/// Joins the first names, and counts the rest.
pub(super) fn some_of(names: &[impl Borrow<str>]) -> String {
    let (first, rest) = names.split_at(names.len().min(NAMES_MAX));
    match rest.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Sends a request that Apache's broker does not know.
pub(super) async fn invoke_extension(
    context: &Context,
    broker: &str,
    request: RequestCode,
    header: &dyn Header,
    body: Bytes,
) -> Result<Frame, Error> {
    match context.client.invoke(broker, request, header, body).await {
        Err(error) if is_unsupported(&error) => Err(Error::other(
            format!("the broker at {broker} is too old for this command"),
            "upgrade all brokers of its replica group",
        )),
        result => Ok(result?),
    }
}
