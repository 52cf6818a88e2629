//! The send schedule of a fixed-rate run, and the thread that drives it.
//!
//! Request n is due at `start + n * interval`, and belongs to event loop n modulo the number of loops. Event loop
//! timers have a resolution of 1 ms, which is too coarse. Instead, a thread sleeps until the next request is due and
//! wakes its event loop. The thread wakes at most 10,000 times per second; at higher rates, several requests are sent
//! at once.

use crate::measure::number;
use runtime::Instant;
use runtime::sync::Notify;
use std::time::Duration;

/// Shortest sleep of the pacer thread.
const TICK_MIN: Duration = Duration::from_micros(100);
/// Longest sleep of the pacer thread, so that it notices when the run is stopped.
const TICK_MAX: Duration = Duration::from_millis(20);

/// The scheduled send times of a run's requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Schedule {
    /// When request 0 is due.
    pub start: Instant,
    interval_ns: f64,
    loops: u64,
}

impl Schedule {
    /// Creates a schedule with this total rate, distributed round-robin over `loops` event loops.
    #[must_use]
    pub fn new(start: Instant, requests_per_second: f64, loops: usize) -> Schedule {
        Schedule {
            start,
            // Fractional, because at 300,000 per second whole nanoseconds would be off by 1 in 10,000.
            interval_ns: (1e9 / requests_per_second).max(1.0),
            loops: loops.max(1) as u64,
        }
    }

    /// Returns the scheduled time of the run's request number `request`.
    #[must_use]
    pub fn due(&self, request: u64) -> Instant {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a run lasts less than 2^63 nanoseconds"
        )]
        let nanos = (number(request) * self.interval_ns) as u64;
        self.start + Duration::from_nanos(nanos)
    }

    /// Returns the scheduled time of request number `request` of event loop `index`.
    #[must_use]
    pub fn due_in(&self, index: usize, request: u64) -> Instant {
        self.due(request * self.loops + index as u64)
    }

    /// Returns how many requests of event loop `index` are due before `until`.
    #[must_use]
    pub fn requests_before(&self, index: usize, until: Instant) -> u64 {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a quotient of two positive numbers, far below 2^63"
        )]
        let all =
            (number((until - self.start).as_nanos().try_into().unwrap_or(u64::MAX)) / self.interval_ns).ceil() as u64;
        all.saturating_sub(index as u64).div_ceil(self.loops)
    }
}

/// Wakes each event loop when one of its requests is due. Blocks until `until`, or until `stopped` returns true.
pub fn run_pacer(schedule: Schedule, until: Instant, wakers: &[Notify], stopped: impl Fn() -> bool) {
    let mut next = 0_u64;
    while Instant::now() < until && !stopped() {
        let due = schedule.due(next);
        let now = Instant::now();
        if due > now {
            std::thread::sleep((due - now).clamp(TICK_MIN, TICK_MAX));
        } else {
            std::thread::sleep(TICK_MIN);
        }
        let now = Instant::now();
        let from = next;
        while schedule.due(next) <= now {
            next += 1;
        }
        for request in from..next.min(from + schedule.loops) {
            let index = usize::try_from(request % schedule.loops).unwrap_or(0);
            if let Some(waker) = wakers.get(index) {
                waker.notify_one();
            }
        }
    }
    // Wake all loops, so that they notice the end of the run.
    wakers.iter().for_each(Notify::notify_one);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_loops_share_one_even_schedule() {
        let start = Instant::now();
        let schedule = Schedule::new(start, 100.0, 3);
        assert_eq!(schedule.due_in(0, 0) - start, Duration::ZERO);
        assert_eq!(schedule.due_in(2, 0) - start, Duration::from_millis(20));
        assert_eq!(schedule.due_in(1, 4) - start, Duration::from_millis(130));
    }

    #[test]
    fn requests_due_before_the_end_are_counted_per_loop() {
        let start = Instant::now();
        let schedule = Schedule::new(start, 100.0, 3);
        // 0, 10, 20, ... 90 ms: ten requests, of which the first loop has four.
        let until = start + Duration::from_millis(100);
        let counts = [0, 1, 2].map(|index| schedule.requests_before(index, until));
        assert_eq!(counts, [4, 3, 3]);
    }

    #[test]
    fn a_fractional_interval_does_not_drift() {
        let start = Instant::now();
        let schedule = Schedule::new(start, 300_000.0, 2);
        let hour = schedule.due(300_000 * 3600) - start;
        assert!(
            hour.abs_diff(Duration::from_secs(3600)) < Duration::from_millis(1),
            "{hour:?}"
        );
    }
}
