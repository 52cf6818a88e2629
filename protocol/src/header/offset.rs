//! Offsets of queues and of consumer groups: codes 14, 15, 29, 30, 31, 32, 222 and the client's side of 220 and 221.

use crate::header::headers;

headers! {
    /// 14: get a group's consumer offset for a queue.
    QueryConsumerOffsetRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        /// Absent means `true`.
        set_zero_if_not_found "setZeroIfNotFound": Option<bool>,
    }

    /// Response to request 14.
    QueryConsumerOffsetResponse {
        offset "offset": i64,
    }

    /// 15: commit a group's consumer offset for a queue.
    UpdateConsumerOffsetRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        commit_offset "commitOffset": i64,
    }

    /// 29: find the queue offset for a store time.
    SearchOffsetRequest {
        topic "topic": String,
        lite_topic "liteTopic": Option<String>,
        queue_id "queueId": i32,
        /// Milliseconds since 1970.
        timestamp "timestamp": i64,
        /// `LOWER` (the default) or `UPPER`.
        boundary_type "boundaryType": Option<String>,
    }

    /// Response to request 29.
    SearchOffsetResponse {
        offset "offset": i64,
    }

    /// 30: get a queue's maximum offset.
    GetMaxOffsetRequest {
        topic "topic": String,
        queue_id "queueId": i32,
        /// If true, requests the end offset of the messages visible to consumers. If false, requests the next offset to
        /// be assigned.
        committed "committed": bool = true,
    }

    /// Response to request 30.
    GetMaxOffsetResponse {
        offset "offset": i64,
    }

    /// 31: get a queue's minimum offset.
    GetMinOffsetRequest {
        topic "topic": String,
        queue_id "queueId": i32,
    }

    /// Response to request 31.
    GetMinOffsetResponse {
        offset "offset": i64,
    }

    /// 32: get the store time of a queue's first message.
    GetEarliestMsgStoretimeRequest {
        topic "topic": String,
        queue_id "queueId": i32,
    }

    /// Response to request 32.
    GetEarliestMsgStoretimeResponse {
        /// Milliseconds since 1970.
        timestamp "timestamp": i64,
    }

    /// 222 to the broker, 220 to the client: reset consumer offsets. 19571 previews that.
    ResetOffsetRequest {
        group "group": String,
        topic "topic": String,
        /// -1 means every queue.
        queue_id "queueId": i32 = -1,
        /// The new offset. If absent, the timestamp determines it.
        offset "offset": Option<i64>,
        /// Milliseconds since 1970.
        timestamp "timestamp": i64,
        is_force "isForce": bool,
    }

    /// 19570: move the head of a group's queue to its dead letters.
    UnblockQueueRequest {
        group "group": String,
        topic "topic": String,
        queue_id "queueId": i32,
        /// The queue offset that the head must have.
        offset "offset": i64,
    }

    /// 223 to the broker, 221 to the client: get a client's current consumer offsets.
    GetConsumerStatusRequest {
        topic "topic": String,
        group "group": String,
        client_addr "clientAddr": Option<String>,
    }
}
