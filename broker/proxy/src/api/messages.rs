//! Converts stored records to gRPC messages.

use crate::api::digest::DigestFormat;
use crate::api::wire::{DeadLetterQueue, Encoding, Message, MessageType, Resource, SystemProperties, Timestamp};
use bytes::Bytes;
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use std::collections::HashMap;

/// System properties that are exposed to clients as user properties, because the gRPC message has no field for them.
const TRANSACTION_PROPERTIES: [&str; 2] = [names::TRANSACTION_ID, names::TRANSACTION_CHECK_TIMES];

/// Delivery metadata that is not part of the stored record.
pub(crate) struct Delivery {
    pub(crate) receipt_handle: Option<String>,
    /// Number of earlier deliveries.
    pub(crate) delivered_before: i32,
    pub(crate) digest_format: DigestFormat,
}

/// The properties of a record, read in one pass. The last duplicate wins.
#[derive(Default)]
struct Properties<'a> {
    user: HashMap<String, String>,
    tag: Option<&'a str>,
    keys: Option<&'a str>,
    message_id: Option<&'a str>,
    born_host: Option<&'a str>,
    due_ms: Option<&'a str>,
    delay: Option<&'a str>,
    is_half: Option<&'a str>,
    message_group: Option<&'a str>,
    trace_context: Option<&'a str>,
    lite_topic: Option<&'a str>,
    priority: Option<&'a str>,
    origin_topic: Option<&'a str>,
    origin_message_id: Option<&'a str>,
}

/// Converts a stored record to a gRPC message for a consumer of `topic`. The record must lie within `buffer`.
pub(crate) fn of_record(record: &RecordView<'_>, buffer: &Bytes, topic: &str, delivery: Delivery) -> Message {
    let text = record.properties_text();
    let found = Properties::read(&text);
    let keys = found
        .keys
        .into_iter()
        .flat_map(|keys| keys.split(properties::KEY_SEPARATOR));
    let origin = found.origin_topic.zip(found.origin_message_id);
    let compressed = record.sys_flag & sys_flag::COMPRESSED != 0;
    let system = SystemProperties {
        tag: found.tag.map(str::to_owned),
        keys: keys.filter(|key| !key.is_empty()).map(str::to_owned).collect(),
        message_id: found.message_id.unwrap_or_default().to_owned(),
        body_digest: Some(delivery.digest_format.digest(record.body)),
        body_encoding: if compressed { Encoding::Gzip } else { Encoding::Identity } as i32,
        message_type: found.kind() as i32,
        born_timestamp: Some(Timestamp::of_millis(record.born_timestamp)),
        born_host: found
            .born_host
            .map_or_else(|| record.born_host.ip().to_string(), str::to_owned),
        store_timestamp: Some(Timestamp::of_millis(record.store_timestamp)),
        store_host: record.store_host.to_string(),
        delivery_timestamp: found.due_ms.and_then(|ms| ms.parse().ok()).map(Timestamp::of_millis),
        receipt_handle: delivery.receipt_handle,
        queue_id: record.queue_id.to_wire(),
        queue_offset: Some(record.queue_offset.0),
        invisible_duration: None,
        delivery_attempt: Some(delivery.delivered_before.saturating_add(1)),
        message_group: found.message_group.map(str::to_owned),
        trace_context: found.trace_context.map(str::to_owned),
        orphaned_transaction_recovery_duration: None,
        lite_topic: found.lite_topic.map(str::to_owned),
        dead_letter_queue: origin.map(|(topic, message_id)| DeadLetterQueue {
            topic: topic.to_owned(),
            message_id: message_id.to_owned(),
        }),
        priority: found.priority.and_then(|priority| priority.parse().ok()),
    };
    Message {
        topic: Some(Resource {
            resource_namespace: String::new(),
            name: topic.to_owned(),
        }),
        user_properties: found.user,
        system_properties: Some(Box::new(system)),
        body: buffer.slice_ref(record.body),
    }
}

impl Properties<'_> {
    fn read(text: &str) -> Properties<'_> {
        let mut found = Properties::default();
        for (name, value) in properties::iter(text) {
            let field = match name {
                names::TAGS => &mut found.tag,
                names::KEYS => &mut found.keys,
                names::UNIQ_KEY => &mut found.message_id,
                names::BORN_HOST => &mut found.born_host,
                names::TIMER_DELIVER_MS => &mut found.due_ms,
                names::DELAY | names::TIMER_DELAY_SEC => &mut found.delay,
                names::TRAN_MSG => &mut found.is_half,
                names::SHARDING_KEY => &mut found.message_group,
                names::TRACE_CONTEXT => &mut found.trace_context,
                names::LITE_TOPIC => &mut found.lite_topic,
                names::PRIORITY => &mut found.priority,
                names::DLQ_ORIGIN_TOPIC => &mut found.origin_topic,
                names::DLQ_ORIGIN_MESSAGE_ID => &mut found.origin_message_id,
                // Most messages have these, so they skip the search below.
                names::PGROUP | names::BORN_TIMESTAMP | names::CLUSTER | names::MSG_REGION | names::TRACE_ON => {
                    continue;
                }
                _ => {
                    if !names::ALL.contains(&name) || TRANSACTION_PROPERTIES.contains(&name) {
                        found.user.insert(name.to_owned(), value.to_owned());
                    }
                    continue;
                }
            };
            *field = Some(value);
        }
        found
    }

    fn kind(&self) -> MessageType {
        if self.is_half == Some("true") {
            MessageType::Transaction
        } else if self.delay.or(self.due_ms).is_some() {
            MessageType::Delay
        } else if self.message_group.is_some() {
            MessageType::Fifo
        } else if self.lite_topic.is_some() {
            MessageType::Lite
        } else if self.priority.is_some() {
            MessageType::Priority
        } else {
            MessageType::Normal
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::record::RecordFields;
    use protocol::model::{PhysicalOffset, QueueId, QueueOffset};

    #[test]
    fn the_digest_has_all_bits_of_the_crc_of_the_compressed_body() {
        let (host, mut stored) = (([10, 0, 0, 1], 1).into(), bytes::BytesMut::new());
        let fields = RecordFields {
            queue_id: QueueId::default(),
            flag: 0,
            queue_offset: QueueOffset(0),
            physical_offset: PhysicalOffset::default(),
            sys_flag: sys_flag::COMPRESSED,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"high342PspE",
            topic: "t",
            properties: "",
        };
        fields.encode(&mut stored).unwrap();
        let delivery = Delivery {
            receipt_handle: None,
            delivered_before: 0,
            digest_format: DigestFormat::Crc32Hex,
        };
        let stored = stored.freeze();
        let message = of_record(&RecordView::decode(&stored).unwrap(), &stored, "t", delivery);
        let system = message.system_properties.unwrap();
        assert_eq!(system.body_encoding(), Encoding::Gzip);
        assert_eq!(system.body_digest.unwrap().checksum, "FEDCBA98");
    }
}
