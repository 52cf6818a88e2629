//! Reads timers that are due soon ahead of time, in log order.
//!
//! Timers that are due together are scattered across the log. Reading them early keeps the disk's latency out of their
//! delivery, and in log order neighbouring records share a request. A *pass* reads the earliest timers that fit in the
//! cache. Delivery reads any others itself.

use super::lane::{Lane, Record};
use crate::read_limit::up_to_bytes;
use shard::message::OwnedMessage;
use std::collections::BTreeMap;

/// The read-ahead window. It is extended when less than `LEFT_MS` remains.
const SPAN_MS: i64 = 2_000;
const LEFT_MS: i64 = 1_000;
/// The maximum number of messages read in one pass.
const COUNT_MAX: usize = 1 << 15;
/// The most bytes that a shard keeps, however much memory the broker has.
const BYTES_MAX: usize = 64 << 20;
/// A cloud disk transfers about this many bytes in the time of one request.
const REQUEST_COST: u64 = 40 << 10;

/// The due time and record of a timer.
pub(super) type DueRecord = (i64, Record);

/// The timers of one shard that are being read ahead.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    slots: BTreeMap<DueRecord, Slot>,
    /// The size of the records in `slots`, read or not.
    bytes: usize,
    bytes_max: usize,
    /// The due time up to which timers have been selected for reading.
    until_ms: i64,
    pass: Option<Pass>,
}

#[derive(Debug)]
enum Slot {
    Wanted,
    /// `None` if the message is lost.
    Read(Option<OwnedMessage>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// It takes a disk less than half the time of one request per timer.
    Dense,
    Sparse,
}

impl ReadAhead {
    pub(super) fn new(bytes_max: usize) -> ReadAhead {
        ReadAhead {
            bytes_max: bytes_max.min(BYTES_MAX),
            ..ReadAhead::default()
        }
    }

    pub(super) fn clear(&mut self) {
        *self = ReadAhead {
            bytes_max: self.bytes_max,
            ..ReadAhead::default()
        };
    }

    /// Moves the start of the window to the earliest timer. Timers before it have been relocated or paused. If it is
    /// late and was never selected, as after a pause, the selection starts again.
    pub(super) fn start_at(&mut self, first_ms: i64, now_ms: i64) {
        while let Some(first) = self.slots.first_entry().filter(|first| first.key().0 < first_ms) {
            self.bytes -= first.remove_entry().0.1.size as usize;
        }
        if self.slots.is_empty() && first_ms < now_ms.saturating_sub(LEFT_MS) {
            self.until_ms = self.until_ms.min(first_ms.saturating_sub(1));
        }
    }

    /// Whether the window must be extended. A pass needs much of the cache, because a small one would be sparse.
    pub(super) fn wants_reading(&self, now_ms: i64) -> bool {
        let clock_stepped_back = self.until_ms > ReadAhead::end(now_ms);
        let is_short = self.until_ms < now_ms.saturating_add(LEFT_MS) && self.bytes <= self.bytes_max / 4;
        self.pass.is_none() && (is_short || clock_stepped_back)
    }

    /// The end of the window that starts at `now_ms`.
    fn end(now_ms: i64) -> i64 {
        now_ms.saturating_add(SPAN_MS)
    }

    /// The timers of a lane that the next pass can select.
    pub(super) fn candidates<'a>(&self, now_ms: i64, lane: &'a Lane) -> impl Iterator<Item = DueRecord> + use<'a> {
        let end_ms = ReadAhead::end(now_ms);
        let selected_ms = if self.until_ms > end_ms { 0 } else { self.until_ms };
        let timers = lane.due_after(selected_ms).take(COUNT_MAX);
        let timers = timers.map(|(turn, record)| (turn.due_ms(), record));
        up_to_bytes(self.bytes_max, timers, |entry| entry.1.size).take_while(move |entry| entry.0 <= end_ms)
    }

    /// Selects the timers to read now, in log order. `due` must contain the [`ReadAhead::candidates`] of each lane.
    pub(super) fn begin(&mut self, now_ms: i64, due: impl IntoIterator<Item = DueRecord>) -> Vec<DueRecord> {
        if self.until_ms > ReadAhead::end(now_ms) {
            self.clear();
        }
        let mut due: Vec<DueRecord> = due.into_iter().filter(|entry| entry.0 > self.until_ms).collect();
        due.sort_unstable();
        let fitting = up_to_bytes(self.bytes_max - self.bytes, &due, |entry| entry.1.size);
        due.truncate(fitting.take(COUNT_MAX).count());
        self.bytes += due.iter().map(|entry| entry.1.size as usize).sum::<usize>();
        self.until_ms = match due.last() {
            Some(&(last_ms, _record)) if due.len() == COUNT_MAX || self.bytes >= self.bytes_max => last_ms,
            _ => ReadAhead::end(now_ms),
        };
        self.slots.extend(due.iter().map(|&entry| (entry, Slot::Wanted)));
        due.sort_unstable_by_key(|&(_due_ms, record)| record);
        self.pass = Pass::over(&due);
        due
    }

    /// Whether the pass must still read a timer. Delivery may have taken it.
    pub(super) fn wants(&self, entry: DueRecord) -> bool {
        matches!(self.slots.get(&entry), Some(Slot::Wanted))
    }

    /// Caches a message, unless delivery has taken its timer.
    pub(super) fn keep(&mut self, entry: DueRecord, message: Option<OwnedMessage>) {
        if let Some(slot) = self.slots.get_mut(&entry) {
            *slot = Slot::Read(message);
        }
    }

    pub(super) fn end_reading(&mut self) {
        self.pass = None;
    }

    /// Whether the delivery of the next `count` timers should wait for the pass. They are late already, and reading
    /// them in their own order would take the disk from it.
    pub(super) fn is_worth_awaiting(&self, now_ms: i64, count: usize) -> bool {
        let next = self.slots.range(..(now_ms.saturating_sub(LEFT_MS), Record::default()));
        self.pass == Some(Pass::Dense) && next.take(count).any(|(_entry, slot)| matches!(slot, Slot::Wanted))
    }

    /// Removes a timer. Returns its message if that has been read.
    pub(super) fn take(&mut self, entry: DueRecord) -> Option<Option<OwnedMessage>> {
        let slot = self.slots.remove(&entry)?;
        self.bytes -= entry.1.size as usize;
        match slot {
            Slot::Wanted => None,
            Slot::Read(message) => Some(message),
        }
    }

    /// Returns the wake-up time for a message due at `due_ms`, early enough to prefetch it with adjacent messages.
    pub(super) fn wakes_for(&self, due_ms: i64, now_ms: i64) -> i64 {
        let early_ms = due_ms.saturating_sub(LEFT_MS);
        let is_early = self.pass.is_none() && due_ms > self.until_ms && early_ms > now_ms;
        if is_early { early_ms } else { due_ms }
    }
}

