//! Conversion between gRPC messages and the brokers' message format.

use crate::refusal::{Outcome, Refusal};
use crate::wire::{
    Code, DeadLetterQueue, Digest, DigestType, Encoding, Message, MessageType, Resource, SystemProperties, Timestamp,
};
use bytes::Bytes;
use md5::{Digest as _, Md5};
use protocol::lite_topic;
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use std::fmt::Write as _;

/// Limits of RocketMQ's proxy, which clients check too.
const USER_PROPERTIES_MAX: usize = 128;
const USER_PROPERTIES_SIZE_MAX: usize = 16 * 1024;
const MESSAGE_GROUP_SIZE_MAX: usize = 64;
const RECOVERY_MAX_S: i64 = 3600;
const DELAY_MAX_MS: i64 = 24 * 3_600_000;

/// Validates and encodes the properties to store with a message. Transaction checks go to `producer_group`.
pub(crate) fn properties_of(message: &Message, producer_group: &str, peer: &str) -> Outcome<String> {
    let system = message.system_properties.as_ref();
    let system = system.ok_or_else(|| Refusal::new(Code::MessageCorrupted, "the message has no system properties"))?;
    if message.user_properties.len() > USER_PROPERTIES_MAX {
        let text = format!("too many user properties, max is {USER_PROPERTIES_MAX}");
        return Err(Refusal::new(Code::MessagePropertiesTooLarge, text));
    }
    let mut text = String::new();
    for (name, value) in &message.user_properties {
        if names::ALL.contains(&name.as_str()) {
            let text = format!("property is used by system: {name}");
            return Err(Refusal::new(Code::IllegalMessagePropertyKey, text));
        }
        check_no_control_characters(name, Code::IllegalMessagePropertyKey, "a property name")?;
        check_no_control_characters(value, Code::IllegalMessagePropertyKey, "a property value")?;
        properties::push(&mut text, name, value);
    }
    if let Some(tag) = system.tag.as_deref().filter(|tag| !tag.is_empty()) {
        check_no_control_characters(tag, Code::IllegalMessageTag, "the tag")?;
        if tag.trim().is_empty() || tag.contains('|') {
            return Err(Refusal::new(
                Code::IllegalMessageTag,
                "the tag cannot be blank or contain '|'",
            ));
        }
        properties::push(&mut text, names::TAGS, tag);
    }
    if !system.keys.is_empty() {
        for key in &system.keys {
            check_no_control_characters(key, Code::IllegalMessageKey, "a key")?;
            if key.trim().is_empty() {
                return Err(Refusal::new(Code::IllegalMessageKey, "a key cannot be blank"));
            }
        }
        properties::push(&mut text, names::KEYS, &system.keys.join(" "));
    }
    if text.len() > USER_PROPERTIES_SIZE_MAX {
        let text = format!("the total size of user property is too large, max is {USER_PROPERTIES_SIZE_MAX}");
        return Err(Refusal::new(Code::MessagePropertiesTooLarge, text));
    }
    if system.message_id.trim().is_empty() {
        return Err(Refusal::new(Code::IllegalMessageId, "message id cannot be empty"));
    }
    check_no_control_characters(&system.message_id, Code::IllegalMessageId, "the message id")?;
    properties::push(&mut text, names::UNIQ_KEY, &system.message_id);
    properties::push(&mut text, names::PGROUP, producer_group);
    push_kind(&mut text, system)?;
    let born_host = if system.born_host.trim().is_empty() {
        peer
    } else {
        &system.born_host
    };
    properties::push(&mut text, names::BORN_HOST, &one_line(born_host));
    if let Some(context) = system.trace_context.as_deref().filter(|context| !context.is_empty()) {
        properties::push(&mut text, names::TRACE_CONTEXT, &one_line(context));
    }
    if let Some(born) = system.born_timestamp {
        properties::push(&mut text, names::BORN_TIMESTAMP, &born.millis().to_string());
    }
    Ok(text)
}

