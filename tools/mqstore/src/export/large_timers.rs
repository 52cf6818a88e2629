//! Finds the messages that an export must write as timer messages, but whose properties are too long for that. Apache's
//! broker adds properties to a timer message, and never delivers it if they exceed the limit.

use crate::pending::Pending;
use migration::Tables;
use protocol::message::record::{PROPERTIES_LENGTH_MAX, RecordView};
use protocol::message::waiting::IN_FLIGHT_TOPIC;
use protocol::model::names as topics;

/// More than the properties that Apache's timer wheel adds.
const TIMER_WHEEL_PROPERTIES_BYTES: usize = 256;
/// More than the properties that turn a message into a retry, with the longest names of a group and a topic.
const RETRY_PROPERTIES_BYTES: usize = 768;

/// Whether the properties of a timer message leave room for those of Apache's timer wheel.
pub(super) fn fits_timer_wheel(properties: &str) -> bool {
    has_room(properties, 0)
}

fn has_room(properties: &str, added_bytes: usize) -> bool {
    properties.len() + added_bytes + TIMER_WHEEL_PROPERTIES_BYTES <= PROPERTIES_LENGTH_MAX
}

/// Whether Apache's broker may not deliver this message after an export. `pending` has begun the message's shard.
pub(crate) fn is_at_risk(record: &RecordView<'_>, pending: &Pending, tables: &Tables) -> bool {
    let fits_retry = |record: &RecordView<'_>| has_room(&record.properties_text(), RETRY_PROPERTIES_BYTES);
    match (record.topic, topics::split_retry_topic(record.topic)) {
        (topics::TIMER_TOPIC, _) => pending.is_pending_timer(record) && !fits_timer_wheel(&record.properties_text()),
        (IN_FLIGHT_TOPIC, _) => RecordView::decode(record.body).is_ok_and(|original| !fits_retry(&original)),
        (topic, Some((group, Some(_origin)))) if !fits_retry(record) => {
            let offsets = tables.offsets.as_ref();
            let queues = offsets.and_then(|file| file.offset_table.get(&format!("{topic}@{group}")));
            let consumed = queues.and_then(|queues| queues.get(&record.queue_id.to_wire()));
            consumed.is_none_or(|consumed| record.queue_offset.0 >= *consumed)
        }
        _ => false,
    }
}
