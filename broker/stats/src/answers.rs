//! How long answers took, by request and what was answered: `rocketmq_rpc_latency`. Each core counts its own, from its start on.

use crate::histogram::Histogram;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::collections::{HashMap, hash_map};
use std::time::Duration;

/// Upper bounds in microseconds. From a millisecond on those of RocketMQ are among them, so that its dashboards find theirs.
pub const ANSWER_BOUNDS_US: [u64; 16] = [
    20, 50, 100, 200, 500, 1_000, 3_000, 5_000, 7_000, 10_000, 30_000, 100_000, 1_000_000, 2_000_000, 3_000_000,
    5_000_000,
];

/// Kinds that a core tells apart; peers may ask for any number.
const KINDS_MAX: usize = 1_024;

/// What is counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnswerKind {
    /// What was asked.
    pub request: RequestCode,
    /// What was answered.
    pub response: ResponseCode,
    /// It was held until there was something to answer.
    pub held: bool,
    /// Nobody waited for the answer.
    pub oneway: bool,
}

/// The answers of one core.
#[derive(Clone, Debug)]
pub struct Answers(HashMap<AnswerKind, Histogram<16>>);

impl Default for Answers {
    fn default() -> Self {
        Answers(hash_map())
    }
}

impl Answers {
    /// Counts one.
    pub fn record(&mut self, mut kind: AnswerKind, latency: Duration) {
        if self.0.len() >= KINDS_MAX && !self.0.contains_key(&kind) {
            kind.request = RequestCode(0);
        }
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.entry(kind).or_default().record(&ANSWER_BOUNDS_US, us);
    }

    /// Adds those of another core.
    pub fn merge(&mut self, other: &Answers) {
        for (kind, latencies) in &other.0 {
            self.0.entry(*kind).or_default().merge(latencies);
        }
    }

    /// All kinds, in order.
    #[must_use]
    pub fn sorted(&self) -> Vec<(AnswerKind, Histogram<16>)> {
        let mut all: Vec<_> = self.0.iter().map(|(kind, latencies)| (*kind, *latencies)).collect();
        all.sort_unstable_by_key(|(kind, _latencies)| *kind);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_peers_make_up_do_not_fill_the_memory() {
        let mut answers = Answers::default();
        let kind = |code| AnswerKind {
            request: RequestCode(code),
            response: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
            held: false,
            oneway: false,
        };
        for code in 1..5_000 {
            answers.record(kind(code), Duration::from_micros(30));
        }
        let all = answers.sorted();
        assert_eq!(all.len(), KINDS_MAX + 1);
        assert_eq!(
            all.iter().map(|(_kind, latencies)| latencies.count()).sum::<u64>(),
            4_999
        );
        assert_eq!(all[0].0, kind(0));
    }
}
