//! The table of held pulls, one per core.
//!
//! A pull is indexed by its queue. It is removed when a matching message arrives there, or at its deadline. Deadlines
//! are kept in an ordered set, so that a core with 40,000 held pulls sleeps until the first one instead of scanning
//! them all.

use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use shard::map::QueueKey;
use std::collections::BTreeSet;

/// The held pulls of a core. `P` is the state needed to resume a pull.
#[derive(Debug)]
pub(super) struct HeldPulls<P> {
    pulls: slab::Slab<Held<P>>,
    by_queue: HashMap<QueueKey, Vec<usize>>,
    deadlines: BTreeSet<(Instant, usize)>,
}

#[derive(Debug)]
struct Held<P> {
    queue: QueueKey,
    deadline: Instant,
    pull: P,
}

impl<P> Default for HeldPulls<P> {
    fn default() -> Self {
        HeldPulls {
            pulls: slab::Slab::new(),
            by_queue: hash_map(),
            deadlines: BTreeSet::new(),
        }
    }
}

impl<P> HeldPulls<P> {
    /// Holds a pull. Returns true if its deadline is now the earliest, in which case the expiry task must be woken.
    pub(super) fn hold(&mut self, queue: QueueKey, deadline: Instant, pull: P) -> bool {
        runtime::mark!("pull held");
        let key = self.pulls.insert(Held { queue, deadline, pull });
        self.by_queue.entry(queue).or_default().push(key);
        self.deadlines.insert((deadline, key));
        self.deadlines.first() == Some(&(deadline, key))
    }

    /// Whether any pull waits for this queue. This is the only lookup made for every new message.
    #[must_use]
    pub(super) fn waits_for(&self, queue: QueueKey) -> bool {
        !self.pulls.is_empty() && self.by_queue.contains_key(&queue)
    }

    /// Removes the pulls of a queue for which `wanted` returns true, oldest first.
    pub(super) fn take(&mut self, queue: QueueKey, mut wanted: impl FnMut(&P) -> bool) -> Vec<P> {
        let Some(keys) = self.by_queue.get_mut(&queue) else {
            return Vec::new();
        };
        let pulls = &self.pulls;
        let chosen: Vec<usize> = keys
            .extract_if(.., |&mut key| pulls.get(key).is_some_and(|held| wanted(&held.pull)))
            .collect();
        if keys.is_empty() {
            self.by_queue.remove(&queue);
        }
        chosen.into_iter().map(|key| self.remove(key)).collect()
    }

    /// Removes the pulls of any queue for which `wanted` returns true. Scans all pulls.
    pub(super) fn take_of_all(&mut self, wanted: impl Fn(&P) -> bool) -> Vec<P> {
        let held = self.pulls.iter().filter(|(_key, held)| wanted(&held.pull));
        let chosen: Vec<usize> = held.map(|(key, _held)| key).collect();
        let taken = chosen.into_iter().map(|key| {
            self.remove_from_queue(key);
            self.remove(key)
        });
        taken.collect()
    }

    /// Removes the pulls whose deadline has passed, earliest first.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<P> {
        let mut expired = Vec::new();
        while let Some(&(deadline, key)) = self.deadlines.first()
            && deadline <= now
        {
            self.remove_from_queue(key);
            expired.push(self.remove(key));
        }
        expired
    }

    #[must_use]
    pub(super) fn first_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _key)| deadline)
    }

    #[must_use]
    pub(super) fn len(&self) -> usize {
        self.pulls.len()
    }

    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.pulls.is_empty()
    }

    fn remove_from_queue(&mut self, key: usize) {
        let Some(queue) = self.pulls.get(key).map(|held| held.queue) else {
            return;
        };
        if let Some(keys) = self.by_queue.get_mut(&queue) {
            keys.retain(|&held| held != key);
            if keys.is_empty() {
                self.by_queue.remove(&queue);
            }
        }
    }

    fn remove(&mut self, key: usize) -> P {
        let held = self.pulls.remove(key);
        self.deadlines.remove(&(held.deadline, key));
        held.pull
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::model::ShardId;
    use std::time::Duration;

    fn queue(slot: usize) -> QueueKey {
        QueueKey {
            shard: ShardId::ZERO,
            slot,
        }
    }

    #[test]
    fn an_arrival_takes_only_the_pulls_of_its_queue_that_want_it() {
        let later = Instant::now() + Duration::from_secs(15);
        let mut held = HeldPulls::default();
        held.hold(queue(1), later, "a");
        held.hold(queue(1), later, "b");
        held.hold(queue(2), later, "c");
        assert_eq!(held.take(queue(1), |pull| *pull == "b"), ["b"]);
        assert!(held.waits_for(queue(1)) && held.waits_for(queue(2)));
        assert_eq!(held.take(queue(1), |_pull| true), ["a"]);
        assert!(!held.waits_for(queue(1)));
        assert_eq!(held.len(), 1);
    }

    #[test]
    fn pulls_expire_in_the_order_of_their_deadlines() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let mut held = HeldPulls::default();
        assert!(held.hold(queue(1), at(3), 3), "the first one is the first to expire");
        assert!(held.hold(queue(1), at(1), 1));
        assert!(!held.hold(queue(2), at(2), 2));
        assert_eq!(held.expire(at(2)), [1, 2]);
        assert_eq!(held.first_deadline(), Some(at(3)));
        assert!(held.waits_for(queue(1)) && !held.waits_for(queue(2)));
        assert_eq!(held.expire(at(9)), [3]);
        assert!(held.is_empty());
    }

    #[test]
    fn pulls_are_taken_from_all_queues() {
        let now = Instant::now();
        let mut held = HeldPulls::default();
        for number in 0..4 {
            held.hold(queue(number / 2), now, number);
        }
        assert_eq!(held.take_of_all(|pull| *pull != 1), [0, 2, 3]);
        assert!(held.waits_for(queue(0)) && !held.waits_for(queue(1)));
        assert_eq!(held.expire(now), [1]);
    }

    #[test]
    fn a_pull_that_was_taken_does_not_expire_again() {
        let now = Instant::now();
        let mut held = HeldPulls::default();
        held.hold(queue(1), now, "a");
        assert_eq!(held.take(queue(1), |_pull| true), ["a"]);
        assert!(held.expire(now + Duration::from_secs(1)).is_empty());
        assert_eq!(held.first_deadline(), None);
    }
}
