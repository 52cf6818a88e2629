//! The longest time of the last while, the same for everybody who asks, however often.

use runtime::Instant;
use std::cell::Cell;
use std::time::Duration;

/// What is told is of the last one to two of these.
const PERIOD: Duration = Duration::from_secs(30);

/// It forgets.
#[derive(Debug)]
pub struct RecentMax {
    began: Cell<Instant>,
    /// Of this period, and of the one before.
    current: Cell<Duration>,
    before: Cell<Duration>,
}

impl RecentMax {
    /// Nothing yet.
    #[must_use]
    pub fn new(now: Instant) -> RecentMax {
        RecentMax {
            began: Cell::new(now),
            current: Cell::default(),
            before: Cell::default(),
        }
    }

    /// Notes a time, and tells the longest.
    pub fn with(&self, time: Duration, now: Instant) -> Duration {
        let age = now - self.began.get();
        if age >= PERIOD {
            let last = self.current.take();
            self.before.set(if age < 2 * PERIOD { last } else { Duration::ZERO });
            self.began.set(now);
        }
        self.current.set(self.current.get().max(time));
        self.current.get().max(self.before.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asking_changes_nothing_and_time_does() {
        let start = Instant::now();
        let recent = RecentMax::new(start);
        let at = |seconds| start + Duration::from_secs(seconds);
        let ms = Duration::from_millis;
        assert_eq!(recent.with(ms(7), at(1)), ms(7));
        assert_eq!(recent.with(ms(0), at(2)), ms(7));
        assert_eq!(recent.with(ms(3), at(31)), ms(7), "of the period before");
        assert_eq!(recent.with(ms(0), at(62)), ms(3));
        assert_eq!(recent.with(ms(0), at(130)), ms(0));
    }
}
