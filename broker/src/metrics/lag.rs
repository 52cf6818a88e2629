//! How far consumer groups are behind. Each core looks at its own queues.

use crate::core::Core;
use crate::metrics::Slices;
use delivery::pop::PopShard;
use engine::QueueSlot;
use protocol::body::topic::TopicConfig;
use protocol::model::{QueueId, QueueOffset};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use stats::StoredAt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long one look may read when messages were stored; the next one knows those already, and goes on.
const READING_MAX: Duration = Duration::from_millis(250);

/// A group in a topic, as far as the queues of one core say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// Messages that it has not consumed.
    pub behind: i64,
    /// Of these, messages that it was given.
    pub in_hand: i64,
    /// When the oldest message was stored that it has not consumed, milliseconds since 1970.
    pub oldest_ms: Option<i64>,
    /// When the oldest was that it was not given.
    pub oldest_ready_ms: Option<i64>,
}

impl Lag {
    /// Adds the queues of another core.
    pub fn merge(&mut self, other: &Lag) {
        self.behind += other.behind;
        self.in_hand += other.in_hand;
        self.oldest_ms = earlier(self.oldest_ms, other.oldest_ms);
        self.oldest_ready_ms = earlier(self.oldest_ready_ms, other.oldest_ready_ms);
    }
}

fn earlier(one: Option<i64>, other: Option<i64>) -> Option<i64> {
    one.into_iter().chain(other).min()
}

/// One look at the queues of a core.
struct Look {
    slices: Slices,
    began: Instant,
    /// What the look before has read.
    known: HashMap<StoredAt, i64>,
    read: HashMap<StoredAt, i64>,
}

/// Every group that has an offset in a queue of these topics on this core.
pub(super) async fn of_core(core: Rc<Core>, topics: Arc<Vec<Arc<TopicConfig>>>) -> Vec<Lag> {
    let mut look = Look {
        slices: Slices::default(),
        began: Instant::now(),
        known: core.stats.store_times.take(),
        read: hash_map(),
    };
    let mut found = Vec::new();
    for shard in core.delivery.shards().map(|features| &*features.pop) {
        for topic in topics.iter().map(|topic| topic.topic_name.as_str()) {
            look.slices.did(1).await;
            let groups = groups_of(shard, topic);
            for group in groups {
                let queues = offsets_of(shard, topic, &group);
                found.push(look.at_group(shard, (topic, &group), &queues).await);
            }
        }
    }
    core.stats.store_times.replace(look.read);
    found
}

fn groups_of(shard: &PopShard, topic: &str) -> Vec<String> {
    let offsets = shard.consumer_offsets.borrow();
    offsets.groups_of(topic).map(str::to_owned).collect()
}

fn offsets_of(shard: &PopShard, topic: &str, group: &str) -> Vec<(QueueId, i64)> {
    shard.consumer_offsets.borrow().offsets_of(topic, group).collect()
}

impl Look {
    async fn at_group(&mut self, shard: &PopShard, (topic, group): (&str, &str), queues: &[(QueueId, i64)]) -> Lag {
        let mut lag = Lag {
            topic: topic.to_owned(),
            group: group.to_owned(),
            ..Lag::default()
        };
        for &(queue_id, consumer_offset) in queues {
            self.slices.did(1).await;
            let Some(slot) = shard.engine.find_queue(topic, queue_id.get()) else {
                continue;
            };
            let (min, max) = shard.engine.bounds(slot);
            let next = consumer_offset.clamp(min.0, max.0);
            let (given, in_hand) = given(shard, (topic, group), (queue_id, slot), next, max.0);
            lag.behind += max.0 - next;
            lag.in_hand += in_hand;
            if next < max.0 {
                lag.oldest_ms = earlier(lag.oldest_ms, self.store_time(shard, slot, next).await);
            }
            if given < max.0 {
                lag.oldest_ready_ms = earlier(lag.oldest_ready_ms, self.store_time(shard, slot, given).await);
            }
        }
        lag
    }

    /// When a message was stored; `None` as well if there was no time left to read it.
    async fn store_time(&mut self, shard: &PopShard, slot: QueueSlot, queue_offset: i64) -> Option<i64> {
        let place = (shard.id.get(), slot.index(), queue_offset);
        let known = self.read.get(&place).or_else(|| self.known.get(&place)).copied();
        let time = match known {
            Some(time) => time,
            None if self.began.elapsed() > READING_MAX => return None,
            None => {
                let read = shard.engine.store_time_of(slot, QueueOffset(queue_offset)).await;
                read.ok().flatten()?
            }
        };
        self.read.insert(place, time);
        Some(time)
    }
}

/// The first message that a group was not given, and how many it has in hand.
fn given(
    shard: &PopShard,
    (topic, group): (&str, &str),
    (queue_id, slot): (QueueId, QueueSlot),
    next: i64,
    max: i64,
) -> (i64, i64) {
    if let Some(queue) = shard.pop_ledger.borrow().queue(topic, group, queue_id) {
        let in_hand = i64::try_from(queue.in_hand()).unwrap_or(i64::MAX);
        return (queue.next().clamp(next, max), in_hand);
    }
    let pulled = shard.pull_offsets.borrow().get(group, slot.index()).clamp(next, max);
    (pulled, pulled - next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queues_of_two_cores_come_to_one_lag_with_the_older_message() {
        let lag = |behind, oldest_ms| Lag {
            behind,
            oldest_ms,
            ..Lag::default()
        };
        let mut sum = lag(3, None);
        sum.merge(&lag(4, Some(20)));
        sum.merge(&lag(0, Some(30)));
        assert_eq!(sum, lag(7, Some(20)));
    }
}
