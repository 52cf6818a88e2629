//! `mqstore reshard`: copies the store of a stopped broker into a new store with another shard count.
//!
//! 1. The source is checked ([`source`]) and read once ([`survey`]). Nothing is written if it is refused.
//! 2. Its logs are merged by store time ([`merge`]), and each record goes to its new shard ([`placement`]). This
//!    sequence depends only on the source, so each new shard resumes after the records that it already has ([`target`]).
//! 3. The metadata records follow their queues ([`tables`]).
//! 4. The new store is read like the source in step 1, and the results are compared ([`comparison`]).
//!
//! The new store has its own store id. A replica of the source therefore cannot replicate it, and neither side
//! truncates its log for the other. A broker refuses the new store until all steps are complete.

pub mod command;
mod comparison;
mod merge;
mod placement;
mod queues;
mod source;
pub(super) mod stopped;
mod survey;
mod tables;
mod target;
#[cfg(test)]
mod tests;

use super::files::{self, StoreFiles};
use engine::{MetaRecord, Position};
use merge::Merge;
use placement::Placement;
use protocol::model::{ShardCount, ShardId};
use serde::Serialize;
use source::Source;
use std::io;
use std::path::PathBuf;
use survey::Survey;
use target::{Marker, Target};

/// A failed or refused reshard.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Files(#[from] files::Error),
    /// The new store cannot be opened or written.
    #[error(transparent)]
    Store(#[from] engine::Error),
    /// The source needs recovery, which would modify it.
    #[error("{} is not ready: {reason}; fix: start its broker, stop it with SIGTERM or mqshutdown, and run the command again", directory.display())]
    NotClosed { directory: PathBuf, reason: String },
    #[error(
        "the store uses tiered storage, whose messages the new store would lack; fix: to give them up, remove \
         tieredStoreUrl, set tieredStorageLevel=DISABLE, and start and stop the master once"
    )]
    Tiered,
    /// The offsets of some queues are unknown.
    #[error(
        "the consume queues of shard {shard} are corrupt; fix: run mqstore repair {} --apply, start and stop the broker, \
         and run the command again",
        directory.display()
    )]
    CorruptIndex { directory: PathBuf, shard: ShardId },
    /// A marker file shows that the source is incomplete.
    #[error(transparent)]
    Incomplete(#[from] engine::Incomplete),
    #[error(
        "shard {shard} has a metadata record that this version cannot carry over: {cause}; fix: use the mqstore of the \
         newest version that has written to the store"
    )]
    Unrecognized { shard: ShardId, cause: String },
    /// The new store would lack data of the source.
    #[error("{found}; fix: {fix}, or continue without that data with --accept-loss={loss}", fix = loss.fix())]
    WouldLose { loss: Loss, found: String },
    /// A record in an intact batch is invalid.
    #[error(
        "the record at position {position} of shard {shard} cannot be carried over: {cause}; mqstore verify lists such records"
    )]
    Record {
        shard: ShardId,
        position: Position,
        cause: String,
    },
    #[error("{} is not empty, and is not the result of this command; choose a new or empty directory", directory.display())]
    NotEmpty { directory: PathBuf },
    /// The directory holds the work of another command.
    #[error("{} was begun with other arguments or another source, or by another version of mqstore, or the source has changed since; fix: repeat the first command, or delete that directory", directory.display())]
    OtherRun { directory: PathBuf },
    #[error("shard {} of the new store rejected a write: {}; fix that, then run the same command again", .0.shard, .0.cause)]
    Refused(#[from] engine::WriteRejected),
    #[error("the new store does not match the source: {difference}; delete {} and run the command again", directory.display())]
    Differs { difference: String, directory: PathBuf },
    #[error("failed to create an event loop: {0}")]
    Loop(io::Error),
}

/// Data of the source that no broker can serve, and that stays behind if the operator accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Loss {
    /// Corrupt ranges of a log. Their messages become gaps in the queue offsets
    Corrupt,
    /// Messages and consumer progress outside the home shard of their queue
    Misplaced,
}

impl Loss {
    fn fix(self) -> &'static str {
        match self {
            Loss::Corrupt => "use the store of an intact replica",
            Loss::Misplaced => "save the messages with mqstore extract (mqstore verify lists them)",
        }
    }
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Loss::Corrupt => "corrupt",
            Loss::Misplaced => "misplaced",
        })
    }
}

