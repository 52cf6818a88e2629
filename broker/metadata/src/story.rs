//! The response to `GET_MESSAGE_STORY`: what each consumer group has done with one message on one broker.
//!
//! Times are in Unix milliseconds, on the broker's clock. Values of a later release decode as `Unknown` or `Other`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Story {
    /// `None` if the broker does not have the message, or if only its retries were requested.
    pub message: Option<Subject>,
    /// The offset message IDs of later messages with the same unique ID, such as repeated sends.
    pub duplicates: Vec<String>,
    pub groups: Vec<GroupStory>,
    /// The number of groups beyond the size limit of a response.
    pub omitted_groups: usize,
    pub scanned_bytes: u64,
    /// Set if the scan of the log has not reached all events. A request with it returns the next ones.
    pub cursor: Option<String>,
    /// Why the scan cannot continue.
    pub scan_error: Option<String>,
    /// Whether the requested group does not exist, or is hidden from the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_group: bool,
    /// The only field in the response to a request by key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matches: Option<Matches>,
}

/// The newest messages with a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Matches {
    /// The store time of each, and its unique ID or else its offset message ID.
    pub messages: Vec<(i64, String)>,
    /// Whether there may be more.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    pub message_id: Option<String>,
    /// For a delayed or transactional message that was delivered, this identifies the copy in its queue.
    pub offset_message_id: String,
    pub store_timestamp: i64,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum State {
    Queued,
    /// A delayed or timer message that is not delivered yet.
    Delayed,
    /// A half message whose transaction is open.
    Uncommitted,
    /// Its producer has rolled its transaction back, or has not ended it within the transaction checks.
    RolledBack,
    /// A timer message that its producer has recalled.
    Recalled,
    /// It is no longer pending, and its queue has no copy. The cause is not known.
    Withdrawn,
    /// Its topic was deleted after it was stored.
    Deleted,
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStory {
    pub consumer_group: String,
    pub verdict: Verdict,
    pub note: Option<Note>,
    /// Oldest first.
    pub events: Vec<Event>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Verdict {
    Waiting,
    InFlight,
    Consumed,
    FilteredOut,
    /// The group skips the message, because it belongs to the group's lane.
    InLane,
    /// A lane has passed the message to its base, because it failed or the lane was closed.
    Returned,
    Retrying,
    DeadLetter,
    Expired,
    Lost,
    /// The group has passed the message without consuming it. The note gives the cause.
    Skipped,
    #[serde(other)]
    Unknown,
}

/// Why a verdict is unknown, or what limits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Note {
    Broadcasting,
    /// Offsets of a static topic are logical, and may be on another broker.
    StaticTopic,
    NoOffset,
    /// The group is done with the message, but its offset has not passed it.
    MayRepeat,
    /// The group had consumed the message before its offset moved back.
    Rewound,
    /// The group's first position in the queue was after the message.
    StartedLater,
    Reset,
    /// The message was delivered, and the broker has given up on it without an acknowledgement.
    Dropped,
    /// A consumer received the message, and has not committed it.
    Uncommitted,
    /// A consumer received the message, and its filter is not known to be that of its group.
    FiltersDiffered,
    /// The group has passed the message, and nothing shows how.
    Unrecorded,
    /// A retry or dead letter may have been missed, for example because a broker is unavailable or its topic was deleted.
    RetriesUnchecked,
    /// Its dead letter was redelivered, and that copy was not found.
    Redelivered,
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub timestamp: i64,
    pub kind: EventKind,
    /// The end of a popped message's invisible time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visible_timestamp: Option<i64>,
    /// The topic and ID of a retry or dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_message_id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum EventKind {
    SentBack,
    RetryQueued,
    DeadLettered,
    /// A dead letter was sent to its group again.
    Redelivered,
    Delivered,
    InvisibleTimeChanged,
    Acknowledged,
    /// The log does not distinguish a late acknowledgement from the removal of an expired message.
    AcknowledgedOrExpired,
    /// The broker has removed the message from those in flight.
    Removed,
    OffsetPassed,
    Skipped,
    ResetPast,
    #[serde(other)]
    Other,
}

impl Event {
    #[must_use]
    pub fn new(timestamp: i64, kind: EventKind) -> Event {
        Event {
            timestamp,
            kind,
            visible_timestamp: None,
            topic: None,
            offset_message_id: None,
        }
    }
}

impl GroupStory {
    /// When the latest retry or dead letter was stored.
    #[must_use]
    pub fn last_copy_ms(&self) -> Option<i64> {
        let copies = self.events.iter().filter(|event| event.topic.is_some());
        copies.map(|event| event.timestamp).max()
    }

    /// Call this if retries or dead letters may have been missed. A group's offset also passes its failed messages.
    pub fn doubt_consumption(&mut self) {
        if self.verdict == Verdict::Consumed {
            (self.verdict, self.note) = (Verdict::Unknown, Some(Note::RetriesUnchecked));
        }
    }
}
