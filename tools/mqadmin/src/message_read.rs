//! Commands that read queues: a whole topic, one queue, a few messages, or raw consume queue entries.

mod merge;
pub(super) mod replicas;
mod search;
mod tail;

use super::context::Context;
use super::error::Error;
use super::message::queue_text;
use super::message_text;
use super::registry::{Entry, Run};
use super::time_text::parse;
use super::topic::masters_of;
use clap::{ArgAction, Args};
use client::{PullConsumer, PullOptions, PullStatus, ReceivedMessage, RouteQueue};
use merge::{Merge, Query};
use protocol::header::query::QueryConsumeQueueRequest;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;

/// The consumer group used by tools.
pub(super) const TOOLS_GROUP: &str = "TOOLS_CONSUMER";

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<PrintMsg>(
        ("printMsg", "message print"),
        "Print the messages of a topic, queue by queue",
        &[
            "-t Orders",
            "-t Orders -s TagA -b 2026-01-31#08:00:00:000",
            "-t Orders -d false -o json",
            "-t Orders --newest 20",
        ],
    ),
    Entry::new::<search::Search>(
        ("", "message search"),
        "List messages by time, key or ID, newest first, one page at a time",
        &[
            "-t Orders -b 2026-01-31#08:00:00:000",
            "-t Orders -k order-17 -o json",
            "-t %DLQ%Billing --limit 10",
        ],
    ),
    Entry::new::<search::Export>(
        ("", "message export"),
        "Write messages or dead letters as JSON lines, with their exact bodies",
        &["-t %DLQ%Billing", "-t Orders -k order-17"],
    ),
    Entry::new::<tail::Tail>(
        ("", "message tail"),
        "Print the new messages of a topic, without a consumer group",
        &["-t Orders -f", "-t Orders -f -s TagA -o json"],
    ),
    Entry::new::<PrintMsgByQueue>(
        ("printMsgByQueue", "message print-queue"),
        "Print or count the messages of one queue",
        &[
            "-t Orders -a broker-a -i 0 -p true -d true",
            "-t Orders -a broker-a -i 0 -f true",
        ],
    ),
    Entry::new::<ConsumeMessage>(
        ("consumeMessage", "message consume"),
        "Read messages as a consumer group without changing its offsets",
        &["-t Orders -c 10", "-t Orders -b broker-a -i 0 -o 42 -c 1"],
    ),
    Entry::new::<QueryCq>(
        ("queryCq", "queue entries"),
        "Show raw consume queue entries",
        &[
            "-t Orders -q 0 -i 0 -c 5",
            "-t Orders -q 0 -i 0 -b 127.0.0.1:10911 -o json",
        ],
    ),
];

/// Message selection options.
#[derive(Debug, Args)]
struct Wanted {
    /// Charset for bodies; only UTF-8 is supported
    #[arg(short = 'c', long = "charsetName", value_name = "CHARSET", default_value = "UTF-8", value_parser = ["UTF-8", "utf-8"])]
    _charset: String,
    /// Tag expression, such as TagA || TagB
    #[arg(short = 's', long = "subExpression", value_name = "TAGS", default_value = "*")]
    expression: String,
    /// Start time: Unix milliseconds or yyyy-MM-dd#HH:mm:ss:SSS
    #[arg(short, long = "beginTimestamp", value_name = "TIME", value_parser = parse)]
    begin: Option<i64>,
    /// End time (exclusive)
    #[arg(short, long = "endTimestamp", value_name = "TIME", value_parser = parse)]
    end: Option<i64>,
}

#[derive(Debug, Args)]
pub(super) struct PrintMsg {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    #[command(flatten)]
    wanted: Wanted,
    /// Print message bodies: true or false
    #[arg(short = 'd', long = "printBody", value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    body: bool,
    /// Parent topic whose route locates the LMQ
    #[arg(short = 'l', long = "lmqParentTopic", value_name = "TOPIC")]
    parent: Option<String>,
    /// Only the newest N messages of the topic, or of each queue of an LMQ
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    newest: Option<u32>,
}

