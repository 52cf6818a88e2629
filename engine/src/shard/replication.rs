//! Replication: serving batches to slaves, appending the batches of a master, and comparing two logs.

use super::Shard;
use crate::error::{Error, ReadError};
use crate::log::batches::{LogPosition, LogSpan};
use crate::message::MetaRecord;
use crate::metadata_markers::{self, Completeness};
use crate::position::Position;
use crate::queue_floors::InvalidFloors;
use crate::writer::copied_log::CopyError;
use bytes::Bytes;
use std::path::PathBuf;
use std::rc::Rc;

impl Shard {
    /// Returns the file range of the batches starting at `position`, to send to a replica directly from the page cache.
    /// The replica must verify them itself. Returns `None` if [`Shard::batches_from`] must be used instead: the data is
    /// in the tail cache or known to be corrupt, the log bypasses the page cache, or the file cannot be opened.
    pub async fn span_from(&self, position: Position) -> Option<LogSpan> {
        self.0.reader.span_from(position).await
    }

    /// The end of the log, including uncommitted appends. The next replicated batch must start here.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.0.writer.log_end()
    }

    /// The position of [`Shard::log_end`].
    #[must_use]
    #[inline]
    pub fn end_position(&self) -> Position {
        self.0.writer.end()
    }

    /// The locally committed position, up to which the log may be sent to any slave.
    #[must_use]
    pub fn committed_position(&self) -> Position {
        self.0.log.confirmed()
    }

    /// Bytes up to here are durable.
    #[must_use]
    pub fn synced_position(&self) -> Position {
        self.0.log.synced()
    }

    /// Reads about `bytes_max` bytes of committed batches from `position`, which must be the start of a batch. Returns
    /// at least one batch, unless `position` is the committed position. Each returned buffer is paired with the
    /// position that follows it.
    ///
    /// # Errors
    /// [`ReadError`], including when no batch starts at this position.
    pub async fn batches_from(
        &self,
        position: Position,
        bytes_max: usize,
    ) -> Result<Vec<(Bytes, Position)>, ReadError> {
        self.0.reader.batches_from(position, bytes_max).await
    }

    /// Like [`Shard::batches_from`], for the batches that a master with sync flush has sealed and is writing. They may
    /// never be committed. Returns none unless one of them starts at `position`.
    #[must_use]
    pub fn batches_in_flight_from(&self, position: Position) -> Vec<(Bytes, Position)> {
        self.0.writer.in_flight_from(position)
    }

    /// Like [`Shard::grown_beyond`], but also returns when [`Shard::batches_in_flight_from`] has a batch.
    pub async fn sealed_beyond(&self, position: Position) {
        self.0.writer.sealed_beyond(position).await;
    }

    /// The position at which a slave resumes if the data at `position` is corrupt. Marks the range as corrupt if it was
    /// not already marked. Returns `None` if the data is intact, or if an OS error prevents finding the end of the
    /// range. The caller must then retry instead of skipping.
    pub async fn behind_damage(&self, position: Position) -> Option<LogPosition> {
        self.0.reader.behind_damage(position).await
    }

    /// The checksum of the seal before a position, which equals [`LogPosition::chain`] of any log that is identical up
    /// to there. `None` if no retained batch starts there.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn chain_at(&self, position: Position) -> Result<Option<u32>, ReadError> {
        self.0.reader.chain_at(position).await
    }

    /// When the master sealed the last committed batch, by its clock and in milliseconds since 1970. `None` if the log
    /// is empty, if that batch ended a segment, or if its seal is unreadable.
    pub async fn last_sealed_ms(&self) -> Option<i64> {
        self.0.reader.last_sealed_ms().await
    }

    /// Waits until the committed position exceeds `position`, or the shard is closing or fenced.
    pub async fn grown_beyond(&self, position: Position) {
        self.0.writer.grown_beyond(position).await;
    }

    /// Whether the shard is closing or fenced.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.log.stopping()
    }

    /// The positions at which this log can be compared with another one, in order: the starts of segments and of some
    /// batches.
    #[must_use]
    pub fn places_to_compare(&self) -> Vec<Position> {
        self.0.log.places_to_compare()
    }

    /// The start positions of the batches between `from` and `to`. `from` must come from [`Shard::places_to_compare`].
    /// Includes the end of the log if `to` reaches it.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn batch_begins(&self, from: Position, to: Position) -> Result<Vec<LogPosition>, ReadError> {
        self.0.reader.batch_begins(from, to).await
    }

    /// The highest synced position in the seals at or after `from`, as recorded by the broker that wrote those seals.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn called_synced_from(&self, from: Position) -> Result<Position, ReadError> {
        self.0.reader.called_synced_from(from).await
    }

    /// Whether all metadata must be fetched from the master again, because the log was truncated or does not start at
    /// the beginning.
    pub fn metadata_wanted(&self) -> impl Future<Output = bool> {
        std::future::poll_fn(|_context| self.lacks_metadata().into())
    }

    /// Like [`Shard::metadata_wanted`], but not asynchronous.
    #[must_use]
    pub fn lacks_metadata(&self) -> bool {
        self.0.metadata.get() != Completeness::Complete
    }

    /// Like [`Shard::lacks_metadata`], but false if the shard has been a master since, so that clients saw its state.
    #[must_use]
    pub fn has_outdated_metadata(&self) -> bool {
        self.0.metadata.get() > Completeness::Accepted
    }

    /// If the metadata of the deleted segments was lost with both checkpoints, the file that records this.
    /// [`Shard::metadata_came`] deletes it, and so does an operator who accepts the loss.
    #[must_use]
    pub fn lost_metadata_marker(&self) -> Option<PathBuf> {
        (self.0.metadata.get() == Completeness::Lost).then(|| metadata_markers::lost_path(&self.directory()))
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.0.log.layout().shard_dir(self.id())
    }

    /// Records that all metadata must be fetched from the master again.
    ///
    /// # Errors
    /// On an I/O error.
    pub async fn want_metadata(&self) -> Result<(), Error> {
        self.0.metadata.update(|known| known.max(Completeness::Wanted));
        metadata_markers::mark_wanted(&self.directory()).await
    }

    /// Makes checkpoints call `snapshot` instead of [`crate::Hooks::snapshot`], so that a large snapshot can yield to
    /// other tasks. The checkpoint of a clean shutdown still calls the hook.
    ///
    /// The result may show each entry as of a different instant of the call. All records that were appended by the time
    /// that it returns are durable before it takes effect, and recovery replays all that were appended during the call.
    pub fn set_async_snapshot<F>(&self, snapshot: impl Fn() -> F + 'static)
    where
        F: Future<Output = Vec<MetaRecord>> + 'static,
    {
        self.0
            .checkpointer
            .set_async_snapshot(Rc::new(move || Box::pin(snapshot())));
    }

    /// Saves metadata that did not come from the log, so that it survives the loss of either checkpoint file.
    ///
    /// # Errors
    /// An I/O error or [`Error::Fenced`].
    pub async fn save_unlogged_metadata(&self) -> Result<(), Error> {
        // The last checkpoint is out of date, even if nothing was committed since the start.
        self.0.checkpointer.require_snapshot();
        self.0.checkpointer.save_unlogged_state().await
    }

    /// Saves the metadata that the broker has received and applied, and clears [`Shard::metadata_wanted`].
    ///
    /// # Errors
    /// An I/O error or [`Error::Fenced`].
    pub async fn metadata_came(&self) -> Result<(), Error> {
        self.save_unlogged_metadata().await?;
        metadata_markers::clear(&self.directory()).await?;
        self.0.metadata.set(Completeness::Complete);
        Ok(())
    }

    /// Makes an empty log start at `begin`, because the master has deleted its older segments.
    ///
    /// # Errors
    /// [`CopyError::NotNext`] if the log is not empty or the position is not the start of a segment.
    pub fn begin_at(&self, begin: LogPosition) -> Result<(), CopyError> {
        self.0.transitions.begin_at(begin)
    }

    /// Appends replicated batches that start at the end of the log, and leaves the rejected ones in `batches`. They are
    /// written and indexed like local batches.
    ///
    /// # Errors
    /// The [`CopyError`] of the first rejected batch. [`crate::AppendError::Busy`] is temporary: retry with the rest.
    pub fn append_copied(&self, batches: &mut Bytes) -> Result<(), CopyError> {
        let checkpointer = &self.0.checkpointer;
        self.0
            .writer
            .append_copied(batches, |seal| checkpointer.ages().follow(seal.wall_clock_ms))
    }

    /// Skips a range that the master has lost, and marks it as corrupt. Waits for the batches in flight.
    ///
    /// # Errors
    /// [`CopyError`]; nothing is skipped then.
    pub async fn skip_to(&self, to: LogPosition) -> Result<(), CopyError> {
        self.0.transitions.skip_to(to).await
    }

    /// Encodes the queue changes made by records in corrupt ranges below `position`. A replica whose log ends at
    /// `position` applies them with [`Shard::apply_gap_effect`].
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn gap_effects(&self, position: Position) -> Result<Vec<Vec<u8>>, ReadError> {
        self.0.indexes.gap_effects(position).await
    }

    /// Applies one queue change from the master's [`Shard::gap_effects`]. Call this before appending any later batch.
    /// The change becomes durable with [`Shard::metadata_came`].
    ///
    /// # Errors
    /// If the change is malformed or names a queue that cannot exist.
    pub fn apply_gap_effect(&self, effect: &[u8]) -> Result<(), InvalidFloors> {
        self.0.indexes.apply_gap_effect(effect)
    }

    /// The offset of each queue at the start of this log, in chunks for [`Shard::raise_queue_floors`] on a replica.
    pub async fn queue_floors(&self) -> Vec<Vec<u8>> {
        self.0.indexes.encode_floors().await
    }

    /// Advances empty queues to the offsets in one chunk of the master's [`Shard::queue_floors`]. The change becomes
    /// durable with the next checkpoint.
    ///
    /// # Errors
    /// If the chunk is malformed or names a queue that cannot exist.
    pub fn raise_queue_floors(&self, chunk: &[u8]) -> Result<(), InvalidFloors> {
        self.0.checkpointer.raise_queue_floors(chunk)
    }
}
