//! What one consumer group has in hand of one queue.
//!
//! Messages below `next` have been handed out at least once, or were not wanted. Those of them that are not done stand in `out`, until when
//! and how often; their time may be over. All others below `next` are done.

use metadata::meta::pop::{OutEvent, PopEvent};
use std::collections::{BTreeMap, BTreeSet};

/// Messages that a crash may have made forget that they were handed out: a receipt further beyond the last known one is made up.
const FORGOTTEN_MAX: i64 = 4096;

/// What one group has in hand of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueLedger {
    next: i64,
    since_ms: i64,
    attempt: String,
    out: BTreeMap<i64, Out>,
    /// The same messages by the end of their time.
    ends: BTreeSet<(i64, i64)>,
    /// Those that were carried forward, with the queue offset of their copy.
    copies: BTreeMap<i64, i64>,
}

/// A message that is out.
#[derive(Clone, Copy, Debug, Eq)]
struct Out {
    popped_at_ms: i64,
    invisible_ms: u32,
    /// How often it was handed out; 0 if nobody knows that it was.
    times: u32,
    /// When it becomes visible again; earlier than the fields above say if the wall clock has stepped back. Not logged.
    end_ms: i64,
    /// When this broker first saw it handed out. Not logged.
    first_popped_at_ms: i64,
}

impl PartialEq for Out {
    fn eq(&self, other: &Out) -> bool {
        (self.popped_at_ms, self.invisible_ms, self.times) == (other.popped_at_ms, other.invisible_ms, other.times)
    }
}

/// What a receipt is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The message is in the hand of whoever has the receipt, if perhaps beyond its time.
    InHand,
    /// The message was handed out again since.
    HandedOutAgain,
    /// The message is done.
    Done,
    /// The receipt is from before the group was sent elsewhere.
    BeforeReset,
    /// It may be right: a crash has taken the end of the log.
    Forgotten,
    /// Nothing was handed out under it.
    Unknown,
}

impl QueueLedger {
    /// A group that has nothing in hand and is at this message.
    #[must_use]
    pub fn at(queue_offset: i64) -> QueueLedger {
        QueueLedger {
            next: queue_offset,
            ..QueueLedger::default()
        }
    }

    /// The group's consumer offset.
    #[must_use]
    pub fn first_not_done(&self) -> i64 {
        self.out.first_key_value().map_or(self.next, |(&first, _)| first)
    }

    /// The first message that has never been handed out.
    #[must_use]
    pub fn next(&self) -> i64 {
        self.next
    }

    /// How many messages are not done.
    #[must_use]
    pub fn in_hand(&self) -> usize {
        self.out.len()
    }

    /// Messages whose time is over: those that wait longest, in their order.
    #[must_use]
    pub fn due(&self, now_ms: i64, max: usize) -> Vec<i64> {
        let over = self.ends.iter().take_while(|(end_ms, _)| *end_ms <= now_ms);
        let mut due: Vec<i64> = over.take(max).map(|&(_, queue_offset)| queue_offset).collect();
        due.sort_unstable();
        due
    }

    /// When the next message's time is over.
    #[must_use]
    pub fn first_end_ms(&self) -> Option<i64> {
        self.ends.first().map(|&(end_ms, _)| end_ms)
    }

    /// Until when a group that gets its messages in order is given nothing: something is out, and this is not the request repeated that
    /// got it.
    #[must_use]
    pub fn blocked_until_ms(&self, attempt: &str, now_ms: i64) -> Option<i64> {
        let end_ms = self.ends.last().map(|&(end_ms, _)| end_ms)?;
        (end_ms > now_ms && !self.is_repeated(attempt)).then_some(end_ms)
    }

    /// Whether a request for messages in order has got its answer already.
    #[must_use]
    pub fn is_repeated(&self, attempt: &str) -> bool {
        !attempt.is_empty() && self.attempt == attempt && !self.out.is_empty()
    }

    /// All that is not done, in order, for a request that is repeated.
    #[must_use]
    pub fn all_out(&self, max: usize) -> Vec<i64> {
        self.out.keys().take(max).copied().collect()
    }

    /// Whether a message is not done.
    #[must_use]
    pub fn is_out(&self, queue_offset: i64) -> bool {
        self.out.contains_key(&queue_offset)
    }

    /// Every in-flight message in order, with the queue offset of its copy if it was carried.
    pub fn in_flight(&self) -> impl Iterator<Item = (i64, Option<i64>)> {
        self.out.keys().map(|&offset| (offset, self.copy_of(offset)))
    }

