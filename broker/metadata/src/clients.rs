//! Clients as the group tables store them: their identity and their connection.

pub mod assignment;
pub mod consumer_groups;
#[cfg(test)]
mod counted_channel;
mod membership;
pub mod producer_groups;
pub mod proxied;

use crate::table_memory::bytes;
use auth::Principal;
use protocol::body::group::Connection;
use protocol::body::subscription::{SubscriptionData, is_tag_type};
use protocol::language::Language;
use protocol::version::Version;
use remoting::ConnectionId;
use runtime::collections::{HashSet, hash_set};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;

/// Identifies a client connection across cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Channel {
    /// The core that owns the connection.
    pub core: usize,
    /// The connection's ID on that core.
    pub connection: ConnectionId,
}

/// A connection identifier: a [`Channel`], or a number in tests.
pub trait ChannelName: Copy + Eq + Hash + Debug {}

impl<C: Copy + Eq + Hash + Debug> ChannelName for C {}

/// A client on one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client<C = Channel> {
    pub channel: C,
    /// Usually `ip@pid#nanos`. Two connections can have the same ID after a client reconnects.
    pub client_id: Arc<str>,
    /// The principal that registered the client. Requests pushed to the client are authorized against this principal.
    pub principal: Principal,
    pub address: SocketAddr,
    pub language: Language,
    pub version: Version,
}

impl<C> Client<C> {
    /// Converts the client to an entry of a connection list.
    #[must_use]
    pub fn to_connection(&self) -> Connection {
        Connection {
            client_addr: self.address.to_string(),
            client_id: self.client_id.to_string(),
            language: self.language,
            version: self.version.0,
        }
    }
}

/// The memory of a subscription as a client has sent it.
fn sent_bytes(data: &SubscriptionData) -> usize {
    let tags: usize = data
        .tags_set
        .iter()
        .map(|tag| 2 * size_of::<String>() + tag.len())
        .sum();
    let nodes = usize::from(tags > 0) * bytes::TREE_NODE / 2;
    let texts = data.topic.len() + data.sub_string.len() + data.expression_type.len();
    size_of::<SubscriptionData>() + texts + nodes + tags + data.code_set.len() * 3 * size_of::<i32>()
}

/// The memory of a subscription that applies to a group.
fn subscription_bytes(data: &SubscriptionData) -> usize {
    let filter_factor = if is_tag_type(&data.expression_type) { 2 } else { 5 };
    bytes::SUBSCRIPTION + sent_bytes(data) + 4 * data.topic.len() + filter_factor * data.sub_string.len()
}

/// Number of closed connections to remember. Far more than can close while one heartbeat waits for a log commit.
const CLOSED_MAX: usize = 4096;

/// Recently closed connections. A heartbeat that creates a group or topic waits for the log commit, and its connection
/// can close in the meantime. Without this set, the client would remain a group member until it expired, and would be
/// assigned queues that it never consumes.
#[derive(Debug)]
pub(crate) struct ClosedChannels<C> {
    set: HashSet<C>,
    oldest_first: VecDeque<C>,
}

impl<C: ChannelName> Default for ClosedChannels<C> {
    fn default() -> Self {
        ClosedChannels {
            set: hash_set(),
            oldest_first: VecDeque::new(),
        }
    }
}

impl<C: ChannelName> ClosedChannels<C> {
    pub(crate) fn insert(&mut self, channel: C) {
        if !self.set.insert(channel) {
            return;
        }
        self.oldest_first.push_back(channel);
        if self.oldest_first.len() > CLOSED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.set.remove(&oldest);
        }
    }

    pub(crate) fn contains(&self, channel: C) -> bool {
        self.set.contains(&channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_most_recently_closed_connections_are_remembered() {
        let mut closed = ClosedChannels::default();
        for channel in 0..=CLOSED_MAX {
            closed.insert(channel);
            closed.insert(channel);
        }
        assert!(!closed.contains(0) && closed.contains(1) && closed.contains(CLOSED_MAX));
        assert_eq!((closed.set.len(), closed.oldest_first.len()), (CLOSED_MAX, CLOSED_MAX));
    }
}
