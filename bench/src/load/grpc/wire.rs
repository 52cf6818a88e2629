//! The fields of `apache.rocketmq.v2` that the generator writes or reads.
//!
//! The decoder skips all other fields without allocating, which keeps the generator cheaper than the server. A member
//! of a `oneof` is declared as an optional field, and an enum as its number; the encodings are the same.

use bytes::Bytes;
use std::collections::BTreeMap;

// Status codes.
pub(super) const OK: i32 = 20_000;
pub(super) const BAD_REQUEST: i32 = 40_000;
pub(super) const UNAUTHORIZED: i32 = 40_100;
pub(super) const MESSAGE_NOT_FOUND: i32 = 40_401;
pub(super) const HA_NOT_AVAILABLE: i32 = 50_002;
pub(super) const MASTER_PERSISTENCE_TIMEOUT: i32 = 50_401;
pub(super) const SLAVE_PERSISTENCE_TIMEOUT: i32 = 50_402;

pub(super) const CLIENT_PRODUCER: i32 = 1;
pub(super) const CLIENT_SIMPLE_CONSUMER: i32 = 3;
pub(super) const ENCODING_IDENTITY: i32 = 1;
pub(super) const MESSAGE_NORMAL: i32 = 1;
const FILTER_TAG: i32 = 1;

/// Declares protobuf messages. Each field is written as `number name(kind): type`.
macro_rules! messages {
    ($($name:ident { $($tag:literal $field:ident ($($kind:tt)*): $type:ty,)* })*) => { $(
        #[derive(Clone, prost::Message)]
        pub(super) struct $name { $( #[prost($($kind)*, tag = $tag)] pub(super) $field: $type, )* }
    )* };
}

messages! {
    // Both `google.protobuf.Duration` and `Timestamp`.
    Time {
        "1" seconds(int64): i64,
        "2" nanos(int32): i32,
    }
    Status {
        "1" code(int32): i32,
        "2" message(string): String,
    }
    // Any response of which only the status matters.
    StatusResponse {
        "1" status(message, optional): Option<Status>,
    }
    Resource {
        "2" name(string): String,
    }
    FilterExpression {
        "1" kind(int32): i32,
        "2" expression(string): String,
    }
    TelemetryCommand {
        "2" settings(message, required): Settings,
    }
    Settings {
        "1" client_type(int32): i32,
        "5" publishing(message, optional): Option<Publishing>,
        "6" subscription(message, optional): Option<Subscription>,
    }
    Publishing {
        "1" topics(message, repeated): Vec<Resource>,
    }
    Subscription {
        "1" group(message, required): Resource,
        "2" subscriptions(message, repeated): Vec<SubscriptionEntry>,
    }
    SubscriptionEntry {
        "1" topic(message, required): Resource,
        "2" expression(message, required): FilterExpression,
    }
    HeartbeatRequest {
        "1" group(message, optional): Option<Resource>,
        "2" client_type(int32): i32,
    }
    NotifyClientTerminationRequest {
        "1" group(message, optional): Option<Resource>,
    }
    Message {
        "1" topic(message, required): Resource,
        "2" user_properties(btree_map = "string, string"): BTreeMap<String, String>,
        "3" system_properties(message, required): SystemProperties,
        "4" body(bytes = "bytes"): Bytes,
    }
    SystemProperties {
        "1" tag(string, optional): Option<String>,
        "2" keys(string, repeated): Vec<String>,
        "3" message_id(string): String,
        "5" body_encoding(int32): i32,
        "6" message_type(int32): i32,
        "7" born_timestamp(message, required): Time,
        "8" born_host(string): String,
        "11" delivery_timestamp(message, optional): Option<Time>,
        "12" receipt_handle(string): String,
    }
    SendMessageRequest {
        "1" messages(message, repeated): Vec<Message>,
    }
    SendMessageResponse {
        "1" status(message, optional): Option<Status>,
        "2" entries(message, repeated): Vec<SendResultEntry>,
    }
    SendResultEntry {
        "4" offset(uint64): u64,
    }
    Broker {
        "1" name(string): String,
    }
    MessageQueue {
        "1" topic(message, required): Resource,
        "2" id(int32): i32,
        "4" broker(message, required): Broker,
    }
    ReceiveMessageRequest {
        "1" group(message, required): Resource,
        "2" message_queue(message, required): MessageQueue,
        "3" filter_expression(message, required): FilterExpression,
        "4" batch_size(int32): i32,
        "5" invisible_duration(message, required): Time,
        "7" long_polling_timeout(message, required): Time,
    }
    ReceiveMessageResponse {
        "1" status(message, optional): Option<Status>,
        "2" message(message, optional): Option<Message>,
    }
    AckMessageRequest {
        "1" group(message, required): Resource,
        "2" topic(message, required): Resource,
        "3" entries(message, repeated): Vec<AckMessageEntry>,
    }
    AckMessageEntry {
        "1" message_id(string): String,
        "2" receipt_handle(string): String,
    }
}

impl Time {
    pub(super) fn of_seconds(seconds: u64) -> Time {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        Time { seconds, nanos: 0 }
    }

    pub(super) fn of_ms(ms: i64) -> Time {
        Time {
            seconds: ms / 1000,
            nanos: i32::try_from(ms % 1000 * 1_000_000).expect("less than a second"),
        }
    }

    pub(super) fn ms(&self) -> i64 {
        let fraction_ms = i64::from(self.nanos / 1_000_000);
        self.seconds.saturating_mul(1000).saturating_add(fraction_ms)
    }
}

impl Resource {
    pub(super) fn named(name: impl Into<String>) -> Resource {
        Resource { name: name.into() }
    }
}

impl FilterExpression {
    pub(super) fn all() -> FilterExpression {
        FilterExpression {
            kind: FILTER_TAG,
            expression: "*".to_owned(),
        }
    }
}

impl Settings {
    pub(super) fn group(&self) -> Option<Resource> {
        Some(self.subscription.as_ref()?.group.clone())
    }
}
