//! Consumer groups, on core 0: their members, their subscriptions, and the notifications that a change requires.
//!
//! A member joins with a heartbeat, and leaves by unregistering, disconnecting or timing out. Each event returns
//! [`Changes`]: the connections to notify (code 40) and the table updates. Existing members keep their order. Client
//! IDs are returned sorted and without duplicates.
//!
//! Version 2 heartbeats omit the subscriptions while the client's fingerprint is unchanged. The response requests them
//! when the fingerprint is new to the group, and also when the group is new to this broker. Apache's broker does not do
//! the latter, so such a group has no subscriptions after it restarts.
//!
//! Unlike in Apache's broker, the remaining members are notified immediately when a member expires. A second connection
//! of the same client is not a new member, and closing one of its two connections does not remove it.

use crate::backlog::{Expressions, expression, expressions};
use crate::clients::membership::{Member, Membership, member_bytes};
use crate::clients::{Channel, ChannelName, Client, ClosedChannels, subscription_bytes};
use crate::copies::{Agreement, Subscription, Subscriptions, TableUpdate};
use crate::error::Error;
use crate::name_index::NameIndex;
use crate::split_map::SplitMap;
use crate::table_memory::{TableMemory, bytes, sum_up_to};
use protocol::body::group::ConsumerConnection;
use protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use protocol::body::subscription::SubscriptionData;
use runtime::Instant;
use runtime::collections::hash_map;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// All consumer groups that have a member. `C` identifies a connection.
#[derive(Debug)]
pub struct ConsumerGroups<C = Channel> {
    groups: SplitMap<Arc<str>, Group>,
    members: Membership<C>,
    /// The groups that subscribe to each topic.
    subscribers: NameIndex<Arc<str>>,
    closed: ClosedChannels<C>,
    /// The sum of [`Group::bytes`].
    group_bytes: usize,
}

#[derive(Debug, Default)]
struct Group {
    name: Arc<str>,
    consume_type: ConsumeType,
    message_model: MessageModel,
    consume_from_where: ConsumeFromWhere,
    /// The subscriptions, by topic.
    subscriptions: BTreeMap<String, (Arc<SubscriptionData>, Agreement)>,
    /// Whether a heartbeat with subscriptions has been received.
    has_subscribed: bool,
    /// The fingerprint of the latest heartbeat.
    fingerprint: i32,
    /// Whether members are notified of membership changes.
    notify: bool,
    /// Its memory, with its subscriptions.
    bytes: usize,
}

/// The part of a heartbeat that concerns one consumer group.
#[derive(Debug)]
pub struct GroupHeartbeat<'a, C = Channel> {
    pub client: &'a Client<C>,
    /// The group's settings and subscriptions, as the client reports them.
    pub data: ConsumerData,
    /// The heartbeat's fingerprint; 0 in version 1.
    pub fingerprint: i32,
    /// Whether the heartbeat omits the subscriptions.
    pub without_sub: bool,
    /// Whether notifyConsumerIdsChangedEnable is set for both the broker and the group.
    pub notify: bool,
}

/// The outcome of a heartbeat.
#[derive(Debug)]
pub struct Registered<C = Channel> {
    /// `IS_SUB_CHANGE` in the response: the client must send its subscriptions with the next heartbeat.
    pub subscription_changed: bool,
    /// Whether a client joined or the set of subscribed topics changed. The caller logs this.
    pub changed: bool,
    pub changes: Changes<C>,
}

/// The effects of a change of members or subscriptions.
#[derive(Debug)]
pub struct Changes<C = Channel> {
    /// The notifications to send (code 40).
    pub notices: Vec<Notice<C>>,
    /// The updates for each core's copy of the tables.
    pub updates: Vec<TableUpdate>,
}

/// The connections to notify that a group's members have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice<C = Channel> {
    pub consumer_group: Arc<str>,
    pub channels: Vec<C>,
}

impl<C> Default for Changes<C> {
    fn default() -> Self {
        Changes {
            notices: Vec::new(),
            updates: Vec::new(),
        }
    }
}

impl<C: ChannelName> Default for ConsumerGroups<C> {
    fn default() -> Self {
        ConsumerGroups {
            groups: SplitMap::default(),
            members: Membership::default(),
            subscribers: NameIndex::default(),
            closed: ClosedChannels::default(),
            group_bytes: 0,
        }
    }
}

