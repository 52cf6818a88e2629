//! Request latencies by request code and response code, for `rocketmq_rpc_latency`. Each core keeps its own cumulative
//! histograms.

use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::collections::HashMap;
use runtime::histogram::Histogram;
use std::time::Duration;

/// Bucket upper bounds, in microseconds. From 1 ms up they include RocketMQ's bounds, so that its dashboards work.
pub const RESPONSE_BOUNDS_US: [u64; 16] = [
    20, 50, 100, 200, 500, 1_000, 3_000, 5_000, 7_000, 10_000, 30_000, 100_000, 1_000_000, 2_000_000, 3_000_000,
    5_000_000,
];

/// Maximum number of distinct kinds per core. Clients can send arbitrary request codes.
const KINDS_MAX: usize = 1_024;

/// The labels that identify one response latency histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResponseKind {
    pub request: RequestCode,
    pub response: ResponseCode,
    /// The request was held for long polling.
    pub held: bool,
    /// The client did not expect a response.
    pub oneway: bool,
}

/// The latency histograms of one core.
#[derive(Clone, Debug, Default)]
pub struct ResponseLatencies(HashMap<ResponseKind, Histogram<16>>);

impl ResponseLatencies {
    /// Records one response. Beyond `KINDS_MAX`, new kinds are counted under request code 0.
    pub fn record(&mut self, mut kind: ResponseKind, latency: Duration) {
        if self.0.len() >= KINDS_MAX && !self.0.contains_key(&kind) {
            kind.request = RequestCode(0);
        }
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.entry(kind).or_default().record(&RESPONSE_BOUNDS_US, us);
    }

    /// Adds the histograms of another core.
    pub fn merge(&mut self, other: &ResponseLatencies) {
        for (kind, latencies) in &other.0 {
            self.0.entry(*kind).or_default().merge(latencies);
        }
    }

    /// Returns all histograms, sorted by kind.
    #[must_use]
    pub fn sorted(&self) -> Vec<(ResponseKind, Histogram<16>)> {
        let mut all: Vec<_> = self.0.iter().map(|(kind, latencies)| (*kind, *latencies)).collect();
        all.sort_unstable_by_key(|(kind, _latencies)| *kind);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_request_codes_use_bounded_memory() {
        let mut responses = ResponseLatencies::default();
        let kind = |code| ResponseKind {
            request: RequestCode(code),
            response: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
            held: false,
            oneway: false,
        };
        for code in 1..5_000 {
            responses.record(kind(code), Duration::from_micros(30));
        }
        let all = responses.sorted();
        assert_eq!(all.len(), KINDS_MAX + 1);
        assert_eq!(
            all.iter().map(|(_kind, latencies)| latencies.count()).sum::<u64>(),
            4_999
        );
        assert_eq!(all[0].0, kind(0));
    }
}
