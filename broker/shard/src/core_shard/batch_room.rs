//! Limits the records that a background task appends together. They must fit into one segment, or the task would fail
//! forever.

use crate::core_shard::CoreShard;
use crate::message::OwnedMessage;
use engine::BatchId;
use metadata::error::Error;
use metadata::meta::Meta;
use protocol::model::names::LMQ_PREFIX;

/// Maximum bytes that a background task adds to one group commit before starting another, so that it does not delay
/// sends.
const BATCH_BYTES: usize = 256 << 10;
/// Per-record overhead: the fixed fields, the topic, the properties that a task adds, and the record's share of the
/// progress record.
pub(super) const RECORD_OVERHEAD: usize = 512;

/// The remaining capacity of one group commit.
#[derive(Clone, Copy, Debug)]
pub struct BatchRoom {
    left: usize,
    is_empty: bool,
}

impl BatchRoom {
    /// Reserves space for a record with `content_bytes` of content. Returns false if it does not fit. The first record
    /// always fits, because the log has accepted it once before.
    pub fn take(&mut self, content_bytes: usize) -> bool {
        let size = content_bytes + RECORD_OVERHEAD;
        let fits = std::mem::take(&mut self.is_empty) || size <= self.left;
        self.left = if fits { self.left.saturating_sub(size) } else { 0 };
        fits
    }
}

impl CoreShard {
    /// Returns the capacity of an empty group commit.
    #[must_use]
    pub fn batch_room(&self) -> BatchRoom {
        BatchRoom {
            left: BATCH_BYTES.min(self.engine.together_size_max() / 2),
            is_empty: true,
        }
    }

    /// Call this between the group commits of a delivery. A burst would otherwise stall the core and fill the write
    /// buffer, and sends would be refused.
    ///
    /// # Errors
    /// The previous delivery failed to commit.
    pub async fn pace_delivery(&self) -> Result<(), Error> {
        runtime::yield_now().await;
        let uncommitted = self.engine.end_position().bytes_after(self.engine.committed_position());
        if uncommitted > 2 * BATCH_BYTES as u64 {
            self.await_commit(self.delivery_batch.get()).await?;
        }
        Ok(())
    }

    /// Appends the leading messages that fit into one group commit, with the record that `progress` creates for their
    /// count. Returns that count.
    ///
    /// # Errors
    /// Too few slaves are in sync, or the log rejects the records.
    pub async fn deliver_leading(
        &self,
        messages: &[OwnedMessage],
        progress: impl FnOnce(usize) -> Option<Meta>,
    ) -> Result<(usize, BatchId), Error> {
        self.pace_delivery().await?;
        self.check_slaves(true)?;
        let mut room = self.batch_room();
        let count = messages.iter().take_while(|message| room.take(message.size())).count();
        Ok((
            count,
            self.append_together(&messages[..count], progress(count).as_slice())?,
        ))
    }

    /// Removes and returns the messages that must be appended separately, with their former indexes: messages for other
    /// shards, and the LMQ copies if they are too large. The caller stores these first, so that a crash can duplicate
    /// them but not lose them.
    pub fn take_separate(&self, messages: &mut Vec<OwnedMessage>) -> (Vec<usize>, Vec<OwnedMessage>) {
        let size: usize = messages.iter().map(|message| message.size() + RECORD_OVERHEAD).sum();
        let is_too_large = size + RECORD_OVERHEAD > self.engine.together_size_max();
        let is_separate = |message: &OwnedMessage| {
            self.context.map.home(&message.topic, message.queue_id) != self.id
                || is_too_large && message.topic.starts_with(LMQ_PREFIX)
        };
        let indexes: Vec<usize> = (0..messages.len())
            .filter(|&index| is_separate(&messages[index]))
            .collect();
        if indexes.is_empty() {
            return (indexes, Vec::new());
        }
        (
            indexes,
            messages.extract_if(.., |message| is_separate(message)).collect(),
        )
    }
}
