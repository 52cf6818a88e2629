//! Name server requests for routes, broker registration and KV config: codes 100 to 105, 205, 216, 217, 219, 224, 322,
//! 327, 901, 904 and 905.

use crate::header::headers;

/// RingMQ's ext field of the response to request 901: the advertised addresses of the group's expected brokers, as a JSON
/// object by internal address and listener.
pub const MEMBER_ADDRESSES: &str = "advertisedAddresses";

headers! {
    /// 105: get the route of a topic.
    GetRouteInfoRequest {
        topic "topic": String,
        /// Whether the response must be standard JSON.
        accept_standard_json_only "acceptStandardJsonOnly": Option<bool>,
    }

    /// 103: register a broker and its topics.
    RegisterBrokerRequest {
        broker_name "brokerName": String,
        broker_addr "brokerAddr": String,
        cluster_name "clusterName": String,
        ha_server_addr "haServerAddr": String,
        broker_id "brokerId": i64,
        /// How long the registration stays valid without a heartbeat.
        heartbeat_timeout_millis "heartbeatTimeoutMillis": Option<i64>,
        enable_acting_master "enableActingMaster": Option<bool>,
        /// Whether the body is deflated.
        compressed "compressed": bool = false,
        /// CRC32 of the body as sent; 0 means unchecked.
        body_crc32 "bodyCrc32": i32 = 0,
    }

    /// Response to request 103: for a slave, the addresses of its master.
    RegisterBrokerResponse {
        ha_server_addr "haServerAddr": Option<String>,
        master_addr "masterAddr": Option<String>,
    }

    /// 104: unregister a broker.
    UnregisterBrokerRequest {
        broker_name "brokerName": String,
        broker_addr "brokerAddr": String,
        cluster_name "clusterName": String,
        broker_id "brokerId": i64,
    }

    /// 322: check whether the name server has this version of a broker's topic table.
    QueryDataVersionRequest {
        broker_name "brokerName": String,
        broker_addr "brokerAddr": String,
        cluster_name "clusterName": String,
        broker_id "brokerId": i64,
    }

    /// Response to request 322; the body holds the version that the name server has.
    QueryDataVersionResponse {
        changed "changed": bool,
    }

    /// 904: a broker heartbeat.
    BrokerHeartbeatRequest {
        cluster_name "clusterName": String,
        broker_addr "brokerAddr": String,
        broker_name "brokerName": String,
        broker_id "brokerId": Option<i64>,
        epoch "epoch": Option<i32>,
        max_offset "maxOffset": Option<i64>,
        confirm_offset "confirmOffset": Option<i64>,
        heartbeat_timeout_mills "heartbeatTimeoutMills": Option<i64>,
        election_priority "electionPriority": Option<i32>,
    }

    /// 905: the smallest live broker ID of a replica group has changed.
    NotifyMinBrokerIdChangeRequest {
        min_broker_id "minBrokerId": Option<i64>,
        broker_name "brokerName": Option<String>,
        min_broker_addr "minBrokerAddr": Option<String>,
        offline_broker_addr "offlineBrokerAddr": Option<String>,
        ha_broker_addr "haBrokerAddr": Option<String>,
    }

    /// 901: get the broker addresses of a replica group.
    GetBrokerMemberGroupRequest {
        cluster_name "clusterName": String,
        broker_name "brokerName": String,
    }

    /// 217: register one topic. The body holds its route.
    RegisterTopicRequest {
        topic "topic": String,
    }

    /// 216: delete a topic's route.
    DeleteTopicFromNamesrvRequest {
        topic "topic": String,
        cluster_name "clusterName": Option<String>,
    }

    /// 224: topics of a cluster.
    GetTopicsByClusterRequest {
        cluster "cluster": String,
    }

    /// 100: set a KV config value.
    PutKvConfigRequest {
        namespace "namespace": String,
        key "key": String,
        value "value": String,
    }

    /// 101: get a KV config value.
    GetKvConfigRequest {
        namespace "namespace": String,
        key "key": String,
    }

    /// Response to request 101.
    GetKvConfigResponse {
        value "value": Option<String>,
    }

    /// 102: delete a KV config value.
    DeleteKvConfigRequest {
        namespace "namespace": String,
        key "key": String,
    }

    /// 219: list the KV config values of a namespace.
    GetKvListByNamespaceRequest {
        namespace "namespace": String,
    }

    /// 205: remove a broker's write permission, so that producers stop using it.
    WipeWritePermOfBrokerRequest {
        broker_name "brokerName": String,
    }

    /// Response to request 205.
    WipeWritePermOfBrokerResponse {
        wipe_topic_count "wipeTopicCount": i32,
    }

    /// 327: restore a broker's write permission.
    AddWritePermOfBrokerRequest {
        broker_name "brokerName": String,
    }

    /// Response to request 327.
    AddWritePermOfBrokerResponse {
        add_topic_count "addTopicCount": i32,
    }

    /// RingMQ only: the header of a route.
    GetRouteInfoResponse {
        /// If the topic was deleted and has been created again: the time since this name server handled the deletion.
        topic_deleted_ago_ms "topicDeletedAgoMs": Option<i64>,
        /// A JSON list of [`crate::body::route::AbsentGroup`].
        absent_groups "absentGroups": Option<String>,
        /// True if the route's `orderTopicConf` is not an operator's list, but bridges the absence of a master.
        is_order_conf_automatic "orderConfAutomatic": Option<bool>,
    }

    /// RingMQ only: a further field of a route, and of the response that a topic has none.
    RouteState {
        /// True if the name server has just started, and a replica group that it expects has not registered yet.
        awaits_brokers "awaitsBrokers": Option<bool>,
    }

    /// RingMQ's additional fields of a request 103 that lists only some of the broker's topics.
    PartialRegistrationRequest {
        /// Present if the request lists all topics whose names are greater than this one. It may be empty.
        topics_after "topicsAfter": Option<String>,
        /// The inclusive end of that range. Absent if the range has no end.
        topics_through "topicsThrough": Option<String>,
        /// The topics that the broker has deleted, separated by commas.
        deleted_topics "deletedTopics": Option<String>,
    }

    /// RingMQ's additional field of request 103.
    RegistrationState {
        /// True if the broker has the master's ID, but is read-only until it has recovered its log from its slaves.
        awaits_slaves "awaitsSlaves": Option<bool>,
    }

    /// RingMQ's additional field of the response to request 103. A name server that sends it also understands
    /// [`PartialRegistrationRequest`].
    RegistrationOutcome {
        /// False if the name server ignored the request in favor of a newer registration.
        applied "registrationApplied": Option<bool>,
        /// The name server's wall clock, which confirms a broker's downtime.
        time_ms "nameServerTimestamp": Option<i64>,
    }

    /// 206, 224 and 311 to 313: list topics. Paging is RingMQ's extension; other name servers return the whole list.
    ListTopicsRequest {
        /// Required by request 224.
        cluster "cluster": Option<String>,
        /// List only topics whose names are greater than this one.
        topics_after "topicsAfter": Option<String>,
        /// The maximum number of topics in the response.
        max_topic_num "maxTopicNum": Option<i32>,
    }

    /// Response to [`ListTopicsRequest`].
    ListTopicsResponse {
        /// Whether more topics follow this page.
        has_more "hasMore": Option<bool>,
    }
}
