//! Monotonic and wall-clock time.
//!
//! Leases, timeouts and latencies use [`Instant`]. The wall clock may jump, so it is used only for times that users see
//! or RocketMQ stores: born and store timestamps, delivery times and retention.

#[cfg(feature = "sim")]
use crate::world::simulated;
use std::ops::{Add, Sub};
use std::sync::OnceLock;
use std::time::Duration;

/// A point of monotonic time, in nanoseconds since the process (or the simulated world) started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The current monotonic time.
    #[must_use]
    pub fn now() -> Instant {
        #[cfg(feature = "sim")]
        if let Some(here) = simulated() {
            return Instant(here.world.now());
        }
        let start_ns = process_start().ns;
        Instant(read_ns(libc::CLOCK_MONOTONIC).saturating_sub(start_ns))
    }

    /// Time since `self`; zero if `self` lies in the future.
    #[must_use]
    #[inline]
    pub fn elapsed(self) -> Duration {
        Instant::now() - self
    }

    /// Nanoseconds since the process or simulation started.
    #[must_use]
    pub fn as_nanos(self) -> u64 {
        self.0
    }

    #[cfg(feature = "sim")]
    pub(crate) fn from_nanos(nanos: u64) -> Instant {
        Instant(nanos)
    }

    pub(crate) fn to_tokio(self) -> tokio::time::Instant {
        tokio::time::Instant::from_std(process_start().instant + Duration::from_nanos(self.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    #[inline]
    fn add(self, delay: Duration) -> Instant {
        Instant(
            self.0
                .saturating_add(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub for Instant {
    type Output = Duration;

    #[inline]
    fn sub(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Wall-clock time in milliseconds since the Unix epoch, as RocketMQ stores it.
#[must_use]
pub fn wall_clock_ms() -> i64 {
    #[cfg(feature = "sim")]
    if let Some(here) = simulated() {
        return here.wall_clock_ms();
    }
    (read_ns(libc::CLOCK_REALTIME) / 1_000_000).cast_signed()
}

/// The start of the process, as two readings of the monotonic clock.
struct Start {
    ns: u64,
    instant: std::time::Instant,
}

#[inline]
fn process_start() -> &'static Start {
    static START: OnceLock<Start> = OnceLock::new();
    // `instant` is read last, so that a timer never fires before its deadline.
    START.get_or_init(|| Start {
        ns: read_ns(libc::CLOCK_MONOTONIC),
        instant: std::time::Instant::now(),
    })
}

/// Reads a clock as the standard library does, so that both agree under libfaketime. A time before the clock's epoch is
/// 0.
#[inline]
#[expect(
    unsafe_code,
    reason = "the standard library's conversions cost three times as much as the call"
)]
fn read_ns(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`, which is valid.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert!(status == 0, "Linux always has the monotonic and the wall clock");
    let Ok(seconds) = u64::try_from(time.tv_sec) else {
        return 0;
    };
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}
