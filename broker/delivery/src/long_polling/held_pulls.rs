//! The table of held pulls, one per core.
//!
//! A pull is removed when a matching message arrives in its queue, when its group changes its subscription, or at its
//! deadline. Each of these events has an index, so none scans the pulls that it does not concern.

use super::paged_slab::PagedSlab;
use metadata::split_map::SplitMap;
use runtime::Instant;
use shard::map::QueueKey;
use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;

/// The held pulls of a core. `P` is the state needed to resume a pull.
#[derive(Debug)]
pub(super) struct HeldPulls<P> {
    pulls: PagedSlab<Held<P>>,
    by_queue: Lists<QueueKey>,
    by_group: Lists<Arc<str>>,
    deadlines: BTreeSet<(Instant, usize)>,
}

#[derive(Debug)]
struct Held<P> {
    queue: QueueKey,
    group: Option<Arc<str>>,
    deadline: Instant,
    pull: P,
}

impl<P> Default for HeldPulls<P> {
    fn default() -> Self {
        HeldPulls {
            pulls: PagedSlab::default(),
            by_queue: Lists::default(),
            by_group: Lists::default(),
            deadlines: BTreeSet::new(),
        }
    }
}

impl<P> HeldPulls<P> {
    /// Holds a pull. `group` is set if the pull depends on its group's subscriptions. Returns true if its deadline is
    /// now the earliest, in which case the expiry task must be woken.
    pub(super) fn hold(&mut self, queue: QueueKey, group: Option<Arc<str>>, deadline: Instant, pull: P) -> bool {
        runtime::mark!("pull held");
        let key = self.pulls.insert(Held {
            queue,
            group,
            deadline,
            pull,
        });
        self.by_queue.push(&queue, key);
        if let Some(group) = &self.pulls[key].group {
            self.by_group.push(group, key);
        }
        self.deadlines.insert((deadline, key));
        self.deadlines.first() == Some(&(deadline, key))
    }

    /// Whether any pull waits for this queue. This is the only lookup made for every new message.
    #[must_use]
    pub(super) fn waits_for(&self, queue: QueueKey) -> bool {
        !self.pulls.is_empty() && self.by_queue.heads.get(&queue).is_some()
    }

    /// Removes the pulls of a queue for which `wanted` returns true, oldest first.
    pub(super) fn take(&mut self, queue: QueueKey, mut wanted: impl FnMut(&P) -> bool) -> Vec<P> {
        let keys = self.by_queue.keys(&queue);
        let chosen: Vec<usize> = keys.filter(|&key| wanted(&self.pulls[key].pull)).collect();
        chosen.into_iter().map(|key| self.remove(key)).collect()
    }

    /// Removes the pulls that depend on a group's subscriptions and for which `wanted` returns true, oldest first.
    pub(super) fn take_of_group(&mut self, group: &str, mut wanted: impl FnMut(&P) -> bool) -> Vec<P> {
        let keys = self.by_group.keys(group);
        let chosen: Vec<usize> = keys.filter(|&key| wanted(&self.pulls[key].pull)).collect();
        chosen.into_iter().map(|key| self.remove(key)).collect()
    }

    /// The keys of all pulls, and unused ones.
    pub(super) fn keys(&self) -> std::ops::Range<usize> {
        0..self.pulls.end()
    }

    /// Removes the pull with this key, if there is one and `wanted` returns true.
    pub(super) fn take_if(&mut self, key: usize, wanted: impl FnOnce(&P) -> bool) -> Option<P> {
        wanted(&self.pulls.get(key)?.pull).then(|| self.remove(key))
    }

    /// Removes the pull with the earliest deadline, if that has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Option<P> {
        let &(deadline, key) = self.deadlines.first()?;
        (deadline <= now).then(|| self.remove(key))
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

    fn remove(&mut self, key: usize) -> P {
        let held = self.pulls.remove(key);
        self.deadlines.remove(&(held.deadline, key));
        self.by_queue.remove(&held.queue, key);
        if let Some(group) = &held.group {
            self.by_group.remove(group, key);
        }
        held.pull
    }
}

