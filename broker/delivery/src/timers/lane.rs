//! One queue of waiting messages: what of it has been delivered, and what is due next.
//!
//! Messages leave a lane in the order of their times, so one place in that order ([`Done`]) says what has been delivered, whatever waits. A message whose
//! time is not behind that place cannot enter: after a wall clock has been set back it takes another lane. Only the next ones are held in memory. The
//! others are found in the consume queue, whose entries have the time in place of the tag hash.

use protocol::message::waiting::{Done, Turn, key};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Messages of a lane that are held in memory, at most.
pub const NEAR_MAX: usize = 1 << 18;

/// One queue of waiting messages.
#[derive(Debug, Default)]
pub struct Lane {
    done: Done,
    /// The next ones, with the position of their record.
    near: BTreeMap<Turn, u64>,
    /// What waits from here on is in the consume queue alone; `None` if all is in `near`.
    far_from: Option<Turn>,
    /// While the consume queue is read: what has come meanwhile.
    fresh: Option<Vec<(Turn, u64)>>,
    /// Up to this time messages are being delivered.
    taking_ms: i64,
}

impl Lane {
    /// What has been delivered.
    #[must_use]
    pub fn done(&self) -> Done {
        self.done
    }

    /// The log says what has been delivered.
    pub fn set_done(&mut self, done: Done) {
        self.done = done;
        self.near.retain(|&turn, _position| done.leaves(turn));
    }

    /// Whether a message of this time can enter.
    #[must_use]
    pub fn takes(&self, due_ms: i64) -> bool {
        due_ms > self.closed_until_ms()
    }

    /// The latest time for which no message can enter.
    #[must_use]
    pub fn closed_until_ms(&self) -> i64 {
        self.done.last.due_ms().max(self.taking_ms)
    }

    /// Forgets the last delivery. Every message from `done.base` on must be pending.
    pub fn reopen(&mut self, done: Done) {
        self.taking_ms = 0;
        self.set_done(done);
    }

    /// Messages of this time are being delivered: none may come that would be due before them.
    pub fn take(&mut self, due_ms: i64) {
        self.taking_ms = self.taking_ms.max(due_ms);
    }

    /// A message has got its place in the log.
    pub fn add(&mut self, turn: Turn, position: u64) {
        if let Some(fresh) = &mut self.fresh {
            fresh.push((turn, position));
        }
        self.keep_if_near(turn, position);
    }

    fn keep_if_near(&mut self, turn: Turn, position: u64) {
        if !self.done.leaves(turn) || self.far_from.is_some_and(|far_from| turn >= far_from) {
            return;
        }
        self.near.insert(turn, position);
        if self.near.len() > NEAR_MAX
            && let Some((last, _position)) = self.near.pop_last()
        {
            self.far_from = Some(last);
        }
    }

    /// The next one.
    #[must_use]
    pub fn first(&self) -> Option<(Turn, u64)> {
        self.near.first_key_value().map(|(&turn, &position)| (turn, position))
    }

