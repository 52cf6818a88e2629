//! The controllers, as a broker asks them: the one that leads, found by what the others say, or by trying all.

use crate::known_controllers::{KnownControllers, is_reachable};
use bytes::Bytes;
use config::BrokerConfig;
use protocol::body::controller::SyncStateSet;
use protocol::body::from_slice;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::controller::{ControllerMetadataResponse, GroupRequest, GroupStateHeader};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{RequestError, RpcClient};
use runtime::Instant;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long one controller may take; a change needs the others' disks.
const LIMIT: Duration = Duration::from_millis(800);
/// The same for one that has just let that pass. The others name it as their leader until they have another one, which gives brokers less than
/// [`LIMIT`] to be heard.
const SILENT_LIMIT: Duration = Duration::from_millis(150);
/// So long that holds: controllers have elected by then.
const SILENT_FOR: Duration = Duration::from_secs(2);

/// The controllers of a broker.
#[derive(Debug)]
pub(crate) struct Controllers {
    known: KnownControllers,
    rpc: RpcClient,
    /// The one that answered last, or that another one has named since.
    leader: RefCell<Option<String>>,
    /// Who has named the others last.
    named_by: RefCell<Option<String>>,
    /// Who has last let its time pass, and when.
    silent: RefCell<Option<(String, Instant)>>,
}

/// Why there is no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// No controller that leads was found.
    #[error("{0}")]
    Nobody(String),
    /// The one that leads says no.
    #[error("{remark}")]
    Refused {
        /// Its code.
        code: ResponseCode,
        /// Why.
        remark: String,
    },
}

/// A group as controllers see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The master's id, if there is one.
    pub master: Option<i64>,
    /// Where clients reach it.
    pub master_address: String,
    /// Where its log is copied from.
    pub master_ha_address: String,
    /// How often a master was elected.
    pub master_epoch: i32,
    /// Who has all that is acknowledged.
    pub in_sync: BTreeSet<i64>,
    /// How often that has changed.
    pub in_sync_epoch: i32,
    /// Another one when the controllers have begun anew with the group; older ones do not say it.
    pub history: String,
}

impl GroupState {
    /// What an answer or a notice says.
    ///
    /// # Errors
    /// One that is no such answer.
    pub fn read(frame: &Frame) -> Result<GroupState, Failure> {
        let unreadable = |error: String| Failure::Nobody(format!("a controller's answer cannot be read: {error}"));
        let header = GroupStateHeader::decode(frame.ext()).map_err(|error| unreadable(error.to_string()))?;
        let body: SyncStateSet = from_slice(frame.body()).map_err(|error| unreadable(error.to_string()))?;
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

    /// What is newer has the greater one.
    #[must_use]
    pub fn epochs(&self) -> (i32, i32) {
        (self.master_epoch, self.in_sync_epoch)
    }
}

impl Controllers {
    /// Those that the configuration names, and those that they have named before.
    pub(crate) async fn of(config: &BrokerConfig, rpc: RpcClient) -> Controllers {
        Controllers {
            known: KnownControllers::read(config).await,
            rpc,
            leader: RefCell::default(),
            named_by: RefCell::default(),
            silent: RefCell::default(),
        }
    }

    /// Asks the controller that leads.
    ///
    /// # Errors
    /// [`Failure`]
    pub(crate) async fn ask(
        &self,
        code: RequestCode,
        header: impl Fn(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Frame, Failure> {
        let mut problem = "controllerAddr is empty".to_owned();
        let mut tried = Vec::new();
        while let Some(address) = self.next(&tried) {
            match self.invoke(&address, code, &header, body.clone()).await {
                Ok(frame) if frame.response_code() == ResponseCode::CONTROLLER_NOT_LEADER => {
                    problem = frame.remark().unwrap_or_default().into_owned();
                    let leader = self.ask_for_others(&address).await;
                    self.leader.replace(leader);
                }
                Ok(frame) => {
                    self.leader.replace(Some(address.clone()));
                    if let Some(peers) = frame.ext().get("peers") {
                        self.known.learn(&address, &peers.to_cow());
                    } else if self.named_by.borrow().as_ref() != Some(&address) {
                        let _itself = self.ask_for_others(&address).await;
                    }
                    if frame.response_code() == ResponseCode::SUCCESS {
                        return Ok(frame);
                    }
                    return Err(Failure::Refused {
                        code: frame.response_code(),
                        remark: frame.remark().unwrap_or_default().into_owned(),
                    });
                }
                Err(error) => {
                    // It may hang: the next request makes a new connection.
                    self.rpc.disconnect(&address);
                    problem = format!("controller {address}: {error}");
                }
            }
            tried.push(address);
        }
        Err(Failure::Nobody(problem))
    }

    async fn invoke(
        &self,
        address: &str,
        code: RequestCode,
        header: &dyn Fn(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Frame, RequestError> {
        let lately = |(silent, at): &(String, Instant)| silent == address && at.elapsed() < SILENT_FOR;
        let was_silent = self.silent.borrow().as_ref().is_some_and(lately);
        let limit = if was_silent { SILENT_LIMIT } else { LIMIT };
        let answer = self.rpc.invoke(address, code, header, body, limit).await;
        match answer {
            Err(RequestError::TimedOut { .. }) if !was_silent => {
                *self.silent.borrow_mut() = Some((address.to_owned(), Instant::now()));
            }
            Ok(_) if was_silent => *self.silent.borrow_mut() = None,
            _ => {}
        }
        answer
    }

    /// Who is asked next.
    fn next(&self, tried: &[String]) -> Option<String> {
        let first = self.leader.borrow().clone();
        let mut all = first.into_iter().chain(self.known.all());
        all.find(|address| !tried.contains(address))
    }

    /// Has a controller name all of them, and gives the one that leads, as far as it knows.
    async fn ask_for_others(&self, address: &str) -> Option<String> {
        let code = RequestCode::CONTROLLER_GET_METADATA_INFO;
        let answer = self.rpc.invoke(address, code, |_none| {}, Bytes::new(), LIMIT).await;
        let named = ControllerMetadataResponse::decode(answer.ok()?.ext()).ok()?;
        self.known.learn(address, &named.peers.unwrap_or_default());
        self.named_by.replace(Some(address.to_owned()));
        let leader = named.controller_leader_address;
        leader.filter(|leader| is_reachable(address, leader))
    }

    /// How a group is.
    ///
    /// # Errors
    /// [`Failure`]
    pub(crate) async fn group(&self, cluster_name: &str, broker_name: &str) -> Result<GroupState, Failure> {
        let header = GroupRequest {
            cluster_name: cluster_name.to_owned(),
            broker_name: broker_name.to_owned(),
        };
        let asked = self.ask(
            RequestCode::CONTROLLER_GET_REPLICA_INFO,
            |out| header.encode(out),
            Bytes::new(),
        );
        GroupState::read(&asked.await?)
    }
}
