//! The final check: compares acknowledged sends with reads, queue by queue.

use crate::history::{History, MessageId, NO_KEY, PowerCut, QueueIndex, Sent, State, Tick};
use crate::queue::{Content, Hole, Queue, Slot};
use crate::reader::Cause;
use crate::report::{Class, Report};
use std::collections::HashMap;

/// After a possible loss, a broker skips at least this many offsets. Acknowledged messages among them are still checked.
pub const INTENDED_GAP_MIN: u64 = 500_000_000;

/// An acknowledged send and the offset that the broker reported for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ack {
    queue_offset: u64,
    ended: Tick,
    /// Start of the first attempt. The message was stored between this time and `ended`.
    began: Tick,
    id: MessageId,
}

impl History {
    /// Checks the history and reports all violations.
    #[must_use]
    pub fn check(mut self) -> Report {
        let mut acks = self.acks();
        // Check the stored messages first, because a message that is missing from one queue may be in another.
        for queue in self.queue_indexes() {
            if !self.queues[queue.index()].deleted {
                self.check_senders(queue);
            }
        }
        for queue in self.queue_indexes() {
            let acks = &mut acks[queue.index()];
            acks.sort_unstable();
            if self.queues[queue.index()].deleted {
                self.report.deleted += acks.len() as u64;
                continue;
            }
            self.check_acks(queue, acks);
            self.check_holes(queue, acks);
            self.check_order(queue);
            self.check_ends(queue, acks);
        }
        self.report
    }

    /// Returns the acknowledged sends of each queue.
    fn acks(&mut self) -> Vec<Vec<Ack>> {
        let mut acks = vec![Vec::new(); self.queues.len()];
        for (&producer, sent) in &self.producers {
            for (sequence, sent) in sent.iter().filter(|entry| entry.1.attempts > 0) {
                match sent.state {
                    State::Unknown => self.report.unknown += 1,
                    State::Rejected => self.report.rejected += 1,
                    State::Acknowledged => {
                        self.report.acknowledged += 1;
                        acks[sent.queue as usize].push(Ack {
                            queue_offset: sent.queue_offset,
                            ended: sent.ended,
                            began: sent.began,
                            id: MessageId { producer, sequence },
                        });
                    }
                }
            }
        }
        acks
    }

    fn sent(&self, id: MessageId) -> Option<&Sent> {
        let sent = self.producers.get(&id.producer)?.get(id.sequence);
        (sent.attempts > 0).then_some(sent)
    }

    /// Whether the slot's message still exists at the end of the run.
    fn is_present(&self, slot: &Slot) -> bool {
        slot.content == Content::Message && (slot.drained || !self.draining)
    }

    /// Checks that every message read from this queue was sent to it and is stored only once.
    fn check_senders(&mut self, queue: QueueIndex) {
        let state = &self.queues[queue.index()];
        let (is_retry_or_dlq, topic) = (state.is_retry_or_dlq, state.topic);
        let read: Vec<(u64, Slot)> = state
            .slots
            .iter()
            .filter(|entry| entry.1.content == Content::Message)
            .map(|(offset, slot)| (offset, *slot))
            .collect();
        for (offset, slot) in read {
            let id = slot.id();
            let present = self.is_present(&slot);
            let Some(sent) = self.sent(id).copied() else {
                self.report_violation(
                    Class::Phantom,
                    queue,
                    offset,
                    Some(id),
                    "no producer sent it".to_owned(),
                );
                continue;
            };
            if sent.state == State::Rejected {
                let detail = "the broker rejected its send".to_owned();
                self.report_violation(Class::Phantom, queue, offset, Some(id), detail);
                continue;
            }
            // A message that was sent back is expected in another topic, possibly several times.
            if is_retry_or_dlq {
                continue;
            }
            let wanted = if sent.to_queue {
                sent.target as usize == queue.index()
            } else {
                sent.target == topic
            };
            if !wanted {
                let detail = "it was sent to another topic or queue".to_owned();
                self.report_violation(Class::WrongQueue, queue, offset, Some(id), detail);
            }
            if present {
                self.check_offset(queue, offset, id, &sent);
            }
        }
    }

    /// Checks that a message is at its acknowledged offset. Other copies are allowed only if the send was retried.
    fn check_offset(&mut self, queue: QueueIndex, offset: u64, id: MessageId, sent: &Sent) {
        if sent.acknowledged_at(queue, offset) {
            return;
        }
        let second = sent.state == State::Acknowledged || sent.seen;
        if sent.state == State::Unknown && !sent.seen {
            self.report.unknown_stored += 1;
        }
        if second && sent.attempts > 1 {
            self.report.duplicate(Cause::SendRetry);
        } else if second {
            let detail = "it was sent once, but has more than one offset".to_owned();
            self.report_violation(Class::InconsistentOffset, queue, offset, Some(id), detail);
        }
        if let Some(sent) = self.producers.get_mut(&id.producer) {
            sent.get_mut(id.sequence).seen = true;
        }
    }

