//! A planned change of master that fails no request.
//!
//! The master holds new requests, completes the accepted ones, stops writing, and waits until the SyncStateSet has its
//! whole log. It then requests an election. Its log is a prefix of the new master's, so it becomes a slave without a
//! restart, keeps its connections, and forwards the held requests. If a step fails, it resumes as master.
//!
//! None of this is needed for safety. The election is an ordinary one, so a master that resumes without knowing of it
//! cannot acknowledge anything, and steps down as after a failover.

use crate::controller_client::{ControllerError, GroupState};
use crate::controller_session::ControllerSession;
use crate::controller_session::eligibility::is_connected;
use crate::replica::{Replica, demote, promote_shard};
use crate::{in_flight, registration, slave};
use bytes::Bytes;
use metadata::meta::Meta;
use protocol::header::controller::ACCEPT_LOSS;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use shard::context::{PerCore, Role};
use shard::phase::Phase;
use std::rc::Rc;
use std::time::Duration;

/// The longest time that requests are held before an election. Producers time out after 3 s.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// The part of [`HOLD_TIMEOUT`] for completing accepted requests and deliveries.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1200);
/// How much longer requests are held afterwards, until the new master is ready or this one has resumed.
const READY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the former master stays in the routes if the new one does not replace it.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A broker ID, and whether it may be elected although it has deleted unconsumed messages.
type Candidate = (i64, bool);

/// Why a broker did not hand over.
#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    #[error("this broker has a fixed role; fix: set enableControllerMode=true on the brokers of its group")]
    NoControllers,
    #[error("this broker is not the master; fix: run the command again")]
    NotMaster,
    #[error("no slave is in the SyncStateSet; fix: start a slave and wait until it is in sync")]
    NoSlave,
    #[error("broker {0} is not a slave in the SyncStateSet; fix: name another one, or wait until it is in sync")]
    NotInSync(i64),
    #[error("this broker cannot write its log, and has already requested an election; fix: check its disk")]
    NotWritable,
    #[error("the controllers have no leader or are unreachable; fix: start a majority of them and retry")]
    ControllersUnavailable,
    #[error("the SyncStateSet did not replicate the whole log within {HOLD_TIMEOUT:?}; fix: check the slaves")]
    NotReplicated,
    #[error("the controllers rejected the election: {remark}")]
    Rejected { code: ResponseCode, remark: String },
    #[error("the broker at {0} was elected but has not taken over; fix: check it and `mqadmin getSyncStateSet`")]
    SuccessorFailed(String),
    #[error("no election was confirmed within {HOLD_TIMEOUT:?}; fix: check the controllers and retry")]
    NotConfirmed,
}

/// Serves a client's request to hand over to broker `successor`, or to any slave in the SyncStateSet. Call this on
/// core 0. Returns the new state of the group. A slave that has deleted unconsumed messages needs `accepts_loss`.
///
/// # Errors
/// The broker keeps its role, or its successor has failed.
#[runtime::boxed(?Send)]
pub async fn hand_over(
    replica: &Replica,
    successor: Option<i64>,
    accepts_loss: bool,
) -> Result<GroupState, HandoverError> {
    let session = replica.local::<ControllerSession>();
    let session = session.ok_or(HandoverError::NoControllers)?;
    replica.gate.exempt(session.hand_over_to(successor, accepts_loss)).await
}

impl ControllerSession {
    pub(super) async fn hand_over_to(
        &self,
        successor: Option<i64>,
        accepts_loss: bool,
    ) -> Result<GroupState, HandoverError> {
        let _permit = self.handover_lock.acquire().await;
        let known = self.state().known().clone();
        if successor.is_some() && known.master == successor {
            return Ok(known);
        }
        let Role::Master { epoch } = self.replica.role() else {
            return Err(HandoverError::NotMaster);
        };
        let phase = |replica: Rc<Replica>| async move { replica.phase() };
        if self
            .replica
            .call_all(phase)
            .await
            .iter()
            .any(|phase| *phase != Phase::Master)
        {
            return Err(HandoverError::NotMaster);
        }
        let ids = self.candidates(&known, successor)?;
        // A slave that has every backlog is preferred.
        let rounds = [false, true].into_iter().filter(|lossy| accepts_loss || !lossy);
        let candidates: Vec<Candidate> = rounds
            .flat_map(|lossy| ids.iter().map(move |id| (*id, lossy)))
            .collect();
        if self.unfit().await.is_some() {
            return Err(HandoverError::NotWritable);
        }
        let started = Instant::now();
        let elected = self.switch(&candidates, started).await;
        // The role is settled before the gates open. The held requests would otherwise reach shards that refuse
        // appends.
        if elected.is_ok() {
            self.become_slave().await;
        } else {
            // If the disk stalls, the next heartbeat reports the unwritable shards and causes an election.
            let resumed = self.replica.call_all(move |replica| resume(replica, epoch));
            let _elapsed = runtime::timeout(READY_TIMEOUT, resumed).await;
        }
        let open = |replica: Rc<Replica>| async move {
            if replica.phase() == Phase::HandingOver {
                replica.enter(Phase::Master);
            }
            replica.gate.open();
        };
        self.replica.call_all(open).await;
        let state = self.state().known().clone();
        let outcome = match elected {
            Ok(()) => self.await_successor(state, started.elapsed()).await,
            Err(error) => Err(error),
        };
        // Only now may this broker register as a slave. Before its successor is in the routes, that would leave them
        // without a master.
        let finish = |replica: Rc<Replica>| async move {
            if replica.phase() == Phase::HandedOver {
                replica.enter(Phase::Slave);
            }
        };
        self.replica.call_all(finish).await;
        self.control.pending_registration.request();
        outcome
    }

