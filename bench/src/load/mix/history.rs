//! The recent end offsets of one queue, which tell the lagging group how far it may read.
//!
//! The first group records them as it reads. Without them, the lagging group would learn the age of a message only by
//! pulling it, and would then read the tail of every quiet queue.

use runtime::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// End offsets with the times at which they were seen, oldest first.
#[derive(Debug, Default)]
pub(super) struct History(VecDeque<(Instant, i64)>);

impl History {
    /// Records that all messages before `end_offset` existed at `now`.
    pub(super) fn record(&mut self, now: Instant, end_offset: i64) {
        self.0.push_back((now, end_offset));
    }

    /// Removes the entries that are at least `age` old, and returns the last of their offsets.
    pub(super) fn take_older(&mut self, now: Instant, age: Duration) -> Option<i64> {
        let count = self.0.partition_point(|(seen, _offset)| *seen + age <= now);
        self.0.drain(..count).next_back().map(|(_seen, offset)| offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_returned_once_and_only_when_it_is_old_enough() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut history = History::default();
        for (seconds, offset) in [(0, 10), (1, 20), (5, 30)] {
            history.record(at(seconds), offset);
        }
        let taken = [2, 5, 5, 8].map(|now| history.take_older(at(now), Duration::from_secs(3)));
        assert_eq!(taken, [None, Some(20), None, Some(30)]);
    }
}
