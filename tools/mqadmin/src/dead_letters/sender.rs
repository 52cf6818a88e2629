//! Sends a dead letter to a topic that its group reads.
//!
//! Push consumers that pull read the group's retry topic. Pop and gRPC consumers do not, but a broker serves their pops of
//! a topic from the pop retry topic `%RETRY%group+topic` too. Ordered, broadcasting and most pull consumers read neither.

use crate::clients::any_online;
use crate::context::{Context, Target};
use crate::error::Error;
use crate::message_query::copy_without;
use crate::message_text::offset_id;
use crate::topic::has_route;
use client::{Producer, ReceivedMessage, SendResult, SendStatus};
use protocol::attributes::LITE_BIND_TOPIC;
use protocol::body::group::ConsumerConnection;
use protocol::body::heartbeat::{ConsumeType, MessageModel};
use protocol::body::running_info::ConsumerRunningInfo;
use protocol::body::topic::TopicConfig;
use protocol::broadcast_member::has_members;
use protocol::message::properties::names;
use protocol::message::receipt::PopTopic;
use protocol::model::names::{TOOLS_GROUP, retry_topic};
use protocol::response_code::ResponseCode;
use runtime::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

const USE_TO_TOPIC: &str = "pass --to-topic; all groups of the topic then receive the messages";
/// How long a new pop retry topic may take to reach the name servers.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);
const ROUTE_POLL: Duration = Duration::from_millis(100);

/// Where the dead letters are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Destination {
    Original,
    Retry,
    /// The pop retry topic of each original topic.
    PopRetry,
}

pub(super) struct Sender<'a> {
    context: &'a Context,
    group: &'a str,
    destination: Destination,
    producer: Producer,
    /// The original topics whose destination is known to exist.
    prepared: BTreeSet<String>,
    /// The topics that the group's consumers have reported.
    subscribed: BTreeSet<String>,
}

impl<'a> Sender<'a> {
    pub(super) async fn new(context: &'a Context, group: &'a str, to_topic: bool) -> Result<Sender<'a>, Error> {
        let (destination, subscribed) = match to_topic {
            true => (Destination::Original, BTreeSet::new()),
            false => destination_of(context, group).await?,
        };
        Ok(Sender {
            context,
            group,
            destination,
            producer: Producer::new(&context.client, TOOLS_GROUP),
            prepared: BTreeSet::new(),
            subscribed,
        })
    }

    /// Returns `None` if the destination depends on the original topic, and that is unknown or deleted.
    pub(super) async fn send(&mut self, letter: &ReceivedMessage) -> Result<Option<SendResult>, Error> {
        let origin = letter
            .property(names::DLQ_ORIGIN_TOPIC)
            .or_else(|| letter.property(names::RETRY_TOPIC));
        let topic = match (self.destination, origin) {
            (Destination::Retry, _) => retry_topic(self.group),
            (_, None) => return Ok(None),
            (_, Some(origin)) if !self.prepare(origin).await? => return Ok(None),
            (Destination::Original, Some(origin)) => origin.to_owned(),
            (Destination::PopRetry, Some(origin)) => PopTopic::RetryV2.name(origin, self.group),
        };
        // Consumers count retries from the message itself, not from these properties.
        let left_out = [names::DELAY, names::DLQ_ORIGIN_TOPIC, names::DLQ_ORIGIN_MESSAGE_ID];
        let result = self.producer.send(&copy_without(letter, &topic, &left_out)).await?;
        if result.status != SendStatus::Ok {
            let (broker, status) = (&result.queue.broker_name, result.status.name());
            return Err(Error::other(
                format!(
                    "{broker} returned {status}, so it may lose the copy of {}",
                    offset_id(letter)
                ),
                "restore the broker's slave or disk, and repeat the command; that message may then arrive twice",
            ));
        }
        Ok(Some(result))
    }

    /// Returns false if the topic was deleted. A send could create it again.
    async fn prepare(&mut self, origin: &str) -> Result<bool, Error> {
        if self.prepared.contains(origin) {
            return Ok(true);
        }
        if !has_route(self.context, origin).await? {
            return require_deleted(self.context, origin).await.map(|()| false);
        }
        if self.destination == Destination::PopRetry {
            // Only the pops of a topic read its pop retry topic.
            if !self.subscribed.is_empty() && !self.subscribed.contains(origin) {
                let cause = format!("no consumer of group {} subscribes to topic {origin}", self.group);
                return Err(Error::other(
                    cause,
                    "start one that does, or redeliver other dead letters with --msgId",
                ));
            }
            prepare_pop_retry_topic(self.context, self.group, origin).await?;
        }
        self.prepared.insert(origin.to_owned());
        Ok(true)
    }
}