    /// The queue offset of a message's copy, if it was carried.
    #[must_use]
    pub fn copy_of(&self, queue_offset: i64) -> Option<i64> {
        self.copies.get(&queue_offset).copied()
    }

    /// The first in-flight message that exists only in its own queue.
    #[must_use]
    pub fn first_not_carried(&self) -> Option<i64> {
        self.out
            .keys()
            .copied()
            .find(|offset| !self.copies.contains_key(offset))
    }

    /// The lowest queue offset among the copies.
    #[must_use]
    pub fn oldest_copy(&self) -> Option<i64> {
        self.copies.values().copied().min()
    }

    /// When an in-flight message becomes visible again.
    #[must_use]
    pub fn visible_at_ms(&self, queue_offset: i64) -> Option<i64> {
        self.out.get(&queue_offset).map(|out| out.end_ms)
    }

    /// The wall clock has stepped back by `step_ms`, or by an unknown amount if that is 0. No message stays invisible longer for it.
    pub fn follow_clock(&mut self, step_ms: i64, now_ms: i64) {
        for (&queue_offset, out) in &mut self.out {
            let latest_ms = now_ms.saturating_add(i64::from(out.invisible_ms));
            let end_ms = out.end_ms.saturating_sub(step_ms).min(latest_ms);
            if end_ms != out.end_ms {
                self.ends.remove(&(out.end_ms, queue_offset));
                self.ends.insert((end_ms, queue_offset));
                out.end_ms = end_ms;
            }
        }
    }

    /// How often a message has been handed out.
    #[must_use]
    pub fn times(&self, queue_offset: i64) -> u32 {
        self.out.get(&queue_offset).map_or(0, |out| out.times)
    }

    /// Messages are handed out; `next` is the first that was not looked at.
    #[must_use]
    pub fn hand_out(&self, messages: &[i64], next: i64, time: (i64, u32), attempt: &str) -> PopEvent {
        let end = next.max(self.next);
        let is_valid = |&offset: &i64| offset < end && (offset >= self.next || self.is_out(offset));
        assert!(
            messages.iter().all(is_valid),
            "{messages:?} are neither new nor in flight below {end}"
        );
        let again = u32::from(!self.is_repeated(attempt));
        let counted = |&queue_offset: &i64| (queue_offset, self.times(queue_offset).saturating_add(again).max(1));
        PopEvent::Out(OutEvent {
            popped_at_ms: time.0,
            invisible_ms: time.1,
            next: next.max(self.next),
            attempt: attempt.to_owned(),
            messages: messages.iter().map(counted).collect(),
        })
    }

    /// What a receipt for a message is worth. Nothing that was handed out since `known_since_ms` can have been forgotten.
    #[must_use]
    pub fn claim(&self, queue_offset: i64, popped_at_ms: i64, known_since_ms: i64) -> Claim {
        let out = self.out.get(&queue_offset);
        // Checked first, because the times below are not in order after the wall clock has stepped back.
        if out.is_some_and(|out| out.times > 0 && out.popped_at_ms == popped_at_ms) {
            return Claim::InHand;
        }
        // This broker knows every delivery since `known_since_ms`, so an earlier one was to a group or topic that has been
        // deleted or reset.
        let predates = |out: &Out| (known_since_ms..out.first_popped_at_ms).contains(&popped_at_ms);
        if popped_at_ms < self.since_ms || out.is_some_and(predates) {
            return Claim::BeforeReset;
        }
        if queue_offset < self.next {
            return match out {
                None => Claim::Done,
                Some(out) if out.popped_at_ms == popped_at_ms || out.times == 0 => Claim::InHand,
                Some(_) => Claim::HandedOutAgain,
            };
        }
        if popped_at_ms < known_since_ms && queue_offset - self.next < FORGOTTEN_MAX {
            Claim::Forgotten
        } else {
            Claim::Unknown
        }
    }

    /// A crash has made forget that a message was handed out, and those before it perhaps too.
    #[must_use]
    pub fn remember(&self, queue_offset: i64) -> PopEvent {
        PopEvent::Out(OutEvent {
            next: queue_offset + 1,
            messages: (self.next..=queue_offset).map(|forgotten| (forgotten, 0)).collect(),
            ..OutEvent::default()
        })
    }

