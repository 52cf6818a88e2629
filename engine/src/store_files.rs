//! The registry of the files in a store's root directory, with their handling by the commands that copy a store.
//!
//! It includes the files of the broker and of `mqstore`. Tests fail on a file that is not listed here, and on an entry
//! that docs/internals/format.md does not describe.

pub use crate::commitlog_paths::PATH_LIST_NAME;
use Handling::{Carried, Dropped, Recreated, Refused};
use std::path::Path;

/// A file or directory of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreFile {
    /// The path relative to the root. A component that ends with `*` is a prefix.
    pub pattern: &'static str,
    /// The handling by a backup and its restore.
    pub backup: Handling,
    pub reshard: Handling,
    pub export: Handling,
}

/// How a command that writes a new store treats a file of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// The content is copied or converted.
    Carried,
    /// The new store gets its own version, if it needs one.
    Recreated,
    /// The content stays behind.
    Dropped,
    /// The file marks a [`crate::StoreState`] in which the command refuses the store.
    Refused,
}

/// The store's identity and layout. Each commitlog path has a copy.
pub const STORE_JSON: &str = "store.json";
/// Locked by the process that uses the directory.
pub const LOCK: &str = "lock";
/// What a broker knows about the completeness of its logs.
pub const REPLICA_STATE: &str = "replicaState.json";
/// The start of the name of a shard's directory.
pub const SHARD_PREFIX: &str = "shard-";
/// Marks [`crate::StoreState::Unfinished`].
pub const UNFINISHED: &str = "import-unfinished";
/// The source and arguments of the reshard that created the store.
pub const RESHARD: &str = "reshard.json";
/// A directory with the progress of the restore that is writing the store.
pub const RESTORING: &str = "restoring";
/// Marks [`crate::StoreState::Resynchronizing`].
pub const RESYNC: &str = "resync.json";
/// Marks [`crate::StoreState::CopyingApache`].
pub const COPIES_APACHE: &str = "copies-apache-master";
/// Marks [`crate::StoreState::TablesUnloaded`].
pub const TABLES_UNLOADED: &str = "config/import-unfinished";
/// Consumers may have read messages that the logs lack, so the broker adds an offset base when it becomes master.
pub const MAY_LACK_MESSAGES: &str = "may-lack-messages";
/// With [`MAY_LACK_MESSAGES`]: an operator has marked the store, and no other replica has been compared with it since.
pub const LOSS_ACCEPTED: &str = "loss-accepted";
/// In a shard's directory: its last two checkpoints.
pub const CHECKPOINT: &str = "checkpoint";
pub const PREVIOUS_CHECKPOINT: &str = "checkpoint.previous";
/// In a shard's directory: the offsets of the queues at the start of the log.
pub const QUEUE_FLOORS: &str = "queue-floors";
/// In a shard's directory: where its scrubber continues.
pub(crate) const SCRUB_POSITION: &str = "scrub-position";
/// In a shard's directory: the directories of its two indexes.
pub const CONSUME_QUEUES: &str = "consumequeue";
pub const KEY_INDEX: &str = "index";
/// In a shard's directory: names the shared memory of a killed broker of 0.1.0, or is a link that stops 0.1.x.
pub const CRASH_MEMORY: &str = "crash-memory";
/// In a shard's directory: all metadata must be fetched from the master again.
pub const METADATA_WANTED: &str = "metadata-wanted";
/// With [`METADATA_WANTED`]: the metadata was lost with the checkpoints. An operator accepts that by deleting this file.
pub(crate) const METADATA_LOST: &str = "metadata-lost";
/// In a shard's directory: an operator lets the next start continue without the shard's missing files.
pub const ACCEPT_LOSS: &str = "accept-loss";

/// The name of a shard's directory.
#[must_use]
pub fn shard_directory(shard: u8) -> String {
    format!("{SHARD_PREFIX}{shard:02}")
}

const fn file(pattern: &'static str, backup: Handling, reshard: Handling, export: Handling) -> StoreFile {
    StoreFile {
        pattern,
        backup,
        reshard,
        export,
    }
}

