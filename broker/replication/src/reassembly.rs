//! Reassembles whole batches from the unverified bytes that a master splices from its segment files.
//!
//! The master does not read those bytes, so a frame may end anywhere, and unused space follows the last batch of a
//! segment.

use bytes::{Bytes, BytesMut};
use engine::Position;
use engine::complete_batches;
use engine::inspect::RECORD_SIZE_MAX;

/// Buffers the bytes of a partially received batch.
#[derive(Debug, Default)]
pub(crate) struct Reassembly {
    pending: BytesMut,
}

/// Error: the received bytes are not a valid sequence of batches.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the master's log has no valid batch at position {0}")]
pub(crate) struct NoBatch(pub(crate) Position);

impl Reassembly {
    /// Adds the bytes at `position`, and returns the completed batches. `log_end` is the end of the slave's log.
    pub(crate) fn add(&mut self, log_end: Position, position: Position, bytes: Bytes) -> Result<Bytes, NoBatch> {
        let expected = log_end + self.pending.len() as u64;
        if self.pending.is_empty() && position + bytes.len() as u64 <= log_end {
            // Unused space at the end of a segment.
            return Ok(Bytes::new());
        }
        if position != expected || self.pending.len() > 2 * RECORD_SIZE_MAX {
            return Err(NoBatch(log_end));
        }
        let joined = match self.pending.is_empty() {
            true => bytes,
            false => {
                self.pending.extend_from_slice(&bytes);
                std::mem::take(&mut self.pending).freeze()
            }
        };
        let (size, ends_segment) = complete_batches(&joined);
        if size == 0 {
            self.pending = joined.into();
            return Ok(Bytes::new());
        }
        if !ends_segment {
            self.pending.extend_from_slice(&joined[size..]);
        }
        Ok(joined.slice(..size))
    }

    /// Checks that no batch is incomplete. The master sends other frames only between batches.
    pub(crate) fn finish(&self, log_end: Position) -> Result<(), NoBatch> {
        match self.pending.is_empty() {
            true => Ok(()),
            false => Err(NoBatch(log_end)),
        }
    }
}
