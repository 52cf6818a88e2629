//! The periods of wall clock time that do not count towards the age of stored data.

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// The tolerated difference between two clocks.
pub const TOLERANCE_MS: i64 = 3_600_000;
/// The maximum number of gaps. Beyond it, the oldest gaps are merged, which can only reduce the computed age of data.
const GAPS_MAX: usize = 256;

/// Ranges of milliseconds since 1970, in ascending order and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockGaps(pub(crate) Vec<Range<i64>>);

impl ClockGaps {
    /// Adds the period between two clock readings, unless it is within the tolerance.
    pub fn add_jump(&mut self, from_ms: i64, to_ms: i64) {
        if to_ms.saturating_sub(from_ms) > TOLERANCE_MS {
            self.add(from_ms..to_ms);
        }
    }

    fn add(&mut self, gap: Range<i64>) {
        let first = self.0.partition_point(|other| other.end <= gap.start);
        let end = self.0.partition_point(|other| other.start < gap.end).max(first);
        let merged = self
            .0
            .drain(first..end)
            .fold(gap, |gap, other| gap.start.min(other.start)..gap.end.max(other.end));
        self.0.insert(first, merged);
        if self.0.len() > GAPS_MAX {
            self.0[1].start = self.0[0].start;
            self.0.remove(0);
        }
    }

    /// Removes everything from this time on.
    pub fn truncate(&mut self, time_ms: i64) {
        self.0.retain_mut(|gap| {
            gap.end = gap.end.min(time_ms);
            gap.start < gap.end
        });
    }

    /// Replaces everything from this time on with the gaps of another clock.
    pub fn continue_with(&mut self, time_ms: i64, other: &ClockGaps) {
        self.truncate(time_ms);
        for gap in other.0.iter().filter(|gap| gap.end > time_ms) {
            self.add(gap.start.max(time_ms)..gap.end);
        }
    }

    /// The age of data with timestamp `stored_ms`; `None` if the timestamp is too far in the future to be valid.
    #[must_use]
    pub fn age(&self, stored_ms: i64, now_ms: i64) -> Option<Duration> {
        if stored_ms > now_ms.saturating_add(TOLERANCE_MS) {
            return None;
        }
        let overlaps = self
            .0
            .iter()
            .map(|gap| between(gap.start.max(stored_ms), gap.end.min(now_ms)));
        Some(overlaps.fold(between(stored_ms, now_ms), Duration::saturating_sub))
    }
}

/// Zero if `to_ms` is earlier.
pub(crate) fn between(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_gaps_are_counted_once_in_any_order() {
        let mut gaps = ClockGaps::default();
        for gap in [50..60, 10..20, 30..40, 15..35, 52..53] {
            gaps.add(gap);
        }
        assert_eq!(gaps.0, [10..40, 50..60]);
        assert_eq!(gaps.age(0, 100), Some(Duration::from_millis(60)));
        gaps.continue_with(30, &ClockGaps(vec![0..5, 25..32, 70..80]));
        assert_eq!(gaps.0, [10..30, 30..32, 70..80]);
    }
}
