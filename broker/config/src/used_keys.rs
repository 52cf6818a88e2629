//! The keys that have an effect. One list defines each key and the [`BrokerConfig`] field that holds its value.

use crate::from_text::FromText;
use crate::kinds::{I32, NUMBER};
use remoting::config_table::{Key, Kind, Settings};
use std::net::IpAddr;
use std::path::PathBuf;

macro_rules! used_keys {
    ($( $( #[doc = $help:literal] )+ $field:ident: $type:ty = $name:literal, $kind:expr, $default:literal $(, $mark:ident)*; )*) => {
        /// All keys that have an effect.
        pub(super) const USED: &[Key] = &[$(
            Key::used($name, $kind, $default, concat!($( $help ),+)) $( .$mark() )*,
        )*];

        /// Pairs of key and field name.
        #[cfg(test)]
        pub(super) const FIELDS: &[(&str, &str)] = &[$( ($name, stringify!($field)) ),*];

        /// A broker's configuration: one typed field for each key in [`USED`], and the text of every key.
        ///
        /// Durations have their unit in the field name, and sizes are in bytes. A field's doc comment is the help text
        /// of its key.
        #[derive(Clone)]
        pub struct BrokerConfig {
            $( $( #[doc = $help] )+ pub $field: $type, )*
            /// The resolved address, if brokerIP1 is a host name. Stored records and message IDs need an IP address.
            pub named_ip: Option<IpAddr>,
            /// The `host:port` for routes, if it is not the one that the broker started with.
            pub advertised: Option<String>,
            /// The text and origin of every key.
            pub settings: Settings,
            /// Shared by all versions of one running broker's configuration.
            pub(super) history: std::sync::Arc<crate::history::History>,
        }

        impl BrokerConfig {
            /// Parses the fields. On error, returns the first key whose value cannot be parsed as its field's type.
            pub(super) fn from_settings(settings: Settings) -> Result<BrokerConfig, &'static str> {
                Ok(BrokerConfig {
                    $( $field: FromText::from_text(settings.text($name)).ok_or($name)?, )*
                    named_ip: None,
                    advertised: None,
                    history: std::sync::Arc::default(),
                    settings,
                })
            }
        }
    };
}

const PORT: Kind = Kind::Int { min: 1, max: 65_535 };
/// 0 means that the port is derived from listenPort.
const PORT_OR_ZERO: Kind = Kind::Int { min: 0, max: 65_535 };
const PERCENT: Kind = Kind::Int { min: 1, max: 100 };
const POSITIVE: Kind = Kind::Int { min: 1, max: I32_MAX };
const NOT_NEGATIVE: Kind = Kind::Int { min: 0, max: I32_MAX };
const I32_MAX: i64 = 2_147_483_647;
/// For keys that are a Java `long`. The bound, about 30 years in milliseconds, keeps time arithmetic from overflowing.
const POSITIVE_LONG: Kind = Kind::Int { min: 1, max: LONG_MAX };
const NOT_NEGATIVE_LONG: Kind = Kind::Int { min: 0, max: LONG_MAX };
const LONG_MAX: i64 = 1_000_000_000_000;

used_keys! {
    /// Name of the cluster that this broker belongs to. A topic with this name is created if clusterTopicEnable is
    /// true.
    broker_cluster_name: String = "brokerClusterName", Kind::Text, "DefaultCluster", important, default_if_empty;
    /// Name of the replica group. Routes, message queues and queue locks refer to it, so it must not change during the
    /// life of a store.
    broker_name: String = "brokerName", Kind::Text, "", important, default_if_empty;
    /// 0 for a master. Each of its slaves needs a unique number of 1 or more.
    broker_id: i64 = "brokerId", Kind::Int { min: -1, max: i64::MAX }, "0", important, strict;
    /// Name server addresses. The broker registers with all of them. Can also be set with -n or the environment
    /// variable NAMESRV_ADDR.
    namesrv_addr: Option<String> = "namesrvAddr", Kind::Addresses, "", important, updatable;
    /// If namesrvAddr is empty, fetch the name servers from the address server in namesrvDomain.
    fetch_namesrv_addr_by_address_server: bool = "fetchNamesrvAddrByAddressServer", Kind::Bool, "false";
    /// Interval between requests to the address server, in milliseconds. It is at least 100.
    fetch_namesrv_addr_interval_ms: i64 = "fetchNamesrvAddrInterval", Kind::LONG, "10000", updatable;
    /// Host of the address server, with its port unless that is 8080. Defaults to the JVM option
    /// -Drocketmq.namesrv.domain.
    namesrv_domain: Option<String> = "namesrvDomain", Kind::Text, "";
    /// The address server's path after /rocketmq/. Defaults to the JVM option -Drocketmq.namesrv.domain.subgroup, and
    /// then to nsaddr.
    namesrv_domain_subgroup: Option<String> = "namesrvDomainSubgroup", Kind::Text, "";
    /// Register with every address that the host names in namesrvAddr resolve to, as for a headless Kubernetes service.
    fetch_namesrv_addr_by_dns_lookup: bool = "fetchNameSrvAddrByDnsLookup", Kind::Bool, "false";
    /// With fetchNameSrvAddrByDnsLookup: interval between lookups, in milliseconds. It is at least 1000.
    update_name_server_addr_period_ms: i64 = "updateNameServerAddrPeriod", I32, "120000", updatable;
    /// Port for clients. The broker also listens on listenPort - 2, for clients that use the VIP channel.
    /// A runtime update changes only the port that clients are given, until the next start.
    listen_port: u16 = "listenPort", PORT, "10911", important, updatable;
    /// Port that slaves connect to for replication. 0 means listenPort + 1.
    ha_listen_port: u16 = "haListenPort", PORT_OR_ZERO, "0";
    /// Address that the broker listens on. Both 0.0.0.0 and :: accept IPv4 and IPv6.
    bind_address: String = "bindAddress", Kind::Text, "0.0.0.0", loopback_if_empty;
    /// Address advertised in routes and message IDs. Clients must be able to reach the broker at this address.
    /// A runtime update changes only the address that clients are given, until the next start.
    broker_ip1: String = "brokerIP1", Kind::Text, "", important, updatable, default_if_empty;
    /// Address advertised to slaves. If it is not set and they cannot connect, they use the host's own address.
    broker_ip2: String = "brokerIP2", Kind::Text, "", important, updatable;
    /// RingMQ only. Addresses for clients in other networks, as NAME:HOST:PORT separated by commas. The name selects a
    /// port in the name servers' listeners. A NAT or load balancer must forward each address to the port of that name
    /// in listeners.
    advertised_listeners: String = "advertisedListeners", Kind::Text, "", updatable;
    /// RingMQ only. Further ports for clients in other networks, as NAME:PORT separated by commas. Messages and their IDs
    /// on such a port have the address with that name in advertisedListeners.
    listeners: String = "listeners", Kind::Text, "";
    /// Upper limit on the permissions of all queues on this broker: 2 for write, 4 for read, 6 for both.
    broker_permission: u32 = "brokerPermission", Kind::Int { min: 0, max: 7 }, "6", important, updatable, strict;
    /// File that runtime updates are saved to. It is always the file passed with -c.
    broker_config_path: Option<PathBuf> = "brokerConfigPath", Kind::Path, "";
    /// Keys that cannot be updated remotely, separated by semicolons. Keys that require a restart are always protected.
    config_black_list: String = "configBlackList", Kind::Text, "configBlackList;brokerConfigPath";

    /// Load balancers whose PROXY headers name the client. After a header from any other peer, the client's address is
    /// unknown.
    trusted_load_balancers: String = "trustedLoadBalancers", Kind::Networks, "";
    /// Require requests to be signed with a user's name and password.
    authentication_enabled: bool = "authenticationEnabled", Kind::Bool, "false", important;
    /// Check each request against the user's ACL. Super users have all permissions. Requires authenticationEnabled.
    authorization_enabled: bool = "authorizationEnabled", Kind::Bool, "false", important;
    /// Initial super user, as {"username":"NAME","password":"PASSWORD"}. It applies until it is changed with `mqadmin
    /// updateUser`.
    init_authentication_user: Option<String> = "initAuthenticationUser", Kind::Text, "";
    /// Credentials for this broker's requests to name servers and other brokers, as
    /// {"accessKey":"NAME","secretKey":"PASSWORD"}. Defaults to initAuthenticationUser.
    inner_client_authentication_credentials: Option<String> = "innerClientAuthenticationCredentials", Kind::Text, "";
    /// Comma-separated request codes that need no signature, provided that they need no permission either.
    authentication_whitelist: String = "authenticationWhitelist", Kind::Text, "";
    /// Comma-separated request codes that need no permission.
    authorization_whitelist: String = "authorizationWhitelist", Kind::Text, "";
    /// Import the users in plain_acl.yml that do not exist yet.
    migrate_auth_from_v1_enabled: bool = "migrateAuthFromV1Enabled", Kind::Bool, "false";
    /// Use ACL 1.0, as in RocketMQ 4: read users and permissions from conf/plain_acl.yml and conf/acl/*.yml. The files
    /// are reloaded when they change.
    acl_enable: bool = "aclEnable", Kind::Bool, "false", important;
    /// TLS mode of all ports: disabled, permissive (TLS and plaintext) or enforcing (TLS only).
    tls_server_mode: String = "tls.server.mode", Kind::Choice(&["disabled", "permissive", "enforcing"]), "permissive", important;
    /// File that names the certificates and keys, in the format of RocketMQ's tls.properties. They are reloaded when
    /// they change.
    tls_config_file: PathBuf = "tls.config.file", Kind::Path, "/etc/rocketmq/tls.properties";
    /// Use TLS for connections to name servers and other brokers.
    use_tls: bool = "useTLS", Kind::Bool, "false";
    /// Directory whose conf subdirectory contains the files for aclEnable. If it has none, they are read from the
    /// directory of the -c file.
    rocketmq_home: Option<PathBuf> = "rocketmqHome", Kind::Path, "", important;

    /// Maximum number of queues of an automatically created topic. The producer can request fewer.
    default_topic_queue_nums: u32 = "defaultTopicQueueNums", Kind::Int { min: 1, max: 65_536 }, "8", updatable;
    /// Create a topic automatically on its first send.
    auto_create_topic_enable: bool = "autoCreateTopicEnable", Kind::Bool, "true", important, updatable;
    /// Create a topic named after the cluster.
    cluster_topic_enable: bool = "clusterTopicEnable", Kind::Bool, "true";
    /// Create a topic named after the broker.
    broker_topic_enable: bool = "brokerTopicEnable", Kind::Bool, "true";
    /// Create a subscription group automatically on first use.
    auto_create_subscription_group: bool = "autoCreateSubscriptionGroup", Kind::Bool, "true", important, updatable;
    /// Create the system groups of RocketMQ's tools on first use, even if autoCreateSubscriptionGroup is false.
    enable_create_sys_group: bool = "enableCreateSysGroup", Kind::Bool, "true", updatable;
    /// Prevent updateTopic from changing system topics.
    validate_system_topic_when_update_topic: bool = "validateSystemTopicWhenUpdateTopic", Kind::Bool, "true", updatable, strict;
    /// Allow topics with message.type=MIXED.
    enable_mixed_message_type: bool = "enableMixedMessageType", Kind::Bool, "false", updatable;
    /// Maximum number of topics, not counting retry and dead letter topics. Further topics are rejected.
    max_topic_count: usize = "maxTopicCount", POSITIVE, "200000", updatable, strict;
    /// Maximum total number of queues in the topics that maxTopicCount counts.
    max_queue_count: usize = "maxQueueCount", POSITIVE, "2000000", updatable, strict;
    /// Maximum number of subscription groups. Further groups are rejected.
    max_subscription_group_count: usize = "maxSubscriptionGroupCount", POSITIVE, "200000", updatable, strict;
    /// When a topic is deleted, also delete its pop retry topics, which exist only in a store migrated from an Apache
    /// broker.
    clear_retry_topic_when_delete_topic: bool = "clearRetryTopicWhenDeleteTopic", Kind::Bool, "true", updatable;
    /// Create the topic that clients write message traces to.
    trace_topic_enable: bool = "traceTopicEnable", Kind::Bool, "false";
    /// Name of the topic that clients write message traces to.
    msg_trace_topic_name: String = "msgTraceTopicName", Kind::Text, "RMQ_SYS_TRACE_TOPIC", default_if_empty;
    /// Whether clients should write message traces. Returned to them as TRACE_ON.
    trace_on: bool = "traceOn", Kind::Bool, "true", updatable;
    /// Region name. Returned to clients as MSG_REGION.
    region_id: String = "regionId", Kind::Text, "DefaultRegion", updatable;
    /// Page size for paginated requests for all topics or all subscription groups.
    split_metadata_size: u32 = "splitMetadataSize", POSITIVE, "2000", updatable;
    /// Paginate the response to a request for all topics or all subscription groups, if the client requests it.
    enable_split_metadata: bool = "enableSplitMetadata", Kind::Bool, "true", updatable;

    /// Maximum size of a message body, in bytes.
    max_message_size: u32 = "maxMessageSize", POSITIVE, "4194304", important, updatable;
    /// Reject sends until this time, in milliseconds since the Unix epoch.
    start_accept_send_request_time_stamp: i64 = "startAcceptSendRequestTimeStamp", Kind::Int { min: 0, max: i64::MAX }, "0", updatable;
    /// Delays of the delay levels, starting with level 1.
    message_delay_level: String = "messageDelayLevel", Kind::Text, "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h", important;
    /// Accept timer messages (properties TIMER_DELAY_SEC, TIMER_DELAY_MS and TIMER_DELIVER_MS).
    timer_wheel_enable: bool = "timerWheelEnable", Kind::Bool, "true", updatable;
    /// Maximum delay of a timer message, in seconds. It can be years: pending messages are retained regardless of
    /// fileReservedTime.
    timer_max_delay_seconds: i64 = "timerMaxDelaySec", POSITIVE, "259200", important, updatable;
    /// Hold back timer messages that are sent from now on, until the key is false again. It has no effect with
    /// timerRocksDBEnable=true.
    timer_stop_enqueue: bool = "timerStopEnqueue", Kind::Bool, "false", updatable;
    /// Hold back all timer messages that are due. They are delivered once the key is false again.
    timer_stop_dequeue: bool = "timerStopDequeue", Kind::Bool, "false", updatable;
    /// Hold back timer messages for this long after startup, in milliseconds. The broker registers with the name
    /// servers immediately, as RocketMQ does.
    disappear_time_after_start_ms: i64 = "disappearTimeAfterStart", I32, "-1", updatable;
    /// Number of timer messages that a core accepts for one second of delivery time. Beyond it, a growing share is
    /// rejected, and all at twice the number. Messages that were sent before a restart are not counted.
    timer_congest_num_each_slot: i32 = "timerCongestNumEachSlot", I32, "2147483647", updatable;
    /// Only disables timerStopEnqueue, which RocketMQ sets together with this key when it switches its timer engine.
    timer_rocksdb_enable: bool = "timerRocksDBEnable", Kind::Bool, "false", updatable;
    /// Allow producers to recall a pending timer message, using the handle from the send response.
    recall_message_enable: bool = "recallMessageEnable", Kind::Bool, "false", updatable;
    /// Allow recalls even while brokerPermission forbids writes.
    allow_recall_when_broker_not_writeable: bool = "allowRecallWhenBrokerNotWriteable", Kind::Bool, "true", updatable;
    /// Reject half messages, which disables transactions on this broker.
    reject_transaction_message: bool = "rejectTransactionMessage", Kind::Bool, "false", important, updatable;
    /// Time until the first check of an open transaction, in milliseconds. A message can override it with
    /// CHECK_IMMUNITY_TIME_IN_SECONDS.
    transaction_timeout_ms: i64 = "transactionTimeOut", POSITIVE_LONG, "6000", updatable, strict;
    /// Interval between checks of an open transaction, in milliseconds.
    transaction_check_interval_ms: i64 = "transactionCheckInterval", POSITIVE_LONG, "30000", updatable, strict;
    /// Number of transaction checks before the half message is moved to TRANS_CHECK_MAX_TIME_TOPIC. Only checks sent to
    /// a connected producer since the broker started are counted.
    transaction_check_max: u32 = "transactionCheckMax", POSITIVE, "15", updatable, strict;

    /// Consumption mode of groups that use server-side queue assignment, unless mqadmin setConsumeMode has set one.
    default_message_request_mode: String = "defaultMessageRequestMode", Kind::Choice(&["PULL", "POP"]), "PULL", updatable;
    /// Divide the queues among the members of a group that uses server-side queue assignment. If false, every member is
    /// assigned all queues.
    server_load_balancer_enable: bool = "serverLoadBalancerEnable", Kind::Bool, "true", updatable;
    /// Number of other members that share the queues of each pop consumer. With 0 or less, all members share all
    /// queues.
    default_pop_share_queue_num: i64 = "defaultPopShareQueueNum", Kind::Int { min: -I32_MAX, max: I32_MAX }, "-1", updatable;
    /// Maximum number of held pops per consumer group and topic. Further pops get POLLING_FULL.
    pop_polling_size: u32 = "popPollingSize", NOT_NEGATIVE, "1024", updatable;
    /// Maximum number of held pops per core.
    max_pop_polling_size: u64 = "maxPopPollingSize", Kind::Int { min: 0, max: i64::MAX }, "100000", updatable;
    /// Stop delivering new messages from a queue to a group that has popInflightMessageThreshold of its messages in
    /// flight.
    enable_pop_message_threshold: bool = "enablePopMessageThreshold", Kind::Bool, "false", updatable;
    /// Maximum number of in-flight pop messages per group and queue. Requires enablePopMessageThreshold.
    pop_inflight_message_threshold: u64 = "popInflightMessageThreshold", Kind::Int { min: 0, max: i64::MAX }, "10000", updatable;
    /// Percentage of unordered pops that take due retries before new messages.
    pop_from_retry_probability: u32 = "popFromRetryProbability", NOT_NEGATIVE, "20", updatable;
    /// Replaces popFromRetryProbability for pops that read a topic in priority order.
    pop_from_retry_probability_for_priority: i32 = "popFromRetryProbabilityForPriority", I32, "0", updatable;
    /// Let a new pop group that starts at the newest message receive the whole queue, if offset 0 is still in memory.
    init_pop_offset_by_check_msg_in_mem: bool = "initPopOffsetByCheckMsgInMem", Kind::Bool, "true", updatable;
    /// Report only messages that match the filter in a NOTIFICATION request.
    use_message_filter_for_notification: bool = "useMessageFilterForNotification", Kind::Bool, "true", updatable;
    /// Backlog of a queue at which a NOTIFICATION request reports messages without applying its filter.
    max_message_filter_num_for_notification: i64 = "maxMessageFilterNumForNotification", I32, "64", updatable;

    /// For topics with message.type=PRIORITY: if true, pop consumers read the queue with the highest ID first; if
    /// false, the lowest.
    priority_order_asc: bool = "priorityOrderAsc", Kind::Bool, "true", updatable;

    /// Enable LMQs (%LMQ%...). An LMQ exists as soon as a message or a consumer names it. Use with enableMultiDispatch.
    enable_lmq: bool = "enableLmq", Kind::Bool, "false", updatable;
    /// Also dispatch a message to the LMQs listed in its INNER_MULTI_DISPATCH property. Requires enableLmq.
    enable_multi_dispatch: bool = "enableMultiDispatch", Kind::Bool, "false", updatable;

    /// Store replies to `producer.request()` in the cluster's reply topic, in addition to pushing them to the
    /// requester.
    store_reply_message_enable: bool = "storeReplyMessageEnable", Kind::Bool, "true", updatable;

    /// Hold a pull that finds no messages until one arrives or the consumer's timeout expires.
    long_polling_enable: bool = "longPollingEnable", Kind::Bool, "true", updatable;
    /// How long an empty pull is held if longPollingEnable is false, in milliseconds.
    short_polling_time_ms: u64 = "shortPollingTimeMills", NOT_NEGATIVE_LONG, "1000", updatable;
    /// Maximum number of held pulls per core. 0 allows as many as fit into the memory share `long_polls`.
    max_held_pulls_per_core: usize = "maxHeldPullsPerCore", NOT_NEGATIVE, "0", updatable, strict;
    /// Once maxLmqConsumeQueueNum LMQs exist, reject messages for new LMQs and lite topics with LMQ_QUOTA_EXCEEDED.
    enable_lmq_quota: bool = "enableLmqQuota", Kind::Bool, "false", updatable;
    /// Maximum number of LMQs. Requires enableLmqQuota.
    max_lmq_consume_queue_num: u64 = "maxLmqConsumeQueueNum", NOT_NEGATIVE, "20000", updatable;
    /// Maximum number of lite topic subscriptions per parent topic, over all clients. Further subscriptions get
    /// LITE_SUBSCRIPTION_QUOTA_EXCEEDED.
    max_lite_subscription_count: u64 = "maxLiteSubscriptionCount", NOT_NEGATIVE_LONG, "100000", updatable;
    /// Time after which a client loses its lite topic subscriptions unless it renews them, in milliseconds.
    lite_subscription_check_timeout_ms: u64 = "liteSubscriptionCheckTimeoutMills", POSITIVE_LONG, "180000", updatable;
    /// Interval between scans for expired lite topics, in milliseconds. The parent's lite.topic.expiration attribute
    /// sets the expiry.
    lite_ttl_check_interval_ms: u64 = "liteTtlCheckInterval", POSITIVE_LONG, "120000", updatable;
    /// Minimum time before a lite topic is deleted, in milliseconds. It counts from the topic's last message and from
    /// broker startup.
    min_lite_ttl_ms: u64 = "minLiteTTl", NOT_NEGATIVE_LONG, "900000", updatable, strict;
    /// Accept LITE_PULL_MESSAGE requests, which lite pull consumers send.
    lite_pull_message_enable: bool = "litePullMessageEnable", Kind::Bool, "true", updatable;
    /// Allow consumers to filter messages with SQL92 expressions on their properties (`MessageSelector.bySql`).
    enable_property_filter: bool = "enablePropertyFilter", Kind::Bool, "false", important, updatable;
    /// Also apply SQL92 filters to retried messages. A retried message that no longer matches a changed filter is
    /// skipped.
    filter_support_retry: bool = "filterSupportRetry", Kind::Bool, "false", updatable;
    /// Ignore the heartbeats of pull consumers (type CONSUME_ACTIVELY).
    reject_pull_consumer_enable: bool = "rejectPullConsumerEnable", Kind::Bool, "false", updatable;
    /// Maximum bytes in a pull response served from memory. The first message is always included.
    max_transfer_bytes_on_message_in_memory: u32 = "maxTransferBytesOnMessageInMemory", POSITIVE, "1048576", updatable;
    /// Maximum number of messages in a pull response served from memory.
    max_transfer_count_on_message_in_memory: u32 = "maxTransferCountOnMessageInMemory", POSITIVE, "1024", updatable;
    /// Maximum bytes in a pull response served from disk. The first message is always included.
    max_transfer_bytes_on_message_in_disk: u32 = "maxTransferBytesOnMessageInDisk", POSITIVE, "1048576", updatable;
    /// Maximum number of messages in a pull response served from disk.
    max_transfer_count_on_message_in_disk: u32 = "maxTransferCountOnMessageInDisk", POSITIVE, "1024", updatable;
    /// Size of the commitlog tail that counts as in memory, as a percentage of the host's memory.
    access_message_in_memory_max_ratio: u32 = "accessMessageInMemoryMaxRatio", PERCENT, "40";
    /// Limit each consumer group's cold reads to cgColdReadThreshold. A per-group limit (mqadmin
    /// updateColdDataFlowCtrGroupConfig) applies regardless of this key.
    cold_data_flow_control_enable: bool = "coldDataFlowControlEnable", Kind::Bool, "false", updatable;
    /// Maximum bytes of cold reads per consumer group in five seconds. Requires coldDataFlowControlEnable.
    cg_cold_read_threshold: i64 = "cgColdReadThreshold", Kind::Int { min: 1, max: i64::MAX }, "3145728", updatable;
    /// Maximum bytes of cold reads of all consumer groups together in five seconds. Requires coldDataFlowControlEnable.
    global_cold_read_threshold: i64 = "globalColdReadThreshold", Kind::LONG, "104857600", updatable;
    /// Let consumer groups exceed cgColdReadThreshold, so that only globalColdReadThreshold and per-group limits apply.
    cold_ctr_strategy_enable: bool = "coldCtrStrategyEnable", Kind::Bool, "false", updatable;
    /// Set consumeEnable=false for a group that reads a queue further behind than consumerFallbehindThreshold, and has
    /// not caught up three minutes later. Use mqadmin updateSubGroup -s true to enable the group again.
    disable_consume_if_consumer_read_slowly: bool = "disableConsumeIfConsumerReadSlowly", Kind::Bool, "false", updatable;
    /// With disableConsumeIfConsumerReadSlowly: maximum distance of a read from the end of the commitlog, in bytes.
    /// Each shard allows an equal share.
    consumer_fallbehind_threshold: i64 = "consumerFallbehindThreshold", Kind::LONG, "17179869184", updatable;
    /// Notify the members of a consumer group when a member joins or leaves.
    notify_consumer_ids_changed_enable: bool = "notifyConsumerIdsChangedEnable", Kind::Bool, "true", updatable;
    /// If false, collect the membership changes of consumer groups for 15 s, and then notify each member once.
    real_time_notify_consumer_change: bool = "realTimeNotifyConsumerChange", Kind::Bool, "true", updatable;
    /// Store an offset reset on the broker, and return it with the group's next pull or pop. If false, the broker sends
    /// it to the connected push consumers, and rejects it if the group is offline.
    use_server_side_reset_offset: bool = "useServerSideResetOffset", Kind::Bool, "true", updatable;
    /// RingMQ only. After a power failure, restore or promotion that may have lost messages: time of service for which
    /// consumers with a position from the lost messages are redirected to the new ones, in milliseconds.
    loss_window_ms: i64 = "lossWindowMillis", Kind::LONG, "600000", updatable, strict;
    /// RingMQ only. After such a loss, continue all queues at a much higher offset instead, so that no offset is assigned
    /// twice. This protects readers that return later, but breaks programs that expect small or consecutive offsets.
    offset_gap_after_loss: bool = "offsetGapAfterLoss", Kind::Bool, "false", strict;
    /// How long the subscription in a pull or pop request is kept for admin queries and lag metrics, in milliseconds. A
    /// subscription from a heartbeat takes precedence.
    subscription_expired_timeout_ms: i64 = "subscriptionExpiredTimeout", Kind::LONG, "600000", updatable;
    /// Track the offsets of broadcasting consumers whose pulls a proxy forwards with requestSource=1. The lowest is
    /// stored as the group's offset, and new members start there.
    enable_broadcast_offset_store: bool = "enableBroadcastOffsetStore", Kind::Bool, "true", updatable;
    /// With enableBroadcastOffsetStore: seconds without a pull after which the offset of a disconnected consumer is
    /// deleted.
    broadcast_offset_expire_seconds: i64 = "broadcastOffsetExpireSecond", Kind::LONG, "120", updatable;
    /// With enableBroadcastOffsetStore: seconds without a pull after which the offset of a connected consumer is
    /// deleted.
    broadcast_offset_expire_max_seconds: i64 = "broadcastOffsetExpireMaxSecond", Kind::LONG, "300", updatable;
    /// Time without a heartbeat after which a client is removed from its groups, in milliseconds.
    channel_expired_timeout_ms: u64 = "channelExpiredTimeout", POSITIVE_LONG, "120000", updatable;
    /// Track connected producers. Required for transaction checks and mqadmin producerConnection.
    enable_register_producer: bool = "enableRegisterProducer", Kind::Bool, "true", updatable;

    /// Interval between registrations with the name servers, in milliseconds. Values are clamped to the range 10000 to
    /// 60000.
    register_name_server_period_ms: u64 = "registerNameServerPeriod", POSITIVE, "30000", updatable;
    /// Timeout of a registration request, in milliseconds.
    register_broker_timeout_ms: u64 = "registerBrokerTimeoutMills", POSITIVE, "24000", updatable;
    /// Compress the body of registration requests with deflate.
    compressed_register: bool = "compressedRegister", Kind::Bool, "false", updatable;
    /// Maximum number of topics in one registration request. Values are clamped to the range 2 to 20000.
    split_registration_size: i32 = "splitRegistrationSize", I32, "800", updatable;
    /// Timeout for connecting to a name server, a controller or the client port of another broker, in milliseconds.
    /// With 0 or less, only the timeout of the request applies.
    connect_timeout_ms: i64 = "connectTimeoutMillis", I32, "3000";
    /// Timeout of a request that is forwarded to another broker for a static topic, in milliseconds. It does not apply
    /// to held pulls.
    forward_timeout_ms: i64 = "forwardTimeout", Kind::LONG, "3000", updatable;
    /// Retry interval for an unreachable or disconnected name server, in milliseconds. With enableSlaveActingMaster it
    /// is also the heartbeat interval.
    broker_heartbeat_interval_ms: u64 = "brokerHeartbeatInterval", POSITIVE, "1000", updatable;
    /// Time without contact after which the name servers remove this broker, in milliseconds. Without
    /// enableSlaveActingMaster it is at least four registration intervals.
    broker_not_active_timeout_ms: u64 = "brokerNotActiveTimeoutMillis", POSITIVE_LONG, "10000", updatable;
    /// On SIGTERM, keep serving for shutdownWaitTimeSeconds after unregistering, until clients have the new route. A
    /// master that has handed over forwards requests during that time.
    enable_shutdown_gracefully: bool = "enableShutdownGracefully", Kind::Bool, "false", updatable;
    /// With enableShutdownGracefully: seconds between unregistering and closing the ports. The service manager's stop
    /// timeout must be longer.
    shutdown_wait_time_seconds: i64 = "shutdownWaitTimeSeconds", I32, "70", updatable;
    /// Idle time after which a connection is closed, in seconds.
    server_channel_max_idle_time_seconds: u64 = "serverChannelMaxIdleTimeSeconds", POSITIVE, "120";

    /// Data directory. It contains the whole store, except for a commitlog moved by storePathCommitLog. Each broker
    /// needs its own.
    store_path_root_dir: PathBuf = "storePathRootDir", Kind::Path, "", important;
    /// Commitlog directories, separated by commas, for placing the commitlog on other disks. Each new segment goes to
    /// the next directory that has space.
    store_path_commit_log: Option<PathBuf> = "storePathCommitLog", Kind::Path, "", important;
    /// Commitlog directories, separated by commas, that receive no new segments. Use it to retire a disk.
    read_only_commit_log_store_paths: Option<PathBuf> = "readOnlyCommitLogStorePaths", Kind::Path, "";
    /// ASYNC_MASTER acknowledges sends without waiting for slaves. SYNC_MASTER waits for slaves (see inSyncReplicas).
    /// SLAVE replicates the master with the same brokerName.
    broker_role: BrokerRole = "brokerRole", Kind::Choice(BrokerRole::WORDS), "ASYNC_MASTER", important, strict;
    /// Redirect a consumer that lags by more than accessMessageInMemoryMaxRatio to the slave configured for its group
    /// (whichBrokerWhenConsumeSlowly), so that it does not evict new messages from the master's memory. Slaves serve
    /// pulls regardless of this key.
    slave_read_enable: bool = "slaveReadEnable", Kind::Bool, "false", updatable;
    /// Let a slave correct a pull offset that is outside its own queue, although the master may have those messages. If
    /// false, the pull is redirected to the master or waits.
    offset_check_in_slave: bool = "offsetCheckInSlave", Kind::Bool, "false", updatable;
    /// While the master is offline, the slave with the lowest brokerId acts as a read-only master: clients pull, commit
    /// offsets and lock queues there. Set it on the master and its slaves, and set supportActingMaster on the name
    /// servers.
    enable_slave_acting_master: bool = "enableSlaveActingMaster", Kind::Bool, "false";
    /// HA address (host:port) of this slave's master. If empty, the address is obtained from the name servers.
    /// It is ignored with controllers.
    ha_master_address: Option<String> = "haMasterAddress", Kind::Text, "";
    /// Comma-separated losses to accept in a live migration from an Apache master. Use the names in the error message,
    /// such as in-flight-pops.
    migration_accept_loss: Option<String> = "migrationAcceptLoss", Kind::Text, "";
    /// Number of replicas, including the master, that must store a message before SEND_OK. With SYNC_MASTER, 0 means 2;
    /// RocketMQ's default of 1 waits for no slave in any role. With controllers it is a minimum like minInSyncReplicas,
    /// unless allAckInSyncStateSet is true.
    in_sync_replicas: usize = "inSyncReplicas", Kind::Int { min: 0, max: 64 }, "0", important, updatable;
    /// With controllers or SYNC_MASTER: minimum number of replicas, including the master, for any acknowledgement. With
    /// controllers, sends are rejected while the SyncStateSet is smaller. A DLedger group always needs at least a
    /// majority of dLegerPeers.
    min_in_sync_replicas: usize = "minInSyncReplicas", Kind::Int { min: 1, max: 64 }, "1", updatable;
    /// With SYNC_MASTER and enableSlaveActingMaster: while slaves lag, require fewer replicas than inSyncReplicas, but
    /// at least minInSyncReplicas.
    enable_auto_in_sync_replicas: bool = "enableAutoInSyncReplicas", Kind::Bool, "false", updatable;
    /// Lag in bytes at which a slave is out of sync. It then does not count toward minInSyncReplicas, and `mqadmin
    /// haStatus` reports it.
    ha_max_gap_not_in_sync: u64 = "haMaxGapNotInSync", POSITIVE, "268435456", updatable;
    /// With controllers: time for which a slave may lag before it leaves the SyncStateSet, in milliseconds. Sends wait
    /// for it meanwhile, so RocketMQ's default of 15000 makes them time out. It is at least 500.
    ha_max_time_slave_not_catchup_ms: i64 = "haMaxTimeSlaveNotCatchup", Kind::LONG, "1500", updatable, strict;
    /// RingMQ only. Without controllers: time for which a SYNC_MASTER that lost power stays read-only while it waits
    /// for its slaves, in milliseconds. They may have acknowledged messages that it lacks.
    tail_recovery_timeout_ms: i64 = "tailRecoveryTimeoutMillis", Kind::LONG, "300000", updatable, strict;
    /// Limit replication to maxHaTransferByteInSecond, so that a slave that catches up leaves bandwidth for clients.
    ha_flow_control_enable: bool = "haFlowControlEnable", Kind::Bool, "false", updatable;
    /// With haFlowControlEnable: maximum bytes per second to each slave, over all shards. It is at least 1024.
    max_ha_transfer_bytes_per_second: i64 = "maxHaTransferByteInSecond", Kind::LONG, "104857600", updatable;
    /// Heartbeat interval of an idle replication connection, in milliseconds. Values are clamped to the range 100 to
    /// 5000.
    ha_send_heartbeat_interval_ms: i64 = "haSendHeartbeatInterval", I32, "5000", updatable;
    /// Time without data after which a replication connection is closed, in milliseconds. It is at least 6000, because
    /// the other broker may send a heartbeat only every 5 s.
    ha_housekeeping_interval_ms: i64 = "haHousekeepingInterval", I32, "20000", updatable;
    /// With lockInStrictMode: number of brokers in this replica group, including the master. It does not affect sends;
    /// see inSyncReplicas.
    total_replicas: i64 = "totalReplicas", I32, "1", updatable;
    /// Grant a queue lock only if a majority of totalReplicas grants it, so that an acting master cannot give the queue
    /// to a second consumer. With controllers, locks are always replicated to the SyncStateSet.
    lock_in_strict_mode: bool = "lockInStrictMode", Kind::Bool, "false", updatable, strict;
    /// With SYNC_MASTER: replication timeout of a send, in milliseconds. FLUSH_SLAVE_TIMEOUT is returned after five
    /// sixths of it, so that a client with the same timeout receives the response. If no slave is connected,
    /// SLAVE_NOT_AVAILABLE is returned immediately. The message remains stored and is replicated later.
    slave_timeout_ms: u64 = "slaveTimeout", POSITIVE, "3000", updatable;
    /// With controllers: a send always waits for the whole SyncStateSet. If true, inSyncReplicas is ignored.
    all_ack_in_sync_state_set: bool = "allAckInSyncStateSet", Kind::Bool, "false", updatable;
    /// With controllers: make this broker a learner. It replicates, but never joins the SyncStateSet, delays no sends
    /// and is never elected.
    async_learner: bool = "asyncLearner", Kind::Bool, "false";
    /// Let controllers elect the master of this replica group, and a new one when it fails. A send gets SEND_OK once
    /// the whole SyncStateSet has the message. See docs/operating/deployment.md.
    enable_controller_mode: bool = "enableControllerMode", Kind::Bool, "false", important, strict;
    /// Addresses (host:port) of all controllers, as listed in controllerDLegerPeers.
    controller_addr: Option<String> = "controllerAddr", Kind::Addresses, "", important;
    /// Try every address that the host names in controllerAddr resolve to, instead of only the first.
    fetch_controller_addr_by_dns_lookup: bool = "fetchControllerAddrByDnsLookup", Kind::Bool, "false";
    /// Run a controller in each broker of dLegerPeers, so that the group elects its master without separate
    /// controllers. It implies enableControllerMode, with the peers' addresses as controllerAddr. A group of three
    /// tolerates the loss of one broker.
    enable_dledger_commit_log: bool = "enableDLegerCommitLog", Kind::Bool, "false", important, strict;
    /// With enableDLegerCommitLog: name of the DLedger group.
    dledger_group: String = "dLegerGroup", Kind::Text, "";
    /// With enableDLegerCommitLog: all brokers of the group, as n0-HOST:PORT entries separated by semicolons. PORT is
    /// the controller port. Use the same value on every broker.
    dledger_peers: String = "dLegerPeers", Kind::Text, "", important;
    /// With enableDLegerCommitLog: this broker's name in dLegerPeers, such as n0.
    dledger_self_id: String = "dLegerSelfId", Kind::Text, "", important;
    /// With enableDLegerCommitLog: the name in dLegerPeers of the broker that should be master. It takes over after 10
    /// s in the SyncStateSet. Use the same value on every broker.
    preferred_leader_id: String = "preferredLeaderId", Kind::Text, "", updatable;
    /// Whether brokers must sign their requests to the dLegerPeers port when authentication is enabled. With auto they
    /// must if the broker has credentials.
    controller_peer_authentication: String = "controllerPeerAuthentication", Kind::Choice(controller::PeerAuthentication::NAMES), "auto";
    /// With enableControllerMode: time without a heartbeat after which a new master is elected, in milliseconds. A
    /// process exit is detected immediately.
    controller_heartbeat_timeout_ms: u64 = "controllerHeartBeatTimeoutMills", Kind::Int { min: 1_000, max: 600_000 }, "1000";
    /// With enableControllerMode: election priority. Among brokers with equally long logs, the one with the lowest
    /// value is elected.
    broker_election_priority: i32 = "brokerElectionPriority", NOT_NEGATIVE, "2147483647";
    /// SYNC_FLUSH acknowledges a send once the message is durable. ASYNC_FLUSH acknowledges it once it survives a
    /// process crash; a host crash can still lose it.
    flush_disk_type: FlushDiskType = "flushDiskType", Kind::Choice(FlushDiskType::WORDS), "ASYNC_FLUSH", important;
    /// With ASYNC_FLUSH: interval between background syncs, in milliseconds. Producers that persistently outpace the
    /// disk are throttled to a backlog that it can write in this time.
    flush_interval_commit_log_ms: u64 = "flushIntervalCommitLog", POSITIVE, "500", important;
    /// With SYNC_FLUSH: time after which a send that is not yet durable gets FLUSH_DISK_TIMEOUT, in milliseconds.
    sync_flush_timeout_ms: u64 = "syncFlushTimeout", POSITIVE, "5000", updatable;
    /// Commitlog segment size of a new store, in bytes. If unset, a small volume gets smaller segments, down to 32 MiB.
    /// An existing store keeps its segment size.
    mapped_file_size_commit_log: u64 = "mappedFileSizeCommitLog", Kind::Int { min: 1_048_576, max: I32_MAX }, "1073741824";
    /// Message retention time, in hours.
    file_reserved_time_hours: u64 = "fileReservedTime", POSITIVE, "72", important, updatable, strict;
    /// Hours of the day at which segments older than fileReservedTime are deleted, separated by semicolons.
    delete_when: String = "deleteWhen", Kind::Text, "04", important, updatable;
    /// Disk usage, in percent, at which segments older than fileReservedTime are deleted regardless of deleteWhen.
    disk_max_used_space_ratio: u32 = "diskMaxUsedSpaceRatio", PERCENT, "75", updatable, strict;
    /// Disk usage, in percent, at which the oldest segments are deleted regardless of their age, as far as
    /// cleanFileForciblyEnable allows.
    disk_space_clean_forcibly_ratio: u32 = "diskSpaceCleanForciblyRatio", PERCENT, "85", updatable, strict;
    /// Disk usage, in percent, at which sends are rejected until space is freed.
    disk_space_warning_level_ratio: u32 = "diskSpaceWarningLevelRatio", PERCENT, "90", updatable, strict;
    /// Whether diskSpaceCleanForciblyRatio deletes segments that are newer than fileReservedTime. If unset, it stops at
    /// the first message that an active consumer group has not consumed. With true, it deletes unread messages too.
    clean_file_forcibly_enable: Option<bool> = "cleanFileForciblyEnable", Kind::Bool, "", updatable;
    /// Number of brokers that share the commitlog's disk equally. Above 1, diskMaxUsedSpaceRatio and
    /// logicalDiskSpaceCleanForciblyThreshold apply to the commitlog's size within this broker's share.
    replicas_per_disk_partition: i64 = "replicasPerDiskPartition", I32, "1", updatable;
    /// With replicasPerDiskPartition: fraction of this broker's share at which the oldest segments are deleted
    /// regardless of their age, as far as cleanFileForciblyEnable allows.
    logical_disk_space_clean_forcibly_threshold: f64 = "logicalDiskSpaceCleanForciblyThreshold", NUMBER, "0.8", updatable, strict;
    /// Retain the latest message of each key in topics with cleanup.policy=COMPACTION. If false, their messages expire
    /// like all others.
    enable_compaction: bool = "enableCompaction", Kind::Bool, "true", updatable, strict;
    /// Interval between checks of disk usage and segment age, in milliseconds.
    clean_resource_interval_ms: u64 = "cleanResourceInterval", POSITIVE, "10000", updatable;
    /// Maximum number of segments that each shard deletes in one retention pass.
    delete_file_batch_max: u32 = "deleteFileBatchMax", POSITIVE, "10", updatable;
    /// Index messages by key and unique ID, for queryMsgByKey and queryMsgByUniqueKey.
    message_index_enable: bool = "messageIndexEnable", Kind::Bool, "true";
    /// If false, queries by key find nothing, unless indexRocksDBEnable is true. The index is still written, because
    /// compaction and recalls use it; see messageIndexEnable.
    index_file_write_enable: bool = "indexFileWriteEnable", Kind::Bool, "true", updatable;
    /// If false, queries by key find nothing, unless indexRocksDBEnable is true.
    index_file_read_enable: bool = "indexFileReadEnable", Kind::Bool, "true", updatable;
    /// Only overrides indexFileWriteEnable and indexFileReadEnable, which RocketMQ switches off when it moves its key
    /// index to RocksDB.
    index_rocksdb_enable: bool = "indexRocksDBEnable", Kind::Bool, "false", updatable;
    /// Maximum number of messages returned by a query by key.
    max_msgs_num_batch: u32 = "maxMsgsNumBatch", POSITIVE, "64", updatable;
    /// Maximum number of messages returned by a query by unique ID.
    default_query_max_num: u32 = "defaultQueryMaxNum", POSITIVE, "32", updatable;

    /// PROM opens an HTTP port for Prometheus, health checks and the console (docs/reference/metrics.md,
    /// docs/operating/console.md). OTLP_GRPC pushes metrics to an OpenTelemetry collector. LOG writes them to the log.
    /// DISABLE exports nothing.
    metrics_exporter_type: ExporterType = "metricsExporterType", Kind::Choice(ExporterType::WORDS), "DISABLE", important;
    /// With metricsExporterType=PROM: the HTTP port.
    metrics_prom_exporter_port: u16 = "metricsPromExporterPort", PORT, "5557";
    /// Address that the HTTP port listens on. Defaults to brokerIP1, or to bindAddress if brokerIP1 is not a local
    /// address.
    metrics_prom_exporter_host: Option<String> = "metricsPromExporterHost", Kind::Text, "";
    /// Require HTTP Basic authentication for /metrics, by a user with the Get permission on the cluster.
    metrics_authentication_enabled: bool = "metricsAuthenticationEnabled", Kind::Bool, "false";
    /// Require HTTP Basic authentication for /metrics, as the user metrics with the password in this file. That user
    /// needs no account, and can do nothing else. Each request reads the file.
    metrics_password_file: Option<PathBuf> = "metricsPasswordFile", Kind::Path, "";
    /// Labels added to every metric, as comma-separated name:value pairs.
    metrics_label: String = "metricsLabel", Kind::Text, "";
    /// Maximum number of series per metric. Further series are summed into one with the label otel_metric_overflow.
    metrics_cardinality_max: usize = "metricsOtelCardinalityLimit", POSITIVE, "50000";
    /// With metricsExporterType=OTLP_GRPC: the collector's address, such as http://HOST:4317. Without http://, TLS is
    /// used.
    metrics_grpc_exporter_target: Option<String> = "metricsGrpcExporterTarget", Kind::Text, "";
    /// Headers sent with each request to the collector, as comma-separated name:value pairs.
    metrics_grpc_exporter_header: String = "metricsGrpcExporterHeader", Kind::Text, "";
    /// Timeout of a request to the collector, in milliseconds.
    metric_grpc_timeout_ms: u64 = "metricGrpcExporterTimeOutInMills", POSITIVE_LONG, "3000";
    /// Interval between exports to the collector, in milliseconds.
    metric_grpc_interval_ms: u64 = "metricGrpcExporterIntervalInMills", POSITIVE_LONG, "60000";
    /// With metricsExporterType=OTLP_GRPC: export counters and histograms as the change since the previous export, with
    /// the label aggregation=delta.
    metrics_in_delta: bool = "metricsInDelta", Kind::Bool, "false";
    /// Maximum number of series in one request to the collector.
    metrics_batch_max: usize = "metricsExportBatchMaxDataPoints", POSITIVE, "1000";
    /// With metricsExporterType=LOG: interval between writes to the log, in milliseconds.
    metric_logging_interval_ms: u64 = "metricLoggingExporterIntervalInMills", POSITIVE_LONG, "10000";
    /// Export request latencies.
    enable_remoting_metrics: bool = "enableRemotingMetrics", Kind::Bool, "true";
    /// Export metrics of the store and of delayed and timer messages.
    enable_message_store_metrics: bool = "enableMessageStoreMetrics", Kind::Bool, "true";
    /// Export client connection counts.
    enable_connection_metrics: bool = "enableConnectionMetrics", Kind::Bool, "true";
    /// Export transaction outcomes.
    enable_transaction_metrics: bool = "enableTransactionMetrics", Kind::Bool, "true";
    /// Export the number of topics and groups.
    enable_stats_metrics: bool = "enableStatsMetrics", Kind::Bool, "true";
    /// Export incoming and outgoing message and byte counts.
    enable_request_metrics: bool = "enableRequestMetrics", Kind::Bool, "true";
    /// Export consumer lag and dead letter counts.
    enable_lag_and_dlq_metrics: bool = "enableLagAndDlqMetrics", Kind::Bool, "true";
    /// In lag metrics, count only the messages that match a group's tag filter. Long backlogs are estimated from a
    /// sample.
    estimate_accumulation: bool = "estimateAccumulation", Kind::Bool, "true", updatable;
    /// With estimateAccumulation: maximum number of messages per queue in a sample.
    max_consume_queue_scan: i64 = "maxConsumeQueueScan", I32, "20000", updatable;
    /// With estimateAccumulation: a sample ends once it has more matching messages than this.
    sample_count_threshold: i64 = "sampleCountThreshold", I32, "5000", updatable;
    /// In lag metrics, use the topics and filters in each group's configuration (subscriptionDataSet) instead of those
    /// of its consumers.
    use_static_subscription: bool = "useStaticSubscription", Kind::Bool, "false", updatable;
    /// Export the number of unconsumed messages in lite topics, by parent topic and group.
    lite_lag_count_metrics_enable: bool = "liteLagCountMetricsEnable", Kind::Bool, "false", updatable;
    /// Export the age of the oldest unconsumed message in lite topics, by parent topic and group.
    lite_lag_latency_metrics_enable: bool = "liteLagLatencyMetricsEnable", Kind::Bool, "false", updatable;
    /// Count the deliveries of delay level messages as reads of `SCHEDULE_TOPIC_XXXX` by SCHEDULE_CONSUMER.
    enable_schedule_message_stats: bool = "enableScheduleMessageStats", Kind::Bool, "true", updatable;
    /// Report the statistics item QUEUE_PUT_NUMS for each TOPIC@QUEUE_ID. It is computed from the stored messages on
    /// request. RocketMQ's other items per queue are not kept.
    enable_detail_stat: bool = "enableDetailStat", Kind::Bool, "true", updatable;
    /// Keep read statistics (mqadmin statsAll) for each LMQ and LMQ group. If false, they are summed under the name
    /// %LMQ%.
    enable_lmq_stats: bool = "enableLmqStats", Kind::Bool, "false", updatable;
    /// Delete the statistics (mqadmin statsAll) of a topic or group together with it. Its metric series are always
    /// deleted.
    auto_delete_unused_stats: bool = "autoDeleteUnusedStats", Kind::Bool, "true", updatable;
    /// Minutes without activity after which the statistics of a topic or group are deleted. 0 to 10 mean 30, and a
    /// negative value means 25 hours.
    max_stats_idle_time_minutes: i64 = "maxStatsIdleTimeInMinutes", I32, "-1", updatable;
    /// RingMQ only. Console access on the HTTP port (metricsExporterType=PROM) while authentication is disabled: local
    /// allows only this host, all allows any client, and off disables the console. With authenticationEnabled, local
    /// and all are equivalent.
    console_access: ConsoleAccess = "consoleAccess", Kind::Choice(ConsoleAccess::WORDS), "local", strict;
    /// RingMQ only. Comma-separated host names that browsers may use to reach the console. IP addresses, localhost and
    /// this host's name are always allowed.
    console_names: String = "consoleNames", Kind::Text, "";

    /// RingMQ only. Number of shards of a new store. Each shard has its own commitlog and is served by one core. 0
    /// means one per core, or fewer if memory, disk space or file descriptors are limited, and at most 4 with SYNC_FLUSH
    /// or direct writes. An existing store keeps its shard count.
    shards: u16 = "shards", Kind::Int { min: 0, max: 64 }, "0", important, strict;
    /// RingMQ only. Number of cores (event loop threads) that serve requests. 0 means one per available CPU, but at
    /// most one per 64 MiB of memory and one per 48 file descriptors. With exactly two CPUs it means one, which leaves
    /// a CPU for the kernel, disk I/O and other processes.
    cores: u16 = "cores", Kind::Int { min: 0, max: 1_024 }, "0", important, strict;
    /// RingMQ only. Pin each core to its own CPU.
    pin_cores: bool = "pinCores", Kind::Bool, "false", strict;
    /// RingMQ only. File I/O method. auto uses io_uring if the kernel allows it, and blocking threads otherwise. With
    /// io_uring, startup fails if io_uring is unavailable.
    io_path: IoPathChoice = "ioPath", Kind::Choice(IoPathChoice::WORDS), "auto";
    /// RingMQ only. How the commitlog is written. buffered uses the page cache. direct uses direct I/O and recycles
    /// segments, if the file system supports it. auto means direct with SYNC_FLUSH and buffered otherwise.
    write_path: WritePathChoice = "writePath", Kind::Choice(WritePathChoice::WORDS), "auto";
    /// RingMQ only. Whether io_uring or a thread per core writes the commitlog. auto uses io_uring for buffered writes
    /// and the thread for direct writes. Without io_uring the thread is always used.
    commit_log_writer: LogWriterChoice = "commitLogWriter", Kind::Choice(LogWriterChoice::WORDS), "auto", strict;
    /// RingMQ only. Size of each shard's cache of recent records for pulls, in bytes. 0 means automatic: 32 MiB (less
    /// on a host with little memory) in addition to the page cache. Automatic caches grow into free memory: into up to
    /// a quarter of it to hold the backlog of an active group, or into half with direct writes. They shrink under memory
    /// pressure and when idle.
    tail_cache_bytes: usize = "tailCacheBytes", Kind::Int { min: 0, max: 1_099_511_627_776 }, "0", strict;
    /// RingMQ only. Size of each shard's cache of older records that were read from disk, in bytes. 0 means automatic:
    /// 32 MiB (less on a host with little memory), growing by up to 512 MiB while consumers reread the same records and
    /// memory is free. It does not grow if tailCacheBytes is set.
    cold_cache_bytes: usize = "coldCacheBytes", Kind::Int { min: 0, max: 1_099_511_627_776 }, "0", strict;
    /// RingMQ only. The highest rate at which the broker reads its stored messages in the background to find corruption,
    /// in bytes per second for all shards together. 0 turns this off.
    scrub_bytes_per_second: u64 = "scrubBytesPerSecond", NOT_NEGATIVE, "4194304", strict;

    /// RingMQ only. Turns on tiered storage: s3://BUCKET/PREFIX, https://HOST:PORT/BUCKET/PREFIX or an existing directory.
    /// All brokers of a cluster can have the same value.
    tiered_store_url: Option<String> = "tieredStoreUrl", Kind::Text, "";
    /// org.apache.rocketmq.tieredstore.TieredMessageStore turns on tiered storage, in objectStoreBucket or else
    /// tieredStoreFilePath. Other plugins are not supported.
    message_store_plug_in: Option<String> = "messageStorePlugIn", Kind::Text, "";
    /// With messageStorePlugIn: the directory of tiered storage. It is created if necessary.
    tiered_store_file_path: Option<String> = "tieredStoreFilePath", Kind::Text, "";
    /// With messageStorePlugIn: the bucket of tiered storage.
    object_store_bucket: Option<String> = "objectStoreBucket", Kind::Text, "";
    /// The server for objectStoreBucket or an s3:// URL, such as https://HOST:PORT. The default is Amazon S3.
    object_store_endpoint: Option<String> = "objectStoreEndpoint", Kind::Text, "";
    /// RingMQ only. The region of the bucket. The default is us-east-1.
    object_store_region: Option<String> = "objectStoreRegion", Kind::Text, "";
    /// RingMQ only. Put the bucket into the host name instead of the path.
    object_store_virtual_hosted: bool = "objectStoreVirtualHosted", Kind::Bool, "false", strict;
    /// The access key of the bucket.
    object_store_access_key: Option<String> = "objectStoreAccessKey", Kind::Text, "";
    /// The secret key of the bucket.
    object_store_secret_key: Option<String> = "objectStoreSecretKey", Kind::Text, "";
    /// RingMQ only. keys uses objectStoreAccessKey and objectStoreSecretKey. environment uses the AWS_ variables, or else
    /// the role of the container or the instance.
    object_store_credentials: String = "objectStoreCredentials", Kind::Choice(&["keys", "environment"]), "keys", strict;
    /// RingMQ only. A random text of at least 16 characters that encrypts the users in the bucket. Without it, they are
    /// not uploaded and cannot be restored.
    tiered_store_encryption_key: Option<String> = "tieredStoreEncryptionKey", Kind::Text, "";
    /// When uploaded messages are read from the bucket: if they are not on disk, not in memory, or always. DISABLE pauses
    /// uploads and reads, and the disk keeps the backlog. Without a bucket, it gives up the tiered messages.
    tiered_storage_level: TieredLevel = "tieredStorageLevel", Kind::Choice(TieredLevel::WORDS), "NOT_IN_DISK", strict;
    /// Hours for which the bucket keeps the messages of a topic without reserve.time. 0 deletes them at the next cleanup.
    tiered_store_file_reserved_time_hours: u64 = "tieredStoreFileReservedTime", NOT_NEGATIVE, "72", updatable, strict;
    /// Remove expired messages and deleted topics from the bucket, and merge small objects.
    tiered_store_delete_file_enable: bool = "tieredStoreDeleteFileEnable", Kind::Bool, "true", updatable;
    /// Interval between two cleanups of the bucket, in milliseconds.
    tiered_store_delete_file_interval_ms: u64 = "tieredStoreDeleteFileInterval", POSITIVE_LONG, "3600000", updatable;
    /// The longest time that a message waits for its upload to begin, in milliseconds. It determines the recovery point.
    tiered_store_group_commit_timeout_ms: u64 = "tieredStoreGroupCommitTimeout", POSITIVE, "30000", updatable;
    /// Bytes of a shard's log that are uploaded together, from 4 KiB to 256 MiB. 0 means 64 MiB, or 1/64 of the memory if
    /// that is less.
    tiered_store_group_commit_size: u64 = "tieredStoreGroupCommitSize", NOT_NEGATIVE, "0", updatable;
    /// RingMQ only. Uploads in flight, of all shards together. Each takes about twice tieredStoreGroupCommitSize of memory.
    tiered_store_upload_concurrency: usize = "tieredStoreUploadConcurrency", Kind::Int { min: 1, max: 256 }, "4", strict;
    /// RingMQ only. Above diskSpaceCleanForciblyRatio, delete messages that are not uploaded, instead of refusing sends.
    tiered_store_drop_when_disk_full: bool = "tieredStoreDropWhenDiskFull", Kind::Bool, "false", updatable, strict;
    /// The longest period that a merged object covers, in hours. It is at most a quarter of the retention.
    commit_log_rolling_interval_hours: u64 = "commitLogRollingInterval", NOT_NEGATIVE, "24", updatable;
    /// RingMQ only. Memory for reading from the bucket, including read-ahead. 0 means 256 MiB, or 1/16 of the memory if
    /// that is less.
    tiered_store_cache_bytes: u64 = "tieredStoreCacheBytes", Kind::Int { min: 0, max: 1 << 40 }, "0", updatable, strict;
    /// Read tiered messages ahead of their consumer.
    read_ahead_cache_enable: bool = "readAheadCacheEnable", Kind::Bool, "true", updatable;
    /// Bytes of one queue that are read ahead at most.
    read_ahead_message_size_threshold: usize = "readAheadMessageSizeThreshold", NOT_NEGATIVE, "16777216", updatable;
    /// Time after which unused tiered messages leave the cache, in milliseconds.
    read_ahead_cache_expire_duration_ms: u64 = "readAheadCacheExpireDuration", POSITIVE_LONG, "15000", updatable;
}

macro_rules! words {
    ($( #[doc = $doc:literal] )+ $type:ident { $( #[doc = $case_doc:literal] $case:ident = $word:literal $(| $other:literal)* ),+ $(,)? }) => {
        $( #[doc = $doc] )+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $type {
            $( #[doc = $case_doc] $case, )+
        }

        impl $type {
            /// The accepted spellings in the configuration file.
            pub const WORDS: &[&str] = &[$( $word $(, $other)* ),+];
        }

        impl super::from_text::FromText for $type {
            fn from_text(text: &str) -> Option<$type> {
                match text {
                    $( $word $(| $other)* => Some($type::$case), )+
                    _ => None,
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $( $type::$case => $word, )+
                })
            }
        }
    };
}

words! {
    /// The broker's role in its replica group.
    BrokerRole {
        /// A master that does not wait for slaves.
        AsyncMaster = "ASYNC_MASTER",
        /// A master that waits for slaves, as inSyncReplicas specifies.
        SyncMaster = "SYNC_MASTER",
        /// Replicates a master.
        Slave = "SLAVE",
    }
}

words! {
    /// When a send is acknowledged.
    FlushDiskType {
        /// Once the message is written.
        AsyncFlush = "ASYNC_FLUSH",
        /// Once the message is durable.
        SyncFlush = "SYNC_FLUSH",
    }
}

words! {
    /// Whether the commitlog uses buffered or direct I/O.
    WritePathChoice {
        /// Direct with SYNC_FLUSH, buffered otherwise.
        Auto = "auto",
        /// Through the page cache.
        Buffered = "buffered",
        /// Bypassing the page cache.
        Direct = "direct",
    }
}

words! {
    /// The mechanism that writes the commitlog.
    LogWriterChoice {
        /// The faster one for the write path.
        Auto = "auto",
        /// The core's io_uring.
        Ring = "io_uring",
        /// The core's flusher thread.
        Thread = "thread",
    }
}

words! {
    /// How metrics are exported.
    ExporterType {
        /// Metrics are not exported.
        Disable = "DISABLE" | "0",
        /// Pushed to an OpenTelemetry collector.
        OtlpGrpc = "OTLP_GRPC" | "1",
        /// Served on an HTTP port that Prometheus scrapes.
        Prom = "PROM" | "2",
        /// Written to the log.
        Log = "LOG" | "3",
    }
}

words! {
    /// The clients that can use the console while authentication is disabled.
    ConsoleAccess {
        /// Clients on this host.
        Local = "local",
        /// Any client that can reach the port.
        All = "all",
        /// The console is disabled.
        Off = "off",
    }
}

words! {
    /// The file I/O method.
    IoPathChoice {
        /// io_uring if the kernel allows it, blocking threads otherwise.
        Auto = "auto",
        /// io_uring. Startup fails if it is unavailable.
        Ring = "io_uring",
        /// Blocking threads.
        Blocking = "blocking",
    }
}

words! {
    /// When messages are read from tiered storage.
    TieredLevel {
        /// Never, and nothing is uploaded.
        Disable = "DISABLE" | "0",
        /// If the local log does not have them.
        NotInDisk = "NOT_IN_DISK" | "1",
        /// If they are not in memory.
        NotInMemory = "NOT_IN_MEM" | "2",
        /// Once they are uploaded.
        Force = "FORCE" | "3",
    }
}
