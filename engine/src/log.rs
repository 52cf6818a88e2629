//! The commitlog of one shard: how batches are made, written, synced, walked over and cut.

use protocol::model::{OffsetForm, PhysicalOffset, ShardId};

pub(crate) mod batches;
pub(crate) mod control_record;
pub(crate) mod crash_memory;
pub(crate) mod cut;
pub(crate) mod health;
pub(crate) mod log_walk;
pub(crate) mod log_writer;
pub(crate) mod recheck;
pub(crate) mod renumbering;
pub(crate) mod segmented_log;
pub(crate) mod spare_segments;
pub(crate) mod staging;
pub(crate) mod tail_cache;
pub(crate) mod tail_size;

/// What a log says of itself in each of its records and seals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogIdentity {
    pub(crate) shard: ShardId,
    pub(crate) store_id: u64,
    pub(crate) offsets: OffsetForm,
}

impl LogIdentity {
    /// The physical offset of what lies at a position.
    pub(crate) fn physical(&self, position: u64) -> PhysicalOffset {
        self.offsets.offset(self.shard, position)
    }
}
