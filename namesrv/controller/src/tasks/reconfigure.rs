//! Online membership changes: the leader's procedure, and how every controller follows the result.

use crate::raft::peers::{Peer, Peers, PeersError};
use crate::raft::survey::{self, Stage, StatusError};
use crate::raft::{Membership, Node, members};
use crate::state::controller::Controller;
use openraft::ChangeMembers;
use openraft::error::{ClientWriteError, RaftError};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// Timeout of a membership change, including the time that new members need to catch up.
const LIMIT: Duration = Duration::from_secs(20);
/// Pause between polls of a controller that is catching up.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a membership change was rejected or did not finish.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("another membership change is in progress; fix: retry when it has finished")]
    InProgress,
    #[error(transparent)]
    InvalidList(#[from] PeersError),
    #[error(
        "{name} is at {current}, not {requested}; fix: keep its address in this list, and change addresses with \
         mqadmin updateControllerConfig"
    )]
    AddressChanged {
        name: String,
        current: String,
        requested: String,
    },
    #[error(
        "{name} at {address} does not respond: {source}; fix: start it with the new list, or remove it from the list"
    )]
    Unreachable {
        name: String,
        address: String,
        source: StatusError,
    },
    #[error(transparent)]
    TooOld(remoting::TooOld),
    #[error(
        "{name} has the store of another cluster or of an earlier membership; fix: stop it, empty its store, and \
         start it while this cluster runs"
    )]
    ForeignStore { name: String },
    #[error("the membership change was interrupted: {0}; fix: repeat the command")]
    Interrupted(#[source] Box<RaftError<u64, ClientWriteError<u64, Node>>>),
    #[error(
        "the membership change did not finish within {} s; fix: check the logs of the new controllers, then repeat \
         the command, or run it with the previous list",
        limit.as_secs()
    )]
    TimedOut { limit: Duration },
}

/// Makes the controllers in `list` the voting members. New members are learners until they have caught up. To complete
/// an interrupted change, repeat the request; to revert it, send the previous list.
///
/// # Errors
/// The change is invalid, was interrupted or timed out.
pub(crate) async fn set_peers(controller: &Controller, list: &str) -> Result<(), ChangeError> {
    let Ok(_permit) = controller.reconfiguring.try_acquire() else {
        return Err(ChangeError::InProgress);
    };
    let current = controller.options.peers.borrow().clone();
    let target = assign_ids(&current, &controller.membership(), Peers::parse_list(list)?)?;
    let changed = runtime::timeout(LIMIT, change(controller, &current, &target)).await;
    changed.unwrap_or(Err(ChangeError::TimedOut { limit: LIMIT }))
}

/// Existing members keep their ids. New ones get the lowest free ids in name order.
fn assign_ids(current: &Peers, membership: &Membership, list: Vec<Peer>) -> Result<BTreeMap<u64, Peer>, ChangeError> {
    let mut free = (0..).filter(|id| current.get(*id).is_none() && membership.get_node(id).is_none());
    let mut target = BTreeMap::new();
    for peer in list {
        let id = match current.find(&peer.name) {
            Some((_id, known)) if known.address != peer.address => {
                return Err(ChangeError::AddressChanged {
                    name: peer.name,
                    current: known.address.clone(),
                    requested: peer.address,
                });
            }
            Some((id, _known)) => id,
            None => free.next().expect("the ids are unbounded"),
        };
        target.insert(id, peer);
    }
    Ok(target)
}

async fn change(controller: &Controller, current: &Peers, target: &BTreeMap<u64, Peer>) -> Result<(), ChangeError> {
    for peer in target.values().filter(|peer| *peer != current.own()) {
        check_candidate(controller, current, peer).await?;
    }
    let write = async |change: ChangeMembers<u64, Node>| {
        let written = controller.raft.change_membership(change, false).await;
        written.map_err(|error| ChangeError::Interrupted(Box::new(error)))
    };
    // This also adds names to a membership that version 0.1 stored.
    let mut nodes = members::nodes(current);
    nodes.extend(target.iter().map(|(id, peer)| (*id, peer.clone().into())));
    let written = write(ChangeMembers::SetNodes(nodes)).await?;
    let learners = written.membership.iter().flat_map(Membership::learner_ids);
    let abandoned: BTreeSet<u64> = learners.filter(|id| !target.contains_key(id)).collect();
    if !abandoned.is_empty() {
        write(ChangeMembers::RemoveNodes(abandoned)).await?;
    }
    for peer in target.values().filter(|peer| *peer != current.own()) {
        while !survey::status(&controller.rpc, peer)
            .await
            .is_ok_and(|status| status.stage == Stage::Voting)
        {
            runtime::sleep(PAUSE).await;
        }
    }
    write(ChangeMembers::ReplaceAllVoters(target.keys().copied().collect())).await?;
    Ok(())
}

/// Checks that a controller in the new list is running. All of them must be, so that the change cannot cause a loss of
/// quorum.
async fn check_candidate(controller: &Controller, current: &Peers, peer: &Peer) -> Result<(), ChangeError> {
    let Peer { name, address } = peer;
    let status = survey::status(&controller.rpc, peer).await;
    let status = status.map_err(|source| match source {
        StatusError::TooOld(too_old) => ChangeError::TooOld(too_old),
        source => ChangeError::Unreachable {
            name: name.clone(),
            address: address.clone(),
            source,
        },
    })?;
    let has_store = status.stage == Stage::Voting || status.has_log();
    if has_store && (current.find(name).is_none() || status.founders != controller.identity.borrow().founders) {
        return Err(ChangeError::ForeignStore { name: name.clone() });
    }
    Ok(())
}

/// Keeps the peer list (which is sent to brokers) and the configuration file in sync with the membership. Returns only
/// if the store fails.
pub(crate) async fn follow(controller: &Controller) -> io::Error {
    let mut followed = None;
    loop {
        let changed = controller.metrics_changed.notified();
        let stored = controller.raft.metrics().borrow().membership_config.clone();
        if followed.as_ref() == Some(&stored) {
            changed.await;
        } else if let Err(error) = adopt(controller, stored.membership()).await {
            return error;
        } else {
            followed = Some(stored);
        }
    }
}

async fn adopt(controller: &Controller, membership: &Membership) -> io::Result<()> {
    let options = &controller.options;
    let current = options.peers.borrow().clone();
    let Some(members) = members::named(membership, &current).filter(|members| !members.is_empty()) else {
        return Ok(());
    };
    let Some(peers) = current.with_members(members) else {
        tracing::warn!("this controller was removed from the cluster and can be stopped");
        return Ok(());
    };
    if peers != current {
        tracing::info!(peers = peers.text(), "the controller membership has changed");
        options.peers.replace(peers.clone());
    }
    let mut identity = controller.identity.borrow().clone();
    identity.known_lists.insert(peers.names());
    controller.set_identity(identity).await?;

    let is_final = membership.get_joint_config().len() == 1 && membership.learner_ids().next().is_none();
    let (key, text) = (options.peers_key, peers.text());
    let configured = Peers::parse(options.settings.get().text(key), &peers.own().name);
    if is_final && !configured.is_ok_and(|configured| configured.names() == peers.names()) {
        match options.settings.set(key, &text).await {
            Ok(()) => tracing::warn!(
                key,
                peers = text,
                "replaced the configured peer list with the stored membership"
            ),
            Err(error) => tracing::warn!(
                %error,
                "the configured peer list is outdated and the stored membership applies; fix: set {key}={text}"
            ),
        }
    }
    Ok(())
}
