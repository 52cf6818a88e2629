//! Spreads durable writes evenly on a disk that limits its requests per period, as a cgroup does.
//!
//! Such a disk is fast until the budget of a period is used up, and then stalls. Its speed keeps the batches small, so
//! the budget carries few messages. Writes at even intervals have larger batches and no stalls.
//!
//! Writes can also stall for reasons that spacing does not remove. These rules bound the cost of that mistake:
//!
//! - The spacing is measured only while it is off, so it never compounds.
//! - It grows only if two measurements in a row agree, because any other stall inflates one.
//! - It is kept for no longer than the stalls have lasted.
//! - It is dropped if the stalls continue.

use runtime::Instant;
use std::ops::Range;
use std::time::Duration;

/// The minimum length of a measurement. It runs from the end of one stall to the end of another, so it spans whole
/// periods of a throttled disk. Without a final stall, it is discarded after twice this time.
const MEASUREMENT: Duration = Duration::from_millis(250);
/// The spacing is measured again after this time at the latest, because the disk's limit can change.
const KEEP_MAX: Duration = Duration::from_secs(30);
/// A write that takes this long has stalled.
const STALL_MIN: Duration = Duration::from_millis(10);
/// The disk is stalling if that takes at least one of this many parts of the time.
const STALLING_PARTS: u32 = 4;
/// One of this many parts is added to the measured interval. It covers the error, and the store's other requests.
const MARGIN_PARTS: u32 = 8;
const SPACING_MAX: Duration = Duration::from_millis(2);
/// Writes may start this much ahead of their schedule, which makes up for timers that fire late.
const TOLERANCE: Duration = Duration::from_millis(2);

/// The schedule of a store's durable writes.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The interval between the starts of writes. Zero unless the disk has been stalling.
    spacing: Duration,
    next_start: Option<Instant>,
    /// `None` until the next stall.
    phase: Option<Phase>,
    /// The last time span in which every measurement found the disk stalling, including their kept results.
    stalling: Option<Range<Instant>>,
    /// The mean interval between writes in the last of those measurements.
    last_interval: Duration,
}

/// A measurement, or the time for which its result is kept.
#[derive(Debug)]
struct Phase {
    start: Instant,
    /// `None` for a measurement.
    kept_for: Option<Duration>,
    writes: u32,
    /// The time during which any write was stalled.
    stalled: Duration,
    last_stall_end: Instant,
}

impl Pacing {
    /// Schedules a write, and returns how long it must wait.
    pub(super) fn schedule(&mut self, now: Instant) -> Duration {
        if self.spacing.is_zero() {
            return Duration::ZERO;
        }
        let start = self.next_start.map_or(now, |next| next.max(now));
        self.next_start = Some(start + self.spacing);
        (start - now).saturating_sub(TOLERANCE)
    }

    /// Adds a write that has just completed.
    pub(super) fn add(&mut self, began: Instant, now: Instant) {
        let has_stalled = now - began >= STALL_MIN;
        let Some(phase) = &mut self.phase else {
            self.phase = has_stalled.then(|| Phase::new(now, None));
            return;
        };
        phase.writes += 1;
        if has_stalled {
            phase.stalled += now - began.max(phase.last_stall_end);
            phase.last_stall_end = now;
        }
        let elapsed = now - phase.start;
        if elapsed < MEASUREMENT {
            return;
        }
        let is_stalling = phase.stalled * STALLING_PARTS >= elapsed;
        match phase.kept_for {
            None if !has_stalled && elapsed < 2 * MEASUREMENT => {}
            None if has_stalled && is_stalling => {
                let continued = self.stalling.take().filter(|last| phase.start - last.end < MEASUREMENT);
                let measured = elapsed / phase.writes;
                let (since, interval) = match continued {
                    Some(last) => (last.start, measured.min(self.last_interval)),
                    None => (phase.start, measured),
                };
                let length = (now - since).min(KEEP_MAX);
                (self.stalling, self.last_interval) = (Some(since..now + length), measured);
                self.spacing = (interval + interval / MARGIN_PARTS).min(SPACING_MAX);
                *phase = Phase::new(now, Some(length));
            }
            Some(length) if elapsed < length => {
                if is_stalling {
                    self.spacing = Duration::ZERO;
                }
            }
            _ => (self.spacing, self.phase) = (Duration::ZERO, None),
        }
    }
}

impl Phase {
    fn new(start: Instant, kept_for: Option<Duration>) -> Phase {
        Phase {
            start,
            kept_for,
            writes: 0,
            stalled: Duration::ZERO,
            last_stall_end: start,
        }
    }
}
