//! Opening a shard: where its log ends, what is damaged, and what the indexes miss.
//!
//! 1. The log is walked from the checkpoint on. It ends behind the last batch that is sound and follows the one before.
//! 2. Where the walk meets something else, the highest position that the checkpoint or any seal, also one further on, calls
//!    synced decides. At or beyond it: a write that a crash ended; it is cut. Below it: rot in what was durable; it is
//!    remembered as damage, never cut, and the walk goes on at the next sound batch.
//! 3. What was not known to be durable is written once more, with the bytes that were checked, and synced. The page cache may
//!    show bytes that a failed sync has left behind, and a sync alone would then say that they are on the disk.
//! 4. Consume queues and key index get what they miss; metadata records since the snapshot are gathered. A queue that may have
//!    had messages in damage that nothing else knows of goes on behind all offsets that fit in there: see `feed`.
//!
//! A system error fails the start: nothing is truncated or marked because it could not be read.
//!
//! All of it may be cut short by a crash and done again.

mod feed;
mod verdict;

use crate::checkpoint::{Checkpoint, DamagedRange, known_damage};
use crate::checkpointer::CheckpointerStart;
use crate::checkpointer::ages::Ages;
use crate::components::Components;
use crate::consume_queue::{ConsumeQueueOptions, ConsumeQueues};
use crate::error::{Error, ReadError};
use crate::imported;
use crate::key_index::{KeyIndex, KeyIndexOptions};
use crate::log::batches::LogPosition;
use crate::log::control_record::Seal;
use crate::log::crash_memory;
use crate::log::cut::want_metadata;
use crate::log::log_walk::{LogWalk, SoundBatch, Unsound};
use crate::log::log_writer::LogWriter;
use crate::log::recheck::recheck;
use crate::log::segmented_log::SegmentedLog;
use crate::log::{BOUNDARY_DISTANCE, CommitLog};
use crate::message::{Hooks, MetaRecord};
use crate::planted::{self, Bug};
use crate::queue_floors::QueueFloors;
use crate::reserve::Reserve;
use crate::role::Epochs;
use crate::store::StoreLayout;
use crate::writer::WriterStart;
use bytes::Bytes;
use feed::Feed;
use protocol::model::{PhysicalOffset, ShardId};
use runtime::{Instant, file};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::time::Duration;
use verdict::{Place, Verdict};

/// A part of the log that is damaged. It is left as it is; readers get an error for the messages in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Where it begins.
    pub from: PhysicalOffset,
    /// Where sound data begins again.
    pub to: PhysicalOffset,
    /// What is wrong.
    pub reason: String,
}

/// What opening a shard found.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Metadata: the last snapshot, then what was logged after it, in order. A record of the log may repeat what the snapshot
    /// holds.
    pub metadata: Vec<MetaRecord>,
    /// The shard was closed in good order before, or is new.
    pub clean: bool,
    /// The machine has not been restarted since the shard was last open: what was written was not lost with the page cache.
    pub same_boot: bool,
    /// First kept position.
    pub min: u64,
    /// Where the log ends.
    pub end: u64,
    /// Up to here readers may have seen the log before; what is behind may never have been acknowledged.
    pub shown: u64,
    /// Bytes that were read.
    pub bytes_read: u64,
    /// Bytes of unfinished writes that were cut from the end: never acknowledged, or acknowledged in async flush mode
    /// before a power cut.
    pub torn_bytes: u64,
    /// Damage in what was durable before, also from earlier starts. Never cut.
    pub damage: Vec<Damage>,
    /// What was mended or is missing, in words.
    pub reports: Vec<String>,
    /// How long it took.
    pub took: Duration,
}

/// Bytes a second that merging runs of the key index may read and write.
const KEY_MERGE_BYTES_PER_SECOND: u64 = 32 << 20;
/// 4 KiB pages of a consume queue file.
pub(crate) const QUEUE_FILE_PAGES: u32 = 4096;
/// How many reports of one kind are told one by one.
const REPORTS_MAX: usize = 100;

