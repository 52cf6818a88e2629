//! Counts a queue's messages without the offsets that it has skipped after a restore or a power failure.

use super::Shard;
use crate::archive::{Backlog, is_restore_gap};
use crate::{OffsetBases, OffsetGaps, QueueSlot};
use std::ops::Range;

impl Shard {
    #[must_use]
    pub fn offset_bases(&self) -> &OffsetBases {
        &self.0.indexes.offset_bases
    }

    /// Counts these offsets, except the skipped ones. It makes no request to the archive. If the index cannot be read,
    /// the count is an upper bound.
    pub async fn backlog(&self, queue: QueueSlot, offsets: Range<i64>) -> Backlog {
        let (mut first, mut count) = (offsets.start, offsets.end.saturating_sub(offsets.start));
        if self.offset_bases().may_span_gap(&offsets) {
            let gaps = self.offset_gaps(queue, offsets.clone()).await;
            (first, count) = (gaps.after_first(0, offsets.clone()), gaps.count(offsets));
        } else if offsets.end < self.offset_bases().newest() {
            // A consumer has read lost messages, and the queue will continue after them.
            count = count.max(0);
        }
        Backlog { first, count }
    }

    /// The gaps that overlap these offsets, for counting. Those in an unreadable index are omitted.
    #[runtime::boxed(?Send)]
    pub async fn offset_gaps(&self, queue: QueueSlot, offsets: Range<i64>) -> OffsetGaps {
        if !self.offset_bases().may_span_gap(&offsets) {
            return OffsetGaps::default();
        }
        let queues = self.0.indexes.queues();
        let local = queues.bounds(queue);
        let mut gaps = self.expired_gaps(queue, offsets.start.max(0)..self.bounds(queue).0.0);
        if let Some(archive) = self.archive() {
            gaps.extend(archive.restore_gaps(queue));
            gaps.extend(
                archive
                    .offsets(queue)
                    .map(|archived| archived.end..local.start)
                    .filter(is_restore_gap),
            );
        }
        gaps.extend(
            queues
                .gaps(queue, offsets.start.max(local.start)..offsets.end.min(local.end))
                .await
                .unwrap_or_default(),
        );
        OffsetGaps::new(gaps)
    }

    /// The number of messages at these offsets, which are below the start of the queue. After a restart, it omits those
    /// before a gap.
    #[must_use]
    pub fn count_expired(&self, queue: QueueSlot, offsets: Range<i64>) -> i64 {
        OffsetGaps::new(self.expired_gaps(queue, offsets.clone()))
            .count(offsets)
            .max(0)
    }

    fn expired_gaps(&self, queue: QueueSlot, offsets: Range<i64>) -> Vec<Range<i64>> {
        let mut gaps = self.0.indexes.queues().expired_gaps(queue);
        let base = self.offset_bases().base_of(offsets.end).max(offsets.start);
        let is_implausible =
            |gaps: &[Range<i64>]| is_restore_gap(&(0..OffsetGaps::new(gaps.to_vec()).count(offsets.clone())));
        // A queue that had no messages begins after its gap.
        if is_implausible(&gaps) || gaps.iter().all(|gap| gap.end < base) {
            gaps.push(offsets.start..base);
        }
        // A restore from a bucket adds gaps without a base, and an earlier release drops the bases.
        if is_implausible(&gaps) {
            gaps.push(offsets);
        }
        gaps
    }
}
