//! The `redeliver` command: resends dead letters to their consumer group.
//!
//! Pull-based consumers read the group's retry topic. Pop and gRPC consumers do not, but a broker serves their pops of a
//! topic from the pop retry topic `%RETRY%group+topic` too. Ordered consumers read neither.

use super::clients::online;
use super::context::Context;
use super::error::Error;
use super::message_query::copy_without;
use super::message_read::{TOOLS_GROUP, read, replicas};
use super::message_text;
use super::registry::{Entry, Run};
use super::topic::masters_of;
use crate::output::counted;
use clap::{ArgAction, Args};
use client::{Producer, PullConsumer, ReceivedMessage};
use protocol::body::heartbeat::ConsumeType;
use protocol::body::topic::TopicConfig;
use protocol::message::properties::names;
use protocol::message::receipt::PopTopic;
use protocol::model::names::{DLQ_PREFIX, retry_topic};
use protocol::response_code::ResponseCode;
use runtime::Instant;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

const USE_TO_TOPIC: &str = "pass --to-topic; all groups of the topic then receive the messages";
/// Group attribute that marks a group of lite topic consumers.
const LITE_BIND_TOPIC: &str = "lite.bind.topic";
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

pub(super) const COMMANDS: &[Entry] = &[Entry::new::<Redeliver>(
    ("", "redeliver"),
    "Redeliver dead letters to their consumer group",
    &[
        "-g Billing -i 7F00000100002A9F0000000000000000",
        "-g Billing --all -o json",
        "-g Billing --all --to-topic",
    ],
)];

#[derive(Debug, Args)]
pub(super) struct Redeliver {
    /// Consumer group whose dead letters to redeliver
    #[arg(short, long)]
    group: String,
    /// Comma-separated offset message IDs of the dead letters
    #[arg(
        short = 'i',
        long = "msgId",
        value_name = "IDS",
        value_delimiter = ',',
        required_unless_present = "all"
    )]
    ids: Vec<String>,
    /// Redeliver all dead letters
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// Resend to the original topic, where all its groups receive them; needed for orderly, FIFO and lite groups
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    to_topic: bool,
}

impl Run for Redeliver {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.group.trim();
        let destination = match self.to_topic {
            true => Destination::Original,
            false => destination_of(context, group).await?,
        };
        let dead = format!("{DLQ_PREFIX}{group}");
        let letters = if self.all {
            everything(context, &dead).await?
        } else {
            let mut letters = Vec::new();
            for id in self.ids.iter().map(|id| id.trim()).filter(|id| !id.is_empty()) {
                letters.push(replicas::by_offset_id(context, &dead, id).await?);
            }
            letters
        };
        if destination == Destination::PopRetry {
            for topic in letters.iter().map(original_topic).collect::<Result<BTreeSet<_>, _>>()? {
                prepare_pop_retry_topic(context, group, topic).await?;
            }
        }
        let producer = Producer::new(&context.client, TOOLS_GROUP);
        let mut sent = Vec::new();
        for letter in &letters {
            let topic = match destination {
                Destination::Original => original_topic(letter)?.to_owned(),
                Destination::Retry => retry_topic(group),
                Destination::PopRetry => PopTopic::RetryV2.name(original_topic(letter)?, group),
            };
            // Consumers count retries from the message itself, not from these properties.
            let left_out = [names::DELAY, names::DLQ_ORIGIN_TOPIC, names::DLQ_ORIGIN_MESSAGE_ID];
            let result = producer.send(&copy_without(letter, &topic, &left_out)).await?;
            let from = message_text::offset_id(letter);
            if !context.wants_document() {
                writeln!(out, "{from} resent as {} to {topic}", result.offset_message_id)?;
            }
            sent.push(json!({"offsetMessageId": from, "topic": topic, "sentAs": result.offset_message_id}));
        }
        if context.wants_document() {
            return context.document(out, &json!({"consumerGroup": group, "messages": sent}));
        }
        Ok(writeln!(
            out,
            "redelivered {} of {group}",
            counted(sent.len(), "dead letter")
        )?)
    }
}

fn original_topic(letter: &ReceivedMessage) -> Result<&str, Error> {
    let origin = letter.property(names::DLQ_ORIGIN_TOPIC);
    origin.or_else(|| letter.property(names::RETRY_TOPIC)).ok_or_else(|| {
        let cause = format!(
            "dead letter {} does not record its original topic",
            message_text::offset_id(letter)
        );
        Error::other(cause, "resend it with `mqadmin sendMessage`")
    })
}

fn ordered(group: &str) -> Error {
    let cause = format!("group {group} consumes in order and does not process its retry topic");
    Error::other(cause, USE_TO_TOPIC)
}

/// Finds out which retry topic the group's consumers read. Orderly consumers would immediately send its messages to the
/// dead letter queue.
async fn destination_of(context: &Context, group: &str) -> Result<Destination, Error> {
    let (master, consumers) = online(context, group, None).await?;
    let (mut pulls, mut pops) = (false, consumers.consume_type == ConsumeType::Pop);
    for client in &consumers.connection_set {
        let Ok(info) = context
            .admin
            .running_info(&master, group, &client.client_id, false)
            .await
        else {
            continue;
        };
        let has = |name: &str, wanted: &str| info.properties.get(name).is_some_and(|value| value == wanted);
        if has("PROP_CONSUMEORDERLY", "true") {
            return Err(ordered(group));
        }
        // The broker responds on behalf of a gRPC consumer, and marks the response.
        match has("PROP_PROTOCOL", "grpc") {
            true => pops = true,
            false => pulls = true,
        }
    }
    match (pops, pulls) {
        (true, _) => Ok(Destination::PopRetry),
        (false, true) => Ok(Destination::Retry),
        (false, false) => {
            let cause = format!("no consumer of group {group} confirmed that it reads the retry topic");
            Err(Error::other(cause, USE_TO_TOPIC))
        }
    }
}

/// Checks that the group's pops of `topic` read its pop retry topic, and creates that on the masters of `topic`.
async fn prepare_pop_retry_topic(context: &Context, group: &str, topic: &str) -> Result<(), Error> {
    let masters = masters_of(context, topic).await?;
    for master in &masters {
        let config = context.admin.group_config(master, group).await?;
        if config.consume_message_orderly || config.attributes.contains_key(LITE_BIND_TOPIC) {
            return Err(ordered(group));
        }
    }
    let retry = TopicConfig {
        topic_name: PopTopic::RetryV2.name(topic, group),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    for master in &masters {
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

async fn everything(context: &Context, topic: &str) -> Result<Vec<ReceivedMessage>, Error> {
    let consumer = PullConsumer::new(&context.client, TOOLS_GROUP);
    let mut all = Vec::new();
    for queue in consumer.queues(topic).await? {
        let bounds = (consumer.min_offset(&queue).await?, consumer.max_offset(&queue).await?);
        let keep = |_result: &client::PullResult, messages: &[ReceivedMessage]| {
            all.extend_from_slice(messages);
            Ok(())
        };
        read(&consumer, &queue, bounds, "*", keep).await?;
    }
    Ok(all)
}
