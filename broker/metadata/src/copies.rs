//! A core's copy of the control tables: what a send or pull looks up, one hash look-up each.
//!
//! Core 0 owns the tables; every change reaches the other cores as a [`TableUpdate`], posted before the answer to the
//! request that made it.

use crate::static_topics::StaticTopic;
use auth::{Account, AclTable};
use config::settings::{PERM_READ, PERM_WRITE};
use filter::Filter;
use protocol::body::subscription::SubscriptionData;
use protocol::lite_topic;
use protocol::model::{QueueId, check_topic, names};
use runtime::collections::{HashMap, HashSet, hash_map, hash_set};
use std::sync::Arc;

/// A topic as sends and pulls need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: Arc<str>,
    /// Queues that take messages.
    pub write_queues: u32,
    /// Queues that can be read.
    pub read_queues: u32,
    /// [`PERM_READ`], [`PERM_WRITE`].
    pub perm: i32,
    /// Queues are bound to brokers by the order configuration.
    pub order: bool,
    /// Told to consumers.
    pub sys_flag: i32,
    /// Its `message.type` is PRIORITY: the queue says how urgent a message is.
    pub by_priority: bool,
    /// Its `cleanup.policy` is COMPACTION: the newest message of each key stays.
    pub keeps_newest: bool,
    /// Its `message.type` is LITE: it has lite topics.
    pub lite: Option<LiteParent>,
}

/// What the parent of lite topics says of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiteParent {
    /// Minutes after its last message at which one is deleted, if ever.
    pub expiration_minutes: Option<u32>,
}

impl Topic {
    /// A light message queue: one queue, which nobody has to make.
    fn light(name: &str) -> Topic {
        Topic {
            name: name.into(),
            write_queues: 1,
            read_queues: 1,
            perm: PERM_READ | PERM_WRITE,
            order: false,
            sys_flag: 0,
            by_priority: false,
            keeps_newest: false,
            lite: None,
        }
    }

    /// Whether clients may send to it.
    #[must_use]
    pub fn writable(&self) -> bool {
        self.perm & PERM_WRITE != 0
    }

    /// Whether clients may pull from it.
    #[must_use]
    pub fn readable(&self) -> bool {
        self.perm & PERM_READ != 0
    }
}

/// A subscription group as pulls need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionGroup {
    /// Its name.
    pub name: Arc<str>,
    /// Its consumers may consume.
    pub consume_enable: bool,
    /// Its consumers may each get everything.
    pub consume_broadcast_enable: bool,
    /// brokerId that its consumers are sent to.
    pub broker_id: i64,
    /// brokerId that they are sent to while they are slow.
    pub slow_broker_id: i64,
    /// Queues of its retry topic; 0 if failed messages are dropped.
    pub retry_queues: u32,
    /// Tries before a message goes to the dead letter queue.
    pub retry_max_times: i32,
    /// Of 100 pops of a topic with priorities so many begin with the most urgent.
    pub priority_factor: u32,
    /// Told to consumers.
    pub sys_flag: i32,
    /// How it consumes lite topics, if it does.
    pub lite: Option<Arc<LiteGroup>>,
}

/// How a group consumes lite topics: its attributes `lite.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiteGroup {
    /// Their parent.
    pub parent: Arc<str>,
    /// One belongs to the client that has subscribed to it last.
    pub exclusive: bool,
    /// That one gets it from its first message on.
    pub from_first_when_taken_over: bool,
    /// Whoever comes after one that has unsubscribed does.
    pub from_first_when_left: bool,
    /// It gets all of them, whatever its clients subscribe to.
    pub all: bool,
}

/// What the consumers of one group have subscribed to.
#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    /// Each of them gets everything.
    pub broadcasting: bool,
    /// By topic.
    pub topics: HashMap<Arc<str>, Arc<Subscription>>,
}

/// What a group wants of a topic.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// Milliseconds since 1970 at which the client made it: a later one replaces an earlier one.
    pub version: i64,
    /// Which messages; or why that cannot be said.
    pub filter: Result<Arc<Filter>, filter::Error>,
}

impl Subscription {
    /// As a heartbeat brings it.
    #[must_use]
    pub fn of(data: &SubscriptionData) -> Subscription {
        Subscription {
            version: data.sub_version,
            filter: Filter::of(data).map(Arc::new),
        }
    }
}

