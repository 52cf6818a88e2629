//! Converts stored records to gRPC messages.

use crate::wire::{
    DeadLetterQueue, Digest, DigestType, Encoding, Message, MessageType, Resource, SystemProperties, Timestamp,
};
use bytes::Bytes;
use md5::{Digest as _, Md5};
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use std::fmt::Write as _;

/// System properties that are exposed to clients as user properties, because the gRPC message has no field for them.
const TRANSACTION_PROPERTIES: [&str; 2] = [names::TRANSACTION_ID, names::TRANSACTION_CHECK_TIMES];

/// Delivery metadata that is not part of the stored record.
pub(crate) struct Delivery {
    pub(crate) receipt_handle: Option<String>,
    /// Number of earlier deliveries.
    pub(crate) delivered_before: i32,
}

/// Converts a stored record to a gRPC message for a consumer of `topic`.
pub(crate) fn of_record(record: &RecordView<'_>, topic: &str, delivery: Delivery) -> Message {
    // Protobuf strings must be UTF-8.
    let properties = String::from_utf8_lossy(record.properties);
    let mut user_properties = std::collections::HashMap::new();
    for (name, value) in properties::iter(&properties) {
        if !names::ALL.contains(&name) || TRANSACTION_PROPERTIES.contains(&name) {
            user_properties.insert(name.to_owned(), value.to_owned());
        }
    }
    let property = |name| record.property(name).map(str::to_owned);
    let due = record.property(names::TIMER_DELIVER_MS).and_then(|ms| ms.parse().ok());
    let dead_letter_queue = match (
        property(names::DLQ_ORIGIN_TOPIC),
        property(names::DLQ_ORIGIN_MESSAGE_ID),
    ) {
        (Some(topic), Some(message_id)) => Some(DeadLetterQueue { topic, message_id }),
        _ => None,
    };
    let message_id = property(names::UNIQ_KEY).unwrap_or_default();
    let compressed = record.sys_flag & sys_flag::COMPRESSED != 0;
    let system = SystemProperties {
        tag: property(names::TAGS),
        keys: properties::keys(&properties).map(str::to_owned).collect(),
        message_id,
        body_digest: Some(Digest {
            kind: DigestType::Md5 as i32,
            checksum: upper_hex(&Md5::digest(record.body)),
        }),
        body_encoding: if compressed { Encoding::Gzip } else { Encoding::Identity } as i32,
        message_type: kind_of(record) as i32,
        born_timestamp: Some(Timestamp::of_millis(record.born_timestamp)),
        born_host: property(names::BORN_HOST).unwrap_or_else(|| record.born_host.ip().to_string()),
        store_timestamp: Some(Timestamp::of_millis(record.store_timestamp)),
        store_host: record.store_host.to_string(),
        delivery_timestamp: due.map(Timestamp::of_millis),
        receipt_handle: delivery.receipt_handle,
        queue_id: record.queue_id.to_wire(),
        queue_offset: Some(record.queue_offset.0),
        delivery_attempt: Some(delivery.delivered_before.saturating_add(1)),
        message_group: property(names::SHARDING_KEY),
        trace_context: property(names::TRACE_CONTEXT),
        lite_topic: property(names::LITE_TOPIC),
        dead_letter_queue,
        priority: record
            .property(names::PRIORITY)
            .and_then(|priority| priority.parse().ok()),
        ..SystemProperties::default()
    };
    Message {
        topic: Some(Resource {
            resource_namespace: String::new(),
            name: topic.to_owned(),
        }),
        user_properties,
        system_properties: Some(system),
        body: Bytes::copy_from_slice(record.body),
    }
}

fn kind_of(record: &RecordView<'_>) -> MessageType {
    let has = |name| record.property(name).is_some();
    if record.property(names::TRAN_MSG) == Some("true") {
        MessageType::Transaction
    } else if has(names::DELAY) || has(names::TIMER_DELIVER_MS) || has(names::TIMER_DELAY_SEC) {
        MessageType::Delay
    } else if has(names::SHARDING_KEY) {
        MessageType::Fifo
    } else if has(names::LITE_TOPIC) {
        MessageType::Lite
    } else if has(names::PRIORITY) {
        MessageType::Priority
    } else {
        MessageType::Normal
    }
}

fn upper_hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a string cannot fail.
        let _written = write!(text, "{byte:02X}");
    }
    text
}
