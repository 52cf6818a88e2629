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
use client::{KeyQuery, Producer, ReceivedMessage, SendStatus};
use metadata::redelivery::{CLAIM_PROPERTY, Claim, OMITTED_PROPERTIES, SOURCE_PROPERTY};
use protocol::attributes::LITE_BIND_TOPIC;
use protocol::body::group::ConsumerConnection;
use protocol::body::heartbeat::{ConsumeType, MessageModel};
use protocol::body::running_info::ConsumerRunningInfo;
use protocol::body::topic::TopicConfig;
use protocol::broadcast_member::has_members;
use protocol::message::properties::names;
use protocol::message::receipt::PopTopic;
use protocol::message::record::PROPERTIES_LENGTH_MAX;
use protocol::model::names::{TOOLS_GROUP, retry_topic};
use protocol::response_code::ResponseCode;
use runtime::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const USE_TO_TOPIC: &str = "pass --to-topic; all groups of the topic then receive the messages";
/// How long a new pop retry topic may take to reach the name servers.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);
const ROUTE_POLL: Duration = Duration::from_millis(100);

/// The properties that this program and the broker add to a copy.
const ADDED_PROPERTIES_MAX: usize = 512;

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
    /// Whether the destination of each original topic exists.
    prepared: BTreeMap<String, bool>,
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
            prepared: BTreeMap::new(),
            subscribed,
        })
    }

    /// Returns `None` if the destination depends on the original topic, and that is unknown or deleted.
    pub(super) async fn destination(&mut self, letter: &ReceivedMessage) -> Result<Option<String>, Error> {
        Ok(match (self.destination, origin_of(letter)) {
            (Destination::Retry, _) => Some(retry_topic(self.group)),
            (_, None) => None,
            (_, Some(origin)) if !self.prepare(origin).await? => None,
            (Destination::Original, Some(origin)) => Some(origin.to_owned()),
            (Destination::PopRetry, Some(origin)) => Some(PopTopic::RetryV2.name(origin, self.group)),
        })
    }

    pub(super) fn have_one_destination(&self, one: &ReceivedMessage, other: &ReceivedMessage) -> bool {
        self.destination == Destination::Retry || origin_of(one) == origin_of(other)
    }

    /// Sends a copy like a producer, and returns its offset message ID.
    pub(super) async fn send(
        &self,
        letter: &ReceivedMessage,
        topic: &str,
        claim: Option<Claim>,
    ) -> Result<String, Error> {
        let mut copy = copy_without(letter, topic, &OMITTED_PROPERTIES);
        if letter.properties.len() + ADDED_PROPERTIES_MAX <= PROPERTIES_LENGTH_MAX {
            copy = copy.property(SOURCE_PROPERTY, &offset_id(letter));
            if let Some(claim) = claim {
                copy = copy.property(CLAIM_PROPERTY, &claim.since_ms.to_string());
            }
        }
        let result = self.producer.send_unless_in_doubt(&copy).await?;
        if result.status != SendStatus::Ok {
            let (broker, status) = (&result.queue.broker_name, result.status.name());
            return Err(Error::other(
                format!(
                    "{broker} returned {status}, so it may lose the copy of {}",
                    offset_id(letter)
                ),
                "restore the broker's slave or disk, and repeat the command",
            ));
        }
        Ok(result.offset_message_id)
    }

    /// Whether the holder of a claim has stored its copy. Every master of the topic must respond.
    pub(super) async fn has_copy(&self, letter: &ReceivedMessage, topic: &str, claim: Claim) -> Result<bool, Error> {
        let query = KeyQuery {
            topic: topic.to_owned(),
            key: letter.property(names::UNIQ_KEY).unwrap_or_default().to_owned(),
            by_unique_id: true,
            max: 32,
            begin: 0,
            end: i64::MAX,
        };
        let (targets, admin) = (self.context.targets_of_topic(topic).await?, &self.context.admin);
        let found = targets.on_masters(async |master| admin.messages_by_key(&master.address, &query).await);
        let (found, since_ms) = (found.await.complete()?, claim.since_ms.to_string());
        let mut copies = found.iter().flat_map(|(_master, copies)| copies);
        Ok(copies.any(|copy| copy.property(CLAIM_PROPERTY) == Some(&since_ms)))
    }

    /// Returns false if the topic was deleted. A send could create it again.
    async fn prepare(&mut self, origin: &str) -> Result<bool, Error> {
        if let Some(&exists) = self.prepared.get(origin) {
            return Ok(exists);
        }
        if !has_route(self.context, origin).await? {
            require_deleted(self.context, origin).await?;
            self.prepared.insert(origin.to_owned(), false);
            return Ok(false);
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
        self.prepared.insert(origin.to_owned(), true);
        Ok(true)
    }
}

fn origin_of(letter: &ReceivedMessage) -> Option<&str> {
    let origin = letter.property(names::DLQ_ORIGIN_TOPIC);
    origin.or_else(|| letter.property(names::RETRY_TOPIC))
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
