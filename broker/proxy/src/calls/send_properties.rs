//! Validates a message that a gRPC client sends, and encodes its properties for the broker.
//!
//! The error texts are those of RocketMQ's proxy, because applications match on them.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{Code, Encoding, Message, MessageType, SystemProperties};
use crate::config::limits::Limits;
use protocol::lite_topic;
use protocol::message::properties::{self, NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR, names};
use protocol::message::sys_flag;
use std::borrow::Cow;
use std::fmt::{Display, Write as _};

/// Room for the properties of a typical message, in bytes.
const TYPICAL_SIZE: usize = 256;

/// Validates and encodes the properties to store with a message. Transaction checks go to `producer_group`.
pub(crate) fn properties_of(
    message: &Message,
    producer_group: &str,
    peer: impl Display,
    limits: &Limits,
) -> Outcome<String> {
    let system = message.system_properties.as_deref();
    let system = system.ok_or_else(|| Refusal::new(Code::MessageCorrupted, "the message has no system properties"))?;
    let mut text = user_properties(message, system, limits)?;
    if system.message_id.trim().is_empty() {
        return Err(Refusal::new(Code::IllegalMessageId, "message id cannot be empty"));
    }
    check_no_control_characters(&system.message_id, Code::IllegalMessageId, "message id")?;
    properties::push(&mut text, names::UNIQ_KEY, &system.message_id);
    properties::push(&mut text, names::PGROUP, producer_group);
    push_timing(&mut text, system, limits)?;
    push_ordering(&mut text, system, limits)?;
    let born_host = if system.born_host.trim().is_empty() {
        peer.to_string().into()
    } else {
        one_line(&system.born_host)
    };
    properties::push(&mut text, names::BORN_HOST, &born_host);
    if let Some(context) = system.trace_context.as_deref().filter(|context| !context.is_empty()) {
        properties::push(&mut text, names::TRACE_CONTEXT, &one_line(context));
    }
    if let Some(born) = system.born_timestamp {
        let (name, millis) = (names::BORN_TIMESTAMP, born.millis());
        write!(text, "{name}{NAME_VALUE_SEPARATOR}{millis}{PROPERTY_SEPARATOR}")
            .expect("writing to a string cannot fail");
    }
    Ok(text)
}

/// Encodes the user properties, the tag and the keys. Only user-supplied bytes count toward the size limit.
fn user_properties(message: &Message, system: &SystemProperties, limits: &Limits) -> Outcome<String> {
    if message.user_properties.len() > limits.user_properties_max {
        let text = format!("too many user properties, max is {}", limits.user_properties_max);
        return Err(Refusal::new(Code::MessagePropertiesTooLarge, text));
    }
    let (mut text, mut size) = (String::with_capacity(TYPICAL_SIZE), 0);
    for (name, value) in &message.user_properties {
        // Consumers receive these as user properties, and may forward them with the others.
        let is_of_transaction = [names::TRANSACTION_CHECK_TIMES, names::TRANSACTION_ID].contains(&name.as_str());
        if names::ALL.contains(&name.as_str()) && !is_of_transaction {
            let text = format!("property is used by system: {name}");
            return Err(Refusal::new(Code::IllegalMessagePropertyKey, text));
        }
        check_no_control_characters(name, Code::IllegalMessagePropertyKey, "the key of property")?;
        check_no_control_characters(value, Code::IllegalMessagePropertyKey, "the value of property")?;
        size += name.len() + value.len();
        // A new half message must not inherit the state of another transaction.
        if !(is_of_transaction && system.message_type() == MessageType::Transaction) {
            properties::push(&mut text, name, value);
        }
    }
    if let Some(tag) = system.tag.as_deref().filter(|tag| !tag.is_empty()) {
        check_not_blank(tag, Code::IllegalMessageTag, "tag")?;
        if tag.contains('|') {
            return Err(Refusal::new(Code::IllegalMessageTag, "tag cannot contain '|'"));
        }
        check_no_control_characters(tag, Code::IllegalMessageTag, "tag")?;
        size += tag.len();
        properties::push(&mut text, names::TAGS, tag);
    }
    let keys: Vec<&str> = system
        .keys
        .iter()
        .map(String::as_str)
        .filter(|key| !key.is_empty())
        .collect();
    for key in &keys {
        check_not_blank(key, Code::IllegalMessageKey, "key")?;
        check_no_control_characters(key, Code::IllegalMessageKey, "key")?;
        size += key.len();
    }
    if !keys.is_empty() {
        properties::push(&mut text, names::KEYS, &keys.join(" "));
    }
    if size > limits.user_properties_size_max {
        let text = format!(
            "the total size of user property is too large, max is {}",
            limits.user_properties_size_max
        );
        return Err(Refusal::new(Code::MessagePropertiesTooLarge, text));
    }
    Ok(text)
}