/// A change of the control tables.
#[derive(Clone, Debug)]
pub enum TableUpdate {
    /// A topic was made or changed.
    Topic(Arc<Topic>),
    /// A topic was deleted.
    TopicGone(Arc<str>),
    /// A topic had so many readable queues before it shrank.
    FormerQueues(Arc<str>, u32),
    /// The queues of a static topic are these.
    StaticTopic(Arc<StaticTopic>),
    /// A subscription group was made or changed.
    Group(Arc<SubscriptionGroup>),
    /// A subscription group was deleted.
    GroupGone(Arc<str>),
    /// The consumers of a group have subscribed to this.
    Subscriptions(Arc<str>, Arc<Subscriptions>),
    /// No consumer of a group is left.
    SubscriptionsGone(Arc<str>),
    /// A user was made or changed.
    Account(Arc<Account>),
    /// A user was deleted.
    AccountGone(Arc<str>),
    /// These are all users.
    Rights(Arc<AclTable>),
    /// How many bytes a group may read of old messages; `None` if there is no limit of its own.
    ColdReadLimit(Arc<str>, Option<u64>),
    /// A group may (not) read a topic.
    Forbidden {
        /// The group.
        group: Arc<str>,
        /// The topic.
        topic: Arc<str>,
        /// Whether it may not.
        forbidden: bool,
    },
}

/// A core's copy of the control tables.
#[derive(Debug)]
pub struct TableCopies {
    topics: HashMap<Arc<str>, Arc<Topic>>,
    former_queues: HashMap<Arc<str>, u32>,
    static_topics: HashMap<Arc<str>, Arc<StaticTopic>>,
    groups: HashMap<Arc<str>, Arc<SubscriptionGroup>>,
    subscriptions: HashMap<Arc<str>, Arc<Subscriptions>>,
    forbidden: HashSet<(Arc<str>, Arc<str>)>,
    cold_read_limits: HashMap<Arc<str>, u64>,
    /// Who may do what.
    pub rights: AclTable,
    /// enableLmq: light message queues are there as soon as somebody names them.
    pub light_queues: bool,
}

impl Default for TableCopies {
    fn default() -> Self {
        TableCopies {
            topics: hash_map(),
            former_queues: hash_map(),
            static_topics: hash_map(),
            groups: hash_map(),
            subscriptions: hash_map(),
            forbidden: hash_set(),
            cold_read_limits: hash_map(),
            rights: AclTable::default(),
            light_queues: false,
        }
    }
}

impl TableCopies {
    /// Takes over a change. Topics and groups are copied: each request holds one for a moment, and a count of holders that
    /// several cores change would go to and fro between their caches.
    pub fn apply(&mut self, update: TableUpdate) {
        match update {
            TableUpdate::Topic(topic) => {
                let before = self.topics.insert(Arc::clone(&topic.name), Arc::new((*topic).clone()));
                if let Some(before) = before.filter(|before| before.read_queues > topic.read_queues) {
                    self.apply(TableUpdate::FormerQueues(Arc::clone(&topic.name), before.read_queues));
                }
            }
            TableUpdate::FormerQueues(topic, count) => {
                let former = self.former_queues.entry(topic).or_default();
                *former = count.max(*former);
            }
            TableUpdate::TopicGone(topic) => {
                self.topics.remove(&topic);
                self.former_queues.remove(&topic);
                self.static_topics.remove(&topic);
            }
            TableUpdate::StaticTopic(topic) => {
                let name = Arc::from(topic.mapping.topic.as_str());
                self.static_topics.insert(name, Arc::new((*topic).clone()));
            }
            TableUpdate::Group(group) => drop(self.groups.insert(Arc::clone(&group.name), Arc::new((*group).clone()))),
            TableUpdate::GroupGone(group) => {
                self.groups.remove(&group);
                self.cold_read_limits.remove(&group);
                self.forbidden.retain(|(known, _topic)| *known != group);
            }
            TableUpdate::Subscriptions(group, all) => drop(self.subscriptions.insert(group, all)),
            TableUpdate::SubscriptionsGone(group) => drop(self.subscriptions.remove(&group)),
            TableUpdate::Account(account) => {
                if let Err(error) = self.rights.set(&account) {
                    tracing::error!(user = account.username, %error, "the rules of a user cannot be read: it may do nothing");
                }
            }
            TableUpdate::AccountGone(username) => self.rights.remove(&username),
            TableUpdate::Rights(rights) => self.rights = (*rights).clone(),
            TableUpdate::ColdReadLimit(group, Some(bytes)) => drop(self.cold_read_limits.insert(group, bytes)),
            TableUpdate::ColdReadLimit(group, None) => drop(self.cold_read_limits.remove(&group)),
            TableUpdate::Forbidden {
                group,
                topic,
                forbidden,
            } => {
                let pair = (group, topic);
                if forbidden {
                    self.forbidden.insert(pair);
                } else {
                    self.forbidden.remove(&pair);
                }
            }
        }
    }

