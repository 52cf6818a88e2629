//! Resends the messages of a [`RecordFile`] to a cluster, in order and with their original unique IDs.

use super::filter::Filter;
use super::record_file::RecordFile;
use client::{Client, Message, Producer, SendStatus};
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use protocol::model::names as topics;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const PRODUCER_GROUP: &str = "TOOLS_PRODUCER";

/// Properties removed before resending, because a broker adds them or because they would turn a delivered message back
/// into a pending one. Properties that start with `TIMER_` are also removed.
const DROPPED: [&str; 12] = [
    "WAIT",
    "CLUSTER",
    "INNER_NUM",
    names::DELAY,
    names::REAL_TOPIC,
    names::REAL_QID,
    names::TRAN_MSG,
    names::PGROUP,
    names::TRAN_PREPARED_QUEUE_OFFSET,
    names::TRANSACTION_CHECK_TIMES,
    names::INNER_MULTI_QUEUE_OFFSET,
    "__STARTDELIVERTIME",
];

/// The result of a resend or a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Message count per destination topic.
    pub sent: BTreeMap<String, u64>,
    /// Records that were not sent, by reason.
    pub skipped: BTreeMap<&'static str, u64>,
}

/// A send failed. The messages before it were sent.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to send the message at {position} to topic {topic}: {cause}; fix: resolve that, then continue with --positions {position}.."
)]
pub struct Error {
    position: u64,
    topic: String,
    cause: String,
}

/// Where messages are sent.
#[derive(Debug)]
pub struct Destination<'a> {
    pub client: &'a Client,
    /// Use only the queues of this replica group.
    pub broker_name: Option<&'a str>,
}

/// Sends the messages that `filter` selects; without a destination it only counts them.
///
/// # Errors
/// The first send that fails.
pub async fn resend(
    file: &RecordFile,
    filter: &Filter,
    destination: Option<&Destination<'_>>,
) -> Result<Summary, Error> {
    let settled = Settled::in_file(file);
    let producer = destination.map(|to| (Producer::new(to.client, PRODUCER_GROUP), to.broker_name));
    let mut summary = Summary::default();
    for (position, record) in file
        .messages()
        .filter(|(position, record)| filter.wants(record, *position))
    {
        let (message, queue_id) = match restore(&record, &settled) {
            Ok(restored) => restored,
            Err(reason) => {
                *summary.skipped.entry(reason).or_default() += 1;
                continue;
            }
        };
        if let Some((producer, broker_name)) = &producer {
            let sent = send(producer, *broker_name, &message, queue_id).await;
            sent.map_err(|cause| Error {
                position,
                topic: message.topic.clone(),
                cause,
            })?;
        }
        *summary.sent.entry(message.topic).or_default() += 1;
    }
    Ok(summary)
}

/// Sends one message. Messages from the same source queue go to the same destination queue, which preserves their
/// order.
async fn send(producer: &Producer, broker_name: Option<&str>, message: &Message, queue_id: i32) -> Result<(), String> {
    let mut queues = producer
        .queues(&message.topic)
        .await
        .map_err(|error| error.to_string())?;
    queues.retain(|queue| broker_name.is_none_or(|name| *queue.broker_name == *name));
    let fallback = usize::try_from(queue_id)
        .ok()
        .and_then(|id| queues.get(id.checked_rem(queues.len())?));
    let queue = queues.iter().find(|queue| queue.queue_id == queue_id).or(fallback);
    let result = producer
        .send_to(queue.ok_or("no writable queue at the destination")?, message)
        .await;
    match result.map_err(|error| error.to_string())?.status {
        SendStatus::Ok => Ok(()),
        status => Err(format!("the broker responded {}", status.name())),
    }
}

/// The topics and unique IDs of delivered or recalled messages in the file, used to skip their pending records.
struct Settled<'a>(BTreeSet<(&'a str, &'a str)>);

impl<'a> Settled<'a> {
    fn in_file(file: &'a RecordFile) -> Settled<'a> {
        let settled =
            file.messages()
                .filter_map(|(_position, record)| match record.property(names::TIMER_DEL_UNIQKEY) {
                    // Newer brokers write TOPIC+ID, older ones the id alone.
                    Some(recalled) => Some((record.property(names::REAL_TOPIC)?, recalled.rsplit('+').next()?)),
                    None => Some((record.topic, record.property(names::UNIQ_KEY)?)),
                });
        Settled(settled.collect())
    }
}

/// Reconstructs the message as its producer sent it, and returns it with its queue ID. Returns the reason instead if
/// the record must be skipped.
fn restore(record: &RecordView<'_>, settled: &Settled<'_>) -> Result<(Message, i32), &'static str> {
    let delay = match record.topic {
        topics::TIMER_TOPIC if record.property(names::TIMER_DEL_UNIQKEY).is_some() => {
            return Err("recalls of timer messages");
        }
        topics::TIMER_TOPIC => Some((names::TIMER_DELIVER_MS, record.property(names::TIMER_OUT_MS))),
        topics::SCHEDULE_TOPIC => Some((names::DELAY, record.property(names::DELAY))),
        topics::TRANS_HALF_TOPIC => return Err("half messages (committed ones are sent from their own topic)"),
        topic if topic.starts_with(topics::LMQ_PREFIX) => {
            return Err("LMQ copies (sending their parent message recreates them)");
        }
        topic if topic.to_ascii_lowercase().starts_with(topics::SYSTEM_TOPIC_PREFIX) => {
            return Err("records of system topics");
        }
        _ => None,
    };
    let (mut topic, mut queue_id) = (record.topic, record.queue_id.to_wire());
    if delay.is_some() {
        let real_queue = record.property(names::REAL_QID).and_then(|id| id.parse().ok());
        (topic, queue_id) = record
            .property(names::REAL_TOPIC)
            .zip(real_queue)
            .ok_or("pending messages without a destination")?;
        // A retry keeps its id, so an earlier delivery does not settle the next one.
        let is_retry = topic.starts_with(topics::RETRY_PREFIX);
        if !is_retry
            && record
                .property(names::UNIQ_KEY)
                .is_some_and(|id| settled.0.contains(&(topic, id)))
        {
            return Err("pending messages that were delivered or recalled within this file");
        }
    }
    let mut message = Message::new(topic, record.body.to_vec());
    message.flag = record.flag;
    message.sys_flag = record.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK);
    let kept = record
        .each_property()
        .filter(|(name, _value)| !DROPPED.contains(name) && !name.starts_with("TIMER_"));
    let delay = delay.and_then(|(name, value)| Some((name, value?)));
    let message = kept
        .chain(delay)
        .fold(message, |message, (name, value)| message.property(name, value));
    Ok((message, queue_id))
}
