//! What holds instead of a family of keys that change nothing here.

pub(super) const POOLS: &str =
    "There are no thread pools: each core runs its requests to the end. `cores` says how many cores there are.";
pub(super) const POOL_QUEUES: &str = "Requests do not queue for threads. What a connection has in flight and what a shard has not yet written are bounded.";
pub(super) const QUEUE_WAITS: &str = "Requests do not wait in a queue, so none grows old there. A core or shard that is behind answers SYSTEM_BUSY at once.";
pub(super) const MAPPED_FILES: &str =
    "Files are not mapped into memory, so nothing is warmed, locked, swapped or unmapped.";
pub(super) const ROCKSDB: &str =
    "There is no RocksDB: queues, indexes and tables have formats of their own, whatever this key says.";
pub(super) const POP: &str = "What pop consumers have in hand stands in the commitlog, in records of its own: there is no revive topic, buffer or RocksDB for it.";
pub(super) const LITE: &str = "Who has subscribed to a lite topic is told at once of its messages: there are no events, intervals or logs of it to set.";
pub(super) const TIMERS: &str = "Messages that wait are records of the commitlog and come to the millisecond; there is no wheel, no engine and no thread to set.";
pub(super) const TRANSACTIONS: &str =
    "Open transactions are known from the commitlog; there is no batch, no thread and no RocksDB to set.";
pub(super) const CONTROLLER: &str =
    "Brokers and controllers tell each other all changes at once, and what they keep lies beside the store.";
pub(super) const REPLICATION: &str = "Slaves copy the log as it grows; nothing of it needs to be set.";
pub(super) const DLEDGER: &str = "Brokers of a DLedger group copy each other's log as slaves do; the broker with the lowest brokerElectionPriority is preferred.";
pub(super) const CUMULATIVE: &str = "Counters count from the start of the broker on, as Prometheus wants them.";
pub(super) const STATS: &str = "The statistics of topics and consumer groups are always kept.";
pub(super) const AUTH: &str =
    "Every core has all users and permissions in memory. A class that is not RocketMQ's own stops the start.";
pub(super) const COMPACTION: &str =
    "The newest messages of a compacted topic lie in the commitlog like others, and are stored again before it is cut.";
pub(super) const COLD_READS: &str = "Reads of old messages go through a bounded cache and never hold up a core; coldDataFlowControlEnable bounds them by group.";
pub(super) const SQL_FILTERS: &str = "SQL92 filters are evaluated when messages are read; nothing is worked out beforehand and kept. See enablePropertyFilter.";
pub(super) const CLIENTS: &str =
    "Connections to name servers are few; each has a bounded output and is reconnected with a growing pause.";
pub(super) const SOCKETS: &str =
    "The kernel sizes the buffers of sockets, and the reactor of each core serves its own connections.";
pub(super) const COMMITS: &str = "A shard writes all that arrived while its last write was in flight as one; there is no page count, timer or lock to set.";
pub(super) const QUEUE_FILES: &str =
    "The consume queues of a shard lie in one log of 4 KiB pages, written as they fill and at each checkpoint.";
pub(super) const KEY_INDEX: &str =
    "The key index is a set of sorted files that grow as needed; see messageIndexEnable.";
pub(super) const RECOVERY: &str =
    "A start reads the commitlog from the last checkpoint on, and checks every record and every seal there.";
pub(super) const RETENTION: &str = "Whole segments are deleted in one go, off the path of requests.";
