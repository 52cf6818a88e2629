//! Producer groups and their members, on core 0.
//!
//! The broker needs them for transaction checks, for pushing a reply message to its requester, and for admin queries. A
//! producer joins with a heartbeat, and leaves by unregistering, disconnecting or timing out.

use crate::clients::membership::{Member, Membership, member_bytes};
use crate::clients::{Channel, ChannelName, Client, ClosedChannels};
use crate::error::Error;
use crate::table_memory::{TableMemory, bytes, sum_up_to};
use protocol::body::group::{ProducerConnection, ProducerInfo, ProducerTableInfo};
use runtime::Instant;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// Maximum members per call of [`ProducerGroups::describe_after`].
const DESCRIBED_MAX: usize = 256;

/// All producer groups that have a member. `C` identifies a connection.
#[derive(Debug)]
pub struct ProducerGroups<C = Channel> {
    /// For each group, the number of the member that [`ProducerGroups::pick`] returned last.
    groups: BTreeMap<Arc<str>, u64>,
    members: Membership<C>,
    closed: ClosedChannels<C>,
}

impl<C: ChannelName> Default for ProducerGroups<C> {
    fn default() -> Self {
        ProducerGroups {
            groups: BTreeMap::new(),
            members: Membership::default(),
            closed: ClosedChannels::default(),
        }
    }
}

impl<C: ChannelName> ProducerGroups<C> {
    /// The memory of the table.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.members.bytes() + self.groups.len() * bytes::PAIR
    }

    /// Checks that there is memory for a heartbeat. A member's always fits.
    ///
    /// # Errors
    /// The share is too full for a connection that is in this many groups.
    pub fn check_memory(&self, producer_group: &str, client: &Client<C>, memory: &TableMemory) -> Result<(), Error> {
        let known = self.members.get(producer_group, client.channel);
        let added = member_bytes(client).saturating_sub(known.map_or(0, Member::bytes));
        let held = |max| sum_up_to(max, self.members.of_channel(client.channel).map(Member::bytes));
        memory.check_clients("producers", added, held)
    }

    /// Adds or refreshes a member. Returns true if the connection is new to the group. A heartbeat whose connection has
    /// already closed is ignored.
    pub fn on_heartbeat(&mut self, producer_group: &str, client: &Client<C>, now: Instant) -> bool {
        if self.closed.contains(client.channel) {
            return false;
        }
        let group = self.groups.entry(Arc::from(producer_group));
        let is_new = self.members.upsert(group.key(), client, now);
        group.or_default();
        is_new
    }

    /// Removes a client from a group. Returns true if it was a member.
    pub fn unregister(&mut self, producer_group: &str, channel: C) -> bool {
        let left = self.members.leave(producer_group, channel);
        self.remove_empty_groups(left.as_slice());
        left.is_some()
    }

    /// Removes a closed connection from all its groups. Returns true if it was in any.
    pub fn on_close(&mut self, channel: C) -> bool {
        self.closed.insert(channel);
        let left = self.members.leave_all(channel);
        self.remove_empty_groups(&left);
        !left.is_empty()
    }

    /// Removes and returns a batch of members whose last heartbeat is older than `limit`. Call it until it returns
    /// none.
    pub fn expire(&mut self, now: Instant, limit: Duration) -> Vec<Client<C>> {
        let left = self.members.expire(now, limit);
        self.remove_empty_groups(&left);
        left.into_iter().map(|member| member.client).collect()
    }

    fn remove_empty_groups(&mut self, left: &[Member<C>]) {
        for member in left {
            if self.members.of_group(&member.group).next().is_none() {
                self.groups.remove(&member.group);
            }
        }
    }

    /// Picks a usable member of a group, round-robin. Returns `None` if there is none; a transaction check is then
    /// retried later.
    pub fn pick(&mut self, producer_group: &str, is_usable: impl Fn(&Client<C>) -> bool) -> Option<&Client<C>> {
        let last = self.groups.get_mut(producer_group)?;
        let first = *last + 1;
        let earlier = self
            .members
            .of_group(producer_group)
            .take_while(|member| member.number < first);
        let mut rotated = self.members.of_group_from(producer_group, first).chain(earlier);
        let picked = rotated.find(|member| is_usable(&member.client))?;
        *last = picked.number;
        Some(&picked.client)
    }

    /// Finds a producer by client ID. If it has several connections, returns the one with the latest heartbeat.
    #[must_use]
    pub fn client(&self, client_id: &str) -> Option<&Client<C>> {
        // A responder learns the IDs of its requesters, so an ID belongs to the user who registered it first.
        let first = self.members.with_id(client_id).min_by_key(|member| member.number)?;
        let owner = first.client.principal.user();
        let of_owner = self
            .members
            .with_id(client_id)
            .filter(|member| member.client.principal.user() == owner);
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
        let members = self.members.of_group(producer_group);
        self.is_online(producer_group).then(|| ProducerConnection {
            connection_set: members.map(|member| member.client.to_connection()).collect(),
        })
    }

    /// Describes all groups for GET_ALL_PRODUCER_INFO (code 328), in slices. Adds the next members after `position` to
    /// `table`, and returns the position to continue from, or `None` at the end. `now` and `wall_ms` must be the same
    /// instant.
    pub fn describe_after(
        &self,
        position: &ListPosition,
        table: &mut ProducerTableInfo,
        now: Instant,
        wall_ms: i64,
    ) -> Option<ListPosition> {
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
        let later = self
            .groups
            .range::<str, _>((Bound::Excluded(&*position.group), Bound::Unbounded));
        let later = later.flat_map(|(group, _last_pick)| self.members.of_group(group));
        let members = self
            .members
            .of_group_from(&position.group, position.number + 1)
            .chain(later);
        let mut last = None;
        for member in members.take(DESCRIBED_MAX) {
            table
                .data
                .entry(member.group.to_string())
                .or_default()
                .push(info(member));
            last = Some(member);
        }
        last.map(|member| ListPosition {
            group: Arc::clone(&member.group),
            number: member.number,
        })
    }
}