/// Opens a shard; its tasks are not started yet.
pub(crate) async fn open_shard(
    layout: &StoreLayout,
    id: ShardId,
    hooks: Hooks,
) -> Result<(Components, Recovered), Error> {
    let shards = layout.shards().get();
    if id.get() >= shards {
        return Err(Error::NoSuchShard { shard: id, shards });
    }
    let started = Instant::now();
    let directory = layout.shard_dir(id);
    let created = file::create_directory(&directory).await;
    created.map_err(Error::io("make the directory", &directory))?;
    Reserve::new(&directory).give_back_for_start().await;
    let log = SegmentedLog::open(layout.commitlog_dir(id), layout.segment_size(), layout.is_direct()).await?;
    log.set_open_limit(layout.limits().open_segments_max);
    let mut found = Recovered::default();
    let boot_id = boot_id().await?;
    let mut checkpoint = Checkpoint::read(&directory, layout.store_id(), id.get(), &mut found.reports).await?;
    let is_known = !boot_id.is_empty();
    found.same_boot = is_known && checkpoint.as_ref().is_some_and(|last| last.boot_id == boot_id);
    found.clean = checkpoint
        .as_ref()
        .map_or(log.len() == 0, |checkpoint| checkpoint.clean);

    let owner = crash_memory::Owner::of(layout, id);
    crash_memory::settle(&directory, owner, &log, &boot_id, &mut found).await?;

    let floors = QueueFloors::read(&directory, layout.log_identity(id), &mut found.reports).await?;
    if floors.as_ref().is_some_and(|floors| Some(floors.log_start) > log.min()) {
        // The indexes are about to forget what lies below, and a killed process may not have made the file's name durable.
        let synced = file::sync_directory(&directory).await;
        synced.map_err(Error::io("sync the directory", &directory))?;
    }
    let mut walk = LogWalk::new(&log, layout.log_identity(id));
    if let Some(checkpoint) = &mut checkpoint {
        prepare_walk(&log, &mut walk, checkpoint, floors.as_ref()).await;
    }
    let mut end = find_end(&mut walk, &log, checkpoint.as_ref(), &mut found).await?;
    found.end = end.end;
    found.min = log.min().unwrap_or(end.end);
    found.torn_bytes = end.torn_to.saturating_sub(end.end);
    settle_end(&log, &mut end).await?;

    if checkpoint
        .as_ref()
        .is_some_and(|last| last.copies && last.lacks_later_metadata)
    {
        want_metadata(&directory).await?;
    }
    found.shown = checkpoint
        .as_ref()
        .map_or(end.end, |last| last.shown.unwrap_or(last.end).min(end.end));
    let mut checkpoint = checkpoint.unwrap_or_else(|| Checkpoint {
        shard: id.get(),
        store_id: layout.store_id(),
        ..Checkpoint::default()
    });
    checkpoint.epochs = std::mem::take(&mut end.epochs);
    checkpoint.damage = end.damage.clone();
    checkpoint.damage.retain(|range| range.to > found.min);
    let mut indexes = OpenedIndexes::open(layout, id, &found).await?;
    if !planted::is(Bug::NoIndexCut) {
        indexes.cut(&mut found).await?;
    }
    let floors_are_current = indexes.restore_floors(floors.as_ref(), &mut found)?;
    let metadata = std::mem::take(&mut checkpoint.metadata);
    found.metadata = metadata;
    let feed = Feed::new(&indexes, &hooks, &checkpoint, end.end);
    let damage = &mut checkpoint.damage;
    feed.run(&mut walk, &log, &end.boundaries, damage, &mut found).await?;
    indexes.queues.set_first_offset(feed::damaged_messages_max(damage));
    found.bytes_read = walk.bytes_read;
    indexes.drop_below(found.min).await?;

    // From here on the log grows: a checkpoint that says that it ends must not be found again.
    checkpoint.clean = false;
    checkpoint.copies = layout.options().copies;
    checkpoint.lacks_later_metadata = false;
    checkpoint.boot_id.clone_from(&boot_id);
    checkpoint.metadata.clone_from(&found.metadata);
    let source_position = imported::take_positions(&mut found.metadata);
    checkpoint.snapshot_position = end.end;
    checkpoint.start = end.start;
    checkpoint.start_crc = end.start_crc;
    checkpoint.synced = end.end;
    let has_grown = end.end > checkpoint.end;
    checkpoint.end = end.end;
    checkpoint.shown = Some(found.shown);
    let newest_ms = end.newest_ms.unwrap_or_else(runtime::wall_clock_ms);
    let mut ages = Ages::new(newest_ms, std::mem::take(&mut checkpoint.clock_gaps));
    checkpoint.newest_ms = ages.start_ms(has_grown);
    checkpoint.clock_gaps = ages.gaps_to_keep(false);
    checkpoint.unsynced_max = layout.unsynced_reach();
    checkpoint.write(&directory).await?;
    let physical = |position| layout.log_identity(id).physical(position);
    found.damage = checkpoint
        .damage
        .iter()
        .map(|range| range.to_damage(physical))
        .collect();
    found.took = started.elapsed();
    let log_writer = LogWriter::open(&log, layout.is_direct(), end.end).await;
    let log_writer = log_writer.map_err(Error::io("read the last block of the log in", log.directory()))?;
    let log_end = LogPosition {
        position: end.end,
        chain: end.chain,
    };
    let damage = std::mem::take(&mut checkpoint.damage);
    let log = CommitLog::new(layout, id, log, log_end, end.boundaries, damage);
    let writer = WriterStart {
        log_writer,
        epochs: checkpoint.epochs.clone(),
        source_position,
    };
    let checkpointer = CheckpointerStart {
        last: checkpoint,
        ages,
        floors_dirty: !floors_are_current,
    };
    let components = Components::new(log, (indexes.queues, indexes.keys), hooks, writer, checkpointer);
    Ok((components, found))
}