/// Appends the properties of transactional and delayed messages.
fn push_timing(text: &mut String, system: &SystemProperties, limits: &Limits) -> Outcome<()> {
    if system.message_type() == MessageType::Transaction {
        properties::push(text, names::TRAN_MSG, "true");
        if let Some(recovery) = system.orphaned_transaction_recovery_duration {
            if recovery.seconds > limits.recovery_max_s {
                let text = format!(
                    "the max transaction recovery time of message is too large, max is {}",
                    limits.recovery_max_s
                );
                return Err(Refusal::new(Code::BadRequest, text));
            }
            let seconds = recovery.seconds.max(0).to_string();
            properties::push(text, names::CHECK_IMMUNITY_TIME_IN_SECONDS, &seconds);
        }
    }
    if let Some(due) = system.delivery_timestamp {
        let delay_ms = due.millis().saturating_sub(runtime::wall_clock_ms());
        if delay_ms > limits.delay_max_ms {
            let text = format!(
                "the max delay time of message is too large, max is {}",
                limits.delay_max_ms
            );
            return Err(Refusal::new(Code::IllegalDeliveryTime, text));
        }
        if let Some(level) = limits.delay_level(delay_ms) {
            properties::push(text, names::DELAY, &level.to_string());
        }
        properties::push(text, names::TIMER_DELIVER_MS, &due.millis().to_string());
    }
    Ok(())
}

/// Appends the properties of FIFO, lite and priority messages.
fn push_ordering(text: &mut String, system: &SystemProperties, limits: &Limits) -> Outcome<()> {
    if let Some(group) = system.message_group.as_deref().filter(|group| !group.is_empty()) {
        check_not_blank(group, Code::IllegalMessageGroup, "message group")?;
        check_size(
            group,
            limits.message_group_size_max,
            Code::IllegalMessageGroup,
            "message group",
        )?;
        check_no_control_characters(group, Code::IllegalMessageGroup, "message group")?;
        properties::push(text, names::SHARDING_KEY, group);
    }
    if let Some(name) = system.lite_topic.as_deref().filter(|name| !name.is_empty()) {
        check_not_blank(name, Code::IllegalLiteTopic, "lite topic")?;
        check_size(name, limits.lite_topic_size_max, Code::IllegalLiteTopic, "lite topic")?;
        lite_topic::check(name).map_err(|_other_character| {
            let text = "lite topic can only contain alphanumeric characters, hyphens(-), and underscores(_)";
            Refusal::new(Code::IllegalLiteTopic, text)
        })?;
        properties::push(text, names::LITE_TOPIC, name);
    }
    if let Some(priority) = system.priority {
        properties::push(text, names::PRIORITY, &priority.to_string());
    }
    Ok(())
}

fn check_not_blank(text: &str, code: Code, what: &str) -> Outcome<()> {
    if text.trim().is_empty() {
        return Err(Refusal::new(
            code,
            format!("{what} cannot be the char sequence of whitespace"),
        ));
    }
    Ok(())
}

fn check_size(text: &str, size_max: usize, code: Code, what: &str) -> Outcome<()> {
    if text.len() > size_max {
        return Err(Refusal::new(code, format!("{what} exceed the max size {size_max}")));
    }
    Ok(())
}

/// Rejects control characters, because stored messages use them as property delimiters.
fn check_no_control_characters(text: &str, code: Code, what: &str) -> Outcome<()> {
    if text.chars().any(char::is_control) {
        return Err(Refusal::new(code, format!("{what} cannot contain control character")));
    }
    Ok(())
}

fn one_line(text: &str) -> Cow<'_, str> {
    match text.contains(char::is_control) {
        true => text.replace(char::is_control, "").into(),
        false => text.into(),
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::wire::Timestamp;

    fn message(system: SystemProperties) -> Message {
        Message {
            system_properties: Some(Box::new(SystemProperties {
                message_id: "01ID".to_owned(),
                ..system
            })),
            ..Message::default()
        }
    }

    fn text(system: SystemProperties) -> Outcome<String> {
        properties_of(&message(system), "T", "10.0.0.9", &Limits::default())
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
        let refused = properties_of(&reserved, "T", "", &Limits::default()).unwrap_err();
        assert_eq!(refused.code, Code::IllegalMessagePropertyKey);
    }

    #[test]
    fn the_size_limit_counts_names_values_tag_and_keys_but_no_separators() {
        let code = |size_max| {
            let mut message = message(SystemProperties {
                tag: Some("tag".to_owned()),
                keys: vec!["k1".to_owned(), "k2".to_owned()],
                ..SystemProperties::default()
            });
            message.user_properties.insert("name".to_owned(), "value".to_owned());
            let limits = Limits {
                user_properties_size_max: size_max,
                ..Limits::default()
            };
            properties_of(&message, "T", "", &limits)
                .err()
                .map(|refusal| refusal.code)
        };
        assert_eq!((code(16), code(15)), (None, Some(Code::MessagePropertiesTooLarge)));
    }
}