/// A topic also has no route while its brokers are down or not registered yet.
async fn require_deleted(context: &Context, topic: &str) -> Result<(), Error> {
    let targets = context.targets(&Target::AllClusters).await?;
    let checks = targets.on_masters(
        async |master| match context.admin.topic_config(&master.address, topic).await {
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => Ok(()),
            Err(error) => Err(Error::from(error)),
            Ok(_config) => Err(Error::other(
                format!("topic {topic} has no route"),
                "wait until its broker has registered",
            )),
        },
    );
    checks.await.complete().map(drop)
}

fn ordered(group: &str) -> Error {
    let cause = format!("group {group} consumes in order and does not process its retry topic");
    Error::other(cause, USE_TO_TOPIC)
}

/// Finds out which retry topic the group's consumers read, and the topics to which they subscribe. Orderly consumers would
/// immediately send its messages to the dead letter queue.
async fn destination_of(context: &Context, group: &str) -> Result<(Destination, BTreeSet<String>), Error> {
    let (master, consumers) = any_online(context, group).await?;
    let mut infos = Vec::new();
    for client in &consumers.connection_set {
        let info = context.admin.running_info(&master, group, &client.client_id, false);
        infos.extend(info.await.ok());
    }
    let reported = infos.iter().flat_map(|info| &info.subscription_set);
    let subscribed = reported
        .map(|data| &data.topic)
        .chain(consumers.subscription_table.keys());
    Ok((choose(group, &consumers, &infos)?, subscribed.cloned().collect()))
}

/// `infos` are the reports of the consumers that have responded.
fn choose(group: &str, consumers: &ConsumerConnection, infos: &[ConsumerRunningInfo]) -> Result<Destination, Error> {
    let any_has = |name: &str, wanted: &str| {
        let mut values = infos.iter().filter_map(|info| info.properties.get(name));
        values.any(|value| value == wanted)
    };
    if any_has("PROP_CONSUMEORDERLY", "true") {
        return Err(ordered(group));
    }
    // The broker responds on behalf of a gRPC consumer, and marks the response.
    if consumers.consume_type == ConsumeType::Pop || any_has("PROP_PROTOCOL", "grpc") {
        return Ok(Destination::PopRetry);
    }
    let cause = if infos.is_empty() {
        format!("no consumer of group {group} confirmed that it reads the retry topic")
    } else if reads(&retry_topic(group), consumers, infos) {
        return Ok(Destination::Retry);
    } else {
        format!("group {group} has consumers that do not read its retry topic, such as lite pull or broadcasting ones")
    };
    Err(Error::other(cause, USE_TO_TOPIC))
}

/// Whether pulling consumers read a topic. Its queue may be assigned to any of them, so all must subscribe.
fn reads(topic: &str, consumers: &ConsumerConnection, infos: &[ConsumerRunningInfo]) -> bool {
    let is_push = consumers.consume_type == ConsumeType::Passively;
    let retries = is_push && consumers.message_model == MessageModel::Clustering;
    let subscribes = |info: &ConsumerRunningInfo| match info.subscription_set.as_slice() {
        [] => retries || consumers.subscription_table.contains_key(topic),
        reported => reported.iter().any(|data| data.topic == topic),
    };
    // Go's pull consumer subscribes to the retry topic even if the application assigns its queues.
    let is_assigned = |info: &ConsumerRunningInfo| info.mq_table.keys().any(|queue| queue.topic == topic);
    infos.iter().all(subscribes) && (is_push || infos.iter().any(is_assigned))
}

/// Checks that the group's pops of `topic` read its pop retry topic, and creates that on the masters of `topic`.
async fn prepare_pop_retry_topic(context: &Context, group: &str, topic: &str) -> Result<(), Error> {
    let targets = context.targets_of_topic(topic).await?;
    let configs = targets
        .on_masters(async |master| context.admin.group_config(&master.address, group).await)
        .await;
    let masters = configs.complete()?;
    for (_master, config) in &masters {
        if config.consume_message_orderly || config.attributes.contains_key(LITE_BIND_TOPIC) {
            return Err(ordered(group));
        }
        if has_members(config) {
            let cause = format!("group {group} broadcasts, and its clients do not process its retry topic");
            return Err(Error::other(cause, USE_TO_TOPIC));
        }
    }
    let retry = TopicConfig {
        topic_name: PopTopic::RetryV2.name(topic, group),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    for master in masters.iter().map(|(master, _config)| &master.address) {
        match context.admin.topic_config(master, &retry.topic_name).await {
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => {
                context.admin.create_topic(master, &retry).await?;
            }
            existing => drop(existing?),
        }
    }
    // Without a route, the producer would create the topic on any broker, where no pop may read it.
    let began = Instant::now();
    while let Err(error) = context.admin.topic_route(&retry.topic_name).await {
        if error.code() != Some(ResponseCode::TOPIC_NOT_EXIST) || began.elapsed() > ROUTE_TIMEOUT {
            return Err(error.into());
        }
        runtime::sleep(ROUTE_POLL).await;
    }
    Ok(())
}
