//! The blocks and index pages of one shard that are in memory or being read. The least recently used are evicted first.

use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tiered::catalog::ObjectId;
use tiered::messages::{Block, RunEntry};

/// An object and a position in it.
pub(crate) type Key = (ObjectId, u32);

#[derive(Clone, Debug)]
pub(crate) enum Item {
    Block(Rc<Block>),
    Runs(Rc<[Rc<RunEntry>]>),
    Lookups(Rc<[u8]>),
}

/// The outcome of one request, which any number of readers can wait for.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    outcome: OnceCell<Result<Item, tiered::Error>>,
    completed: Notify,
    /// Whether a consumer has used it.
    pub(crate) was_used: Cell<bool>,
}

#[derive(Debug)]
struct Entry {
    slot: Rc<Slot>,
    size: usize,
    used_at: Instant,
    /// Its key in [`Cache::order`].
    rank: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    entries: BTreeMap<Key, Entry>,
    order: BTreeMap<u64, Key>,
    next_rank: u64,
    /// The size of all entries, and of those that are being read.
    bytes: usize,
    loading_bytes: usize,
}

impl Slot {
    pub(crate) async fn outcome(&self) -> Result<Item, tiered::Error> {
        loop {
            if let Some(outcome) = self.outcome.get() {
                return outcome.clone();
            }
            self.completed.notified().await;
        }
    }
}

impl Cache {
    /// The number of entries and their size.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }

    pub(crate) fn contains(&self, key: Key) -> bool {
        self.entries.contains_key(&key)
    }

    pub(crate) fn get(&mut self, key: Key) -> Option<Rc<Slot>> {
        let entry = self.entries.get_mut(&key)?;
        // An error expires even if it is used, so that a repaired object is read again.
        if !matches!(entry.slot.outcome.get(), Some(Err(_))) {
            self.order.remove(&entry.rank);
            self.next_rank += 1;
            (entry.rank, entry.used_at) = (self.next_rank, Instant::now());
            self.order.insert(entry.rank, key);
        }
        Some(Rc::clone(&entry.slot))
    }

    /// Adds an entry that is about to be read, unless that makes more than `loading_max` bytes of them. One entry is
    /// always admitted, because a message may be larger than the cache.
    pub(crate) fn reserve(
        &mut self,
        key: Key,
        size: usize,
        (capacity, loading_max): (usize, usize),
    ) -> Option<Rc<Slot>> {
        if self.loading_bytes > 0 && self.loading_bytes + size > loading_max {
            return None;
        }
        self.evict_to(capacity.saturating_sub(size));
        self.next_rank += 1;
        let entry = Entry {
            slot: Rc::default(),
            size,
            used_at: Instant::now(),
            rank: self.next_rank,
        };
        (self.bytes, self.loading_bytes) = (self.bytes + size, self.loading_bytes + size);
        self.order.insert(entry.rank, key);
        Some(Rc::clone(&self.entries.entry(key).insert_entry(entry).get().slot))
    }

    /// Completes a reserved entry, which now takes `size` bytes, and wakes its readers.
    pub(crate) fn complete(&mut self, key: Key, outcome: Result<Item, tiered::Error>, size: usize, capacity: usize) {
        let entry = self
            .entries
            .get_mut(&key)
            .expect("an entry stays while it is being read");
        let is_kept = outcome.as_ref().err().is_none_or(tiered::Error::is_damage);
        self.loading_bytes -= entry.size;
        self.bytes = self.bytes - std::mem::replace(&mut entry.size, size) + size;
        // On a slow link, the entry would otherwise expire before a consumer that has timed out can retry.
        entry.used_at = Instant::now();
        entry.slot.outcome.get_or_init(|| outcome);
        entry.slot.completed.notify_waiters();
        if !is_kept {
            self.remove(key);
        }
        self.evict_to(capacity.max(size));
    }

    fn evict_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((key, _entry)) = self.oldest_complete()
        {
            self.remove(key);
        }
    }

    pub(crate) fn evict_idle(&mut self, period: Duration) {
        while let Some((key, _entry)) = self
            .oldest_complete()
            .filter(|(_key, entry)| entry.used_at.elapsed() >= period)
        {
            self.remove(key);
        }
    }

    fn oldest_complete(&self) -> Option<(Key, &Entry)> {
        let mut entries = self.order.values().map(|key| (*key, &self.entries[key]));
        entries.find(|(_key, entry)| entry.slot.outcome.get().is_some())
    }

    fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.order.remove(&entry.rank);
            self.bytes -= entry.size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_not_idle_while_it_is_being_read() {
        let (mut cache, key) = (Cache::default(), (ObjectId::default(), 0));
        cache.reserve(key, 1, (10, 10)).unwrap();
        let read_at = Instant::now();
        cache.complete(key, Ok(Item::Lookups(Rc::new([]))), 1, 10);
        assert!(cache.entries[&key].used_at >= read_at);
    }
}
