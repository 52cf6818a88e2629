//! State of an Apache RocketMQ broker that a migration does not carry over. `mqstore import` and the live copy both
//! refuse a source that has any, unless the operator accepts the loss by name.

use std::fmt;
use std::str::FromStr;

const SAVE_TABLES: &str = "start the Apache broker, stop its producers, run mqstore save-tables HOST:PORT DIR, stop \
                           the broker, and pass --tables DIR";

/// A kind of state that a migration would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Pop records that cannot be parsed.
    InFlightPops,
    /// Values of compacted topics that are no longer in the commitlog and cannot be placed before it.
    CompactedTopics,
    /// Topics, groups and offsets kept in RocksDB.
    RocksDbMetadata,
    /// Consume queues kept in RocksDB.
    RocksDbQueues,
    /// Changes to the tables after `mqstore save-tables` saved them.
    StaleTables,
    /// Consumer offsets in LMQs that the broker cannot list.
    LmqOffsets,
    /// Users and their ACLs.
    Users,
    /// Authentication or authorization that the new broker does not enable.
    AccessControl,
    /// Pop state kept in RocksDB.
    RocksDbPops,
    /// Files and directories in the store that no known version of the broker writes.
    UnknownFiles,
    /// Messages of system topics whose meaning is unknown.
    UnknownSystemTopics,
    /// Records with flags whose meaning is unknown.
    UnknownRecords,
    /// State kept by a storage plugin, such as tiered storage.
    StoragePlugin,
    /// Features of an Apache version that is newer than the last one known.
    NewerVersion,
    /// Messages that the source once had and that its commitlog lacks.
    IncompleteCommitlog,
    /// Messages of existing topics that Apache has no consume queue for.
    MissingConsumeQueues,
    /// Tables that the broker must have written and that the store lacks.
    MissingTables,
    /// Messages that do not match their checksums.
    CorruptMessages,
    /// The due times of messages with a delay level.
    DelayLevels,
    /// Pending timer messages of an export whose properties are too large for Apache's timer wheel.
    LargeTimers,
    /// Messages of an export in LMQs whose names Apache takes for nested directories.
    LmqNames,
}

impl Loss {
    /// Every kind.
    pub const ALL: &[Loss] = &[
        Loss::InFlightPops,
        Loss::CompactedTopics,
        Loss::RocksDbMetadata,
        Loss::RocksDbQueues,
        Loss::StaleTables,
        Loss::LmqOffsets,
        Loss::Users,
        Loss::AccessControl,
        Loss::RocksDbPops,
        Loss::UnknownFiles,
        Loss::UnknownSystemTopics,
        Loss::UnknownRecords,
        Loss::StoragePlugin,
        Loss::NewerVersion,
        Loss::IncompleteCommitlog,
        Loss::MissingConsumeQueues,
        Loss::MissingTables,
        Loss::CorruptMessages,
        Loss::DelayLevels,
        Loss::LargeTimers,
        Loss::LmqNames,
    ];