    /// Returns the epoch in which a message was stored. Returns `None` if a power cut occurred between the send and its
    /// response, because the response may have been delayed.
    fn epoch_of(&self, queue: QueueIndex, ack: &Ack) -> Option<u16> {
        let event_epoch = self.epoch_at(queue, ack.ended);
        (event_epoch == self.epoch_at(queue, ack.began)).then_some(event_epoch)
    }

    /// Checks that every acknowledged message exists, and that no offset was assigned twice.
    fn check_acks(&mut self, queue: QueueIndex, acks: &[Ack]) {
        for pair in acks.windows(2) {
            let (one, other) = (pair[0], pair[1]);
            let event_epoch = self.epoch_of(queue, &one);
            let same_epoch = event_epoch.is_some() && event_epoch == self.epoch_of(queue, &other);
            if one.queue_offset == other.queue_offset && same_epoch {
                let detail = format!(
                    "message {} of producer {} was acknowledged with the same offset",
                    one.id.sequence, one.id.producer
                );
                self.report_violation(
                    Class::DuplicateOffset,
                    queue,
                    other.queue_offset,
                    Some(other.id),
                    detail,
                );
            }
        }
        // Scan backwards: a power cut loses the newest messages, so no survivor may follow a lost message.
        let mut oldest_survivor = Tick::MAX;
        for ack in acks.iter().rev() {
            let slot = *self.queues[queue.index()].slots.get(ack.queue_offset);
            if slot.holds(ack.id) && self.is_present(&slot) {
                oldest_survivor = oldest_survivor.min(ack.ended);
            } else {
                self.missing(queue, ack, &slot, oldest_survivor);
            }
        }
    }

    /// Classifies an acknowledged message that is missing from its offset as an allowed loss or a violation.
    fn missing(&mut self, queue: QueueIndex, ack: &Ack, slot: &Slot, oldest_survivor: Tick) {
        let state = &self.queues[queue.index()];
        let broker = &self.brokers[state.broker];
        let offset = ack.queue_offset;
        let limit = state.drained_to.unwrap_or(state.seen_end);
        let unread = !self.draining && offset >= limit || state.abandoned_at.is_some_and(|at| offset >= at);
        if offset < state.kept_from() {
            self.report.expired += 1;
            return;
        }
        if let Some(window) = lost_to_cut(&broker.cuts, ack, oldest_survivor) {
            self.report.lost_to_power_cut += 1;
            self.report.power_cut_loss_window = self.report.power_cut_loss_window.max(window);
            return;
        }
        let same_epoch = self.epoch_of(queue, ack) == Some(slot.epoch);
        if slot.content == Content::Message && !slot.holds(ack.id) && same_epoch {
            let other = slot.id();
            let detail = format!(
                "message {} of producer {} was read at this offset",
                other.sequence, other.producer
            );
            self.report_violation(Class::DuplicateOffset, queue, offset, Some(ack.id), detail);
        }
        let state = &self.queues[queue.index()];
        let elsewhere = self.sent(ack.id).is_some_and(|sent| sent.seen) && !state.is_retry_or_dlq;
        if slot.content == Content::Corrupt || elsewhere {
            // Already reported, as a corrupt body or an inconsistent offset.
        } else if self.brokers[state.broker].corruption_allowed {
            self.report.lost_to_corruption += 1;
        } else if unread {
            self.report.unseen += 1;
        } else {
            let detail = format!("acknowledged at tick {}; read up to {limit}", ack.ended);
            self.report_violation(Class::Lost, queue, offset, Some(ack.id), detail);
        }
    }

    /// Checks every offset that a reader skipped without receiving a message.
    fn check_holes(&mut self, queue: QueueIndex, acks: &[Ack]) {
        let state = &mut self.queues[queue.index()];
        let mut holes = std::mem::take(&mut state.holes);
        if self.brokers[state.broker].corruption_allowed {
            return;
        }
        holes.sort_unstable();
        let kept_from = state.kept_from();
        let mut from = kept_from;
        for hole in holes {
            // Several readers may have skipped the same offset. Check it only once.
            let new = Hole {
                from: hole.from.max(from),
                ..hole
            };
            from = from.max(hole.to);
            if new.from < new.to {
                self.check_hole(queue, new, acks);
            }
        }
    }

    fn check_hole(&mut self, queue: QueueIndex, hole: Hole, acks: &[Ack]) {
        let state = &self.queues[queue.index()];
        let later: Vec<(u64, MessageId)> = filled(state, hole).map(|(offset, slot)| (offset, slot.id())).collect();
        let mut known: Vec<u64> = later.iter().map(|entry| entry.0).collect();
        let first = acks.partition_point(|ack| ack.queue_offset < hole.from);
        let acked = acks[first..].iter().map(|ack| ack.queue_offset);
        known.extend(acked.take_while(|offset| *offset < hole.to));
        known.sort_unstable();
        known.dedup();
        let missing = hole.to - hole.from - known.len() as u64;
        if (1..INTENDED_GAP_MIN).contains(&missing) {
            let detail = format!("{missing} offsets in {}..{} have no known message", hole.from, hole.to);
            self.report_violation(Class::Gap, queue, hole.from, None, detail);
        }
        for (offset, id) in later {
            let detail = "a reader skipped it, but it was delivered later".to_owned();
            self.report_violation(Class::LostThenReread, queue, offset, Some(id), detail);
        }
    }

