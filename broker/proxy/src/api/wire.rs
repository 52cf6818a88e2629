//! The messages of RocketMQ's gRPC protocol (`apache.rocketmq.v2`), with the protocol's names and field numbers.
//!
//! They are declared directly as Rust types, so the build does not need `protoc`.

use prost::{Enumeration, Message as Encoded, Oneof};
use std::collections::HashMap;

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, Encoded)]
pub(crate) struct Duration {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

impl Duration {
    pub(crate) fn of_millis(millis: i64) -> Duration {
        let nanos = i32::try_from(millis.rem_euclid(1000) * 1_000_000).unwrap_or(0);
        Duration {
            seconds: millis.div_euclid(1000),
            nanos,
        }
    }

    pub(crate) fn millis(self) -> i64 {
        self.seconds
            .saturating_mul(1000)
            .saturating_add(i64::from(self.nanos) / 1_000_000)
    }
}

/// `google.protobuf.Timestamp`: a [`Duration`] since the Unix epoch.
pub(crate) type Timestamp = Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum TransactionResolution {
    Unspecified = 0,
    Commit = 1,
    Rollback = 2,
}

/// Value of `EndTransactionRequest::source` in response to a transaction check. A value of 1 means that the client
/// ended the transaction on its own initiative.
pub(crate) const SOURCE_SERVER_CHECK: i32 = 2;

/// Whether a queue is readable and writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum Permission {
    Unspecified = 0,
    None = 1,
    Read = 2,
    Write = 3,
    ReadWrite = 4,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum FilterType {
    Unspecified = 0,
    Tag = 1,
    Sql = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum MessageType {
    Unspecified = 0,
    Normal = 1,
    Fifo = 2,
    Delay = 3,
    Transaction = 4,
    Lite = 5,
    Priority = 6,
}

/// The compression of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum Encoding {
    Unspecified = 0,
    Identity = 1,
    Gzip = 2,
}

/// The checksum algorithm of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum DigestType {
    Unspecified = 0,
    Crc32 = 1,
    Md5 = 2,
    Sha1 = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum ClientType {
    Unspecified = 0,
    Producer = 1,
    PushConsumer = 2,
    SimpleConsumer = 3,
    PullConsumer = 4,
    LitePushConsumer = 5,
    LiteSimpleConsumer = 6,
}

/// Status code of a call, or of one entry in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub(crate) enum Code {
    Unspecified = 0,
    Ok = 20_000,
    MultipleResults = 30_000,
    BadRequest = 40_000,
    IllegalTopic = 40_002,
    IllegalConsumerGroup = 40_003,
    IllegalMessageTag = 40_004,
    IllegalMessageKey = 40_005,
    IllegalMessageGroup = 40_006,
    IllegalMessagePropertyKey = 40_007,
    InvalidTransactionId = 40_008,
    IllegalMessageId = 40_009,
    IllegalFilterExpression = 40_010,
    IllegalInvisibleTime = 40_011,
    IllegalDeliveryTime = 40_012,
    InvalidReceiptHandle = 40_013,
    MessagePropertyConflictWithType = 40_014,
    UnrecognizedClientType = 40_015,
    MessageCorrupted = 40_016,
    ClientIdRequired = 40_017,
    IllegalPollingTime = 40_018,
    IllegalOffset = 40_019,
    IllegalLiteTopic = 40_020,
    Unauthorized = 40_100,
    Forbidden = 40_300,
    NotFound = 40_400,
    MessageNotFound = 40_401,
    TopicNotFound = 40_402,
    ConsumerGroupNotFound = 40_403,
    OffsetNotFound = 40_404,
    RequestTimeout = 40_800,
    PayloadTooLarge = 41_300,
    MessageBodyTooLarge = 41_301,
    MessageBodyEmpty = 41_302,
    TooManyRequests = 42_900,
    LiteTopicQuotaExceeded = 42_901,
    LiteSubscriptionQuotaExceeded = 42_902,
    MessagePropertiesTooLarge = 43_101,
    InternalError = 50_000,
    InternalServerError = 50_001,
    HaNotAvailable = 50_002,
    NotImplemented = 50_100,
    ProxyTimeout = 50_400,
    MasterPersistenceTimeout = 50_401,
    SlavePersistenceTimeout = 50_402,
    Unsupported = 50_500,
}