/// A position in the list of all producers. The default is its start.
#[derive(Debug, Default)]
pub struct ListPosition {
    group: Arc<str>,
    number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::counted_channel::{COMPARISONS, CountedChannel, counted};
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
        assert!(groups.on_close(2) && groups.is_empty() && groups.members.checked_len() == 0);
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
        let mut table = ProducerTableInfo::default();
        groups.describe_after(&ListPosition::default(), &mut table, after(start, 5), 1_700_000_000_000);
        assert_eq!(table.data.keys().collect::<Vec<_>>(), ["p", "q"]);
        let first = &table.data["p"][0];
        assert_eq!(
            (first.client_id.as_str(), first.remote_ip.as_str()),
            ("a", "/127.0.0.1:4000")
        );
        assert_eq!(first.last_update_timestamp, 1_700_000_000_000 - 5000);
    }

    #[test]
    fn a_heartbeat_and_a_close_do_not_visit_the_other_members() {
        let now = Instant::now();
        let counted = |number: u32| counted(client(number, &number.to_string()));
        for count in [100, 1_000] {
            let mut groups = ProducerGroups::default();
            for number in 0..count {
                groups.on_heartbeat("p", &counted(number), now);
            }
            COMPARISONS.set(0);
            assert!(!groups.on_heartbeat("p", &counted(count - 1), now) && groups.on_close(CountedChannel(count - 1)));
            assert!(
                COMPARISONS.get() < 20,
                "{} comparisons among {count}",
                COMPARISONS.get()
            );
        }
    }

    #[test]
    fn a_large_table_is_listed_and_expired_in_batches() {
        let start = Instant::now();
        let mut groups = ProducerGroups::default();
        for number in 0..1_000 {
            groups.on_heartbeat(["p", "q", "r"][number as usize % 3], &client(number, "a"), start);
        }
        let (mut table, mut position, mut batches) = (ProducerTableInfo::default(), ListPosition::default(), 0);
        while let Some(next) = groups.describe_after(&position, &mut table, start, 0) {
            (position, batches) = (next, batches + 1);
        }
        assert_eq!((table.data.values().flatten().count(), batches), (1_000, 4));
        let expire = || Some(groups.expire(after(start, 2), Duration::from_secs(1)).len()).filter(|&count| count > 0);
        let batches: Vec<usize> = std::iter::from_fn(expire).collect();
        assert_eq!((batches.iter().sum::<usize>(), batches.len()), (1_000, 8));
        assert!(groups.is_empty() && groups.members.checked_len() == 0);
    }
}
