//! Restores the end offsets of an Apache master's queues whose messages have all expired. The log does not mention
//! them, and a queue that restarted at 0 would reuse offsets that its consumers have passed.
//!
//! After the initial catch-up, the slave requests the end offsets of every topic and of every empty LMQ with a
//! consumer offset, and then the end of the log. Once replication has reached that position, a queue that is empty here
//! was empty at the master too, and continues at the reported offset.

use crate::apache::Error;
use crate::apache::shards::Acknowledged;
use crate::master_lookup::Peer;
use crate::replica::Replica;
use migration::{Fetcher, Pages, Table};
use protocol::model::{QueueId, QueueOffset};
use shard::context::PerCore;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The end offset of a queue at the master.
#[derive(Clone, Debug)]
struct QueueEnd {
    topic: String,
    queue_id: QueueId,
    end: i64,
}

/// Advances queues that are empty locally to the master's end offsets.
pub(super) async fn restore_end_offsets(
    replica: &Rc<Replica>,
    master: &Peer,
    acknowledged: &Acknowledged,
    log_end: u64,
) -> Result<(), Error> {
    acknowledged.reached(log_end).await;
    let (mut pages, mut topics) = (Pages::new(master, Table::Topics, None), BTreeSet::new());
    while let Some(page) = pages.next().await? {
        topics.extend(page.topics().keys().cloned());
    }
    let offsets = master.fetch_tables(&[Table::Offsets]).await?;
    let map = replica.map;
    let lmqs_by_core = runtime::task::blocking(move || {
        let mut by_core: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for lmq in offsets.consumed_lmqs() {
            let core = map.core_of(map.home(lmq, QueueId::ZERO));
            by_core.entry(core).or_default().push(lmq.to_owned());
        }
        by_core
    });
    // Each LMQ costs a request, and there can be a million of them.
    for (other, mut lmqs) in lmqs_by_core.await {
        let empty = replica.call(other, move |replica| async move {
            lmqs.retain(|lmq| !has_messages(&replica, lmq));
            lmqs
        });
        topics.extend(empty.await.ok_or(Error::Stopping)?);
    }
    let queues = master.fetch_queues(topics).await?;
    let log_end = master.fetch_bounds().await?.max;
    acknowledged.reached(log_end).await;
    let mut by_core: BTreeMap<usize, Vec<QueueEnd>> = BTreeMap::new();
    for ((topic, queue_id), offsets) in queues {
        let Some(queue_id) = QueueId::new(queue_id) else {
            continue;
        };
        let (core, end) = (replica.map.core_of(replica.map.home(&topic, queue_id)), offsets.end);
        by_core.entry(core).or_default().push(QueueEnd { topic, queue_id, end });
    }
    for (other, ends) in by_core {
        let begun = replica.call(other, move |replica| async move { begin_queues(&replica, &ends) });
        begun.await.ok_or(Error::Stopping)??;
    }
    Ok(())
}

fn has_messages(replica: &Replica, lmq: &str) -> bool {
    replica
        .shard(replica.map.home(lmq, QueueId::ZERO))
        .is_some_and(|shard| {
            let queue = shard.engine.find_queue(lmq, QueueId::ZERO.get());
            queue
                .map(|queue| shard.engine.queue_bounds(queue))
                .is_some_and(|bounds| bounds.min < bounds.max)
        })
}

fn begin_queues(replica: &Replica, ends: &[QueueEnd]) -> Result<(), Error> {
    for QueueEnd { topic, queue_id, end } in ends {
        let home = replica.map.home(topic, *queue_id);
        let shard = replica.shard(home).ok_or(Error::WrongCore)?;
        let begun = shard.engine.begin_queue(topic, queue_id.get(), QueueOffset(*end));
        if begun?.is_some() {
            tracing::info!(
                topic,
                queue_id = queue_id.get(),
                end,
                "advanced an empty queue to the master's end offset"
            );
        }
    }
    Ok(())
}
