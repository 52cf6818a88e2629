//! Records that another broker's log has given their places already: they keep queue, queue offset and every other byte, only
//! the physical offset becomes the one they have here.
//!
//! What a call brings is one group commit, together with a record that says up to where the other log has been imported into this shard.
//! So a crash leaves both or neither, and who goes on from [`crate::Shard::source_position`] neither loses nor repeats a message.
//!
//! Queue offsets are taken as they are:
//! - a queue without messages begins wherever its first one says (the other broker has deleted the ones before);
//! - one that is further on than the next leaves a hole, which is counted: the other log had lost messages;
//! - offset 0 in a queue that is further says that the queue was deleted and made again there, with its topic or alone (Apache drops a
//!   consume queue whose messages have all expired): so it is here, and the topic's other queues stay;
//! - a queue whose messages are all deleted there goes on where it was ([`crate::Shard::begin_queue`]);
//! - any other that is taken already is left out and counted. The other broker's consume queue had no place for it either.

use crate::error::AppendError;
use crate::log::control_record::KIND_SOURCE_POSITION;
use crate::message::{BatchId, MetaRecord};
use protocol::message::record::RecordError;

/// Why records of another log were not taken. Nothing of the call is left then.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ImportError {
    /// Bytes that are no record.
    #[error("record {index} of those to import cannot be read: {reason}")]
    Unreadable {
        /// Which one of the call.
        index: usize,
        /// What is wrong.
        reason: RecordError,
    },
    /// The consume queues cannot take its queue.
    #[error("the queue of record {index} of those to import cannot be made: {reason}")]
    NoQueue {
        /// Which one of the call.
        index: usize,
        /// What is wrong.
        reason: String,
    },
    /// The part of the other log does not follow what was imported of it.
    #[error("the other log was imported up to {imported}, so its part from {found} on is not the next one")]
    NotNext {
        /// Up to where it was imported, committed or not.
        imported: u64,
        /// Where the part begins.
        found: u64,
    },
    /// The store has no room for it now, or no more at all; [`AppendError::Busy`] passes.
    #[error(transparent)]
    Refused(#[from] AppendError),
}

/// What became of the records of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Imported {
    /// The group commit that they belong to.
    pub batch: BatchId,
    /// Records taken.
    pub taken: u64,
    /// Queue offsets that were passed over inside of queues.
    pub missing: u64,
    /// Records that were left out, since their queue has passed their offset.
    pub passed: u64,
    /// Queues deleted, since the other broker had deleted and made them again.
    pub begun_again: u64,
}

/// A queue without messages that goes on at an offset, as a record of the log says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueBegin {
    pub(crate) topic: String,
    pub(crate) queue_id: u32,
    pub(crate) queue_offset: i64,
}

impl QueueBegin {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (queue_offset, queue_id) = (self.queue_offset.to_be_bytes(), self.queue_id.to_be_bytes());
        [&queue_offset[..], &queue_id, self.topic.as_bytes()].concat()
    }

    pub(crate) fn decode(payload: &[u8]) -> Option<QueueBegin> {
        let (queue_offset, rest) = payload.split_first_chunk()?;
        let (queue_id, topic) = rest.split_first_chunk()?;
        Some(QueueBegin {
            topic: std::str::from_utf8(topic).ok()?.to_owned(),
            queue_id: u32::from_be_bytes(*queue_id),
            queue_offset: i64::from_be_bytes(*queue_offset),
        })
    }
}

/// What a checkpoint keeps of the position.
pub(crate) fn position_record(position: u64) -> MetaRecord {
    MetaRecord {
        kind: KIND_SOURCE_POSITION,
        payload: position.to_be_bytes().to_vec(),
    }
}

pub(crate) fn decode_position(payload: &[u8]) -> Option<u64> {
    payload.try_into().ok().map(u64::from_be_bytes)
}

/// Takes the engine's own records out of what a start has found; the last position counts.
pub(crate) fn take_positions(found: &mut Vec<MetaRecord>) -> Option<u64> {
    let mut last = None;
    found.retain(|record| {
        if record.kind == KIND_SOURCE_POSITION {
            last = decode_position(&record.payload).or(last);
        }
        record.kind != KIND_SOURCE_POSITION
    });
    last
}