impl<C: ChannelName> ConsumerGroups<C> {
    /// The memory of the table.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.group_bytes + self.members.bytes()
    }

    /// Whether a connection is a member of a group.
    #[must_use]
    pub fn is_member(&self, consumer_group: &str, channel: C) -> bool {
        self.members.get(consumer_group, channel).is_some()
    }

    /// Checks that there is memory for what a heartbeat adds. One that repeats the previous heartbeat always fits.
    ///
    /// # Errors
    /// The share is too full for a connection that has registered this much.
    pub fn check_memory(&self, beat: &GroupHeartbeat<'_, C>, memory: &TableMemory) -> Result<(), Error> {
        let (name, channel) = (&*beat.data.group_name, beat.client.channel);
        let (group, member) = (self.groups.get(name), self.members.get(name, channel));
        let (mut declared, mut growth) = (0, 0);
        for data in beat.data.subscription_data_set.iter().filter(|_data| !beat.without_sub) {
            let (bytes, old) = (subscription_bytes(data), self.subscription(name, &data.topic));
            declared += bytes;
            growth += match old {
                Some(old) if old.sub_version >= data.sub_version => 0,
                old => bytes.saturating_sub(old.map_or(0, |old| subscription_bytes(old))),
            };
        }
        // A member that differs from its group keeps its own expressions.
        let known = member
            .map_or(0, |member| member.declared_bytes)
            .max(group.map_or(0, |group| group.bytes));
        let added = growth.max(declared.saturating_sub(known))
            + member_bytes(beat.client).saturating_sub(member.map_or(0, |member| member_bytes(&member.client)))
            + group.map_or(bytes::ONLINE_GROUP, |_group| 0);
        let with_group = |member: &Member<C>| member.bytes() + member.declared_bytes + bytes::ONLINE_GROUP;
        let held = |max| sum_up_to(max, self.members.of_channel(channel).map(with_group));
        memory.check_clients("consumers or subscriptions", added, held)
    }

    /// Registers a client as a member and updates the group's subscriptions. The caller must check that the group may
    /// be used. A heartbeat whose connection has already closed is ignored.
    pub fn on_heartbeat(&mut self, beat: GroupHeartbeat<'_, C>, now: Instant) -> Registered<C> {
        let GroupHeartbeat {
            client,
            data,
            fingerprint,
            without_sub,
            notify,
        } = beat;
        if self.closed.contains(client.channel) {
            return Registered {
                subscription_changed: false,
                changed: false,
                changes: Changes::default(),
            };
        }
        let is_new = !self.is_online(&data.group_name);
        let name: Arc<str> = Arc::from(data.group_name.as_str());
        let group = self
            .groups
            .get_or_insert_with(&name, || (Arc::clone(&name), Group::new(Arc::clone(&name))));
        let subscription_changed =
            fingerprint == 0 || (without_sub && !group.has_subscribed) || (!is_new && group.fingerprint != fingerprint);
        let bytes_before = if is_new { 0 } else { group.bytes };
        let was_broadcasting = group.is_broadcasting();
        group.fingerprint = fingerprint;
        group.notify = notify;
        group.consume_type = data.consume_type;
        group.message_model = data.message_model;
        group.consume_from_where = data.consume_from_where;
        let joined = self.members.with_id_in(&name, &client.client_id).next().is_none();
        self.members.upsert(&group.name, client, now);
        let subscribed = if without_sub {
            Subscribed::default()
        } else {
            let own = expressions(&data.subscription_data_set);
            let declared = data.subscription_data_set.iter().map(subscription_bytes).sum();
            self.members.subscribe(&name, client.channel, own, declared);
            group.subscribe(data.subscription_data_set, &mut self.subscribers)
        };
        self.group_bytes = self.group_bytes + group.bytes - bytes_before;
        let mut changes = Changes::default();
        if is_new || subscribed.any || was_broadcasting != group.is_broadcasting() {
            changes.updates.push(group.update());
        }
        let changed = joined || subscribed.topics;
        if changed {
            changes.notices.extend(group.notice(&self.members));
        }
        Registered {
            subscription_changed,
            changed,
            changes,
        }
    }

    /// Removes a client from a group.
    pub fn unregister(&mut self, consumer_group: &str, channel: C) -> Changes<C> {
        let left = self.members.leave(consumer_group, channel);
        self.after_leaving(left.as_slice())
    }

    /// Removes a closed connection from all its groups.
    pub fn on_close(&mut self, channel: C) -> Changes<C> {
        self.closed.insert(channel);
        let left = self.members.leave_all(channel);
        self.after_leaving(&left)
    }

    /// Removes and returns a batch of members whose last heartbeat is older than `limit`. Call it until it returns
    /// none.
    pub fn expire(&mut self, now: Instant, limit: Duration) -> (Changes<C>, Vec<Client<C>>) {
        let left = self.members.expire(now, limit);
        let changes = self.after_leaving(&left);
        (changes, left.into_iter().map(|member| member.client).collect())
    }

    /// Removes the groups that are now empty, and notifies the others that have lost a client.
    fn after_leaving(&mut self, left: &[Member<C>]) -> Changes<C> {
        let is_gone = |member: &&Member<C>| {
            self.members
                .with_id_in(&member.group, &member.client.client_id)
                .next()
                .is_none()
        };
        let changed: BTreeSet<&Arc<str>> = left.iter().filter(is_gone).map(|member| &member.group).collect();
        let mut changes = Changes::default();
        for name in changed {
            if self.members.of_group(name).next().is_some() {
                changes
                    .notices
                    .extend(self.groups.get(name).and_then(|group| group.notice(&self.members)));
            } else if let Some(group) = self.groups.remove(name) {
                self.group_bytes -= group.bytes;
                for topic in group.subscriptions.keys() {
                    self.subscribers.remove(topic, Arc::clone(name));
                }
                changes.updates.push(TableUpdate::SubscriptionsRemoved(group.name));
            }
        }
        changes
    }

    /// Returns a group's client IDs, sorted and deduplicated, or `None` if it has no members. Clients allocate queues
    /// by their index in this list, so a duplicate would leave some queues unconsumed.
    #[must_use]
    pub fn client_ids(&self, consumer_group: &str) -> Option<Vec<String>> {
        let ids: BTreeSet<&str> = self.clients(consumer_group).map(|client| &*client.client_id).collect();
        (!ids.is_empty()).then(|| ids.into_iter().map(str::to_owned).collect())
    }

    /// The members of a group, one for each connection.
    pub fn clients(&self, consumer_group: &str) -> impl Iterator<Item = &Client<C>> {
        self.members.of_group(consumer_group).map(|member| &member.client)
    }

    /// The client ID of each member, the time at which it joined, and its own subscriptions.
    #[must_use]
    pub fn member_subscriptions(&self, consumer_group: &str) -> Vec<(Arc<str>, Instant, Option<Arc<Expressions>>)> {
        let describe = |one: &Member<C>| (Arc::clone(&one.client.client_id), one.joined, one.subscriptions.clone());
        self.members.of_group(consumer_group).map(describe).collect()
    }

    /// The addresses of the members that share a client ID, by that ID. The former connection of a client that has
    /// reconnected does not count, because it has had no heartbeat since.
    #[must_use]
    pub fn shared_ids(&self, consumer_group: &str) -> BTreeMap<String, Vec<String>> {
        let mut by_id: BTreeMap<&str, Vec<&Member<C>>> = BTreeMap::new();
        for member in self.members.of_group(consumer_group) {
            by_id.entry(&member.client.client_id).or_default().push(member);
        }
        let shared = by_id.into_iter().filter_map(|(client_id, members)| {
            let (newest, earlier) = members.split_last()?;
            let live = earlier
                .iter()
                .filter(|one| one.last_seen > newest.joined)
                .chain([newest]);
            let addresses = live.map(|one| one.client.address.to_string());
            (addresses.clone().count() > 1).then(|| (client_id.to_owned(), addresses.collect()))
        });
        shared.collect()
    }

    /// Finds a member by client ID. If it has several connections, returns the one with the latest heartbeat.
    #[must_use]
    pub fn client(&self, consumer_group: &str, client_id: &str) -> Option<&Client<C>> {
        let group = self.groups.get(consumer_group)?;
        let newest = self
            .members
            .with_id_in(&group.name, client_id)
            .max_by_key(|member| member.last_seen);
        newest.map(|member| &member.client)
    }

    /// Whether a group has a member.
    #[must_use]
    pub fn is_online(&self, consumer_group: &str) -> bool {
        self.groups.get(consumer_group).is_some()
    }

    /// Returns a group's subscription to a topic.
    #[must_use]
    pub fn subscription(&self, consumer_group: &str, topic: &str) -> Option<&Arc<SubscriptionData>> {
        Some(&self.groups.get(consumer_group)?.subscriptions.get(topic)?.0)
    }

    /// Returns all subscriptions of a group.
    pub fn subscriptions(&self, consumer_group: &str) -> impl Iterator<Item = &Arc<SubscriptionData>> {
        self.groups
            .get(consumer_group)
            .into_iter()
            .flat_map(|group| group.subscriptions.values().map(|(data, _agreement)| data))
    }

    /// Returns a group's message model, or `None` if it has no members.
    #[must_use]
    pub fn message_model(&self, consumer_group: &str) -> Option<MessageModel> {
        self.groups.get(consumer_group).map(|group| group.message_model)
    }

    /// Returns how a group consumes, or `None` if it has no members.
    #[must_use]
    pub fn kind(&self, consumer_group: &str) -> Option<ConsumeType> {
        self.groups.get(consumer_group).map(|group| group.consume_type)
    }

    /// The groups that subscribe to a topic.
    pub fn subscribers(&self, topic: &str) -> impl Iterator<Item = &Arc<str>> {
        self.subscribers.get(topic)
    }

    /// The names of all groups with members.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups.iter().map(|(name, _group)| name)
    }

    /// How many groups have members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether no group has members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Describes a group for GET_CONSUMER_CONNECTION_LIST (code 203). Returns `None` if it has no members.
    #[must_use]
    pub fn connection(&self, consumer_group: &str) -> Option<ConsumerConnection> {
        let group = self.groups.get(consumer_group)?;
        let subscriptions = group.subscriptions.iter();
        Some(ConsumerConnection {
            connection_set: self.clients(consumer_group).map(Client::to_connection).collect(),
            consume_from_where: group.consume_from_where,
            consume_type: group.consume_type,
            message_model: group.message_model,
            subscription_table: subscriptions
                .map(|(topic, (data, _agreement))| (topic.clone(), SubscriptionData::clone(data)))
                .collect(),
        })
    }
}

