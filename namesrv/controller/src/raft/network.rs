//! Raft transport: openraft's messages as JSON in remoting frames, on the port that brokers and mqadmin also use.

use crate::consent::{Proposal, Reply};
use crate::groups::Refused;
use crate::members::Identity;
use crate::peers::{Peer, Peers};
use crate::raft::releases::{self, Releases};
use crate::raft::{Node, RPC_TIMEOUT, Types};
use crate::server::Controller;
use crate::survey::Stage;
use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{RaftNetwork, RaftNetworkFactory, Snapshot, SnapshotMeta, Vote};
use protocol::body::lenient::ElementLimits;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::RpcClient;
use runtime::Instant;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Delay before retrying an unreachable controller.
const PAUSE: Duration = Duration::from_millis(100);

/// The header field with the sender's [`Identity::founders`]. Version 0.1 does not send it.
const FOUNDERS: &str = "founders";
/// The header field with the name of the controller that a request is for. Earlier releases neither send nor check it.
const RECIPIENT: &str = "recipient";
/// The response to a request that is for another controller.
const WRONG_RECIPIENT: ResponseCode = ResponseCode(19_290);

/// The request codes that [`handle_request`] serves. They are well outside the range that RocketMQ uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rpc;

impl Rpc {
    pub(crate) const APPEND: RequestCode = RequestCode(19_201);
    pub(crate) const VOTE: RequestCode = RequestCode(19_202);
    pub(crate) const SNAPSHOT: RequestCode = RequestCode(19_203);
    /// Sent by version 0.1: the response has a body if this controller has a log.
    pub(crate) const HAS_BEGUN: RequestCode = RequestCode(19_204);
    /// The response is a [`crate::survey::Status`].
    pub(crate) const STATUS: RequestCode = RequestCode(19_205);
    /// The request is a [`Proposal`].
    pub(crate) const CONSENT: RequestCode = RequestCode(19_209);
}

#[derive(Debug, Serialize, Deserialize)]
struct WholeSnapshot {
    vote: Vote<u64>,
    meta: SnapshotMeta<u64, Node>,
    text: String,
}

/// Creates the clients for the other controllers.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    rpc: RpcClient,
    peers: Rc<RefCell<Peers>>,
    identity: Rc<RefCell<Identity>>,
    /// The controllers whose last request failed.
    unreachable: Rc<RefCell<BTreeSet<u64>>>,
    /// When each controller was sent its first request since its last response.
    silent_since: Rc<RefCell<BTreeMap<u64, Instant>>>,
    pub(crate) releases: Rc<RefCell<Releases>>,
}

/// The client for one other controller.
#[derive(Debug)]
pub(crate) struct PeerClient {
    network: Network,
    id: u64,
    node: Node,
}

impl Network {
    pub(crate) fn new(rpc: RpcClient, peers: Rc<RefCell<Peers>>, identity: Rc<RefCell<Identity>>) -> Network {
        Network {
            rpc,
            peers,
            identity,
            unreachable: Rc::default(),
            silent_since: Rc::default(),
            releases: Rc::default(),
        }
    }

