//! The record of the dead letters that were redelivered, and the bodies of `REDELIVER_DEAD_LETTERS`.

use crate::intervals::Intervals;
use protocol::message::properties::names;
use protocol::model::QueueId;
use serde::{Deserialize, Serialize};

/// With this flag, `QUERY_CONSUMER_OFFSET` returns the redelivered offsets of a dead letter queue as its body.
pub const QUERY_FLAG: &str = "redelivered";
/// The property of a copy that has the offset message ID of its dead letter.
pub const SOURCE_PROPERTY: &str = "REDELIVERED_FROM";
/// The property of a copy that a client has sent. It has the time of the [`Claim`].
pub const CLAIM_PROPERTY: &str = "REDELIVERY_CLAIM";
/// The properties of a dead letter that its copy lacks. Consumers count retries from the message, not from properties.
pub const OMITTED_PROPERTIES: [&str; 8] = [
    names::DELAY,
    names::DLQ_ORIGIN_TOPIC,
    names::DLQ_ORIGIN_MESSAGE_ID,
    names::TRAN_MSG,
    names::TRANSACTION_CHECK_TIMES,
    "INNER_NUM",
    SOURCE_PROPERTY,
    CLAIM_PROPERTY,
];
/// The most dead letters in one request.
pub const LETTERS_MAX: usize = 256;
/// How long a [`Claim`] keeps other clients from sending its dead letter, in milliseconds.
pub const CLAIM_MS: i64 = 30_000;

/// The whole redelivery state of one dead letter queue. Any shard can log it, and the highest `sequence` is current.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redelivered {
    pub topic: String,
    pub queue_id: QueueId,
    pub sequence: i64,
    pub offsets: Intervals,
    /// The store time of the last of `offsets`. It shows whether the queue has lost that message and reused its offset.
    pub last_stored_ms: i64,
    pub claims: Vec<Claim>,
}

/// A client has set out to send a dead letter, and has not confirmed that it did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub queue_offset: i64,
    /// In Unix milliseconds.
    pub since_ms: i64,
}

/// A dead letter as a client has read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Letter {
    pub queue_offset: i64,
    pub store_timestamp: i64,
}

/// The body of the request. Its response lists a [`Verdict`] for each of the leading letters of a `Send`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// Copies the letters that are still waiting to a topic.
    Send { topic: String, letters: Vec<Letter> },
    /// The copy of a claimed letter is stored.
    Confirm(Claim),
    /// No copy of a claimed letter is stored.
    Release(Claim),
    /// Makes these offsets wait for a redelivery again.
    Rewind(Intervals),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// The offset message ID of the copy.
    Sent(String),
    AlreadySent,
    /// The broker cannot store the copy with its record, so the client must send it.
    Claimed(Claim),
    /// The client that has this claim may be sending the letter.
    InProgress(Claim),
    /// This claim has expired. Only the destination can tell whether the letter was sent.
    Abandoned(Claim),
}

impl Redelivered {
    /// The state of a queue that has no record.
    #[must_use]
    pub fn new(topic: &str, queue_id: QueueId) -> Redelivered {
        Redelivered {
            topic: topic.to_owned(),
            queue_id,
            sequence: 0,
            offsets: Intervals::default(),
            last_stored_ms: 0,
            claims: Vec::new(),
        }
    }

    /// The verdict for a letter that must not be sent now.
    #[must_use]
    pub fn obstacle(&self, queue_offset: i64, now_ms: i64) -> Option<Verdict> {
        if self.offsets.contains(queue_offset) {
            return Some(Verdict::AlreadySent);
        }
        let claim = *self.claims.iter().find(|claim| claim.queue_offset == queue_offset)?;
        // The clock of a new master can be behind that of the claim.
        Some(
            match now_ms.saturating_sub(claim.since_ms).saturating_abs() < CLAIM_MS {
                true => Verdict::InProgress(claim),
                false => Verdict::Abandoned(claim),
            },
        )
    }

    /// The memory of the record.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let entries = self.offsets.range_count() + self.claims.len();
        2 * (crate::table_memory::bytes::PAIR + self.topic.len()) + 40 * entries
    }
}
