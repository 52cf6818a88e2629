//! Detects and repairs progress that lies beyond the end of its queue, when a broker becomes master.
//!
//! Earlier releases restarted a fully expired queue at offset 0 on a new slave, while the progress in it was replicated unchanged.
//! Left alone, that progress skips every message until the queue has caught up with it.

use crate::consuming::popping::happen;
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::storing::{delayed_messages, timers, transactions};
use crate::tables::meta::pop::PopEvent;
use protocol::model::QueueId;
use std::collections::BTreeMap;

/// Repairs all kinds of progress in this core's shards. Runs before the delivery tasks start.
pub fn run(core: &Core) {
    for shard in core.own_shards() {
        delayed_messages::repair_progress(core, shard);
        timers::repair_progress(core, shard);
        transactions::repair_progress(core, shard);
        repair_consumers(core, shard);
    }
}

/// The first offset of a queue if `progress` lies beyond its end. For the broker's own progress, which never gets there legitimately.
#[must_use]
pub fn rewound(shard: &CoreShard, topic: &str, queue_id: QueueId, progress: i64) -> Option<i64> {
    let (min, end) = bounds(shard, topic, queue_id);
    (progress > end).then(|| {
        report(topic, "", queue_id, (progress, end, min));
        min
    })
}

fn repair_consumers(core: &Core, shard: &CoreShard) {
    let mut beyond: BTreeMap<(String, String, QueueId), i64> = BTreeMap::new();
    let mut check = |topic: &str, group: &str, queue_id, progress| {
        // The offsets of a static topic are logical, and not comparable with the queue's.
        if progress > bounds(shard, topic, queue_id).1 && core.tables.borrow().static_topic(topic).is_none() {
            beyond.insert((topic.to_owned(), group.to_owned(), queue_id), progress);
        }
    };
    for (topic, group, queue_id, queue_offset) in shard.consumer_offsets.borrow().committed() {
        check(topic, group, queue_id, queue_offset);
    }
    for (topic, group, queue_id, queue) in shard.pop_ledger.borrow().queues() {
        check(topic, group, queue_id, queue.next());
    }
    for ((topic, group, queue_id), progress) in beyond {
        // A consumer may also be ahead because it read a tail that was lost. Only a queue that starts at 0 can have restarted, and
        // there redelivery is safer than skipping.
        let (min, end) = bounds(shard, &topic, queue_id);
        let ledger_first = {
            let ledger = shard.pop_ledger.borrow();
            ledger
                .queue(&topic, &group, queue_id)
                .map(|queue| queue.first_not_done())
        };
        let queue_offset = if min == 0 {
            0
        } else {
            ledger_first.unwrap_or(end).min(end)
        };
        report(&topic, &group, queue_id, (progress, end, queue_offset));
        core.commit_consumer_offset(shard, &group, &topic, queue_id, queue_offset);
        if ledger_first.is_some() {
            let since_ms = runtime::wall_clock_ms();
            let begin = PopEvent::Begin { queue_offset, since_ms };
            if let Err(error) = happen(core, shard, (&topic, &group, queue_id), vec![begin]) {
                tracing::warn!(topic, group, %error, "failed to reset in-flight messages; the next start will retry");
            }
        }
    }
}

fn bounds(shard: &CoreShard, topic: &str, queue_id: QueueId) -> (i64, i64) {
    shard.engine.find_queue(topic, queue_id.get()).map_or((0, 0), |queue| {
        let (min, end) = shard.engine.committed_bounds(queue);
        (min.0, end.max(shard.engine.next_queue_offset(queue)).0)
    })
}

fn report(topic: &str, group: &str, queue_id: QueueId, (progress, queue_end, rewound_to): (i64, i64, i64)) {
    runtime::mark!("progress beyond a queue's end rewound");
    tracing::warn!(
        topic,
        group,
        queue_id = queue_id.get(),
        progress,
        queue_end,
        rewound_to,
        "progress lies beyond the end of its queue; rewound so that no message is skipped"
    );
}
