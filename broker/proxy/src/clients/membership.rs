//! What the proxy remembers about a client of a broadcasting group: when its member started each topic.
//!
//! The brokers log those times. This copy saves a receive from asking them, and serves while none of them has one.

use runtime::Instant;
use runtime::memory::{Reservation, Share};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// An unused start is dropped before the brokers forget it. Otherwise a new subscription would begin at the old time.
const UNUSED_MAX: Duration = Duration::from_secs(1800);
/// The memory of the table, and of a topic with the addresses of a few brokers.
const TABLE_BYTES: usize = 1000;
const TOPIC_BYTES: usize = 300;

pub(crate) struct Membership {
    pub(crate) member: String,
    topics: BTreeMap<String, Start>,
    memory: Reservation,
}

struct Start {
    /// In Unix milliseconds.
    since_ms: i64,
    /// The addresses of the masters that have logged a start.
    joined: Vec<String>,
    used: Instant,
}

impl Membership {
    pub(crate) fn new(member: &str, account: &Arc<Share>) -> Membership {
        let mut memory = account.reservation();
        memory.set(TABLE_BYTES + 2 * member.len());
        let (member, topics) = (member.to_owned(), BTreeMap::new());
        Membership { member, topics, memory }
    }

    /// Whether a topic has never been started, and there is memory to remember its start.
    pub(crate) fn may_add(&self, topic: &str) -> bool {
        !self.topics.contains_key(topic) && self.memory.share().has_headroom()
    }

    /// Returns the start of a topic, which is `since_ms` unless the member has one.
    pub(crate) fn begin(&mut self, topic: &str, since_ms: i64) -> i64 {
        if let Some(start) = self.current(topic) {
            return start.since_ms;
        }
        let (joined, used) = (Vec::new(), Instant::now());
        let bytes = self.memory.bytes() + TOPIC_BYTES + topic.len();
        // Without memory, each receive asks the brokers.
        if self.topics.contains_key(topic) || self.memory.try_grow_to(bytes) {
            self.topics.insert(topic.to_owned(), Start { since_ms, joined, used });
        }
        since_ms
    }

    /// Returns the start of a topic, if the master at this address has logged one.
    pub(crate) fn start_at(&mut self, topic: &str, address: &str) -> Option<i64> {
        let start = self.current(topic)?;
        start
            .joined
            .iter()
            .any(|known| known == address)
            .then_some(start.since_ms)
    }

    pub(crate) fn on_joined(&mut self, topic: &str, since_ms: i64, masters: Vec<String>) {
        if let Some(start) = self.topics.get_mut(topic) {
            (start.since_ms, start.joined) = (start.since_ms.min(since_ms), masters);
        }
    }

    fn current(&mut self, topic: &str) -> Option<&Start> {
        let start = self
            .topics
            .get_mut(topic)
            .filter(|start| start.used.elapsed() < UNUSED_MAX)?;
        start.used = Instant::now();
        Some(start)
    }
}
