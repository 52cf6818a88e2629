//! Producer groups and their members, on core 0.
//!
//! The broker needs them for transaction checks, for pushing a reply message to its requester, and for admin queries. A
//! producer joins with a heartbeat, and leaves by unregistering, disconnecting or timing out.

use crate::clients::{Channel, ChannelName, Client, ClosedChannels, Member};
use protocol::body::group::{ProducerConnection, ProducerInfo, ProducerTableInfo};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// All producer groups that have a member. `C` identifies a connection.
#[derive(Debug)]
pub struct ProducerGroups<C = Channel> {
    groups: BTreeMap<Arc<str>, Vec<Member<C>>>,
    /// The groups that each connection has joined.
    by_channel: HashMap<C, BTreeSet<Arc<str>>>,
    closed: ClosedChannels<C>,
    /// The round-robin counter of [`ProducerGroups::pick`].
    next_pick: usize,
}

impl<C: ChannelName> Default for ProducerGroups<C> {
    fn default() -> Self {
        ProducerGroups {
            groups: BTreeMap::new(),
            by_channel: hash_map(),
            closed: ClosedChannels::default(),
            next_pick: 0,
        }
    }
}

impl<C: ChannelName> ProducerGroups<C> {
    /// Adds or refreshes a member. Returns true if the connection is new to the group. A heartbeat whose connection has
    /// already closed is ignored.
    pub fn on_heartbeat(&mut self, producer_group: &str, client: &Client<C>, now: Instant) -> bool {
        if let Some(member) = self.member_mut(producer_group, client.channel) {
            member.client.clone_from(client);
            member.last_seen = now;
            return false;
        }
        if self.closed.contains(client.channel) {
            return false;
        }
        let name: Arc<str> = Arc::from(producer_group);
        self.by_channel
            .entry(client.channel)
            .or_default()
            .insert(Arc::clone(&name));
        self.groups.entry(name).or_default().push(Member {
            client: client.clone(),
            since: now,
            last_seen: now,
        });
        true
    }

    fn member_mut(&mut self, producer_group: &str, channel: C) -> Option<&mut Member<C>> {
        self.groups
            .get_mut(producer_group)?
            .iter_mut()
            .find(|member| member.client.channel == channel)
    }

    /// Removes a client from a group. Returns true if it was a member.
    pub fn unregister(&mut self, producer_group: &str, channel: C) -> bool {
        self.forget_index(producer_group, channel);
        !self
            .remove(producer_group, |member| member.client.channel == channel)
            .is_empty()
    }

    /// Removes a closed connection from all its groups. Returns true if it was in any.
    pub fn on_close(&mut self, channel: C) -> bool {
        self.closed.insert(channel);
        let groups = self.by_channel.remove(&channel).unwrap_or_default();
        for group in &groups {
            self.remove(group, |member| member.client.channel == channel);
        }
        !groups.is_empty()
    }

    /// Removes and returns the members whose last heartbeat is older than `limit`.
    pub fn expire(&mut self, now: Instant, limit: Duration) -> Vec<Client<C>> {
        let is_expired = |member: &Member<C>| now - member.last_seen > limit;
        let stale = self
            .groups
            .iter()
            .filter(|(_name, members)| members.iter().any(is_expired));
        let names: Vec<Arc<str>> = stale.map(|(name, _members)| Arc::clone(name)).collect();
        let mut expired = Vec::new();
        for name in names {
            for client in self.remove(&name, is_expired) {
                self.forget_index(&name, client.channel);
                expired.push(client);
            }
        }
        expired
    }

    fn remove(&mut self, producer_group: &str, should_remove: impl Fn(&Member<C>) -> bool) -> Vec<Client<C>> {
        let Some(members) = self.groups.get_mut(producer_group) else {
            return Vec::new();
        };
        let removed = members
            .extract_if(.., |member| should_remove(member))
            .map(|member| member.client)
            .collect();
        if members.is_empty() {
            self.groups.remove(producer_group);
        }
        removed
    }

    fn forget_index(&mut self, producer_group: &str, channel: C) {
        if let Some(groups) = self.by_channel.get_mut(&channel) {
            groups.remove(producer_group);
            if groups.is_empty() {
                self.by_channel.remove(&channel);
            }
        }
    }

    /// Picks a usable member of a group, round-robin. Returns `None` if there is none; a transaction check is then
    /// retried later.
    pub fn pick(&mut self, producer_group: &str, is_usable: impl Fn(&Client<C>) -> bool) -> Option<&Client<C>> {
        let members = self.groups.get(producer_group)?;
        self.next_pick = self.next_pick.wrapping_add(1);
        let first = self.next_pick.checked_rem(members.len())?;
        let rotated = members.iter().cycle().skip(first).take(members.len());
        rotated.map(|member| &member.client).find(|client| is_usable(client))
    }

    /// Finds a producer by client ID. If it has several connections, returns the one with the latest heartbeat.
    #[must_use]
    pub fn client(&self, client_id: &str) -> Option<&Client<C>> {
        let members = self.groups.values().flatten();
        let members = members.filter(|member| *member.client.client_id == *client_id);
        // A responder learns the IDs of its requesters, so an ID belongs to the user who registered it first.
        let owner = members
            .clone()
            .min_by_key(|member| member.since)?
            .client
            .principal
            .user();
        let of_owner = members.filter(|member| member.client.principal.user() == owner);
        let newest = of_owner.max_by_key(|member| member.last_seen);
        newest.map(|member| &member.client)
    }