/// Reads the offsets `from..to` of a queue, 32 messages at a time.
pub(super) async fn read(
    consumer: &PullConsumer,
    queue: &RouteQueue,
    (from, to): (i64, i64),
    tags: &str,
    mut each: impl FnMut(&client::PullResult, &[ReceivedMessage]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut offset = from;
    while offset < to {
        let max = i32::try_from(to.saturating_sub(offset)).unwrap_or(i32::MAX).min(32);
        let options = PullOptions {
            max,
            tags: tags.to_owned(),
            ..PullOptions::default()
        };
        let result = consumer.pull(queue, offset, &options).await?;
        let mut messages = result.messages().map_err(client::Error::from)?;
        messages.retain(|message| message.queue_offset < to);
        each(&result, &messages)?;
        let is_end = matches!(result.status, PullStatus::NoNewMessage | PullStatus::OffsetIllegal);
        if is_end || result.next_begin_offset <= offset {
            break;
        }
        offset = result.next_begin_offset;
    }
    Ok(())
}

/// Converts an optional time range to a range of queue offsets.
async fn range(
    consumer: &PullConsumer,
    queue: &RouteQueue,
    (begin, end): (Option<i64>, Option<i64>),
) -> Result<(i64, i64), Error> {
    let from = match begin {
        Some(time) => consumer.search_offset(queue, time).await?,
        None => consumer.min_offset(queue).await?,
    };
    let to = match end {
        Some(time) => consumer.search_offset(queue, time).await?,
        None => consumer.max_offset(queue).await?,
    };
    Ok((from, to))
}

/// The offsets of a topic's newest `count` messages, by broker name and queue ID.
async fn newest(
    context: &Context,
    (topic, queues): (&str, &[RouteQueue]),
    wanted: &Wanted,
    count: u32,
) -> Result<BTreeMap<(String, i32), (i64, i64)>, Error> {
    let query = Query {
        key: None,
        queues: Some(
            queues
                .iter()
                .map(|queue| (queue.broker_name.to_string(), queue.queue_id))
                .collect(),
        ),
        store_time_ms: wanted.begin.unwrap_or(0)..wanted.end.unwrap_or(i64::MAX),
        cursor: None,
    };
    let mut merge = Merge::open(context, topic, query).await?;
    let mut bounds = BTreeMap::new();
    for _ in 0..count {
        let Some((place, _message)) = merge.next().await else {
            break;
        };
        bounds
            .entry((place.broker_name, place.queue_id))
            .or_insert((0, place.offset + 1))
            .0 = place.offset;
    }
    replicas::require_all(&merge.warnings)?;
    Ok(bounds)
}

fn status_name(status: PullStatus) -> &'static str {
    match status {
        PullStatus::Found => "FOUND",
        PullStatus::NoNewMessage => "NO_NEW_MSG",
        PullStatus::NoMatchedMessage => "NO_MATCHED_MSG",
        PullStatus::OffsetIllegal => "OFFSET_ILLEGAL",
    }
}

fn print(
    context: &Context,
    queue: &RouteQueue,
    messages: &[ReceivedMessage],
    with_body: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    for message in messages {
        if context.wants_document() {
            let mut document = message_text::document(message, context.body_max);
            if let (false, Some(fields)) = (with_body, document.as_object_mut()) {
                fields.remove("body");
                fields.remove("bodyBase64");
            }
            // One JSON line per message, since there may be many.
            crate::output::json_line(out, &document)?;
            continue;
        }
        let text = message_text::java_text(message, &queue.broker_name);
        let body = if with_body {
            message_text::body(message, context.body_max)
        } else {
            "NOT PRINT BODY".to_owned()
        };
        writeln!(out, "MSGID: {} {text} BODY: {body}", message_text::id(message))?;
    }
    Ok(())
}

