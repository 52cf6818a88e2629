//! A group's retry policy in the form that each gRPC client reads.
//!
//! The protocol has two forms, a list and a formula. The Python and C++ clients read only the list, so every client
//! gets that, except the Node.js clients that read only the formula.

use crate::api::client_version::Release;
use crate::api::wire::{CustomizedBackoff, Duration as Span, ExponentialBackoff, RetryPolicy, Strategy};
use protocol::body::group::SubscriptionGroupConfig;

/// The longest timer of Node.js. A longer one fires at once.
const NODE_TIMER_MAX_MS: i64 = i32::MAX as i64;

/// How a client reads retry delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackoffFormat {
    /// Java, Go, Rust, C#, and Node.js from 1.1.0.
    List,
    /// Python drops the fraction of a second.
    WholeSeconds,
    /// C++ skips the first delay, and appends each list that it receives to the previous ones.
    ShiftedList,
    /// Node.js before 1.1.0 ignores a policy with a list, and takes the formula's seconds for milliseconds.
    FormulaInMilliseconds,
}

impl BackoffFormat {
    pub(crate) fn of(language: &str, release: Option<Release>) -> BackoffFormat {
        match (language, release) {
            ("PYTHON", _) => BackoffFormat::WholeSeconds,
            ("CPP", _) => BackoffFormat::ShiftedList,
            ("NODE_JS" | "HTTP", Some([1, 0, _])) => BackoffFormat::FormulaInMilliseconds,
            _ => BackoffFormat::List,
        }
    }

    /// Whether the client computes the group's delays from [`BackoffFormat::policy`], and not only similar ones.
    pub(crate) fn is_exact(self) -> bool {
        self == BackoffFormat::List
    }

    pub(crate) fn policy(self, config: &SubscriptionGroupConfig) -> RetryPolicy {
        let delays_ms = config.group_retry_policy.delays_ms();
        let list = |span: fn(i64) -> Span| {
            let next = delays_ms.iter().copied().map(span).collect();
            Strategy::Customized(CustomizedBackoff { next })
        };
        let strategy = match self {
            BackoffFormat::List | BackoffFormat::ShiftedList => list(Span::of_millis),
            BackoffFormat::WholeSeconds => list(|ms| Span::of_millis((ms + 999) / 1000 * 1000)),
            BackoffFormat::FormulaInMilliseconds => Strategy::Exponential(formula_in_milliseconds(config, &delays_ms)),
        };
        RetryPolicy {
            max_attempts: attempts_max(config),
            strategy: Some(strategy),
        }
    }
}

/// Returns the maximum delivery attempts per message. Even a negative number of retries allows the first one.
pub(crate) fn attempts_max(config: &SubscriptionGroupConfig) -> i32 {
    config.retry_max_times.max(0).saturating_add(1)
}

/// For a list, the formula starts at its first delay, and reaches its longest one at the same retry.
fn formula_in_milliseconds(config: &SubscriptionGroupConfig, delays_ms: &[i64]) -> ExponentialBackoff {
    let longest_ms = delays_ms.iter().copied().max().unwrap_or(0);
    // No factor makes 0 grow.
    let first_ms = delays_ms.first().copied().unwrap_or(0).max(1);
    let steps = delays_ms.iter().position(|&ms| ms == longest_ms).unwrap_or(0);
    let multiplier = match config.group_retry_policy.formula() {
        Some(formula) => formula.multiplier as f32,
        None => (longest_ms as f32 / first_ms as f32).powf(1.0 / steps.max(1) as f32),
    };
    let span = |ms: i64| Some(Span::of_millis(ms.min(NODE_TIMER_MAX_MS) * 1000));
    ExponentialBackoff {
        initial: span(first_ms),
        max: span(longest_ms),
        multiplier: multiplier.max(1.0),
    }
}
