//! Makes Apache's broker redeliver the in-flight messages of pop consumers, and no acknowledged ones.
//!
//! Here, a group's consumer offset is its first unacknowledged message. Apache does the same for orderly and lite
//! groups. For any other group, the export advances the offset past everything that was popped, and stores each
//! in-flight message as a timer message for the group's retry topic, due at the end of its invisible time. Apache's
//! revive log is not used, because its name depends on the cluster and it cannot refer to an expired message. If the
//! properties of a message leave no room for those of a timer, the offset stays at that message instead. Where that would
//! not help, the message is skipped, after the plan has reported its loss ([`super::large_timers`]).
//!
//! By default, Apache's pops read only the retry topic `%RETRY%group_topic`. The messages that a group has not yet popped
//! from `%RETRY%group+topic`, such as redelivered dead letters, therefore become such timer messages too.

use super::large_timers::fits_timer_wheel;
use crate::verify::{Queues, queue_mut};
use bytes::{Bytes, BytesMut};
use metadata::file_names::{CONSUMER_OFFSETS, TOPICS};
use metadata::meta::pop::PopEvent;
use metadata::pop_ledger::QueueLedger;
use metadata::tables::Tables;
use protocol::body::offset::ConsumerOffsetSerializeWrapper;
use protocol::body::topic::TopicConfig;
use protocol::body::{lenient, to_java_json};
use protocol::message::properties::{self, names};
use protocol::message::receipt::PopTopic;
use protocol::message::record::{RecordError, RecordFields, RecordView};
use protocol::message::waiting::IN_FLIGHT_TOPIC;
use protocol::model::{QueueId, QueueOffset, names as topics};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Properties that would make Apache delay a redelivery again, or copy it to LMQs.
const DROPPED: [&str; 3] = [
    names::DELAY,
    names::INNER_MULTI_DISPATCH,
    names::INNER_MULTI_QUEUE_OFFSET,
];

/// A topic, a queue ID and a group.
type Subscription = (String, u32, String);

/// The in-flight messages that the export must redeliver.
#[derive(Debug, Default)]
pub(super) struct Redeliveries {
    /// The groups that are not orderly, by topic, queue and group.
    groups: Queues<BTreeMap<String, QueueLedger>>,
    retry_topics: BTreeSet<String>,
    /// The first message that has been neither popped nor made a timer message.
    next: BTreeMap<Subscription, QueueOffset>,
    /// The first in-flight message that no timer can hold.
    repeated_from: BTreeMap<Subscription, QueueOffset>,
}

