//! Keeps pending messages out of the queues that their topic has lost in the meantime.

use protocol::model::{QueueId, names as topics};
use shard::context::Context;
use shard::message::OwnedMessage;

/// Directs a due or committed message to another queue if its own no longer exists, because no consumer reads that.
/// The new queue may have another home shard.
pub(crate) fn avoid_removed_queue(context: &Context, message: &mut OwnedMessage) {
    let (tables, queue_id) = (context.tables.borrow(), message.queue_id.get());
    let Some(topic) = tables.topic(&message.topic) else {
        return;
    };
    let counts = [topic.read_queues, topic.write_queues];
    if counts.iter().any(|&count| queue_id < count) {
        return;
    }
    // Compaction works per queue, and the queues of the other two kinds do not follow from the counts.
    if topic.is_compacted || tables.static_topic(&topic.name).is_some() || topics::is_internal_topic(&topic.name) {
        return;
    }
    // The queues between the two counts are about to be removed, or are not readable yet.
    let count = counts.into_iter().filter(|&count| count > 0).min();
    if let Some(remaining) = count.and_then(|count| QueueId::new(queue_id % count)) {
        message.queue_id = remaining;
    }
}
