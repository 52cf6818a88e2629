//! Importing the records of another broker's log; see [`crate::imported`].

use super::Shard;
use crate::imported::{ImportError, Imported};
use crate::message::BatchId;
use protocol::model::QueueOffset;
use std::ops::Range;

impl Shard {
    /// The committed position up to which the source log has been imported; `None` if nothing was ever imported.
    #[must_use]
    pub fn source_position(&self) -> Option<u64> {
        self.0.writer.source_position()
    }

    /// Makes an empty queue continue at `next`, because the source broker has deleted all of its messages. Returns
    /// `None` and changes nothing if the queue has messages or has already reached `next`.
    ///
    /// # Errors
    /// [`ImportError::Refused`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn begin_queue(&self, topic: &str, queue_id: u32, next: QueueOffset) -> Result<Option<BatchId>, ImportError> {
        assert!(self.0.writer.imports(), "shard {} is not importing", self.0.log.id());
        self.0.writer.begin_queue(topic, queue_id, next.0)
    }

    /// Appends the records of a part of the source log, in order, and records the end of the part as imported.
    /// `records` may be empty. The first part may start anywhere. Each later part must start where the previous one
    /// ended, committed or not.
    ///
    /// # Errors
    /// [`ImportError`]
    ///
    /// # Panics
    /// Unless [`Shard::set_importing`] was called.
    pub fn append_imported(&self, records: &[&[u8]], part: Range<u64>) -> Result<Imported, ImportError> {
        assert!(self.0.writer.imports(), "shard {} is not importing", self.0.log.id());
        self.0.writer.append_imported(records, part)
    }
}