impl Redeliveries {
    /// Replays the pop ledgers of all shards. The relocated messages of orderly groups are listed in `relocated`.
    pub(super) fn find<'a>(
        shards: impl Iterator<Item = &'a Tables>,
        offsets: &ConsumerOffsetSerializeWrapper,
        relocated: &mut Relocated,
    ) -> Redeliveries {
        let mut redeliveries = Redeliveries::default();
        for (key, queues) in &offsets.offset_table {
            if let Some((topic, group)) = key.split_once('@')
                && matches!(topics::split_retry_topic(topic), Some((owner, Some(_origin))) if owner == group)
            {
                for (queue_id, offset) in queues {
                    let key = (topic.to_owned(), queue_id.cast_unsigned(), group.to_owned());
                    redeliveries.next.insert(key, QueueOffset(*offset));
                }
            }
        }
        for pops in shards.map(Tables::pop_ledger) {
            for (topic, group, queue_id, ledger) in pops.queues() {
                let queues = offsets.offset_table.get(&format!("{topic}@{group}"));
                let offset = queues.and_then(|queues| queues.get(&queue_id.to_wire()));
                let Some(ledger) = offset.and_then(|offset| at_offset(ledger, *offset)) else {
                    continue;
                };
                if ledger.is_orderly() || topic.starts_with(topics::LMQ_PREFIX) {
                    let copies = ledger
                        .in_flight()
                        .filter_map(|(queue_offset, copy)| Some((queue_offset.0, copy?.0)));
                    queue_mut(&mut relocated.0, topic, queue_id.get()).copies.extend(copies);
                } else {
                    let key = (topic.to_owned(), queue_id.get(), group.to_owned());
                    redeliveries.next.insert(key, ledger.next());
                    queue_mut(&mut redeliveries.groups, topic, queue_id.get()).insert(group.to_owned(), ledger);
                }
            }
        }
        redeliveries
    }

    /// Returns a timer message for each group that has this record, or the one that it is a copy of, in flight.
    pub(super) fn of(&mut self, record: &RecordView<'_>) -> Result<Vec<Bytes>, RecordError> {
        if let Some((group, Some(origin))) = topics::split_retry_topic(record.topic) {
            let key = (record.topic.to_owned(), record.queue_id.get(), group.to_owned());
            if self.next.get(&key).is_none_or(|next| record.queue_offset >= *next) {
                self.next.insert(key, record.queue_offset + 1);
                let topic = PopTopic::RetryV1.name(origin, group);
                let text = timer_properties(record, group, (&topic, QueueId::ZERO), record.store_timestamp);
                if !fits_timer_wheel(&text) {
                    return Ok(Vec::new());
                }
                self.retry_topics.insert(topic);
                return Ok(vec![retry_timer(record, 0, &text)?]);
            }
        }
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        let mut view = *record;
        let copy = (view.topic == IN_FLIGHT_TOPIC).then_some(view.queue_offset);
        if copy.is_some() {
            view = RecordView {
                store_timestamp: view.store_timestamp,
                ..RecordView::decode(view.body)?
            };
        }
        let groups = self
            .groups
            .get(view.topic)
            .and_then(|queues| queues.get(&view.queue_id.get()));
        let mut timers = Vec::new();
        for (group, ledger) in groups.into_iter().flatten() {
            if !ledger.is_in_flight(view.queue_offset) || ledger.copy_of(view.queue_offset) != copy {
                continue;
            }
            let key = (view.topic.to_owned(), view.queue_id.get(), group.clone());
            if copy.is_none() && self.repeated_from.contains_key(&key) {
                continue;
            }
            let retry = topics::split_retry_topic(view.topic);
            let (topic, queue_id) = match retry {
                Some((owner, Some(origin))) => (PopTopic::RetryV1.name(origin, owner), QueueId::ZERO),
                Some((_owner, None)) => (view.topic.to_owned(), view.queue_id),
                None => (PopTopic::RetryV1.name(view.topic, group), QueueId::ZERO),
            };
            let visible_at_ms = ledger
                .visible_at_ms(view.queue_offset)
                .expect("the message is in flight");
            let mut text = timer_properties(&view, group, (&topic, queue_id), visible_at_ms);
            if view.reconsume_times <= 0 || view.property(names::FIRST_POP_TIME).is_none() {
                let first_popped_at_ms = ledger.first_popped_at_ms(view.queue_offset).unwrap_or(0);
                text = properties::with(&text, names::FIRST_POP_TIME, &first_popped_at_ms.to_string());
            }
            if !fits_timer_wheel(&text) {
                // The original of a copy may have expired, and Apache does not read `%RETRY%group+topic`.
                if copy.is_none() && !matches!(retry, Some((_owner, Some(_origin)))) {
                    self.repeated_from.insert(key, view.queue_offset);
                }
                continue;
            }
            timers.push(retry_timer(&view, ledger.delivery_count(view.queue_offset), &text)?);
            self.retry_topics.insert(topic);
        }
        Ok(timers)
    }

    pub(super) fn repeating_queues(&self) -> usize {
        self.repeated_from.len()
    }

    /// Advances the consumer offsets, or adds the retry topics, in a metadata file.
    pub(super) fn table(&self, name: &str, text: Vec<u8>) -> Result<Vec<u8>, String> {
        let unreadable = |error| format!("failed to parse {name}: {error}");
        match name {
            CONSUMER_OFFSETS if !self.next.is_empty() => {
                let mut file: ConsumerOffsetSerializeWrapper = lenient::from_slice(&text).map_err(unreadable)?;
                for (key @ (topic, queue_id, group), next) in &self.next {
                    let row = file.offset_table.entry(format!("{topic}@{group}")).or_default();
                    row.insert(queue_id.cast_signed(), self.repeated_from.get(key).unwrap_or(next).0);
                }
                Ok(to_java_json(&file))
            }
            TOPICS if !self.retry_topics.is_empty() => {
                let mut file: Value = lenient::from_slice(&text).map_err(unreadable)?;
                let table = file.get_mut("topicConfigTable").and_then(Value::as_object_mut);
                let table = table.ok_or_else(|| format!("{name} has no topicConfigTable"))?;
                for topic in &self.retry_topics {
                    table.entry(topic).or_insert(json!(TopicConfig {
                        topic_name: topic.clone(),
                        read_queue_nums: 1,
                        write_queue_nums: 1,
                        ..TopicConfig::default()
                    }));
                }
                Ok(file.to_string().into_bytes())
            }
            _ => Ok(text),
        }
    }
}

