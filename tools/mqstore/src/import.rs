//! `mqstore import`: copies the store of a stopped Apache broker into a new RingMQ store.
//!
//! 1. The source is read once for its plan and for the expected content of each queue ([`inspect`], [`queues`]). A plan
//!    with losses that the operator has not accepted is refused.
//! 2. The tables are written as files, which the broker loads at its first start. The result of the inspection is saved
//!    ([`resume`]).
//! 3. The commitlog is copied ([`copy`]). Records keep their topic, queue, queue offset and other fields, and go to
//!    their queue's home shard. Queues whose messages have all expired continue from the end of their consume queue.
//! 4. The queues and the tables are read back and compared with the result of the inspection.
//!
//! A broker refuses to open the store until all steps are complete.

mod compacted;
mod copy;
mod inspect;
mod pending;
mod queues;
mod resume;
pub mod source;
mod tables;

use super::files::{self, exists, read_if_exists};
use super::migrate::digest::{self, Differences, Digest, ReadBackError, each_queue};
use super::migrate::saved_tables::QueueEnd;
use super::verify::{Queues, queue_mut};
use bytes::Bytes;
use copy::Copier;
use engine::store_files::{RESHARD, STORE_JSON};
use engine::{Hooks, ImportWriter, StoreLayout, StoreOptions};
use migration::{Loss, Plan, QUEUE_ENDS_FILE, Refusal};
use protocol::body::BodyError;
use protocol::message::delay_levels::DelayLevels;
use protocol::message::record::{RecordError, RecordView};
use protocol::message::waiting;
use protocol::model::names::TIMER_TOPIC;
use protocol::model::{QueueId, ShardCount, home_shard};
use queues::Expected;
use resume::{Fingerprint, Saved};
use serde::Serialize;
use source::{ApacheLog, Reader, SourceError};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The option that accepts a loss, without its value.
pub(super) const ACCEPT_OPTION: &str = "--accept-loss=";
/// Bytes of the source log per chunk. Each chunk is one group commit per shard.
const CHUNK_SIZE: usize = 1 << 20;