/// Appends the properties specific to transactional, timer, FIFO, lite and priority messages.
fn push_kind(text: &mut String, system: &SystemProperties) -> Outcome<()> {
    if system.message_type() == MessageType::Transaction {
        properties::push(text, names::TRAN_MSG, "true");
        if let Some(recovery) = system.orphaned_transaction_recovery_duration {
            if recovery.seconds > RECOVERY_MAX_S {
                let text = format!("the max transaction recovery time of message is {RECOVERY_MAX_S} s");
                return Err(Refusal::new(Code::BadRequest, text));
            }
            let seconds = recovery.seconds.max(0).to_string();
            properties::push(text, names::CHECK_IMMUNITY_TIME_IN_SECONDS, &seconds);
        }
    }
    if let Some(due) = system.delivery_timestamp {
        if due.millis().saturating_sub(runtime::wall_clock_ms()) > DELAY_MAX_MS {
            let text = format!("the max delay time of message is too large, max is {DELAY_MAX_MS}");
            return Err(Refusal::new(Code::IllegalDeliveryTime, text));
        }
        properties::push(text, names::TIMER_DELIVER_MS, &due.millis().to_string());
    }
    if let Some(group) = system.message_group.as_deref().filter(|group| !group.is_empty()) {
        check_no_control_characters(group, Code::IllegalMessageGroup, "the message group")?;
        if group.trim().is_empty() || group.len() > MESSAGE_GROUP_SIZE_MAX {
            let text = format!("the message group cannot be blank or exceed {MESSAGE_GROUP_SIZE_MAX} bytes");
            return Err(Refusal::new(Code::IllegalMessageGroup, text));
        }
        properties::push(text, names::SHARDING_KEY, group);
    }
    if let Some(lite_topic) = system.lite_topic.as_deref().filter(|name| !name.is_empty()) {
        lite_topic::check(lite_topic).map_err(|error| Refusal::new(Code::IllegalLiteTopic, error.to_string()))?;
        properties::push(text, names::LITE_TOPIC, lite_topic);
    }
    if let Some(priority) = system.priority {
        properties::push(text, names::PRIORITY, &priority.to_string());
    }
    Ok(())
}

/// Rejects control characters, which separate the properties of a stored message.
fn check_no_control_characters(text: &str, code: Code, what: &str) -> Outcome<()> {
    if text.chars().any(char::is_control) {
        return Err(Refusal::new(code, format!("{what} cannot contain control character")));
    }
    Ok(())
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, "")
}

/// Returns the `sysFlag` for a send request.
pub(crate) fn sys_flag_of(system: Option<&SystemProperties>) -> i32 {
    let mut flag = 0;
    let Some(system) = system else { return flag };
    if system.body_encoding() == Encoding::Gzip {
        flag |= sys_flag::COMPRESSED;
    }
    if system.message_type() == MessageType::Transaction {
        flag |= sys_flag::TRANSACTION_PREPARED;
    }
    flag
}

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
        if !names::ALL.contains(&name) {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn message(system: SystemProperties) -> Message {
        Message {
            system_properties: Some(SystemProperties {
                message_id: "01ID".to_owned(),
                ..system
            }),
            ..Message::default()
        }
    }

    fn text(system: SystemProperties) -> Outcome<String> {
        properties_of(&message(system), "T", "10.0.0.9")
    }

    #[test]
    fn tag_keys_and_group_become_the_properties_that_brokers_and_old_clients_read() {
        let stored = text(SystemProperties {
            tag: Some("A".to_owned()),
            keys: vec!["k1".to_owned(), "k2".to_owned()],
            message_group: Some("order-7".to_owned()),
            ..SystemProperties::default()
        })
        .unwrap();
        for (name, value) in [
            ("TAGS", "A"),
            ("KEYS", "k1 k2"),
            ("UNIQ_KEY", "01ID"),
            ("__SHARDINGKEY", "order-7"),
            ("PGROUP", "T"),
            ("__BORNHOST", "10.0.0.9"),
        ] {
            assert_eq!(properties::get(&stored, name), Some(value), "{name}");
        }
    }

    #[test]
    fn property_injection_is_rejected() {
        let code = |system| text(system).map_err(|refusal| refusal.code);
        let system = SystemProperties::default;
        let tag = |tag: &str| SystemProperties {
            tag: Some(tag.to_owned()),
            ..system()
        };
        assert_eq!(code(tag("a\u{2}DELAY\u{1}3")), Err(Code::IllegalMessageTag));
        assert_eq!(code(tag("a|b")), Err(Code::IllegalMessageTag));
        let key = SystemProperties {
            keys: vec!["\u{1}".to_owned()],
            ..system()
        };
        assert_eq!(code(key), Err(Code::IllegalMessageKey));
        let late = SystemProperties {
            delivery_timestamp: Some(Timestamp::of_millis(i64::MAX)),
            ..system()
        };
        assert_eq!(code(late), Err(Code::IllegalDeliveryTime));
        let mut reserved = message(system());
        reserved.user_properties.insert("DELAY".to_owned(), "3".to_owned());
        let refused = properties_of(&reserved, "T", "").unwrap_err();
        assert_eq!(refused.code, Code::IllegalMessagePropertyKey);
    }
}
