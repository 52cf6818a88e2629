//! When the statistics of departed groups and deleted topics are removed.
//!
//! They normally stay for a day, like all others. A table that is nearly full removes them early, so that short-lived
//! groups do not crowd out the active ones.

use std::time::Duration;

/// Retention time of idle statistics, long enough for a 24-hour window to expire.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(25 * 3600);

/// The next step of a sweep over a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sweep {
    /// The number of keys to check.
    pub(crate) keys: usize,
    /// Departed entries that have been idle for longer are removed.
    pub(crate) idle_limit: Duration,
}

impl Sweep {
    pub(crate) const NORMAL: Sweep = Sweep {
        keys: 128,
        idle_limit: IDLE_MAX,
    };

    /// The sweep for a table of `count` entries that has room for `max`, if it is nearly full.
    pub(crate) fn early(count: usize, max: usize) -> Option<Sweep> {
        let seconds = if count >= max { 15 } else { 120 };
        (count > max / 4 * 3).then_some(Sweep {
            keys: 1024,
            idle_limit: Duration::from_secs(seconds),
        })
    }
}
