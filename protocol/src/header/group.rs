//! Groups and their members: codes 35, 38, 40, 200, 203, 204, 207, 208, 300, 303, 307, 309, 343, 345, 352.
//! Heartbeats (34) and queue locks (41, 42) have only a body.

use crate::header::headers;

/// Ext fields of a heartbeat response.
pub mod heartbeat_response {
    /// `true`: the client may omit its subscriptions from later heartbeats.
    pub const SUPPORTS_V2: &str = "IS_SUPPORT_HEART_BEAT_V2";
    /// `true`: the client must send its subscriptions again.
    pub const SUBSCRIPTION_CHANGED: &str = "IS_SUB_CHANGE";
}

headers! {
    /// 35: unregister a client.
    UnregisterClientRequest {
        client_id "clientID": String,
        producer_group "producerGroup": Option<String>,
        consumer_group "consumerGroup": Option<String>,
    }

    /// 38: list the clients of a consumer group.
    GetConsumerListByGroupRequest {
        consumer_group "consumerGroup": String,
    }

    /// 40: notify a client that its consumer group's membership changed.
    NotifyConsumerIdsChangedRequest {
        consumer_group "consumerGroup": String,
    }

    /// 203: connections of a consumer group.
    GetConsumerConnectionListRequest {
        consumer_group "consumerGroup": String,
    }

    /// 204: connections of a producer group.
    GetProducerConnectionListRequest {
        producer_group "producerGroup": String,
    }

    /// 207: delete a subscription group.
    DeleteSubscriptionGroupRequest {
        group_name "groupName": String,
        clean_offset "cleanOffset": bool = false,
    }

    /// 201: one page of the subscription groups.
    GetAllSubscriptionGroupRequest {
        /// Index of the page's first group. Clients before 5.3.4 send no fields and expect all groups.
        group_seq "groupSeq": Option<i32>,
        /// The requester's data version, as JSON.
        data_version "dataVersion": Option<String>,
        max_group_num "maxGroupNum": Option<i32>,
    }

    /// Response to request 201.
    GetAllSubscriptionGroupResponse {
        /// Required by Java clients. Brokers before 5.3.4 omit it.
        total_group_num "totalGroupNum": i32 = 0,
    }

    /// 352: settings of one subscription group.
    GetSubscriptionGroupConfigRequest {
        group "group": String,
    }

    /// 19475: change a group's [suspension](crate::suspension). An absent field changes nothing.
    SuspendConsumptionRequest {
        group "group": String,
        paused "paused": Option<bool>,
        /// `false` without a client includes all.
        excluded "excluded": Option<bool>,
        client_id "clientId": Option<String>,
    }

    /// Response to request 19475.
    SuspendConsumptionResponse {
        /// Whether the named client is connected.
        is_connected "connected": bool,
        /// Whether a client that is not excluded is connected.
        has_substitute "substitute": bool,
    }

    /// 208: a consumer group's lag in each queue.
    GetConsumeStatsRequest {
        consumer_group "consumerGroup": String,
        topic "topic": Option<String>,
        /// Topic names, each followed by a semicolon.
        topic_list "topicList": Option<String>,
    }

    /// 300: list the consumer groups that have offsets in a topic.
    QueryTopicConsumeByWhoRequest {
        topic "topic": String,
    }

    /// 303: store times of the messages at a group's consumer offsets.
    QueryConsumeTimeSpanRequest {
        topic "topic": String,
        group "group": String,
    }

    /// 307: get a consumer's running info.
    GetConsumerRunningInfoRequest {
        consumer_group "consumerGroup": String,
        client_id "clientId": String,
        jstack_enable "jstackEnable": bool = false,
    }

    /// 309: make a client consume one message immediately.
    ConsumeMessageDirectlyRequest {
        consumer_group "consumerGroup": String,
        client_id "clientId": Option<String>,
        msg_id "msgId": Option<String>,
        broker_name "brokerName": Option<String>,
        topic "topic": Option<String>,
        topic_sys_flag "topicSysFlag": Option<i32>,
        group_sys_flag "groupSysFlag": Option<i32>,
    }

    /// 343: list the topics in which a consumer group has offsets.
    QueryTopicsByConsumerRequest {
        group "group": String,
    }

    /// 345: the subscription of a live consumer group.
    QuerySubscriptionByConsumerRequest {
        group "group": String,
        topic "topic": Option<String>,
    }

    /// 314: copy offsets from one consumer group to another.
    CloneGroupOffsetRequest {
        src_group "srcGroup": String,
        dest_group "destGroup": String,
        topic "topic": Option<String>,
        offline "offline": bool = false,
    }

    /// 308: compare offsets of consumer groups.
    QueryCorrectionOffsetRequest {
        filter_groups "filterGroups": Option<String>,
        compare_group "compareGroup": String,
        topic "topic": String,
    }

    /// 353: deny or allow a group's read access to a topic.
    UpdateGroupForbiddenRequest {
        group "group": String,
        topic "topic": String,
        readable "readable": Option<bool>,
    }
}
