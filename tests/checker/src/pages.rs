//! A sparse array for clustered indexes. Pages of entries are allocated on first write.

use std::collections::BTreeMap;

const PAGE: usize = 256;

/// A sparse array. Memory is proportional to the pages in use, so an outlying index costs only one page.
#[derive(Clone, Debug)]
pub(crate) struct Pages<T> {
    pages: BTreeMap<u64, Vec<T>>,
    empty: T,
}

impl<T: Clone> Pages<T> {
    /// Creates an array in which every entry is `empty`.
    pub(crate) fn new(empty: T) -> Pages<T> {
        Pages {
            pages: BTreeMap::new(),
            empty,
        }
    }

    pub(crate) fn get(&self, number: u64) -> &T {
        let (page, index) = split(number);
        self.pages.get(&page).map_or(&self.empty, |entries| &entries[index])
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> &mut T {
        let (page, index) = split(number);
        let empty = &self.empty;
        let entries = self.pages.entry(page).or_insert_with(|| vec![empty.clone(); PAGE]);
        &mut entries[index]
    }

    /// Iterates over all entries of the allocated pages, in index order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &T)> {
        self.pages.iter().flat_map(|(page, entries)| {
            let first = page * PAGE as u64;
            (0..PAGE).map(move |index| (first + index as u64, &entries[index]))
        })
    }

    /// Iterates over the entries of the allocated pages in `from..to`, in index order.
    pub(crate) fn range(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, &T)> {
        let pages = self.pages.range(split(from).0..=split(to).0);
        pages
            .flat_map(|(page, entries)| (page * PAGE as u64..).zip(entries))
            .filter(move |(number, _entry)| (from..to).contains(number))
    }
}

fn split(number: u64) -> (u64, usize) {
    let index = usize::try_from(number % PAGE as u64).expect("an index within a page fits in a usize");
    (number / PAGE as u64, index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_independent_and_iterate_in_order() {
        let mut pages = Pages::new(0);
        for number in [u64::MAX, 0, 255, 256, 1 << 40] {
            *pages.get_mut(number) = number % 1_000 + 1;
        }
        let used: Vec<u64> = pages.iter().filter(|entry| *entry.1 > 0).map(|entry| entry.0).collect();
        assert_eq!(used, [0, 255, 256, 1 << 40, u64::MAX]);
        let backwards: Vec<u64> = pages
            .iter()
            .rev()
            .filter(|entry| *entry.1 > 0)
            .map(|entry| entry.0)
            .collect();
        assert_eq!(backwards, [u64::MAX, 1 << 40, 256, 255, 0]);
        let part: Vec<u64> = pages
            .range(1, 257)
            .filter(|entry| *entry.1 > 0)
            .map(|entry| entry.0)
            .collect();
        assert_eq!(part, [255, 256]);
        assert_eq!((*pages.get(256), *pages.get(257)), (257, 0));
    }
}