/// Circular doubly linked lists of slab keys. A key is in at most one list, and is added or removed in constant time.
#[derive(Debug)]
struct Lists<L> {
    /// The oldest key of each non-empty list.
    heads: SplitMap<L, usize>,
    /// Indexed by slab key.
    links: Vec<Link>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    previous: usize,
    next: usize,
}

impl<L> Default for Lists<L> {
    fn default() -> Self {
        Lists {
            heads: SplitMap::default(),
            links: Vec::new(),
        }
    }
}

impl<L: Clone + Eq + Hash> Lists<L> {
    fn push(&mut self, list: &L, key: usize) {
        if key >= self.links.len() {
            self.links.resize(key + 1, Link::default());
        }
        let Some(&next) = self.heads.get(list) else {
            self.heads.insert(list.clone(), key);
            self.links[key] = Link {
                previous: key,
                next: key,
            };
            return;
        };
        let previous = self.links[next].previous;
        self.links[key] = Link { previous, next };
        self.links[previous].next = key;
        self.links[next].previous = key;
    }

    fn remove(&mut self, list: &L, key: usize) {
        let Link { previous, next } = self.links[key];
        if next == key {
            self.heads.remove(list);
            return;
        }
        self.links[previous].next = next;
        self.links[next].previous = previous;
        if let Some(head) = self.heads.get_mut(list).filter(|head| **head == key) {
            *head = next;
        }
    }

    /// The keys of a list, oldest first.
    fn keys<Q: Eq + Hash + ?Sized>(&self, list: &Q) -> impl Iterator<Item = usize> + use<'_, L, Q>
    where
        L: Borrow<Q>,
    {
        let head = self.heads.get(list).copied();
        std::iter::successors(head, move |&key| {
            Some(self.links[key].next).filter(|&next| Some(next) != head)
        })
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

    fn expire<P>(held: &mut HeldPulls<P>, now: Instant) -> Vec<P> {
        std::iter::from_fn(|| held.take_expired(now)).collect()
    }

    #[test]
    fn an_arrival_takes_only_the_pulls_of_its_queue_that_want_it() {
        let later = Instant::now() + Duration::from_secs(15);
        let mut held = HeldPulls::default();
        held.hold(queue(1), None, later, "a");
        held.hold(queue(1), None, later, "b");
        held.hold(queue(2), None, later, "c");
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
        assert!(
            held.hold(queue(1), None, at(3), 3),
            "the first one is the first to expire"
        );
        assert!(held.hold(queue(1), None, at(1), 1));
        assert!(!held.hold(queue(2), None, at(2), 2));
        assert_eq!(expire(&mut held, at(2)), [1, 2]);
        assert_eq!(held.first_deadline(), Some(at(3)));
        assert!(held.waits_for(queue(1)) && !held.waits_for(queue(2)));
        assert_eq!(expire(&mut held, at(9)), [3]);
        assert!(held.is_empty());
    }

    #[test]
    fn a_subscription_change_visits_only_the_pulls_of_its_group() {
        let now = Instant::now();
        for others in [100, 1_000] {
            let mut held = HeldPulls::default();
            for number in 0..others + 4 {
                let group = if number < 4 { "g" } else { "other" };
                held.hold(queue(number / 2), Some(group.into()), now, number);
            }
            let mut visited = 0;
            let taken = held.take_of_group("g", |pull| {
                visited += 1;
                *pull != 1
            });
            assert_eq!((taken, visited), (vec![0, 2, 3], 4));
            assert!(held.waits_for(queue(0)) && !held.waits_for(queue(1)));
            assert_eq!(expire(&mut held, now).len(), others + 1);
            assert!(held.by_queue.heads.is_empty() && held.by_group.heads.is_empty());
        }
    }

    #[test]
    fn a_pull_that_was_taken_does_not_expire_again() {
        let now = Instant::now();
        let mut held = HeldPulls::default();
        held.hold(queue(1), None, now, "a");
        assert_eq!(held.take(queue(1), |_pull| true), ["a"]);
        assert!(expire(&mut held, now + Duration::from_secs(1)).is_empty());
        assert_eq!(held.first_deadline(), None);
    }
}
