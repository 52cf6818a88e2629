//! The planned lag of the last consumer group in the production mix.

use std::time::Duration;

/// Number of consumer groups. The first two read new messages, and the last is the lagging group.
pub const GROUPS: usize = 3;

/// The index of the lagging group.
pub const LAGGING: usize = 2;

/// The minimum age of the messages that the lagging group reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag(pub Duration);

impl Lag {
    /// How often the group polls each queue. Between polls, messages collect into batches, as for a real lagging
    /// consumer.
    #[must_use]
    pub fn poll_interval(self) -> Duration {
        (self.0 / 6).min(Duration::from_secs(1))
    }

    /// The maximum planned lag, which a message reaches if it just misses a poll.
    #[must_use]
    pub fn planned_max(self) -> Duration {
        self.0 + self.poll_interval()
    }
}
