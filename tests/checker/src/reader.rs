//! Tracks the position of each reader in each queue, and validates the result of each poll.

use crate::body::{BodyError, Identity};
use crate::history::{History, MessageId, QueueIndex, Tick};
use crate::queue::EndSeen;
use crate::queue::{Content, Slot};
use crate::report::{Class, Violation};
use std::collections::BTreeMap;

/// Identifies a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderIndex(pub(crate) usize);

/// The event that last set a reader's position. Duplicates are counted by cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The initial position.
    Start,
    /// The reader restarted and resumed from its group's offset.
    Restart,
    /// The queue was reassigned from another member of the group.
    Rebalance,
    /// The application chose another offset.
    Seek,
    /// The broker reported that the offset does not exist.
    Corrected,
    /// A producer retried a send request that got no response. Used only as a cause of duplicates.
    SendRetry,
}

/// A completed poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Poll {
    /// Time of the request.
    pub began: Tick,
    /// Time of the response.
    pub ended: Tick,
    /// The requested queue offset.
    pub from: u64,
    /// The next queue offset, from the response.
    pub next: u64,
    /// The queue's minimum offset, from the response.
    pub queue_begin: u64,
    /// The queue's end offset, from the response.
    pub queue_end: u64,
}

#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) group: u32,
    /// Whether the reader has no filter, so that any message that it skips counts as missing.
    pub(crate) takes_all: bool,
    pub(crate) positions: BTreeMap<QueueIndex, Position>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) next: u64,
    pub(crate) cause: Cause,
}

impl History {
    /// Records that a reader's position in a queue was set.
    pub fn positioned(&mut self, reader: ReaderIndex, queue: QueueIndex, queue_offset: u64, cause: Cause) {
        let reader = &mut self.readers[reader.0];
        let position = Position {
            next: queue_offset,
            cause,
        };
        reader.positions.insert(queue, position);
        // A reader that resumes from its group's offset must not skip messages.
        if reader.takes_all && matches!(cause, Cause::Restart | Cause::Rebalance) {
            let state = &mut self.queues[queue.index()];
            let epoch = self.brokers[state.broker].epochs();
            if let Some(&delivered) = state.delivered.get(&reader.group) {
                state.add_hole(delivered, queue_offset, epoch);
            }
        }
    }

    /// Records a completed poll. Each message is given as its queue offset and its decoded body.
    pub fn polled(
        &mut self,
        reader: ReaderIndex,
        queue: QueueIndex,
        poll: &Poll,
        messages: impl IntoIterator<Item = (u64, Result<Identity, BodyError>)>,
    ) {
        let position = self.readers[reader.0].positions.get(&queue).copied();
        let position = position.unwrap_or(Position {
            next: poll.from,
            cause: Cause::Start,
        });
        if poll.from != position.next {
            let detail = format!(
                "the reader was at offset {}, but polled from {}",
                position.next, poll.from
            );
            self.report_violation(Class::NonMonotonicPoll, queue, poll.from, None, detail);
        }
        self.queue_begin_seen(queue, poll.queue_begin);
        let mut messages = messages.into_iter().peekable();
        self.queues[queue.index()].ends.push(EndSeen {
            requested: poll.began,
            responded: poll.ended,
            end: poll.queue_end,
            omits_gaps: messages.peek().is_some(),
        });
        let began_epoch = self.epoch_at(queue, poll.began);
        let takes_all = self.readers[reader.0].takes_all;
        let mut expected = poll.from;
        for (offset, body) in messages {
            self.report.reads += 1;
            if offset < expected {
                let detail = format!(
                    "the poll from {} returned it, but the offset must be at least {expected}",
                    poll.from
                );
                let id = body.as_ref().ok().map(|identity| identity.id);
                self.report_violation(Class::NonMonotonicPoll, queue, offset, id, detail);
            } else if takes_all {
                let state = &mut self.queues[queue.index()];
                state.add_hole(expected.max(poll.queue_begin), offset, began_epoch);
            }
            self.record_delivery(reader, queue, offset, &body, began_epoch, position.cause);
            expected = expected.max(offset.saturating_add(1));
        }
        if poll.next < expected {
            let detail = format!(
                "after a poll up to {expected} the broker returned the next offset {}",
                poll.next
            );
            self.report_violation(Class::NonMonotonicPoll, queue, poll.next, None, detail);
        } else if takes_all {
            let state = &mut self.queues[queue.index()];
            state.add_hole(expected.max(poll.queue_begin), poll.next, began_epoch);
        }
        let next = Position {
            next: poll.next,
            ..position
        };
        self.readers[reader.0].positions.insert(queue, next);
    }

    /// Whether a poll returned this message at this position.
    #[must_use]
    pub fn was_read_at(&self, id: MessageId, queue: QueueIndex, queue_offset: u64) -> bool {
        self.queues[queue.index()].slots.get(queue_offset).holds(id)
    }

    /// Records the delivery of one message of a poll.
    fn record_delivery(
        &mut self,
        reader: ReaderIndex,
        queue: QueueIndex,
        offset: u64,
        body: &Result<Identity, BodyError>,
        epoch: u16,
        cause: Cause,
    ) {
        let group = self.readers[reader.0].group;
        let drained = self.draining;
        let state = &mut self.queues[queue.index()];
        let now_epoch = self.brokers[state.broker].epochs();
        state.seen_end = state.seen_end.max(offset.saturating_add(1));
        let delivered = state.delivered.entry(group).or_insert(0);
        let again = offset < *delivered;
        *delivered = (*delivered).max(offset.saturating_add(1));
        let slot = *state.slots.get(offset);
        let identity = match body {
            Ok(identity) => identity,
            Err(error) => {
                *state.slots.get_mut(offset) = Slot {
                    content: Content::Corrupt,
                    epoch,
                    drained,
                    ..slot
                };
                return self.report_violation(Class::CorruptBody, queue, offset, None, error.to_string());
            }
        };
        if !state.is_retry_or_dlq && identity.topic != state.topic {
            let detail = format!("its body has the checksum of another topic, {:#010x}", identity.topic);
            self.report_violation(Class::WrongQueue, queue, offset, Some(identity.id), detail);
        }
        if slot.holds(identity.id) && again {
            self.report.duplicate(cause);
        }
        if slot.content == Content::Message && !slot.holds(identity.id) {
            if slot.epoch == epoch && slot.epoch == now_epoch {
                let other = slot.id();
                let detail = format!(
                    "message {} of producer {} was previously read at this offset",
                    other.sequence, other.producer
                );
                return self.report_violation(Class::DuplicateOffset, queue, offset, Some(identity.id), detail);
            }
            if epoch < slot.epoch {
                // The response was in flight during a power cut, so the slot already has newer content.
                return;
            }
        }
        let MessageId { producer, sequence } = identity.id;
        *self.queues[queue.index()].slots.get_mut(offset) = Slot {
            sequence,
            producer,
            epoch: epoch.max(slot.epoch),
            content: Content::Message,
            drained: drained || (slot.holds(identity.id) && slot.drained),
        };
    }

    pub(crate) fn report_violation(
        &mut self,
        class: Class,
        queue: QueueIndex,
        queue_offset: u64,
        id: Option<MessageId>,
        detail: String,
    ) {
        let queue = self.queues[queue.index()].label.clone();
        self.report.found(Violation {
            class,
            queue,
            queue_offset,
            id,
            detail,
        });
    }
}
