//! Inspects an Apache store in one read of its commitlog, before anything is written. The result is both the output of
//! `mqstore plan` and the standard that the import is verified against.

use super::compacted::Compacted;
use super::pending::Pending;
use super::queues::{Comparison, Evidence, SourceQueues};
use super::source::ApacheLog;
use super::{CHUNK_SIZE, ConfigFiles, Error, Import, Progress, converted, next_record, tables, view_of};
use crate::apache_store::ApacheStore;
use crate::migrate::digest::each_queue;
use crate::migrate::inventory::{KnownFiles, MessageCounts};
use metadata::file_names::LMQ_OFFSETS;
use migration::{DELAY_LEVELS_FILE, Loss, Plan, SourceDelays, Table, Tables, Unrecognized};
use protocol::message::record::RecordView;
use protocol::model::names;

/// The entries that Apache RocketMQ 4.9 to 5.5 create in a store, besides the files of [`Table::ALL`].
const KNOWN: KnownFiles<'_> = KnownFiles {
    root: &[
        "abort",
        "batchconsumequeue",
        "brokerIdentity*",
        "checkpoint",
        "commitlog",
        "compaction",
        "config",
        "consumequeue",
        "consumequeue_ext",
        "consumequeue_r",
        "consumequeue_rocksdb",
        "dledger-*",
        "epochFileCheckpoint",
        "index",
        "kvStore",
        "lock",
        "rocksdbstore",
        "timerlog",
        "timerwheel*",
    ],
    config: &[
        "accounts.json",
        "acls",
        "broker.properties",
        "consumerFilter.json",
        "consumerOffsets",
        "consumerOrderInfo.json",
        LMQ_OFFSETS,
        "metadata",
        "rdb",
        "subscriptionGroups",
        "timercheck",
        "timermetrics",
        "topics",
        "transactionMetrics",
        "users",
    ],
};

/// The result of an inspection.
#[derive(Debug)]
pub(super) struct Inspection {
    pub(super) plan: Plan,
    pub(super) files: ConfigFiles,
    pub(super) queues: SourceQueues,
    pub(super) outside_of_queues: u64,
    /// The delays that the consume queues show.
    pub(super) delays: SourceDelays,
}

/// What the scan finds besides queues and pending work.
#[derive(Debug, Default)]
struct Records {
    unrecognized: Unrecognized,
    outside_of_queues: u64,
    corrupt: u64,
    first_corrupt: Option<u64>,
    last_store_time: i64,
    ends_early: bool,
}

pub(super) fn inspect(import: &Import, log: &ApacheLog, progress: Progress<'_>) -> Result<Inspection, Error> {
    let root = &import.from;
    let (mut plan, mut records) = (Plan::default(), Records::default());
    let (mut files, parsed, mut freshness) = tables::read(root, import.tables.as_deref(), &mut plan)?;
    parsed.report(&mut plan, &mut records.unrecognized);
    let store = ApacheStore::open(root, log.directories())?;
    // A running broker updates its checkpoint and its queues after its log, so they are read before it.
    let checkpoint = store.checkpoint()?;
    let mut queues = Comparison::read(&store, log.min())?;
    let (mut pending, mut compacted) = (Pending::new(root, &parsed)?, Compacted::new(root, &parsed)?);
    let (mut reader, mut reported) = (log.from(log.min())?, 0);
    while let Some((position, bytes)) = next_record(&mut reader, &mut records.ends_early)? {
        let record = view_of(position, &bytes)?;
        pending.observe(&record);
        compacted.observe(&record);
        freshness.observe(&record, &parsed);
        records.observe(position, &record);
        for (_home, converted) in converted(position, &bytes, 1)? {
            let converted = view_of(position, &converted)?;
            if engine::in_consume_queue(&converted) {
                queues.add(position, bytes.len(), &converted);
            } else {
                records.outside_of_queues += 1;
            }
        }
        if position >= reported {
            progress("inspecting", position - log.min(), log.end() - log.min());
            reported = position + CHUNK_SIZE as u64;
        }
    }
    let flushed_at = checkpoint.map_or(0, |checkpoint| checkpoint.physic_msg_timestamp);
    let ends_early = records.ends_early || !queues.has_entries() && flushed_at > records.last_store_time;
    let evidence = Evidence {
        topics: parsed.topics.as_ref().map(|file| &file.topic_config_table),
        has_database: store.has_database_queues()?,
        after_crash: import.after_crash,
    };
    let has_run = checkpoint.is_some() && !import.after_crash;
    let has_queues = queues.has_entries();
    let delays = std::mem::take(&mut queues.delays);
    let difference = delays.difference(&import.delay_levels);
    plan.notes
        .extend(difference.map(|found| format!("{found}; the import needs the broker's --delay-levels")));
    let mut queues = queues.finish(reader.position(), &evidence, &mut plan);
    let tables_are_present = check_tables(&parsed, &queues, has_queues, has_run, &mut plan);
    if ends_early && !plan.losses().contains(&Loss::IncompleteCommitlog) {
        let found = format!(
            "the commitlog ends at {}, but the broker wrote beyond that",
            reader.position()
        );
        plan.loses(Loss::IncompleteCommitlog, None, found);
    }
    queues.confirmed &= tables_are_present && !ends_early && records.corrupt == 0;
    let mut counts = MessageCounts::default();
    for (topic, queue_id, queue) in each_queue(&queues.expected) {
        counts.add(&parsed, (topic, queue_id), queue.digest.messages, queue.end);
    }
    counts.report(&mut plan);
    pending.finish(root, &mut plan, &mut files)?;
    if log.min() > 0 {
        compacted.check_logs_exist(&parsed, &queues, &mut plan);
    }
    compacted.finish(root, &mut plan, &mut files)?;
    freshness.finish(root, &mut plan)?;
    files.extend(delay_levels_file(import, &queues));
    let outside_of_queues = records.outside_of_queues;
    records.finish(&mut plan);
    let mut named = log.directories().to_vec();
    named.extend(import.tables.clone());
    let config = &[KNOWN.config, &Table::ALL.map(Table::file)].concat();
    KnownFiles { config, ..KNOWN }.check(root, &named, &mut plan)?;
    Ok(Inspection {
        plan,
        files,
        queues,
        outside_of_queues,
        delays,
    })
}

