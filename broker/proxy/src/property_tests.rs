//! Property tests with a fixed seed: parsers return a value or an error for any input, and encodings round-trip.

use crate::api::subscription::subscription_of;
use crate::api::wire::{
    self, Duration, FilterExpression, Message, PubSub, Settings, Subscription, SubscriptionEntry, SystemProperties,
};
use crate::calls::receiving::batch_of;
use crate::calls::retry_delays::checked_time;
use crate::calls::send_properties::properties_of;
use crate::calls::sending::broker_of;
use crate::calls::transactions::TransactionId;
use crate::clients::caller::timeout_of;
use proptest::collection::{hash_map, vec};
use proptest::prelude::*;
use prost::Message as _;
use protocol::lite_topic;
use protocol::message::properties::{self, names};
use protocol::message::receipt::{PopTexts, PopTopic, ReceiptHandle};
use protocol::model::java_trim;

pub(crate) fn config() -> ProptestConfig {
    ProptestConfig {
        cases: 512,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Arbitrary text with many of the protocol's separator characters.
fn text() -> impl Strategy<Value = String> {
    let character = prop_oneof![
        4 => any::<char>(),
        4 => proptest::char::range(' ', '~'),
        1 => proptest::sample::select(vec!['\u{1}', '\u{2}', ' ', ';', '|', '%', '$', '\n', '0']),
    ];
    vec(character, 0..24).prop_map(|characters| characters.into_iter().collect())
}

/// Mostly valid client text, occasionally arbitrary.
fn usual() -> impl Strategy<Value = String> {
    prop_oneof![30 => "[a-zA-Z0-9=:;,.é中-]{1,12}", 1 => text()]
}

/// A valid broker name.
fn word() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9_.-]{1,20}"
}

fn receipt() -> impl Strategy<Value = ReceiptHandle> {
    let kind = proptest::sample::select(vec![PopTopic::Normal, PopTopic::RetryV1, PopTopic::RetryV2]);
    let numbers = (any::<i64>(), any::<i64>(), any::<i64>(), any::<i32>(), any::<i32>());
    (numbers, kind, word(), any::<i64>(), any::<Option<i64>>()).prop_map(
        |((start_offset, pop_time, invisible_time, revive_queue_id, queue_id), topic, broker_name, offset, place)| {
            ReceiptHandle {
                start_offset,
                pop_time,
                invisible_time,
                revive_queue_id,
                topic,
                broker_name,
                queue_id,
                queue_offset: offset,
                physical_offset: place,
            }
        },
    )
}

fn span() -> impl Strategy<Value = Option<Duration>> {
    proptest::option::of((any::<i64>(), any::<i32>()).prop_map(|(seconds, nanos)| Duration { seconds, nanos }))
}

