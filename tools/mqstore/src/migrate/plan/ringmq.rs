//! The plan of an export, from one read of the logs of a RingMQ store.

use crate::export::large_timers;
use crate::files::{self, StoreFiles};
use crate::import::{self, Progress, source};
use crate::migrate::digest::each_queue;
use crate::migrate::inventory::{KnownFiles, MessageCounts, is_rewritten};
use crate::open::Store;
use crate::pending::{Pending, TopicPending};
use crate::reshard::check_not_tiered;
use crate::scan::Item;
use crate::verify::{Queues, RunError, queue_mut};
use engine::inspect::{Metadata, deletion_of};
use engine::{Incomplete, MetaRecord, StoreState, store_files};
use metadata::lanes::{self, Lane};
use migration::{Loss, Plan, Table, Tables, Unrecognized};
use protocol::message::record::RecordView;
use protocol::message::waiting::{IN_FLIGHT_TOPIC, TRANSACTIONS_GROUP};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The message count and the next offset of a queue.
type QueueSize = (u64, i64);

/// Returns the plan for exporting the store in `root`.
pub(crate) fn plan(root: &Path, commitlog: Option<&Path>, progress: Progress<'_>) -> Result<Plan, RunError> {
    let store = StoreFiles::find(root, commitlog)?;
    store.check_finished()?;
    let state = store.state()?;
    if !state.awaits_takeover() {
        let refusal = |incomplete| crate::export::Error::from(crate::reshard::Error::Incomplete(incomplete));
        state.check_ready(root).map_err(refusal)?;
    }
    let final_metadata = final_metadata(&store)?;
    let store = Store::RingMq(store);
    let (mut plan, mut unrecognized) = (Plan::default(), Unrecognized::default());
    let mut tables = tables(root)?;
    check_lanes_closed(&tables)?;
    // The export omits these, and lists them.
    for config in tables
        .topics
        .iter_mut()
        .flat_map(|file| file.topic_config_table.values_mut())
    {
        config
            .attributes
            .retain(|key, _value| protocol::attributes::own_keys().all(|own| own != key.as_str()));
    }
    tables.report(&mut plan, &mut unrecognized);
    let (mut pending, mut queues, mut corrupt) = (Pending::new(&store), Queues::<QueueSize>::new(), 0_u64);
    let (ended_below, mut too_large) = (ended_transactions(&tables), Vec::new());
    let shards = store.shards(None)?;
    for (index, shard) in (0..).zip(&shards) {
        pending.begin(&store, *shard)?;
        let (mut scan, mut own) = (store.scan(*shard)?, Queues::new());
        let mut take = |_position, item: Item<'_>| {
            match item {
                Item::Message(bytes) => match RecordView::decode(bytes) {
                    Ok(record) => {
                        let place = (record.topic, record.queue_id.to_wire());
                        if ended_below.get(&place).is_none_or(|end| record.queue_offset.0 >= *end) {
                            pending.take(&record);
                        }
                        if large_timers::is_at_risk(&record, &pending, &tables) {
                            too_large.push(format!(
                                "offset {} in queue {} of {}",
                                record.queue_offset, place.1, place.0
                            ));
                        }
                        if record.topic != IN_FLIGHT_TOPIC {
                            unrecognized.record(&record);
                        }
                        count(&mut own, &record);
                    }
                    Err(_invalid) => corrupt += 1,
                },
                Item::Metadata(bytes) => delete(&mut own, bytes),
                Item::Corrupt(_range) => corrupt += 1,
                Item::Seal(_batch) => {}
            }
            Ok(())
        };
        let (start, size) = (scan.position(), scan.estimated_end().bytes_after(scan.position()));
        while scan.next(&mut take)?.is_none() {
            let permille = (scan.position().bytes_after(start) * 1000 / size.max(1)).min(1000);
            progress("inspecting", index * 1000 + permille, shards.len() as u64 * 1000);
        }
        for (topic, own) in own {
            queues.entry(topic).or_default().extend(own);
        }
    }
    let mut counts = MessageCounts::default();
    for (topic, queue_id, (messages, end)) in each_queue(&queues) {
        counts.add(&tables, (topic, queue_id), *messages, *end);
    }
    counts.report(&mut plan);
    let nested = each_queue(&queues).filter(|(topic, ..)| topic.contains('/'));
    let (nested, messages): (Vec<_>, Vec<_>) = nested.map(|(lmq, _id, (messages, _end))| (lmq, *messages)).unzip();
    if !nested.is_empty() {
        let found = format!("a slash is in the name of {}", migration::listed(nested));
        plan.loses(Loss::LmqNames, Some(messages.iter().sum()), found);
    }
    if !too_large.is_empty() {
        let found = format!(
            "pending messages have nearly 32 KiB of properties: {}",
            migration::listed(&too_large)
        );
        plan.loses(Loss::LargeTimers, Some(too_large.len() as u64), found);
    }
    let pending = pending.end();
    // A broker finds Apache's pending messages when it first starts as the master.
    if let Err(Incomplete { marker, .. }) = state.check_ready(root)
        && queues.keys().any(|topic| is_rewritten(topic))
    {
        return Err(crate::export::Error::NotTakenOver { marker }.into());
    }
    let sum = |field: fn(&TopicPending) -> u64| Some(pending.values().map(field).sum());
    let note = "the count includes recalled ones, which are skipped";
    plan.migrates("pending-timers", sum(|topic| topic.timers), note);
    let note = "Apache's broker checks them with their producers";
    plan.migrates("open-transactions", sum(|topic| topic.transactions), note);
    crate::export::counts::report(final_metadata.as_deref(), &mut plan);
    plan.migrates("static-topics", Some(tables.mappings.len() as u64), "");
    if corrupt > 0 {
        let found = format!("the log has {}", mqadmin::output::counted(corrupt, "corrupt range"));
        plan.loses(Loss::CorruptMessages, None, found);
    }
    unrecognized.finish(&mut plan);
    let named: Vec<PathBuf> = crate::commitlog_paths::split(commitlog);
    check_files(root, &named, &mut plan)?;
    Ok(plan)
}