/// Records the delays with which the import indexes delayed messages, for the check at the broker's first start.
fn delay_levels_file(import: &Import, queues: &SourceQueues) -> Option<(String, Vec<u8>)> {
    let queues = queues.expected.get(names::SCHEDULE_TOPIC)?;
    let in_use = queues.iter().filter(|(_id, queue)| queue.digest.messages > 0);
    let levels = in_use.map(|(id, _queue)| 1_i32.saturating_add_unsigned(*id));
    Some((
        DELAY_LEVELS_FILE.to_owned(),
        SourceDelays::of(&import.delay_levels, levels).encode(),
    ))
}

impl Records {
    fn observe(&mut self, position: u64, record: &RecordView<'_>) {
        self.unrecognized.record(record);
        self.last_store_time = self.last_store_time.max(record.store_timestamp);
        if record.check_body().is_err() {
            self.corrupt += 1;
            self.first_corrupt.get_or_insert(position);
        }
    }

    fn finish(self, plan: &mut Plan) {
        self.unrecognized.finish(plan);
        if let Some(position) = self.first_corrupt {
            let found = format!("message bodies do not match their checksums, the first at position {position}");
            plan.loses(Loss::CorruptMessages, Some(self.corrupt), found);
        }
    }
}

/// Returns whether the store has the tables that its broker must have written: topics once it has queues, a group
/// when it first consumes, and offsets and the progress of delayed messages at every clean shutdown.
fn check_tables(tables: &Tables, queues: &SourceQueues, has_queues: bool, has_run: bool, plan: &mut Plan) -> bool {
    let has_groups = tables.subscriptions().any(|(_topic, group, offsets)| {
        let is_unlisted = group.starts_with(names::SYSTEM_GROUP_PREFIX) || group.starts_with(names::LMQ_PREFIX);
        !offsets.is_empty() && !is_unlisted && !names::PREDEFINED_GROUPS.contains(&group)
    });
    let has_delays = each_queue(&queues.expected)
        .any(|(topic, _id, queue)| topic == names::SCHEDULE_TOPIC && queue.digest.messages > 0);
    let missing = Table::ALL.into_iter().filter(|table| match table {
        Table::Topics => has_queues && tables.topics.is_none(),
        Table::Groups => has_run && has_groups && tables.groups.is_none(),
        Table::Offsets => has_run && tables.offsets.is_none(),
        Table::Delays => has_run && has_delays && tables.delays.is_none(),
        Table::Mappings | Table::RequestModes => false,
    });
    let missing = migration::listed(missing.map(Table::file));
    let is_explained = plan.losses().contains(&Loss::RocksDbMetadata);
    if !missing.is_empty() && !is_explained {
        plan.loses(Loss::MissingTables, None, format!("config/ lacks {missing}"));
    }
    missing.is_empty()
}