fn settings() -> impl Strategy<Value = Settings> {
    let entry =
        (proptest::option::of(text()), any::<i32>(), text()).prop_map(|(topic, kind, expression)| SubscriptionEntry {
            topic: topic.map(|name| wire::Resource {
                resource_namespace: String::new(),
                name,
            }),
            expression: Some(FilterExpression { kind, expression }),
        });
    (
        any::<Option<i32>>(),
        vec(entry, 0..4),
        span(),
        span(),
        any::<Option<bool>>(),
    )
        .prop_map(
            |(client_type, subscriptions, request_timeout, long_polling_timeout, fifo)| Settings {
                client_type,
                request_timeout,
                pub_sub: Some(PubSub::Subscription(Subscription {
                    subscriptions,
                    fifo,
                    long_polling_timeout,
                    ..Subscription::default()
                })),
                ..Settings::default()
            },
        )
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn receipt_handles_round_trip(handle in receipt(), place in any::<usize>(), other in text()) {
        let written = handle.to_string();
        prop_assert_eq!(written.parse::<ReceiptHandle>().ok(), Some(handle));
        // A modified handle either fails to parse or round-trips.
        let mut changed = written;
        let at = place % (changed.len() + 1);
        changed.insert_str(at, &other);
        if let Ok(read) = changed.parse::<ReceiptHandle>() {
            prop_assert_eq!(read.to_string().parse::<ReceiptHandle>().ok(), Some(read));
        }
    }

    #[test]
    fn transaction_ids_and_recall_handles_are_read_or_refused(broker in word(), id in word(), offset: i64, other in text()) {
        let place = "0A000003000000090000000000000070";
        let written = TransactionId::new(&broker, offset, place, &id).map(|id| id.to_string());
        let read = written.as_deref().and_then(TransactionId::parse);
        prop_assert_eq!(read.map(|id| id.to_string()), written);
        if let Some(read) = TransactionId::parse(&other) {
            prop_assert_eq!(TransactionId::parse(&read.to_string()), Some(read));
        }
        prop_assert!(broker_of(&other).is_none_or(|name| !name.is_empty()));
    }

    #[test]
    fn times_keep_their_length_and_never_overflow(millis in -(1_i64 << 52)..(1_i64 << 52), seconds: i64, nanos: i32, timeout in "[0-9]{0,10}[HMSmunx]?") {
        prop_assert_eq!(Duration::of_millis(millis).millis(), millis);
        let requested = Duration { seconds, nanos }.millis();
        let range = 10_000..=43_200_000;
        prop_assert_eq!(checked_time(requested, &range).is_ok(), range.contains(&requested));
        if let Some(read) = timeout_of(&timeout) {
            prop_assert!(read <= std::time::Duration::from_secs(99_999_999 * 3600));
        }
    }

    #[test]
    fn settings_read_back_and_broken_ones_are_refused(settings in settings(), place in any::<usize>(), byte: u8) {
        let mut bytes = settings.encode_to_vec();
        prop_assert_eq!(Settings::decode(&*bytes).ok(), Some(settings));
        if !bytes.is_empty() {
            let at = place % bytes.len();
            bytes[at] = byte;
            // Settings that still decode must encode and decode again.
            if let Ok(read) = Settings::decode(&*bytes) {
                prop_assert!(Settings::decode(&*read.encode_to_vec()).is_ok());
            }
            let _cut = Settings::decode(&bytes[..at]);
        }
    }

    #[test]
    fn an_expression_is_forwarded_unchanged(kind: i32, expression in text(), size: i32) {
        match subscription_of("T", Some(&FilterExpression { kind, expression: expression.clone() })) {
            Ok(sent) if sent.expression_type == "SQL92" => prop_assert_eq!(sent.sub_string, expression),
            Ok(sent) if java_trim(&expression).is_empty() => prop_assert_eq!(sent.sub_string, "*"),
            Ok(sent) => prop_assert_eq!(sent.sub_string, java_trim(&expression)),
            Err(_no_tag) => prop_assert!(java_trim(&expression).chars().all(|letter| letter == '|')),
        }
        prop_assert!(batch_of(size).is_ok_and(|size| (1..=32).contains(&size)) || size <= 0);
    }

    #[test]
    fn no_property_becomes_another_one(
        user in hash_map(usual(), usual(), 0..6),
        tag in proptest::option::of(usual()),
        keys in vec(usual(), 0..3),
        group in proptest::option::of(usual()),
        lite_topic in proptest::option::of(prop_oneof![9 => "[a-z0-9_-]{1,20}", 1 => usual()]),
        id in usual(),
        born_host in text(),
    ) {
        let message = Message {
            user_properties: user.clone(),
            system_properties: Some(Box::new(SystemProperties {
                tag: tag.clone(),
                keys,
                message_id: id.clone(),
                message_group: group.clone(),
                lite_topic: lite_topic.clone(),
                born_host,
                ..SystemProperties::default()
            })),
            ..Message::default()
        };
        let Ok(stored) = properties_of(&message, "T", "10.0.0.9", &crate::Limits::default()) else { return Ok(()) };
        let read: Vec<(&str, &str)> = properties::iter(&stored).collect();
        let theirs = read.iter().filter(|(name, _)| !names::ALL.contains(name));
        // A property with an empty name or value is not stored.
        let wanted = user.iter().filter(|(name, value)| !name.is_empty() && !value.is_empty()).count();
        prop_assert!(theirs.clone().count() <= user.len() && theirs.clone().count() >= wanted);
        for (name, value) in theirs {
            prop_assert_eq!(user.get(*name).map(String::as_str), Some(*value));
        }
        prop_assert_eq!(properties::get(&stored, names::UNIQ_KEY), Some(&*id));
        prop_assert_eq!(properties::get(&stored, names::TAGS), tag.as_deref().filter(|tag| !tag.is_empty()));
        let expected = lite_topic.as_deref().filter(|name| !name.is_empty());
        prop_assert_eq!(properties::get(&stored, names::LITE_TOPIC), expected);
        prop_assert!(expected.is_none_or(|name| lite_topic::check(name).is_ok()));
    }

    #[test]
    fn the_texts_of_a_pop_are_read_or_refused(start_offsets in text(), offsets in text(), order_counts in text()) {
        let _read = PopTexts { start_offsets, offsets, order_counts }.read();
    }
}
