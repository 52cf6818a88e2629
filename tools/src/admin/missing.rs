//! Commands of Apache's mqadmin that RingMQ does not support. Each fails with the reason, so that scripts notice.

use super::registry::Entry;

const ROCKSDB: &str = "RingMQ stores do not use RocksDB";
const CONTAINER: &str = "broker containers are not implemented; `ringmq up` starts several brokers on one machine";
const POP: &str = "in-flight pop state is stored in the commitlog, so there is nothing to export";

pub(super) const COMMANDS: &[Entry] = &[
    Entry::missing("exportPopRecord", "Export pop state to a file", POP),
    Entry::missing(
        "resetMasterFlushOffset",
        "Set the master flush offset on a slave",
        "RingMQ slaves reconcile their log with the master's automatically",
    ),
    Entry::missing(
        "switchTimerEngine",
        "Switch the timer message engine",
        "RingMQ has a single timer engine, which covers both of Apache's",
    ),
    Entry::missing(
        "dumpCompactionLog",
        "Print a file of a compacted topic",
        "compacted topics have no separate log in RingMQ; `mqstore dump` prints their messages",
    ),
    Entry::missing(
        "checkRocksdbCqWriteProgress",
        "Compare RocksDB and file consume queues",
        ROCKSDB,
    ),
    Entry::missing("exportMetadataInRocksDB", "Print RocksDB metadata", ROCKSDB),
    Entry::missing("rocksDBConfigToJson", "Export RocksDB metadata to a file", ROCKSDB),
    Entry::missing("addBroker", "Start a broker in a container", CONTAINER),
    Entry::missing("removeBroker", "Stop a broker in a container", CONTAINER),
];
