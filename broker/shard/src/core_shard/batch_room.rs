//! Limits the records that a background task appends together. They must fit into one segment, or the task would fail
//! forever.

use crate::core_shard::CoreShard;
use crate::message::OwnedMessage;
use protocol::model::names::LMQ_PREFIX;

/// Bytes after which a task starts another group commit, so that it does not delay sends.
const BATCH_BYTES: usize = 256 << 10;
/// A record's fixed fields and topic, the properties that a task adds, and its share of the progress record.
const RECORD_OVERHEAD: usize = 512;

/// The room left in one group commit.
#[derive(Clone, Copy, Debug)]
pub struct BatchRoom {
    left: usize,
    is_empty: bool,
}

impl BatchRoom {
    /// Reserves space for a record with this much content, or returns false. The first record always fits, because the
    /// log has accepted it before.
    pub fn take(&mut self, content_bytes: usize) -> bool {
        let size = content_bytes + RECORD_OVERHEAD;
        let fits = std::mem::take(&mut self.is_empty) || size <= self.left;
        self.left = if fits { self.left.saturating_sub(size) } else { 0 };
        fits
    }
}

impl CoreShard {
    /// The room in an empty group commit.
    #[must_use]
    pub fn batch_room(&self) -> BatchRoom {
        BatchRoom {
            left: BATCH_BYTES.min(self.engine.together_size_max() / 2),
            is_empty: true,
        }
    }

    /// Removes the messages that cannot be appended together with the others: those of other shards, and the LMQ copies
    /// if they are too large. The caller stores them first, so that a crash duplicates them but loses none.
    pub fn take_separate(&self, messages: &mut Vec<OwnedMessage>) -> Vec<OwnedMessage> {
        let size: usize = messages.iter().map(|message| message.size() + RECORD_OVERHEAD).sum();
        let is_too_large = size + RECORD_OVERHEAD > self.engine.together_size_max();
        let is_separate = |message: &mut OwnedMessage| {
            self.context.map.home(&message.topic, message.queue_id) != self.id
                || is_too_large && message.topic.starts_with(LMQ_PREFIX)
        };
        messages.extract_if(.., is_separate).collect()
    }
}
