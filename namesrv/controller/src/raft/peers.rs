//! The controller peer list, as in `controllerDLegerPeers`: `n0-127.0.0.1:9878;n1-127.0.0.1:9868`.

use std::collections::{BTreeMap, BTreeSet};

/// The controllers, keyed by Raft ID. A parsed peer list assigns IDs in name order; a stored membership overrides those
/// IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    all: BTreeMap<u64, Peer>,
    own: u64,
}

/// An entry of the peer list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// For example `n0`.
    pub name: String,
    /// `host:port`
    pub address: String,
}

/// Why a peer list is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeersError {
    #[error(
        "controllerDLegerPeers is not set; fix: controllerDLegerPeers=n0-HOST:9878, with all controllers separated by ;"
    )]
    Empty,
    #[error("controllerDLegerPeers has an invalid entry, {entry}; fix: write each as n0-HOST:PORT, separated by ;")]
    InvalidEntry { entry: String },
    #[error("controllerDLegerPeers names {name} twice; fix: give each controller a unique name")]
    DuplicateName { name: String },
    #[error(
        "controllerDLegerSelfId={own} is not among controllerDLegerPeers={peers}; fix: set it to this controller's \
         name in that list"
    )]
    SelfNotListed { own: String, peers: String },
    /// An address update also changes a name, or this controller's own address.
    #[error(
        "{peers} differs from {current} in more than the addresses of other controllers; fix: keep all names, and the \
         address of {own}; add and remove controllers with mqadmin controller set-peers"
    )]
    NotAnAddressChange {
        peers: String,
        current: String,
        own: String,
    },
    #[error("{peers} repeats an address, whose vote would count twice; fix: give each controller a unique address")]
    DuplicateAddress { peers: String },
}

impl Peers {
    /// Parses `controllerDLegerPeers` and `controllerDLegerSelfId`.
    ///
    /// # Errors
    /// The list is invalid or does not contain `own`.
    pub fn parse(peers: &str, own: &str) -> Result<Peers, PeersError> {
        let all = (0..).zip(Peers::parse_list(peers)?).collect();
        Peers::of(all, own).ok_or_else(|| PeersError::SelfNotListed {
            own: own.to_owned(),
            peers: peers.to_owned(),
        })
    }

    /// Parses a peer list, sorted by name.
    ///
    /// # Errors
    /// The list is empty, or has a malformed or duplicate entry.
    pub(crate) fn parse_list(peers: &str) -> Result<Vec<Peer>, PeersError> {
        let mut by_name = BTreeMap::new();
        for text in peers.split(';').map(str::trim).filter(|text| !text.is_empty()) {
            let peer = text
                .split_once('-')
                .filter(|(name, address)| !name.is_empty() && has_port(address));
            let Some((name, address)) = peer else {
                return Err(PeersError::InvalidEntry { entry: text.to_owned() });
            };
            if by_name.insert(name.to_owned(), address.to_owned()).is_some() {
                return Err(PeersError::DuplicateName { name: name.to_owned() });
            }
        }
        if by_name.is_empty() {
            return Err(PeersError::Empty);
        }
        let all = by_name.into_iter().map(|(name, address)| Peer { name, address });
        Ok(all.collect())
    }

    fn of(all: BTreeMap<u64, Peer>, own: &str) -> Option<Peers> {
        let own = all.iter().find_map(|(id, peer)| (peer.name == own).then_some(*id))?;
        Some(Peers { all, own })
    }

    /// Builds the peers from `members`. Returns `None` if this controller is not one of them.
    pub(crate) fn with_members(&self, members: BTreeMap<u64, Peer>) -> Option<Peers> {
        Peers::of(members, &self.own().name)
    }

    /// Returns a copy of the peer list with updated addresses for the other controllers.
    ///
    /// # Errors
    /// The new list changes anything else, or repeats an address.
    pub(crate) fn moved(&self, peers: &str) -> Result<Peers, PeersError> {
        let own = self.own();
        let moved = Peers::parse(peers, &own.name)?;
        if moved.names() != self.names() || moved.own() != own {
            return Err(PeersError::NotAnAddressChange {
                peers: peers.to_owned(),
                current: self.text(),
                own: own.name.clone(),
            });
        }
        let addresses: BTreeSet<&String> = moved.all.values().map(|peer| &peer.address).collect();
        if addresses.len() < moved.all.len() {
            return Err(PeersError::DuplicateAddress {
                peers: peers.to_owned(),
            });
        }
        let mut renumbered = self.clone();
        for peer in renumbered.all.values_mut() {
            let (_id, new) = moved.find(&peer.name).expect("both lists have the same names");
            peer.clone_from(new);
        }
        Ok(renumbered)
    }

