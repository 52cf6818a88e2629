//! Breaks the latency of a send down into stages.

use crate::latency::Latencies;
use runtime::Instant;
use runtime::stalls::Delay;
use std::time::Duration;

/// The stages of a send request, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Waiting for the core that owns the queue.
    Core,
    /// Waiting for the group commit.
    Disk,
    /// Waiting for slaves to replicate the message.
    Slaves,
}

/// The metric's bucket upper bounds, in microseconds. They are also bucket boundaries of [`Latencies`].
pub const STAGE_BOUNDS_US: [u64; 10] = [16, 64, 256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304];

impl Stage {
    pub const ALL: [Stage; 3] = [Stage::Core, Stage::Disk, Stage::Slaves];

    /// The name used in metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Core => "core",
            Stage::Disk => "disk",
            Stage::Slaves => "slaves",
        }
    }
}

/// The time that one send request spent in each stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits([Duration; 3]);

impl Waits {
    /// Computes the stage durations from a send request's timestamps. `committed` is set only if the request waited for
    /// slaves after the commit.
    #[must_use]
    #[inline]
    pub fn new(arrived: Instant, appended: Instant, committed: Option<Instant>, responded: Instant) -> Waits {
        let committed = committed.unwrap_or(responded);
        Waits([appended - arrived, committed - appended, responded - committed])
    }

    /// The time from arrival to response.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.0.iter().sum()
    }

    /// Returns the longest stage and its duration.
    #[must_use]
    pub fn longest(&self) -> (Stage, Duration) {
        let waits = Stage::ALL.into_iter().zip(self.0);
        waits
            .max_by_key(|(_stage, wait)| *wait)
            .unwrap_or((Stage::Core, Duration::ZERO))
    }

    /// Logs a slow send that was just answered.
    pub fn log_slow(&self) {
        let took = self.total();
        let (waited_for, waited, cause) = self.blame(&runtime::stalls::delay_during_last(took));
        tracing::warn!(
            took_ms = took.as_millis(),
            waited_for,
            for_ms = waited.as_millis(),
            cause,
            "sends are slow"
        );
    }

    /// The main reason for the wait, its duration, and the task or request that caused it. A core that is stalled or
    /// paused cannot notice that the disk or a slave has finished, which lengthens whichever stage the send is in.
    fn blame(&self, delay: &Delay) -> (&'static str, Duration, Option<String>) {
        let (stage, longest) = self.longest();
        if (delay.stalled + delay.paused) * 2 < longest {
            (stage.name(), longest, None)
        } else if delay.paused > delay.stalled {
            ("cpu", delay.paused, None)
        } else {
            (Stage::Core.name(), delay.stalled, delay.longest.map(|run| run.cause()))
        }
    }
}

/// A latency histogram for each stage.
#[derive(Clone, Debug, Default)]
pub struct Stages([Latencies; 3]);

impl Stages {
    /// Records one send.
    pub fn record(&mut self, waits: &Waits) {
        for (latencies, wait) in self.0.iter_mut().zip(waits.0) {
            latencies.record(wait);
        }
    }

    /// Adds the histograms of another core or period.
    pub fn merge(&mut self, other: &Stages) {
        for (latencies, more) in self.0.iter_mut().zip(&other.0) {
            latencies.merge(more);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (Stage, &Latencies)> {
        Stage::ALL.into_iter().zip(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_is_not_blamed_while_the_core_was_stalled_or_paused() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let waits = Waits::new(start, start, None, start + ms(2_000));
        let blamed = |stalled, paused| {
            let delay = Delay {
                stalled: ms(stalled),
                paused: ms(paused),
                longest: None,
            };
            let (reason, waited, _cause) = waits.blame(&delay);
            (reason, waited.as_millis())
        };
        assert_eq!(blamed(30, 20), ("disk", 2_000));
        assert_eq!(blamed(1_900, 20), ("core", 1_900));
        assert_eq!(blamed(30, 1_500), ("cpu", 1_500));
    }

    #[test]
    fn stages_sum_to_the_total_and_the_longest_is_identified() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let waits = Waits::new(start, at(1), Some(at(4)), at(30));
        assert_eq!(
            (waits.total(), waits.longest()),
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
