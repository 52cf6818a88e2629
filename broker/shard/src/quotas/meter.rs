//! The state of one quota, which all cores share.
//!
//! A meter records the time until which the traffic so far has used the quota (the generic cell rate algorithm). A
//! request may proceed once earlier traffic is paid for. Its own size delays only later requests, so a request of any
//! size gets through.

use protocol::quota::{Quota, QuotaUsage};
use runtime::Instant;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How far traffic may run ahead of its quota.
pub(super) const BURST: Duration = Duration::from_millis(100);
/// The period over which rates are measured.
const RATE_PERIOD: Duration = Duration::from_secs(1);
/// The minimum time between two log lines about one quota.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// An amount of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amount {
    pub messages: usize,
    pub bytes: usize,
}

/// What a quota did to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttled {
    Delayed,
    Refused,
    Dropped,
}

/// A change of limits replaces the meter, which cancels the debt from the old limits.
#[derive(Debug)]
pub struct Meter {
    pub quota: Quota,
    /// The remark of a rejected send. It is formatted once, because rejections must be cheap.
    pub remark: String,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    /// For messages and for bytes: the time until which the quota is used.
    used_until: [Instant; 2],
    pub(super) usage: QuotaUsage,
    /// The start of the current rate period, with the message and byte totals at that time.
    period: (Instant, u64, u64),
    logged: Option<Instant>,
    /// The pulls and pops that are waiting or reading.
    pub(super) readers: usize,
    /// The earliest time at which the next waiting reader may read.
    pub(super) next_read: Instant,
    pub(super) is_retired: bool,
}

impl Meter {
    pub(crate) fn new(quota: Quota, usage: QuotaUsage) -> Meter {
        let now = Instant::now();
        Meter {
            remark: format!(
                "[QUOTA]exceeded the {quota}; the message was not stored; fix: send more slowly, or raise the quota"
            ),
            quota,
            state: Mutex::new(State {
                used_until: [now; 2],
                usage,
                period: (now, usage.messages, usage.bytes),
                logged: None,
                readers: 0,
                next_read: now,
                is_retired: false,
            }),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks the meter as replaced or deleted, and returns its counters.
    pub(crate) fn retire(&self) -> QuotaUsage {
        let mut state = self.state();
        state.is_retired = true;
        state.usage
    }

    /// How long a request must wait for earlier traffic.
    #[must_use]
    pub fn debt(&self, now: Instant) -> Duration {
        let [messages, bytes] = self.state().used_until;
        (messages.max(bytes) - now).saturating_sub(BURST)
    }

    /// The time for which an amount uses each of the two limits.
    pub(super) fn cost(&self, amount: Amount) -> [Duration; 2] {
        let time = |count: usize, limit: Option<u64>| {
            let nanos = (count as u128 * 1_000_000_000).checked_div(limit.unwrap_or(0).into());
            Duration::from_nanos(u64::try_from(nanos.unwrap_or(0)).unwrap_or(u64::MAX))
        };
        [
            time(amount.messages, self.quota.messages_per_second),
            time(amount.bytes, self.quota.bytes_per_second),
        ]
    }

    pub fn charge(&self, now: Instant, amount: Amount) {
        let cost = self.cost(amount);
        let mut state = self.state();
        for (until, time) in state.used_until.iter_mut().zip(cost) {
            *until = now.max(*until) + time;
        }
        state.measure_rates(now);
        state.usage.messages += amount.messages as u64;
        state.usage.bytes += amount.bytes as u64;
    }

    /// Counts a request that this quota held back.
    pub fn note(&self, now: Instant, throttled: Throttled) {
        let mut state = self.state();
        match throttled {
            Throttled::Delayed => state.usage.delayed += 1,
            Throttled::Refused => state.usage.refused += 1,
            Throttled::Dropped => state.usage.dropped += 1,
        }
        if throttled == Throttled::Delayed || state.logged.is_some_and(|logged| now - logged < LOG_INTERVAL) {
            return;
        }
        state.logged = Some(now);
        let (refused, dropped) = (state.usage.refused, state.usage.dropped);
        drop(state);
        tracing::warn!(quota = %self.quota, refused, dropped, "a quota is exceeded; rejecting the excess sends");
    }

    #[must_use]
    pub fn usage(&self) -> QuotaUsage {
        let mut state = self.state();
        state.measure_rates(Instant::now());
        state.usage
    }
}

impl State {
    fn measure_rates(&mut self, now: Instant) {
        let (start, messages, bytes) = self.period;
        if now - start < RATE_PERIOD {
            return;
        }
        let rate = |count: u64| u64::try_from(u128::from(count) * 1000 / (now - start).as_millis()).unwrap_or(u64::MAX);
        self.usage.message_rate = rate(self.usage.messages - messages);
        self.usage.byte_rate = rate(self.usage.bytes - bytes);
        self.period = (now, self.usage.messages, self.usage.bytes);
    }
}
