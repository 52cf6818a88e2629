//! Logs denied requests without letting a client fill the log.

use auth::Refusal;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;

/// Maximum number of distinct counters. Further denials share one counter.
const KINDS_MAX: usize = 1000;

/// Counts denied requests by user and resource, or by address for unknown senders.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<(String, String), u64>>);

impl Refusals {
    /// Counts a denied request. Logs it when its counter reaches a power of ten (1, 10, 100, ...).
    pub fn note(&self, refusal: &Refusal, request: impl Display, peer: IpAddr) {
        let mut kind = match refusal {
            Refusal::NoPermission { user, resource, .. } => (user.clone(), resource.clone()),
            Refusal::Signature { user } => (user.clone(), "signature".to_owned()),
            Refusal::Unsigned | Refusal::Malformed(_) => (peer.to_string(), "signature".to_owned()),
        };
        let mut counts = self.0.lock();
        if counts.len() >= KINDS_MAX && !counts.contains_key(&kind) {
            kind = ("others".to_owned(), String::new());
        }
        let count = counts.entry(kind).or_default();
        *count += 1;
        if 10_u64.checked_pow(count.ilog10()) == Some(*count) {
            tracing::warn!(target: "audit", times = *count, %request, %peer, cause = %refusal, "request denied");
        }
    }
}
