//! Deletes the queues of topics that no longer exist, once retention has removed their messages.
//!
//! A delayed message that becomes due after its topic was deleted creates its queue again. Without this task the
//! offsets of such queues would be kept, written and replicated forever.

use crate::core_shard::CoreShard;
use crate::deletion::{delete_queues, is_unused};
use crate::queue_scan;
use engine::Position;
use metadata::error::Error;
use runtime::TimeSlice;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);

/// Deletes a shard's orphaned queues. Runs as one task per shard, and scans the queues only after the log's start
/// position has advanced.
pub async fn run(shard: Rc<CoreShard>) {
    let mut swept_at = Position::ZERO;
    loop {
        runtime::sleep(INTERVAL).await;
        let log_start = shard.engine.log_start();
        if log_start == swept_at || shard.context.is_slave() {
            continue;
        }
        match sweep(&shard).await {
            Ok(()) => swept_at = log_start,
            Err(error) => {
                tracing::debug!(shard = shard.id.get(), %error, "failed to delete the queues of deleted topics; will retry");
            }
        }
    }
}

async fn sweep(shard: &CoreShard) -> Result<(), Error> {
    let mut unused = BTreeSet::new();
    queue_scan::each_queue(&shard.engine, |_slot, topic, _bounds| {
        if is_unused(&shard.context, topic) {
            unused.insert(topic.to_owned());
        }
    })
    .await;
    let mut slice = TimeSlice::start();
    for topic in unused {
        let is_expired = |slot| {
            // Tiered messages count too, because a restored broker may lack only the topic's configuration.
            shard.engine.queue_bounds(slot).min == shard.engine.committed_queue_bounds(slot).max
        };
        // The topic may have been created since the scan.
        if is_unused(&shard.context, &topic) && shard.engine.slots_of(&topic).into_iter().all(is_expired) {
            delete_queues(shard, &topic)?;
        }
        slice.step().await;
    }
    Ok(())
}
