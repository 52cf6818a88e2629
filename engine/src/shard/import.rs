//! Importing the records of another broker's log; see [`crate::imported`].

use super::Shard;
use crate::imported::{ImportError, Imported};
use crate::message::BatchId;
use protocol::model::QueueOffset;
use std::ops::Range;

impl Shard {
    /// Up to which position of the other broker's log its records are here, as far as that is committed; `None` if nothing was ever
    /// imported.
    #[must_use]
    pub fn source_position(&self) -> Option<u64> {
        self.0.writer.source_position()
    }

    /// A queue that has no messages here, since the other broker has deleted all that it had, goes on at `next`. Nothing happens to a queue that has
    /// messages, or is as far: `None`.
    ///
    /// # Errors
    /// [`ImportError::Refused`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn begin_queue(&self, topic: &str, queue_id: u32, next: QueueOffset) -> Result<Option<BatchId>, ImportError> {
        assert!(self.0.writer.imports(), "shard {} does not import", self.0.log.id());
        self.0.writer.begin_queue(topic, queue_id, next.0)
    }

    /// Takes the records of a part of another broker's log, in its order, and notes that all below the part's end are here. There may be none: then
    /// only that is noted. The first part begins at 0, or wherever; each other one where the one before ended, committed or not.
    ///
    /// # Errors
    /// [`ImportError`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn append_imported(&self, records: &[&[u8]], part: Range<u64>) -> Result<Imported, ImportError> {
        assert!(self.0.writer.imports(), "shard {} does not import", self.0.log.id());
        self.0.writer.append_imported(records, part)
    }
}
