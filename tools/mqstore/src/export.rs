//! `mqstore export`: converts the store of a stopped RingMQ broker to an Apache store, with one commitlog and JSON
//! metadata files.
//!
//! The source is only read ([`StoppedStore`]). Its logs are merged by store timestamp, and each queue keeps its order.
//! Records get new physical offsets, gaps in queue offsets are closed ([`renumbering`]), and pending messages move to
//! the queues that Apache's broker expects ([`pending`]). Each LMQ offset has one record ([`lmq`]). All other fields
//! are unchanged. Consume queues and the index are not written: if they and the `abort` file are absent, Apache's
//! broker builds them from the log at its first start.

use self::pending::Pending;
use self::renumbering::Renumbering;
use super::import::source::table;
use super::reshard;
use super::reshard::stopped::StoppedStore;
use super::verify::queue_mut;
use crate::apache_store::segments::UNFINISHED_EXPORT;
use crate::files;
use auth::Account;
use engine::StoreState;
use metadata::file_names::{CONSUMER_OFFSETS, REQUEST_MODES, TABLES};
use migration::ACCOUNTS_FILE;
use protocol::body::to_java_json;
use protocol::message::record::{self, PHYSICAL_OFFSET_AT, QUEUE_ID_AT, QUEUE_OFFSET_AT, RecordError, RecordView};
use runtime::file::{replace, replace_private};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

mod attributes;
pub(super) mod counts;
mod in_flight;
pub(super) mod large_timers;
pub(super) mod lmq;
mod offsets;
mod pending;
mod renumbering;

/// Bytes that Apache's broker reserves at the end of each file for the blank record.
const FILE_END_SIZE: u64 = 8;

/// An export failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be read without modifying it, or not at all.
    #[error(transparent)]
    Source(#[from] reshard::Error),
    #[error("{} is not empty; export to a new or empty directory", directory.display())]
    NotEmpty { directory: PathBuf },
    #[error("failed to read queue {queue_id} of topic {topic}: {cause}")]
    Unreadable {
        topic: String,
        queue_id: u32,
        cause: String,
    },
    #[error(
        "{} exists, so no broker has taken over the pending messages of this store yet; fix: start the broker on it as a master, stop it, and export again",
        marker.display()
    )]
    NotTakenOver { marker: PathBuf },
    #[error(
        "lane {lane} of group {base} is not closed, so Apache's broker would not deliver the lane's messages to the group; fix: start the broker, run mqadmin lane close, stop it, and export again"
    )]
    OpenLane { lane: String, base: String },
    /// A record is larger than a commitlog file.
    #[error(
        "a record of {size} bytes does not fit in a file of {file_size} bytes; fix: increase --file-size, and set mappedFileSizeCommitLog to match"
    )]
    TooLarge { size: usize, file_size: u64 },
    #[error("failed to {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A metadata file cannot be read.
    #[error("{0}")]
    Tables(String),
    #[error("failed to create an event loop: {0}")]
    Loop(io::Error),
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Io { action, path, source }
}

pub(super) fn unreadable(record: &RecordView<'_>) -> impl FnOnce(RecordError) -> Error {
    |error| Error::Unreadable {
        topic: record.topic.to_owned(),
        queue_id: record.queue_id.get(),
        cause: error.to_string(),
    }
}

/// Creates a directory that other users cannot read, like those of the source.
fn create_directory(path: &Path) -> Result<(), Error> {
    runtime::file::create_directory_blocking(path).map_err(io_error("create directory", path))
}

/// The parameters of an export.
#[derive(Clone, Debug)]
pub struct Export {
    /// The RingMQ store directory.
    pub from: PathBuf,
    /// The commitlog directory, if outside the store.
    pub from_commitlog: Option<PathBuf>,
    /// The directory of the new store.
    pub to: PathBuf,
    /// Commitlog file size in bytes.
    pub file_size: u64,
}