/// Drops the segments that retention had given up before a crash, and the marks from ranges that verify.
async fn prepare_walk(
    log: &SegmentedLog,
    walk: &mut LogWalk<'_>,
    checkpoint: &mut Checkpoint,
    floors: Option<&QueueFloors>,
) {
    if let Some(start) = floors.map(|floors| floors.log_start)
        && checkpoint.start >= start
        && log.get(start).is_some_and(|segment| segment.base == start)
    {
        log.expire_below(start);
    }
    checkpoint.damage = recheck(walk, &checkpoint.damage, log.min().unwrap_or(0)).await;
}

/// Truncates a torn tail, and makes the rest of the log durable.
async fn settle_end(log: &SegmentedLog, end: &mut LogEnd) -> Result<(), Error> {
    let is_torn = end.last_used > end.end;
    if is_torn {
        runtime::mark!("torn tail cut");
        assert!(
            end.end >= end.synced || planted::is(Bug::RotIsTorn),
            "the log would be truncated at {}, below the durable position {}",
            end.end,
            end.synced
        );
    }
    // Into what a recycled segment holds the page cache would read before each write.
    let was_direct = !log.is_direct() && log.is_used_behind(end.end).await;
    if (is_torn || was_direct) && !planted::is(Bug::NoCut) {
        log.cut(end.end).await?;
    }
    let unsynced = std::mem::take(&mut end.unsynced);
    if !planted::is(Bug::NoRewrite) {
        unsynced.make_durable(log, end.end).await?;
    }
    log.unpin_below(end.end);
    Ok(())
}

impl DamagedRange {
    pub(crate) fn to_damage(&self, physical: impl Fn(u64) -> PhysicalOffset) -> Damage {
        Damage {
            from: physical(self.from),
            to: physical(self.to),
            reason: self.reason.clone(),
        }
    }
}

/// Identifies this start of the machine; empty where there is no such thing.
pub(crate) async fn boot_id() -> Result<Vec<u8>, Error> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    match file::read(path).await {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            Ok(Vec::new())
        }
        read => read.map_err(Error::io("read", path)),
    }
}

/// Where a log ends and what a walk to there has seen.
#[derive(Debug)]
struct LogEnd {
    end: u64,
    /// CRC of the last seal; 0 where it is not known.
    chain: u32,
    /// Where the walk began, and the CRC of the seal before.
    start: u64,
    start_crc: u32,
    /// Everything below is known to be durable.
    synced: u64,
    /// It was copied from another log, whose disk the seals speak of.
    copied: bool,
    unsynced: Unsynced,
    /// Behind the last byte that is to go: where the log is written through the page cache, all that is not zero.
    last_used: u64,
    /// Behind the last byte that an unfinished write has left.
    torn_to: u64,
    /// Wall clock of the checkpoint, or without one of the last seal, in milliseconds since 1970.
    newest_ms: Option<i64>,
    damage: Vec<DamagedRange>,
    boundaries: VecDeque<(u64, u32)>,
    epochs: Epochs,
}

