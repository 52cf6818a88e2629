//! The public methods that take or return an [`Entry`]. Entries added through them have no checksum.

use super::{ConsumeQueues, Entry, Fed, Hole, QueueSlot};
use crate::IndexError;

impl ConsumeQueues {
    /// Adds the next entry of a queue. No I/O.
    ///
    /// # Errors
    /// [`IndexError::NotNext`]: nothing was added; [`IndexError::UsedUp`] at 2^32 pages.
    ///
    /// # Panics
    /// When the slot is not of this shard.
    pub fn append(&self, slot: QueueSlot, queue_offset: i64, entry: Entry) -> Result<(), IndexError> {
        self.append_stored(slot, queue_offset, entry.into())
    }

    /// Adds the entry of a message whose predecessors are not there: they were in a part of the log that is gone.
    ///
    /// # Errors
    /// [`IndexError::UsedUp`], and [`IndexError::NotNext`] when the queue has got so far already.
    pub fn append_after_gap(&self, slot: QueueSlot, queue_offset: i64, entry: Entry) -> Result<(), IndexError> {
        self.append_after_gap_stored(slot, queue_offset, entry.into())
    }

    /// Adds the entry of a message of another log where this one had skipped offsets behind damage: the other log is right.
    ///
    /// # Errors
    /// [`IndexError::UsedUp`], and [`IndexError::NotNext`] when there are entries from this offset on.
    pub fn append_in_skipped(&self, slot: QueueSlot, queue_offset: i64, entry: Entry) -> Result<(), IndexError> {
        self.append_in_skipped_stored(slot, queue_offset, entry.into())
    }

    /// Recovery: adds an entry of a record of the commitlog, which may be there already.
    ///
    /// # Errors
    /// As [`ConsumeQueues::queue`], and when a page must be read for comparison and the file system refuses.
    pub async fn feed(&self, topic: &str, queue_id: u32, queue_offset: i64, entry: Entry) -> Result<Fed, IndexError> {
        self.feed_stored(topic, queue_id, queue_offset, entry.into()).await
    }

    /// Puts entries of a hole in place: all that were found in the log, sorted by queue offset. Others are ignored. When the
    /// hole is at the begin of the queue and its first entries were not found, they went with the log, and the min offset
    /// moves up, also over entries behind the hole whose messages went with the log. Elsewhere, what was not found stays missing: readers
    /// go on behind it.
    ///
    /// # Errors
    /// [`IndexError::UsedUp`] at 2^32 pages; or the file system refuses.
    pub async fn fill(&self, hole: &Hole, entries: &[(i64, Entry)]) -> Result<(), IndexError> {
        let entries: Vec<_> = entries
            .iter()
            .map(|&(queue_offset, entry)| (queue_offset, entry.into()))
            .collect();
        self.fill_stored(hole, &entries).await
    }

    /// Pushes entries from queue offset `from` on to `out`, as far as they are in memory, at most `count_max`. Returns how
    /// many; 0 when a page must be read for the first, or the queue has none there.
    pub fn entries_hot(&self, slot: QueueSlot, from: i64, count_max: usize, out: &mut Vec<Entry>) -> usize {
        let mut stored = Vec::new();
        let count = self.entries_hot_stored(slot, from, count_max, &mut stored);
        out.extend(stored.into_iter().map(Entry::from));
        count
    }

    /// Pushes entries from queue offset `from` on to `out`, at most `count_max`; reads pages where it must. Returns how many:
    /// fewer where the queue ends or before a hole, 0 when `from` lies outside of the queue's bounds.
    ///
    /// # Errors
    /// [`IndexError::Hole`] when the entry at `from` is missing or its page is damaged; or the file system refuses.
    pub async fn entries(
        &self,
        slot: QueueSlot,
        from: i64,
        count_max: usize,
        out: &mut Vec<Entry>,
    ) -> Result<usize, IndexError> {
        let mut stored = Vec::new();
        let count = self.entries_stored(slot, from, count_max, &mut stored).await;
        out.extend(stored.into_iter().map(Entry::from));
        count
    }
}
