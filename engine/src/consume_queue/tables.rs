//! Collections for millions of queues and topics that grow in small steps.
//!
//! A vector or hash map that doubles at that size would stall its core for tens of milliseconds.

use runtime::collections::{HashMap, SeededState};
use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

const CHUNK_LENGTH: usize = 4096;
const NAME_PARTS: u8 = 128;

/// A vector that never moves more than one chunk of its items, and reuses the indexes of removed ones.
#[derive(Debug)]
pub(super) struct Chunked<T> {
    chunks: Vec<Vec<T>>,
    /// The indexes that hold a placeholder. The lowest is reused first, so that the vector can shrink.
    vacant: BTreeSet<usize>,
}

impl<T> Chunked<T> {
    pub(super) fn new() -> Chunked<T> {
        Chunked {
            chunks: Vec::new(),
            vacant: BTreeSet::new(),
        }
    }

    /// Includes the placeholders.
    pub(super) fn len(&self) -> usize {
        let last = self.chunks.last();
        last.map_or(0, |last| (self.chunks.len() - 1) * CHUNK_LENGTH + last.len())
    }

    /// The index that the next item gets.
    pub(super) fn next_index(&self) -> usize {
        self.vacant.first().copied().unwrap_or_else(|| self.len())
    }

    pub(super) fn insert(&mut self, item: T) -> usize {
        if let Some(index) = self.vacant.pop_first() {
            self[index] = item;
            return index;
        }
        match self.chunks.last_mut().filter(|last| last.len() < CHUNK_LENGTH) {
            Some(last) => last.push(item),
            None => self.chunks.push(vec![item]),
        }
        self.len() - 1
    }

    /// Removes an item. The others keep their indexes.
    pub(super) fn vacate(&mut self, index: usize, placeholder: T) -> T {
        self.vacant.insert(index);
        std::mem::replace(&mut self[index], placeholder)
    }

    /// Frees the placeholders at the end, as far as `may_free` allows.
    pub(super) fn trim(&mut self, may_free: impl Fn(&T) -> bool) {
        while self.trim_last_chunk(&may_free) {}
    }

    /// Returns whether the whole chunk was freed.
    fn trim_last_chunk(&mut self, may_free: impl Fn(&T) -> bool) -> bool {
        let start = self.chunks.len().saturating_sub(1) * CHUNK_LENGTH;
        let Some(last) = self.chunks.last_mut() else {
            return false;
        };
        while last.last().is_some_and(&may_free) && self.vacant.remove(&(start + last.len() - 1)) {
            last.pop();
        }
        if last.len() < last.capacity() / 4 {
            last.shrink_to(last.len() * 2);
        }
        self.chunks.pop_if(|last| last.is_empty()).is_some()
    }

    pub(super) fn get(&self, index: usize) -> Option<&T> {
        self.chunks.get(index / CHUNK_LENGTH)?.get(index % CHUNK_LENGTH)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.chunks.get_mut(index / CHUNK_LENGTH)?.get_mut(index % CHUNK_LENGTH)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.chunks.iter_mut().flatten()
    }
}

impl<T> Index<usize> for Chunked<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        &self.chunks[index / CHUNK_LENGTH][index % CHUNK_LENGTH]
    }
}

impl<T> IndexMut<usize> for Chunked<T> {
    fn index_mut(&mut self, index: usize) -> &mut T {
        &mut self.chunks[index / CHUNK_LENGTH][index % CHUNK_LENGTH]
    }
}

/// Maps topic names to numbers, in many small hash maps.
#[derive(Debug)]
pub(super) struct Names(Vec<HashMap<Arc<str>, u32>>);

fn part_of(name: &str) -> usize {
    usize::from(xxhash_rust::xxh3::xxh3_64(name.as_bytes()).to_le_bytes()[0] % NAME_PARTS)
}

impl Names {
    pub(super) fn new() -> Names {
        Names(vec![HashMap::with_hasher(SeededState::default()); NAME_PARTS.into()])
    }

    pub(super) fn get(&self, name: &str) -> Option<&u32> {
        self.0[part_of(name)].get(name)
    }

    pub(super) fn insert(&mut self, name: Arc<str>, number: u32) {
        self.0[part_of(&name)].insert(name, number);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let part = &mut self.0[part_of(name)];
        part.remove(name);
        if part.len() < part.capacity() / 4 {
            part.shrink_to(part.len() * 2);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.iter().map(HashMap::capacity).sum::<usize>() * (size_of::<(Arc<str>, u32)>() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_index_across_chunks() {
        let mut items = Chunked::new();
        for item in 0..=2 * CHUNK_LENGTH {
            assert_eq!((items.len(), items.get(item)), (item, None));
            assert_eq!(items.insert(item), item);
            assert_eq!(items[item], item);
        }
        assert!(items.iter().copied().eq(0..=2 * CHUNK_LENGTH));
        for index in (1..=2 * CHUNK_LENGTH).filter(|index| *index != 3) {
            assert_eq!(items.vacate(index, 0), index);
        }
        items.trim(|_item| true);
        assert_eq!([7, 8, 9].map(|item| items.insert(item)), [1, 2, 4]);
        assert!(items.iter().copied().eq([0, 7, 8, 3, 9]));
    }
}
