//! Divides a broker's memory into named shares, whose sum is at most its limit.
//!
//! Caches grow into the memory that the shares leave unused.

use crate::BrokerConfig;
use engine::{ResourceLimits, StoreOptions};
use remoting::MemorySizes;
use std::fmt;

const MIB: usize = 1 << 20;
/// Base memory of the process, excluding cores and shards.
const PROCESS_BYTES: usize = 32 * MIB;
/// Memory for the stacks, io_uring and write buffer of one core.
const CORE_BYTES: usize = 2 * MIB;
/// Memory of one buffered key index entry.
const KEY_ENTRY_BYTES: usize = 32;

/// The size of each share, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryPlan {
    /// The memory of the host or cgroup.
    pub limit: usize,
    pub process: usize,
    /// The caches and write buffers of all shards.
    pub store: usize,
    /// The timers that are due soon, and their messages.
    pub timers: usize,
    pub statistics: usize,
    /// The cache, the downloads and the uploads of tiered storage.
    pub tiering: usize,
    /// Topics, groups, offsets, LMQs, in-flight pops and open transactions.
    pub tables: usize,
    /// The tables and keys that wait to be written. Recovery also uses the shares of the clients.
    pub checkpoints: usize,
    pub connections: MemorySizes,
    /// Requests that wait for another core, a quota, a handover or the master.
    pub queued: usize,
    /// The tasks of requests that are being handled.
    pub handlers: usize,
    /// For an embedded proxy. It is always set aside, so that enabling the proxy changes no other limit.
    pub proxy: usize,
}

impl MemoryPlan {
    #[must_use]
    pub fn new(config: &BrokerConfig, limit: u64, cores: usize, store: (&StoreOptions, &ResourceLimits)) -> MemoryPlan {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let process = PROCESS_BYTES + cores * CORE_BYTES;
        let store = usize::from(store.0.shards) * shard_bytes(store.0, store.1);
        let (timers, statistics) = (limit / 32, limit / 32);
        let tiering = if matches!(config.bucket(), Ok(Some(_))) {
            limit / 16 * 3
        } else {
            0
        };
        // A broker whose store or explicit settings leave less gets a warning, and must still serve.
        let rest = limit
            .saturating_sub(process + store + timers + statistics + tiering)
            .max(limit / 4);
        // Half a part stays free for the allocator.
        let parts = |count: usize| rest / 32 * count;
        MemoryPlan {
            limit,
            process,
            store,
            timers,
            statistics,
            tiering,
            tables: parts(8),
            checkpoints: parts(2),
            connections: MemorySizes {
                requests: parts(3),
                responses: parts(3),
                long_polls: parts(2),
                buffers: parts(3),
            },
            queued: parts(2),
            handlers: rest / 64,
            proxy: parts(8),
        }
    }

    /// The memory that clients can take faster than a cache shrinks.
    pub(crate) fn burst(&self) -> usize {
        let MemorySizes {
            requests,
            responses,
            buffers,
            ..
        } = self.connections;
        (requests + responses + buffers + self.queued + self.proxy).min(1 << 30)
    }

    pub(crate) fn total(&self) -> usize {
        self.shares().iter().map(|(_name, bytes)| bytes).sum()
    }

    fn shares(&self) -> [(&'static str, usize); 14] {
        [
            ("process", self.process),
            ("store", self.store),
            ("timers", self.timers),
            ("statistics", self.statistics),
            ("tiering", self.tiering),
            ("tables", self.tables),
            ("checkpoints", self.checkpoints),
            ("requests", self.connections.requests),
            ("responses", self.connections.responses),
            ("long_polls", self.connections.long_polls),
            ("buffers", self.connections.buffers),
            ("queued", self.queued),
            ("handlers", self.handlers),
            ("proxy", self.proxy),
        ]
    }
}

impl fmt::Display for MemoryPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shares = self.shares().into_iter().filter(|(_name, bytes)| *bytes > 0);
        let shares: Vec<String> = shares.map(|(name, bytes)| format!("{name} {}", bytes / MIB)).collect();
        write!(
            f,
            "{} of {} MiB in shares ({})",
            self.total() / MIB,
            self.limit / MIB,
            shares.join(", ")
        )
    }
}

/// The caches and write buffers of one shard.
pub(crate) fn shard_bytes(store: &StoreOptions, limits: &ResourceLimits) -> usize {
    let caches = store.tail_cache_bytes + store.cold_cache_bytes + store.queue_cache_bytes + limits.key_cache_bytes;
    caches + store.staged_bytes_max + limits.unwritten_pages_max + limits.key_table_entries * KEY_ENTRY_BYTES
}
