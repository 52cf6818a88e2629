//! The keys that do something, each with the field of [`BrokerConfig`] that holds its value: one list for both.

use crate::from_text::FromText;
use remoting::config_table::{Key, Kind, Settings};
use std::net::IpAddr;
use std::path::PathBuf;

macro_rules! used_keys {
    ($( $( #[doc = $help:literal] )+ $field:ident: $type:ty = $name:literal, $kind:expr, $default:literal $(, $mark:ident)*; )*) => {
        /// Every key that does something.
        pub(super) const USED: &[Key] = &[$(
            Key::used($name, $kind, $default, concat!($( $help ),+)) $( .$mark() )*,
        )*];

        /// The key and the field of each.
        #[cfg(test)]
        pub(super) const FIELDS: &[(&str, &str)] = &[$( ($name, stringify!($field)) ),*];

        /// What a broker runs with: one typed field for each key of [`USED`], and the texts of all keys.
        ///
        /// Times and sizes have their unit in the name; sizes are bytes. The doc of a field is the help of its key.
        #[derive(Clone)]
        pub struct BrokerConfig {
            $( $( #[doc = $help] )+ pub $field: $type, )*
            /// What brokerIP1 stands for, if it is a name: stored records and message ids hold addresses.
            pub named_ip: Option<IpAddr>,
            /// The text of every key, and where it came from.
            pub settings: Settings,
            /// Shared by all versions of one running broker's configuration.
            pub(super) history: std::sync::Arc<crate::history::History>,
        }

        impl BrokerConfig {
            /// Reads the fields; the key whose text is not what its field holds, if there is one.
            pub(super) fn from_settings(settings: Settings) -> Result<BrokerConfig, &'static str> {
                Ok(BrokerConfig {
                    $( $field: FromText::from_text(settings.text($name)).ok_or($name)?, )*
                    named_ip: None,
                    history: std::sync::Arc::default(),
                    settings,
                })
            }
        }
    };
}

const PORT: Kind = Kind::Int { min: 1, max: 65_535 };
/// 0 stands for "derived from listenPort".
const PORT_OR_ZERO: Kind = Kind::Int { min: 0, max: 65_535 };
const PERCENT: Kind = Kind::Int { min: 1, max: 100 };
const POSITIVE: Kind = Kind::Int { min: 1, max: I32_MAX };
const NOT_NEGATIVE: Kind = Kind::Int { min: 0, max: I32_MAX };
const I32_MAX: i64 = 2_147_483_647;

used_keys! {
    /// Name of the cluster that this broker belongs to. A topic of this name is made when clusterTopicEnable is true.
    broker_cluster_name: String = "brokerClusterName", Kind::Text, "DefaultCluster", important;
    /// Name of the replica group. Routes, message queues and orderly locks are by this name, so it must stay the same for the life of a store.
    broker_name: String = "brokerName", Kind::Text, "", important;
    /// 0 for a master, 1 or more for its slaves, each another number.
    broker_id: i64 = "brokerId", Kind::Int { min: -1, max: i64::MAX }, "0", important;
    /// The name servers. Registration goes to all of them. Also -n and the environment's NAMESRV_ADDR.
    namesrv_addr: Option<String> = "namesrvAddr", Kind::Addresses, "", important, updatable;
    /// The port that clients connect to. The port two below is served as well: clients with the VIP channel on send there.
    listen_port: u16 = "listenPort", PORT, "10911", important;
    /// The port by which slaves copy this broker; 0 stands for listenPort + 1.
    ha_listen_port: u16 = "haListenPort", PORT_OR_ZERO, "0";
    /// The address that the broker listens on. 0.0.0.0 and :: accept IPv4 and IPv6.
    bind_address: String = "bindAddress", Kind::Text, "0.0.0.0";
    /// The address that routes and message ids name: clients must be able to reach this broker by it.
    broker_ip1: String = "brokerIP1", Kind::Text, "", important;
    /// The address that is told to slaves.
    broker_ip2: String = "brokerIP2", Kind::Text, "", important;
    /// 2 write, 4 read, 6 both: what all queues of this broker allow at most.
    broker_permission: u32 = "brokerPermission", Kind::Int { min: 0, max: 7 }, "6", important, updatable;
    /// The file that updates are written back to: the one given by -c.
    broker_config_path: Option<PathBuf> = "brokerConfigPath", Kind::Path, "";
    /// Keys, separated by ;, that a remote update may not change, beside those that need a restart.
    config_black_list: String = "configBlackList", Kind::Text, "configBlackList;brokerConfigPath";

    /// Serves only requests that are signed with the name and password of a user.
    authentication_enabled: bool = "authenticationEnabled", Kind::Bool, "false", important;
    /// Users need a right to what they ask for; super users have all. Needs authenticationEnabled.
    authorization_enabled: bool = "authorizationEnabled", Kind::Bool, "false", important;
    /// The first operator, {"username":"NAME","password":"PASSWORD"}: a super user that is there until `mqadmin updateUser` says otherwise.
    init_authentication_user: Option<String> = "initAuthenticationUser", Kind::Text, "", secret;
    /// Who this broker is to name servers and other brokers, {"accessKey":"NAME","secretKey":"PASSWORD"}; not set, it is initAuthenticationUser.
    inner_client_authentication_credentials: Option<String> = "innerClientAuthenticationCredentials", Kind::Text, "", secret;
    /// Codes of requests, separated by commas, that need no signature where they need no right either.
    authentication_whitelist: String = "authenticationWhitelist", Kind::Text, "";
    /// Codes of requests, separated by commas, that need no right.
    authorization_whitelist: String = "authorizationWhitelist", Kind::Text, "";
    /// Takes the users of plain_acl.yml over that are not there yet.
    migrate_auth_from_v1_enabled: bool = "migrateAuthFromV1Enabled", Kind::Bool, "false";
    /// Users and rights are those of RocketMQ 4: conf/plain_acl.yml and conf/acl/*.yml, read again when they change.
    acl_enable: bool = "aclEnable", Kind::Bool, "false", important;
    /// Whether clients may speak TLS: disabled, permissive (both), enforcing (TLS alone). It holds for every port.
    tls_server_mode: String = "tls.server.mode", Kind::Choice(&["disabled", "permissive", "enforcing"]), "permissive", important;
    /// Certificates and keys, as RocketMQ's tls.properties has them; read again when they change.
    tls_config_file: PathBuf = "tls.config.file", Kind::Path, "/etc/rocketmq/tls.properties";
    /// Speaks TLS to name servers and other brokers.
    use_tls: bool = "useTLS", Kind::Bool, "false";
    /// Its folder conf has the files of aclEnable; not set, they lie beside the file of -c.
    rocketmq_home: Option<PathBuf> = "rocketmqHome", Kind::Path, "", important;

    /// Queues of a topic that is made by its first send, at most; the producer may ask for fewer.
    default_topic_queue_nums: u32 = "defaultTopicQueueNums", Kind::Int { min: 1, max: 65_536 }, "8", updatable;
    /// Makes a topic at its first send.
    auto_create_topic_enable: bool = "autoCreateTopicEnable", Kind::Bool, "true", important, updatable;
    /// Makes a topic named after the cluster.
    cluster_topic_enable: bool = "clusterTopicEnable", Kind::Bool, "true";
    /// Makes a topic named after the broker.
    broker_topic_enable: bool = "brokerTopicEnable", Kind::Bool, "true";
    /// Makes a consumer group's settings when it is first used.
    auto_create_subscription_group: bool = "autoCreateSubscriptionGroup", Kind::Bool, "true", important, updatable;
    /// Makes the consumer groups that RocketMQ's own tools use, when they are first used, even if autoCreateSubscriptionGroup is false.
    enable_create_sys_group: bool = "enableCreateSysGroup", Kind::Bool, "true", updatable;
    /// Keeps updateTopic from changing system topics.
    validate_system_topic_when_update_topic: bool = "validateSystemTopicWhenUpdateTopic", Kind::Bool, "true", updatable;
    /// Allows topics of message.type=MIXED.
    enable_mixed_message_type: bool = "enableMixedMessageType", Kind::Bool, "false", updatable;
    /// Makes the topic that clients write message traces to.
    trace_topic_enable: bool = "traceTopicEnable", Kind::Bool, "false";
    /// Name of the topic that clients write message traces to.
    msg_trace_topic_name: String = "msgTraceTopicName", Kind::Text, "RMQ_SYS_TRACE_TOPIC";
    /// Answered to clients as TRACE_ON: whether they should write traces.
    trace_on: bool = "traceOn", Kind::Bool, "true", updatable;
    /// Answered to clients as MSG_REGION.
    region_id: String = "regionId", Kind::Text, "DefaultRegion", updatable;
    /// Topics of one page when a tool asks for all topics or consumer groups page by page.
    split_metadata_size: u32 = "splitMetadataSize", POSITIVE, "2000", updatable;
    /// Answers requests for all topics or consumer groups page by page, when asked to.
    enable_split_metadata: bool = "enableSplitMetadata", Kind::Bool, "true", updatable;

    /// The greatest body of a message, in bytes.
    max_message_size: u32 = "maxMessageSize", POSITIVE, "4194304", important, updatable;
    /// Sends are refused until this time, in milliseconds since 1970.
    start_accept_send_request_time_stamp: i64 = "startAcceptSendRequestTimeStamp", Kind::Int { min: 0, max: i64::MAX }, "0", updatable;
    /// How long each of the delay levels 1, 2, 3... waits.
    message_delay_level: String = "messageDelayLevel", Kind::Text, "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h", important;
    /// Takes messages that say themselves when they are to be delivered (TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS).
    timer_wheel_enable: bool = "timerWheelEnable", Kind::Bool, "true", updatable;
    /// The longest that such a message may wait, in seconds. It may be years: what waits is kept, whatever fileReservedTime says.
    timer_max_delay_seconds: i64 = "timerMaxDelaySec", POSITIVE, "259200", important, updatable;
    /// Lets producers call back a message that still waits, by the handle that its send was answered with.
    recall_message_enable: bool = "recallMessageEnable", Kind::Bool, "false", updatable;
    /// They may do so while brokerPermission allows no sends, too.
    allow_recall_when_broker_not_writeable: bool = "allowRecallWhenBrokerNotWriteable", Kind::Bool, "true", updatable;
    /// Refuses half messages: this broker takes no transactions.
    reject_transaction_message: bool = "rejectTransactionMessage", Kind::Bool, "false", important, updatable;
    /// A producer that has neither committed nor rolled back is asked after so long. A message may ask for another time (CHECK_IMMUNITY_TIME_IN_SECONDS).
    transaction_timeout_ms: i64 = "transactionTimeOut", POSITIVE, "6000", updatable;
    /// How long after that it is asked again.
    transaction_check_interval_ms: i64 = "transactionCheckInterval", POSITIVE, "30000", updatable;
    /// How often it is asked before the message is moved to TRANS_CHECK_MAX_TIME_TOPIC. Counted are questions that a producer could hear since the broker started.
    transaction_check_max: u32 = "transactionCheckMax", POSITIVE, "15", updatable;

    /// How a consumer group gets the messages of a topic if it leaves that to the broker and nobody has set it (mqadmin setConsumeMode).
    default_message_request_mode: String = "defaultMessageRequestMode", Kind::Choice(&["PULL", "POP"]), "PULL", updatable;
    /// Other members that share the queues of each member of a group that pops; 0 and less: all share all.
    default_pop_share_queue_num: i64 = "defaultPopShareQueueNum", Kind::Int { min: -I32_MAX, max: I32_MAX }, "-1", updatable;
    /// Pops of one consumer group in one topic that wait for messages, at most; one more is answered POLLING_FULL.
    pop_polling_size: u32 = "popPollingSize", NOT_NEGATIVE, "1024", updatable;
    /// Pops that wait for messages on one core, at most.
    max_pop_polling_size: u64 = "maxPopPollingSize", Kind::Int { min: 0, max: i64::MAX }, "100000", updatable;
    /// Gives a consumer group no new messages of a queue of which it has popInflightMessageThreshold in hand.
    enable_pop_message_threshold: bool = "enablePopMessageThreshold", Kind::Bool, "false", updatable;
    /// Messages of a queue that pop consumers of one group may have in hand, with enablePopMessageThreshold.
    pop_inflight_message_threshold: u64 = "popInflightMessageThreshold", Kind::Int { min: 0, max: i64::MAX }, "10000", updatable;
    /// Of 100 pops, so many begin with the retry topics of pop consumption that an Apache broker has left behind.
    pop_from_retry_probability: u32 = "popFromRetryProbability", NOT_NEGATIVE, "20", updatable;

    /// Of a topic with message.type=PRIORITY pop consumers get the highest queue first; false: the lowest.
    priority_order_asc: bool = "priorityOrderAsc", Kind::Bool, "true", updatable;

    /// With enableMultiDispatch: light message queues (%LMQ%...) are there as soon as a message or a consumer names them.
    enable_lmq: bool = "enableLmq", Kind::Bool, "false", updatable;
    /// With enableLmq: a message goes to the light queues in its property INNER_MULTI_DISPATCH, too.
    enable_multi_dispatch: bool = "enableMultiDispatch", Kind::Bool, "false", updatable;

    /// Keeps the replies to `producer.request()` in the cluster's reply topic, beside handing them to who asked.
    store_reply_message_enable: bool = "storeReplyMessageEnable", Kind::Bool, "true", updatable;

    /// Holds a pull that finds nothing until a message comes or the consumer's time is over.
    long_polling_enable: bool = "longPollingEnable", Kind::Bool, "true", updatable;
    /// How long such a pull is held when longPollingEnable is false.
    short_polling_time_ms: u64 = "shortPollingTimeMills", NOT_NEGATIVE, "1000", updatable;
    /// Refuses messages for a light queue that is not there yet, lite topics too, when there are maxLmqConsumeQueueNum: the answer is LMQ_QUOTA_EXCEEDED.
    enable_lmq_quota: bool = "enableLmqQuota", Kind::Bool, "false", updatable;
    /// Light queues that there may be, with enableLmqQuota.
    max_lmq_consume_queue_num: u64 = "maxLmqConsumeQueueNum", NOT_NEGATIVE, "20000", updatable;
    /// Lite topics of one parent that all clients together may have subscribed to; one more is answered LITE_SUBSCRIPTION_QUOTA_EXCEEDED.
    max_lite_subscription_count: u64 = "maxLiteSubscriptionCount", NOT_NEGATIVE, "100000", updatable;
    /// A client that has not told for so long which lite topics it has loses them.
    lite_subscription_check_timeout_ms: u64 = "liteSubscriptionCheckTimeoutMills", POSITIVE, "180000", updatable;
    /// How often lite topics are looked for whose time is over (attribute lite.topic.expiration of their parent).
    lite_ttl_check_interval_ms: u64 = "liteTtlCheckInterval", POSITIVE, "120000", updatable;
    /// No lite topic is deleted sooner than so long after its last message, nor so soon after a start.
    min_lite_ttl_ms: u64 = "minLiteTTl", NOT_NEGATIVE, "900000", updatable;
    /// Serves pulls with the code that lite pull consumers use.
    lite_pull_message_enable: bool = "litePullMessageEnable", Kind::Bool, "true", updatable;
    /// Lets consumers choose messages by SQL92 expressions over their properties (`MessageSelector.bySql`).
    enable_property_filter: bool = "enablePropertyFilter", Kind::Bool, "false", important, updatable;
    /// Applies SQL92 filters to messages that are tried again as well: one that a changed filter no longer wants is dropped.
    filter_support_retry: bool = "filterSupportRetry", Kind::Bool, "false", updatable;
    /// Ignores consumers that choose their queues themselves (heartbeats of type CONSUME_ACTIVELY).
    reject_pull_consumer_enable: bool = "rejectPullConsumerEnable", Kind::Bool, "false", updatable;
    /// Bytes of one pull reply from memory, at most; the first message always goes.
    max_transfer_bytes_on_message_in_memory: u32 = "maxTransferBytesOnMessageInMemory", POSITIVE, "1048576", updatable;
    /// Messages of one pull reply from memory, at most.
    max_transfer_count_on_message_in_memory: u32 = "maxTransferCountOnMessageInMemory", POSITIVE, "1024", updatable;
    /// Bytes of one pull reply from disk, at most; the first message always goes.
    max_transfer_bytes_on_message_in_disk: u32 = "maxTransferBytesOnMessageInDisk", POSITIVE, "1048576", updatable;
    /// Messages of one pull reply from disk, at most.
    max_transfer_count_on_message_in_disk: u32 = "maxTransferCountOnMessageInDisk", POSITIVE, "1024", updatable;
    /// Messages within the newest part of the log, this percentage of the machine's memory in size, count as in memory.
    access_message_in_memory_max_ratio: u32 = "accessMessageInMemoryMaxRatio", PERCENT, "40";
    /// Consumer groups read no more than cgColdReadThreshold of what is not in memory any more. Those with a limit of their own (mqadmin updateColdDataFlowCtrGroupConfig) keep it in any case.
    cold_data_flow_control_enable: bool = "coldDataFlowControlEnable", Kind::Bool, "false", updatable;
    /// Bytes that a consumer group reads in five seconds of what is not in memory any more, with coldDataFlowControlEnable.
    cg_cold_read_threshold: i64 = "cgColdReadThreshold", Kind::Int { min: 1, max: i64::MAX }, "3145728", updatable;
    /// Tells the members of a consumer group at once when one comes or goes.
    notify_consumer_ids_changed_enable: bool = "notifyConsumerIdsChangedEnable", Kind::Bool, "true", updatable;
    /// A client that sends no heartbeat for so long is forgotten.
    channel_expired_timeout_ms: u64 = "channelExpiredTimeout", POSITIVE, "120000", updatable;
    /// Remembers which producers are connected; transactions and producerConnection need it.
    enable_register_producer: bool = "enableRegisterProducer", Kind::Bool, "true", updatable;

    /// How often this broker registers with the name servers; values outside 10000 to 60000 count as the nearer of these.
    register_name_server_period_ms: u64 = "registerNameServerPeriod", POSITIVE, "30000", updatable;
    /// How long one registration may take.
    register_broker_timeout_ms: u64 = "registerBrokerTimeoutMills", POSITIVE, "24000", updatable;
    /// Deflates the body of registrations.
    compressed_register: bool = "compressedRegister", Kind::Bool, "false", updatable;
    /// How often a name server is tried again that could not be reached or has lost the connection.
    broker_heartbeat_interval_ms: u64 = "brokerHeartbeatInterval", POSITIVE, "1000", updatable;
    /// Registered with the name servers: they drop this broker after so long without a sign of life, but not before four of its registrations are due.
    broker_not_active_timeout_ms: u64 = "brokerNotActiveTimeoutMillis", POSITIVE, "10000", updatable;
    /// A connection on which nothing came and nothing went for so many seconds is closed.
    server_channel_max_idle_time_seconds: u64 = "serverChannelMaxIdleTimeSeconds", POSITIVE, "120";

    /// The data directory: everything lies below it, but for a commitlog that storePathCommitLog puts elsewhere. One broker each.
    store_path_root_dir: PathBuf = "storePathRootDir", Kind::Path, "", important;
    /// Where the commitlog lies, when it is to lie on another disk. One directory.
    store_path_commit_log: Option<PathBuf> = "storePathCommitLog", Kind::Path, "", important;
    /// ASYNC_MASTER, SYNC_MASTER for one whose answers to sends wait for a slave (see inSyncReplicas), or SLAVE for a broker that copies the master of its brokerName.
    broker_role: BrokerRole = "brokerRole", Kind::Choice(BrokerRole::WORDS), "ASYNC_MASTER", important;
    /// A consumer that is further behind than accessMessageInMemoryMaxRatio is sent to the slave that its group names (whichBrokerWhenConsumeSlowly), so that it does not drive new messages out of the master's memory. A slave serves pulls in any case.
    slave_read_enable: bool = "slaveReadEnable", Kind::Bool, "false", updatable;
    /// While the master is away its slave with the lowest brokerId is shown to clients in its place, without the permission to write: they read there, keep their offsets there and lock queues there. Set it on master and slaves, and supportActingMaster on the name servers.
    enable_slave_acting_master: bool = "enableSlaveActingMaster", Kind::Bool, "false";
    /// A slave's master, host:port of its HA port. Empty: the name servers are asked.
    ha_master_address: Option<String> = "haMasterAddress", Kind::Text, "";
    /// Live migration from an Apache master: the losses to accept, separated by commas, as the refusal names them (such as in-flight-pops).
    migration_accept_loss: Option<String> = "migrationAcceptLoss", Kind::Text, "";
    /// Copies that a message must have before SEND_OK, this broker's own included. With SYNC_MASTER, 0 stands for 2; RocketMQ's default, 1, waits for no slave whatever the role. With controllers it is a minimum like minInSyncReplicas, unless allAckInSyncStateSet is true.
    in_sync_replicas: usize = "inSyncReplicas", Kind::Int { min: 0, max: 64 }, "0", important, updatable;
    /// With controllers or SYNC_MASTER: nothing is acknowledged with fewer copies than this, the master's included. With controllers, sends are refused while the SyncStateSet is smaller; a DLedger group needs at least a majority of dLegerPeers.
    min_in_sync_replicas: usize = "minInSyncReplicas", Kind::Int { min: 1, max: 64 }, "1", updatable;
    /// With SYNC_MASTER and enableSlaveActingMaster: fewer copies than inSyncReplicas do while slaves are behind, but minInSyncReplicas.
    enable_auto_in_sync_replicas: bool = "enableAutoInSyncReplicas", Kind::Bool, "false", updatable;
    /// A slave that is so many bytes behind does not keep up: minInSyncReplicas does not count it, and `mqadmin haStatus` shows it.
    ha_max_gap_not_in_sync: u64 = "haMaxGapNotInSync", POSITIVE, "268435456", updatable;
    /// With SYNC_MASTER: a message that too few slaves have after five sixths of this is answered FLUSH_SLAVE_TIMEOUT, so that a client with the same time-out hears it; SLAVE_NOT_AVAILABLE at once if no slave is connected. It stays stored, and slaves get it.
    slave_timeout_ms: u64 = "slaveTimeout", POSITIVE, "3000", updatable;
    /// With controllers: a send always waits for the whole SyncStateSet. If true, inSyncReplicas is ignored.
    all_ack_in_sync_state_set: bool = "allAckInSyncStateSet", Kind::Bool, "false", updatable;
    /// With controllers: this broker replicates, but never joins the SyncStateSet, is never waited for and is never elected.
    async_learner: bool = "asyncLearner", Kind::Bool, "false";
    /// Controllers say who is master of this brokerName, and elect another one when it dies. A send is answered SEND_OK when all brokers have it that may be elected. See docs/operating/deployment.md.
    enable_controller_mode: bool = "enableControllerMode", Kind::Bool, "false", important;
    /// The controllers, all of them: host:port as controllerDLegerPeers names them.
    controller_addr: Option<String> = "controllerAddr", Kind::Addresses, "", important;
    /// The brokers of dLegerPeers elect a master among themselves, without controllers beside them: each one is a controller too. It stands for enableControllerMode, with their addresses as controllerAddr. Three go on when one is lost.
    enable_dledger_commit_log: bool = "enableDLegerCommitLog", Kind::Bool, "false", important;
    /// With enableDLegerCommitLog: name of the group.
    dledger_group: String = "dLegerGroup", Kind::Text, "";
    /// With enableDLegerCommitLog: its brokers, the same text for each: n0-HOST:PORT, separated by ; . The ports are their controllers'.
    dledger_peers: String = "dLegerPeers", Kind::Text, "", important;
    /// With enableDLegerCommitLog: which of them this one is: n0, for one.
    dledger_self_id: String = "dLegerSelfId", Kind::Text, "", important;
    /// Whether the brokers must sign their requests to the port of dLegerPeers when authentication is enabled. With auto they must, unless an older release created the store.
    controller_peer_authentication: String = "controllerPeerAuthentication", Kind::Choice(controller::PeerAuthentication::NAMES), "auto";
    /// With enableControllerMode: after such a silence another master is elected. One whose process ends is missed at once.
    controller_heartbeat_timeout_ms: u64 = "controllerHeartBeatTimeoutMills", Kind::Int { min: 1_000, max: 600_000 }, "1000";
    /// With enableControllerMode: of brokers whose logs are equally long the one with the lowest number is elected.
    broker_election_priority: i32 = "brokerElectionPriority", NOT_NEGATIVE, "2147483647";
    /// SYNC_FLUSH answers a send when the message is durable; ASYNC_FLUSH when the end of the process can no longer lose it, a crash of the machine still can.
    flush_disk_type: FlushDiskType = "flushDiskType", Kind::Choice(FlushDiskType::WORDS), "ASYNC_FLUSH", important;
    /// With ASYNC_FLUSH: how often what is written is made durable in the background; and how far, in the disk's time, producers that stay faster than it may be ahead.
    flush_interval_commit_log_ms: u64 = "flushIntervalCommitLog", POSITIVE, "500", important;
    /// With SYNC_FLUSH: a send that is not durable after so long is answered FLUSH_DISK_TIMEOUT.
    sync_flush_timeout_ms: u64 = "syncFlushTimeout", POSITIVE, "5000", updatable;
    /// Size of a segment of a new store's commitlog, in bytes. If it is not set, a small volume gets smaller segments, down to 32 MiB. A store keeps the size it was made with.
    mapped_file_size_commit_log: u64 = "mappedFileSizeCommitLog", Kind::Int { min: 1_048_576, max: I32_MAX }, "1073741824";
    /// Hours for which messages are kept.
    file_reserved_time_hours: u64 = "fileReservedTime", POSITIVE, "72", important, updatable;
    /// Hours of the day, separated by ;, at which segments past fileReservedTime are deleted.
    delete_when: String = "deleteWhen", Kind::Text, "04", important, updatable;
    /// From this percentage of the disk on, segments past fileReservedTime are deleted at any hour.
    disk_max_used_space_ratio: u32 = "diskMaxUsedSpaceRatio", PERCENT, "75", updatable;
    /// From this percentage of the disk on, the oldest segments are deleted whatever their age, if cleanFileForciblyEnable.
    disk_space_clean_forcibly_ratio: u32 = "diskSpaceCleanForciblyRatio", PERCENT, "85", updatable;
    /// From this percentage of the disk on, sends are refused until there is room again.
    disk_space_warning_level_ratio: u32 = "diskSpaceWarningLevelRatio", PERCENT, "90", updatable;
    /// Allows diskSpaceCleanForciblyRatio to delete segments that are not past fileReservedTime.
    clean_file_forcibly_enable: bool = "cleanFileForciblyEnable", Kind::Bool, "true", updatable;
    /// How often the disk and the age of segments are looked at.
    clean_resource_interval_ms: u64 = "cleanResourceInterval", POSITIVE, "10000", updatable;
    /// Segments deleted in one round, at most.
    delete_file_batch_max: u32 = "deleteFileBatchMax", POSITIVE, "10", updatable;
    /// Keeps an index from message keys and unique ids to messages, for queryMsgByKey and queryMsgByUniqueKey.
    message_index_enable: bool = "messageIndexEnable", Kind::Bool, "true";
    /// Messages of one query by key, at most.
    max_msgs_num_batch: u32 = "maxMsgsNumBatch", POSITIVE, "64", updatable;
    /// Messages of one query by unique id, at most.
    default_query_max_num: u32 = "defaultQueryMaxNum", POSITIVE, "32", updatable;

    /// PROM opens a port for Prometheus, health checks and the console (docs/reference/metrics.md, docs/operating/console.md); OTLP_GRPC sends the metrics to an OpenTelemetry collector; LOG writes them into the log; DISABLE does none of it.
    metrics_exporter_type: ExporterType = "metricsExporterType", Kind::Choice(ExporterType::WORDS), "DISABLE", important;
    /// The port of metricsExporterType=PROM.
    metrics_prom_exporter_port: u16 = "metricsPromExporterPort", PORT, "5557";
    /// The address that it is opened on; not set, that is brokerIP1, or bindAddress if brokerIP1 is no address of this machine.
    metrics_prom_exporter_host: Option<String> = "metricsPromExporterHost", Kind::Text, "";
    /// /metrics needs the name and password (HTTP Basic) of a user with Get on the cluster.
    metrics_authentication_enabled: bool = "metricsAuthenticationEnabled", Kind::Bool, "false";
    /// Labels that every metric gets: name:value, several parted by commas.
    metrics_label: String = "metricsLabel", Kind::Text, "";
    /// Series that one metric may have; what comes beyond them is added up in one with the label otel_metric_overflow.
    metrics_cardinality_max: usize = "metricsOtelCardinalityLimit", POSITIVE, "50000";
    /// The collector of metricsExporterType=OTLP_GRPC, http://HOST:4317; without http:// it is spoken to by TLS.
    metrics_grpc_exporter_target: Option<String> = "metricsGrpcExporterTarget", Kind::Text, "";
    /// Header lines that go with each request to it: name:value, several parted by commas.
    metrics_grpc_exporter_header: String = "metricsGrpcExporterHeader", Kind::Text, "", secret;
    /// How long a collector has for an answer.
    metric_grpc_timeout_ms: u64 = "metricGrpcExporterTimeOutInMills", POSITIVE, "3000";
    /// How often metrics are sent to it.
    metric_grpc_interval_ms: u64 = "metricGrpcExporterIntervalInMills", POSITIVE, "60000";
    /// Series that one request to it has at most.
    metrics_batch_max: usize = "metricsExportBatchMaxDataPoints", POSITIVE, "1000";
    /// With metricsExporterType=LOG: how often they are written.
    metric_logging_interval_ms: u64 = "metricLoggingExporterIntervalInMills", POSITIVE, "10000";
    /// Exports how long answers took.
    enable_remoting_metrics: bool = "enableRemotingMetrics", Kind::Bool, "true";
    /// Exports figures of the store, and of messages that wait for their time.
    enable_message_store_metrics: bool = "enableMessageStoreMetrics", Kind::Bool, "true";
    /// Exports how many clients are connected.
    enable_connection_metrics: bool = "enableConnectionMetrics", Kind::Bool, "true";
    /// Exports how transactions ended.
    enable_transaction_metrics: bool = "enableTransactionMetrics", Kind::Bool, "true";
    /// Exports how many topics and groups there are.
    enable_stats_metrics: bool = "enableStatsMetrics", Kind::Bool, "true";
    /// Exports messages and bytes in and out.
    enable_request_metrics: bool = "enableRequestMetrics", Kind::Bool, "true";
    /// Exports how far consumer groups are behind, and their dead letters.
    enable_lag_and_dlq_metrics: bool = "enableLagAndDlqMetrics", Kind::Bool, "true";
    /// RingMQ's own. Who may use the console on the port of metricsExporterType=PROM while nobody has to sign in: local, people at this machine; all, whoever reaches the port; off, nobody. Where users sign in (authenticationEnabled), local and all are the same.
    console_access: ConsoleAccess = "consoleAccess", Kind::Choice(ConsoleAccess::WORDS), "local";
    /// RingMQ's own. Names that browsers may reach the console by, parted by commas; addresses, localhost and this machine's own name need not be among them.
    console_names: String = "consoleNames", Kind::Text, "";

    /// RingMQ's own. Shards of a new store: each has a commitlog and belongs to one core. 0 stands for one per core, or fewer if memory, disk or file descriptors are short. A store keeps the number it was made with.
    shards: u16 = "shards", Kind::Int { min: 0, max: 64 }, "0", important;
    /// RingMQ's own. Cores that serve requests. 0 stands for all CPUs that the process may use, but of two it leaves one to the kernel, the disk and other processes. It also stands for at most one per 64 MiB of memory and per 48 file descriptors.
    cores: u16 = "cores", Kind::Int { min: 0, max: 1_024 }, "0", important;
    /// RingMQ's own. Keeps each core on a CPU of its own.
    pin_cores: bool = "pinCores", Kind::Bool, "false";
    /// RingMQ's own. How files are reached: auto takes io_uring where the kernel allows it and blocking threads elsewhere; io_uring stops the start when it is refused.
    io_path: IoPathChoice = "ioPath", Kind::Choice(IoPathChoice::WORDS), "auto";
    /// RingMQ's own. How the commitlog reaches the disk: buffered goes through the page cache, direct past it into segments that are used again, where the file system can; auto is direct with SYNC_FLUSH, else buffered.
    write_path: WritePathChoice = "writePath", Kind::Choice(WritePathChoice::WORDS), "auto";
    /// RingMQ's own. What performs writes to the commitlog: io_uring, or a thread per core. auto uses io_uring for buffered writes and the thread for direct ones. Without io_uring the thread is always used.
    commit_log_writer: LogWriterChoice = "commitLogWriter", Kind::Choice(LogWriterChoice::WORDS), "auto";
    /// RingMQ's own. Bytes of each shard's newest records that are kept in memory for pulls. 0 stands for as many as memory is free for: the page cache holds them beside 32 MiB here (less if memory is short), and where the log is written past it, they take up to half of what the machine or the container has free, and give back what others need, and all of it at rest.
    tail_cache_bytes: usize = "tailCacheBytes", Kind::Int { min: 0, max: 1_099_511_627_776 }, "0";
    /// RingMQ's own. Bytes of each shard's older records that are kept in memory after they were read. 0 stands for 32 MiB (less if memory is short), and for up to 512 MiB more while consumers want the same records again and memory is free; they do not grow where tailCacheBytes is set.
    cold_cache_bytes: usize = "coldCacheBytes", Kind::Int { min: 0, max: 1_099_511_627_776 }, "0";
}

macro_rules! words {
    ($( #[doc = $doc:literal] )+ $type:ident { $( #[doc = $case_doc:literal] $case:ident = $word:literal $(| $other:literal)* ),+ $(,)? }) => {
        $( #[doc = $doc] )+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $type {
            $( #[doc = $case_doc] $case, )+
        }

        impl $type {
            /// How the file spells the cases.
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
    /// What this broker is in its replica group.
    BrokerRole {
        /// Master; slaves copy behind.
        AsyncMaster = "ASYNC_MASTER",
        /// Master; waits for slaves, if inSyncReplicas says so.
        SyncMaster = "SYNC_MASTER",
        /// Copies a master.
        Slave = "SLAVE",
    }
}

words! {
    /// When a send is answered.
    FlushDiskType {
        /// When the message is written.
        AsyncFlush = "ASYNC_FLUSH",
        /// When it is durable.
        SyncFlush = "SYNC_FLUSH",
    }
}

words! {
    /// How the commitlog is to reach the disk.
    WritePathChoice {
        /// What was measured to be better for the flush mode.
        Auto = "auto",
        /// Through the page cache.
        Buffered = "buffered",
        /// Past the page cache.
        Direct = "direct",
    }
}

words! {
    /// What performs writes to the commitlog.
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
    /// How metrics leave.
    ExporterType {
        /// Not at all.
        Disable = "DISABLE" | "0",
        /// To an OpenTelemetry collector.
        OtlpGrpc = "OTLP_GRPC" | "1",
        /// By a port that Prometheus asks.
        Prom = "PROM" | "2",
        /// Into the log.
        Log = "LOG" | "3",
    }
}

words! {
    /// Who may use the console of a cluster without users.
    ConsoleAccess {
        /// People at this machine.
        Local = "local",
        /// Whoever reaches the port.
        All = "all",
        /// Nobody.
        Off = "off",
    }
}

words! {
    /// How files are to be reached.
    IoPathChoice {
        /// io_uring where the kernel allows it.
        Auto = "auto",
        /// io_uring or no start.
        Ring = "io_uring",
        /// Blocking threads.
        Blocking = "blocking",
    }
}
