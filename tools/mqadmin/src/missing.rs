//! Commands of Apache's mqadmin that do not apply to RingMQ. Each fails with the reason, so that scripts notice.

use super::registry::Entry;

const METADATA: &str = "RingMQ does not store metadata in RocksDB; `mqadmin exportMetadata` exports topics and groups";
const CONTAINER: &str = "broker containers are not implemented; `ringmq up` starts several brokers on one machine";

pub(super) const COMMANDS: &[Entry] = &[
    Entry::missing(
        "resetMasterFlushOffset",
        "Set the master flush offset on a slave",
        "RingMQ slaves reconcile their log with the master's automatically",
    ),
    Entry::missing(
        "checkRocksdbCqWriteProgress",
        "Compare RocksDB and file consume queues",
        "RingMQ does not store consume queues in RocksDB; `mqstore verify` compares them with the commitlog",
    ),
    Entry::missing("exportMetadataInRocksDB", "Print RocksDB metadata", METADATA),
    Entry::missing("rocksDBConfigToJson", "Export RocksDB metadata to a file", METADATA),
    Entry::missing("addBroker", "Start a broker in a container", CONTAINER),
    Entry::missing("removeBroker", "Stop a broker in a container", CONTAINER),
];