/// How a heartbeat changed a group's subscriptions.
#[derive(Clone, Copy, Debug, Default)]
struct Subscribed {
    /// Any subscription changed.
    any: bool,
    /// A topic was added or removed.
    topics: bool,
}

impl Group {
    fn new(name: Arc<str>) -> Self {
        Group {
            bytes: bytes::ONLINE_GROUP + 2 * name.len(),
            name,
            ..Group::default()
        }
    }

    fn is_broadcasting(&self) -> bool {
        self.message_model == MessageModel::Broadcasting
    }

    /// Replaces the group's subscriptions. For each topic, the subscription with the newer version wins.
    fn subscribe(&mut self, all: Vec<SubscriptionData>, subscribers: &mut NameIndex<Arc<str>>) -> Subscribed {
        self.has_subscribed = true;
        let mut subscribed = Subscribed::default();
        let topics: BTreeSet<String> = all.iter().map(|data| data.topic.clone()).collect();
        for data in all {
            let mut agreement = Agreement {
                same_from: data.sub_version,
                other_up_to: None,
            };
            match self.subscriptions.get_mut(&data.topic) {
                Some((old, known)) => {
                    let (is_newer, before) = (data.sub_version > old.sub_version, *known);
                    match data.sub_string == old.sub_string || expression(&data) == expression(old) {
                        true => known.same_from = known.same_from.min(data.sub_version),
                        false if is_newer => {
                            (known.same_from, known.other_up_to) = (data.sub_version, Some(old.sub_version))
                        }
                        false => known.other_up_to = known.other_up_to.max(Some(data.sub_version)),
                    }
                    subscribed.any |= *known != before;
                    if !is_newer {
                        continue;
                    }
                    agreement = *known;
                    self.bytes -= subscription_bytes(old);
                }
                None => {
                    subscribers.add(&data.topic, Arc::clone(&self.name));
                    subscribed.topics = true;
                }
            }
            subscribed.any = true;
            self.bytes += subscription_bytes(&data);
            self.subscriptions
                .insert(data.topic.clone(), (Arc::new(data), agreement));
        }
        for (topic, (data, _agreement)) in self
            .subscriptions
            .extract_if(.., |topic, _data| !topics.contains(topic))
        {
            self.bytes -= subscription_bytes(&data);
            subscribers.remove(&topic, Arc::clone(&self.name));
            subscribed.topics = true;
        }
        subscribed.any |= subscribed.topics;
        subscribed
    }

    fn notice<C: ChannelName>(&self, members: &Membership<C>) -> Option<Notice<C>> {
        (self.notify && !self.is_broadcasting()).then(|| Notice {
            consumer_group: Arc::clone(&self.name),
            channels: members
                .of_group(&self.name)
                .map(|member| member.client.channel)
                .collect(),
        })
    }

    fn update(&self) -> TableUpdate {
        let mut topics = hash_map();
        for (topic, (data, agreement)) in &self.subscriptions {
            topics.insert(Arc::from(topic.as_str()), Arc::new(Subscription::of(data, *agreement)));
        }
        let subscriptions = Subscriptions {
            broadcasting: self.is_broadcasting(),
            topics,
        };
        TableUpdate::Subscriptions(Arc::clone(&self.name), Arc::new(subscriptions))
    }
}

#[cfg(test)]
mod tests;