async fn find_end(
    walk: &mut LogWalk<'_>,
    log: &SegmentedLog,
    checkpoint: Option<&Checkpoint>,
    found: &mut Recovered,
) -> Result<LogEnd, Error> {
    let mut end = begin(log, checkpoint, found);
    let start_crc = checkpoint
        .filter(|checkpoint| checkpoint.start == end.end)
        .map(|found| found.start_crc);
    let mut previous = start_crc;
    let clean_end = checkpoint
        .filter(|checkpoint| checkpoint.clean)
        .map(|checkpoint| checkpoint.end);
    let reach = checkpoint.map_or(u64::MAX, |checkpoint| checkpoint.unsynced_max);
    loop {
        if let Some(to) = known_damage(&end.damage, end.end) {
            end.end = to;
            previous = None;
            continue;
        }
        if clean_end == Some(end.end) {
            // Nothing was written behind it.
            end.last_used = end.end;
            break;
        }
        let reason = match walk.batch(end.end, previous).await {
            Ok(batch) => {
                end.boundaries.push_back((end.end, batch.seal.previous));
                end.epochs.note(batch.seal.epoch, end.end);
                if !end.copied {
                    end.synced = end.synced.max(batch.seal.synced_to);
                }
                end.unsynced.push(log, &batch, end.synced).await?;
                if checkpoint.is_none() {
                    end.newest_ms = Some(batch.seal.wall_clock_ms);
                }
                end.end = batch.next;
                previous = Some(batch.seal.crc);
                continue;
            }
            Err(Unsound::Corrupt(reason)) => reason,
            Err(Unsound::Unreadable(error)) => return Err(error.into()),
        };
        let mut place = Place {
            position: end.end,
            synced: end.synced,
            segment_is_lost: false,
            called_synced_behind: None,
        };
        if planted::is(Bug::RotIsTorn) {
            end.last_used = walk.scan_seals(end.end, u64::MAX, |_| false).await?;
            break;
        }
        if place.verdict() == Verdict::LookBehind {
            look_behind(walk, log, &mut end, &mut place, reach).await?;
        }
        if place.verdict() != Verdict::Rot {
            break;
        }
        let gap = walk.behind_damage(end.end).await?;
        let to = place.goes_on_at(gap.as_ref().map(|gap| gap.to));
        previous = gap.and_then(|gap| gap.previous);
        runtime::mark!("damage found in the log");
        tracing::error!(from = end.end, to, %reason, "the log is damaged");
        end.damage.push(DamagedRange {
            from: end.end,
            to,
            reason,
        });
        end.end = to;
    }
    end.chain = previous.unwrap_or(0);
    end.epochs.cut(end.end);
    if end.epochs.0.is_empty()
        && let Some(min) = log.min().filter(|min| *min < end.end)
    {
        // Checkpoints of release 6702b96 list no epochs: there was one.
        end.epochs.note(end.epochs.last(), min);
    }
    thin_out(&mut end.boundaries, log.end_of(0));
    Ok(end)
}

/// Finds what seals behind a place say of it, and the last byte that an unfinished write has left.
async fn look_behind(
    walk: &mut LogWalk<'_>,
    log: &SegmentedLog,
    end: &mut LogEnd,
    place: &mut Place,
    reach: u64,
) -> Result<(), ReadError> {
    let from = place.position;
    place.segment_is_lost = log.get(from).is_none() && walk.next_seal(from).await?.is_some();
    if place.segment_is_lost {
        return Ok(());
    }
    let (mut later_synced_to, copied) = (0, end.copied);
    // Of the log itself: the batch that was begun, and batches behind it.
    let mut own_end = walk.reached;
    let visit = |seal: &Seal| {
        // What is durable where it was copied from says nothing of this disk.
        let synced_to = if copied { 0 } else { seal.synced_to };
        later_synced_to = synced_to;
        own_end = own_end.max(seal.end());
        synced_to > from
    };
    let last_used = walk.scan_seals(from, from.saturating_add(reach), visit).await?;
    // A recycled segment is full of what it held before, which may stay: it is not where it says it is.
    end.last_used = if log.is_direct() { own_end } else { last_used };
    end.torn_to = own_end;
    if later_synced_to > from {
        end.synced = end.synced.max(later_synced_to);
    }
    place.called_synced_behind = Some(later_synced_to);
    Ok(())
}