impl Code {
    /// Returns the code's name in the protocol, used as the status message when no further detail is needed.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Code::Ok => "OK",
            Code::MultipleResults => "MULTIPLE_RESULTS",
            _ => "",
        }
    }
}

/// Declares protobuf messages. Each field is written as `name: kind = number`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($field:ident ($($kind:tt)*) : $type:ty $(= $tag:literal)?,)* })*) => { $(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Encoded)]
        pub(crate) struct $name { $( #[prost($($kind)* $(, tag = $tag)?)] pub(crate) $field: $type, )* }
    )* };
}

messages! {
    /// The message is a string. As bytes it has the same encoding, and a constant needs no allocation.
    Status {
        code (enumeration = "Code"): i32 = "1",
        message (bytes = "bytes"): bytes::Bytes = "2",
    }
    /// A topic or a consumer group.
    Resource {
        resource_namespace (string): String = "1",
        name (string): String = "2",
    }
    FilterExpression {
        kind (enumeration = "FilterType"): i32 = "1",
        expression (string): String = "2",
    }
    /// A subscribed topic and its filter.
    SubscriptionEntry {
        topic (message, optional): Option<Resource> = "1",
        expression (message, optional): Option<FilterExpression> = "2",
    }
    RetryPolicy {
        max_attempts (int32): i32 = "1",
        strategy (oneof = "Strategy", tags = "2, 3"): Option<Strategy>,
    }
    ExponentialBackoff {
        initial (message, optional): Option<Duration> = "1",
        max (message, optional): Option<Duration> = "2",
        multiplier (float): f32 = "3",
    }
    /// An explicit list of retry delays.
    CustomizedBackoff {
        next (message, repeated): Vec<Duration> = "1",
    }
    Address {
        host (string): String = "1",
        port (int32): i32 = "2",
    }
    Endpoints {
        scheme (int32): i32 = "1",
        addresses (message, repeated): Vec<Address> = "2",
    }
    /// A broker as advertised to clients. Its endpoints point to the proxy.
    Broker {
        name (string): String = "1",
        id (int32): i32 = "2",
        endpoints (message, optional): Option<Endpoints> = "3",
    }
    MessageQueue {
        topic (message, optional): Option<Resource> = "1",
        id (int32): i32 = "2",
        permission (enumeration = "Permission"): i32 = "3",
        broker (message, optional): Option<Broker> = "4",
        accept_message_types (enumeration = "MessageType", repeated): Vec<i32> = "5",
    }
    /// The checksum of a message body.
    Digest {
        kind (enumeration = "DigestType"): i32 = "1",
        checksum (string): String = "2",
    }
    /// The original topic and message ID of a dead letter.
    DeadLetterQueue {
        topic (string): String = "1",
        message_id (string): String = "2",
    }
    SystemProperties {
        tag (string, optional): Option<String> = "1",
        keys (string, repeated): Vec<String> = "2",
        message_id (string): String = "3",
        body_digest (message, optional): Option<Digest> = "4",
        body_encoding (enumeration = "Encoding"): i32 = "5",
        message_type (enumeration = "MessageType"): i32 = "6",
        born_timestamp (message, optional): Option<Timestamp> = "7",
        born_host (string): String = "8",
        store_timestamp (message, optional): Option<Timestamp> = "9",
        store_host (string): String = "10",
        delivery_timestamp (message, optional): Option<Timestamp> = "11",
        receipt_handle (string, optional): Option<String> = "12",
        queue_id (int32): i32 = "13",
        queue_offset (int64, optional): Option<i64> = "14",
        invisible_duration (message, optional): Option<Duration> = "15",
        delivery_attempt (int32, optional): Option<i32> = "16",
        message_group (string, optional): Option<String> = "17",
        trace_context (string, optional): Option<String> = "18",
        orphaned_transaction_recovery_duration (message, optional): Option<Duration> = "19",
        dead_letter_queue (message, optional): Option<DeadLetterQueue> = "20",
        lite_topic (string, optional): Option<String> = "21",
        priority (int32, optional): Option<i32> = "22",
    }
    /// The system properties are boxed, because a message is moved several times.
    Message {
        topic (message, optional): Option<Resource> = "1",
        user_properties (map = "string, string"): HashMap<String, String> = "2",
        system_properties (message, optional, boxed): Option<Box<SystemProperties>> = "3",
        body (bytes = "bytes"): bytes::Bytes = "4",
    }
    /// A queue assigned to a consumer.
    Assignment {
        message_queue (message, optional): Option<MessageQueue> = "1",
    }
    UserAgent {
        language (int32): i32 = "1",
        version (string): String = "2",
        platform (string): String = "3",
        hostname (string): String = "4",
    }
    /// Settings negotiated between a client and the proxy.
    Settings {
        client_type (enumeration = "ClientType", optional): Option<i32> = "1",
        access_point (message, optional): Option<Endpoints> = "2",
        backoff_policy (message, optional): Option<RetryPolicy> = "3",
        request_timeout (message, optional): Option<Duration> = "4",
        pub_sub (oneof = "PubSub", tags = "5, 6"): Option<PubSub>,
        user_agent (message, optional): Option<UserAgent> = "7",
        metric (message, optional): Option<Metric> = "8",
    }
    /// Producer settings.
    Publishing {
        topics (message, repeated): Vec<Resource> = "1",
        max_body_size (int32): i32 = "2",
        validate_message_type (bool): bool = "3",
    }
    /// Consumer settings.
    Subscription {
        group (message, optional): Option<Resource> = "1",
        subscriptions (message, repeated): Vec<SubscriptionEntry> = "2",
        fifo (bool, optional): Option<bool> = "3",
        receive_batch_size (int32, optional): Option<i32> = "4",
        long_polling_timeout (message, optional): Option<Duration> = "5",
        lite_subscription_quota (int32, optional): Option<i32> = "6",
        max_lite_topic_size (int32, optional): Option<i32> = "7",
    }
    /// Whether clients export metrics, and to which endpoints.
    Metric {
        on (bool): bool = "1",
        endpoints (message, optional): Option<Endpoints> = "2",
    }
    QueryRouteRequest {
        topic (message, optional): Option<Resource> = "1",
        endpoints (message, optional): Option<Endpoints> = "2",
    }
    QueryRouteResponse {
        status (message, optional): Option<Status> = "1",
        message_queues (message, repeated): Vec<MessageQueue> = "2",
    }
    SendMessageRequest {
        messages (message, repeated): Vec<Message> = "1",
    }
    SendResultEntry {
        status (message, optional): Option<Status> = "1",
        message_id (string): String = "2",
        transaction_id (string): String = "3",
        offset (int64): i64 = "4",
        recall_handle (string): String = "5",
    }
    SendMessageResponse {
        status (message, optional): Option<Status> = "1",
        entries (message, repeated): Vec<SendResultEntry> = "2",
    }
    QueryAssignmentRequest {
        topic (message, optional): Option<Resource> = "1",
        group (message, optional): Option<Resource> = "2",
        endpoints (message, optional): Option<Endpoints> = "3",
    }
    QueryAssignmentResponse {
        status (message, optional): Option<Status> = "1",
        assignments (message, repeated): Vec<Assignment> = "2",
    }
    ReceiveMessageRequest {
        group (message, optional): Option<Resource> = "1",
        message_queue (message, optional): Option<MessageQueue> = "2",
        filter_expression (message, optional): Option<FilterExpression> = "3",
        batch_size (int32): i32 = "4",
        invisible_duration (message, optional): Option<Duration> = "5",
        auto_renew (bool): bool = "6",
        long_polling_timeout (message, optional): Option<Duration> = "7",
        attempt_id (string, optional): Option<String> = "8",
    }
    ReceiveMessageResponse {
        content (oneof = "Received", tags = "1, 2, 3"): Option<Received>,
    }
    AckMessageEntry {
        message_id (string): String = "1",
        receipt_handle (string): String = "2",
        lite_topic (string, optional): Option<String> = "3",
    }
    AckMessageRequest {
        group (message, optional): Option<Resource> = "1",
        topic (message, optional): Option<Resource> = "2",
        entries (message, repeated): Vec<AckMessageEntry> = "3",
    }
    AckMessageResultEntry {
        message_id (string): String = "1",
        receipt_handle (string): String = "2",
        status (message, optional): Option<Status> = "3",
    }
    AckMessageResponse {
        status (message, optional): Option<Status> = "1",
        entries (message, repeated): Vec<AckMessageResultEntry> = "2",
    }
    ForwardMessageToDeadLetterQueueRequest {
        group (message, optional): Option<Resource> = "1",
        topic (message, optional): Option<Resource> = "2",
        receipt_handle (string): String = "3",
        message_id (string): String = "4",
        delivery_attempt (int32): i32 = "5",
        max_delivery_attempts (int32): i32 = "6",
        lite_topic (string, optional): Option<String> = "7",
    }
    ForwardMessageToDeadLetterQueueResponse {
        status (message, optional): Option<Status> = "1",
    }
    HeartbeatRequest {
        group (message, optional): Option<Resource> = "1",
        client_type (enumeration = "ClientType"): i32 = "2",
    }
    HeartbeatResponse {
        status (message, optional): Option<Status> = "1",
    }
    EndTransactionRequest {
        topic (message, optional): Option<Resource> = "1",
        message_id (string): String = "2",
        transaction_id (string): String = "3",
        resolution (enumeration = "TransactionResolution"): i32 = "4",
        source (int32): i32 = "5",
        trace_context (string): String = "6",
    }
    EndTransactionResponse {
        status (message, optional): Option<Status> = "1",
    }
    /// A transaction check, sent to a producer.
    RecoverOrphanedTransactionCommand {
        message (message, optional): Option<Message> = "1",
        transaction_id (string): String = "2",
    }
    /// Notifies a consumer that another consumer has taken over a lite topic.
    NotifyUnsubscribeLiteCommand {
        lite_topic (string): String = "1",
    }
    TelemetryCommand {
        status (message, optional): Option<Status> = "1",
        command (oneof = "Command", tags = "2, 5, 9"): Option<Command>,
    }
    NotifyClientTerminationRequest {
        group (message, optional): Option<Resource> = "1",
    }
    NotifyClientTerminationResponse {
        status (message, optional): Option<Status> = "1",
    }
    ChangeInvisibleDurationRequest {
        group (message, optional): Option<Resource> = "1",
        topic (message, optional): Option<Resource> = "2",
        receipt_handle (string): String = "3",
        invisible_duration (message, optional): Option<Duration> = "4",
        message_id (string): String = "5",
        lite_topic (string, optional): Option<String> = "6",
        suspend (bool, optional): Option<bool> = "7",
    }
    ChangeInvisibleDurationResponse {
        status (message, optional): Option<Status> = "1",
        receipt_handle (string): String = "2",
    }
    RecallMessageRequest {
        topic (message, optional): Option<Resource> = "1",
        recall_handle (string): String = "2",
    }
    RecallMessageResponse {
        status (message, optional): Option<Status> = "1",
        message_id (string): String = "2",
    }
    SyncLiteSubscriptionRequest {
        action (enumeration = "LiteSubscriptionAction"): i32 = "1",
        topic (message, optional): Option<Resource> = "2",
        group (message, optional): Option<Resource> = "3",
        lite_topic_set (string, repeated): Vec<String> = "4",
        version (int64, optional): Option<i64> = "5",
        offset_option (message, optional): Option<OffsetOption> = "6",
    }
    SyncLiteSubscriptionResponse {
        status (message, optional): Option<Status> = "1",
    }
    /// The position at which a group starts to consume a lite topic.
    OffsetOption {
        from (oneof = "OffsetType", tags = "1, 2, 3, 4"): Option<OffsetType>,
    }
    PullMessageRequest {
        group (message, optional): Option<Resource> = "1",
        message_queue (message, optional): Option<MessageQueue> = "2",
        offset (int64): i64 = "3",
        batch_size (int32): i32 = "4",
        filter_expression (message, optional): Option<FilterExpression> = "5",
        long_polling_timeout (message, optional): Option<Duration> = "6",
    }
    PullMessageResponse {
        content (oneof = "Pulled", tags = "1, 2, 3"): Option<Pulled>,
    }
    UpdateOffsetRequest {
        group (message, optional): Option<Resource> = "1",
        message_queue (message, optional): Option<MessageQueue> = "2",
        offset (int64): i64 = "3",
    }
    UpdateOffsetResponse {
        status (message, optional): Option<Status> = "1",
    }
    GetOffsetRequest {
        group (message, optional): Option<Resource> = "1",
        message_queue (message, optional): Option<MessageQueue> = "2",
    }
    GetOffsetResponse {
        status (message, optional): Option<Status> = "1",
        offset (int64): i64 = "2",
    }
    /// The policy is 0 for the minimum offset, 1 for the maximum offset, 2 for a timestamp.
    QueryOffsetRequest {
        message_queue (message, optional): Option<MessageQueue> = "1",
        query_offset_policy (int32): i32 = "2",
        timestamp (message, optional): Option<Timestamp> = "3",
    }
    QueryOffsetResponse {
        status (message, optional): Option<Status> = "1",
        offset (int64): i64 = "2",
    }
}

