//! Message and consume queue queries: codes 12, 33, 321 and 19510.

use crate::header::headers;

/// Ext field of request 12. If `true`, the key is a unique ID.
pub const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";
/// RingMQ's ext field of request 33: the address in the offset message ID.
pub const ID_HOST: &str = "idHost";
/// Present in its response if that address is the message's store host, or one that its replica group advertises.
pub const HAS_ID_HOST: &str = "hasIdHost";

headers! {
    /// 12: query messages by key within a store time range.
    QueryMessageRequest {
        topic "topic": String,
        key "key": String,
        max_num "maxNum": i32,
        /// Milliseconds since 1970.
        begin_timestamp "beginTimestamp": i64,
        end_timestamp "endTimestamp": i64,
        /// The index type in Apache's RocksDB index: `K`, `U` or `T`.
        index_type "indexType": Option<String>,
        last_key "lastKey": Option<String>,
    }

    /// Response to request 12; the body holds records.
    QueryMessageResponse {
        index_last_update_timestamp "indexLastUpdateTimestamp": i64,
        index_last_update_phyoffset "indexLastUpdatePhyoffset": i64,
    }

    /// 33: the message at a physical offset.
    ViewMessageRequest {
        topic "topic": Option<String>,
        offset "offset": i64,
    }

    /// 321: entries of a consume queue.
    QueryConsumeQueueRequest {
        topic "topic": Option<String>,
        queue_id "queueId": i32 = 0,
        index "index": i64 = 0,
        count "count": i32 = 0,
        consumer_group "consumerGroup": Option<String>,
    }

    /// 19510: what each consumer group has done with a message.
    GetMessageStoryRequest {
        topic "topic": String,
        /// A unique ID or an offset message ID.
        msg_id "msgId": Option<String>,
        /// Requests only the IDs of the messages with this key.
        key "key": Option<String>,
        /// Only this group.
        consumer_group "consumerGroup": Option<String>,
        /// How much of the log to scan for the times of events.
        scan_bytes "scanBytes": Option<i64>,
        /// From an earlier response whose scan is incomplete.
        cursor "cursor": Option<String>,
        /// Requests only the retries and dead letters of a message that another broker stored at this time.
        copies_since "copiesSince": Option<i64>,
    }
}