/// The result of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Number of messages written.
    pub messages: u64,
    /// Queues that had messages.
    pub queues: usize,
    /// Empty queues whose next offset is above 0.
    pub empty_queues: usize,
    /// Pending timer messages written.
    pub timers: i64,
    /// Half messages of open transactions written.
    pub transactions: i64,
    /// In-flight and retried messages of pop consumers that were written as timer messages for their retry topics.
    pub redeliveries: i64,
    /// The number of queues, per group, that are consumed again from an in-flight message which no timer can hold.
    pub repeating_queues: usize,
    /// The queues that begin with expired messages which an orderly group still had in flight, with their number.
    #[serde(skip)]
    pub restored: BTreeMap<(String, u32), u64>,
    /// Messages that could not be read.
    pub lost: u64,
    /// Number of queues with missing messages. In these queues, the subsequent messages and the consumer offsets were
    /// renumbered.
    pub renumbered_queues: usize,
    /// Commitlog size in bytes.
    pub bytes: u64,
    /// Number of commitlog files.
    pub files: u64,
    /// Number of users written, which `mqstore restore-users` creates on Apache's broker.
    pub users: usize,
    /// Number of quotas that were not carried over, because Apache's broker has none.
    pub skipped_quotas: usize,
    /// The drain and the cold read limits, which Apache's broker does not store.
    pub skipped_settings: Vec<String>,
    /// The attributes of topics and groups that Apache's broker lacks.
    pub skipped_attributes: Vec<String>,
    /// Names of the metadata files written.
    pub tables: Vec<String>,
}

/// Progress callback: messages written, and total messages.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);

impl Export {
    /// Runs the export on the current thread.
    ///
    /// # Errors
    /// [`Error`]
    pub fn run(&self, progress: Progress<'_>) -> Result<Summary, Error> {
        self.write(&self.open_source(&mut |_done, _all| {})?, progress)
    }

    /// Opens the source. `progress` receives the bytes read and their total.
    pub(super) fn open_source(&self, progress: Progress<'_>) -> Result<StoppedStore, Error> {
        let commitlog = self.from_commitlog.as_deref();
        Ok(StoppedStore::open(&self.from, commitlog, &self.to, progress)?)
    }

    /// Writes the new store.
    pub(super) fn write(&self, source: &StoppedStore, progress: Progress<'_>) -> Result<Summary, Error> {
        pending::check_taken_over(&self.from, source)?;
        let offsets = table(&self.from.join("config"), CONSUMER_OFFSETS);
        let offsets = offsets.map_err(|error| Error::Tables(error.to_string()))?;
        let (pending, restored) = Pending::find(source, offsets.as_deref())?;
        let mut output = Output {
            log: CommitlogWriter::new(&self.to, self.file_size)?,
            pending,
            renumbering: Renumbering::default(),
            summary: Summary::default(),
        };
        for (shard, bytes) in &restored {
            let record = RecordView::decode(bytes).expect("restored messages were decoded when they were found");
            let queue = (record.topic.to_owned(), record.queue_id.get());
            *output.summary.restored.entry(queue).or_default() += 1;
            output.add(*shard, &record)?;
        }
        let (mut done, all) = (0_u64, source.queues().map(|queue| queue.messages).sum());
        source.for_each_message(|shard, record| {
            done += 1;
            if done.is_multiple_of(1024) {
                progress(done, all);
            }
            output.add(shard, record)
        })?;
        output.end_queues(source);
        let mut summary = output.summary;
        (summary.timers, summary.transactions, summary.redeliveries) = output.pending.counts();
        summary.repeating_queues = output.pending.repeating_queues();
        (summary.bytes, summary.files) = output.log.finish()?;
        let path = runtime::probe::IoPath::Blocking(runtime::probe::Refusal::Configured);
        let written = async {
            self.copy_tables(&output.renumbering, &output.pending, &mut summary)
                .await?;
            self.write_logged_tables(source, &mut summary).await
        };
        runtime::core::run_here(&path, written).map_err(Error::Loop)??;
        output.log.mark_complete()?;
        Ok(summary)
    }

    async fn copy_tables(
        &self,
        renumbering: &Renumbering,
        pending: &Pending,
        summary: &mut Summary,
    ) -> Result<(), Error> {
        let (from, to) = (self.from.join("config"), self.to.join("config"));
        create_directory(&to)?;
        for name in TABLES {
            let text = table(&from, name).map_err(|error| Error::Tables(error.to_string()))?;
            let Some(text) = text else { continue };
            let text = pending
                .table(name, offsets::merged(name, text)?)
                .map_err(Error::Tables)?;
            let text = renumbering.table(name, text).map_err(Error::Tables)?;
            let text = attributes::without_own(name, text, &mut summary.skipped_attributes)?;
            for (name, text) in offsets::files_for_apache(name, text, renumbering)? {
                let path = to.join(name);
                replace(&path, text).await.map_err(io_error("write", &path))?;
                summary.tables.push(name.to_owned());
            }
        }
        Ok(())
    }