/// Where the walk begins.
fn begin(log: &SegmentedLog, checkpoint: Option<&Checkpoint>, found: &mut Recovered) -> LogEnd {
    let wanted = checkpoint.map_or(0, |checkpoint| checkpoint.start);
    let synced = checkpoint.map_or(0, |checkpoint| checkpoint.synced);
    let mut damage = checkpoint.map_or_else(Vec::new, |checkpoint| checkpoint.damage.clone());
    let start = match log.min() {
        Some(min) => wanted.max(min),
        None if synced == 0 => 0,
        None => {
            // All segments are gone. Offsets must not be given out twice, so the log goes on behind where it was.
            let start = log.end_of(synced);
            found.reports.push(format!(
                "no segment is left of a log that reached {synced}; it goes on at {start}"
            ));
            damage.push(DamagedRange {
                from: 0,
                to: start,
                reason: "its segments are gone".to_owned(),
            });
            start
        }
    };
    if start > wanted && checkpoint.is_some() {
        found.reports.push(format!(
            "the log begins at {start}, but the checkpoint counts on it from {wanted}"
        ));
    }
    LogEnd {
        end: start,
        chain: 0,
        start,
        start_crc: checkpoint.map_or(0, |checkpoint| checkpoint.start_crc),
        synced: synced.max(start),
        copied: checkpoint.is_some_and(|checkpoint| checkpoint.copies),
        unsynced: Unsynced::default(),
        last_used: start,
        torn_to: start,
        newest_ms: checkpoint.map(|checkpoint| checkpoint.newest_ms),
        damage,
        boundaries: VecDeque::new(),
        epochs: checkpoint.map_or_else(Epochs::default, |checkpoint| checkpoint.epochs.clone()),
    }
}

/// One boundary in every MiB is enough.
fn thin_out(boundaries: &mut VecDeque<(u64, u32)>, segment_size: u64) {
    let distance = BOUNDARY_DISTANCE.min(segment_size / 4);
    let mut kept = None;
    boundaries.retain(|(start, _)| {
        let keep = kept.is_none_or(|last| *start >= last + distance);
        if keep {
            kept = Some(*start);
        }
        keep
    });
}

/// Sound batches that are not known to be durable; see 3. at the head of this file. They are written as they were read: to read
/// them again could show something else, once the page cache has dropped what a failed sync left in it.
#[derive(Debug, Default)]
struct Unsynced {
    batches: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// The first position that was written again.
    written_from: Option<u64>,
}

impl Unsynced {
    /// Bytes held in memory.
    const BYTES_MAX: usize = 32 << 20;

    /// Takes a batch that was read; forgets those below `synced`.
    async fn push(&mut self, log: &SegmentedLog, batch: &SoundBatch, synced: u64) -> Result<(), Error> {
        self.bytes += batch.whole.len();
        self.batches.push_back((batch.seal.start, batch.whole.clone()));
        while let Some((start, bytes)) = self.batches.front()
            && start + bytes.len() as u64 <= synced
        {
            self.bytes -= bytes.len();
            self.batches.pop_front();
        }
        while self.bytes > Self::BYTES_MAX {
            self.write_first(log).await?;
        }
        Ok(())
    }

    async fn write_first(&mut self, log: &SegmentedLog) -> Result<(), Error> {
        let Some((start, bytes)) = self.batches.pop_front() else {
            return Ok(());
        };
        self.bytes -= bytes.len();
        self.written_from.get_or_insert(start);
        let Some(segment) = log.get(start) else { return Ok(()) };
        let written = segment.write(start, vec![bytes]).await;
        written.map_err(Error::io(
            "write again what is not known to be durable in",
            segment.path(),
        ))
    }

