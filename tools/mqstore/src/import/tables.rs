//! The tables of an Apache store: topics, groups, consumer offsets, delay progress, request modes and users.
//!
//! A table is read from its JSON file in the store. One that Apache keeps in RocksDB comes from the directory that
//! `mqstore save-tables` wrote before the broker stopped.

use super::{ConfigFiles, Error, invalid_table, source};
use crate::apache_store::{QUEUE_DATABASES, databases};
use crate::files;
use crate::migrate::saved_tables::{MANIFEST, Manifest};
use auth::Account;
use metadata::file_names::{CONSUMER_OFFSETS, LMQ_OFFSETS};
use migration::{
    ACCESS_FILE, ACCOUNTS_FILE, Access, Loss, Plan, Protection, QUEUE_ENDS_FILE, TIMER_CHECKPOINT_FILE, Table, Tables,
};
use mqadmin::output::counted;
use protocol::body::{lenient, to_java_json};
use protocol::message::properties::names as properties;
use protocol::message::record::RecordView;
use protocol::model::names;
use serde::de::DeserializeOwned;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The RocksDB databases that hold topics, groups and offsets, relative to the store.
const DATABASES: [&str; 5] = [
    "config/rdb",
    "config/metadata",
    "config/topics",
    "config/subscriptionGroups",
    "config/consumerOffsets",
];
const USER_DATABASES: [&str; 2] = ["config/users", "config/acls"];
/// How long the broker may run after its tables were saved.
const SAVED_AGE_MAX_MS: i64 = 10 * 60_000;
/// Apache's broker takes longer to restart, so files of two runs that are closer in time are copies with new times.
const RESTART_TIME_MIN: Duration = Duration::from_secs(3);
/// How far the end of a log can be from its last message. DLedger appends entries of its own.
const LOG_END_SLACK: i64 = 4096;

/// Reads the tables of the store in `root`. Returns the files for the new store, their contents, and the check of
/// the `saved` tables.
pub(super) fn read(
    root: &Path,
    saved: Option<&Path>,
    plan: &mut Plan,
) -> Result<(ConfigFiles, Tables, Freshness), Error> {
    let manifest = saved.map(|saved| parse::<Manifest>(MANIFEST, &read_saved(saved, MANIFEST)?));
    let manifest = manifest.transpose()?;
    let saved = saved.zip(manifest.as_ref());
    let (config, mut files, mut tables) = (root.join("config"), ConfigFiles::new(), Tables::default());
    for table in Table::ALL {
        let name = table.file();
        let mut source_name = name;
        let text = match saved {
            Some((saved, manifest)) if manifest.settings.rocksdb_metadata && table.declaration().in_rocksdb => {
                Some(read_saved(saved, name)?)
            }
            _ => {
                if table == Table::Offsets {
                    source_name = offsets_file(&config, plan)?;
                }
                source::table(&config, source_name)?
            }
        };
        if let Some(text) = text {
            tables.decode_file(table, &text).map_err(invalid_table(source_name))?;
            files.push((name.to_owned(), text));
        }
    }
    let (accounts, access) = match saved {
        Some((saved, manifest)) => {
            manifest.settings.check(plan);
            if manifest.settings.rocksdb_queues {
                files.push((QUEUE_ENDS_FILE.to_owned(), read_saved(saved, QUEUE_ENDS_FILE)?));
            }
            let access = Access {
                protection: manifest.settings.protection,
                omitted_users: manifest.omitted_users.clone(),
            };
            (parse(ACCOUNTS_FILE, &read_saved(saved, ACCOUNTS_FILE)?)?, access)
        }
        None => without_saved_tables(root, plan)?,
    };
    // Users in RocksDB cannot be counted.
    if !plan.losses().contains(&Loss::Users) {
        access.report(&accounts, plan);
    }
    if !accounts.is_empty() {
        files.push((ACCOUNTS_FILE.to_owned(), to_java_json(&accounts)));
    }
    if access.protection != Protection::default() {
        // The import does not continue unless the loss of the omitted users is accepted.
        let omitted_users = Vec::new();
        files.push((
            ACCESS_FILE.to_owned(),
            to_java_json(&Access {
                omitted_users,
                ..access
            }),
        ));
    }
    tables.report_optional(plan);
    let freshness = Freshness {
        manifest,
        ..Freshness::default()
    };
    Ok((files, tables, freshness))
}

/// Adds the losses of the state that is in RocksDB, and returns what the store reveals about access control.
fn without_saved_tables(root: &Path, plan: &mut Plan) -> Result<(Vec<Account>, Access), Error> {
    let (tables, users) = (databases(root, &DATABASES)?, databases(root, &USER_DATABASES)?);
    let mut queues = databases(root, &QUEUE_DATABASES)?;
    // With rocksdbCQDoubleWriteEnable the file queues are complete as well.
    if tables.is_empty()
        && !queues.contains(&"consumequeue")
        && !source::directories(&root.join("consumequeue"))?.is_empty()
    {
        queues.clear();
    }
    for (loss, found) in [
        (Loss::RocksDbMetadata, &tables),
        (Loss::RocksDbQueues, &queues),
        (Loss::Users, &users),
    ] {
        if !found.is_empty() {
            plan.loses(
                loss,
                None,
                format!("the store has RocksDB data in {}", found.join(", ")),
            );
        }
    }
    // An exported store has its users in a file.
    let exported = source::table(&root.join("config"), ACCOUNTS_FILE)?.filter(|_text| users.is_empty());
    let accounts: Vec<Account> = exported.map_or(Ok(Vec::new()), |text| parse(ACCOUNTS_FILE, &text))?;
    // The settings are unknown, so a broker that has users is assumed to enforce them.
    let protection = Protection {
        authentication: !users.is_empty(),
        authorization: users.contains(&"config/acls"),
    };
    let omitted_users = Vec::new();
    Ok((
        accounts,
        Access {
            protection,
            omitted_users,
        },
    ))
}

