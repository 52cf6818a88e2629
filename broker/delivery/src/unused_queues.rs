//! Releases the queues of deleted topics and of LMQs that have no messages, on masters and slaves.
//!
//! The engine gives their slots to other queues, so every table that is keyed by a slot's index must drop them here.

use crate::long_polling::LongPolling;
use crate::pop::{PopShard, Pops};
use engine::QueueSlot;
use runtime::TimeSlice;
use runtime::sync::race;
use shard::map::QueueKey;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The shortest and longest pause between two inspections, while topics are deleted or LMQs are created.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// The pause for each listed topic, which bounds the CPU time for those that must be kept.
const PAUSE_PER_TOPIC: Duration = Duration::from_micros(10);
/// The pause before the kept topics are inspected again.
const RECHECK: Duration = Duration::from_secs(30);
/// Consumers that wait for the first message of an LMQ poll more often than this.
const LMQ_IDLE_MIN: Duration = Duration::from_secs(60);
/// The number of topics inspected between two checks of the time slice.
const CHUNK: usize = 64;

/// One task per shard; never returns.
pub(crate) async fn run(pops: Rc<Pops>, shard: Rc<PopShard>, pulls: Rc<LongPolling>) {
    let engine = &shard.engine;
    loop {
        // A topic is released at its second inspection.
        for _inspection in 0..2 {
            let count = engine.unused_topics();
            if count == 0 {
                break;
            }
            let pause = PAUSE.0 + PAUSE_PER_TOPIC * u32::try_from(count).unwrap_or(u32::MAX);
            // Tiered storage keeps deleted topics for hours, so a shorter pause would not shorten the list.
            runtime::sleep(if engine.has_archive() {
                pause * 10
            } else {
                pause.min(PAUSE.1)
            })
            .await;
            inspect(&pops, &shard, &pulls).await;
        }
        if engine.unused_topics() == 0 {
            engine.await_unused_topics().await;
        } else {
            race(engine.await_unused_topics(), runtime::sleep(RECHECK)).await;
        }
    }
}

async fn inspect(pops: &Rc<Pops>, shard: &PopShard, pulls: &LongPolling) {
    let (count, mut slice) = (shard.engine.unused_topics(), TimeSlice::start());
    let room = pops.memory.plan.statistics / usize::from(pops.map.shards().get());
    let idle_min = if shard.count_unused_queues() > room {
        Duration::ZERO
    } else {
        LMQ_IDLE_MIN
    };
    let is_pulled = |slot| pulls.waits_for(key_of(shard, slot));
    for done in (0..count).step_by(CHUNK) {
        for (slot, topic) in shard
            .engine
            .release_unused_topics(CHUNK.min(count - done), idle_min, &is_pulled)
        {
            forget(pops, shard, key_of(shard, slot), topic);
        }
        slice.step().await;
    }
    shard.count_unused_queues();
}

fn key_of(shard: &PopShard, slot: QueueSlot) -> QueueKey {
    QueueKey {
        shard: shard.id,
        slot: slot.index(),
    }
}

fn forget(pops: &Rc<Pops>, shard: &PopShard, queue: QueueKey, topic: Arc<str>) {
    shard.pull_offsets.borrow_mut().forget_queue(queue.slot);
    pops.forget_queue(queue, topic);
}