    /// Those that are due at a time, in order.
    pub fn due(&self, now_ms: i64) -> impl Iterator<Item = (Turn, u64)> + use<'_> {
        let due = self
            .near
            .iter()
            .take_while(move |(turn, _position)| turn.due_ms() <= now_ms);
        due.map(|(&turn, &position)| (turn, position))
    }

    /// These have been delivered, or stored again.
    pub fn remove(&mut self, turns: impl IntoIterator<Item = Turn>, done: Done) {
        for turn in turns {
            self.near.remove(&turn);
        }
        self.done = done;
    }

    /// The next one behind `last`.
    #[must_use]
    pub fn next_after(&self, last: Turn) -> Option<Turn> {
        let next = self.near.range((Bound::Excluded(last), Bound::Unbounded)).next();
        next.map(|(&turn, _position)| turn).or(self.far_from)
    }

    /// What will have been delivered when all up to `last` has. If no lane has more of its millisecond, that is `over`, and so are its recalls.
    #[must_use]
    pub fn done_with(&self, last: Turn, over: bool) -> Done {
        let end_of_ms = Turn {
            key: key(last.due_ms(), false),
            queue_offset: i64::MAX,
        };
        Done {
            last: if over { end_of_ms } else { last },
            base: self.done.base,
        }
    }

    /// Whether the consume queue is to be read again, since few of those that wait there alone are left in memory.
    #[must_use]
    pub fn wants_reading(&self) -> bool {
        self.far_from.is_some() && self.fresh.is_none() && self.near.len() < NEAR_MAX / 4
    }

    /// Whether there is more than what is in memory.
    #[must_use]
    pub fn has_far(&self) -> bool {
        self.far_from.is_some()
    }

    /// How many wait, as far as memory knows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.near.len()
    }

    /// The consume queue is about to be read, from [`Done::base`] on. What it gives goes into the lane returned.
    pub fn begin_reading(&mut self) -> Lane {
        self.fresh = Some(Vec::new());
        Lane {
            done: self.done,
            ..Lane::default()
        }
    }

    /// Takes one out of the consume queue. Says whether it waits.
    pub fn read(&mut self, turn: Turn, position: u64) -> bool {
        self.keep_if_near(turn, position);
        self.done.leaves(turn)
    }

    /// The consume queue has been read: no message below `base` waits.
    pub fn end_reading(&mut self, read: Lane, base: i64) {
        let fresh = self.fresh.take().unwrap_or_default();
        // If the lane was reopened meanwhile, the reader took its new messages for delivered ones.
        let base = if read.done.last > self.done.last { 0 } else { base };
        let done = Done {
            last: self.done.last,
            base: self.done.base.max(base),
        };
        let taking_ms = self.taking_ms;
        *self = Lane { taking_ms, ..read };
        self.set_done(done);
        for (turn, position) in fresh {
            self.keep_if_near(turn, position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(due_ms: i64, queue_offset: i64) -> Turn {
        Turn {
            key: key(due_ms, false),
            queue_offset,
        }
    }

    fn recall(due_ms: i64, queue_offset: i64) -> Turn {
        Turn {
            key: key(due_ms, true),
            queue_offset,
        }
    }

    fn due(lane: &Lane, now_ms: i64) -> Vec<i64> {
        lane.due(now_ms).map(|(turn, _position)| turn.queue_offset).collect()
    }

    #[test]
    fn messages_are_due_by_time_and_then_as_they_came_behind_their_recalls() {
        let mut lane = Lane::default();
        for turn in [message(7, 0), message(5, 1), message(5, 2), recall(5, 3), message(6, 4)] {
            lane.add(turn, 0);
        }
        assert_eq!(due(&lane, 4), [0; 0]);
        assert_eq!(due(&lane, 6), [3, 1, 2, 4]);
    }

    #[test]
    fn recalls_come_again_after_a_restart_in_the_midst_of_their_millisecond() {
        let turns = [recall(5, 3), message(5, 1), message(5, 2)];
        let mut lane = Lane::default();
        turns.iter().for_each(|&turn| lane.add(turn, 0));
        assert_eq!(lane.next_after(message(5, 1)), Some(message(5, 2)));
        let done = lane.done_with(message(5, 1), false);
        let mut restarted = Lane::default();
        restarted.set_done(done);
        turns.iter().for_each(|&turn| restarted.add(turn, 0));
        assert_eq!(due(&restarted, 9), [3, 2], "what is delivered stays so");
        restarted.set_done(restarted.done_with(message(5, 2), true));
        assert_eq!(due(&restarted, 9), [0; 0], "the millisecond is over");
        assert!(!restarted.takes(5) && restarted.takes(6));
    }

    #[test]
    fn what_is_too_much_for_memory_is_found_again_in_the_queue() {
        let mut lane = Lane::default();
        let count = i64::try_from(NEAR_MAX).unwrap() + 10;
        // The later they came, the earlier they are due.
        let turn = |number: i64| message(2 * count - number, number);
        (0..count).for_each(|number| lane.add(turn(number), 0));
        assert!(lane.has_far() && lane.count() == NEAR_MAX);
        let first: Vec<i64> = (10..count).rev().collect();
        assert_eq!(due(&lane, i64::MAX), first);
        lane.set_done(lane.done_with(turn(10), true));
        assert!(lane.wants_reading());
        let mut read = lane.begin_reading();
        lane.add(message(2 * count + 1, count), 0);
        let waiting: Vec<i64> = (0..count).filter(|&number| read.read(turn(number), 0)).collect();
        assert_eq!(waiting, (0..10).collect::<Vec<i64>>());
        lane.end_reading(read, 0);
        let rest: Vec<i64> = (0..10).rev().chain([count]).collect();
        assert_eq!(due(&lane, i64::MAX), rest, "and what came meanwhile is there");
        assert!(!lane.has_far());
    }
}