/// Returns `consumerOffset.json` or `lmqConsumerOffset.json`, whichever the broker has used last. An export writes both,
/// but only one that a broker has written gets a backup. If a broker has written both, only their times can decide.
fn offsets_file(config: &Path, plan: &mut Plan) -> Result<&'static str, Error> {
    let written = |name: &str| match std::fs::metadata(config.join(name)).and_then(|file| file.modified()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        time => time.map(Some).map_err(files::Error::io("inspect", &config.join(name))),
    };
    // A broker that is killed while it replaces a file can leave only the backup.
    let usage = |name: &str| {
        let backup = written(&format!("{name}.bak"))?;
        Ok::<_, Error>((backup.is_some(), written(name)?.or(backup)))
    };
    let (of_lmqs, plain) = (usage(LMQ_OFFSETS)?, usage(CONSUMER_OFFSETS)?);
    let is_of_lmqs = of_lmqs >= plain && source::table(config, LMQ_OFFSETS)?.is_some();
    let name = if is_of_lmqs { LMQ_OFFSETS } else { CONSUMER_OFFSETS };
    if let ((true, Some(one)), (true, Some(other))) = (of_lmqs, plain) {
        let apart = one.duration_since(other).unwrap_or_else(|error| error.duration());
        if apart < RESTART_TIME_MIN {
            let directory = config.to_owned();
            return Err(Error::TwoOffsetFiles { directory });
        }
        plan.notes.push(format!(
            "the broker has run with and without enableLmq; the consumer offsets are those of the newer file, {name}"
        ));
    }
    Ok(name)
}

fn read_saved(directory: &Path, name: &str) -> Result<Vec<u8>, Error> {
    let path = directory.join(name);
    std::fs::read(&path).map_err(|source| Error::SavedTables { path, source })
}

fn parse<T: DeserializeOwned>(name: &'static str, text: &[u8]) -> Result<T, Error> {
    lenient::from_slice(text).map_err(invalid_table(name))
}

/// Parses one of the lists after it was written to the new store. A missing file is empty.
pub(super) fn read_back<T: DeserializeOwned>(new_store: &Path, name: &'static str) -> Result<Vec<T>, Error> {
    let text = source::table(&new_store.join("config"), name)?;
    text.map_or(Ok(Vec::new()), |text| parse(name, &text))
}

/// Checks that saved tables describe the store as it was when its broker stopped.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    manifest: Option<Manifest>,
    log_end: i64,
    /// The last time at which the broker is known to have run.
    running_ms: i64,
    /// Messages that were stored after saving, other than by the broker itself in topics that the tables have.
    later_messages: u64,
}

impl Freshness {
    /// Receives every record of the commitlog, in order.
    pub(super) fn observe(&mut self, record: &RecordView<'_>, tables: &Tables) {
        let Some(manifest) = &self.manifest else { return };
        let position = record.physical_offset.to_wire();
        self.log_end = position.saturating_add_unsigned(record.size() as u64);
        self.running_ms = self.running_ms.max(record.store_timestamp);
        if position >= manifest.log_end && !names::is_system_topic(record.topic) {
            // Pending messages become due, and retries are stored, although writes are stopped.
            let is_internal = record.topic.starts_with(names::RETRY_PREFIX)
                || record.topic.starts_with(names::DLQ_PREFIX)
                || record.property(properties::REAL_TOPIC).is_some()
                || record.property(properties::TIMER_DEQUEUE_MS).is_some()
                // It is the only trace of a timer in RocksDB.
                || record.property(properties::TIMER_OUT_MS).is_some();
            self.later_messages += u64::from(!is_internal || !tables.topics().contains_key(record.topic));
        }
    }

    /// Adds a loss if the tables are stale, or belong to another broker.
    pub(super) fn finish(self, root: &Path, plan: &mut Plan) -> Result<(), Error> {
        let Some(manifest) = self.manifest else { return Ok(()) };
        let timers = source::table(&root.join("config"), TIMER_CHECKPOINT_FILE)?;
        let timers_ms = timers.and_then(|text| migration::timers_read_ms(&text));
        let age_ms = self
            .running_ms
            .max(timers_ms.unwrap_or(0))
            .saturating_sub(manifest.saved_ms);
        let found = if manifest.log_end > self.log_end.saturating_add(LOG_END_SLACK) {
            let (saved, found) = (manifest.log_end, self.log_end);
            format!("the tables are of a broker whose commitlog ended at {saved}, but this one ends at {found}")
        } else if self.later_messages > 0 {
            let messages = counted(self.later_messages, "message");
            format!("the broker received {messages} after the tables were saved")
        } else if age_ms > SAVED_AGE_MAX_MS {
            let minutes = counted(age_ms / 60_000, "minute");
            format!("the broker ran for {minutes} after the tables were saved")
        } else {
            let seconds = counted(age_ms.max(0) / 1000, "second");
            let note = format!("saved about {seconds} before the broker stopped; later changes are not included");
            plan.migrates("saved-tables", None, note);
            return Ok(());
        };
        plan.loses(Loss::StaleTables, None, found);
        Ok(())
    }
}
