//! A hash table in an object. All its pages have one size, so a lookup takes one request and no directory.
//!
//! ```text
//! page: length of the entries u32 | entries | zeros | checksum u32
//! ```

use crate::checksum;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The average size of a page's entries.
const PAGE_SIZE: usize = 16 << 10;
const OVERHEAD: usize = 4 + checksum::SIZE;

/// Where a table is in its object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Table {
    at: u32,
    page_size: u32,
    pages: u32,
}

impl Table {
    /// Appends a table to an object. Each entry has its hash and its encoding.
    pub(crate) fn write(name: &str, object: &mut Vec<u8>, entries: &[(u64, impl AsRef<[u8]>)]) -> Table {
        let total: usize = entries.iter().map(|(_hash, entry)| entry.as_ref().len()).sum();
        let mut count = total.div_ceil(PAGE_SIZE);
        let pages = loop {
            let mut pages = vec![Vec::new(); count];
            for (hash, entry) in entries {
                pages[index_of(*hash, count)].extend_from_slice(entry.as_ref());
            }
            // With many entries of one hash, fewer pages need less padding.
            if pages.iter().all(|page| page.len() * count <= 3 * total) {
                break pages;
            }
            count /= 2;
        };
        let page_size = pages.iter().map(Vec::len).max().unwrap_or(0) + OVERHEAD;
        let at = object.len();
        for page in &pages {
            let start = object.len();
            object.extend(small(page.len()).to_be_bytes());
            object.extend(page);
            object.resize(start + page_size - checksum::SIZE, 0);
            checksum::append(name, object, start);
        }
        Table {
            at: small(at),
            page_size: small(page_size),
            pages: small(count),
        }
    }

    /// The bytes of the page that holds the entries with this hash.
    pub(crate) fn page_of(&self, hash: u64) -> Range<u64> {
        let start = u64::from(self.at) + index_of(hash, self.pages as usize) as u64 * u64::from(self.page_size);
        start..start + u64::from(self.page_size * self.pages.min(1))
    }

    pub(crate) fn all(&self) -> Range<u64> {
        u64::from(self.at)..u64::from(self.at) + u64::from(self.pages) * u64::from(self.page_size)
    }

    /// Verifies whole pages that were read at position `at`, and returns their entries.
    pub(crate) fn entries(&self, name: &str, at: u64, pages: &[u8]) -> Result<Vec<u8>, String> {
        let (mut entries, page_size) = (Vec::with_capacity(pages.len()), (self.page_size as usize).max(1));
        let at = usize::try_from(at).unwrap_or(usize::MAX);
        for (at, page) in (at..).step_by(page_size).zip(pages.chunks(page_size)) {
            let content = checksum::strip(name, at, page)?.split_first_chunk();
            let used = content.and_then(|(length, rest)| rest.get(..u32::from_be_bytes(*length) as usize));
            entries.extend(used.ok_or_else(|| format!("the page at {at} has an invalid length"))?);
        }
        Ok(entries)
    }
}

/// Uses the upper half of the hash, because entries store the lower half.
fn index_of(hash: u64, pages: usize) -> usize {
    usize::try_from(hash >> 32).unwrap_or(0) % pages.max(1)
}

pub(crate) fn small(size: usize) -> u32 {
    u32::try_from(size).expect("an object is smaller than 4 GiB")
}
