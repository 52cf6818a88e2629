//! The proxy's view of a topic: its broker groups, and the queue of each message group. Pure logic.
//!
//! A message group is hashed over all write queues that the topic is configured with, whether or not they accept
//! messages now. Neither a failover nor a missing write permission therefore moves it. The name server drops a broker
//! group when its last broker disconnects, so such a group is carried over from the previous view as *absent*. For a
//! proxy without such a view, RingMQ's name servers report the absent groups of ordered topics.
//!
//! A group that an operator drains with `--move-ordered-keys` counts as having no write queues.

use protocol::body::route::{AbsentGroup, QueueData, TopicRouteData};
use protocol::message::sys_flag::perm;
use protocol::message::sys_flag::topic_flag;
use protocol::model::java_hash;
use protocol::queue_list::QueueList;
use runtime::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Whether a drain has moved the message groups off these queues.
pub(crate) fn are_keys_moved(queues: &QueueData) -> bool {
    queues.topic_sys_flag & topic_flag::KEYS_MOVED != 0 && queues.perm & perm::WRITE == 0
}

/// A broker group that hosts a topic.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) cluster: Arc<str>,
    pub(crate) queues: QueueData,
    /// Addresses by broker ID. For an absent group, these are the last known addresses, if any.
    pub(crate) addresses: BTreeMap<i64, String>,
    /// When the group was last known to host the topic.
    pub(crate) seen: Instant,
    /// When the group was first found to be neither registered nor reachable.
    pub(crate) absent_since: Option<Instant>,
}

impl Member {
    /// Returns the broker groups in a name server's response.
    pub(crate) fn all_of(data: &TopicRouteData) -> Vec<Member> {
        let member = |queues: &QueueData| {
            let mut brokers = data.broker_datas.iter();
            let broker = brokers.find(|broker| broker.broker_name == queues.broker_name);
            Member {
                cluster: broker.map_or("", |broker| &broker.cluster).into(),
                queues: QueueData {
                    write_queue_nums: if are_keys_moved(queues) {
                        0
                    } else {
                        queues.write_queue_nums
                    },
                    ..queues.clone()
                },
                addresses: broker.map(|broker| broker.broker_addrs.clone()).unwrap_or_default(),
                seen: Instant::now(),
                absent_since: None,
            }
        };
        data.queue_datas.iter().map(member).collect()
    }