impl Pass {
    /// The kind of pass over timers in log order, if there are any.
    fn over(entries: &[DueRecord]) -> Option<Pass> {
        let steps = entries.iter().zip(entries.get(1..)?);
        let cost: u64 = steps
            .map(|(from, to)| (to.1.position - from.1.position).min(REQUEST_COST))
            .sum();
        let is_dense = 2 * cost < entries.len() as u64 * REQUEST_COST;
        Some(if is_dense { Pass::Dense } else { Pass::Sparse })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::Position;

    fn at(position: u64) -> Record {
        Record {
            position: Position::new(position),
            size: 1,
        }
    }

    #[test]
    fn a_pass_ends_with_the_message_that_fills_the_cache() {
        let mut ahead = ReadAhead::new(1 << 20);
        let large = (2, Record { size: 4 << 20, ..at(1) });
        assert_eq!(ahead.begin(5_000, [(1, at(2)), large, (3, at(3))]), [large, (1, at(2))]);
        ahead.end_reading();
        assert!(!ahead.wants_reading(5_000));
        assert!(ahead.take(large).is_none() && ahead.wants_reading(5_000));
        assert_eq!(ahead.begin(5_000, [large, (3, at(3))]), [(3, at(3))]);
    }

    #[test]
    fn timers_due_soon_are_read_once_in_log_order() {
        let mut ahead = ReadAhead::new(16 << 20);
        assert!(ahead.wants_reading(10_000));
        assert_eq!(
            ahead.begin(10_000, [(10_500, at(7)), (10_100, at(9)), (11_900, at(3))]),
            [(11_900, at(3)), (10_500, at(7)), (10_100, at(9))]
        );
        assert!(!ahead.wants_reading(11_500), "a read is in progress");
        for entry in [(11_900, at(3)), (10_500, at(7)), (10_100, at(9))] {
            ahead.keep(entry, None);
        }
        ahead.end_reading();
        assert!(!ahead.wants_reading(10_500) && ahead.wants_reading(11_001));
        assert!(matches!(ahead.take((10_100, at(9))), Some(None)));
        assert!(ahead.take((10_100, at(9))).is_none());
        // The second timer was delivered without the cache.
        ahead.start_at(11_900, 11_001);
        assert_eq!(
            ahead.begin(11_001, [(11_900, at(3)), (12_500, at(1))]),
            [(12_500, at(1))]
        );
        assert!(ahead.take((10_500, at(7))).is_none());
        assert!(matches!(ahead.take((11_900, at(3))), Some(None)));
    }

    #[test]
    fn a_burst_is_read_in_chunks_by_due_time() {
        let mut ahead = ReadAhead::new(16 << 20);
        let burst =
            || (0..COUNT_MAX as u64 * 2).map(|number| (1_000 + i64::try_from(number / 100).unwrap(), at(number)));
        let first = ahead.begin(900, burst());
        assert_eq!(first.len(), COUNT_MAX);
        ahead.end_reading();
        assert!(ahead.wants_reading(1_000));
        let second = ahead.begin(1_000, burst());
        let last_ms = first.iter().map(|&(due_ms, _record)| due_ms).max();
        assert!(second.len() > COUNT_MAX - 100 && second.iter().all(|&(due_ms, _record)| Some(due_ms) > last_ms));
    }

    #[test]
    fn only_late_timers_wait_and_only_for_a_dense_pass() {
        for (spacing, is_dense) in [(10 << 10, true), (50 << 10, false)] {
            let mut ahead = ReadAhead::new(16 << 20);
            let entries = ahead.begin(5_000, (0..100).map(|number| (5_000, at(number * spacing))));
            assert!(!ahead.is_worth_awaiting(5_500, 1));
            assert_eq!(ahead.is_worth_awaiting(7_000, 1), is_dense);
            ahead.keep(entries[0], None);
            assert!(ahead.take(entries[1]).is_none() && !ahead.wants(entries[1]));
            assert!(!ahead.is_worth_awaiting(7_000, 1));
            ahead.end_reading();
            assert!(
                !ahead.is_worth_awaiting(7_000, 100),
                "failed reads are left to delivery"
            );
        }
    }

    #[test]
    fn the_task_wakes_early_once_to_read_ahead() {
        let mut ahead = ReadAhead::new(16 << 20);
        assert_eq!(ahead.wakes_for(60_000, 1_000), 59_000);
        assert_eq!(ahead.begin(59_000, [(60_000, at(5))]), [(60_000, at(5))]);
        ahead.end_reading();
        assert_eq!(ahead.wakes_for(60_000, 59_000), 60_000);
    }
}