    /// The time of a message that is out is changed. Where messages are given in order it goes on to count from when it was handed out.
    /// One that its consumer has left `untried` counts as handed out once less.
    #[must_use]
    pub fn change_time(&self, queue_offset: i64, time: (i64, u32), untried: bool) -> PopEvent {
        PopEvent::Out(OutEvent {
            popped_at_ms: time.0,
            invisible_ms: time.1,
            next: self.next,
            attempt: self.attempt.clone(),
            messages: vec![(queue_offset, self.times(queue_offset).max(1) - u32::from(untried))],
        })
    }

    /// The group's consumer offset is `queue_offset`, whoever has set it. Gives what follows from that.
    #[must_use]
    pub fn moved(&self, queue_offset: i64, now_ms: i64) -> Option<PopEvent> {
        let first = self.first_not_done();
        if queue_offset == first {
            return None;
        }
        if (first..=self.next).contains(&queue_offset) {
            // Pull consumers are done with these.
            let queue_offsets = self.out.range(..queue_offset).map(|(&done, _)| done).collect();
            return Some(PopEvent::Done { queue_offsets });
        }
        Some(PopEvent::Begin {
            queue_offset,
            since_ms: now_ms,
        })
    }

    /// Takes an event over.
    pub fn apply(&mut self, event: &PopEvent) {
        match event {
            PopEvent::Begin { queue_offset, since_ms } => {
                *self = QueueLedger::at(*queue_offset);
                self.since_ms = *since_ms;
            }
            PopEvent::Out(event) => {
                self.next = event.next;
                self.attempt.clone_from(&event.attempt);
                for &(queue_offset, times) in &event.messages {
                    self.put(
                        queue_offset,
                        Out {
                            popped_at_ms: event.popped_at_ms,
                            invisible_ms: event.invisible_ms,
                            times,
                            end_ms: event.popped_at_ms.saturating_add(i64::from(event.invisible_ms)),
                            first_popped_at_ms: event.popped_at_ms,
                        },
                    );
                }
            }
            PopEvent::Done { queue_offsets } => {
                for &queue_offset in queue_offsets {
                    if let Some(out) = self.out.remove(&queue_offset) {
                        self.ends.remove(&(out.end_ms, queue_offset));
                        self.copies.remove(&queue_offset);
                    }
                }
            }
            PopEvent::Carried { copies } => {
                let in_flight = copies.iter().filter(|(offset, _copy)| self.out.contains_key(offset));
                self.copies.extend(in_flight.copied());
            }
        }
        assert_eq!(
            self.out.len(),
            self.ends.len(),
            "an in-flight message has exactly one deadline"
        );
    }

    fn put(&mut self, queue_offset: i64, mut out: Out) {
        if let Some(before) = self.out.get(&queue_offset) {
            self.ends.remove(&(before.end_ms, queue_offset));
            out.first_popped_at_ms = out.first_popped_at_ms.min(before.first_popped_at_ms);
        }
        self.out.insert(queue_offset, out);
        self.ends.insert((out.end_ms, queue_offset));
    }

    /// Everything, as events in parts of so many messages.
    #[must_use]
    pub fn snapshot(&self, messages_max: usize) -> Vec<Vec<PopEvent>> {
        let mut parts = Vec::new();
        let mut events = vec![PopEvent::Begin {
            queue_offset: self.next,
            since_ms: self.since_ms,
        }];
        let mut count = 0;
        for (&queue_offset, out) in &self.out {
            if count == messages_max {
                parts.push(std::mem::take(&mut events));
                count = 0;
            }
            count += 1;
            let message = (queue_offset, out.times);
            match events.last_mut() {
                Some(PopEvent::Out(last))
                    if last.popped_at_ms == out.popped_at_ms && last.invisible_ms == out.invisible_ms =>
                {
                    last.messages.push(message);
                }
                _ => events.push(PopEvent::Out(OutEvent {
                    popped_at_ms: out.popped_at_ms,
                    invisible_ms: out.invisible_ms,
                    next: self.next,
                    attempt: self.attempt.clone(),
                    messages: vec![message],
                })),
            }
        }
        parts.push(events);
        let copies: Vec<(i64, i64)> = self.copies.iter().map(|(&offset, &copy)| (offset, copy)).collect();
        let carried = copies.chunks(messages_max).map(<[_]>::to_vec);
        parts.extend(carried.map(|copies| vec![PopEvent::Carried { copies }]));
        parts
    }
}