/// The base of a lane has skipped the lane's messages, and gets the unconsumed ones only when the lane is closed.
fn check_lanes_closed(tables: &Tables) -> Result<(), crate::export::Error> {
    let groups = tables
        .groups
        .iter()
        .flat_map(|file| file.subscription_group_table.values());
    let open = groups
        .filter_map(Lane::of)
        .find(|lane| lane.state != lanes::State::Closed);
    open.map_or(Ok(()), |lane| {
        let (lane, base) = (lane.name.to_string(), lane.base.to_string());
        Err(crate::export::Error::OpenLane { lane, base })
    })
}

/// Adds the entries of the root that RingMQ does not create to the plan.
fn check_files(root: &Path, named: &[PathBuf], plan: &mut Plan) -> Result<(), files::Error> {
    let in_root = store_files::FILES
        .iter()
        .filter_map(|file| file.pattern.split('/').next());
    let known = KnownFiles {
        root: &in_root.collect::<Vec<_>>(),
        // An operator may have copied all tables of an Apache broker there, and the log has the broker's state.
        config: &["*"],
    };
    known.check(root, named, plan)
}

/// Whether the broker of the store in `root` was shut down cleanly, so that its tables in `config/` are current.
pub(crate) fn is_closed(root: &Path) -> Result<bool, files::Error> {
    let store = StoreFiles::find(root, None)?;
    for shard in store.description.shards.shards() {
        if store.checkpoint(shard)?.is_some_and(|checkpoint| !checkpoint.clean) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the metadata of each shard, if the checkpoints have all of it. Refuses a tiered store.
fn final_metadata(store: &StoreFiles) -> Result<Option<Vec<Vec<MetaRecord>>>, RunError> {
    let mut shards = Vec::new();
    for shard in store.description.shards.shards() {
        let checkpoint = store.checkpoint(shard)?;
        if let Some(checkpoint) = &checkpoint {
            check_not_tiered(&checkpoint.metadata).map_err(crate::export::Error::from)?;
        }
        let checkpoint = checkpoint.filter(|checkpoint| checkpoint.clean);
        shards.push(checkpoint.map(|checkpoint| checkpoint.metadata));
    }
    // Imported tables are in files until the broker's first start.
    if store.state()? == StoreState::TablesUnloaded {
        return Ok(None);
    }
    Ok(shards.into_iter().collect())
}

/// Reads the tables in `config/` of a store of either kind.
pub(crate) fn tables(root: &Path) -> Result<Tables, import::Error> {
    let mut tables = Tables::default();
    for table in Table::ALL.into_iter().filter(|table| table.declaration().is_exported) {
        if let Some(text) = source::table(&root.join("config"), table.file())? {
            let decoded = tables.decode_file(table, &text);
            decoded.map_err(import::invalid_table(table.file()))?;
        }
    }
    Ok(tables)
}

/// Returns the offset in each queue of half messages and outcomes below which all transactions have ended.
fn ended_transactions(tables: &Tables) -> BTreeMap<(&str, i32), i64> {
    let all = tables.subscriptions();
    let own = all.filter(|(_topic, group, _offsets)| *group == TRANSACTIONS_GROUP);
    own.flat_map(|(topic, _group, offsets)| offsets.iter().map(move |(id, offset)| ((topic, *id), *offset)))
        .collect()
}

fn count(queues: &mut Queues<QueueSize>, record: &RecordView<'_>) {
    if engine::in_consume_queue(record) {
        let (messages, end) = queue_mut(queues, record.topic, record.queue_id.get());
        *messages += 1;
        *end = record.queue_offset.0.saturating_add(1);
    }
}

/// Applies a metadata record, if it deletes a topic or a queue.
fn delete(queues: &mut Queues<QueueSize>, record: &[u8]) {
    if let Some(deletion) = Metadata::decode(record).as_ref().and_then(deletion_of)
        && let Some(of_topic) = queues.get_mut(&deletion.topic)
    {
        of_topic.retain(|id, _size| deletion.queue_id.is_some_and(|deleted| deleted != *id));
    }
}
