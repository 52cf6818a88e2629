//! Messages that cannot be read any more, since the disk gave back other bytes than were written: said once, counted, and
//! stepped over.
//!
//! A reader that is only told "damaged" stays where it is for ever. So a consumer is told to go on behind the damage, as with messages
//! that were deleted while it read; who must act is told by the log and by the counter `lostMessages` of the runtime info.

use runtime::collections::{HashSet, hash_set};
use std::cell::{Cell, RefCell};
use std::ops::Range;

/// Ranges that are remembered as said: beyond this, the store is lost anyway and more lines would not help.
const SAID_MAX: usize = 65_536;

/// What was lost in one shard, as far as readers have met it since the start.
#[derive(Debug)]
pub struct LostMessages {
    /// Queue and first queue offset of each range.
    said: RefCell<HashSet<(usize, i64)>>,
    /// Log positions of single records.
    records: RefCell<HashSet<u64>>,
    count: Cell<u64>,
    expired_pops: Cell<u64>,
}

impl Default for LostMessages {
    fn default() -> Self {
        LostMessages {
            said: RefCell::new(hash_set()),
            records: RefCell::new(hash_set()),
            count: Cell::new(0),
            expired_pops: Cell::new(0),
        }
    }
}

impl LostMessages {
    /// How many messages readers have met that cannot be read.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count.get()
    }

    /// How many popped messages expired without an acknowledgement.
    #[must_use]
    pub fn expired_pops(&self) -> u64 {
        self.expired_pops.get()
    }

    /// Counts such messages.
    pub fn note_expired_pops(&self, count: usize) {
        self.expired_pops
            .set(self.expired_pops.get().saturating_add(count as u64));
    }

    /// Counts the record at a log position. Returns whether it is met for the first time.
    pub fn note_record(&self, position: u64) -> bool {
        let mut records = self.records.borrow_mut();
        let is_new = records.len() < SAID_MAX && records.insert(position);
        self.count.set(self.count.get().saturating_add(u64::from(is_new)));
        is_new
    }

    /// Whether a range is met for the first time.
    pub(crate) fn note(&self, queue: usize, lost: &Range<i64>) -> bool {
        let mut said = self.said.borrow_mut();
        if said.len() >= SAID_MAX || !said.insert((queue, lost.start)) {
            return false;
        }
        let count = u64::try_from(lost.end.saturating_sub(lost.start)).unwrap_or(0);
        self.count.set(self.count.get().saturating_add(count));
        true
    }
}
