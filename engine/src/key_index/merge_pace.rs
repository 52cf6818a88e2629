//! Limits the disk bandwidth of a merge.
//!
//! Shards with an even load reach their large merges together, so each has only a part of the store's rate. That would
//! be too little for a busy shard, whose new entries therefore pay for a faster merge.

use crate::admission::time_for;
use runtime::Instant;
use std::time::Duration;

/// The combined read and write rate of all merges of a store without load, and the most that load gives to one shard.
pub(crate) const MERGE_BYTES_PER_SECOND: u64 = 32 << 20;
/// More than all merges of one entry read and write: about 27 bytes, twice in each of up to eight size classes.
const BYTES_PER_NEW_ENTRY: u64 = 512;

#[derive(Debug)]
pub(super) struct MergePace {
    began: Instant,
    bytes: u64,
    bytes_per_second: u64,
    /// The index's count of added entries when the merge began.
    added_before: u64,
}

impl MergePace {
    pub(super) fn new(bytes_per_second: u64, added_before: u64) -> MergePace {
        MergePace {
            began: Instant::now(),
            bytes: 0,
            bytes_per_second,
            added_before,
        }
    }

    pub(super) fn spent(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    pub(super) async fn wait(&self, added: u64) {
        match self.duration_min(added).checked_sub(self.began.elapsed()) {
            Some(early) if early > Duration::from_millis(1) => runtime::sleep(early).await,
            _ => runtime::yield_now().await,
        }
    }

    fn duration_min(&self, added: u64) -> Duration {
        let unpaid = self
            .bytes
            .saturating_sub((added - self.added_before) * BYTES_PER_NEW_ENTRY);
        let fastest = self.bytes_per_second.max(MERGE_BYTES_PER_SECOND);
        time_for(unpaid, self.bytes_per_second).max(time_for(self.bytes, fastest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_entries_raise_the_part_of_a_shard_up_to_the_rate_of_the_store() {
        let mut pace = MergePace::new(MERGE_BYTES_PER_SECOND / 32, 7);
        pace.spent(64 << 20);
        let seconds = [0, 65_536, 10_000_000].map(|new| pace.duration_min(7 + new).as_secs());
        assert_eq!(seconds, [64, 32, 2]);
    }
}
