//! A slab that grows in pages. An ordinary slab copies all its entries when it grows, which stalls the core.

use slab::Slab;
use std::ops::Index;

const PAGE_LEN: usize = 1024;

/// Values under small integer keys, which are reused after a removal.
#[derive(Debug)]
pub(super) struct PagedSlab<T> {
    pages: Vec<Slab<T>>,
    /// The pages that are not full.
    open: Vec<usize>,
    len: usize,
}

impl<T> Default for PagedSlab<T> {
    fn default() -> Self {
        PagedSlab {
            pages: Vec::new(),
            open: Vec::new(),
            len: 0,
        }
    }
}

impl<T> PagedSlab<T> {
    /// Adds a value and returns its key.
    pub(super) fn insert(&mut self, value: T) -> usize {
        let page = self.open.pop().unwrap_or_else(|| {
            self.pages.push(Slab::new());
            self.pages.len() - 1
        });
        let slot = self.pages[page].insert(value);
        if self.pages[page].len() < PAGE_LEN {
            self.open.push(page);
        }
        self.len += 1;
        page * PAGE_LEN + slot
    }

    /// Removes a value. Panics if the key is not in use.
    pub(super) fn remove(&mut self, key: usize) -> T {
        let page = key / PAGE_LEN;
        if self.pages[page].len() == PAGE_LEN {
            self.open.push(page);
        }
        self.len -= 1;
        let value = self.pages[page].remove(key % PAGE_LEN);
        // A page that fills and empties with a few pulls must not allocate each time.
        if page > 0 && self.pages[page].is_empty() && self.pages[page].capacity() == PAGE_LEN {
            self.pages[page] = Slab::new();
        }
        value
    }

    pub(super) fn get(&self, key: usize) -> Option<&T> {
        self.pages.get(key / PAGE_LEN)?.get(key % PAGE_LEN)
    }

    /// All keys are below this.
    pub(super) fn end(&self) -> usize {
        self.pages.len() * PAGE_LEN
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl<T> Index<usize> for PagedSlab<T> {
    type Output = T;

    fn index(&self, key: usize) -> &T {
        &self.pages[key / PAGE_LEN][key % PAGE_LEN]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_moves_at_most_one_page_and_keys_are_reused() {
        let mut slab = PagedSlab::default();
        let keys: Vec<usize> = (0..10 * PAGE_LEN).map(|value| slab.insert(value)).collect();
        assert!(slab.pages.iter().all(|page| page.capacity() <= PAGE_LEN));
        for (value, &key) in keys.iter().enumerate().step_by(3) {
            assert_eq!(slab.remove(key), value);
        }
        while slab.len() < keys.len() {
            slab.insert(usize::MAX);
        }
        assert_eq!(slab.pages.len(), 10);
        for (value, &key) in keys.iter().enumerate() {
            assert_eq!(slab[key], if value % 3 == 0 { usize::MAX } else { value });
        }
    }
}