    /// A topic.
    #[must_use]
    pub fn topic(&self, topic: &str) -> Option<Arc<Topic>> {
        let known = self.topics.get(topic);
        let has_parent = || {
            let parent = lite_topic::of_light_queue(topic).and_then(|(parent, _lite_topic)| self.topics.get(parent));
            parent.is_some_and(|parent| parent.lite.is_some())
        };
        let is_light = || {
            topic.starts_with(names::LMQ_PREFIX) && (self.light_queues || has_parent()) && check_topic(topic).is_ok()
        };
        known
            .cloned()
            .or_else(|| is_light().then(|| Arc::new(Topic::light(topic))))
    }

    /// The most readable queues that a topic has had before it shrank; 0 if it has not.
    #[must_use]
    pub fn former_queues(&self, topic: &str) -> u32 {
        self.former_queues.get(topic).copied().unwrap_or(0)
    }

    /// Whether any topic is static: nothing else is to be looked at if not.
    #[must_use]
    pub fn has_static_topics(&self) -> bool {
        !self.static_topics.is_empty()
    }

    /// The queues of a topic, if it is a static one.
    #[must_use]
    pub fn static_topic(&self, topic: &str) -> Option<Arc<StaticTopic>> {
        self.static_topics.get(topic).cloned()
    }

    /// Where a queue of this broker ends, if it was part of a static topic's queue and that was moved to another one.
    #[must_use]
    pub fn end_of_moved(&self, topic: &str, queue_id: QueueId) -> Option<i64> {
        if self.static_topics.is_empty() {
            return None;
        }
        self.static_topics.get(topic)?.own(queue_id.get())?.end
    }

    /// Every static topic.
    pub fn static_topics(&self) -> impl Iterator<Item = &Arc<StaticTopic>> {
        self.static_topics.values()
    }

    /// How many bytes a group may read of old messages, if it has a limit of its own.
    #[must_use]
    pub fn cold_read_limit(&self, group: &str) -> Option<u64> {
        self.cold_read_limits.get(group).copied()
    }

    /// A subscription group.
    #[must_use]
    pub fn group(&self, group: &str) -> Option<Arc<SubscriptionGroup>> {
        self.groups.get(group).cloned()
    }

    /// What the consumers of a group have subscribed to; `None` if none is connected.
    #[must_use]
    pub fn subscriptions(&self, group: &str) -> Option<&Arc<Subscriptions>> {
        self.subscriptions.get(group)
    }

    /// Whether a group may not read a topic.
    #[must_use]
    pub fn forbidden(&self, group: &str, topic: &str) -> bool {
        !self.forbidden.is_empty() && self.forbidden.contains(&(Arc::from(group), Arc::from(topic)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_replace_and_remove() {
        let mut tables = TableCopies::default();
        let topic = |perm| {
            Arc::new(Topic {
                perm,
                ..Topic::light("T")
            })
        };
        tables.apply(TableUpdate::Topic(topic(6)));
        tables.apply(TableUpdate::Topic(topic(4)));
        let found = tables.topic("T").unwrap();
        assert!(found.readable() && !found.writable());
        let shared = topic(6);
        tables.apply(TableUpdate::Topic(Arc::clone(&shared)));
        assert!(
            !Arc::ptr_eq(&shared, &tables.topic("T").unwrap()),
            "each core has its own"
        );
        tables.apply(TableUpdate::TopicGone("T".into()));
        assert!(tables.topic("T").is_none());
    }
}
