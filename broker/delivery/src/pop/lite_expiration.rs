//! Deletes lite topics that have received no message for the number of minutes in their parent's
//! `lite.topic.expiration`.

use crate::pop::{PopShard, Pops};
use engine::{QueueBounds, QueueSlot};
use metadata::error::Error;
use protocol::lite_topic;
use protocol::model::QueueOffset;
use runtime::{Instant, TimeSlice};
use shard::deletion::delete_queues;
use shard::queue_scan;
use std::rc::Rc;
use std::time::Duration;

/// A commit with a deletion syncs the log, so deletions share one. The limit keeps that commit short.
const DELETIONS_PER_COMMIT: usize = 128;

/// A lite topic that may have expired.
struct Candidate {
    queue: QueueSlot,
    lmq: String,
    end: QueueOffset,
    /// The time to live after the last message, in milliseconds.
    expires_ms: u64,
}

/// Periodically deletes expired lite topics. One task per core; never returns.
pub(super) async fn run(pops: Rc<Pops>) {
    let started = Instant::now();
    loop {
        let config = pops.settings();
        runtime::sleep(Duration::from_millis(config.config.lite_ttl_check_interval_ms)).await;
        let min = Duration::from_millis(pops.settings().config.min_lite_ttl_ms);
        if pops.is_slave() || started.elapsed() < min {
            continue;
        }
        for shard in pops.pop_shards() {
            let mut count = 0;
            if let Err(error) = delete_expired(shard, &mut count).await {
                tracing::warn!(shard = shard.id.get(), %error, "failed to delete expired lite topics; will retry");
            }
            if count > 0 {
                tracing::info!(shard = shard.id.get(), count, "deleted expired lite topics");
            }
        }
    }
}

async fn delete_expired(shard: &PopShard, count: &mut usize) -> Result<(), Error> {
    let min_ms = shard.context.settings().config.min_lite_ttl_ms;
    let mut candidates = Vec::new();
    queue_scan::each_queue(&shard.engine, |queue, topic, (_min, end)| {
        let Some((parent, _lite_topic)) = lite_topic::of_light_queue(topic).filter(|_names| end > QueueOffset::ZERO)
        else {
            return;
        };
        let parent = shard
            .context
            .tables
            .borrow()
            .topic(parent)
            .and_then(|parent| parent.lite);
        if let Some(minutes) = parent.and_then(|parent| parent.expiration_minutes) {
            candidates.push(Candidate {
                queue,
                lmq: topic.to_owned(),
                end,
                expires_ms: min_ms.max(u64::from(minutes) * 60_000),
            });
        }
    })
    .await;
    let (mut slice, mut uncommitted) = (TimeSlice::start(), None);
    for candidate in candidates {
        slice.step().await;
        let last = candidate.end - 1;
        let lifetime = Duration::from_millis(candidate.expires_ms);
        shard.need_ages_up_to(lifetime);
        let stored = shard.engine.stamp_of(candidate.queue, last).await;
        let stored = stored.map_err(|error| Error::store("reading a message's time", &error))?;
        let is_expired = match stored {
            Some((position, stored_ms)) => shard.message_age(position, stored_ms) > lifetime,
            // Retention has deleted its messages, but relocated copies of in-flight ones may remain.
            None => {
                let QueueBounds { min, max: end, .. } = shard.engine.committed_queue_bounds(candidate.queue);
                min == end && !shard.pop_ledger.borrow().has_in_flight(&candidate.lmq)
            }
        };
        // A message may have arrived during the read.
        if is_expired && shard.engine.next_queue_offset(candidate.queue) == candidate.end {
            uncommitted = Some(delete_queues(shard, &candidate.lmq)?);
            tracing::debug!(light_queue = candidate.lmq, "deleted an expired lite topic");
            *count += 1;
        }
        if let Some(batch) = uncommitted.take_if(|_batch| count.is_multiple_of(DELETIONS_PER_COMMIT)) {
            shard.await_commit(batch).await?;
        }
    }
    if let Some(batch) = uncommitted {
        shard.await_commit(batch).await?;
    }
    Ok(())
}
