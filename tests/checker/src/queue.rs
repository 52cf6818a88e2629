//! The recorded state of one queue.

use crate::history::{MessageId, Tick};
use crate::pages::Pages;
use std::collections::BTreeMap;

/// The most recently read content of one queue offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) sequence: u64,
    pub(crate) producer: u32,
    /// The broker's count of lossy power cuts at the start of the poll.
    pub(crate) epoch: u16,
    pub(crate) content: Content,
    /// Whether the drain read this slot.
    pub(crate) drained: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Nothing,
    Message,
    /// A body that failed verification.
    Corrupt,
}

impl Slot {
    pub(crate) const EMPTY: Slot = Slot {
        sequence: 0,
        producer: 0,
        epoch: 0,
        content: Content::Nothing,
        drained: false,
    };

    pub(crate) fn id(&self) -> MessageId {
        MessageId {
            producer: self.producer,
            sequence: self.sequence,
        }
    }

    pub(crate) fn holds(&self, id: MessageId) -> bool {
        self.content == Content::Message && self.id() == id
    }
}

/// An end offset that the broker reported, with the times of the request and the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndSeen {
    pub(crate) requested: Tick,
    pub(crate) responded: Tick,
    pub(crate) end: u64,
    /// A response with messages subtracts the intended gaps after them.
    pub(crate) omits_gaps: bool,
}

/// A range of offsets that a reader skipped without receiving messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hole {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) epoch: u16,
}

#[derive(Debug)]
pub(crate) struct Queue {
    /// `broker/topic/queue ID`, for reports.
    pub(crate) label: String,
    pub(crate) broker: usize,
    /// Checksum of the topic's name.
    pub(crate) topic: u32,
    /// Whether this is a retry or dead-letter topic, whose messages were first sent to another topic.
    pub(crate) is_retry_or_dlq: bool,
    pub(crate) slots: Pages<Slot>,
    /// The highest minimum offset that the broker reported.
    pub(crate) begin: u64,
    pub(crate) retention: bool,
    pub(crate) deleted: bool,
    /// One past the highest offset that was read.
    pub(crate) seen_end: u64,
    /// The offset at which the drain reached the end of the queue.
    pub(crate) drained_to: Option<u64>,
    /// The offset from which the drain could not read the queue.
    pub(crate) abandoned_at: Option<u64>,
    pub(crate) ends: Vec<EndSeen>,
    pub(crate) holes: Vec<Hole>,
    /// For each group, one past the highest offset delivered to it.
    pub(crate) delivered: BTreeMap<u32, u64>,
}

impl Queue {
    pub(crate) fn new(label: String, broker: usize, topic: &str) -> Queue {
        Queue {
            label,
            broker,
            topic: crate::body::name_checksum(topic.as_bytes()),
            is_retry_or_dlq: topic.starts_with("%RETRY%") || topic.starts_with("%DLQ%"),
            slots: Pages::new(Slot::EMPTY),
            begin: 0,
            retention: false,
            deleted: false,
            seen_end: 0,
            drained_to: None,
            abandoned_at: None,
            ends: Vec::new(),
            holes: Vec::new(),
            delivered: BTreeMap::new(),
        }
    }

    /// Returns the lowest offset that must still exist.
    pub(crate) fn kept_from(&self) -> u64 {
        if self.retention { self.begin } else { 0 }
    }

    pub(crate) fn add_hole(&mut self, from: u64, to: u64, epoch: u16) {
        if from < to {
            self.holes.push(Hole { from, to, epoch });
        }
    }
}
