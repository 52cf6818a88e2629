//! The members of producer or consumer groups, indexed so that no event scans other clients. One group can contain
//! every client of the broker, as Java's `CLIENT_INNER_PRODUCER` does.

use crate::backlog::Expressions;
use crate::clients::{ChannelName, Client};
use crate::name_index::NameIndex;
use crate::split_map::SplitMap;
use crate::table_memory::bytes;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum members that one call expires, so that a mass timeout does not stall the core.
const EXPIRED_MAX: usize = 128;

/// The members of all groups of one kind. A member is identified by a number that increases in join order.
#[derive(Debug)]
pub(super) struct Membership<C> {
    members: SplitMap<u64, Member<C>>,
    by_group: NameIndex<u64>,
    by_channel: HashMap<C, BTreeMap<Arc<str>, u64>>,
    by_client_id: NameIndex<(Arc<str>, u64)>,
    by_last_seen: BTreeSet<(Instant, u64)>,
    last_number: u64,
    bytes: usize,
}

/// A client in a group.
#[derive(Clone, Debug)]
pub(super) struct Member<C> {
    pub(super) group: Arc<str>,
    pub(super) number: u64,
    pub(super) client: Client<C>,
    pub(super) last_seen: Instant,
    pub(super) joined: Instant,
    /// A consumer's own subscriptions, which may differ from those that apply to its group.
    pub(super) subscriptions: Option<Arc<Expressions>>,
    /// Their memory, unless they are shared.
    subscription_bytes: usize,
    /// What its last subscriptions would take if they applied to the group.
    pub(super) declared_bytes: usize,
}

impl<C> Member<C> {
    pub(super) fn bytes(&self) -> usize {
        member_bytes(&self.client) + self.subscription_bytes
    }
}

pub(super) fn member_bytes<C>(client: &Client<C>) -> usize {
    bytes::MEMBER + client.client_id.len()
}

impl<C> Default for Membership<C> {
    fn default() -> Self {
        Membership {
            members: SplitMap::default(),
            by_group: NameIndex::default(),
            by_channel: hash_map(),
            by_client_id: NameIndex::default(),
            by_last_seen: BTreeSet::new(),
            last_number: 0,
            bytes: 0,
        }
    }
}

impl<C: ChannelName> Membership<C> {
    /// Adds or refreshes a member. Returns true if the connection is new to the group.
    pub(super) fn upsert(&mut self, group: &Arc<str>, client: &Client<C>, now: Instant) -> bool {
        let known = self.number_of(group, client.channel);
        if let Some(member) = known.and_then(|number| self.members.get_mut(&number)) {
            // A connection belongs to one client. If it reports another ID, the newer one wins.
            if member.client.client_id != client.client_id {
                let entry = (Arc::clone(group), member.number);
                self.by_client_id.remove(&member.client.client_id, entry.clone());
                self.by_client_id.add(&client.client_id, entry);
            }
            self.by_last_seen.remove(&(member.last_seen, member.number));
            self.by_last_seen.insert((now, member.number));
            self.bytes = self.bytes + member_bytes(client) - member_bytes(&member.client);
            member.client.clone_from(client);
            member.last_seen = now;
            return false;
        }
        self.last_number += 1;
        let number = self.last_number;
        self.by_group.add(group, number);
        self.by_channel
            .entry(client.channel)
            .or_default()
            .insert(Arc::clone(group), number);
        self.by_client_id.add(&client.client_id, (Arc::clone(group), number));
        self.by_last_seen.insert((now, number));
        let member = Member {
            group: Arc::clone(group),
            number,
            client: client.clone(),
            last_seen: now,
            joined: now,
            subscriptions: None,
            subscription_bytes: 0,
            declared_bytes: 0,
        };
        self.bytes += member.bytes();
        self.members.insert(number, member);
        true
    }

    /// Records a member's subscriptions. Those that equal the first member's share their memory.
    pub(super) fn subscribe(&mut self, group: &str, channel: C, own: Option<Expressions>, declared_bytes: usize) {
        let first = self.of_group(group).next();
        let shared = first.and_then(|first| first.subscriptions.clone());
        let number = self.number_of(group, channel);
        let is_first = first.map(|first| first.number) == number;
        if let Some(member) = number.and_then(|number| self.members.get_mut(&number)) {
            let shared = shared.filter(|all| Some(&**all) == own.as_ref());
            // The group counts one copy.
            let entries = own.iter().flatten().filter(|_entry| shared.is_none() && !is_first);
            let own_bytes = entries
                .map(|(topic, expression)| bytes::PAIR / 3 + topic.len() + expression.len())
                .sum();
            self.bytes = self.bytes + own_bytes - member.subscription_bytes;
            (member.subscription_bytes, member.declared_bytes) = (own_bytes, declared_bytes);
            member.subscriptions = shared.or_else(|| own.map(Arc::new));
        }
    }

