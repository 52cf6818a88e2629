//! The settings of a cluster, as a broker has them and as a command wants them.
//!
//! Every command that changes them takes the same steps. It [reads](read) a [`State`] from each broker, compares those
//! with its [`Goal`]s to get a [`Plan`], has the plan [judged](dangers), and [writes](write) the steps.

mod dangers;
mod goal;
mod plan;
mod read;
mod rules;
mod write;

pub(crate) use dangers::Danger;
pub(crate) use goal::{Edit, Goal, Goals};
pub(crate) use plan::{Plan, Step, bare};
pub(crate) use read::{Scope, user_state};
pub(crate) use rules::{Rule, Rules};
pub(crate) use write::Writer;

use crate::targets::Broker;
use protocol::attributes::Attributes;
use protocol::body::access::UserInfo;
use protocol::body::assignment::SetMessageRequestModeRequestBody;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfig;
use protocol::message::sys_flag::perm;
use protocol::model::names::{PREDEFINED_GROUPS, SYSTEM_GROUP_PREFIX};
use protocol::quota::Quota;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The kinds of objects, in the order of their creation. A topic's users, groups and quotas exist before its first send,
/// and a broker accepts a request mode only for an existing topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    Setting,
    User,
    Group,
    Forbidden,
    Quota,
    Topic,
    RequestMode,
    OrderConf,
}