    /// Writes the users and request modes.
    async fn write_logged_tables(&self, source: &StoppedStore, summary: &mut Summary) -> Result<(), Error> {
        let control = &source.tables().next().expect("a store has shard 0").control;
        summary.skipped_quotas = control.quotas.borrow().len();
        summary.skipped_settings = counts::unstored_settings(control);
        let accounts: Vec<Account> = control.accounts.borrow().all().map(|one| Account::clone(one)).collect();
        let modes = control.request_modes.borrow().all().clone();
        let has_modes = !modes.message_request_mode_map.is_empty();
        for (name, logged) in [
            (ACCOUNTS_FILE, (!accounts.is_empty()).then(|| to_java_json(&accounts))),
            (REQUEST_MODES, has_modes.then(|| to_java_json(&modes))),
        ] {
            // The file exists between an import and the end of the first start.
            let imported = table(&self.from.join("config"), name).map_err(|error| Error::Tables(error.to_string()))?;
            let is_loaded = source.state() != StoreState::TablesUnloaded;
            let Some(text) = imported.filter(|_text| !is_loaded).or(logged) else {
                continue;
            };
            let path = self.to.join("config").join(name);
            if name == ACCOUNTS_FILE {
                let users = serde_json::from_slice::<Vec<Account>>(&text);
                summary.users = users
                    .map_err(|error| Error::Tables(format!("failed to parse {name}: {error}")))?
                    .len();
                replace_private(&path, text).await.map_err(io_error("write", &path))?;
            } else {
                replace(&path, text).await.map_err(io_error("write", &path))?;
            }
            summary.tables.push(name.to_owned());
        }
        Ok(())
    }
}

/// The new log and its queues.
struct Output {
    log: CommitlogWriter,
    pending: Pending,
    renumbering: Renumbering,
    summary: Summary,
}

impl Output {
    /// Writes the records that result from a message of the source.
    fn add(&mut self, shard: usize, record: &RecordView<'_>) -> Result<(), Error> {
        if !pending::is_moved(record.topic) {
            let (topic, queue_id, offset) = (record.topic, record.queue_id.get(), record.queue_offset.0);
            // Keep the queue's first offset, which Apache's broker takes from its first record.
            let expected = queue_mut(&mut self.renumbering.ends, topic, queue_id).replace(offset + 1);
            match expected {
                Some(expected) => self.renumbering.add_hole(topic, queue_id, expected..offset),
                None => self.renumbering.note_start(topic, queue_id, offset),
            }
            let place = (queue_id, self.renumbering.new_offset(topic, queue_id, offset));
            let detached = lmq::detached(record).map_err(unreadable(record))?;
            self.log.write(detached.as_deref().unwrap_or(record.bytes), place)?;
            self.summary.messages += 1;
        }
        for (moved, queue_offset) in self.pending.moved(shard, record).map_err(unreadable(record))? {
            self.log.write(&moved, (0, queue_offset))?;
            self.summary.messages += 1;
        }
        Ok(())
    }

    /// Counts the queues, and records the gaps at their ends. An empty queue is one gap.
    fn end_queues(&mut self, source: &StoppedStore) {
        let mut empty = Vec::new();
        for queue in source.queues() {
            self.summary.lost += queue.lost;
            let written = *queue_mut(&mut self.renumbering.ends, queue.topic, queue.queue_id);
            if written.is_none() && queue.messages == 0 {
                empty.push(queue);
                continue;
            }
            self.summary.queues += 1;
            if let Some(written) = written {
                self.renumbering
                    .add_hole(queue.topic, queue.queue_id, written..queue.end);
            }
        }
        (self.summary.empty_queues, self.summary.renumbered_queues) = (empty.len(), self.renumbering.queues());
        for queue in empty {
            self.renumbering.add_hole(queue.topic, queue.queue_id, 0..queue.end);
        }
    }
}

/// Writes commitlog files in Apache's format.
struct CommitlogWriter {
    directory: PathBuf,
    file_size: u64,
    /// Position of the next record.
    position: u64,
    file: Option<(PathBuf, BufWriter<File>)>,
}