    /// Sends a request. Logs only when a controller becomes unreachable or reachable again, not on every attempt.
    async fn invoke(&self, id: u64, peer: &Peer, code: RequestCode, body: Bytes) -> io::Result<Frame> {
        let address = &peer.address;
        let header = |out: &mut HeaderWriter<'_>| {
            out.put(FOUNDERS, &self.identity.borrow().founders);
            out.put(RECIPIENT, &peer.name);
            out.put_bool(releases::FIELD, true);
        };
        self.reconnect_if_silent(id, address);
        let response = self.rpc.invoke(address, code, header, body, RPC_TIMEOUT).await;
        let response = response.map_err(io::Error::other).and_then(|frame| {
            self.silent_since.borrow_mut().remove(&id);
            match frame.response_code() {
                ResponseCode::SUCCESS => self.observe(id, &frame),
                WRONG_RECIPIENT => {
                    // The next connection resolves the host name again.
                    self.rpc.disconnect(address);
                    return Err(io::Error::other(frame.remark().unwrap_or_default().into_owned()));
                }
                _ => {}
            }
            Ok(frame)
        });
        let mut unreachable = self.unreachable.borrow_mut();
        match &response {
            Ok(_) if unreachable.remove(&id) => tracing::info!(address, "controller is reachable again"),
            Err(error) if unreachable.insert(id) => {
                tracing::warn!(address, %error, "controller is unreachable; will retry")
            }
            _ => {}
        }
        response
    }

    /// After packet loss has ended, TCP's backoff can stall a connection for minutes. This runs before a request,
    /// because Raft can cancel one before it times out.
    fn reconnect_if_silent(&self, id: u64, address: &str) {
        let mut silent = self.silent_since.borrow_mut();
        let since = silent.entry(id).or_insert_with(Instant::now);
        if since.elapsed() >= 2 * RPC_TIMEOUT {
            *since = Instant::now();
            self.rpc.disconnect(address);
        }
    }

    pub(crate) async fn propose(&self, id: u64, proposal: &Proposal) -> Reply {
        let Some(peer) = self.peers.borrow().get(id).cloned() else {
            return Reply::Unreachable;
        };
        let body = serde_json::to_vec(proposal).expect("a proposal is JSON");
        let Ok(response) = self.invoke(id, &peer, Rpc::CONSENT, body.into()).await else {
            return Reply::Unreachable;
        };
        match response.response_code() {
            ResponseCode::SUCCESS if response.body()[..] == *b"true" => Reply::Agrees,
            ResponseCode::SUCCESS => Reply::Objects,
            // A follower of version 0.1 responds to every unknown request that it is not the leader.
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::CONTROLLER_NOT_LEADER => {
                self.observe(id, &response);
                Reply::Unsupported
            }
            _ => Reply::Unreachable,
        }
    }

    fn observe(&self, sender: u64, frame: &Frame) {
        self.releases.borrow_mut().observe(sender, frame);
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, id: u64, node: &Node) -> PeerClient {
        PeerClient {
            network: self.clone(),
            id,
            node: node.clone(),
        }
    }
}

impl PeerClient {
    /// Returns the peer's name and address. The configured address takes precedence, because it can change
    /// without a membership change.
    fn peer(&self) -> Peer {
        let peers = self.network.peers.borrow();
        let peer = match self.node.name.as_str() {
            "" => peers.get(self.id),
            name => peers.find(name).map(|(_id, peer)| peer),
        };
        peer.cloned().unwrap_or_else(|| self.node.clone().into())
    }

    async fn call<A: DeserializeOwned>(&self, code: RequestCode, request: &impl Serialize) -> io::Result<A> {
        let body = serde_json::to_vec(request).map_err(io::Error::other)?;
        let response = self.network.invoke(self.id, &self.peer(), code, body.into()).await?;
        if response.response_code() != ResponseCode::SUCCESS {
            return Err(io::Error::other(response.remark().unwrap_or_default().into_owned()));
        }
        serde_json::from_slice(response.body()).map_err(io::Error::other)
    }

    /// Sends a replication request, and sleeps if it fails. openraft's own backoff uses tokio's unseeded RNG, which
    /// would make simulations nondeterministic.
    async fn replicate<A: DeserializeOwned>(
        &self,
        code: RequestCode,
        request: &impl Serialize,
    ) -> Result<A, NetworkError> {
        let response = self.call(code, request).await;
        if response.is_err() {
            runtime::sleep(PAUSE).await;
        }
        response.map_err(|error| NetworkError::new(&error))
    }
}

