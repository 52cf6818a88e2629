//! A size-limited cache of file pages.
//!
//! Eviction uses the second-chance (clock) algorithm: a page that was read since the clock hand last passed it stays
//! for another round. Pages that were never read are evicted first, so a long scan does not displace frequently read
//! pages.

use bytes::Bytes;
use runtime::collections::{HashMap, hash_map};
use std::collections::VecDeque;

/// A cache of pages. The caller derives each key from the file and page number.
#[derive(Debug)]
pub(crate) struct PageCache<P = Bytes> {
    pages: HashMap<u64, Cached<P>>,
    /// Each key of `pages` exactly once, in clock order.
    order: VecDeque<u64>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Cached<P> {
    page: P,
    read: bool,
}

impl<P: AsRef<[u8]> + Clone> PageCache<P> {
    /// Creates a cache of at most `bytes_max` bytes, with room for at least one page.
    pub(crate) fn new(bytes_max: usize) -> PageCache<P> {
        PageCache {
            pages: hash_map(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub(crate) fn get(&mut self, key: u64) -> Option<P> {
        let cached = self.pages.get_mut(&key)?;
        cached.read = true;
        Some(cached.page.clone())
    }

    /// Returns a page without giving it a second chance.
    pub(crate) fn peek(&self, key: u64) -> Option<&P> {
        self.pages.get(&key).map(|cached| &cached.page)
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Whether the page is cached. This does not count as a read.
    pub(crate) fn contains(&self, key: u64) -> bool {
        self.pages.contains_key(&key)
    }

    pub(crate) fn insert(&mut self, key: u64, page: P) {
        self.bytes += page.as_ref().len();
        match self.pages.insert(key, Cached { page, read: false }) {
            Some(old) => self.bytes -= old.page.as_ref().len(),
            None => self.order.push_back(key),
        }
        self.resize(self.bytes_max);
    }

    /// Sets the size limit to `bytes_max` bytes.
    pub(crate) fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict_to(bytes_max);
    }

    /// Evicts pages until at most `bytes` remain, or only one page.
    pub(crate) fn evict_to(&mut self, bytes: usize) {
        while self.bytes > bytes && self.order.len() > 1 {
            self.evict_one();
        }
    }

    fn evict_one(&mut self) {
        while let Some(key) = self.order.pop_front() {
            match self.pages.get_mut(&key) {
                Some(cached) if cached.read => {
                    cached.read = false;
                    self.order.push_back(key);
                }
                Some(_) => {
                    self.forget(key);
                    return;
                }
                None => {}
            }
        }
    }

    fn forget(&mut self, key: u64) {
        if let Some(old) = self.pages.remove(&key) {
            self.bytes -= old.page.as_ref().len();
        }
    }

    /// Evicts the pages for whose key `gone` returns true.
    pub(crate) fn remove_where(&mut self, gone: impl Fn(u64) -> bool) {
        let keys: Vec<u64> = self.order.iter().copied().filter(|&key| gone(key)).collect();
        for key in keys {
            self.forget(key);
        }
        self.order.retain(|key| self.pages.contains_key(key));
    }

    /// The total size of the cached pages.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(byte: u8) -> Bytes {
        Bytes::from(vec![byte; 100])
    }

    #[test]
    fn it_never_holds_more_than_its_bound() {
        let mut cache = PageCache::new(1_000);
        for key in 0..100 {
            cache.insert(key, page(1));
            assert!(cache.bytes() <= 1_000);
        }
        assert_eq!(cache.pages.len(), 10);
        assert_eq!(cache.order.len(), 10);
    }

    #[test]
    fn a_page_that_is_read_outlives_a_scan_of_pages_that_are_not() {
        let mut cache = PageCache::new(1_000);
        cache.insert(7, page(7));
        for key in 100..200 {
            assert_eq!(cache.get(7).unwrap(), page(7));
            cache.insert(key, page(1));
        }
        assert!(cache.get(7).is_some());
        assert!(cache.get(100).is_none());
    }

    #[test]
    fn a_reinserted_page_is_replaced_and_counted_once() {
        let mut cache = PageCache::new(1_000);
        cache.insert(1, page(1));
        cache.insert(1, page(2));
        assert_eq!(cache.get(1).unwrap(), page(2));
        assert_eq!((cache.bytes(), cache.order.len()), (100, 1));
        cache.remove_where(|key| key == 1);
        assert_eq!((cache.get(1), cache.bytes(), cache.order.len()), (None, 0, 0));
    }
}