    /// Returns a copy of the peer list in which this controller has Raft ID `id`. The other IDs are provisional until
    /// the membership is known.
    pub(crate) fn with_own_id(&self, id: u64) -> Peers {
        let mut all = self.all.clone();
        let own = all.remove(&self.own).expect("this controller is in its list");
        if let Some(displaced) = all.insert(id, own) {
            all.insert(self.own, displaced);
        }
        Peers { all, own: id }
    }

    /// This controller.
    pub(crate) fn own(&self) -> &Peer {
        &self.all[&self.own]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Peer)> {
        self.all.iter().map(|(id, peer)| (*id, peer))
    }

    pub(crate) fn find(&self, name: &str) -> Option<(u64, &Peer)> {
        self.iter().find(|(_id, peer)| peer.name == name)
    }

    fn by_name(&self) -> Vec<&Peer> {
        let mut peers: Vec<&Peer> = self.all.values().collect();
        peers.sort_by_key(|peer| &peer.name);
        peers
    }

    /// The sorted names: `n0;n1;n2`.
    pub(crate) fn names(&self) -> String {
        let names: Vec<&str> = self.by_name().into_iter().map(|peer| peer.name.as_str()).collect();
        names.join(";")
    }

    /// The Raft id of this controller.
    #[must_use]
    pub fn own_id(&self) -> u64 {
        self.own
    }

    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Peer> {
        self.all.get(&id)
    }

    /// All Raft ids.
    #[must_use]
    pub fn ids(&self) -> BTreeSet<u64> {
        self.all.keys().copied().collect()
    }

    /// Formats the list as in `controllerDLegerPeers`, which is also how mqadmin shows it.
    #[must_use]
    pub fn text(&self) -> String {
        let shown = self
            .by_name()
            .into_iter()
            .map(|peer| format!("{}-{}", peer.name, peer.address));
        shown.collect::<Vec<_>>().join(";")
    }

    /// The port that this controller listens on.
    #[must_use]
    pub fn own_port(&self) -> u16 {
        let port = self.own().address.rsplit_once(':');
        port.and_then(|(_host, port)| port.parse().ok()).unwrap_or(0)
    }
}

fn has_port(address: &str) -> bool {
    let port = address
        .rsplit_once(':')
        .filter(|(host, _port)| !host.is_empty() && !host.contains('$'));
    port.is_some_and(|(_host, port)| port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apaches_samples_are_read() {
        let three = Peers::parse("n0-127.0.0.1:9878;n1-127.0.0.1:9868;n2-127.0.0.1:9858", "n1").unwrap();
        assert_eq!((three.own_id(), three.own_port(), three.ids().len()), (1, 9868, 3));
        assert_eq!(three.text(), "n0-127.0.0.1:9878;n1-127.0.0.1:9868;n2-127.0.0.1:9858");
        let host = Peers::parse("a-my-host:1", "a").unwrap();
        assert_eq!(host.get(0).unwrap().address, "my-host:1");
    }

    #[test]
    fn only_the_addresses_of_others_change() {
        let peers = Peers::parse("n0-a:1;n1-b:1;n2-c:1", "n1").unwrap();
        assert_eq!(
            peers.moved("n2-d:2;n0-a:1;n1-b:1").unwrap().text(),
            "n0-a:1;n1-b:1;n2-d:2"
        );
        for refused in [
            "n0-a:1;n1-d:1;n2-c:1",
            "n0-a:1;n1-b:1",
            "n0-a:1;n1-b:1;n3-c:1",
            "n0-a:1;n1-b:1;n2-a:1",
            "",
        ] {
            let error = peers.moved(refused).unwrap_err();
            assert!(error.to_string().contains("fix: "), "{refused}");
        }
    }

    #[test]
    fn an_invalid_list_is_rejected_with_the_fix() {
        for (peers, own) in [
            ("", "n0"),
            ("n0", "n0"),
            ("n0-host", "n0"),
            ("n0-h:1;n0-h:2", "n0"),
            ("n0-h:1", "n1"),
        ] {
            let error = Peers::parse(peers, own).unwrap_err();
            assert!(error.to_string().contains("fix: "), "{error}");
        }
    }
}