    /// Waits until the new master accepts this slave, and has replaced it in the routes.
    async fn await_successor(&self, state: GroupState, held: Duration) -> Result<GroupState, HandoverError> {
        let mut outcome = Err(HandoverError::SuccessorFailed(state.master_address.clone()));
        let replaced = async {
            self.await_all(is_connected).await;
            runtime::mark!("master handed over");
            tracing::info!(master = state.master_address, ?held, "handed over to a new master");
            outcome = Ok(self.state().known().clone());
            registration::await_new_master(&self.replica, &self.controllers.rpc).await;
        };
        let _elapsed = runtime::timeout(ROUTE_TIMEOUT, replaced).await;
        outcome
    }

    fn candidates(&self, known: &GroupState, successor: Option<i64>) -> Result<Vec<i64>, HandoverError> {
        if known.master != Some(self.own_id()) || self.state().is_stopping() {
            return Err(HandoverError::NotMaster);
        }
        let is_candidate = |id: &i64| *id != self.own_id() && successor.is_none_or(|successor| successor == *id);
        let candidates: Vec<i64> = known.in_sync.iter().copied().filter(is_candidate).collect();
        if candidates.is_empty() {
            return Err(successor.map_or(HandoverError::NoSlave, HandoverError::NotInSync));
        }
        // Requests would be held until the timeout, for an election that cannot take place.
        if self.state().heartbeat_failed {
            return Err(HandoverError::ControllersUnavailable);
        }
        Ok(candidates)
    }

    /// Stops writing and has a candidate elected.
    async fn switch(&self, candidates: &[Candidate], started: Instant) -> Result<(), HandoverError> {
        let left = |limit: Duration| limit.saturating_sub(started.elapsed());
        let close = |replica: Rc<Replica>| async move {
            replica.enter(Phase::HandingOver);
            replica.gate.close();
        };
        self.replica.call_all(close).await;
        runtime::mark!("handover holds requests");
        // A slow request that does not write, such as a query, must not prevent the handover.
        let _elapsed = runtime::timeout(left(DRAIN_TIMEOUT), in_flight::drain(&self.replica)).await;
        // `stop_writing` cancels the delivery tasks, and the next master would repeat a delivery that was cut short.
        let limit = left(DRAIN_TIMEOUT);
        let pause = move |replica: Rc<Replica>| async move {
            let _elapsed = runtime::timeout(limit, replica.delivery.pause()).await;
        };
        self.replica.call_all(pause).await;
        self.replica.call_all(stop_writing).await;
        runtime::mark!("handover stops writes");
        // This makes the log a prefix of every successor's. A tail that the successor lacks would have to be truncated,
        // which takes a restart and closes the clients' connections.
        let replicated = runtime::timeout(left(HOLD_TIMEOUT), self.await_all(is_replicated)).await;
        replicated.map_err(|_elapsed| HandoverError::NotReplicated)?;
        runtime::mark!("handover requests an election");
        let elected = runtime::timeout(left(HOLD_TIMEOUT), self.elect_one_of(candidates)).await;
        match elected {
            // The election can take effect although its request has failed or timed out.
            _ if self.state().has_other_master() => Ok(()),
            Ok(outcome) => outcome,
            Err(_elapsed) => Err(HandoverError::NotConfirmed),
        }
    }