/// The backoff strategy of a retry policy.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Strategy {
    #[prost(message, tag = "2")]
    Exponential(ExponentialBackoff),
    #[prost(message, tag = "3")]
    Customized(CustomizedBackoff),
}

/// The producer-specific or consumer-specific part of the settings.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum PubSub {
    #[prost(message, tag = "5")]
    Publishing(Publishing),
    #[prost(message, tag = "6")]
    Subscription(Subscription),
}

/// One element of a `ReceiveMessage` response stream.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Received {
    #[prost(message, tag = "1")]
    Status(Status),
    #[prost(message, tag = "2")]
    Message(Message),
    #[prost(message, tag = "3")]
    DeliveryTimestamp(Timestamp),
}

/// One element of a `PullMessage` response stream.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Pulled {
    #[prost(message, tag = "1")]
    Status(Status),
    #[prost(message, tag = "2")]
    Message(Message),
    #[prost(int64, tag = "3")]
    NextOffset(i64),
}

/// The kind of change to a client's lite topic subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub(crate) enum LiteSubscriptionAction {
    PartialAdd = 0,
    PartialRemove = 1,
    CompleteAdd = 2,
    CompleteRemove = 3,
}

/// The policy is 0 for the group's consumer offset, 1 for the oldest message, 2 for the end of the queue.
#[derive(Clone, Copy, PartialEq, Eq, Oneof)]
pub(crate) enum OffsetType {
    #[prost(int32, tag = "1")]
    Policy(i32),
    #[prost(int64, tag = "2")]
    Offset(i64),
    #[prost(int64, tag = "3")]
    TailN(i64),
    #[prost(int64, tag = "4")]
    Timestamp(i64),
}

/// A command on the telemetry stream, in either direction.
#[derive(Clone, PartialEq, Oneof)]
#[expect(clippy::large_enum_variant, reason = "commands are rare")]
pub(crate) enum Command {
    #[prost(message, tag = "2")]
    Settings(Settings),
    #[prost(message, tag = "5")]
    RecoverOrphanedTransaction(RecoverOrphanedTransactionCommand),
    #[prost(message, tag = "9")]
    NotifyUnsubscribeLite(NotifyUnsubscribeLiteCommand),
}
