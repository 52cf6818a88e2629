//! Replication: serving batches to slaves, appending the batches of a master, and comparing two logs.

use super::Shard;
use crate::error::{Error, ReadError};
use crate::log::batches::{LogPosition, LogSpan};
use crate::log::cut;
use crate::queue_floors::InvalidFloors;
use crate::writer::copied_log::CopyError;
use bytes::Bytes;

impl Shard {
    /// The batches from `position` on that a replica can get straight from the page cache, if it verifies them itself. `None` if
    /// [`Shard::batches_from`] must be used: for the tail in memory, known corruption, a log that bypasses the page cache, or a file
    /// that cannot be opened.
    pub async fn span_from(&self, position: u64) -> Option<LogSpan> {
        self.0.reader.span_from(position).await
    }

    /// Where the log ends, counting what is appended and not committed: the next copied batch must begin here.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.0.writer.log_end()
    }

    /// Bytes up to here are written; what a follower may be given.
    #[must_use]
    pub fn committed_position(&self) -> u64 {
        self.0.log.confirmed()
    }

    /// Bytes up to here are durable.
    #[must_use]
    pub fn synced_position(&self) -> u64 {
        self.0.log.synced()
    }

    /// Committed batches from `position` on, a batch's begin: about `bytes_max` bytes, at least one batch, none at the end of what
    /// is committed. With each part comes the position behind it, where the next one begins.
    ///
    /// # Errors
    /// [`ReadError`]; there is no batch at this position.
    pub async fn batches_from(&self, position: u64, bytes_max: usize) -> Result<Vec<(Bytes, u64)>, ReadError> {
        self.0.reader.batches_from(position, bytes_max).await
    }

    /// Where one that copies this log goes on, when what lies at `position` is damaged. The damage is noted, if nobody knew of it; `None` when
    /// there is none after all, or a system error prevents finding its end: the caller must then retry instead of skipping.
    pub async fn behind_damage(&self, position: u64) -> Option<LogPosition> {
        self.0.reader.behind_damage(position).await
    }

    /// The checksum of the seal before a position: what [`LogPosition::chain`] of a log that is the same up to there must be.
    /// `None` where no batch begins, or none that is there still.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn chain_at(&self, position: u64) -> Result<Option<u32>, ReadError> {
        self.0.reader.chain_at(position).await
    }

    /// Waits until more than `position` is committed, or the shard is closing or fenced.
    pub async fn grown_beyond(&self, position: u64) {
        self.0.writer.grown_beyond(position).await;
    }

    /// Whether the shard takes nothing more: it is closing or fenced.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.log.stopping()
    }

    /// Places where this log can be compared with another one, in order: begins of segments and of some batches.
    #[must_use]
    pub fn places_to_compare(&self) -> Vec<u64> {
        self.0.log.places_to_compare()
    }

    /// Where batches begin from `from`, which is such a place, to `to`, with the end if that is `to`.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn batch_begins(&self, from: u64, to: u64) -> Result<Vec<LogPosition>, ReadError> {
        self.0.reader.batch_begins(from, to).await
    }

    /// Up to where the log was known to be durable, by whoever wrote it, when its batches from `from` on were written.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn called_synced_from(&self, from: u64) -> Result<u64, ReadError> {
        self.0.reader.called_synced_from(from).await
    }

    /// Whether all metadata must come from the master anew, since the log was cut or begins late. Also true if that cannot
    /// be determined.
    pub async fn metadata_wanted(&self) -> bool {
        cut::is_metadata_wanted(&self.0.log.layout().shard_dir(self.id())).await
    }

    /// Notes that it must.
    ///
    /// # Errors
    /// The file system's.
    pub async fn want_metadata(&self) -> Result<(), Error> {
        cut::want_metadata(&self.0.log.layout().shard_dir(self.id())).await
    }

    /// The metadata has come and the broker has taken it: keeps it, and forgets the note.
    ///
    /// # Errors
    /// The file system's; [`Error::Fenced`].
    pub async fn metadata_came(&self) -> Result<(), Error> {
        // The last checkpoint is out of date, even if nothing was committed since the start.
        self.0.checkpointer.require_snapshot();
        self.checkpoint().await?;
        cut::clear_metadata_wanted(&self.0.log.layout().shard_dir(self.id())).await
    }

    /// Makes an empty log begin where another one does now, since that one's older segments are gone.
    ///
    /// # Errors
    /// [`CopyError::NotNext`] when the log is not empty or the position is no begin of a segment.
    pub fn begin_at(&self, begin: LogPosition) -> Result<(), CopyError> {
        self.0.transitions.begin_at(begin)
    }

    /// Takes copied batches, one or more, that begin where the log ends, and leaves in `batches` what was not taken. They are written
    /// and indexed as the shard's own.
    ///
    /// # Errors
    /// [`CopyError`], of the first one that was not taken. [`AppendError::Busy`] passes: try again with the rest.
    pub fn append_copied(&self, batches: &mut Bytes) -> Result<(), CopyError> {
        self.0.writer.append_copied(batches)
    }

    /// Leaves a part of the log out, which the log that is copied has lost; readers get it as damaged. Waits for what is under way.
    ///
    /// # Errors
    /// [`CopyError`]: nothing is left out then.
    pub async fn skip_to(&self, to: LogPosition) -> Result<(), CopyError> {
        self.0.transitions.skip_to(to).await
    }

    /// The offsets at which queues stand where this log begins, in chunks for [`Shard::raise_queue_floors`] on a replica.
    pub async fn queue_floors(&self) -> Vec<Vec<u8>> {
        self.0.indexes.encode_floors().await
    }

    /// Makes queues without messages continue at the offsets in a chunk of the master's [`Shard::queue_floors`]. Durable with the
    /// next checkpoint.
    ///
    /// # Errors
    /// If the chunk is malformed or names a queue that cannot exist.
    pub fn raise_queue_floors(&self, chunk: &[u8]) -> Result<(), InvalidFloors> {
        self.0.checkpointer.raise_queue_floors(chunk)
    }
}