    async fn elect_one_of(&self, mut candidates: &[Candidate]) -> Result<(), HandoverError> {
        let config = &self.settings.config;
        // A request without a response may still take effect, and the controllers then reject its repetition.
        // Resuming, or naming the next candidate, would turn that election into a failover.
        let mut may_be_elected = false;
        loop {
            let ((id, accepts_loss), others) = candidates.split_first().ok_or(HandoverError::NoSlave)?;
            // Only a response proves that the candidate can take over: a new leader must elect it again.
            if self.state().has_other_master() && self.state().known().master != Some(*id) {
                break;
            }
            let fill = |out: &mut HeaderWriter<'_>| {
                out.put("clusterName", &config.broker_cluster_name);
                out.put("brokerName", &config.broker_name);
                out.put_i64("brokerId", *id);
                out.put_bool("designateElect", true);
                out.put_bool(controller::rules::incarnation::FROM_MASTER, true);
                out.put_bool(ACCEPT_LOSS, *accepts_loss);
            };
            let code = RequestCode::CONTROLLER_ELECT_MASTER;
            match self.controllers.request(code, fill, Bytes::new()).await {
                Ok(_elected) => break,
                Err(ControllerError::Rejected { code, remark })
                    if !may_be_elected && code != ResponseCode::CONTROLLER_FENCED_MASTER_EPOCH =>
                {
                    if others.is_empty() {
                        return Err(HandoverError::Rejected { code, remark });
                    }
                    candidates = others;
                }
                Err(_unknown_outcome) => {
                    may_be_elected = true;
                    runtime::sleep(RETRY_DELAY).await;
                }
            }
        }
        self.heartbeat_due.notify_one();
        while !self.state().has_other_master() {
            runtime::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts to replicate the new master, and waits briefly until it can take the held requests.
    async fn become_slave(&self) {
        let state = self.state().known().clone();
        self.switch_master(&state);
        self.replica.call_all(start_replicating).await;
        // The new master rejects sends while its SyncStateSet is too small, so the held ones would fail.
        let rule = self.replica.settings().slave_rule;
        let required = rule.map_or(1, |rule| rule.required);
        let ready = async {
            self.await_all(is_connected).await;
            while self.state().known().in_sync.len() < required {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        let _elapsed = runtime::timeout(READY_TIMEOUT, ready).await;
    }

    /// Waits until a condition holds on every core.
    async fn await_all(&self, holds: fn(&Replica) -> bool) {
        let check = move |replica: Rc<Replica>| async move { holds(&replica) };
        while self.replica.call_all(check).await.contains(&false) {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Ends the master's tasks on one core, and makes its shards refuse appends.
async fn stop_writing(replica: Rc<Replica>) {
    for shard in replica.own_shards() {
        shard.on_slave();
        let shard = Rc::clone(shard);
        // `resume` and `start_replicating` wait for this writer. The change of role could otherwise take effect after
        // them.
        shard.slave_state.add_writer();
        // The checkpoint that records the role can be slow, so it runs during the election.
        runtime::spawn(async move {
            // The successor gets only what is in the log, and would deliver messages again from older offsets.
            shard.log_consumer_offsets();
            // Otherwise a hung slave of an idle master would have the whole log, and be elected.
            let barrier = Meta::barrier().to_record();
            if let Err(error) = shard.engine.append_metadata(barrier.kind, &barrier.payload) {
                // A master that cannot write needs a successor in any case.
                tracing::warn!(shard = shard.id.get(), %error, "failed to probe the slaves during the handover");
            }
            if let Err(error) = shard.engine.follow().await {
                tracing::warn!(shard = shard.id.get(), %error, "failed to write a checkpoint during the handover");
            }
            shard.slave_state.remove_writer();
        });
    }
}

/// Whether the SyncStateSet has the whole log, which implies that every appended send has its response.
fn is_replicated(replica: &Replica) -> bool {
    let others = replica.in_sync().unwrap_or_default();
    replica.own_shards().all(|shard| {
        let end = shard.engine.end_position();
        let replicated = shard.slaves.acknowledged_by(&others);
        shard.engine.follows() && replicated.min(shard.engine.committed_position()) >= end
    })
}

/// Makes one core a slave of the new master.
async fn start_replicating(replica: Rc<Replica>) {
    demote(&replica);
    for shard in replica.own_shards() {
        let (replica, shard) = (Rc::clone(&replica), Rc::clone(shard));
        runtime::spawn(async move {
            shard.slave_state.await_no_writers().await;
            slave::replicate(replica, shard).await;
        });
    }
}

/// Undoes [`stop_writing`].
async fn resume(replica: Rc<Replica>, epoch: i32) {
    for shard in replica.own_shards() {
        shard.slave_state.await_no_writers().await;
        promote_shard(shard, u32::try_from(epoch).unwrap_or(0).max(shard.engine.epoch())).await;
    }
    replica.start_as_master();
}