    /// The memory of all members.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, group: &str, channel: C) -> Option<&Member<C>> {
        self.members.get(&self.number_of(group, channel)?)
    }

    /// The memberships of a connection.
    pub(super) fn of_channel(&self, channel: C) -> impl Iterator<Item = &Member<C>> {
        let numbers = self.by_channel.get(&channel).into_iter().flat_map(BTreeMap::values);
        numbers.filter_map(|number| self.members.get(number))
    }

    /// Removes a connection from one group.
    pub(super) fn leave(&mut self, group: &str, channel: C) -> Option<Member<C>> {
        self.remove(self.number_of(group, channel)?)
    }

    /// Removes a connection from all its groups.
    pub(super) fn leave_all(&mut self, channel: C) -> Vec<Member<C>> {
        let numbers = self.by_channel.remove(&channel).unwrap_or_default().into_values();
        crate::split_map::trim(&mut self.by_channel);
        numbers.filter_map(|number| self.remove(number)).collect()
    }

    /// Removes up to [`EXPIRED_MAX`] members whose last heartbeat is older than `limit`.
    pub(super) fn expire(&mut self, now: Instant, limit: Duration) -> Vec<Member<C>> {
        let oldest = self.by_last_seen.iter().take(EXPIRED_MAX);
        let expired = oldest.take_while(|&&(last_seen, _number)| now - last_seen > limit);
        let numbers: Vec<u64> = expired.map(|&(_last_seen, number)| number).collect();
        numbers.into_iter().filter_map(|number| self.remove(number)).collect()
    }

    /// The members of a group, in join order.
    pub(super) fn of_group(&self, group: &str) -> impl Iterator<Item = &Member<C>> + use<'_, C> {
        self.of_group_from(group, 0)
    }

    /// Like [`Membership::of_group`], but starts at a member number.
    pub(super) fn of_group_from(&self, group: &str, first: u64) -> impl Iterator<Item = &Member<C>> + use<'_, C> {
        self.by_group
            .get_from(group, first)
            .filter_map(|number| self.members.get(number))
    }

    /// The members with a client ID, in all groups.
    pub(super) fn with_id(&self, client_id: &str) -> impl Iterator<Item = &Member<C>> + use<'_, C> {
        self.by_client_id
            .get(client_id)
            .filter_map(|(_group, number)| self.members.get(number))
    }

    /// The members with a client ID in one group, one for each connection.
    pub(super) fn with_id_in<'a>(
        &'a self,
        group: &'a Arc<str>,
        client_id: &str,
    ) -> impl Iterator<Item = &'a Member<C>> + use<'a, C> {
        let entries = self.by_client_id.get_from(client_id, (Arc::clone(group), 0));
        let entries = entries.take_while(move |(other, _number)| other == group);
        entries.filter_map(|(_group, number)| self.members.get(number))
    }

    fn number_of(&self, group: &str, channel: C) -> Option<u64> {
        self.by_channel.get(&channel)?.get(group).copied()
    }

    fn remove(&mut self, number: u64) -> Option<Member<C>> {
        let member = self.members.remove(&number)?;
        self.bytes -= member.bytes();
        self.by_group.remove(&member.group, number);
        self.by_client_id
            .remove(&member.client.client_id, (Arc::clone(&member.group), number));
        self.by_last_seen.remove(&(member.last_seen, number));
        if let Some(groups) = self.by_channel.get_mut(&member.client.channel) {
            groups.remove(&member.group);
            if groups.is_empty() {
                self.by_channel.remove(&member.client.channel);
            }
        }
        Some(member)
    }

    /// The number of members. Panics if an index disagrees.
    #[cfg(test)]
    pub(super) fn checked_len(&self) -> usize {
        let count = self.members.len();
        assert_eq!(self.by_channel.values().map(BTreeMap::len).sum::<usize>(), count);
        assert_eq!(self.by_last_seen.len(), count);
        let sizes = self.members.iter().map(|(_number, member)| member.bytes());
        assert_eq!(sizes.sum::<usize>(), self.bytes);
        assert_eq!(
            [self.by_group.is_empty(), self.by_client_id.is_empty()],
            [count == 0; 2]
        );
        count
    }
}
