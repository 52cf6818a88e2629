//! What was handed out: for each group and queue the offset behind the last message that it was given. In memory; admins see by it how
//! many messages a group has in hand.

use runtime::collections::{HashMap, hash_map};
use std::sync::Arc;

/// The pull offsets of one shard. A queue is its slot in the engine.
#[derive(Debug)]
pub struct PullOffsets(HashMap<Arc<str>, HashMap<usize, i64>>);

impl Default for PullOffsets {
    fn default() -> Self {
        PullOffsets(hash_map())
    }
}

impl PullOffsets {
    /// A group was given all messages of a queue up to `next`.
    pub fn note(&mut self, group: &Arc<str>, slot: usize, next: i64) {
        let queues = match self.0.get_mut(group) {
            Some(queues) => queues,
            None => self.0.entry(Arc::clone(group)).or_insert_with(hash_map),
        };
        queues.insert(slot, next);
    }

    /// Up to where a group was given a queue; 0 if it was given nothing.
    #[must_use]
    pub fn get(&self, group: &str, slot: usize) -> i64 {
        self.0
            .get(group)
            .and_then(|queues| queues.get(&slot))
            .copied()
            .unwrap_or(0)
    }

    /// Forgets all other queues.
    pub fn retain_queues(&mut self, exists: impl Fn(usize) -> bool) {
        self.0.retain(|_group, queues| {
            queues.retain(|&slot, _next| exists(slot));
            !queues.is_empty()
        });
    }

    /// A group was deleted.
    pub fn forget(&mut self, group: &str) {
        self.0.remove(group);
    }
}