impl Kind {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Kind::Setting => "setting",
            Kind::User => "user",
            Kind::Group => "group",
            Kind::Forbidden => "forbidden",
            Kind::Quota => "quota",
            Kind::Topic => "topic",
            Kind::RequestMode => "request mode",
            Kind::OrderConf => "orderConf",
        }
    }

    pub(crate) fn key(self, name: impl Into<String>) -> Key {
        Key {
            kind: self,
            name: name.into(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Key {
    pub(crate) kind: Kind,
    pub(crate) name: String,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.noun(), self.name)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Object {
    /// A key of the broker's configuration.
    Setting {
        key: &'static str,
        value: String,
    },
    User(User),
    Group(Box<SubscriptionGroupConfig>),
    /// A topic that a group may not read.
    Forbidden {
        topic: String,
        group: String,
    },
    Quota(Quota),
    Topic(TopicConfig),
    RequestMode(SetMessageRequestModeRequestBody),
    /// The queues of an ordered topic, as the name servers list them.
    OrderConf {
        topic: String,
        value: String,
    },
}

/// A user with its ACL. Brokers return the password only to a super user.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct User {
    #[serde(flatten)]
    pub(crate) info: UserInfo,
    #[serde(rename = "acl")]
    pub(crate) rules: Rules,
}

impl User {
    pub(crate) fn is_super(&self) -> bool {
        self.info.user_type.as_deref() == Some("Super")
    }
}

impl Object {
    pub(crate) fn key(&self) -> Key {
        match self {
            Object::Setting { key, .. } => Kind::Setting.key(*key),
            Object::User(user) => Kind::User.key(user.info.username.as_deref().unwrap_or_default()),
            Object::Group(group) => Kind::Group.key(&group.group_name),
            Object::Forbidden { topic, group } => Kind::Forbidden.key(format!("{topic}@{group}")),
            Object::Quota(quota) => Kind::Quota.key(format!(
                "{}:{}:{}",
                quota.kind.name(),
                quota.name,
                quota.direction.name()
            )),
            Object::Topic(topic) => Kind::Topic.key(&topic.topic_name),
            Object::RequestMode(mode) => Kind::RequestMode.key(format!("{}@{}", mode.topic, mode.consumer_group)),
            Object::OrderConf { topic, .. } => Kind::OrderConf.key(topic),
        }
    }

    pub(crate) fn attributes(&self) -> Option<&Attributes> {
        match self {
            Object::Group(group) => Some(&group.attributes),
            Object::Topic(topic) => Some(&topic.attributes),
            _ => None,
        }
    }

    pub(crate) fn with_attributes(mut self, attributes: Attributes) -> Object {
        match &mut self {
            Object::Group(group) => group.attributes = attributes,
            Object::Topic(topic) => topic.attributes = attributes,
            _ => {}
        }
        self
    }

    /// The fields, by their names in requests.
    pub(crate) fn fields(&self) -> Map<String, Value> {
        match serde_json::json!(self) {
            Value::Object(fields) => fields,
            _ => unreachable!("every object is a struct"),
        }
    }

    /// The fields and attributes in which `other` differs, each with both values. An absent one is null.
    pub(crate) fn differences(&self, other: &Object) -> Vec<(String, Value, Value)> {
        let [mut one, mut other] = [self, other].map(|object| {
            let mut fields = object.fields();
            if let Some(Value::Object(attributes)) = fields.remove("attributes") {
                fields.extend(attributes);
            }
            fields
        });
        let names: BTreeSet<String> = one.keys().chain(other.keys()).cloned().collect();
        let pairs = names.into_iter().map(|name| {
            let [one, other] = [&mut one, &mut other].map(|fields| fields.remove(&name).unwrap_or_default());
            (name, one, other)
        });
        pairs.filter(|(_name, one, other)| one != other).collect()
    }
}

/// The objects of one broker, as far as a command has read them.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) objects: BTreeMap<Key, Object>,
    /// The topics whose queues only the commands for static topics may change.
    pub(crate) static_topics: BTreeSet<String>,
    /// The kinds that an Apache broker cannot have.
    pub(crate) unsupported: BTreeSet<Kind>,
}

/// The brokers that have responded, sorted by name.
pub(crate) type Cluster = [(Broker, State)];

impl State {
    pub(crate) fn insert(&mut self, object: Object) {
        self.objects.insert(object.key(), object);
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&Key, &Object)> {
        let from = self.objects.range(kind.key("")..);
        from.take_while(move |(key, _object)| key.kind == kind)
    }

    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        match self.objects.get(&Kind::User.key(name)) {
            Some(Object::User(user)) => Some(user),
            _ => None,
        }
    }

    /// Adds groups from one of Apache's tables, with the topics that they may not read.
    pub(crate) fn insert_groups(
        &mut self,
        groups: BTreeMap<String, SubscriptionGroupConfig>,
        forbidden: BTreeMap<String, BTreeMap<String, i32>>,
    ) {
        for (group_name, config) in groups {
            if !PREDEFINED_GROUPS.contains(&group_name.as_str()) {
                self.insert(Object::Group(Box::new(SubscriptionGroupConfig {
                    group_name,
                    ..config
                })));
            }
        }
        for (group, topics) in forbidden {
            for (topic, _bits) in topics.into_iter().filter(|(_topic, bits)| bits & perm::READ != 0) {
                let group = group.clone();
                self.insert(Object::Forbidden { topic, group });
            }
        }
    }

    /// Merges the states of several brokers. Where they disagree, the first one applies, and the key is returned.
    pub(crate) fn merged<'a>(states: impl IntoIterator<Item = &'a State>) -> (State, BTreeSet<Key>) {
        let (mut all, mut ambiguous) = (State::default(), BTreeSet::new());
        for state in states {
            for (key, object) in &state.objects {
                // Each master has its own state of a lane, and a copy arrives closed.
                let is_lane = matches!(object, Object::Group(group) if metadata::lanes::is_lane(group));
                if all.objects.entry(key.clone()).or_insert_with(|| object.clone()) != object && !is_lane {
                    ambiguous.insert(key.clone());
                }
            }
            all.static_topics.extend(state.static_topics.iter().cloned());
        }
        (all, ambiguous)
    }
}

/// The brokers that have an object.
pub(crate) fn hosts<'a>(cluster: &'a Cluster, key: &'a Key) -> impl Iterator<Item = (&'a Broker, &'a Object)> {
    cluster
        .iter()
        .filter_map(move |(broker, state)| Some((broker, state.objects.get(key)?)))
}

/// Whether the servers create this topic or group for their own use.
pub(crate) fn is_system(key: &Key) -> bool {
    // Apache's proxies exchange their clients through this topic.
    const PROXY_TOPIC: &str = "DefaultHeartBeatSyncerTopic";
    let name = key.name.as_str();
    match key.kind {
        Kind::Topic => !crate::replica_groups::is_user_topic(name) || name == PROXY_TOPIC,
        Kind::Group => {
            PREDEFINED_GROUPS.contains(&name)
                || name.starts_with(SYSTEM_GROUP_PREFIX)
                || name.strip_prefix("CID_") == Some(PROXY_TOPIC)
        }
        _ => false,
    }
}