/// An import failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source store cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The import would lose state from the source store.
    #[error(transparent)]
    WouldLose(#[from] Refusal),
    #[error(
        "{name} of the source is invalid: {cause}; fix: correct the file, or replace it with its .bak copy; if it is \
         from --tables, save the tables again"
    )]
    InvalidTable { name: &'static str, cause: BodyError },
    #[error(
        "the broker has written both consumerOffset.json and lmqConsumerOffset.json in {}, and their times do not show \
         which is current; fix: copy the store with its file times, or move the other file and its .bak away: the \
         broker uses lmqConsumerOffset.json only with enableLmq=true",
        directory.display()
    )]
    TwoOffsetFiles { directory: PathBuf },
    #[error(
        "failed to read {}: {source}; fix: pass --tables a directory that mqstore save-tables has completed",
        path.display()
    )]
    SavedTables { path: PathBuf, source: io::Error },
    #[error(
        "the compaction log in {} is corrupt: {cause}; fix: restore it, or move it away to import without its values",
        directory.display()
    )]
    CompactionLog { directory: PathBuf, cause: String },
    /// The destination store cannot be opened or written.
    #[error(transparent)]
    Store(#[from] engine::Error),
    #[error("{0}; fix that, then run the same import again")]
    Refused(#[from] engine::WriteRejected),
    /// A record cannot be decoded or re-encoded.
    #[error("invalid record at commitlog position {position}: {cause}")]
    Record { position: u64, cause: RecordError },
    /// The import cannot be completed in this store.
    #[error("{cause}; fix: delete {} and import again", directory.display())]
    Restart {
        cause: String,
        /// The new store.
        directory: PathBuf,
    },
    /// An export does not match its source.
    #[error("the export does not match its source: {cause}; fix: delete {} and export again", directory.display())]
    ExportDiffers { cause: String, directory: PathBuf },
    #[error("{} holds an unfinished mqstore reshard; fix: import into a new directory", directory.display())]
    Resharding { directory: PathBuf },
    #[error(transparent)]
    Files(#[from] files::Error),
    #[error(transparent)]
    ReadBack(#[from] ReadBackError),
    #[error("failed to create an event loop: {0}")]
    Loop(io::Error),
}

/// The parameters of an import.
#[derive(Clone, Debug)]
pub struct Import {
    /// storePathRootDir of the Apache broker.
    pub from: PathBuf,
    /// The Apache broker's storePathCommitLog, if outside its store.
    pub from_commitlog: Option<PathBuf>,
    /// The directory that `mqstore save-tables` wrote for the Apache broker.
    pub tables: Option<PathBuf>,
    /// The directory of the new store.
    pub to: PathBuf,
    /// Number of shards of the new store.
    pub shards: u8,
    /// Segment size of the new store, in bytes.
    pub segment_size: u64,
    /// messageDelayLevel of the Apache broker.
    pub delay_levels: DelayLevels,
    /// Whether the Apache broker was killed. If so, a torn write at the end is skipped.
    pub after_crash: bool,
    /// Kinds of state whose loss the operator has accepted.
    pub accepted_losses: Vec<Loss>,
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The source log position at which this run started. It is after the start of the log if the run resumed an
    /// earlier import.
    pub from: u64,
    /// End position of the source log.
    pub to: u64,
    /// Messages in queues.
    pub messages: u64,
    /// Queues with messages.
    pub queues: usize,
    /// Empty queues whose next offset is above 0.
    pub empty_queues: usize,
    /// Records that belong to no queue: half messages and rolled back messages written by old RocketMQ versions.
    pub outside_of_queues: u64,
    /// Always 0; kept for programs that read it.
    pub not_supported: u64,
    /// Records skipped because of a duplicate queue offset. Apache's consume queue skips them too.
    pub passed: u64,
    /// Queue offsets missing within queues.
    pub missing: u64,
    /// Names of the metadata files that the broker will load.
    pub tables: Vec<String>,
    /// Messages of deleted topics, which are skipped.
    pub deleted: u64,
    /// Messages that the consume queues list before the start of the commitlog.
    pub expired: u64,
    /// Whether Apache's consume queues confirm that the source was complete. If not, the new store only matches the
    /// records in the commitlog.
    pub verified: bool,
    /// The names of the losses that were found and accepted.
    pub accepted_losses: Vec<String>,
    /// Advice for the operator.
    pub notes: Vec<String>,
}

const ACCESS_UNKNOWN: &str =
    "a store does not show aclEnable or TLS; use the same settings and ACL 1.0 files on the new broker";

/// Files for `config/` of the new store, by name. The broker loads them at its first start.
type ConfigFiles = Vec<(String, Vec<u8>)>;

/// Progress callback: the step, the work done, and the total work.
pub type Progress<'a> = &'a mut dyn FnMut(&'static str, u64, u64);

impl Import {
    /// Runs the import on the current thread.
    ///
    /// # Errors
    /// [`Error`]
    pub fn run(&self, progress: Progress<'_>) -> Result<Summary, Error> {
        let path = runtime::probe::IoPath::Blocking(runtime::probe::Refusal::Configured);
        runtime::core::run_here(&path, self.all(progress)).map_err(Error::Loop)?
    }

    /// Returns the plan of the import, and writes nothing.
    ///
    /// # Errors
    /// The source cannot be read.
    pub fn plan(&self, progress: Progress<'_>) -> Result<Plan, Error> {
        let log = self.log()?;
        let mut plan = inspect::inspect(self, &log, progress)?.plan;
        plan.notes.extend(self.notes(&log));
        Ok(plan)
    }

    /// The advice that needs no inspection.
    fn notes(&self, log: &ApacheLog) -> impl Iterator<Item = String> {
        let access = self.tables.is_none().then(|| ACCESS_UNKNOWN.to_owned());
        log.notes().into_iter().chain(access)
    }

    fn log(&self) -> Result<ApacheLog, SourceError> {
        ApacheLog::find(&self.from, self.from_commitlog.as_deref(), self.after_crash)
    }

    async fn all(&self, progress: Progress<'_>) -> Result<Summary, Error> {
        let log = self.log()?;
        let sources = [&self.from].into_iter().chain(log.directories()).chain(&self.tables);
        super::overlap::check_separate(sources, &self.to)?;
        let (layout, mut saved) = self.start(&log, progress).await?;
        let writers = self.open(&layout).await?;
        let mut expected = saved.queues.expected.clone();
        let mut copier = Copier::new(&writers, &log, layout.segment_size());
        let earlier = copier.copy_earlier(compacted::records(&self.from, &self.to)?).await?;
        add_earlier(&mut expected, &earlier);
        for end in tables::read_back::<QueueEnd>(&self.to, QUEUE_ENDS_FILE)? {
            let queue = queue_mut(&mut expected, &end.topic, end.queue_id);
            if queue.digest.messages == 0 {
                queue.end = queue.end.max(end.queue_offset);
            } else if queue.end < end.queue_offset {
                let (topic, id, saved) = (end.topic, end.queue_id, end.queue_offset);
                return Err(Error::Restart {
                    cause: format!(
                        "queue {id} of topic {topic} ends at {}, but was saved at {saved}",
                        queue.end
                    ),
                    directory: self.to.clone(),
                });
            }
        }
        let read = copier.copy_log(&log, &saved.queues, progress).await?;
        let mut summary = Summary {
            from: read.start,
            to: read.end,
            ..summary_of(&saved)
        };
        summary.notes.extend(self.notes(&log));
        let (shards, segment_size) = (layout.shards().get(), layout.segment_size());
        if (shards, segment_size) != (self.shards, self.segment_size) {
            summary.notes.push(format!(
                "the import has continued with --shards {shards} and --segment-size {segment_size}, with which it started"
            ));
        }
        for (topic, queue_id, queue) in each_queue(&expected) {
            summary.messages += queue.digest.messages;
            summary.queues += usize::from(queue.digest.messages > 0);
            if queue.digest.messages == 0 && queue.end > 0 {
                copier.begin_queue(topic, queue_id, queue.end).await?;
                summary.empty_queues += 1;
            }
        }
        for writer in &writers {
            writer.flush().await?;
        }
        self.verify(&writers, &expected, &mut saved, progress).await?;
        for writer in &writers {
            writer.shard().close().await?;
        }
        drop(writers);
        saved.source.check(&self.fingerprint(&log)?, &self.to)?;
        Saved::remove(&self.to).await?;
        engine::finish_import(&layout).await?;
        Ok(summary)
    }

    /// Opens the new store. Unless an earlier run has done so, inspects the source and writes the tables.
    async fn start(&self, log: &ApacheLog, progress: Progress<'_>) -> Result<(StoreLayout, Saved), Error> {
        let source = self.fingerprint(log)?;
        if exists(&self.to.join(RESHARD))? {
            let directory = self.to.clone();
            return Err(Error::Resharding { directory });
        }
        // A store that cannot take the import is reported before the long inspection.
        let mut layout = None;
        if exists(&self.to.join(STORE_JSON))? {
            let opened = engine::prepare_store(&self.options()).await?;
            if let Some(saved) = Saved::load(&self.to)? {
                saved.source.check(&source, &self.to)?;
                return Ok((opened, saved));
            }
            layout = Some(opened);
        }
        let mut found = inspect::inspect(self, log, progress)?;
        found.delays.check(&self.delay_levels, &mut found.plan);
        found.plan.check(&self.accepted_losses, ACCEPT_OPTION)?;
        let layout = match layout {
            Some(layout) => layout,
            None => engine::prepare_store(&self.options()).await?,
        };
        let saved = Saved {
            source,
            queues: found.queues,
            outside_of_queues: found.outside_of_queues,
            files: self.write_tables(found.files).await?,
            accepted_losses: found
                .plan
                .losses()
                .into_iter()
                .map(|loss| loss.name().to_owned())
                .collect(),
            notes: found.plan.notes,
            verified_shards: 0,
        };
        saved.save(&self.to).await?;
        Ok((layout, saved))
    }

    fn fingerprint(&self, log: &ApacheLog) -> Result<Fingerprint, Error> {
        let mut fingerprint = Fingerprint::default();
        for directory in log.directories() {
            fingerprint.add_directory("commitlog", directory)?;
        }
        for part in ["config", "consumequeue", "batchconsumequeue", "compaction"] {
            fingerprint.add_directory(part, &self.from.join(part))?;
        }
        if let Some(tables) = &self.tables {
            fingerprint.add_directory("--tables", tables)?;
        }
        fingerprint.add_option("--delay-levels", &format!("{:?}", self.delay_levels));
        Ok(fingerprint)
    }

    fn options(&self) -> StoreOptions {
        StoreOptions {
            segment_size: self.segment_size,
            ..digest::store_options(&self.to, self.shards)
        }
    }

    async fn open(&self, layout: &StoreLayout) -> Result<Vec<ImportWriter>, Error> {
        let mut writers = Vec::new();
        for id in layout.shards().shards() {
            let levels = self.delay_levels.clone();
            let hooks = Hooks {
                tag_hash: Box::new(move |record| match record.topic {
                    TIMER_TOPIC => waiting::key_of(record),
                    _ => levels.due_ms(record).unwrap_or_else(|| engine::tag_hash_of(record)),
                }),
                ..Hooks::default()
            };
            writers.push(ImportWriter::open(layout, id, hooks).await?);
        }
        Ok(writers)
    }

    /// Compares the new store with the result of the inspection.
    async fn verify(
        &self,
        writers: &[ImportWriter],
        expected: &Queues<Expected>,
        saved: &mut Saved,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let restart = |cause| Error::Restart {
            cause,
            directory: self.to.clone(),
        };
        let all = expected.values().flat_map(|queues| queues.values());
        let (mut done, all) = (0, all.map(|queue| queue.digest.messages).sum());
        for (index, writer) in writers.iter().enumerate() {
            let mut own = homed_in(expected, index, writers.len());
            if index < saved.verified_shards {
                done += own.values().map(|queue| queue.digest.messages).sum::<u64>();
                continue;
            }
            let found = digest::read_back(writer.shard(), &mut |digest, record| {
                digest.add(record.queue_offset.0, record);
                if done.is_multiple_of(1024) {
                    progress("verifying", done, all);
                }
                done += 1;
            })
            .await?;
            let mut differences = Differences::default();
            for queue in &found {
                let (topic, id) = (queue.topic.as_str(), queue.queue_id);
                let wanted = own.remove(&(topic, id)).unwrap_or_default();
                differences.compare(topic, id, (wanted.digest, wanted.end), (queue.digest, queue.end));
            }
            for ((topic, id), _queue) in own.into_iter().filter(|(_name, queue)| queue.end > 0) {
                differences.add(topic, id, "it is missing");
            }
            let checked = differences.check();
            checked.map_err(|queues| restart(format!("the new store differs from the source in {queues}")))?;
            saved.verified_shards = index + 1;
            saved.save(&self.to).await?;
        }
        for (name, crc) in &saved.files {
            let text = read_if_exists(&self.to.join("config").join(name))?;
            if text.is_none_or(|text| crc32fast::hash(&text) != *crc) {
                return Err(restart(format!(
                    "config/{name} of the new store differs from the source"
                )));
            }
        }
        Ok(())
    }

    /// Writes the files for the broker's first start, and returns their names and checksums.
    async fn write_tables(&self, files: ConfigFiles) -> Result<Vec<(String, u32)>, Error> {
        let to = self.to.join("config");
        let made = runtime::file::create_directory(&to).await;
        made.map_err(files::Error::io("create directory", &to))?;
        // Without the marker, the broker would assume that a store with messages has loaded its tables.
        let unfinished = self.to.join(engine::store_files::TABLES_UNLOADED);
        let marked = runtime::file::replace(&unfinished, Vec::new()).await;
        marked.map_err(files::Error::io("write", &unfinished))?;
        let mut written = Vec::new();
        for (name, text) in files {
            debug_assert!(
                engine::store_files::find(&Path::new("config").join(&name)).is_some(),
                "add config/{name} to engine/src/store_files.rs"
            );
            let path = to.join(&name);
            written.push((name, crc32fast::hash(&text)));
            // Some tables have passwords.
            let replaced = runtime::file::replace_private(&path, text).await;
            replaced.map_err(files::Error::io("write", &path))?;
        }
        Ok(written)
    }
}

/// Returns the records that an import stores for a record of the source, each with the index of its home shard.
pub(super) fn converted(position: u64, record: &Bytes, shards: usize) -> Result<Vec<(usize, Bytes)>, Error> {
    let home = |topic: &str, queue_id| home_index(topic, queue_id, shards);
    migration::stored_records(&view_of(position, record)?, record, home).map_err(invalid_record(position))
}

fn home_index(topic: &str, queue_id: QueueId, shards: usize) -> usize {
    let count = u8::try_from(shards).ok().and_then(ShardCount::new);
    count.map_or(0, |count| home_shard(topic, queue_id, count).index())
}

/// Returns the next record of the source. A log that ends early just ends, and sets `ends_early`: that is a loss which
/// the operator can accept.
fn next_record(reader: &mut Reader<'_>, ends_early: &mut bool) -> Result<Option<(u64, Bytes)>, SourceError> {
    match reader.next() {
        Err(SourceError::EndsEarly { .. }) => {
            *ends_early = true;
            Ok(None)
        }
        next => next,
    }
}

fn summary_of(saved: &Saved) -> Summary {
    Summary {
        outside_of_queues: saved.outside_of_queues,
        passed: saved.queues.repeated,
        missing: saved.queues.missing,
        tables: saved.files.iter().map(|(name, _crc)| name.clone()).collect(),
        expired: saved.queues.expired,
        deleted: saved.queues.deleted,
        verified: saved.queues.confirmed,
        accepted_losses: saved.accepted_losses.clone(),
        notes: saved.notes.clone(),
        ..Summary::default()
    }
}

/// Adds the digests of the records that precede the commitlog.
fn add_earlier(expected: &mut Queues<Expected>, earlier: &Queues<Digest>) {
    for (topic, queue_id, digest) in each_queue(earlier) {
        let queue = queue_mut(expected, topic, queue_id);
        queue.digest.merge(digest);
        queue.end = queue.digest.next;
    }
}

/// Returns the queues of one shard.
fn homed_in(expected: &Queues<Expected>, shard: usize, shards: usize) -> BTreeMap<(&str, u32), Expected> {
    let is_own = |topic, id| QueueId::new(id).is_some_and(|id| home_index(topic, id, shards) == shard);
    let own = each_queue(expected).filter(|(topic, id, _queue)| is_own(*topic, *id));
    own.map(|(topic, id, queue)| ((topic, id), *queue)).collect()
}

pub(super) fn invalid_table(name: &'static str) -> impl FnOnce(BodyError) -> Error {
    move |cause| Error::InvalidTable { name, cause }
}

pub(super) fn view_of(position: u64, record: &[u8]) -> Result<RecordView<'_>, Error> {
    RecordView::decode(record).map_err(invalid_record(position))
}

fn invalid_record(position: u64) -> impl FnOnce(RecordError) -> Error {
    move |cause| Error::Record { position, cause }
}
