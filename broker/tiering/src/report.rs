//! The state of tiered storage, for metrics and health checks.

use runtime::histogram::Histogram;
use runtime::objects::{Completed, Operation};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub const LATENCY_BOUNDS_MS: [u64; 9] = [1, 3, 5, 10, 100, 1_000, 3_000, 10_000, 60_000];
pub const SIZE_BOUNDS: [u64; 6] = [1 << 10, 16 << 10, 256 << 10, 1 << 20, 16 << 20, 128 << 20];

pub type Latencies = Histogram<{ LATENCY_BOUNDS_MS.len() }>;
pub type Sizes = Histogram<{ SIZE_BOUNDS.len() }>;

/// The requests to the bucket since the start.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    /// By operation and success.
    pub latencies: BTreeMap<(Operation, bool), Latencies>,
    pub uploads: Sizes,
    pub downloads: Sizes,
}

/// The state of one shard, or the sum of several.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The bytes of the log that are not uploaded, and for how long the bucket has been behind.
    pub backlog_bytes: u64,
    pub backlog_ms: i64,
    /// The time before which the bucket has everything.
    pub uploaded_ms: Option<i64>,
    /// The hours of the default retention, and whether expired messages are deleted.
    pub retention: Option<(u64, bool)>,
    pub bytes: u64,
    pub objects: usize,
    /// The bytes of the log that were deleted without an upload, since the start.
    pub dropped_bytes: u64,
    /// The size of the history that a copy has left in the original's bucket, since the start.
    pub left_behind_bytes: u64,
    pub upload_error: Option<String>,
    pub read_error: Option<String>,
    /// One error for each corrupt or missing object that was found.
    pub damaged: Vec<String>,
    pub cache_entries: usize,
    pub cache_bytes: usize,
    pub counters: Counters,
}

#[derive(Clone, Debug, Default)]
pub struct Counters {
    pub topics: BTreeMap<Arc<str>, TopicCounters>,
    pub cache_accesses: u64,
    pub cache_hits: u64,
    /// Reads that the bucket was preferred for, but that failed.
    pub fallbacks: u64,
    pub read_latencies: Latencies,
}

/// Numbers of messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct TopicCounters {
    pub uploaded: u64,
    pub read: u64,
    /// Not uploaded yet.
    pub behind: u64,
}

pub(crate) fn record_latency(latencies: &mut Latencies, duration: Duration) {
    latencies.record(
        &LATENCY_BOUNDS_MS,
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
    );
}

impl Requests {
    pub(crate) fn record(&mut self, request: Completed) {
        let latencies = self
            .latencies
            .entry((request.operation, request.is_success))
            .or_default();
        record_latency(latencies, request.duration);
        match request.operation {
            Operation::Put if request.bytes > 0 => self.uploads.record(&SIZE_BOUNDS, request.bytes),
            Operation::Get if request.bytes > 0 => self.downloads.record(&SIZE_BOUNDS, request.bytes),
            _ => {}
        }
    }
}

impl Report {
    /// Adds another shard.
    #[must_use]
    pub fn merged(mut self, other: Report) -> Report {
        self.backlog_bytes += other.backlog_bytes;
        self.backlog_ms = self.backlog_ms.max(other.backlog_ms);
        self.uploaded_ms = self.uploaded_ms.min(other.uploaded_ms);
        self.retention = self.retention.max(other.retention);
        self.bytes += other.bytes;
        self.objects += other.objects;
        self.dropped_bytes += other.dropped_bytes;
        self.left_behind_bytes += other.left_behind_bytes;
        self.upload_error = self.upload_error.or(other.upload_error);
        self.read_error = self.read_error.or(other.read_error);
        self.damaged.extend(other.damaged);
        self.cache_entries += other.cache_entries;
        self.cache_bytes += other.cache_bytes;
        let (sum, more) = (&mut self.counters, other.counters);
        sum.cache_accesses += more.cache_accesses;
        sum.cache_hits += more.cache_hits;
        sum.fallbacks += more.fallbacks;
        sum.read_latencies.merge(&more.read_latencies);
        for (topic, more) in more.topics {
            let sum = sum.topics.entry(topic).or_default();
            (sum.uploaded, sum.read, sum.behind) = (
                sum.uploaded + more.uploaded,
                sum.read + more.read,
                sum.behind + more.behind,
            );
        }
        self
    }
}
