//! Finds offset gaps with pulls, on a broker that serves them but does not list them, as 0.3.0 does.
//!
//! Commands that read backward or count offsets would otherwise step through a gap for years.

use super::replicas::Replica;
use crate::error::Error;
use metadata::topic_gaps::{GAP_MIN, OffsetGaps, TopicGaps, is_restore_gap};
use std::ops::Range;

impl Replica {
    /// Makes no request for a queue that is too short for a gap.
    pub(super) async fn find_gaps(&self) -> Result<TopicGaps, Error> {
        let mut all = TopicGaps::default();
        for (&queue_id, offsets) in &self.queues {
            all.add(queue_id, &self.gaps_in(queue_id, offsets.clone()).await?);
        }
        Ok(all)
    }

    async fn gaps_in(&self, queue_id: i32, mut unknown: Range<i64>) -> Result<OffsetGaps, Error> {
        let mut gaps = Vec::new();
        while is_restore_gap(&unknown) {
            // No gap fits between two probes.
            let probe = unknown.start + GAP_MIN - 1;
            let end = self.next_message(queue_id, probe).await?;
            let (mut low, mut start) = (unknown.start, probe);
            while low < start && end > probe {
                let middle = low.midpoint(start);
                if self.next_message(queue_id, middle).await? < end {
                    low = middle + 1;
                } else {
                    start = middle;
                }
            }
            gaps.extend(Some(start..end).filter(is_restore_gap));
            unknown.start = end.max(probe + 1);
        }
        Ok(OffsetGaps::new(gaps))
    }

    /// Returns `offset` if it has a message, and otherwise the offset at which the broker continues.
    async fn next_message(&self, queue_id: i32, offset: i64) -> Result<i64, Error> {
        let mut scan = self.scan(queue_id, offset..offset + 1);
        scan.is_probe = true;
        let is_found = scan.next().await?.is_some_and(|messages| !messages.is_empty());
        Ok(if is_found { offset } else { scan.unread.start })
    }
}
