//! The assignment of queues to shards, and of shards to cores.

use protocol::message::waiting;
use protocol::model::{OffsetForm, PhysicalOffset, QueueId, ShardCount, ShardId, home_shard};

/// The core that owns the control tables.
pub const CONTROL_CORE: usize = 0;

/// Maps queues to shards and shards to cores.
#[derive(Clone, Copy, Debug)]
pub struct ShardMap {
    shards: ShardCount,
    cores: usize,
    offsets: OffsetForm,
}

impl ShardMap {
    /// Assigns shards to cores round-robin.
    #[must_use]
    pub fn new(shards: ShardCount, cores: usize, offsets: OffsetForm) -> ShardMap {
        assert!(cores > 0, "a broker has at least one core");
        ShardMap { shards, cores, offsets }
    }

    /// Returns the shard that a physical offset refers to, or `None` if the store has no such shard.
    #[must_use]
    pub fn shard_at(&self, physical_offset: PhysicalOffset) -> Option<ShardId> {
        let shard = self.offsets.shard(physical_offset);
        (shard.get() < self.shards.get()).then_some(shard)
    }

    /// The encoding of shard and position in physical offsets.
    #[must_use]
    pub fn offsets(&self) -> OffsetForm {
        self.offsets
    }

    #[must_use]
    pub fn shards(&self) -> ShardCount {
        self.shards
    }

    #[must_use]
    pub fn cores(&self) -> usize {
        self.cores
    }

    /// The core that serves a shard.
    #[must_use]
    #[inline]
    pub fn core_of(&self, shard: ShardId) -> usize {
        shard.index() % self.cores
    }

    /// The home shard of a queue.
    #[must_use]
    #[inline]
    pub fn home(&self, topic: &str, queue_id: QueueId) -> ShardId {
        home_shard(topic, queue_id, self.shards)
    }

    /// Returns the `number`th queue (counting from 0) of a system topic whose home shard is `shard`.
    #[must_use]
    pub fn queue_at_home(&self, topic: &str, shard: ShardId, number: usize) -> QueueId {
        waiting::queue_at_home(topic, shard, number, self.shards)
    }

    /// The shards that a core serves.
    pub fn shards_of(self, core: usize) -> impl Iterator<Item = ShardId> {
        self.shards.shards().filter(move |&shard| self.core_of(shard) == core)
    }
}

/// A queue of one of this core's shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct QueueKey {
    pub shard: ShardId,
    /// The engine's handle of the queue in that shard.
    pub slot: usize,
}
