//! The records of the stall detector: totals for the process, and the latest long runs of each thread.

use super::{THRESHOLD, TaskName};
use crate::clock::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The number of long runs that a thread remembers. They cover at least five seconds.
const RUNS_MAX: usize = 512;
/// A thread logs one stall per interval, plus any that is twice as long as the last one logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stall counts as recent.
const RECENT: Duration = Duration::from_secs(600);

/// One uninterrupted run of a task.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    pub(super) task: TaskName,
    pub(super) request: Option<&'static str>,
    /// The CPU time that the run used.
    pub cpu: Duration,
    pub(super) elapsed: Duration,
    pub(super) ended: Instant,
}

impl Run {
    /// The name of the request that the run served, or else of its task.
    #[must_use]
    pub fn cause(&self) -> String {
        self.request.map_or_else(|| self.task.to_string(), str::to_owned)
    }

    fn is_stall(&self) -> bool {
        self.cpu > THRESHOLD
    }

    fn off_cpu(&self) -> Duration {
        self.elapsed.saturating_sub(self.cpu)
    }

    fn keep_if_longest(self, longest: &mut Option<Run>) {
        if longest.is_none_or(|longest| self.cpu > longest.cpu) {
            *longest = Some(self);
        }
    }
}

/// Totals since the process started to serve.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The number of stalls.
    pub stalls: u64,
    /// The CPU time of all stalls.
    pub stalled: Duration,
    /// The time that all pauses spent off the CPU.
    pub paused: Duration,
    /// The run that used the most CPU time, even if it was no stall.
    pub longest: Option<Run>,
    /// The longest recent stall. It is forgotten after ten minutes.
    pub recent: Option<Run>,
}

impl Summary {
    pub(super) const EMPTY: Summary = Summary {
        stalls: 0,
        stalled: Duration::ZERO,
        paused: Duration::ZERO,
        longest: None,
        recent: None,
    };

    pub(super) fn add(&mut self, run: Run) {
        run.keep_if_longest(&mut self.longest);
        if run.off_cpu() > THRESHOLD {
            self.paused += run.off_cpu();
        }
        if run.is_stall() {
            self.stalls += 1;
            self.stalled += run.cpu;
            self.expire(run.ended);
            run.keep_if_longest(&mut self.recent);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.recent.take_if(|recent| now - recent.ended > RECENT);
    }
}

/// The time that a thread lost to long runs during some period.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delay {
    /// The CPU time of stalls.
    pub stalled: Duration,
    /// The time that long runs spent off the CPU.
    pub paused: Duration,
    /// The longest stall.
    pub longest: Option<Run>,
}

/// The latest long runs of one thread, and its log rate limit.
#[derive(Debug, Default)]
pub(super) struct History {
    runs: VecDeque<Run>,
    logged: Option<Run>,
    unlogged: u64,
}

impl History {
    /// Records a run. If it must be logged, returns the number of stalls that were not logged since the last one.
    pub(super) fn add(&mut self, run: Run, log_above: Duration) -> Option<u64> {
        if run.elapsed <= THRESHOLD {
            return None;
        }
        if self.runs.len() == RUNS_MAX {
            self.runs.pop_front();
        }
        self.runs.push_back(run);
        if run.cpu <= log_above {
            return None;
        }
        let is_due = |logged: Run| run.ended - logged.ended >= LOG_INTERVAL || run.cpu >= logged.cpu * 2;
        if self.logged.is_none_or(is_due) {
            self.logged = Some(run);
            return Some(std::mem::take(&mut self.unlogged));
        }
        self.unlogged += 1;
        None
    }

    pub(super) fn delay(&self, now: Instant, period: Duration) -> Delay {
        let mut delay = Delay::default();
        for run in self.runs.iter().rev().take_while(|run| now - run.ended < period) {
            // The oldest run may have begun before the period.
            let overlap = run.elapsed.min(period - (now - run.ended));
            delay.paused += run.off_cpu().min(overlap);
            if run.is_stall() {
                delay.stalled += run.cpu.min(overlap);
                run.keep_if_longest(&mut delay.longest);
            }
        }
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn run(ended: Instant, cpu_ms: u64, elapsed_ms: u64) -> Run {
        Run {
            task: TaskName::of::<()>(),
            request: None,
            cpu: ms(cpu_ms),
            elapsed: ms(elapsed_ms),
            ended,
        }
    }

    #[test]
    fn the_log_is_rate_limited_but_never_hides_a_much_longer_stall() {
        let (start, mut history) = (Instant::now(), History::default());
        let mut add = |at_ms, cpu_ms| history.add(run(start + ms(at_ms), cpu_ms, 900), THRESHOLD);
        assert_eq!(add(0, 5), None, "a descheduled task is innocent");
        assert_eq!([add(1_000, 20), add(2_000, 30), add(3_000, 30)], [Some(0), None, None]);
        assert_eq!([add(4_000, 40), add(5_000, 11)], [Some(2), None]);
        assert_eq!(add(14_000, 11), Some(1));
    }

    #[test]
    fn a_delay_counts_only_its_period_and_the_history_is_bounded() {
        let (start, mut history) = (Instant::now(), History::default());
        for second in 1..=1_000 {
            history.add(run(start + ms(second * 1_000), 100, 120), THRESHOLD);
        }
        assert_eq!(history.runs.len(), RUNS_MAX);
        let delay = history.delay(start + ms(1_000_000), ms(1_050));
        assert_eq!((delay.stalled, delay.paused), (ms(150), ms(40)));
    }

    #[test]
    fn the_summary_separates_stalls_from_pauses_and_forgets_old_stalls() {
        let (start, mut summary) = (Instant::now(), Summary::EMPTY);
        summary.add(run(start, 300, 301));
        summary.add(run(start, 2, 502));
        summary.add(run(start + RECENT * 2, 20, 20));
        assert_eq!((summary.stalls, summary.stalled, summary.paused), (2, ms(320), ms(500)));
        let cpu = |run: Option<Run>| run.map(|run| run.cpu);
        assert_eq!(
            (cpu(summary.longest), cpu(summary.recent)),
            (Some(ms(300)), Some(ms(20)))
        );
    }
}
