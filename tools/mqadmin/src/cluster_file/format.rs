//! The fields of a cluster file, and their conversion to objects. Each object is checked by the broker's own rules.

use super::{ClusterFile, Mistake};
use crate::state::{Kind, Object, Rule, Step, User};
use auth::Account;
use metadata::subscription_groups::{GroupSettings, SubscriptionGroups};
use metadata::topics::{TopicSettings, Topics};
use protocol::attributes::{Attribute, Attributes, GROUP_ATTRIBUTES, TOPIC_ATTRIBUTES, is_temporary};
use protocol::body::access::{PolicyEntryInfo, PolicyInfo, UserInfo};
use protocol::body::group::{CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, SubscriptionGroupConfig};
use protocol::body::topic::TopicConfig;
use protocol::model::{check_new_group, check_new_topic};
use protocol::quota::{Direction, Quota, QuotaKind};
use remoting::config_table::{Key as ConfigKey, Status};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::{Location, Spanned};
use std::fmt;
use std::marker::PhantomData;

/// As for `updateTopic`.
const QUEUES_DEFAULT: i32 = 8;
/// These differ between brokers, or operators change them during maintenance.
const LOCAL_SETTINGS: [&str; 8] = [
    "advertisedListeners",
    "brokerIP1",
    "brokerIP2",
    "brokerPermission",
    // A learner at a second site has it off.
    "enableShutdownGracefully",
    "listenPort",
    "namesrvAddr",
    "preferredLeaderId",
];

