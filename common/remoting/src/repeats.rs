//! Limits the log lines that peers can cause.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;

/// Maximum number of distinct counters. Further events share one counter.
const KINDS_MAX: usize = 1000;
/// The counters restart after this time, so that a recent log still shows a lasting problem.
const PERIOD_MS: u64 = 3_600_000;

/// Shared by all cores, because a retrying client reaches each of them.
static FAILURES: Mutex<Repeats> = Mutex::new(Repeats {
    counts: BTreeMap::new(),
    since_ms: 0,
});

/// Counts events by their source and subject.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    counts: BTreeMap<(String, String), u64>,
    since_ms: i64,
}

impl Repeats {
    /// Returns the count if the event is to be logged, which is at each power of ten (1, 10, 100, ...).
    pub(crate) fn count(&mut self, mut kind: (String, String), now_ms: i64) -> Option<u64> {
        if now_ms.abs_diff(self.since_ms) >= PERIOD_MS {
            (self.counts, self.since_ms) = (BTreeMap::new(), now_ms);
        }
        if self.counts.len() >= KINDS_MAX && !self.counts.contains_key(&kind) {
            kind = ("others".to_owned(), String::new());
        }
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        (10_u64.checked_pow(count.ilog10()) == Some(*count)).then_some(*count)
    }
}

/// Counts a failed connection from `peer` to the local `port`. Returns the count if the failure is to be logged.
pub fn count_failure(peer: SocketAddr, port: u16, cause: &dyn Display) -> Option<u64> {
    // Lengths and times in the text differ between the attempts of one client.
    let cause = cause.to_string().replace(|letter: char| letter.is_ascii_digit(), "");
    let kind = (SocketAddr::new(peer.ip(), port).to_string(), cause);
    FAILURES.lock().count(kind, runtime::wall_clock_ms())
}

/// Logs why a connection to the local `port` is closed, unless the failure repeats.
pub fn log_closed(peer: SocketAddr, port: u16, cause: &dyn Display) {
    if let Some(times) = count_failure(peer, port, cause) {
        tracing::warn!(%peer, port, times, %cause, "connection closed");
    }
}

/// Logs that the server has no room for a connection, unless the failure repeats.
pub fn log_rejected(peer: SocketAddr, error: &dyn Display) {
    if let Some(times) = count_failure(peer, 0, error) {
        tracing::warn!(%peer, times, %error, "rejected an incoming connection");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_are_bounded_and_a_lasting_problem_is_logged_again_each_hour() {
        let mut repeats = Repeats::default();
        let mut count = |source: usize, now_ms| repeats.count((source.to_string(), String::new()), now_ms);
        assert_eq!(Vec::from_iter((0..500).filter_map(|_| count(0, 0))), [1, 10, 100]);
        assert_eq!((1..5000).filter_map(|source| count(source, 0)).count(), KINDS_MAX + 3);
        assert_eq!((count(0, 3_599_999), count(0, 3_600_000)), (None, Some(1)));
    }
}