    pub(crate) fn reported_absent(group: AbsentGroup) -> Member {
        Member {
            cluster: group.cluster.into(),
            queues: QueueData {
                broker_name: group.broker_name,
                write_queue_nums: group.write_queue_nums,
                ..QueueData::default()
            },
            addresses: BTreeMap::new(),
            seen: Instant::now(),
            absent_since: Some(Instant::now()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.queues.broker_name
    }

    pub(crate) fn master(&self) -> Option<&str> {
        let master = self.addresses.get(&0).filter(|_address| self.absent_since.is_none());
        master.map(String::as_str)
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.queues.perm & perm::READ != 0 && self.queues.read_queue_nums > 0
    }

    /// Whether the group is writable, or may become writable once it has a master. Slaves register as read-only.
    pub(crate) fn may_be_writable(&self) -> bool {
        (self.queues.perm & perm::WRITE != 0 || self.master().is_none()) && self.queues.write_queue_nums > 0
    }
}

/// The distinct names of clusters, sorted.
pub(crate) type Clusters = Arc<[Arc<str>]>;

#[derive(Debug)]
pub(crate) struct TopicRoute {
    /// Sorted by name.
    pub(crate) members: Vec<Member>,
    pub(crate) clusters: Clusters,
    /// The queue count of each broker group, sorted by broker name. Message groups are hashed across these queues.
    layout: Vec<(String, u32)>,
    /// The layout that an operator stored on the name server, such as `broker-a:8;broker-b:8`.
    pub(crate) order_conf: Option<String>,
}

impl TopicRoute {
    pub(crate) fn new(mut members: Vec<Member>, order_conf: Option<String>) -> TopicRoute {
        members.sort_by(|one, other| one.name().cmp(other.name()));
        let layout = order_conf.as_deref().and_then(parse_layout).unwrap_or_else(|| {
            let count = |member: &Member| u32::try_from(member.queues.write_queue_nums).unwrap_or(0);
            members
                .iter()
                .map(|member| (member.name().to_owned(), count(member)))
                .collect()
        });
        let clusters: BTreeSet<_> = members.iter().map(|member| Arc::clone(&member.cluster)).collect();
        TopicRoute {
            clusters: clusters.into_iter().filter(|name| !name.is_empty()).collect(),
            members,
            layout,
            order_conf,
        }
    }

    pub(crate) fn member(&self, broker_name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name() == broker_name)
    }

    /// Returns the broker groups that have a master, with its address.
    pub(crate) fn masters(&self) -> impl Iterator<Item = (&Member, &str)> {
        self.members
            .iter()
            .filter_map(|member| Some((member, member.master()?)))
    }

    /// Whether every broker group has a master.
    pub(crate) fn is_complete(&self) -> bool {
        self.members.iter().all(|member| member.master().is_some())
    }

    /// Returns the broker name and queue ID for a message group or lite topic, or `None` if there is no write queue.
    pub(crate) fn queue_of(&self, key: &str) -> Option<(&str, i32)> {
        let total = self
            .layout
            .iter()
            .fold(0_u32, |sum, (_name, count)| sum.saturating_add(*count));
        let mut place = bucket_of(i64::from(java_hash(key)), total);
        for (name, count) in &self.layout {
            match place.checked_sub(*count) {
                Some(rest) => place = rest,
                None => return Some((name, i32::try_from(place).ok()?)),
            }
        }
        None
    }
}

fn parse_layout(text: &str) -> Option<Vec<(String, u32)>> {
    let list = QueueList::parse(text);
    let entries = list.entries().map(|entry| {
        let (name, count) = entry?;
        Some((name.to_owned(), u32::try_from(count).ok()?))
    });
    let layout: BTreeMap<String, u32> = entries.collect::<Option<_>>()?;
    (!layout.is_empty()).then(|| layout.into_iter().collect())
}

/// Jump consistent hash. It matches RocketMQ's proxy, so a message group keeps its queue when one proxy replaces the
/// other.
fn bucket_of(key: i64, buckets: u32) -> u32 {
    let mut state = key.cast_unsigned();
    let (mut bucket, mut next) = (0, 0.0);
    while next < f64::from(buckets) {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is between 0 and `buckets`"
        )]
        {
            bucket = next as u32;
        }
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let drawn = u32::try_from(state >> 33).unwrap_or(0) + 1;
        next = f64::from(bucket + 1) / (f64::from(drawn) / f64::from(1_u32 << 31));
        next = next.floor();
    }
    bucket
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, perm: i32) -> Member {
        Member {
            cluster: "c".into(),
            queues: QueueData {
                broker_name: name.to_owned(),
                perm,
                read_queue_nums: 4,
                write_queue_nums: 4,
                topic_sys_flag: 0,
            },
            addresses: [(0, format!("{name}:1"))].into(),
            seen: Instant::now(),
            absent_since: None,
        }
    }

    fn placement(members: Vec<Member>, order_conf: Option<&str>) -> Vec<String> {
        let route = TopicRoute::new(members, order_conf.map(str::to_owned));
        (0..64)
            .map(|group| format!("{:?}", route.queue_of(&group.to_string())))
            .collect()
    }

    #[test]
    fn placement_depends_only_on_the_configured_queues() {
        let healthy = placement(vec![member("a", 6), member("b", 6)], None);
        assert_eq!(healthy.iter().collect::<BTreeSet<_>>().len(), 8);
        assert_eq!(placement(vec![member("b", 6), member("a", 4)], None), healthy);
        assert_eq!(placement(vec![member("b", 6)], Some("b:4;a:4;")), healthy);
        assert_eq!(placement(vec![member("a", 6), member("b", 6)], Some("a:many")), healthy);
        assert_eq!(TopicRoute::new(Vec::new(), None).queue_of("key"), None);
    }

    #[test]
    fn few_message_groups_move_when_queues_are_added() {
        let keys = 0..10_000_i64;
        assert!(keys.clone().all(|key| bucket_of(key, 1) == 0));
        let moved = keys.filter(|&key| bucket_of(key, 8) != bucket_of(key, 9)).count();
        assert!((800..1500).contains(&moved), "{moved} of 10,000");
    }
}