impl CommitlogWriter {
    fn new(root: &Path, file_size: u64) -> Result<CommitlogWriter, Error> {
        let is_empty = match std::fs::read_dir(root) {
            // A fresh mount point contains lost+found.
            Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(io_error("list", root)(error)),
        };
        if !is_empty {
            return Err(Error::NotEmpty {
                directory: root.to_owned(),
            });
        }
        let directory = root.join("commitlog");
        create_directory(&directory)?;
        let text = b"mqstore export has not finished this store.\n";
        files::replace_file(&directory, UNFINISHED_EXPORT, text).map_err(reshard::Error::from)?;
        Ok(CommitlogWriter {
            directory,
            file_size,
            position: 0,
            file: None,
        })
    }

    fn write(&mut self, record: &[u8], (queue_id, queue_offset): (u32, i64)) -> Result<(), Error> {
        let size = record.len() as u64;
        if size + FILE_END_SIZE > self.file_size {
            return Err(Error::TooLarge {
                size: record.len(),
                file_size: self.file_size,
            });
        }
        let rest = self.file_size - self.position % self.file_size;
        if size + FILE_END_SIZE > rest {
            self.end_file(rest)?;
        }
        let position = self.position;
        let (path, file) = self.file()?;
        // The queue offset and the physical offset are adjacent.
        const _: () = assert!(PHYSICAL_OFFSET_AT == QUEUE_OFFSET_AT + 8);
        let before = record.get(..QUEUE_ID_AT).unwrap_or_default();
        let between = record.get(QUEUE_ID_AT + 4..QUEUE_OFFSET_AT).unwrap_or_default();
        let after = record.get(PHYSICAL_OFFSET_AT..).unwrap_or_default();
        let written = file
            .write_all(before)
            .and_then(|()| file.write_all(&queue_id.to_be_bytes()))
            .and_then(|()| file.write_all(between))
            .and_then(|()| file.write_all(&queue_offset.to_be_bytes()))
            .and_then(|()| file.write_all(&position.to_be_bytes()))
            .and_then(|()| file.write_all(after.get(8..).unwrap_or_default()));
        written.map_err(io_error("write", path))?;
        self.position += size;
        Ok(())
    }

    /// Returns the file for the next record, creating it if necessary.
    fn file(&mut self) -> Result<(&Path, &mut BufWriter<File>), Error> {
        if self.file.is_none() {
            let begin = self.position - self.position % self.file_size;
            let path = self.directory.join(format!("{begin:020}"));
            let file = files::create_private(&path).map_err(io_error("create", &path))?;
            file.set_len(self.file_size).map_err(io_error("resize", &path))?;
            self.file = Some((path, BufWriter::with_capacity(1 << 20, file)));
        }
        let (path, file) = self.file.as_mut().expect("the file was opened above");
        Ok((path, file))
    }

    /// Pads the rest of the file with a blank record and closes it.
    fn end_file(&mut self, rest: u64) -> Result<(), Error> {
        let mut blank = bytes::BytesMut::new();
        record::put_blank(&mut blank, i32::try_from(rest).unwrap_or(i32::MAX));
        let (path, file) = self.file()?;
        file.write_all(&blank).map_err(io_error("write", path))?;
        self.close()?;
        self.position += rest;
        Ok(())
    }

    fn close(&mut self) -> Result<(), Error> {
        if let Some((path, file)) = self.file.take() {
            let file = file
                .into_inner()
                .map_err(|error| io_error("write", &path)(error.into_error()))?;
            file.sync_all().map_err(io_error("sync", &path))?;
        }
        Ok(())
    }

    /// Closes the log and returns its size in bytes and its number of files.
    fn finish(&mut self) -> Result<(u64, u64), Error> {
        self.close()?;
        files::sync_directory(&self.directory).map_err(reshard::Error::from)?;
        Ok((self.position, self.position.div_ceil(self.file_size)))
    }

    /// Call this once the log and the tables are durable.
    fn mark_complete(self) -> Result<(), Error> {
        let marker = self.directory.join(UNFINISHED_EXPORT);
        std::fs::remove_file(&marker).map_err(io_error("delete", &marker))?;
        Ok(files::sync_directory(&self.directory).map_err(reshard::Error::from)?)
    }
}