/// Every file, with its handling by a backup, a reshard and an export.
pub const FILES: &[StoreFile] = &[
    file(LOCK, Recreated, Recreated, Dropped),
    file(STORE_JSON, Recreated, Recreated, Dropped),
    file(PATH_LIST_NAME, Recreated, Recreated, Dropped),
    file(UNFINISHED, Refused, Refused, Refused),
    file("import-progress.json", Dropped, Dropped, Dropped),
    file(RESHARD, Dropped, Recreated, Dropped),
    file(RESTORING, Dropped, Dropped, Dropped),
    file(RESYNC, Refused, Refused, Refused),
    file(MAY_LACK_MESSAGES, Recreated, Carried, Dropped),
    file(LOSS_ACCEPTED, Dropped, Dropped, Dropped),
    file("stale-*", Dropped, Dropped, Dropped),
    file("quarantine.json", Dropped, Dropped, Dropped),
    file("repair-*", Dropped, Dropped, Dropped),
    file("direct-writes.*", Dropped, Dropped, Dropped),
    file("commitlog", Dropped, Dropped, Dropped),
    file("config-overrides.properties", Dropped, Carried, Dropped),
    // Membership in a replica group.
    file(REPLICA_STATE, Dropped, Recreated, Dropped),
    file("slaves.json", Dropped, Dropped, Dropped),
    file("brokerIdentity.json", Dropped, Dropped, Dropped),
    file("controllerGroup.json", Dropped, Dropped, Dropped),
    file("controllers.json", Dropped, Dropped, Dropped),
    file("controller", Dropped, Dropped, Dropped),
    // Migration from Apache RocketMQ.
    file(COPIES_APACHE, Refused, Refused, Dropped),
    file("apache-epochs", Dropped, Dropped, Dropped),
    file("apache-copy-refused", Dropped, Dropped, Dropped),
    file(TABLES_UNLOADED, Refused, Refused, Dropped),
    file("config/accounts.json", Dropped, Carried, Carried),
    file("config/messageRequestMode.json", Dropped, Carried, Carried),
    file("config/compactedValues.json", Dropped, Carried, Dropped),
    file("config/queueEnds.json", Dropped, Carried, Dropped),
    file("config/consumerOrderInfo.json", Dropped, Carried, Dropped),
    file("config/timercheck", Dropped, Carried, Dropped),
    file("config/apacheAccess.json", Dropped, Carried, Dropped),
    file("config/apacheDelayLevels.json", Dropped, Carried, Dropped),
    file("config/apacheDeletions.json", Dropped, Carried, Dropped),
    file("config/apacheLogEnd.json", Dropped, Carried, Dropped),
    file("config/apacheMaster.json", Dropped, Carried, Dropped),
    // Copies of tables that the logs hold.
    file("config/topics.json", Recreated, Carried, Carried),
    file("config/topicQueueMapping.json", Recreated, Carried, Carried),
    file("config/subscriptionGroup.json", Recreated, Carried, Carried),
    file("config/consumerOffset.json", Recreated, Carried, Carried),
    file("config/delayOffset.json", Recreated, Carried, Carried),
    file("config/offsetsForMaster-*", Dropped, Dropped, Dropped),
    // Shards.
    file("shard-*/commitlog", Carried, Carried, Carried),
    file("shard-*/checkpoint", Carried, Carried, Carried),
    file("shard-*/checkpoint.previous", Recreated, Recreated, Dropped),
    file("shard-*/checkpoint.damaged", Dropped, Dropped, Dropped),
    file("shard-*/queue-floors", Carried, Carried, Dropped),
    file("shard-*/consumequeue", Recreated, Recreated, Recreated),
    file("shard-*/index", Recreated, Recreated, Recreated),
    file("shard-*/scrub-position", Recreated, Recreated, Dropped),
    file("shard-*/reserve", Recreated, Recreated, Dropped),
    file("shard-*/metadata-wanted", Refused, Refused, Refused),
    file("shard-*/metadata-lost", Refused, Refused, Refused),
    file("shard-*/accept-loss", Dropped, Dropped, Dropped),
    file("shard-*/crash-memory", Recreated, Recreated, Dropped),
    file("shard-*/cut-*", Dropped, Dropped, Dropped),
];

/// The entry that covers a path relative to the root. A directory's entry covers its content, and a file's entry covers
/// its temporary file.
#[must_use]
pub fn find(path: &Path) -> Option<&'static StoreFile> {
    let path = path.to_str()?.trim_end_matches(".new");
    FILES.iter().find(|file| {
        let mut names = path.split('/');
        file.pattern.split('/').all(|pattern| {
            names.next().is_some_and(|name| match pattern.strip_suffix('*') {
                Some(prefix) => name.starts_with(prefix),
                None => name == pattern,
            })
        })
    })
}