/// Whether a cluster file may set this key of the brokers' configuration.
pub(crate) fn is_cluster_setting(key: &ConfigKey) -> bool {
    key.updatable && key.status == Status::Used && !key.is_secret() && !LOCAL_SETTINGS.contains(&key.name)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Document {
    topics: Given<Entries<Option<TopicFields>>>,
    groups: Given<Entries<Option<GroupFields>>>,
    users: Given<Entries<Option<UserFields>>>,
    quotas: Given<Option<Vec<Spanned<QuotaFields>>>>,
    broker_config: Entries<String>,
}

/// A field that may be omitted, but not blank: a template that leaves a value empty must not select the default.
struct Given<T>(Option<T>);

/// A mapping whose keys keep their lines. It is empty if nothing follows its heading.
struct Entries<T>(Vec<(Spanned<String>, T)>);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct TopicFields {
    queues: Given<i32>,
    read_queue_nums: Given<i32>,
    write_queue_nums: Given<i32>,
    perm: Given<i32>,
    order: bool,
    topic_sys_flag: i32,
    topic_filter_type: Given<FilterType>,
    attributes: Entries<String>,
    broker_names: Given<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum FilterType {
    SingleTag,
    MultiTag,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct GroupFields {
    consume_message_orderly: Given<bool>,
    retry_max_times: Given<i32>,
    retry_queue_nums: Given<i32>,
    group_retry_policy: Given<PolicyFields>,
    consume_broadcast_enable: Given<bool>,
    consume_from_min_enable: Given<bool>,
    consume_timeout_minute: Given<i32>,
    notify_consumer_ids_changed_enable: Given<bool>,
    broker_id: Given<i64>,
    which_broker_when_consume_slowly: Given<i64>,
    group_sys_flag: Given<i32>,
    attributes: Entries<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PolicyFields {
    #[serde(rename = "type")]
    kind: PolicyType,
    customized_retry_policy: Option<CustomizedFields>,
    exponential_retry_policy: Option<ExponentialFields>,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PolicyType {
    Customized,
    Exponential,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CustomizedFields {
    next: Vec<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ExponentialFields {
    initial: Given<i64>,
    max: Given<i64>,
    multiplier: Given<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct UserFields {
    password: Given<Spanned<String>>,
    user_type: Given<String>,
    user_status: Given<String>,
    acl: Option<Vec<Spanned<RuleFields>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RuleFields {
    resources: Vec<String>,
    actions: Vec<String>,
    #[serde(default)]
    decision: Given<String>,
    #[serde(default)]
    source_ips: Given<Vec<String>>,
    #[serde(default)]
    policy_type: Given<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct QuotaFields {
    user: Given<String>,
    topic: Given<String>,
    group: Given<String>,
    direction: Given<Direction>,
    messages_per_second: Given<u64>,
    bytes_per_second: Given<u64>,
}

impl Document {
    pub(super) fn add_to(self, file: &mut ClusterFile) -> Result<(), Mistake> {
        let sections = [
            (Kind::Topic, self.topics.0.is_some()),
            (Kind::Group, self.groups.0.is_some()),
            (Kind::User, self.users.0.is_some()),
            (Kind::Quota, self.quotas.0.is_some()),
        ];
        let present = sections.into_iter().filter(|(_kind, is_present)| *is_present);
        file.sections.extend(present.map(|(kind, _is_present)| kind));
        let broker = EmptyBroker::new();
        for (name, fields) in self.topics.0.unwrap_or_default().0 {
            let mut fields = fields.unwrap_or_default();
            let broker_names = match fields.broker_names.0.take() {
                Some(names) if names.is_empty() => {
                    let fix = "list replica groups, or remove it to select all";
                    return Err(Mistake::new(name.referenced, "brokerNames is empty", fix));
                }
                names => names.unwrap_or_default(),
            };
            file.add(
                name.referenced,
                broker.accept(&name, fields.convert(&name)?)?,
                broker_names,
            )?;
        }
        for (name, fields) in self.groups.0.unwrap_or_default().0 {
            let group = fields.unwrap_or_default().convert(&name)?;
            file.add(name.referenced, broker.accept(&name, group)?, Vec::new())?;
        }
        for (name, fields) in self.users.0.unwrap_or_default().0 {
            let mut fields = fields.unwrap_or_default();
            if let Some(password) = fields.password.0.take() {
                if auth::placeholder_name(&password.value).is_none() {
                    let cause = format!("the password of user {} is not a placeholder", name.value);
                    let fix = "write ${env:NAME} or ${file:PATH}, and keep the password there";
                    return Err(Mistake::new(password.referenced, cause, fix));
                }
                file.passwords.insert(name.value.clone(), password.value);
            }
            file.add(name.referenced, fields.convert(&name)?, Vec::new())?;
        }
        for quota in self.quotas.0.flatten().unwrap_or_default() {
            file.add(quota.referenced, quota.value.convert(quota.referenced)?, Vec::new())?;
        }
        for (name, value) in self.broker_config.0 {
            file.add(name.referenced, setting(&name, &value)?, Vec::new())?;
        }
        Ok(())
    }
}

/// The tables of a broker that has every optional feature.
struct EmptyBroker(Topics, SubscriptionGroups);

impl EmptyBroker {
    fn new() -> EmptyBroker {
        let topics = TopicSettings {
            mixed_messages: true,
            key_index: true,
            tiered: true,
            ..TopicSettings::default()
        };
        EmptyBroker(
            Topics::new(topics, 0),
            SubscriptionGroups::new(GroupSettings::default(), 0),
        )
    }

    fn accept(&self, name: &Spanned<String>, object: Object) -> Result<Object, Mistake> {
        let edits = Step::new(object.key(), None, Some(object.clone())).attribute_edits;
        let checked = match object.clone().with_attributes(edits) {
            Object::Topic(topic) => self.0.validate(topic).map(drop),
            Object::Group(group) => self.1.updated(*group).map(drop),
            _ => Ok(()),
        };
        checked.map_err(|error| Mistake::refused(name.referenced, &format_args!("{}: {error}", object.key())))?;
        Ok(object)
    }
}

impl TopicFields {
    fn convert(self, name: &Spanned<String>) -> Result<Object, Mistake> {
        let (read, write) = match (self.queues.0, self.read_queue_nums.0, self.write_queue_nums.0) {
            (queues, None, None) => (queues.unwrap_or(QUEUES_DEFAULT), queues.unwrap_or(QUEUES_DEFAULT)),
            (None, Some(read), Some(write)) => (read, write),
            _ => {
                let cause = format!("the queue counts of topic {} are ambiguous", name.value);
                let fix = "set either queues, or both readQueueNums and writeQueueNums";
                return Err(Mistake::new(name.referenced, cause, fix));
            }
        };
        let default = TopicConfig::default();
        Ok(Object::Topic(TopicConfig {
            topic_name: name.value.clone(),
            read_queue_nums: read,
            write_queue_nums: write,
            perm: self.perm.or(default.perm),
            order: self.order,
            topic_sys_flag: self.topic_sys_flag,
            topic_filter_type: match self.topic_filter_type.0 {
                Some(FilterType::MultiTag) => "MULTI_TAG".to_owned(),
                Some(FilterType::SingleTag) | None => default.topic_filter_type,
            },
            attributes: attributes(TOPIC_ATTRIBUTES, self.attributes)?,
        }))
    }
}

impl GroupFields {
    fn convert(self, name: &Spanned<String>) -> Result<Object, Mistake> {
        let default = SubscriptionGroupConfig::default();
        Ok(Object::Group(Box::new(SubscriptionGroupConfig {
            group_name: name.value.clone(),
            consume_message_orderly: self.consume_message_orderly.or(default.consume_message_orderly),
            retry_max_times: self.retry_max_times.or(default.retry_max_times),
            retry_queue_nums: self.retry_queue_nums.or(default.retry_queue_nums),
            group_retry_policy: self.group_retry_policy.0.map(PolicyFields::convert).unwrap_or_default(),
            consume_broadcast_enable: self.consume_broadcast_enable.or(default.consume_broadcast_enable),
            consume_from_min_enable: self.consume_from_min_enable.or(default.consume_from_min_enable),
            consume_timeout_minute: self.consume_timeout_minute.or(default.consume_timeout_minute),
            notify_consumer_ids_changed_enable: self
                .notify_consumer_ids_changed_enable
                .or(default.notify_consumer_ids_changed_enable),
            broker_id: self.broker_id.or(default.broker_id),
            which_broker_when_consume_slowly: self
                .which_broker_when_consume_slowly
                .or(default.which_broker_when_consume_slowly),
            group_sys_flag: self.group_sys_flag.or(default.group_sys_flag),
            attributes: attributes(GROUP_ATTRIBUTES, self.attributes)?,
            consume_enable: default.consume_enable,
            subscription_data_set: None,
        })))
    }
}

impl PolicyFields {
    fn convert(self) -> GroupRetryPolicy {
        let default = ExponentialRetryPolicy::default();
        let kind = match self.kind {
            PolicyType::Customized => "CUSTOMIZED",
            PolicyType::Exponential => "EXPONENTIAL",
        };
        GroupRetryPolicy {
            kind: kind.to_owned(),
            customized_retry_policy: self
                .customized_retry_policy
                .map(|delays| CustomizedRetryPolicy { next: delays.next }),
            exponential_retry_policy: self.exponential_retry_policy.map(|delays| ExponentialRetryPolicy {
                initial: delays.initial.or(default.initial),
                max: delays.max.or(default.max),
                multiplier: delays.multiplier.or(default.multiplier),
            }),
        }
    }
}

impl UserFields {
    fn convert(self, name: &Spanned<String>) -> Result<Object, Mistake> {
        let refused = |at, error| Mistake::refused(at, &format_args!("user {}: {error}", name.value));
        let has_status = self.user_status.0.is_some();
        let info = UserInfo {
            username: None,
            // The real one is read only if the user must be created.
            password: Some("unused".to_owned()),
            user_type: self.user_type.0,
            user_status: self.user_status.0,
        };
        let created = Account::create(&name.value, &info);
        let mut account = created.map_err(|error| refused(name.referenced, error))?;
        let mut policies = Vec::new();
        for rule in self.acl.unwrap_or_default() {
            let (at, policy) = (rule.referenced, rule.value.convert(rule.referenced)?);
            // Alone, so that an error has the rule's line.
            let checked = account.clone().set_requested_rules(std::slice::from_ref(&policy));
            checked.map_err(|error| refused(at, error))?;
            // A broker replaces the rules for a resource, so those of one type must arrive together.
            let is_default = |policy: &PolicyInfo| {
                let kind = policy.policy_type.as_deref().unwrap_or_default();
                kind.trim().eq_ignore_ascii_case("Default")
            };
            match policies
                .iter_mut()
                .find(|known| is_default(known) == is_default(&policy))
            {
                Some(PolicyInfo { entries, .. }) => entries.extend(policy.entries),
                None => policies.push(policy),
            }
        }
        if !policies.is_empty() {
            let set = account.set_requested_rules(&policies);
            set.map_err(|error| refused(name.referenced, error))?;
        }
        let mut info = account.info(false);
        info.user_status.take_if(|_status| !has_status);
        let rules = Rule::all_of(&account.policies);
        Ok(Object::User(User { info, rules }))
    }
}

impl RuleFields {
    fn convert(self, at: Location) -> Result<PolicyInfo, Mistake> {
        if self.resources.is_empty() || self.source_ips.0.as_ref().is_some_and(Vec::is_empty) {
            let cause = "a rule has an empty list of resources or sourceIps";
            return Err(Mistake::new(
                at,
                cause,
                "complete the list; without sourceIps, a rule matches any address",
            ));
        }
        let decision = self.decision.or("Allow".to_owned());
        let entry = |resource| PolicyEntryInfo {
            resource: Some(resource),
            actions: self.actions.clone(),
            source_ips: self.source_ips.0.clone(),
            decision: Some(decision.clone()),
        };
        Ok(PolicyInfo {
            entries: self.resources.into_iter().map(entry).collect(),
            policy_type: self.policy_type.0,
        })
    }
}

impl QuotaFields {
    fn convert(self, at: Location) -> Result<Object, Mistake> {
        let (kind, name, usual) = match (self.user.0, self.topic.0, self.group.0) {
            (Some(name), None, None) => (QuotaKind::User, name, Direction::Send),
            (None, Some(name), None) => (QuotaKind::Topic, name, Direction::Send),
            (None, None, Some(name)) => (QuotaKind::Group, name, Direction::Consume),
            _ => {
                return Err(Mistake::new(
                    at,
                    "a quota needs one subject",
                    "set user, topic or group",
                ));
            }
        };
        let checked = match kind {
            QuotaKind::User => Ok(()),
            QuotaKind::Topic => check_new_topic(&name),
            QuotaKind::Group => check_new_group(&name),
        };
        checked.map_err(|error| Mistake::refused(at, &error))?;
        let quota = Quota {
            kind,
            name,
            direction: self.direction.or(usual),
            messages_per_second: self.messages_per_second.0,
            bytes_per_second: self.bytes_per_second.0,
        };
        let unlimited = "it has no limit; fix: set messagesPerSecond or bytesPerSecond";
        match quota.problem().or(quota.is_unlimited().then_some(unlimited)) {
            Some(problem) => Err(Mistake::refused(at, &format_args!("invalid {quota}: {problem}"))),
            None => Ok(Object::Quota(quota)),
        }
    }
}

fn attributes(known: &[Attribute], entries: Entries<String>) -> Result<Attributes, Mistake> {
    let checked = entries.0.into_iter().map(|(key, value)| {
        if is_temporary(&key.value) {
            let fix = "remove it, and use `mqadmin group pause` or `mqadmin group exclude`";
            return Err(Mistake::new(
                key.referenced,
                format!("{} is only for incidents", key.value),
                fix,
            ));
        }
        let edit = Attributes::from([(format!("+{}", key.value), value.clone())]);
        let checked = metadata::attributes::edited(known, None, &edit);
        checked.map_err(|error| Mistake::refused(key.referenced, &error))?;
        Ok((key.value, value))
    });
    checked.collect()
}

fn setting(name: &Spanned<String>, value: &str) -> Result<Object, Mistake> {
    let (at, name) = (name.referenced, name.value.as_str());
    let Some(key) = config::table().find(name) else {
        let nearest = config::table()
            .nearest(name)
            .map(|nearest| format!("did you mean {nearest}?"));
        let fix = nearest.as_deref().unwrap_or("`mqadmin getBrokerConfig` lists the keys");
        return Err(Mistake::new(at, format!("brokers have no setting {name}"), fix));
    };
    if !is_cluster_setting(key) {
        let reason = match key.status {
            _ if LOCAL_SETTINGS.contains(&name) || key.is_secret() => "belongs to one broker",
            Status::Used => "cannot change while a broker runs",
            _ => "has no effect",
        };
        let fix = "remove it, or move it to the brokers' configuration files";
        return Err(Mistake::new(at, format!("{name} {reason}"), fix));
    }
    match key.check(value) {
        Ok(value) => Ok(Object::Setting { key: key.name, value }),
        Err(problem) => Err(Mistake::new(
            at,
            format!("{name}: {value:?} {problem}"),
            format!("use {}", key.kind),
        )),
    }
}

impl<T> Given<T> {
    fn or(self, default: T) -> T {
        self.0.unwrap_or(default)
    }
}

impl<T> Default for Given<T> {
    fn default() -> Self {
        Given(None)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Given<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|value| Given(Some(value)))
    }
}

impl<T> Default for Entries<T> {
    fn default() -> Self {
        Entries(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Entries<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Collector<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Collector<T> {
            type Value = Entries<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("names, each followed by a colon")
            }

            fn visit_none<E>(self) -> Result<Entries<T>, E> {
                Ok(Entries::default())
            }

            fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Entries<T>, D::Error> {
                deserializer.deserialize_map(self)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries<T>, A::Error> {
                let entries = std::iter::from_fn(|| map.next_entry().transpose());
                entries.collect::<Result<_, _>>().map(Entries)
            }
        }

        deserializer.deserialize_option(Collector(PhantomData))
    }
}
