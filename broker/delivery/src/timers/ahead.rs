//! What is due soon, read before its time and in the order of the log.
//!
//! Messages that are due together lie all over the log, and for each of them its whole batch is read and checked. In the order of the log that is done
//! once for all that is due within two seconds, and not again for each message.

use shard::message::OwnedMessage;
use std::collections::BTreeMap;

/// How far ahead is looked, and when it is looked again: when less than the second is left.
const SPAN_MS: i64 = 2_000;
const LEFT_MS: i64 = 1_000;
/// Messages that are read for one look, and bytes of them that are kept. What is more is read when it is due.
const COUNT_MAX: usize = 1 << 15;
const BYTES_MAX: usize = 16 << 20;

/// When a message is due, and where it lies.
pub(super) type Place = (i64, u64);

/// Messages of one shard that have been read ahead; nothing where there was none to read.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    messages: BTreeMap<Place, Option<OwnedMessage>>,
    bytes: usize,
    /// Up to this time it has been looked.
    until_ms: i64,
    is_reading: bool,
}

impl Ahead {
    /// Whether it is time to look for what is due next.
    pub(super) fn wants_reading(&self, now_ms: i64) -> bool {
        let clock_stepped_back = self.until_ms > Ahead::end(now_ms);
        !self.is_reading && (self.until_ms < now_ms.saturating_add(LEFT_MS) || clock_stepped_back)
    }

    /// Up to when messages are looked for.
    pub(super) fn end(now_ms: i64) -> i64 {
        now_ms.saturating_add(SPAN_MS)
    }

    /// What is to be read now, in the order of the log, of all that is due up to [`Ahead::end`].
    pub(super) fn begin(&mut self, now_ms: i64, due: impl IntoIterator<Item = Place>) -> Vec<Place> {
        let mut due: Vec<Place> = due.into_iter().collect();
        due.sort_unstable();
        if self.until_ms > Ahead::end(now_ms) {
            *self = Ahead::default();
        }
        // What was due before the first of them has been delivered.
        let first = due.first().map_or(i64::MAX, |&(due_ms, _position)| due_ms);
        self.messages = self.messages.split_off(&(first, 0));
        self.bytes = self.messages.values().map(size).sum();
        due.retain(|&(due_ms, _position)| due_ms > self.until_ms);
        due.truncate(COUNT_MAX);
        self.until_ms = match due.last() {
            Some(&(last_ms, _position)) if due.len() == COUNT_MAX => last_ms,
            _ => Ahead::end(now_ms),
        };
        due.sort_unstable_by_key(|&(_due_ms, position)| position);
        self.is_reading = !due.is_empty();
        due
    }

    /// Keeps one. False if there is no room for more.
    pub(super) fn keep(&mut self, place: Place, message: Option<OwnedMessage>) -> bool {
        self.bytes += size(&message);
        self.messages.insert(place, message);
        self.bytes < BYTES_MAX
    }

    /// All is read, or there is no room.
    pub(super) fn end_reading(&mut self) {
        self.is_reading = false;
    }

    /// Gives one away, if it has been read.
    pub(super) fn take(&mut self, place: Place) -> Option<Option<OwnedMessage>> {
        let message = self.messages.remove(&place)?;
        self.bytes -= size(&message);
        Some(message)
    }

    /// When to wake up for a message that is due at `due_ms`: early enough to read it ahead with its neighbours.
    pub(super) fn wakes_for(&self, due_ms: i64, now_ms: i64) -> i64 {
        let early_ms = due_ms.saturating_sub(LEFT_MS);
        let is_early = !self.is_reading && due_ms > self.until_ms && early_ms > now_ms;
        if is_early { early_ms } else { due_ms }
    }
}

fn size(message: &Option<OwnedMessage>) -> usize {
    message.as_ref().map_or(0, OwnedMessage::size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_due_soon_is_read_once_and_in_the_order_of_the_log() {
        let mut ahead = Ahead::default();
        assert!(ahead.wants_reading(10_000));
        assert_eq!(
            ahead.begin(10_000, [(10_500, 7), (10_100, 9), (11_900, 3)]),
            [(11_900, 3), (10_500, 7), (10_100, 9)]
        );
        assert!(!ahead.wants_reading(11_500), "it is being read");
        for place in [(11_900, 3), (10_500, 7), (10_100, 9)] {
            assert!(ahead.keep(place, None));
        }
        ahead.end_reading();
        assert!(!ahead.wants_reading(10_500) && ahead.wants_reading(11_001));
        assert!(matches!(ahead.take((10_100, 9)), Some(None)));
        assert!(ahead.take((10_100, 9)).is_none());
        // The second one has been delivered by another way.
        assert_eq!(ahead.begin(11_001, [(11_900, 3), (12_500, 1)]), [(12_500, 1)]);
        assert!(ahead.take((10_500, 7)).is_none());
        assert!(matches!(ahead.take((11_900, 3)), Some(None)));
    }

    #[test]
    fn a_burst_is_looked_at_in_parts_by_time() {
        let mut ahead = Ahead::default();
        let burst = || (0..COUNT_MAX as u64 * 2).map(|number| (1_000 + i64::try_from(number / 100).unwrap(), number));
        let first = ahead.begin(900, burst());
        assert_eq!(first.len(), COUNT_MAX);
        ahead.end_reading();
        assert!(ahead.wants_reading(1_000));
        let second = ahead.begin(1_000, burst());
        let last_ms = first.iter().map(|&(due_ms, _position)| due_ms).max();
        assert!(second.len() > COUNT_MAX - 100 && second.iter().all(|&(due_ms, _position)| Some(due_ms) > last_ms));
    }

    #[test]
    fn who_waits_for_a_message_wakes_up_early_once() {
        let mut ahead = Ahead::default();
        assert_eq!(ahead.wakes_for(60_000, 1_000), 59_000);
        assert_eq!(ahead.begin(59_000, [(60_000, 5)]), [(60_000, 5)]);
        ahead.end_reading();
        assert_eq!(ahead.wakes_for(60_000, 59_000), 60_000);
    }
}
