//! A hash map that grows in small steps.
//!
//! An ordinary map rehashes all its entries when it grows, which stalls a core for 100 ms at a million entries. This
//! one consists of 256 tables that grow separately. A key is still hashed only once.

use hashbrown::hash_table::Entry;
use hashbrown::{Equivalent, HashTable};
use runtime::collections::SeededState;
use std::hash::{BuildHasher, Hash};

const PARTS: usize = 1 << u8::BITS;
/// A part keeps this much capacity, so that entries that come and go cause no allocations.
const KEPT_BYTES: usize = 1024;

/// A hash map for tables that grow with the number of topics or groups. An empty one takes 8 KiB.
#[derive(Debug)]
pub struct SplitMap<K, V> {
    parts: Box<[HashTable<(K, V)>; PARTS]>,
    state: SeededState,
    len: usize,
}

impl<K, V> Default for SplitMap<K, V> {
    fn default() -> Self {
        SplitMap {
            parts: Box::new(std::array::from_fn(|_part| HashTable::new())),
            state: SeededState::default(),
            len: 0,
        }
    }
}

/// Selects a part by bits that the tables do not use: they take the lowest bits and the highest seven.
fn part_of(hash: u64) -> usize {
    usize::from(hash.to_le_bytes()[5])
}

impl<K: Hash + Eq, V> SplitMap<K, V> {
    #[must_use]
    pub fn get<Q: Hash + Equivalent<K> + ?Sized>(&self, key: &Q) -> Option<&V> {
        let hash = self.state.hash_one(key);
        let found = self.parts[part_of(hash)].find(hash, |(known, _value)| key.equivalent(known));
        found.map(|(_key, value)| value)
    }

    pub fn get_mut<Q: Hash + Equivalent<K> + ?Sized>(&mut self, key: &Q) -> Option<&mut V> {
        let hash = self.state.hash_one(key);
        let found = self.parts[part_of(hash)].find_mut(hash, |(known, _value)| key.equivalent(known));
        found.map(|(_key, value)| value)
    }

    /// Returns the value of `key`. If there is none, inserts the result of `create`, whose key must equal `key`.
    pub fn get_or_insert_with<Q>(&mut self, key: &Q, create: impl FnOnce() -> (K, V)) -> &mut V
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let hash = self.state.hash_one(key);
        let entry = self.parts[part_of(hash)].entry(
            hash,
            |(known, _value)| key.equivalent(known),
            |(known, _value)| self.state.hash_one(known),
        );
        self.len += usize::from(matches!(entry, Entry::Vacant(_)));
        &mut entry.or_insert_with(create).into_mut().1
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(known) = self.get_mut(&key) {
            return Some(std::mem::replace(known, value));
        }
        let hash = self.state.hash_one(&key);
        self.parts[part_of(hash)].insert_unique(hash, (key, value), |(known, _value)| self.state.hash_one(known));
        self.len += 1;
        None
    }

    pub fn remove<Q: Hash + Equivalent<K> + ?Sized>(&mut self, key: &Q) -> Option<V> {
        self.remove_entry(key).map(|(_key, value)| value)
    }

    pub fn remove_entry<Q: Hash + Equivalent<K> + ?Sized>(&mut self, key: &Q) -> Option<(K, V)> {
        let hash = self.state.hash_one(key);
        let part = &mut self.parts[part_of(hash)];
        let found = part.find_entry(hash, |(known, _value)| key.equivalent(known));
        let (entry, _vacant) = found.ok()?.remove();
        if part.len() < part.capacity() / 8 && part.allocation_size() > KEPT_BYTES {
            part.shrink_to(part.len() * 2, |(known, _value)| self.state.hash_one(known));
        }
        self.len -= 1;
        Some(entry)
    }

    /// All entries, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.parts.iter().flatten().map(|(key, value)| (key, value))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.parts.iter_mut().flatten().map(|(_key, value)| value)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// Returns the capacity of an ordinary map after most of its entries were removed.
pub fn trim<K: Hash + Eq, V>(map: &mut runtime::collections::HashMap<K, V>) {
    if map.len() < map.capacity() / 8 && map.allocation_size() > KEPT_BYTES {
        map.shrink_to(map.len() * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::hash::Hasher;

    thread_local!(static HASHED: Cell<usize> = const { Cell::new(0) });

    #[derive(Debug, PartialEq, Eq)]
    struct Counted(usize);

    impl Hash for Counted {
        fn hash<H: Hasher>(&self, state: &mut H) {
            HASHED.set(HASHED.get() + 1);
            self.0.hash(state);
        }
    }

    #[test]
    fn removals_return_the_capacity() {
        let mut map = SplitMap::default();
        (0..100_000_u64).for_each(|number| assert_eq!(map.insert(number, number), None));
        (1..100_000_u64).for_each(|number| assert_eq!(map.remove(&number), Some(number)));
        assert!(map.parts.iter().all(|part| part.allocation_size() <= KEPT_BYTES));
        assert_eq!(map.get(&0), Some(&0));
    }

    #[test]
    fn no_insertion_rehashes_more_than_a_small_part() {
        const COUNT: usize = 10_000;
        let mut map = SplitMap::default();
        for number in 0..COUNT {
            HASHED.set(0);
            assert_eq!(map.insert(Counted(number), number), None);
            assert!(HASHED.get() < COUNT / 20, "{} keys were hashed", HASHED.get());
        }
        assert_eq!(map.insert(Counted(7), 0), Some(7));
        assert_eq!(map.remove(&Counted(8)), Some(8));
        assert_eq!((map.get(&Counted(7)), map.get(&Counted(8))), (Some(&0), None));
        assert_eq!((map.len(), map.iter().count()), (COUNT - 1, COUNT - 1));
    }
}
