//! When and why this broker last became master with a log that may lack messages. Doctor and the metrics report it.

use runtime::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A loss cannot be undone, so its report ends after this time.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Why a log may lack messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    PowerFailure,
    FailedSync,
    Restore,
    Promotion,
    ShortLog,
    /// Only the file `may-lack-messages` shows the loss.
    #[serde(other)]
    Marked,
}

impl LossCause {
    /// The name in metrics and in the runtime info.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            LossCause::PowerFailure => "power_failure",
            LossCause::FailedSync => "failed_sync",
            LossCause::Restore => "restore",
            LossCause::Promotion => "promotion",
            LossCause::ShortLog => "short_log",
            LossCause::Marked => "marked",
        }
    }

    #[must_use]
    pub fn explanation(self) -> &'static str {
        match self {
            LossCause::PowerFailure => "its machine lost power or crashed with ASYNC_FLUSH",
            LossCause::FailedSync => "a disk sync failed with ASYNC_FLUSH",
            LossCause::Restore => "its store was restored, copied or moved, and may be older than the original",
            LossCause::Promotion => "it was promoted without proof that it had all messages of the previous master",
            LossCause::ShortLog => "its log ended before a position that had been acknowledged",
            LossCause::Marked => "its store had the file accept-loss or may-lack-messages",
        }
    }
}

/// The part of the replica state that describes a possible loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PossibleLoss {
    pub cause: LossCause,
    /// When the broker became master, in Unix milliseconds.
    pub time_ms: i64,
}

/// Ages a loss by the monotonic clock, because the wall clock is often corrected soon after a power failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LossReport {
    pub(crate) loss: PossibleLoss,
    age_at_creation: Duration,
    created: Instant,
}

impl LossReport {
    pub(crate) fn new(loss: PossibleLoss) -> LossReport {
        let age_ms = runtime::wall_clock_ms().saturating_sub(loss.time_ms);
        LossReport {
            loss,
            age_at_creation: Duration::from_millis(age_ms.try_into().unwrap_or(0)),
            created: Instant::now(),
        }
    }

    /// The loss and its age, until the report ends.
    pub(crate) fn current(self) -> Option<(PossibleLoss, Duration)> {
        let age = self.age_at_creation + self.created.elapsed();
        (age < REPORTED_FOR).then_some((self.loss, age))
    }
}
