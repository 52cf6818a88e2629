//! Queue locks that a majority of the replica group grants (lockInStrictMode), for groups without controllers.
//!
//! Any two majorities share a broker, so a master and an acting master cannot grant a queue to different consumers. An
//! unknown or unreachable member counts as a refusal.

use crate::master_lookup::Peer;
use crate::name_server_requests;
use crate::replica::Replica;
use bytes::Bytes;
use protocol::body::group::{LockBatchRequestBody, LockBatchResponseBody};
use protocol::body::queue::WireQueue;
use protocol::body::{BodyError, from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{NoRequests, RequestError, RpcClient};
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a request to a member or a name server. Clients wait 1 s for a lock.
const TIMEOUT: Duration = Duration::from_millis(800);
/// Maximum age of the cached member list before it is fetched again.
const MEMBERS_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{address}: {source}")]
    Unreachable { address: String, source: RequestError },
    #[error("{address} rejected the request: {remark}")]
    Rejected { address: String, remark: String },
    #[error("failed to parse a response: {0}")]
    InvalidBody(#[from] BodyError),
}

/// The votes on one lock request, including this broker's own.
struct Vote {
    grants: RefCell<BTreeMap<WireQueue, usize>>,
    pending: Cell<usize>,
    responses: Cell<usize>,
    last_failure: RefCell<Option<Failure>>,
    changed: Notify,
}

impl Vote {
    fn count(&self, response: Result<LockBatchResponseBody, Failure>) {
        match response {
            Ok(body) => {
                let granted: BTreeSet<WireQueue> = body.lock_ok_mq_set.into_iter().collect();
                for (queue, count) in self.grants.borrow_mut().iter_mut() {
                    *count += usize::from(granted.contains(queue));
                }
                self.responses.update(|count| count + 1);
            }
            Err(failure) => *self.last_failure.borrow_mut() = Some(failure),
        }
        self.pending.update(|count| count - 1);
        self.changed.notify_one();
    }
}

/// Asks the other members to grant the locks in `body`, which are already granted locally. Returns the locks granted by
/// `quorum` brokers as soon as the outcome is known.
#[runtime::boxed(?Send)]
pub async fn lock(replica: &Rc<Replica>, quorum: usize, body: LockBatchRequestBody) -> Vec<WireQueue> {
    let votes: BTreeMap<WireQueue, usize> = body.mq_set.iter().map(|queue| (queue.clone(), 1)).collect();
    let (members, body) = (members(replica).await, encode(body));
    let vote = Rc::new(Vote {
        grants: RefCell::new(votes),
        pending: Cell::new(members.len()),
        responses: Cell::new(1),
        last_failure: RefCell::default(),
        changed: Notify::new(),
    });
    for member in members {
        let (body, vote) = (body.clone(), Rc::clone(&vote));
        runtime::spawn(async move {
            let response = request(&member, RequestCode::LOCK_BATCH_MQ, body).await;
            vote.count(response.and_then(|frame| Ok(from_slice(frame.body())?)));
        });
    }
    while vote.pending.get() > 0 && vote.grants.borrow().values().any(|count| *count < quorum) {
        vote.changed.notified().await;
    }
    let (grants, responses) = (vote.grants.take(), vote.responses.get());
    if !grants.is_empty()
        && !replica.coordination().members.lacks_quorum.replace(responses < quorum)
        && responses < quorum
    {
        let error = vote.last_failure.take().map(tracing::field::display);
        tracing::warn!(
            responses,
            quorum,
            error,
            "too few brokers of the group responded; granting no queue locks"
        );
    }
    grants
        .into_iter()
        .filter_map(|(queue, count)| (count >= quorum).then_some(queue))
        .collect()
}

/// Releases locks on the other members. If a release fails, the lock eventually expires on that member.
#[runtime::boxed(?Send)]
pub async fn unlock(replica: &Rc<Replica>, body: LockBatchRequestBody) {
    let body = encode(body);
    for member in members(replica).await {
        let body = body.clone();
        runtime::spawn(async move { request(&member, RequestCode::UNLOCK_BATCH_MQ, body).await });
    }
}

fn encode(body: LockBatchRequestBody) -> Bytes {
    to_java_json(&LockBatchRequestBody {
        only_this_broker: true,
        ..body
    })
    .into()
}

/// Returns the other members of the replica group. Waits for a name server lookup only if no member is known.
async fn members(replica: &Rc<Replica>) -> Vec<Rc<Peer>> {
    let members = &replica.coordination().members;
    if members
        .fetched_at
        .get()
        .is_none_or(|at| at.elapsed() >= MEMBERS_AGE_MAX)
    {
        members.fetched_at.set(Some(Instant::now()));
        let fetching = runtime::spawn(fetch_members(Rc::clone(replica)));
        if members.peers.borrow().is_empty() {
            fetching.await;
        }
    }
    members.peers.borrow().values().cloned().collect()
}

async fn fetch_members(replica: Rc<Replica>) {
    let (settings, members) = (replica.settings(), &replica.coordination().members);
    let rpc = members
        .rpc
        .get_or_init(|| RpcClient::new(replica.connections.clone(), Rc::new(NoRequests)));
    for name_server in settings.config.name_servers() {
        let mut addresses = name_server_requests::members(&settings, rpc, &name_server, TIMEOUT).await;
        // This broker must not vote twice, not even under an outdated address.
        addresses.retain(|id, address| *id != settings.broker_id() && *address != settings.broker_address);
        if addresses.is_empty() {
            continue;
        }
        let mut verified = members.peers.take();
        let peer = |address: String| {
            let peer = verified
                .remove(&address)
                .unwrap_or_else(|| Rc::new(replica.peer(rpc, &address)));
            (address, peer)
        };
        members.peers.replace(addresses.into_values().map(peer).collect());
        return;
    }
}

async fn request(member: &Peer, code: RequestCode, body: Bytes) -> Result<Frame, Failure> {
    let response = member.invoke(code, |_none| {}, body, TIMEOUT).await;
    let address = member.address.clone();
    match response {
        Ok(frame) if frame.response_code() == ResponseCode::SUCCESS => Ok(frame),
        Ok(frame) => Err(Failure::Rejected {
            address,
            remark: frame.remark().unwrap_or_default().into_owned(),
        }),
        Err(source) => {
            // The connection may be half open.
            member.disconnect();
            Err(Failure::Unreachable { address, source })
        }
    }
}
