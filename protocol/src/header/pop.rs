//! Pop consumption: codes 200050 to 200055.

use crate::header::headers;

headers! {
    /// 200050: pop messages for a group. Each must be acknowledged individually.
    PopMessageRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        /// -1: any queue of the topic.
        queue_id "queueId": i32,
        max_msg_nums "maxMsgNums": i32,
        /// Milliseconds for which the messages are invisible to other consumers.
        invisible_time "invisibleTime": i64,
        /// Milliseconds for which the broker may hold the request.
        poll_time "pollTime": i64,
        /// Time at which the client sent the request, in milliseconds since 1970.
        born_time "bornTime": i64,
        /// The starting position of a new group: 0 is the oldest message, 1 is the end of the queue, and 2 is the
        /// time in the further field `initTime`.
        init_mode "initMode": i32,
        expression_type "expType": Option<String>,
        expression "exp": Option<String>,
        order "order": bool = false,
        /// Identifies one attempt of an ordered pop, so that a retry gets the same response.
        attempt_id "attemptId": Option<String>,
    }

    /// Response to request 200050. Its string fields have one entry per queue, separated by `;`.
    PopMessageResponse {
        pop_time "popTime": i64,
        invisible_time "invisibleTime": i64,
        revive_queue_id "reviveQid": i32,
        rest_num "restNum": i64,
        /// `retryFlag queueId startOffset`.
        start_offset_info "startOffsetInfo": Option<String>,
        /// `retryFlag queueId offset,offset,...`.
        msg_offset_info "msgOffsetInfo": Option<String>,
        /// `retryFlag queueId count` and, for single messages, `retryFlag qo<queueId>%<offset> count`.
        order_count_info "orderCountInfo": Option<String>,
    }

    /// 200051: acknowledge a message.
    AckMessageRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        /// The receipt handle.
        extra_info "extraInfo": String,
        offset "offset": i64,
        /// The lite topic that holds the message. `topic` is then its parent.
        lite_topic "liteTopic": Option<String>,
    }

    /// 19480: acknowledge the messages in the body.
    AckReceiptsRequest {
        consumer_group "consumerGroup": String,
        /// The topic that was popped from, also for retried messages and lite topics.
        topic "topic": String,
    }

    /// 200053: change the invisible time of an in-flight message.
    ChangeInvisibleTimeRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        extra_info "extraInfo": String,
        offset "offset": i64,
        invisible_time "invisibleTime": i64,
        /// Same as in [`AckMessageRequest`].
        lite_topic "liteTopic": Option<String>,
        /// The consumer did not process the message, so this delivery is not counted.
        suspend "suspend": bool = false,
    }

    /// Response to request 200053: the fields of the new receipt handle.
    ChangeInvisibleTimeResponse {
        pop_time "popTime": i64,
        invisible_time "invisibleTime": i64,
        revive_queue_id "reviveQid": i32,
    }

    /// 200052: read messages without consuming them.
    PeekMessageRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        max_msg_nums "maxMsgNums": i32,
    }

    /// 200054: long-poll until a message is available to pop.
    NotificationRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
        poll_time "pollTime": i64,
        born_time "bornTime": i64,
        order "order": bool = false,
        attempt_id "attemptId": Option<String>,
        exp_type "expType": Option<String>,
        exp "exp": Option<String>,
        is_lite_consumer "isLiteConsumer": bool = false,
        client_id "clientId": Option<String>,
    }

    /// Response to request 200054.
    NotificationResponse {
        has_msg "hasMsg": bool = false,
        polling_full "pollingFull": bool = false,
    }

    /// 200055: get the number of held pop requests for a queue.
    PollingInfoRequest {
        consumer_group "consumerGroup": String,
        topic "topic": String,
        queue_id "queueId": i32,
    }

    /// Response to request 200055.
    PollingInfoResponse {
        polling_num "pollingNum": i32,
    }
}
