//! Released methods that more general ones have replaced.

use super::{ConsumeQueues, Deletion};
use crate::IndexError;

impl ConsumeQueues {
    /// Like [`ConsumeQueues::advance_to`], but does nothing if the queue has entries.
    ///
    /// # Errors
    /// Same as [`ConsumeQueues::queue`].
    #[deprecated = "use `advance_to`, which also advances a queue that has entries"]
    pub fn begin_empty(&self, topic: &str, queue_id: u32, next: i64, position: u64) -> Result<(), IndexError> {
        let slot = self.queue(topic, queue_id)?;
        if !self.state.borrow().queue(slot).is_empty() {
            return Ok(());
        }
        self.advance_to(topic, queue_id, next, position)
    }

    /// Deletes all queues of a topic, as [`ConsumeQueues::delete`] describes.
    #[deprecated = "use `delete`"]
    pub fn delete_topic(&self, topic: &str, position: u64) {
        let deletion = Deletion {
            topic: topic.to_owned(),
            queue_id: None,
        };
        self.delete(&deletion, position);
    }
}