    /// Checks ordering per producer and per sharding key: if message B was sent after message A was acknowledged, B
    /// must have the higher offset.
    fn check_order(&mut self, queue: QueueIndex) {
        if self.queues[queue.index()].is_retry_or_dlq {
            return;
        }
        // Scan backwards, tracking the earliest acknowledgement among the messages at higher offsets.
        let mut by_producer: HashMap<u32, Tick> = HashMap::new();
        let mut by_key: HashMap<u32, Tick> = HashMap::new();
        let mut wrong = Vec::new();
        for (offset, slot) in self.queues[queue.index()].slots.iter().rev() {
            let id = slot.id();
            let Some(sent) = self.sent(id).filter(|_sent| self.is_present(slot)) else {
                continue;
            };
            let is_reordered = |ends: &HashMap<u32, Tick>, of| ends.get(&of).is_some_and(|ended| *ended < sent.began);
            if is_reordered(&by_producer, id.producer) {
                wrong.push((offset, id, "producer"));
            } else if sent.sharding_key != NO_KEY && is_reordered(&by_key, sent.sharding_key) {
                wrong.push((offset, id, "sharding key"));
            }
            if sent.acknowledged_at(queue, offset) {
                let earliest = |ends: &mut HashMap<u32, Tick>, of| {
                    let ended = ends.entry(of).or_insert(Tick::MAX);
                    *ended = (*ended).min(sent.ended);
                };
                earliest(&mut by_producer, id.producer);
                if sent.sharding_key != NO_KEY {
                    earliest(&mut by_key, sent.sharding_key);
                }
            }
        }
        for (offset, id, scope) in wrong {
            let detail =
                format!("it precedes a message with the same {scope} that was acknowledged before it was sent");
            self.report_violation(Class::Reorder, queue, offset, Some(id), detail);
        }
    }

    /// Checks that each reported end offset covers all messages that were acknowledged before the request.
    fn check_ends(&mut self, queue: QueueIndex, acks: &[Ack]) {
        let mut ends = std::mem::take(&mut self.queues[queue.index()].ends);
        ends.sort_unstable_by_key(|seen| seen.requested);
        let mut by_time: Vec<Ack> = acks.to_vec();
        by_time.sort_unstable_by_key(|ack| ack.ended);
        let mut acknowledged = by_time.into_iter().peekable();
        let (mut least, mut epoch) = (0, 0);
        for seen in ends {
            while let Some(ack) = acknowledged.next_if(|ack| ack.ended < seen.requested) {
                let Some(event_epoch) = self.epoch_of(queue, &ack) else {
                    continue;
                };
                // Messages that a power cut may have lost do not count after it.
                if event_epoch != epoch {
                    (least, epoch) = (0, event_epoch);
                }
                least = least.max(ack.queue_offset.saturating_add(1));
            }
            let event_epoch = self.epoch_at(queue, seen.requested);
            let cut_between = event_epoch != epoch || event_epoch != self.epoch_at(queue, seen.responded);
            let is_gap = seen.omits_gaps && least.saturating_sub(seen.end) >= INTENDED_GAP_MIN;
            if seen.end < least && !cut_between && !is_gap {
                let detail = format!("the reported end offset is {}, but must be at least {least}", seen.end);
                self.report_violation(Class::StaleEnd, queue, seen.end, None, detail);
            }
        }
    }
}

/// Returns the messages within a skipped offset range that were delivered in the same epoch as the skip.
fn filled(state: &Queue, hole: Hole) -> impl Iterator<Item = (u64, &Slot)> {
    state
        .slots
        .range(hole.from, hole.to)
        .filter(move |(_offset, slot)| slot.content == Content::Message && slot.epoch == hole.epoch)
}

/// If a power cut can explain the loss of the message, returns the time from the acknowledgement to that power cut.
///
/// The candidates are the power cuts that occurred while the send request was in flight, and the first one after its
/// response. The acknowledgement must fall within the power cut's loss window, and no surviving message at a higher
/// offset may have been acknowledged before the power cut.
fn lost_to_cut(cuts: &[PowerCut], ack: &Ack, oldest_survivor: Tick) -> Option<Tick> {
    let first = cuts.partition_point(|cut| cut.tick < ack.began);
    let last = cuts.partition_point(|cut| cut.tick < ack.ended);
    let possible = cuts.iter().take(last + 1).skip(first);
    let mut possible = possible.filter(|cut| oldest_survivor >= cut.tick);
    possible.find_map(|cut| Some(cut.tick.saturating_sub(ack.ended)).filter(|window| *window <= cut.window))
}
