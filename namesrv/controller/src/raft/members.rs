//! Reconciles the configured peer list with the stored Raft membership.
//!
//! The stored membership determines the set of controllers and their Raft ids; the configuration supplies their
//! addresses. Version 0.1 stored only ids, numbered in name order, and could not change its membership. The names for
//! such a membership come from the configuration.

use crate::raft::peers::{Peer, Peers};
use crate::raft::{Membership, Node, read_json};
use runtime::file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

const FILE: &str = "member.json";

/// This controller's identity in its cluster, persisted before it stores a log entry or a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// This controller's Raft ID.
    pub(crate) id: u64,
    /// The controller names with which the cluster was bootstrapped. Raft requests from a cluster bootstrapped with
    /// different names are rejected.
    pub(crate) founders: String,
    /// Every list of member names that has been valid for this controller. A configuration that matches one of them is
    /// outdated rather than invalid.
    pub(crate) known_lists: BTreeSet<String>,
}

impl Identity {
    /// The identity of a controller whose cluster was bootstrapped with `peers`.
    pub(crate) fn founder(peers: &Peers) -> Identity {
        Identity {
            id: peers.own_id(),
            founders: peers.names(),
            known_lists: [peers.names()].into(),
        }
    }

    pub(crate) async fn read(directory: &Path) -> io::Result<Option<Identity>> {
        read_json(&directory.join(FILE)).await
    }

    pub(crate) async fn save(&self, directory: &Path) -> io::Result<()> {
        let text = serde_json::to_vec(self).map_err(io::Error::other)?;
        file::replace(&directory.join(FILE), text).await
    }
}

/// Returns the members by id, preferring the addresses in `configured`. Returns `None` if the membership has no names.
pub(crate) fn named(membership: &Membership, configured: &Peers) -> Option<BTreeMap<u64, Peer>> {
    let members = membership.nodes().map(|(id, node)| {
        let peer = configured.find(&node.name).map(|(_id, peer)| peer.clone());
        (!node.name.is_empty()).then(|| (*id, peer.unwrap_or_else(|| node.clone().into())))
    });
    members.collect()
}

/// Converts the peers to Raft's stored node format.
pub(crate) fn nodes(peers: &Peers) -> BTreeMap<u64, Node> {
    peers.iter().map(|(id, peer)| (id, peer.clone().into())).collect()
}

/// The command that changes the membership to `peers`.
pub(crate) fn set_peers_command(peers: &Peers) -> String {
    format!(
        "mqadmin controller set-peers -a RUNNING_CONTROLLER -p '{}'",
        peers.text()
    )
}

/// Why the configured peer list cannot be used with the stored membership.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The peer list configured in `key` names different controllers than the stored membership.
    #[error(
        "{key}={} disagrees with the stored membership, {stored}; {}",
        configured.text(),
        how_to_change(configured)
    )]
    NamesDiffer {
        key: &'static str,
        configured: Peers,
        stored: String,
    },
    /// The stored membership has no controller names, and its size differs from that of the configured list.
    #[error(
        "{key}={} disagrees with the stored membership, which has {stored} controller(s); {}",
        configured.text(),
        how_to_change(configured)
    )]
    SizeDiffers {
        key: &'static str,
        configured: Peers,
        stored: usize,
    },
    #[error(
        "controller {} was removed from its cluster; fix: leave it stopped, or empty its store, start it and run {}",
        configured.own().name,
        set_peers_command(configured)
    )]
    Removed { configured: Peers },
}

fn how_to_change(configured: &Peers) -> String {
    format!(
        "editing the list does not add or remove controllers; fix: restore the previous list and start this \
         controller, start each new one with the new list and an empty store, then run {}",
        set_peers_command(configured)
    )
}

/// Returns the effective peers, given a stored membership.
///
/// # Errors
/// The configured list matches no current or past membership of this cluster, or this controller is no longer a member.
pub(crate) fn reconcile(
    key: &'static str,
    configured: &Peers,
    membership: &Membership,
    identity: Option<&Identity>,
) -> Result<Peers, MembershipError> {
    let disagrees = |stored: String| MembershipError::NamesDiffer {
        key,
        configured: configured.clone(),
        stored,
    };
    let Some(members) = named(membership, configured) else {
        let count = membership.nodes().count();
        return match identity {
            Some(identity) if identity.founders != configured.names() => Err(disagrees(identity.founders.clone())),
            _ if count != configured.ids().len() => Err(MembershipError::SizeDiffers {
                key,
                configured: configured.clone(),
                stored: count,
            }),
            _ => Ok(configured.clone()),
        };
    };
    let stored = configured.with_members(members);
    let Some(stored) = stored.filter(|stored| identity.is_none_or(|identity| identity.id == stored.own_id())) else {
        return Err(MembershipError::Removed {
            configured: configured.clone(),
        });
    };
    let names = configured.names();
    if stored.names() == names || identity.is_some_and(|identity| identity.known_lists.contains(&names)) {
        Ok(stored)
    } else {
        Err(disagrees(stored.text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(text: &str) -> Peers {
        Peers::parse(text, "n1").unwrap()
    }

    fn membership(members: &[(u64, &str)]) -> Membership {
        let node = |name: &str| Node {
            name: name.to_owned(),
            address: format!("stored-{name}:1"),
        };
        let nodes: BTreeMap<u64, Node> = members.iter().map(|(id, name)| (*id, node(name))).collect();
        Membership::new(vec![nodes.keys().copied().collect()], nodes)
    }

    #[test]
    fn a_membership_without_names_needs_a_list_of_the_same_size_and_names() {
        let (stored, two) = (membership(&[(0, ""), (1, "")]), peers("n0-a:1;n1-b:1"));
        assert_eq!(reconcile("k", &two, &stored, None), Ok(two.clone()));
        let longer = reconcile("k", &peers("n0-a:1;n1-b:1;n2-c:1"), &stored, None);
        assert!(longer.unwrap_err().to_string().contains("set-peers"));
        let renamed = reconcile("k", &peers("n1-b:1;n2-c:1"), &stored, Some(&Identity::founder(&two)));
        assert!(renamed.unwrap_err().to_string().contains("set-peers"));
    }

    #[test]
    fn ids_come_from_the_store_and_addresses_from_the_configuration() {
        let running = reconcile("k", &peers("n0-a:1;n1-b:1"), &membership(&[(0, "n1"), (1, "n0")]), None).unwrap();
        assert_eq!((running.own_id(), running.text().as_str()), (0, "n0-a:1;n1-b:1"));
    }

    #[test]
    fn an_outdated_list_is_accepted_and_an_unknown_one_is_not() {
        let (alone, stored) = (peers("n1-b:1"), membership(&[(0, "n1"), (1, "n0")]));
        let identity = Identity::founder(&alone);
        let running = reconcile("k", &alone, &stored, Some(&identity)).unwrap();
        assert_eq!(running.text(), "n0-stored-n0:1;n1-b:1");
        assert!(reconcile("k", &peers("n1-b:1;n7-c:1"), &stored, Some(&identity)).is_err());
        let removed = reconcile("k", &alone, &membership(&[(1, "n0")]), Some(&identity));
        assert!(removed.unwrap_err().to_string().contains("was removed"));
    }
}
