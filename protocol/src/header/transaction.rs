//! Transactions: codes 37, 39 and 323. Timer messages that are called back: 370.

use crate::header::headers;

/// RingMQ's own field of END_TRANSACTION: the request applies only to a half message of this topic.
pub const ONLY_TOPIC: &str = "onlyTopic";

headers! {
    /// 37: a producer decides a transaction.
    EndTransactionRequest {
        topic "topic": Option<String>,
        producer_group "producerGroup": String,
        /// Queue offset of the half message.
        tran_state_table_offset "tranStateTableOffset": i64,
        /// Physical offset of the half message.
        commit_log_offset "commitLogOffset": i64,
        /// Bits of the message's sysFlag: 0 undecided, 8 commit, 12 rollback.
        commit_or_rollback "commitOrRollback": i32,
        from_transaction_check "fromTransactionCheck": bool = false,
        msg_id "msgId": String,
        transaction_id "transactionId": Option<String>,
    }

    /// 39: the broker asks a producer how a transaction ended.
    CheckTransactionStateRequest {
        topic "topic": Option<String>,
        tran_state_table_offset "tranStateTableOffset": i64,
        commit_log_offset "commitLogOffset": i64,
        msg_id "msgId": Option<String>,
        transaction_id "transactionId": Option<String>,
        offset_msg_id "offsetMsgId": Option<String>,
    }

    /// 323: a transaction that was given up is to be asked about again.
    ResumeCheckHalfMessageRequest {
        topic "topic": Option<String>,
        /// The offset message id that the message has where it was put.
        msg_id "msgId": Option<String>,
    }

    /// 370: a producer calls a timer message back.
    RecallMessageRequest {
        producer_group "producerGroup": Option<String>,
        topic "topic": String,
        /// From the answer to its send.
        recall_handle "recallHandle": String,
    }

    /// Response to 370.
    RecallMessageResponse {
        /// The unique id of the message.
        msg_id "msgId": String,
    }
}
