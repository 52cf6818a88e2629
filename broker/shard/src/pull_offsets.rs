//! Pull offsets: for each group and queue, the offset after the last delivered message. They are kept in memory only,
//! to report how many messages a group has in flight.

use runtime::collections::{HashMap, hash_map};
use std::sync::Arc;

/// The pull offsets of one shard, by group and engine queue slot.
#[derive(Debug)]
pub struct PullOffsets(HashMap<Arc<str>, HashMap<usize, i64>>);

impl Default for PullOffsets {
    fn default() -> Self {
        PullOffsets(hash_map())
    }
}

impl PullOffsets {
    /// Records that all messages of a queue before `next` were delivered to a group.
    pub fn note(&mut self, group: &Arc<str>, slot: usize, next: i64) {
        let queues = match self.0.get_mut(group) {
            Some(queues) => queues,
            None => self.0.entry(Arc::clone(group)).or_insert_with(hash_map),
        };
        queues.insert(slot, next);
    }

    /// A group's pull offset in a queue; 0 if nothing was delivered.
    #[must_use]
    pub fn get(&self, group: &str, slot: usize) -> i64 {
        self.0
            .get(group)
            .and_then(|queues| queues.get(&slot))
            .copied()
            .unwrap_or(0)
    }

    /// Removes the queues for which `exists` returns false.
    pub(crate) fn retain_queues(&mut self, exists: impl Fn(usize) -> bool) {
        self.0.retain(|_group, queues| {
            queues.retain(|&slot, _next| exists(slot));
            !queues.is_empty()
        });
    }

    /// Removes a deleted group.
    pub fn forget(&mut self, group: &str) {
        self.0.remove(group);
    }
}
