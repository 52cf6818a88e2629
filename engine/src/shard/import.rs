//! Importing the records of another broker's log (see [`crate::imported`]), and the offsets that an import skips.

use super::Shard;
use crate::QueueSlot;
use crate::archive::{Backlog, RESTORE_OFFSET_GAP, is_restore_gap};
use crate::imported::{ImportError, Imported};
use crate::message::BatchId;
use protocol::model::QueueOffset;
use std::ops::Range;

/// Bounds the search for gaps in a queue with implausible offsets.
const PROBES_MAX: usize = 256;

impl Shard {
    /// The committed position up to which the source log has been imported; `None` if nothing was ever imported.
    #[must_use]
    pub fn source_position(&self) -> Option<u64> {
        self.0.writer.source_position()
    }

    /// Sets the next offset of an empty queue to `next`, for a queue whose messages the source broker has all deleted.
    /// Returns `None` and changes nothing if the queue has messages or has already reached `next`.
    ///
    /// # Errors
    /// [`ImportError::Refused`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn begin_queue(&self, topic: &str, queue_id: u32, next: QueueOffset) -> Result<Option<BatchId>, ImportError> {
        assert!(self.0.writer.imports(), "shard {} is not importing", self.0.log.id());
        self.0.writer.begin_queue(topic, queue_id, next.0)
    }

    /// Advances the next offset of a queue whose last messages the source has lost, so that their offsets are not
    /// reused. Returns `None` if the queue has already reached `next`.
    ///
    /// # Errors
    /// [`ImportError::Refused`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called and the queue's messages are committed.
    pub fn extend_queue(&self, topic: &str, queue_id: u32, next: QueueOffset) -> Result<Option<BatchId>, ImportError> {
        assert!(self.0.writer.imports(), "shard {} is not importing", self.0.log.id());
        self.0.writer.extend_queue(topic, queue_id, next.0)
    }

    /// Counts these offsets, except those that a restore has skipped. It makes no request to the archive. If the index
    /// cannot be read, the count is an upper bound.
    pub async fn backlog(&self, queue: QueueSlot, offsets: Range<i64>) -> Backlog {
        let (mut first, mut count) = (offsets.start, offsets.end.saturating_sub(offsets.start));
        if is_restore_gap(&offsets) {
            let mut counted = offsets.start;
            for gap in self.restore_gaps(queue, offsets.clone()).await {
                let gap = gap.start.max(counted)..gap.end.min(offsets.end);
                if !gap.is_empty() {
                    first = if gap.start == first { gap.end } else { first };
                    (count, counted) = (count - (gap.end - gap.start), gap.end);
                }
            }
        }
        Backlog { first, count }
    }

    /// The gaps that may overlap these offsets, by their start.
    #[runtime::boxed(?Send)]
    async fn restore_gaps(&self, queue: QueueSlot, offsets: Range<i64>) -> Vec<Range<i64>> {
        let queues = self.0.indexes.queues();
        let (local, mut gaps) = (queues.bounds(queue), Vec::new());
        if let Some(archive) = self.archive() {
            // A queue that had no messages at the restore begins after its gap.
            gaps.push(offsets.start.max(0)..self.min_offset(queue, local.start).0);
            gaps.extend(archive.restore_gaps(queue));
            gaps.extend(archive.offsets(queue).map(|archived| archived.end..local.start));
        }
        let step = |probe: &i64| probe.checked_add(RESTORE_OFFSET_GAP / 2);
        let probes = std::iter::successors(Some(offsets.start.max(local.start)), step).take(PROBES_MAX);
        for probe in probes.take_while(|probe| *probe < offsets.end.min(local.end)) {
            gaps.extend(queues.hole_at(queue, probe).await.ok().flatten());
        }
        gaps.retain(is_restore_gap);
        gaps.sort_by_key(|gap| gap.start);
        gaps
    }

    /// Appends the records from the source log range `part`, in order, and advances the import position to its end.
    /// `records` may be empty. The first range may start anywhere. Each later range must start where the previous one
    /// ended, whether or not that one is committed.
    ///
    /// # Errors
    /// [`ImportError`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn append_imported(&self, records: &[&[u8]], part: Range<u64>) -> Result<Imported, ImportError> {
        assert!(self.0.writer.imports(), "shard {} is not importing", self.0.log.id());
        self.0.writer.append_imported(records, part)
    }
}
