//! Decides when a request that may succeed later is repeated.

use crate::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const ATTEMPTS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(25);
/// No attempt of a broker begins later than this, so that a consumer gets its error in time.
const RETRY_PERIOD: Duration = Duration::from_secs(3);

/// A bucket that has never responded may have a wrong address, which an operator wants to know soon.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_secs(20);
const OUTAGE_WAIT: Duration = Duration::from_mins(10);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The pause of a broker after this failed attempt, counted from 1. `None` if it gives up.
pub(super) fn brief_pause(attempt: u32, waited: Duration) -> Option<Duration> {
    (attempt < ATTEMPTS && waited < RETRY_PERIOD).then(|| PAUSE * attempt * attempt)
}

/// The retries of a command, which would lose its work if it gave up.
#[derive(Debug)]
pub(super) struct Patience {
    /// Called once per outage, with the time for which the command waits.
    report: fn(&Error, Duration),
    has_responded: AtomicBool,
    is_reported: AtomicBool,
}

impl Patience {
    pub(super) fn new(report: fn(&Error, Duration)) -> Patience {
        Patience {
            report,
            has_responded: AtomicBool::new(false),
            is_reported: AtomicBool::new(false),
        }
    }

    pub(super) fn note_response(&self) {
        self.has_responded.store(true, Ordering::Relaxed);
        self.is_reported.store(false, Ordering::Relaxed);
    }

    /// Like [`brief_pause`]. The pauses double, and vary so that parallel requests do not return together.
    pub(super) fn pause(&self, error: &Error, attempt: u32, waited: Duration) -> Option<Duration> {
        let limit = match self.has_responded.load(Ordering::Relaxed) {
            true => OUTAGE_WAIT,
            false => FIRST_RESPONSE_WAIT,
        };
        let left = limit.checked_sub(waited).filter(|left| !left.is_zero())?;
        if waited >= REPORT_AFTER && !self.is_reported.swap(true, Ordering::Relaxed) {
            (self.report)(error, limit);
        }
        let half = PAUSE_MAX.min(PAUSE * (1 << attempt.min(16))) / 2;
        let varied = runtime::rng::random_below(u64::try_from(half.as_micros()).unwrap_or(u64::MAX));
        Some(left.min(half + Duration::from_micros(varied)))
    }
}
