//! What sends wait for: where the time between a message and its answer goes.

use crate::latency::Latencies;
use runtime::Instant;
use std::time::Duration;

/// What a send waits for, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The core that has its queue.
    Core,
    /// The group commit that it is a part of.
    Disk,
    /// Slaves that must have it too.
    Slaves,
}

/// Upper bounds in microseconds of the metric; bounds of [`Latencies`] too.
pub const STAGE_BOUNDS_US: [u64; 10] = [16, 64, 256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304];

impl Stage {
    /// All of them.
    pub const ALL: [Stage; 3] = [Stage::Core, Stage::Disk, Stage::Slaves];

    /// As metrics and the log have it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Core => "core",
            Stage::Disk => "disk",
            Stage::Slaves => "slaves",
        }
    }
}

/// How long one send waited at each stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits([Duration; 3]);

impl Waits {
    /// Of a send that came, was appended, was committed if it had to wait for slaves behind that, and is answered.
    #[must_use]
    pub fn new(arrived: Instant, appended: Instant, committed: Option<Instant>, answered: Instant) -> Waits {
        let committed = committed.unwrap_or(answered);
        Waits([appended - arrived, committed - appended, answered - committed])
    }

    /// From its arrival to its answer.
    #[must_use]
    pub fn all(&self) -> Duration {
        self.0.iter().sum()
    }

    /// What it waited for longest.
    #[must_use]
    pub fn longest(&self) -> (Stage, Duration) {
        let waits = Stage::ALL.into_iter().zip(self.0);
        waits
            .max_by_key(|(_stage, wait)| *wait)
            .unwrap_or((Stage::Core, Duration::ZERO))
    }
}

/// How long many sends waited.
#[derive(Clone, Debug, Default)]
pub struct Stages([Latencies; 3]);

impl Stages {
    /// Counts one send.
    pub fn record(&mut self, waits: &Waits) {
        for (latencies, wait) in self.0.iter_mut().zip(waits.0) {
            latencies.record(wait);
        }
    }

    /// Adds those of another core or time.
    pub fn merge(&mut self, other: &Stages) {
        for (latencies, more) in self.0.iter_mut().zip(&other.0) {
            latencies.merge(more);
        }
    }

    /// The waits at each stage.
    pub fn iter(&self) -> impl Iterator<Item = (Stage, &Latencies)> {
        Stage::ALL.into_iter().zip(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stages_of_a_send_come_to_its_time_and_the_longest_is_named() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let waits = Waits::new(start, at(1), Some(at(4)), at(30));
        assert_eq!(
            (waits.all(), waits.longest()),
            (at(30) - start, (Stage::Slaves, at(26) - start))
        );
        let alone = Waits::new(start, at(1), None, at(30));
        assert_eq!(alone.longest(), (Stage::Disk, at(29) - start));
        let mut stages = Stages::default();
        stages.record(&waits);
        stages.record(&alone);
        let mut both = stages.clone();
        both.merge(&stages);
        let disk = both.iter().find(|(stage, _waits)| *stage == Stage::Disk).unwrap().1;
        let histogram = disk.histogram(&STAGE_BOUNDS_US);
        assert_eq!(histogram.up_to().collect::<Vec<_>>(), [0, 0, 0, 0, 2, 2, 4, 4, 4, 4]);
        assert_eq!(histogram.sum(), 2 * 32_000);
    }
}