    /// The name that an operator specifies to accept this loss.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Loss::InFlightPops => "in-flight-pops",
            Loss::CompactedTopics => "compacted-topics",
            Loss::RocksDbMetadata => "rocksdb-metadata",
            Loss::RocksDbQueues => "rocksdb-queues",
            Loss::StaleTables => "stale-tables",
            Loss::LmqOffsets => "lmq-offsets",
            Loss::Users => "users",
            Loss::AccessControl => "access-control",
            Loss::RocksDbPops => "rocksdb-pops",
            Loss::UnknownFiles => "unknown-files",
            Loss::UnknownSystemTopics => "unknown-system-topics",
            Loss::UnknownRecords => "unknown-records",
            Loss::StoragePlugin => "storage-plugin",
            Loss::NewerVersion => "newer-version",
            Loss::IncompleteCommitlog => "incomplete-commitlog",
            Loss::MissingConsumeQueues => "missing-consume-queues",
            Loss::MissingTables => "missing-tables",
            Loss::CorruptMessages => "corrupt-messages",
            Loss::DelayLevels => "delay-levels",
            Loss::LargeTimers => "large-timers",
            Loss::LmqNames => "lmq-names",
        }
    }

    /// Returns the consequence of continuing the migration, and the steps that avoid it.
    #[must_use]
    pub fn consequence_and_fix(self) -> (&'static str, &'static str) {
        match self {
            Loss::InFlightPops => (
                "the messages of these pops may never be redelivered",
                "with the Apache broker running, stop the pop consumers and wait for the longest invisible time plus a minute, so that it moves \
                 these messages to their retry topics; then migrate",
            ),
            Loss::CompactedTopics => (
                "values that exist only in compaction/ would be missing",
                "with the producers stopped, consume these topics from the Apache broker and send the latest value of each key to them again; \
                 then accept the loss",
            ),
            Loss::RocksDbMetadata => (
                "the current topics, groups and consumer offsets would be missing",
                SAVE_TABLES,
            ),
            Loss::RocksDbQueues => (
                "a queue whose messages have all expired would restart at offset 0, behind its consumers",
                SAVE_TABLES,
            ),
            Loss::StaleTables => (
                "later changes to topics, groups, offsets and users would be missing",
                SAVE_TABLES,
            ),
            Loss::LmqOffsets => (
                "consumers of LMQs and lite topics would start at their initial position",
                "let these consumers catch up, then accept the loss",
            ),
            Loss::Users => (
                "they could not sign in",
                "change or delete on the Apache broker any user or rule that cannot be converted; for an import, run \
                 mqstore save-tables HOST:PORT DIR before stopping the broker, and pass --tables DIR",
            ),
            Loss::AccessControl => (
                "it would serve requests that the Apache broker denies",
                "set authenticationEnabled, authorizationEnabled and aclEnable as on the Apache broker, and copy any \
                 ACL 1.0 files",
            ),
            Loss::RocksDbPops => (
                "in-flight messages recorded in kvStore/ would never be redelivered",
                "with the Apache broker running, run mqadmin updateBrokerConfig -k popConsumerKVServiceEnable -v false \
                 and then Apache's mqadmin exportPopRecord, which moves them to the commitlog; then accept the loss",
            ),
            Loss::UnknownFiles => (
                "their content would not be migrated",
                "if they hold no state of the broker, move them out of the store or accept the loss",
            ),
            Loss::UnknownSystemTopics => (
                "their messages would be copied, but the new broker would not act on them",
                "disable the feature that writes them and let it finish its work, or accept the loss if only your \
                 clients use these topics",
            ),
            Loss::UnknownRecords => (
                "they would be copied unchanged, but could be delivered differently",
                "let consumers receive these messages first, then accept the loss",
            ),
            Loss::StoragePlugin => (
                "messages that only the plugin holds would be missing",
                "let consumers receive the messages that the commitlog no longer has, then accept the loss",
            ),
            Loss::NewerVersion => (
                "state of features that this version of RingMQ does not know could be lost",
                "upgrade RingMQ, or accept the loss if the broker uses no feature added after Apache RocketMQ 5.5",
            ),
            Loss::IncompleteCommitlog => (
                "those messages would be missing",
                "check that the commitlog directory belongs to this store (--commitlog) and that all its files were \
                 copied in full, or migrate a replica",
            ),
            Loss::MissingTables => (
                "the new broker would lack these topics, groups or consumer offsets, or deliver delayed messages again",
                "copy config/ of the Apache store in full",
            ),
            Loss::CorruptMessages => (
                "the new broker would not have their original content",
                "list them with mqstore verify, and migrate a replica if it is intact",
            ),
            Loss::DelayLevels => (
                "delayed messages and retries would be delivered too early or too late",
                "set messageDelayLevel as on the Apache broker, and pass the same value to an import with --delay-levels",
            ),
            Loss::LargeTimers => (
                "Apache's broker may never deliver them",
                "start the RingMQ broker and export after they are delivered, or accept the loss",
            ),
            Loss::LmqNames => (
                "Apache's broker would find these LMQs empty from its second start on",
                "let their consumers catch up and move to names without a slash, then accept the loss",
            ),
            Loss::MissingConsumeQueues => (
                "they would be skipped, as Apache's broker does not serve them either",
                "restore consumequeue/ if it was not copied in full; if the topics were deleted and created again, \
                 accept the loss",
            ),
        }
    }

    /// Parses a comma-separated list of loss names.
    ///
    /// # Errors
    /// A name is unknown. The error lists the valid names.
    pub fn parse_list(text: &str) -> Result<Vec<Loss>, String> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.map(str::parse).collect()
    }
}

impl serde::Serialize for Loss {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl FromStr for Loss {
    type Err = String;

    fn from_str(name: &str) -> Result<Loss, String> {
        Loss::ALL
            .iter()
            .copied()
            .find(|loss| loss.name() == name)
            .ok_or_else(|| {
                let names: Vec<&str> = Loss::ALL.iter().map(|loss| loss.name()).collect();
                format!("{name} is not a kind of loss; fix: use one of {}", names.join(", "))
            })
    }
}

/// The data losses that migrating a source would cause and that the operator has not accepted, each with its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Never empty.
    pub losses: Vec<(Loss, String)>,
    /// The option that accepts a loss, without its value: `--accept-loss=`.
    option: &'static str,
}

impl Refusal {
    /// Checks that every loss in `found` is also in `accepted`.
    ///
    /// # Errors
    /// Returns the losses that were not accepted.
    pub fn check(mut found: Vec<(Loss, String)>, accepted: &[Loss], option: &'static str) -> Result<(), Refusal> {
        found.retain(|(loss, _found)| !accepted.contains(loss));
        found.sort_by_key(|(loss, _found)| *loss);
        if found.is_empty() {
            Ok(())
        } else {
            Err(Refusal { losses: found, option })
        }
    }

    /// Returns the loss names as a comma-separated list.
    #[must_use]
    pub fn names(&self) -> String {
        let mut names: Vec<&str> = self.losses.iter().map(|(loss, _found)| loss.name()).collect();
        names.dedup();
        names.join(",")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "refusing to migrate, because state of the source would be lost:")?;
        for (loss, found) in &self.losses {
            let (consequence, fix) = loss.consequence_and_fix();
            writeln!(f, "- {}: {found}; {consequence}; fix: {fix}", loss.name())?;
        }
        write!(f, "To accept the loss, add {}{}", self.option, self.names())
    }
}

impl std::error::Error for Refusal {}