/// The ledger without the messages that the group has since consumed by pull. `None` if it has nothing in flight, or its
/// consumer offset was reset, which voids the ledger.
fn at_offset(ledger: &QueueLedger, queue_offset: i64) -> Option<QueueLedger> {
    let mut ledger = Some(ledger).filter(|ledger| ledger.in_flight_count() > 0)?.clone();
    match ledger.moved(QueueOffset(queue_offset), 0) {
        Some(PopEvent::Begin { .. }) => return None,
        Some(consumed) => ledger.apply(&consumed),
        None => {}
    }
    Some(ledger)
}

/// The in-flight messages of orderly groups that retention has copied.
#[derive(Debug, Default)]
pub(super) struct Relocated(Queues<RelocatedQueue>);

#[derive(Debug, Default)]
struct RelocatedQueue {
    /// Maps the queue offset of each message to that of its copy.
    copies: BTreeMap<i64, i64>,
    /// The messages that were found in their copies, with their shard, by queue offset.
    found: BTreeMap<i64, (usize, Bytes)>,
    /// The offset of the first message that the queue itself still has.
    first: Option<i64>,
}

impl Relocated {
    /// Inspects the next message of the source.
    pub(super) fn note(&mut self, shard: usize, record: &RecordView<'_>) {
        if record.topic != IN_FLIGHT_TOPIC {
            if let Some(queue) = self.queue_of(record) {
                queue.first.get_or_insert(record.queue_offset.0);
            }
        } else if let Ok(original) = RecordView::decode(record.body)
            && let Some(queue) = self.queue_of(&original)
            && queue.copies.get(&original.queue_offset.0) == Some(&record.queue_offset.0)
        {
            let bytes = Bytes::copy_from_slice(original.bytes);
            queue.found.insert(original.queue_offset.0, (shard, bytes));
        }
    }

    fn queue_of(&mut self, record: &RecordView<'_>) -> Option<&mut RelocatedQueue> {
        self.0.get_mut(record.topic)?.get_mut(&record.queue_id.get())
    }

    /// Returns the messages that have expired from their queues, with their shards. They must be written first.
    pub(super) fn expired(self) -> Vec<(usize, Bytes)> {
        let queues = self.0.into_values().flat_map(BTreeMap::into_values);
        let expired = queues.flat_map(|mut queue| {
            drop(queue.found.split_off(&queue.first.unwrap_or(i64::MAX)));
            queue.found.into_values()
        });
        expired.collect()
    }
}

/// The properties of the timer message that stores `record` in a retry topic, in the form of Apache's redeliveries.
fn timer_properties(record: &RecordView<'_>, group: &str, (topic, queue_id): (&str, QueueId), due_ms: i64) -> String {
    let mut text = properties::without(&record.properties_text(), &DROPPED);
    for (name, value) in [
        (names::REAL_TOPIC, topic),
        (names::REAL_QID, &queue_id.get().to_string()),
        (names::TIMER_OUT_MS, &due_ms.to_string()),
        (names::ORIGIN_GROUP, group),
    ] {
        text = properties::with(&text, name, value);
    }
    text
}

fn retry_timer(record: &RecordView<'_>, deliveries: u32, properties: &str) -> Result<Bytes, RecordError> {
    let fields = RecordFields {
        topic: topics::TIMER_TOPIC,
        reconsume_times: record.reconsume_times.saturating_add_unsigned(deliveries),
        ..record.fields(properties)
    };
    let mut timer = BytesMut::new();
    fields.encode(&mut timer)?;
    Ok(timer.freeze())
}