    /// Whether a group has a member.
    #[must_use]
    pub fn is_online(&self, producer_group: &str) -> bool {
        self.groups.contains_key(producer_group)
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

    /// Describes a group for GET_PRODUCER_CONNECTION_LIST (code 204). Returns `None` if it has no members.
    #[must_use]
    pub fn connection(&self, producer_group: &str) -> Option<ProducerConnection> {
        let members = self.groups.get(producer_group)?.iter();
        Some(ProducerConnection {
            connection_set: members.map(|member| member.client.to_connection()).collect(),
        })
    }

    /// Describes all groups for GET_ALL_PRODUCER_INFO (code 328). `now` and `wall_ms` must be the same instant.
    #[must_use]
    pub fn table(&self, now: Instant, wall_ms: i64) -> ProducerTableInfo {
        let info = |member: &Member<C>| {
            let ago_ms = i64::try_from((now - member.last_seen).as_millis()).unwrap_or(i64::MAX);
            ProducerInfo {
                client_id: member.client.client_id.to_string(),
                language: member.client.language,
                last_update_timestamp: wall_ms.saturating_sub(ago_ms),
                // Java formats a socket address with a leading slash.
                remote_ip: format!("/{}", member.client.address),
                version: member.client.version.0,
            }
        };
        let groups = self.groups.iter();
        let data = groups
            .map(|(name, members)| (name.to_string(), members.iter().map(info).collect()))
            .collect();
        ProducerTableInfo { data }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::language::Language;
    use protocol::version::Version;

    fn client(channel: u32, client_id: &str) -> Client<u32> {
        Client {
            channel,
            client_id: Arc::from(client_id),
            principal: auth::Principal::anonymous([10, 0, 0, 1].into()),
            address: "127.0.0.1:4000".parse().unwrap(),
            language: Language::Java,
            version: Version(513),
        }
    }

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    /// Clients a and b are in group p, and a is also in group q.
    fn groups(now: Instant) -> ProducerGroups<u32> {
        let mut groups = ProducerGroups::default();
        assert!(groups.on_heartbeat("p", &client(1, "a"), now));
        assert!(groups.on_heartbeat("p", &client(2, "b"), now));
        assert!(groups.on_heartbeat("q", &client(1, "a"), now));
        groups
    }

    fn ids(groups: &ProducerGroups<u32>, group: &str) -> Vec<String> {
        let connections = groups
            .connection(group)
            .map(|all| all.connection_set)
            .unwrap_or_default();
        connections.into_iter().map(|connection| connection.client_id).collect()
    }

    #[test]
    fn a_producer_joins_once_and_leaves_by_unregistering() {
        let now = Instant::now();
        let mut groups = groups(now);
        assert!(!groups.on_heartbeat("p", &client(1, "a"), now));
        assert_eq!(ids(&groups, "p"), ["a", "b"]);
        assert!(groups.unregister("p", 1) && !groups.unregister("p", 1) && !groups.unregister("nobody", 1));
        assert_eq!(
            (ids(&groups, "p"), ids(&groups, "q")),
            (vec!["b".to_owned()], vec!["a".to_owned()])
        );
        assert!(groups.unregister("q", 1));
        assert!(!groups.is_online("q") && groups.len() == 1);
    }

    #[test]
    fn closing_a_connection_removes_its_client_from_all_groups() {
        let mut groups = groups(Instant::now());
        assert!(groups.on_close(1) && !groups.on_close(1));
        assert_eq!((ids(&groups, "p"), groups.len()), (vec!["b".to_owned()], 1));
        assert!(groups.on_close(2) && groups.is_empty() && groups.by_channel.is_empty());
        assert!(
            !groups.on_heartbeat("p", &client(2, "b"), Instant::now()) && groups.is_empty(),
            "the connection is closed"
        );
    }

    #[test]
    fn producers_without_heartbeats_expire() {
        let start = Instant::now();
        let mut groups = groups(start);
        groups.on_heartbeat("p", &client(2, "b"), after(start, 60));
        let limit = Duration::from_secs(120);
        assert!(groups.expire(after(start, 120), limit).is_empty());
        assert_eq!(
            groups.expire(after(start, 121), limit),
            [client(1, "a"), client(1, "a")]
        );
        assert_eq!((ids(&groups, "p"), groups.len()), (vec!["b".to_owned()], 1));
        assert!(!groups.on_close(1), "the expired connection is in no group");
    }

    #[test]
    fn pick_is_round_robin_and_skips_unusable_members() {
        let mut groups = groups(Instant::now());
        let mut picked: Vec<u32> = (0..4)
            .filter_map(|_| groups.pick("p", |_client| true).cloned())
            .map(|c| c.channel)
            .collect();
        picked.sort_unstable();
        assert_eq!(picked, [1, 1, 2, 2]);
        for _ in 0..3 {
            assert_eq!(groups.pick("p", |client| client.channel == 2).unwrap().channel, 2);
        }
        assert!(groups.pick("p", |_client| false).is_none() && groups.pick("nobody", |_client| true).is_none());
    }

    #[test]
    fn a_producer_is_found_by_its_id_at_its_newest_connection() {
        let start = Instant::now();
        let mut groups = groups(start);
        groups.on_heartbeat("p", &client(7, "a"), after(start, 1));
        assert_eq!(groups.client("a").unwrap().channel, 7);
        assert!(groups.client("nobody").is_none());
    }

    #[test]
    fn the_table_reports_the_time_of_the_last_heartbeat() {
        let start = Instant::now();
        let groups = groups(start);
        let table = groups.table(after(start, 5), 1_700_000_000_000);
        assert_eq!(table.data.keys().collect::<Vec<_>>(), ["p", "q"]);
        let first = &table.data["p"][0];
        assert_eq!(
            (first.client_id.as_str(), first.remote_ip.as_str()),
            ("a", "/127.0.0.1:4000")
        );
        assert_eq!(first.last_update_timestamp, 1_700_000_000_000 - 5000);
    }
}
