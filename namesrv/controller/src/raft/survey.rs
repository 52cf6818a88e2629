//! Polls other controllers for their Raft state. Used for joining, membership changes and the startup check.

use crate::raft::peers::{Peer, Peers};
use crate::raft::{Membership, RPC_TIMEOUT, Rpc, members};
use bytes::Bytes;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{LogId, Vote};
use protocol::frame::Frame;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{RequestError, RpcClient};
use runtime::sync::join_all;
use serde::{Deserialize, Serialize};

/// A controller's progress towards becoming a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The controller's store is empty, and it has not discovered a cluster yet.
    Undecided,
    /// A cluster exists, and this controller has not caught up with it.
    Joining,
    Voting,
}

/// The response to [`Rpc::STATUS`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) name: String,
    pub(crate) founders: String,
    pub(crate) stage: Stage,
    pub(crate) vote: Vote<u64>,
    pub(crate) last_log_id: Option<LogId<u64>>,
    /// The membership, with the node names and addresses known to the responder.
    pub(crate) membership: Membership,
    /// The responder runs version 0.1, and the status is derived from its response to a vote request.
    #[serde(skip)]
    pub(crate) is_legacy: bool,
}

impl Status {
    /// Whether a leader has ever replicated entries to this controller. Entry 0 does not count: it is the initial
    /// membership, which each founding member writes locally.
    pub(crate) fn has_log(&self) -> bool {
        self.last_log_id.is_some_and(|last| last.index > 0)
    }
}

/// Why a controller's status is unavailable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("{remark}")]
    Rejected { remark: String },
    /// A version 0.1 controller responded to the vote request with this Raft error.
    #[error("{0}")]
    Vote(serde_json::Value),
    #[error("the controller at {address} is named {name}")]
    WrongName { address: String, name: String },
}

impl StatusError {
    fn rejected(response: &Frame) -> StatusError {
        let remark = response.remark().unwrap_or_default().into_owned();
        StatusError::Rejected { remark }
    }
}

/// Queries the status of `targets`, and returns the responses that carry the expected controller name.
pub(crate) async fn survey(rpc: &RpcClient, configured: &Peers, targets: &[Peer]) -> Vec<Status> {
    let statuses = join_all(targets.iter().map(|peer| status(rpc, configured, peer))).await;
    statuses.into_iter().flatten().collect()
}

/// The status of one controller.
///
/// # Errors
/// The controller does not respond, or a controller with another name responds.
pub(crate) async fn status(rpc: &RpcClient, configured: &Peers, peer: &Peer) -> Result<Status, StatusError> {
    let response = invoke(rpc, peer, Rpc::STATUS, Vec::new()).await?;
    let status = match response.response_code() {
        ResponseCode::SUCCESS => serde_json::from_slice(response.body())?,
        ResponseCode::CONTROLLER_NOT_LEADER | ResponseCode::REQUEST_CODE_NOT_SUPPORTED => {
            legacy_status(rpc, configured, peer).await?
        }
        _ => return Err(StatusError::rejected(&response)),
    };
    if status.name != peer.name {
        // The next connection resolves the host name again.
        rpc.disconnect(&peer.address);
        return Err(StatusError::WrongName {
            address: peer.address.clone(),
            name: status.name,
        });
    }
    Ok(status)
}

/// Derives the status of a version 0.1 controller from a vote request. That version has no status request, and its
/// response to [`Rpc::HAS_BEGUN`] is wrong after a restart. Requesting the lowest possible vote has no side effects,
/// and the response carries the controller's vote and the end of its log.
async fn legacy_status(rpc: &RpcClient, configured: &Peers, peer: &Peer) -> Result<Status, StatusError> {
    let probe = serde_json::to_vec(&VoteRequest::<u64>::new(Vote::default(), None))?;
    let response = invoke(rpc, peer, Rpc::VOTE, probe).await?;
    let (stage, vote, last_log_id) = match response.response_code() {
        ResponseCode::SUCCESS => {
            let result: Result<VoteResponse<u64>, serde_json::Value> = serde_json::from_slice(response.body())?;
            let state = result.map_err(StatusError::Vote)?;
            (Stage::Voting, state.vote, state.last_log_id)
        }
        ResponseCode::CONTROLLER_INVALID_REQUEST => (Stage::Undecided, Vote::default(), None),
        _ => return Err(StatusError::rejected(&response)),
    };
    Ok(Status {
        name: peer.name.clone(),
        founders: configured.names(),
        stage,
        vote,
        last_log_id,
        membership: Membership::new(vec![configured.ids()], members::nodes(configured)),
        is_legacy: true,
    })
}

async fn invoke(rpc: &RpcClient, peer: &Peer, code: RequestCode, body: Vec<u8>) -> Result<Frame, RequestError> {
    let body = Bytes::from(body);
    let send = || rpc.invoke(&peer.address, code, |_header| {}, body.clone(), RPC_TIMEOUT);
    let response = match send().await {
        // The cached connection may date from before the peer restarted.
        Err(RequestError::Closed { .. }) => send().await,
        response => response,
    };
    response.inspect_err(|_error| rpc.disconnect(&peer.address))
}
