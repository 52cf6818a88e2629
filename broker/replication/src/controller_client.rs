//! The broker's client for the controllers. It finds the leader by following redirects, or by trying each controller.

use crate::dns_lookup::DnsLookup;
use crate::known_controllers::{KnownControllers, is_reachable};
use bytes::Bytes;
use config::BrokerConfig;
use controller::tasks::presence::{COPY_INTERVAL, SENDS_COPIES};
use protocol::body::controller::SyncStateSet;
use protocol::body::{BodyError, from_slice};
use protocol::frame::Frame;
use protocol::header::controller::{ControllerMetadataResponse, GroupRequest, GroupStateHeader};
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{RequestError, RpcClient, TooOld};
use runtime::Instant;
use runtime::sync::{Either, join_all, race};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a request to one controller. It allows for a majority of the controllers to persist a state change.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);
/// Shortened timeout for a controller that has just timed out. The other controllers keep reporting it as leader until
/// they elect a new one, and the new leader then expects broker heartbeats in less than [`REQUEST_TIMEOUT`].
const SHORT_TIMEOUT: Duration = Duration::from_millis(150);
/// How long the shorter timeout applies. The controllers have elected a new leader by then.
const SHORT_TIMEOUT_PERIOD: Duration = Duration::from_secs(2);
/// The minimum interval between DNS lookups while no controller responds.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// Sends requests to the controller leader.
#[derive(Debug)]
pub(crate) struct ControllerClient {
    known: KnownControllers,
    /// The configured addresses to resolve if fetchControllerAddrByDnsLookup is set.
    dns_names: Vec<String>,
    dns: Rc<DnsLookup>,
    last_lookup: Cell<Option<Instant>>,
    pub(crate) rpc: RpcClient,
    /// The presumed leader: the last controller that responded, or the leader that another controller has reported
    /// since.
    leader: RefCell<Option<String>>,
    /// The controller that last reported the peer list.
    peers_source: RefCell<Option<String>>,
    /// The controller that last timed out, and when.
    timed_out: RefCell<Option<(String, Instant)>>,
}