impl Run for PrintMsg {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let consumer = PullConsumer::new(&context.client, TOOLS_GROUP);
        let topic = self.topic.trim();
        let mut queues = consumer.queues(self.parent.as_deref().map_or(topic, str::trim)).await?;
        // An LMQ has one queue on each broker.
        queues.retain(|queue| self.parent.is_none() || queue.queue_id == 0);
        for queue in &mut queues {
            queue.topic = topic.into();
        }
        let prints_table = !context.wants_document();
        let selected = match (self.newest, &self.parent) {
            (Some(count), None) => Some(newest(context, (topic, &queues), &self.wanted, count).await?),
            _ => None,
        };
        for queue in &queues {
            let mut bounds = match &selected {
                Some(selected) => match selected.get(&(queue.broker_name.to_string(), queue.queue_id)) {
                    Some(&bounds) => bounds,
                    None => continue,
                },
                None => range(&consumer, queue, (self.wanted.begin, self.wanted.end)).await?,
            };
            if let Some(count) = self.newest {
                bounds.0 = bounds.0.max(bounds.1.saturating_sub(i64::from(count)));
            }
            let text = queue_text(queue);
            if prints_table {
                writeln!(out, "minOffset={}, maxOffset={}, {text}", bounds.0, bounds.1)?;
            }
            let each = |result: &client::PullResult, messages: &[ReceivedMessage]| {
                print(context, queue, messages, self.body, out)?;
                let (status, next) = (status_name(result.status), result.next_begin_offset);
                match result.status {
                    PullStatus::NoMatchedMessage if prints_table => {
                        writeln!(out, "{text} no matched msg. status={status}, offset={next}")?;
                    }
                    PullStatus::NoNewMessage | PullStatus::OffsetIllegal if prints_table => {
                        writeln!(out, "{text} print msg finished. status={status}, offset={next}")?;
                    }
                    _ => {}
                }
                Ok(())
            };
            read(&consumer, queue, bounds, &self.wanted.expression, each).await?;
            if prints_table {
                writeln!(out, "--------------------------------------------------------")?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct PrintMsgByQueue {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Broker name
    #[arg(short = 'a', long = "brokerName", value_name = "NAME")]
    broker_name: String,
    /// Queue ID
    #[arg(short = 'i', long = "queueId", value_name = "N")]
    queue_id: i32,
    #[command(flatten)]
    wanted: Wanted,
    /// Print each message: true or false
    #[arg(short, long = "printMsg", value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    print: bool,
    /// Print message bodies: true or false
    #[arg(short = 'd', long = "printBody", value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    body: bool,
    /// Count messages by tag: true or false
    #[arg(short = 'f', long = "calculate", value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    count: bool,
}

impl Run for PrintMsgByQueue {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let consumer = PullConsumer::new(&context.client, TOOLS_GROUP);
        let queue = RouteQueue {
            topic: self.topic.trim().into(),
            broker_name: self.broker_name.trim().into(),
            queue_id: self.queue_id,
        };
        let bounds = range(&consumer, &queue, (self.wanted.begin, self.wanted.end)).await?;
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        let each = |_result: &client::PullResult, messages: &[ReceivedMessage]| {
            for tag in messages.iter().filter_map(ReceivedMessage::tag) {
                *counts.entry(tag.to_owned()).or_default() += 1;
            }
            if self.print {
                print(context, &queue, messages, self.body, out)?;
            }
            Ok(())
        };
        read(&consumer, &queue, bounds, &self.wanted.expression, each).await?;
        if !self.count {
            return Ok(());
        }
        if context.wants_document() {
            return context.document(out, &json!({ "countByTag": counts }));
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        counts.sort_by_key(|(_tag, count)| std::cmp::Reverse(*count));
        for (tag, count) in counts {
            writeln!(out, "Tag: {tag:<30} Count: {count}")?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct ConsumeMessage {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Broker name
    #[arg(short, long = "brokerName", value_name = "NAME")]
    broker_name: Option<String>,
    /// Only this queue; requires -b
    #[arg(short = 'i', long = "queueId", value_name = "N", requires = "broker_name")]
    queue_id: Option<i32>,
    /// Start at this queue offset; requires -i
    #[arg(short, long, value_name = "N", requires = "queue_id")]
    offset: Option<i64>,
    /// Consumer group to read as
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP", default_value = TOOLS_GROUP)]
    group: String,
    /// Start time: Unix milliseconds or yyyy-MM-dd#HH:mm:ss:SSS
    #[arg(short = 's', long = "beginTimestamp", value_name = "TIME", value_parser = parse)]
    begin: Option<i64>,
    /// End time (exclusive)
    #[arg(short, long = "endTimestamp", value_name = "TIME", value_parser = parse)]
    end: Option<i64>,
    /// Maximum number of messages
    #[arg(short = 'c', long = "MessageNumber", value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(i64).range(1..))]
    count: i64,
}

impl Run for ConsumeMessage {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let consumer = PullConsumer::new(&context.client, self.group.trim());
        let topic = self.topic.trim();
        let mut queues = consumer.queues(topic).await?;
        queues.retain(|queue| {
            self.broker_name
                .as_ref()
                .is_none_or(|name| *queue.broker_name == *name.trim())
        });
        queues.retain(|queue| self.queue_id.is_none_or(|queue_id| queue_id == queue.queue_id));
        if queues.is_empty() {
            let fix = format!("`mqadmin topicRoute -t {topic}` shows its brokers and queues");
            return Err(Error::other(format!("topic {topic} has no such queue"), fix));
        }
        let mut left = self.count;
        let prints_table = !context.wants_document();
        for queue in &queues {
            let (from, to) = range(&consumer, queue, (self.begin, self.end)).await?;
            let from = self.offset.unwrap_or(from).max(from);
            let wanted = from.saturating_add(left).min(to);
            let mut got = 0;
            let each = |_result: &client::PullResult, messages: &[ReceivedMessage]| {
                if !messages.is_empty() && prints_table {
                    writeln!(out, "Consume ok")?;
                }
                got += i64::try_from(messages.len()).unwrap_or(i64::MAX);
                print(context, queue, messages, true, out)
            };
            read(&consumer, queue, (from, wanted), "*", each).await?;
            left -= got;
            if left <= 0 {
                break;
            }
            if prints_table {
                writeln!(
                    out,
                    "{} print msg finished. status=NO_NEW_MSG, offset={to}",
                    queue_text(queue)
                )?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct QueryCq {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Queue ID
    #[arg(short, long, value_name = "N")]
    queue: i32,
    /// Queue offset to start at
    #[arg(short, long, value_name = "N")]
    index: i64,
    /// Number of entries
    #[arg(short, long, value_name = "N", default_value_t = 10)]
    count: i32,
    /// Broker address (default: the topic's first master)
    #[arg(short, long, value_name = "HOST:PORT")]
    broker: Option<String>,
    /// Evaluate each entry against this consumer group's subscription
    #[arg(short = 'g', long, value_name = "GROUP")]
    consumer: Option<String>,
}

impl Run for QueryCq {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let topic = self.topic.trim();
        let broker = match &self.broker {
            Some(address) => address.trim().to_owned(),
            None => masters_of(context, topic).await?.swap_remove(0),
        };
        let request = QueryConsumeQueueRequest {
            topic: Some(topic.to_owned()),
            queue_id: self.queue,
            index: self.index,
            count: self.count,
            consumer_group: self.consumer.as_deref().map(str::trim).map(str::to_owned),
        };
        let body = context.admin.consume_queue(&broker, &request).await?;
        if context.wants_document() {
            return context.document(out, &body);
        }
        let bar = "======================================";
        if let Some(data) = &body.subscription_data {
            writeln!(out, "Subscription data: \n{} {}\n{bar}", data.topic, data.sub_string)?;
        }
        writeln!(
            out,
            "Queue data: \nmax: {}, min: {}\n{bar}",
            body.max_queue_index, body.min_queue_index
        )?;
        for (index, entry) in (self.index.max(body.min_queue_index)..).zip(body.queue_data.iter().flatten()) {
            writeln!(out, "idx: {index}")?;
            writeln!(
                out,
                "ConsumeQueueData{{physicOffset={}, physicSize={}, tagsCode={}, eval={}}}\n{bar}",
                entry.physic_offset, entry.physic_size, entry.tags_code, entry.eval
            )?;
        }
        Ok(())
    }
}