/// The parameters of a reshard.
#[derive(Clone, Debug)]
pub struct Reshard {
    pub from: PathBuf,
    /// The source's commitlog directory, if outside the store.
    pub from_commitlog: Option<PathBuf>,
    pub to: PathBuf,
    /// The new store's commitlog directory, if outside the store.
    pub to_commitlog: Option<PathBuf>,
    pub shards: ShardCount,
    /// The new segment size in bytes; `None` keeps the source's.
    pub segment_size: Option<u64>,
    pub accepted_losses: Vec<Loss>,
}

/// The contents of the new store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub from_shards: u8,
    pub to_shards: u8,
    /// Messages that kept their queue and queue offset.
    pub messages: u64,
    /// Queues that have messages or a next offset above 0.
    pub queues: u64,
    /// Pending timer messages.
    pub timers: u64,
    /// Open transactions.
    pub transactions: u64,
    /// Corrupt ranges that were skipped.
    pub corrupt_ranges: u64,
    /// Messages in those ranges, as far as the consume queues list them.
    pub lost_messages: u64,
    /// Messages and progress records outside their home shard, which were skipped.
    pub misplaced: u64,
    /// Files that belong to the old layout or its replica group, relative to the source.
    pub not_copied: Vec<PathBuf>,
    /// An earlier run had completed the new store, so this one wrote nothing.
    pub was_complete: bool,
}

/// Progress callback: the step, the bytes that it has read, and their total.
pub type Progress<'a> = &'a mut dyn FnMut(&'static str, u64, u64);

impl Reshard {
    /// Runs or resumes the reshard on the current thread.
    ///
    /// # Errors
    /// [`Error`]
    pub fn run(&self, progress: Progress<'_>) -> Result<Summary, Error> {
        let source = Source::open(self)?;
        let marker = Marker::of(self, &source)?;
        let was_complete = marker.is_complete(self)?;
        let survey = Survey::of(&source.files, &mut |done, all| progress("checking", done, all))?;
        survey.check_losses(&self.accepted_losses)?;
        if !was_complete {
            let path = runtime::probe::IoPath::Blocking(runtime::probe::Refusal::Configured);
            let written = self.write(&source, &survey, &marker, progress);
            runtime::core::run_here(&path, written).map_err(Error::Loop)??;
        }
        Ok(Summary {
            to_shards: self.shards.get(),
            not_copied: source.not_copied()?,
            was_complete,
            ..survey.summary()
        })
    }

    async fn write(
        &self,
        source: &Source,
        survey: &Survey,
        marker: &Marker,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let mut target = Target::open(self, source, survey, marker).await?;
        let mut placement = Placement::new(survey, self.shards);
        let mut merge = Merge::new(&source.files, survey)?;
        let mut placed = Vec::new();
        while let Some(record) = merge.next()? {
            placement.place(&record, &mut placed)?;
            for (shard, record) in placed.drain(..) {
                if target.push(shard, record).await? {
                    progress("copying", merge.bytes_read(), survey.bytes());
                }
            }
        }
        drop(merge);
        let (rebuilt, copies) = placement.finish();
        let metadata = tables::rehome(survey.tables(), self.shards, &copies);
        target.end_queues(survey.kept_queues().chain(rebuilt.iter())).await?;
        let layout = target.close(&metadata).await?;

        let files = StoreFiles::find(&self.to, self.to_commitlog.as_deref())?;
        let found = Survey::of(&files, &mut |done, all| progress("verifying", done, all))?;
        comparison::compare(survey, &rebuilt, &metadata, &found).map_err(|difference| Error::Differs {
            difference,
            directory: self.to.clone(),
        })?;
        source.copy_settings(&self.to).await?;
        match source.may_lack_messages().await? {
            true => Ok(engine::finish_restore(&layout).await?),
            false => Ok(engine::finish_import(&layout).await?),
        }
    }
}

/// Refuses a shard whose checkpoint has this metadata, if part of its log is in a bucket.
pub(crate) fn check_not_tiered(metadata: &[MetaRecord]) -> Result<(), Error> {
    match tiered::record::has_catalog(metadata) {
        true => Err(Error::Tiered),
        false => Ok(()),
    }
}
