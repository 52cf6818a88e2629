//! Stores the copies of a message in many queues. A small request can have megabytes of them, so they are created only
//! when it is their turn to be appended.

use crate::core_shard::batch_room::RECORD_OVERHEAD;
use crate::core_shard::{AppendReceipt, CoreShard};
use crate::message::OwnedMessage;
use crate::replies::{Recipient, ResponseInfo};
use engine::NewMessage;
use metadata::error::Error;
use runtime::Instant;
use std::rc::Rc;

/// The bytes of copies that may wait for their commit. The rest of the write buffer stays free for other sends.
pub(super) const UNCOMMITTED_MAX: usize = 2 << 20;

impl CoreShard {
    /// Waits until this many copies of a message may be created. Keep the result until they are appended.
    pub async fn copy_permit(&self, message: &OwnedMessage, copies: usize) -> impl Sized + use<'_> {
        let bytes = (copies * (message.size() + RECORD_OVERHEAD)).min(UNCOMMITTED_MAX);
        let permits = self
            .copy_permits
            .acquire_many(u32::try_from(bytes).expect("it is limited"));
        permits.await.expect("the semaphore is never closed")
    }

    /// Stores a producer's message in each of these topics of this shard, and waits as for a send. `on_appended` runs
    /// as soon as the last copy is in the log.
    ///
    /// # Errors
    /// The first failure. Some copies may be stored.
    pub async fn store_copies<'a>(
        self: &Rc<Self>,
        message: &OwnedMessage,
        mut topics: impl Iterator<Item = &'a str> + Clone,
        on_appended: &dyn Fn(),
    ) -> Result<(), Error> {
        let at_once = (UNCOMMITTED_MAX / (message.size() + RECORD_OVERHEAD)).max(1);
        let mut left = topics.clone().count();
        while left > 0 {
            let count = left.min(at_once);
            let permit = self.copy_permit(message, count).await;
            let receipt = self.append_copies(message, topics.by_ref().take(count))?;
            left -= count;
            if left == 0 {
                on_appended();
            }
            self.await_commit(receipt.batch).await?;
            // A slow slave must not delay the appends of other sends.
            drop(permit);
            receipt.outcome().await?;
        }
        Ok(())
    }

    /// The receipt is that of the last copy, whose commit implies those of the others.
    fn append_copies<'a>(
        self: &Rc<Self>,
        copy: &OwnedMessage,
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<AppendReceipt, Error> {
        let (keys, store_host) = (copy.keys(copy.unique_id()), self.context.settings().store_host);
        self.check_slaves(true)?;
        let mut last = None;
        for topic in topics {
            let queue = self.queue(topic, copy.queue_id)?;
            let new = NewMessage {
                topic,
                ..copy.as_new(queue, store_host, &keys)
            };
            // The sender was authorized for each LMQ.
            last = Some(self.count_appended(&new, self.engine.unchecked().append(&new))?);
        }
        let (last, (recipient, outcome)) = (last.expect("there is a topic"), Recipient::task());
        let info = ResponseInfo {
            recipient,
            queue_id: copy.queue_id,
            offset_delta: 0,
            accepted: Instant::now(),
            wait: true,
            unique_id: "",
            recall_handle: None,
        };
        self.respond_when_stored(&[last], info);
        let (shard, batch) = (Rc::clone(self), last.batch);
        Ok(AppendReceipt { shard, batch, outcome })
    }
}
