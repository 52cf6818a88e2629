//! Hiding committed messages from consumers until the confirm offset passes them.

use super::Shard;
use crate::QueueSlot;
use crate::message::Arrival;
use protocol::model::{PhysicalOffset, QueueOffset};

impl Shard {
    /// What is committed from this position on is not shown to readers yet, if [`Shard::hide`] says so of each message; `None`: all is shown. Gives the
    /// queues of which readers see now what [`Shard::hide_end`] has hidden.
    pub fn hide_from(&self, position: Option<u64>) -> Vec<QueueSlot> {
        self.0.indexes.hide_from(position)
    }

    /// Does not show a message that has just been committed.
    pub fn hide(&self, arrival: &Arrival) {
        self.0.indexes.hide(arrival);
    }

    /// Shows it, after all that came before it.
    pub fn show(&self, arrival: &Arrival) {
        self.0.indexes.show(arrival);
    }

    /// After a start: hides what the log has from this position on.
    pub async fn hide_end(&self, from: u64) {
        self.0.indexes.hide_end(from).await;
    }

    /// From where on messages are not shown.
    #[must_use]
    pub fn hidden_from(&self) -> Option<u64> {
        self.0.indexes.hidden_from()
    }

    /// Whether readers do not see the message there yet.
    #[must_use]
    pub fn is_hidden(&self, place: PhysicalOffset) -> bool {
        self.hidden_from().is_some_and(|hidden| self.position(place) >= hidden)
    }

    /// The bounds of a queue with what readers do not see yet: for what the broker itself makes of messages, since that goes the same way as they do.
    #[must_use]
    pub fn committed_bounds(&self, queue: QueueSlot) -> (QueueOffset, QueueOffset) {
        let bounds = self.0.indexes.queues().bounds(queue);
        (QueueOffset(bounds.start), QueueOffset(bounds.end))
    }
}