    /// Makes all of it durable, up to `end`.
    async fn make_durable(mut self, log: &SegmentedLog, end: u64) -> Result<(), Error> {
        while !self.batches.is_empty() {
            self.write_first(log).await?;
        }
        let mut position = self.written_from.unwrap_or(end);
        while position < end {
            if let Some(segment) = log.get(position) {
                segment.sync().await.map_err(Error::io("sync", segment.path()))?;
            }
            position = log.end_of(position);
        }
        Ok(())
    }
}

/// The indexes of a shard while it is opened.
#[derive(Debug)]
struct OpenedIndexes {
    queues: ConsumeQueues,
    keys: Option<KeyIndex>,
    /// From where on each of them must be fed.
    queues_from: u64,
    keys_from: u64,
    queues_end: u64,
    keys_end: u64,
}

impl OpenedIndexes {
    async fn open(layout: &StoreLayout, id: ShardId, found: &Recovered) -> Result<OpenedIndexes, Error> {
        let directory = layout.shard_dir(id);
        let options = layout.options();
        let queues = ConsumeQueues::open(
            ConsumeQueueOptions {
                directory: directory.join("consumequeue"),
                shard: id.get(),
                file_pages: QUEUE_FILE_PAGES,
                cache_bytes: options.queue_cache_bytes,
            },
            found.min,
        )
        .await?;
        queues
            .queues
            .open_files()
            .set_limit(layout.limits().open_index_files_max);
        for report in &queues.reports {
            tracing::warn!(shard = id.get(), %report, "consume queues");
        }
        let mut indexes = OpenedIndexes {
            queues: queues.queues,
            keys: None,
            queues_from: queues.rebuilt_from,
            queues_end: queues.end_position,
            keys_from: found.end,
            keys_end: 0,
        };
        if options.key_index {
            let keys = KeyIndex::open(KeyIndexOptions {
                directory: directory.join("index"),
                shard: id.get(),
                table_entries: layout.limits().key_table_entries.max(1),
                cache_bytes: layout.limits().key_cache_bytes,
                merge_bytes_per_second: KEY_MERGE_BYTES_PER_SECOND,
            })
            .await?;
            keys.index.open_files().set_limit(layout.limits().open_index_files_max);
            for report in &keys.reports {
                tracing::warn!(shard = id.get(), %report, "key index");
            }
            indexes.keys_from = keys.rebuilt_from;
            indexes.keys_end = keys.end_position;
            indexes.keys = Some(keys.index);
        }
        Ok(indexes)
    }

    /// Removes entries of records that are no longer in the log.
    async fn cut(&mut self, found: &mut Recovered) -> Result<(), Error> {
        if self.queues_end > found.end {
            found.reports.push(format!(
                "the consume queues reached {}, the log {}",
                self.queues_end, found.end
            ));
            self.queues_from = self.queues.truncate(found.end).await?;
        }
        if let Some(keys) = &self.keys
            && self.keys_end > found.end
        {
            self.keys_from = keys.truncate(found.end).await?;
        }
        Ok(())
    }

    /// Restores the offsets of queues whose messages have all been deleted. Returns whether the file of floors is up to date.
    fn restore_floors(&self, floors: Option<&QueueFloors>, found: &mut Recovered) -> Result<bool, Error> {
        let index_is_incomplete = self.queues_from < found.min;
        let Some(floors) = floors else {
            if index_is_incomplete {
                found.reports.push(
                    "the consume queues are rebuilt without the file queue-floors; queues whose messages have all expired may restart at offset 0"
                        .to_owned(),
                );
            }
            return Ok(found.min == 0);
        };
        // If an earlier release has deleted segments since, the file may name queues that no longer exist.
        if floors.log_start >= found.min || index_is_incomplete {
            self.queues
                .raise_floors(&floors.floors(), floors.log_start, found.min)?;
        }
        Ok(floors.log_start == found.min)
    }

    async fn drop_below(&self, min: u64) -> Result<(), Error> {
        self.queues.drop_below(min).await?;
        if let Some(keys) = &self.keys {
            keys.drop_below(min).await?;
        }
        Ok(())
    }
}

fn note(found: &mut Recovered, report: impl FnOnce() -> String) {
    if found.reports.len() < REPORTS_MAX {
        found.reports.push(report());
    }
}