type Failed = RPCError<u64, Node, RaftError<u64>>;

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        let response: Result<_, RaftError<u64>> = self.replicate(Rpc::APPEND, &request).await?;
        response.map_err(|error| RemoteError::new(self.id, error).into())
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _option: RPCOption) -> Result<VoteResponse<u64>, Failed> {
        let response = self.call::<Result<_, RaftError<u64>>>(Rpc::VOTE, &request);
        let response = response.await.map_err(|error| Unreachable::new(&error))?;
        response.map_err(|error| RemoteError::new(self.id, error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<Types>,
        _cancel: impl Future<Output = ReplicationClosed> + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let text = String::from_utf8(*snapshot.snapshot).map_err(|error| NetworkError::new(&error))?;
        let request = WholeSnapshot {
            vote,
            meta: snapshot.meta,
            text,
        };
        let response: Result<_, Fatal<u64>> = self.replicate(Rpc::SNAPSHOT, &request).await?;
        response.map_err(|error| StreamingError::RemoteError(RemoteError::new(self.id, error)))
    }
}

/// Rejects a request that is for another controller or cluster. After an address has moved, the sender would otherwise
/// count this controller's vote and log as those of the previous owner.
pub(crate) fn check_recipient(controller: &Controller, request: &Frame) -> Result<(), Refused> {
    let differs = |field, own: &str| request.ext().get(field).is_some_and(|value| value.to_cow() != own);
    let peers = controller.options.peers.borrow();
    let name = &peers.own().name;
    if differs(RECIPIENT, name) {
        let remark = format!("this address belongs to controller {name}; fix: correct the peer list or the DNS record");
        return Err(Refused::new(WRONG_RECIPIENT, remark));
    }
    if differs(FOUNDERS, &controller.identity.borrow().founders) {
        let remark = "this controller has not joined the sender's cluster".to_owned();
        return Err(Refused::new(WRONG_RECIPIENT, remark));
    }
    Ok(())
}

/// Handles a request from another controller.
///
/// # Errors
/// The request is malformed or comes from this controller, or this controller has not caught up enough to take part.
pub(crate) async fn handle_request(controller: &Controller, request: &Frame) -> io::Result<Vec<u8>> {
    let (raft, newcomer, body) = (&controller.raft, &controller.newcomer, request.body());
    // A snapshot is one string, whose size grows with the cluster.
    if request.request_code() != Rpc::SNAPSHOT {
        ElementLimits::REQUEST.check(body).map_err(io::Error::other)?;
    }
    let not_caught_up = || {
        Err(io::Error::other(
            "this controller has not caught up with the cluster yet",
        ))
    };
    // If a peer's address leads to this controller, its own responses would count as that peer's.
    let check_sender = |vote: &Vote<u64>| match vote.leader_id.node_id == controller.identity.borrow().id {
        true => Err(io::Error::other(
            "the request comes from this controller itself; fix: give each controller its own address and id",
        )),
        false => {
            controller.network.observe(vote.leader_id.node_id, request);
            Ok(())
        }
    };
    let response = match request.request_code() {
        Rpc::HAS_BEGUN => {
            let begun = controller.status().await.map_err(io::Error::other)?.has_log();
            return Ok(if begun { b"yes".to_vec() } else { Vec::new() });
        }
        Rpc::STATUS => serde_json::to_vec(&controller.status().await.map_err(io::Error::other)?),
        Rpc::CONSENT => {
            let agrees = controller.handle_proposal(serde_json::from_slice(body)?).await;
            serde_json::to_vec(&agrees.map_err(io::Error::other)?)
        }
        Rpc::APPEND => {
            let request: AppendEntriesRequest<Types> = serde_json::from_slice(body)?;
            check_sender(&request.vote)?;
            if !newcomer.accepts(&request.vote) {
                return not_caught_up();
            }
            serde_json::to_vec(&raft.append_entries(request).await)
        }
        Rpc::VOTE if newcomer.stage() != Stage::Voting => return not_caught_up(),
        Rpc::VOTE => {
            let request: VoteRequest<u64> = serde_json::from_slice(body)?;
            check_sender(&request.vote)?;
            serde_json::to_vec(&raft.vote(request).await)
        }
        _ => {
            let whole: WholeSnapshot = serde_json::from_slice(body)?;
            check_sender(&whole.vote)?;
            if !newcomer.accepts(&whole.vote) {
                return not_caught_up();
            }
            let snapshot = Snapshot {
                meta: whole.meta,
                snapshot: Box::new(whole.text.into_bytes()),
            };
            serde_json::to_vec(&raft.install_full_snapshot(whole.vote, snapshot).await)
        }
    };
    Ok(response?)
}
