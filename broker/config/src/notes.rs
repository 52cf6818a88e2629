//! Notes shared by groups of ignored keys. Each describes what the broker does instead.

pub(super) const POOLS: &str =
    "There are no thread pools: each core runs its requests to completion. `cores` sets the number of cores.";
pub(super) const POOL_QUEUES: &str =
    "Requests do not queue for threads. In-flight requests per connection and unwritten data per shard are bounded.";
pub(super) const QUEUE_WAITS: &str =
    "Requests do not wait in a queue. An overloaded core or shard responds with SYSTEM_BUSY immediately.";
pub(super) const MAPPED_FILES: &str =
    "RingMQ maps only cached parts of the log, and briefly, so there is nothing to warm, lock or swap.";
pub(super) const ROCKSDB: &str = "RingMQ does not use RocksDB: queues, indexes and tables have their own formats.";
pub(super) const POP: &str =
    "In-flight pop messages are tracked by commitlog records, without a revive topic, merge buffer or RocksDB.";
pub(super) const LITE: &str = "Subscribers of a lite topic are notified of new messages immediately. There are no \
    event queues, intervals or logs to configure.";
pub(super) const TIMERS: &str = "Timer messages are stored in the commitlog and delivered with millisecond precision. \
    There is no timer wheel or thread pool to configure.";
pub(super) const TRANSACTIONS: &str =
    "Open transactions are tracked in the commitlog. There are no op batches, threads or RocksDB to configure.";
pub(super) const CONTROLLER: &str =
    "Brokers and controllers exchange changes immediately, and keep their state next to the store.";
pub(super) const AUTH: &str =
    "Every core keeps all users and permissions in memory. A custom provider or strategy class prevents startup.";
pub(super) const COMPACTION: &str = "The latest messages of a compacted topic stay in the commitlog, and are relocated \
    before their segment is deleted.";
pub(super) const COLD_READS: &str =
    "Cold reads use a bounded cache and never block a core. coldDataFlowControlEnable limits them per group.";
pub(super) const SQL_FILTERS: &str =
    "SQL92 filters are evaluated when messages are read; nothing is precomputed. See enablePropertyFilter.";
pub(super) const CLIENTS: &str =
    "The few name server connections need no tuning: each has a bounded output buffer and reconnects with backoff.";
pub(super) const SOCKETS: &str =
    "The kernel sizes socket buffers, and each core's event loop serves its own connections.";
pub(super) const COMMITS: &str = "A shard batches all records that arrive during its previous write. There is no page \
    count, timer or lock to configure.";
pub(super) const QUEUE_FILES: &str =
    "The consume queues of a shard share one log of 4 KiB pages. Pages are written when full and at each checkpoint.";
pub(super) const RECOVERY: &str =
    "Recovery replays the commitlog from the last checkpoint and verifies every record and seal.";
pub(super) const RETENTION: &str = "Whole segments are deleted in one step, in the background.";
pub(super) const UNREAD: &str = "RocketMQ 5.5 does not use this key either.";
pub(super) const INDEX_FILES: &str = "It sizes RocketMQ's hashed index files. Here the key index is a set of sorted \
    files without hash slots or a fixed capacity.";
pub(super) const OUTPUT_BUFFERS: &str =
    "The broker stops reading from a connection that has 8 MiB of unread responses.";
pub(super) const POP_RETRY_TOPICS: &str = "\
    It configures the retry topics that RocketMQ copies unacknowledged pop messages to. Here they are redelivered \
    from their original queue. Retry topics migrated from an Apache broker are read in both name formats.";
pub(super) const LITE_EVENTS: &str = "\
    It configures the per-client event queues through which RocketMQ finds lite topics with new messages. Here no \
    event is dropped, and a pop finds these topics without scanning all subscriptions.";
pub(super) const LITE_LAG: &str = "\
    RocketMQ samples the oldest lite topics during pops. Here their lag is computed when it is requested, and \
    liteLagLatencyMetricsEnable alone exports it.";
pub(super) const LOG_FILES: &str = "\
    It configures RocketMQ's own log files. Here the broker has a single log.";
pub(super) const RECORD_CHECKSUMS: &str = "\
    RocketMQ extends its record checksum to the properties by adding a property. Here checksums always cover whole \
    records.";
pub(super) const STATE_FILES: &str = "\
    It locates one of RocketMQ's own files. Here epochs, the broker's identity and users are part of the store.";
pub(super) const BATCH_DELETION: &str = "Deletions of topics and groups are log records, and need no rate limit.";
pub(super) const METRICS_EXPORT: &str =
    "It tunes Java's OpenTelemetry exporter. Here metricsExportBatchMaxDataPoints alone limits an export request.";