/// A failed request to the controllers.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    #[error("controllerAddr is empty")]
    NotConfigured,
    /// The reported leader, or the last controller that was tried, did not respond.
    #[error("controller {address}: {source}")]
    Unreachable { address: String, source: RequestError },
    /// No leader was found, and the last controller that was tried is not the leader.
    #[error("{remark}")]
    NotLeader { remark: String },
    /// The leader rejected the request.
    #[error("{remark}")]
    Rejected { code: ResponseCode, remark: String },
    #[error(transparent)]
    TooOld(#[from] TooOld),
    #[error("failed to parse a controller's response: {0}")]
    InvalidHeader(#[from] HeaderError),
    #[error("failed to parse a controller's response: {0}")]
    InvalidBody(#[from] BodyError),
}

impl ControllerError {
    /// The error to report once another controller has redirected to `leader`. The leader's own failure is the cause.
    fn after_redirect(self, leader: Option<&str>, remark: &str) -> ControllerError {
        match &self {
            ControllerError::Unreachable { address, .. } if leader == Some(address) => self,
            _ => ControllerError::NotLeader {
                remark: remark.to_owned(),
            },
        }
    }
}

/// The state of a replica group, as the controllers report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The master's broker id.
    pub master: Option<i64>,
    /// The master's address for clients.
    pub master_address: String,
    pub master_ha_address: String,
    pub master_epoch: i32,
    /// The SyncStateSet.
    pub in_sync: BTreeSet<i64>,
    /// Increases with each change of the SyncStateSet.
    pub in_sync_epoch: i32,
    /// Identifier that changes when the controllers recreate the group. Empty if an early release
    /// created it.
    pub history: String,
}

impl GroupState {
    /// Parses a response or a notification.
    ///
    /// # Errors
    /// The header or the body is invalid.
    pub fn read(frame: &Frame) -> Result<GroupState, ControllerError> {
        let header = GroupStateHeader::decode(frame.ext())?;
        let body: SyncStateSet = from_slice(frame.body())?;
        Ok(GroupState {
            master: header.master_broker_id.filter(|id| *id > 0),
            master_address: header.master_address.unwrap_or_default(),
            master_ha_address: header.master_ha_address.unwrap_or_default(),
            master_epoch: header.master_epoch.unwrap_or(0),
            in_sync: body.sync_state_set,
            in_sync_epoch: body.sync_state_set_epoch,
            history: header.group_history.unwrap_or_default(),
        })
    }

    /// The master epoch and the SyncStateSet epoch. A newer state compares greater.
    #[must_use]
    pub fn epochs(&self) -> (i32, i32) {
        (self.master_epoch, self.in_sync_epoch)
    }
}

impl ControllerClient {
    /// Creates a client for the configured controllers and the peers that they reported earlier.
    pub(crate) async fn new(config: &BrokerConfig, rpc: RpcClient) -> ControllerClient {
        let client = ControllerClient {
            known: KnownControllers::read(config).await,
            dns_names: match config.fetch_controller_addr_by_dns_lookup {
                true => remoting::address::split_addresses(config.controllers()),
                false => Vec::new(),
            },
            dns: Rc::default(),
            last_lookup: Cell::new(None),
            rpc,
            leader: RefCell::default(),
            peers_source: RefCell::default(),
            timed_out: RefCell::default(),
        };
        client.look_up().await;
        client
    }

    /// The addresses of all controllers, in the order in which they are tried.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.dns.expand(self.known.all())
    }

    async fn look_up(&self) {
        if !self.dns_names.is_empty() && self.last_lookup.get().is_none_or(|at| at.elapsed() >= LOOKUP_INTERVAL) {
            self.last_lookup.set(Some(Instant::now()));
            let (dns, names) = (Rc::clone(&self.dns), self.dns_names.clone());
            let refresh = runtime::spawn(async move { dns.refresh(&names).await });
            // A slow resolver must not delay the next attempt at the known addresses.
            let _elapsed = runtime::timeout(REQUEST_TIMEOUT, refresh).await;
        }
    }

    /// Sends a request to the leader.
    ///
    /// # Errors
    /// No leader was found, or the leader rejected the request.
    pub(crate) async fn request(
        &self,
        code: RequestCode,
        header: impl Fn(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Frame, ControllerError> {
        if code != RequestCode::BROKER_HEARTBEAT {
            return self.request_leader(code, &header, body).await;
        }
        let header = |out: &mut HeaderWriter<'_>| {
            header(out);
            out.put_bool(SENDS_COPIES, true);
        };
        let Either::First(response) = race(self.request_leader(code, &header, body), self.send_copies(&header)).await;
        response
    }

    /// Sends copies of an overdue heartbeat to all controllers. If the leader's network is at fault, the others then
    /// keep it from replacing this broker.
    async fn send_copies(&self, header: &dyn Fn(&mut HeaderWriter<'_>)) -> Infallible {
        // The leader suspects a broker sooner if its connection has closed.
        if self
            .leader
            .borrow()
            .as_ref()
            .is_some_and(|leader| self.rpc.open_connection(leader).is_some())
        {
            runtime::sleep(COPY_INTERVAL).await;
        }
        let addresses = self.addresses();
        let senders = addresses.iter().map(async |address| {
            loop {
                let next = Instant::now() + COPY_INTERVAL;
                let response = self.rpc.invoke(
                    address,
                    RequestCode::HEARTBEAT_COPY,
                    header,
                    Bytes::new(),
                    REQUEST_TIMEOUT,
                );
                // A broker that can send but not receive must time out at the controllers.
                if let Err(RequestError::TimedOut { .. }) = response.await {
                    return;
                }
                runtime::sleep_until(next).await;
            }
        });
        join_all(senders).await;
        std::future::pending().await
    }

    async fn request_leader(
        &self,
        code: RequestCode,
        header: &dyn Fn(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Frame, ControllerError> {
        let mut last_error = ControllerError::NotConfigured;
        let mut tried = Vec::new();
        while let Some(address) = self.next(&tried) {
            match self.invoke(&address, code, header, body.clone()).await {
                Ok(frame) if frame.response_code() == ResponseCode::CONTROLLER_NOT_LEADER => {
                    let leader = self.fetch_peers(&address).await;
                    last_error = last_error.after_redirect(leader.as_deref(), &frame.remark().unwrap_or_default());
                    self.leader.replace(leader);
                }
                Ok(frame) => {
                    self.leader.replace(Some(address.clone()));
                    if let Some(peers) = frame.ext().get("peers") {
                        self.known.learn(&address, &peers.to_cow());
                    } else if self.peers_source.borrow().as_ref() != Some(&address) {
                        let _itself = self.fetch_peers(&address).await;
                    }
                    if frame.response_code() == ResponseCode::SUCCESS {
                        return Ok(frame);
                    }
                    return Err(ControllerError::Rejected {
                        code: frame.response_code(),
                        remark: frame.remark().unwrap_or_default().into_owned(),
                    });
                }
                Err(source) => {
                    // The connection may be stalled, so the next request opens a new one.
                    self.rpc.disconnect(&address);
                    last_error = ControllerError::Unreachable {
                        address: address.clone(),
                        source,
                    };
                }
            }
            tried.push(address);
        }
        self.look_up().await;
        Err(last_error)
    }

    async fn invoke(
        &self,
        address: &str,
        code: RequestCode,
        header: &dyn Fn(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Frame, RequestError> {
        let is_recent =
            |(timed_out, at): &(String, Instant)| timed_out == address && at.elapsed() < SHORT_TIMEOUT_PERIOD;
        let timed_out_recently = self.timed_out.borrow().as_ref().is_some_and(is_recent);
        let limit = if timed_out_recently {
            SHORT_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let response = self.rpc.invoke(address, code, header, body, limit).await;
        match response {
            Err(RequestError::TimedOut { .. }) if !timed_out_recently => {
                *self.timed_out.borrow_mut() = Some((address.to_owned(), Instant::now()));
            }
            Ok(_) if timed_out_recently => *self.timed_out.borrow_mut() = None,
            _ => {}
        }
        response
    }

    /// The next controller to try.
    fn next(&self, tried: &[String]) -> Option<String> {
        let first = self.leader.borrow().clone();
        let mut all = first.into_iter().chain(self.addresses());
        all.find(|address| !tried.contains(address))
    }

    /// Fetches the peer list from a controller and returns the leader that it reports.
    async fn fetch_peers(&self, address: &str) -> Option<String> {
        let code = RequestCode::CONTROLLER_GET_METADATA_INFO;
        let response = self
            .rpc
            .invoke(address, code, |_none| {}, Bytes::new(), REQUEST_TIMEOUT)
            .await;
        let metadata = ControllerMetadataResponse::decode(response.ok()?.ext()).ok()?;
        self.known.learn(address, &metadata.peers.unwrap_or_default());
        self.peers_source.replace(Some(address.to_owned()));
        let leader = metadata.controller_leader_address;
        leader.filter(|leader| is_reachable(address, leader))
    }

    /// Fetches the state of a replica group.
    ///
    /// # Errors
    /// The request fails, or the response is invalid.
    pub(crate) async fn group(&self, cluster_name: &str, broker_name: &str) -> Result<GroupState, ControllerError> {
        let header = GroupRequest {
            cluster_name: cluster_name.to_owned(),
            broker_name: broker_name.to_owned(),
        };
        let response = self.request(
            RequestCode::CONTROLLER_GET_REPLICA_INFO,
            |out| header.encode(out),
            Bytes::new(),
        );
        GroupState::read(&response.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_does_not_hide_the_failure_of_the_leader() {
        let after = |leader| {
            let failure = ControllerError::Unreachable {
                address: "a:9878".to_owned(),
                source: RequestError::TimedOut { limit: REQUEST_TIMEOUT },
            };
            failure.after_redirect(leader, "not the leader").to_string()
        };
        assert!(after(Some("a:9878")).starts_with("controller a:9878: "));
        assert_eq!([after(Some("b:9878")), after(None)], ["not the leader"; 2]);
    }
}
