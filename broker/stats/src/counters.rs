//! What has gone in and out since the start, by topic and consumer group: the counters of `/metrics`. On core 0, which adds up what the cores
//! have counted.

use crate::histogram::Histogram;
use crate::{StatName, StatsDelta, TopicDelta};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Upper bounds of record sizes in bytes, as RocketMQ shows them.
pub const SIZE_BOUNDS: [u64; 6] = [1_024, 4_096, 524_288, 1_048_576, 2_097_152, 4_194_304];
/// Upper bounds in seconds of the time from a half message to its commit, as RocketMQ shows them.
pub const COMMIT_BOUNDS_S: [u64; 6] = [5, 60, 600, 3_600, 43_200, 86_400];
/// Topics, and groups of one topic, that are told apart; what comes beyond them is counted together.
const NAMES_MAX: usize = 100_000;

/// What has happened in one topic.
#[derive(Clone, Debug, Default)]
pub struct TopicCounters {
    /// Sizes of the records that came: how many, and their bytes.
    pub sizes: Histogram<6>,
    /// By consumer group.
    pub groups: BTreeMap<Arc<str>, GroupCounters>,
    /// Transactions.
    pub transactions: Transactions,
}

/// What a consumer group had of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupCounters {
    /// Messages given to it.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Messages that it gave up.
    pub dead_letters: u64,
}

/// How transactions have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    /// Committed, by the seconds that their producer took.
    pub committed: Histogram<6>,
    /// Rolled back.
    pub rolled_back: u64,
}

impl Transactions {
    /// Adds others.
    pub fn merge(&mut self, other: &Transactions) {
        self.committed.merge(&other.committed);
        self.rolled_back += other.rolled_back;
    }
}

/// Every topic.
#[derive(Debug, Default)]
pub struct Counters {
    topics: BTreeMap<Arc<str>, TopicCounters>,
}

impl Counters {
    /// Adds what came together on one core.
    pub fn add(&mut self, delta: &StatsDelta) {
        for (topic, more) in &delta.topics {
            self.topic(topic).add(more);
        }
        for ((name, key), amount) in &delta.others {
            if let (StatName::DLQ_PUT_NUMS, Some((topic, group))) = (name, key.rsplit_once('@')) {
                self.topic(topic).group(group).dead_letters += amount.sum;
            }
        }
    }

    /// Beyond the bound, the counters without a name.
    fn topic(&mut self, topic: &str) -> &mut TopicCounters {
        let is_room = self.topics.len() < NAMES_MAX || self.topics.contains_key(topic);
        entry(&mut self.topics, if is_room { topic } else { "" })
    }

    /// A topic is gone.
    pub fn forget_topic(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// A consumer group is gone.
    pub fn forget_group(&mut self, consumer_group: &str) {
        for topic in self.topics.values_mut() {
            topic.groups.remove(consumer_group);
        }
    }

    /// Some topics in order, from behind `last` on: a copy of all of them at once would hold up the core.
    #[must_use]
    pub fn behind(&self, last: Option<&Arc<str>>, count: usize) -> Vec<(Arc<str>, TopicCounters)> {
        let from = last.map_or(Bound::Unbounded, |last| Bound::Excluded(Arc::clone(last)));
        let range = self.topics.range((from, Bound::Unbounded)).take(count);
        range
            .map(|(topic, counters)| (Arc::clone(topic), counters.clone()))
            .collect()
    }
}

impl TopicCounters {
    fn add(&mut self, more: &TopicDelta) {
        self.sizes.merge(&more.sizes);
        self.transactions.merge(&more.transactions);
        for (name, got) in &more.groups {
            let group = self.group(name);
            group.messages += got.get_nums.sum;
            group.bytes += got.get_size.sum;
        }
    }

    fn group(&mut self, name: &str) -> &mut GroupCounters {
        let is_room = self.groups.len() < NAMES_MAX || self.groups.contains_key(name);
        entry(&mut self.groups, if is_room { name } else { "" })
    }
}

fn entry<'a, T: Default>(map: &'a mut BTreeMap<Arc<str>, T>, name: &str) -> &'a mut T {
    if !map.contains_key(name) {
        map.insert(name.into(), T::default());
    }
    map.get_mut(name).expect("it was put there if it was missing")
}

#[cfg(test)]
mod tests {
    use super::super::CoreStats;
    use super::*;

    #[test]
    fn what_cores_have_counted_is_added_up_by_topic_and_group() {
        let (core, mut counters) = (CoreStats::default(), Counters::default());
        for _round in 0..2 {
            core.put_accepted("t", 100);
            core.put_accepted("u", 5_000);
            core.got("t", "g", 2, 150);
            core.dead_lettered("t", "g");
            core.transaction_ended("t", Some(7));
            core.transaction_ended("t", None);
            counters.add(&core.take());
        }
        let all = counters.behind(None, 10);
        let names: Vec<&str> = all.iter().map(|(name, _topic)| &**name).collect();
        assert_eq!(names, ["t", "u"]);
        let topic = &all[0].1;
        assert_eq!((topic.sizes.count(), topic.sizes.sum()), (2, 200));
        let group = GroupCounters {
            messages: 4,
            bytes: 300,
            dead_letters: 2,
        };
        assert_eq!(topic.groups["g"], group);
        assert_eq!(
            (topic.transactions.committed.sum(), topic.transactions.rolled_back),
            (14, 2)
        );
        assert_eq!(counters.behind(Some(&all[0].0), 10).len(), 1);
        counters.forget_group("g");
        counters.forget_topic("u");
        let left = counters.behind(None, 10);
        assert!(left.len() == 1 && left[0].1.groups.is_empty());
    }
}
