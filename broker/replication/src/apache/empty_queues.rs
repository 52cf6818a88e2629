//! Restores the end offsets of an Apache master's queues whose messages have all expired. The log does not mention
//! them, and a queue that restarted at 0 would reuse offsets that its consumers have passed.
//!
//! After the initial catch-up, the slave requests the end offset of every queue, and then the end of the log. Once
//! replication has reached that position, a queue that is empty here was empty at the master too, and continues at the
//! reported offset.

use crate::apache::commitlog::{Acknowledged, Bounds};
use crate::apache::pages::Pages;
use crate::apache::{Error, request};
use crate::master_lookup::Peer;
use crate::replica::Replica;
use protocol::body::lenient;
use protocol::body::topic::{TopicConfigAndMappingSerializeWrapper, TopicStatsTable};
use protocol::header::Header;
use protocol::header::topic::GetTopicStatsInfoRequest;
use protocol::header_writer::HeaderWriter;
use protocol::model::{QueueId, QueueOffset};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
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
    let ends = queue_ends(master).await?;
    let log_end = Bounds::of(master).await?.max;
    acknowledged.reached(log_end).await;
    let mut by_core: BTreeMap<usize, Vec<QueueEnd>> = BTreeMap::new();
    for end in ends {
        let home = replica.map.home(&end.topic, end.queue_id);
        by_core.entry(replica.map.core_of(home)).or_default().push(end);
    }
    for (other, ends) in by_core {
        let begun = replica.call(other, move |replica| async move { begin_queues(&replica, &ends) });
        begun.await.ok_or(Error::Stopping)??;
    }
    Ok(())
}

async fn queue_ends(master: &Peer) -> Result<Vec<QueueEnd>, Error> {
    let (mut pages, mut topics) = (Pages::new(master, None), BTreeSet::new());
    while let Some(page) = pages.next::<TopicConfigAndMappingSerializeWrapper>().await? {
        topics.extend(page.topic_config_table.into_keys());
    }
    let mut ends = Vec::new();
    for topic in topics {
        let Some(stats) = stats_of(master, &topic).await? else {
            continue;
        };
        for (queue, offsets) in stats.offset_table {
            if let Some(queue_id) = QueueId::from_wire(queue.queue_id)
                && offsets.max_offset > 0
            {
                ends.push(QueueEnd {
                    topic: topic.clone(),
                    queue_id,
                    end: offsets.max_offset,
                });
            }
        }
    }
    Ok(ends)
}

/// Fetches a topic's statistics from the master. Returns `None` if the topic has been deleted.
pub(super) async fn stats_of(master: &Peer, topic: &str) -> Result<Option<TopicStatsTable>, Error> {
    let header = GetTopicStatsInfoRequest {
        topic: topic.to_owned(),
    };
    let fill = |out: &mut HeaderWriter<'_>| header.encode(out);
    let code = RequestCode::GET_TOPIC_STATS_INFO;
    match request(master, code, fill).await {
        Ok(response) => lenient::from_slice(response.body())
            .map(Some)
            .map_err(|source| Error::InvalidTopicStats {
                topic: topic.to_owned(),
                source,
            }),
        Err(Error::Rejected {
            response_code: ResponseCode::TOPIC_NOT_EXIST,
            ..
        }) => Ok(None),
        Err(Error::Rejected { response_code, .. }) => Err(Error::TopicStatsRejected {
            master: master.address.clone(),
            topic: topic.to_owned(),
            response_code,
        }),
        Err(error) => Err(error),
    }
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
