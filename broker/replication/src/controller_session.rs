//! The controller session: sends heartbeats and applies the role that the controllers assign. Runs on core 0.
//!
//! A heartbeat is sent every 250 ms, and immediately when a controller sends a notification or its connection breaks.
//! The response names the master, so a lost notification delays a role change by only one heartbeat.
//!
//! [`state`] makes the decisions. The other modules collect its inputs and carry out its actions.

mod disk_level;
mod eligibility;
pub mod handover;
mod preferred_leader;
mod promotion;
mod shutdown;
mod state;
mod sync_state_set;

use crate::controller_client::{ControllerClient, ControllerError, GroupState};
use crate::heartbeat::{self, Heartbeat};
use crate::known_controllers;
use crate::log_trust::{CatchUp, LogTrust};
use crate::persisted_sync_state::PersistedSyncState;
use crate::replica::{Replica, advance_epoch, set_fenced};
use crate::replica_state::ReplicaState;
use crate::stop::Shutdown;
use crate::tail_recovery::TailRecovery;
use config::settings::{AssignedIdentity, Settings};
use controller::rules::incarnation::{DUPLICATE, NOT_ADMITTED, Report};
use eligibility::{Health, Unfit, catch_up, health};
use engine::DiskPressure;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{CloseReason, Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::sync::{Notify, Semaphore};
use runtime::{LastError, invariant};
use shard::context::{Context, PerCore, Role};
use shard::control::Control;
use shard::phase::Phase;
use state::{Action, Local, Rollback, SessionState};
use std::cell::{Ref, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a retry when no controller responds.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long startup waits for the broker's role before it registers with the name servers.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const DISK_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Triggers a heartbeat on a notification from a controller, or when a connection closes. Also serves a controller's
/// request for a handover.
struct NotificationHandler(Rc<Notify>, Weak<Replica>);

impl Handler for NotificationHandler {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if request.request_code() == RequestCode::HAND_OVER_MASTER
            && let Some(session) = self
                .1
                .upgrade()
                .and_then(|replica| replica.local::<ControllerSession>())
        {
            let connection = Rc::clone(connection);
            let successor = request.ext().get("brokerId").and_then(|id| id.to_cow().parse().ok());
            runtime::spawn(async move {
                // The controller has already accepted the successor.
                let outcome = session.hand_over_to(successor, true).await;
                if let Err(error) = &outcome {
                    tracing::warn!(%error, "failed to hand over; requests may fail during the election");
                }
                let code = outcome.map_or(ResponseCode::SYSTEM_ERROR, |_state| ResponseCode::SUCCESS);
                connection.reply(|out| {
                    let header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
                    header.finish(0).expect("an empty response fits into a frame");
                });
            });
            return;
        }
        // The next heartbeat response carries the new state.
        if request.request_code() == RequestCode::NOTIFY_BROKER_ROLE_CHANGED {
            self.0.notify_one();
        }
        NoRequests.on_request(connection, request);
    }

    fn on_close(&self, _connection: &Rc<Connection>, _reason: &CloseReason) {
        self.0.notify_one();
    }
}

/// A broker's session with its controllers.
#[derive(Debug)]
pub struct ControllerSession {
    replica: Rc<Replica>,
    control: Rc<Control>,
    settings: Arc<Settings>,
    identity: AssignedIdentity,
    controllers: ControllerClient,
    replica_state: Rc<ReplicaState>,
    state: RefCell<SessionState>,
    recovery: TailRecovery,
    /// Serializes writes of the persisted state.
    persist_lock: Semaphore,
    persist_error: LastError,
    /// Serializes handovers.
    handover_lock: Semaphore,
    /// Triggers an immediate heartbeat.
    heartbeat_due: Rc<Notify>,
    first_response: Notify,
}

/// Starts the session in controller mode, and waits briefly for the broker's role.
#[runtime::boxed(?Send)]
pub async fn start(
    replica: &Rc<Replica>,
    control: &Rc<Control>,
    replica_state: &Rc<ReplicaState>,
) -> Option<Rc<ControllerSession>> {
    let settings = replica.settings();
    let identity = settings.assigned_identity.clone()?;
    let heartbeat_due = Rc::clone(&replica.coordination().heartbeat_due);
    let rpc = RpcClient::new(
        Connections::new(Limits::default()).signing(settings.credentials.clone()),
        Rc::new(NotificationHandler(Rc::clone(&heartbeat_due), Rc::downgrade(replica))),
    );
    let controllers = ControllerClient::new(&settings.config, rpc).await;
    let session = Rc::new(ControllerSession {
        replica: Rc::clone(replica),
        control: Rc::clone(control),
        controllers,
        replica_state: Rc::clone(replica_state),
        state: RefCell::new(SessionState::new(identity.broker_id, settings.is_learner())),
        settings,
        identity,
        recovery: TailRecovery::default(),
        persist_lock: Semaphore::new(1),
        persist_error: LastError::default(),
        handover_lock: Semaphore::new(1),
        heartbeat_due,
        first_response: Notify::new(),
    })
    .register();
    if replica.stop.stopping_since().is_some() {
        session.update(|state| state.shut_down(Shutdown::Leaving));
    }
    runtime::spawn(Rc::clone(&session).run());
    runtime::spawn(Rc::clone(&session).maintain_sync_state_set());
    runtime::spawn(Rc::clone(&session).sample_disk());
    if session.settings.config.enable_dledger_commit_log {
        runtime::spawn(Rc::clone(&session).take_over_if_preferred());
    }
    let _elapsed = runtime::timeout(FIRST_RESPONSE_TIMEOUT, session.first_response.notified()).await;
    Some(session)
}

/// Only core 0 has a session.
impl PerCore for ControllerSession {
    fn context(&self) -> &Context {
        &self.replica.store
    }
}

impl ControllerSession {
    /// The id by which controllers know this broker.
    fn own_id(&self) -> i64 {
        self.identity.broker_id
    }

    fn state(&self) -> Ref<'_, SessionState> {
        self.state.borrow()
    }

    /// Makes a transition of the state machine.
    fn update<T>(&self, transition: impl FnOnce(&mut SessionState) -> T) -> T {
        let outcome = transition(&mut self.state.borrow_mut());
        invariant::check_in_simulation(|| self.state().invariants(None));
        outcome
    }

    /// Loads the persisted SyncStateSet, retrying until it succeeds. A heartbeat without it would let controllers
    /// that have lost their state elect a master as if the group were new.
    async fn load_persisted(&self) {
        let mut read = PersistedSyncState::read(&self.settings).await;
        if let Err(problem) = &read {
            tracing::error!(error = %problem, "failed to read the persisted SyncStateSet; retrying before the first heartbeat");
        }
        while read.is_err() {
            runtime::sleep(HEARTBEAT_INTERVAL).await;
            read = PersistedSyncState::read(&self.settings).await;
        }
        self.update(|state| state.on_persisted(read.unwrap_or_default()));
    }

    async fn run(self: Rc<Self>) {
        self.load_persisted().await;
        let (mut registered, last_error, mut unfit) = (false, LastError::default(), None);
        loop {
            let outcome = async {
                if !registered {
                    heartbeat::register(&self.settings, &self.identity, &self.controllers).await?;
                    registered = true;
                }
                self.send_heartbeat(&mut unfit).await
            };
            let outcome = outcome.await;
            // A rejection may mean that the controllers have lost this broker's registration.
            registered &= !matches!(outcome, Err(ControllerError::Rejected { .. }));
            self.update(|state| state.heartbeat_failed = outcome.is_err());
            let pause = match outcome {
                Ok((state, awaits_election)) => {
                    last_error.clear();
                    self.set_fenced(false).await;
                    self.apply(state).await;
                    if !awaits_election || self.state().is_leaving() {
                        self.first_response.notify_one();
                    }
                    HEARTBEAT_INTERVAL
                }
                Err(ControllerError::Rejected { code, remark }) if code == DUPLICATE || code == NOT_ADMITTED => {
                    if code == DUPLICATE {
                        self.replica_state.note(LogTrust::on_duplicate);
                    }
                    match last_error.is_new(&remark) {
                        true if code == DUPLICATE => tracing::error!("this broker is fenced: {remark}"),
                        true => tracing::info!("{remark}"),
                        false => {}
                    }
                    self.set_fenced(true).await;
                    self.step_down("another incarnation has this broker's identity");
                    HEARTBEAT_INTERVAL
                }
                // A master needs no lease. If it is replaced meanwhile, its successor stops replicating, so it cannot
                // acknowledge anything. Stepping down would stop every master whenever the controllers fail.
                Err(failure) => {
                    let problem = failure.to_string();
                    if last_error.is_new(&problem) {
                        tracing::warn!(error = problem, "controller heartbeat failed; keeping the current role");
                    }
                    RETRY_DELAY
                }
            };
            let _whichever = runtime::timeout(pause, self.heartbeat_due.notified()).await;
        }
    }

    async fn health(&self) -> Vec<Health> {
        self.replica.call_all(|replica| async move { health(&replica) }).await
    }

    async fn unfit(&self) -> Option<Unfit> {
        let cores = self.health().await;
        self.state().eligibility(&cores).unfit
    }

    /// Samples the disk's pressure. This has its own task, because a stalled disk must not delay heartbeats.
    async fn sample_disk(self: Rc<Self>) {
        loop {
            let mut pressure = disk_level::highest(&self.health().await);
            // An idle shard may not have noticed that another program has filled the disk. Retention reports errors.
            if self.replica.is_slave()
                && let Some(shard) = self.replica.own_shards().next()
            {
                let measured = shard.engine.measure_disk_pressure().await;
                pressure = pressure.max(measured.unwrap_or(DiskPressure::NearlyFull));
            }
            self.update(|state| state.disk_samples.add(pressure));
            runtime::sleep(DISK_SAMPLE_INTERVAL).await;
        }
    }

    /// Sends a heartbeat. Returns the group state, and whether the group's master is an earlier incarnation of this
    /// broker.
    async fn send_heartbeat(&self, last_unfit: &mut Option<Unfit>) -> Result<(GroupState, bool), ControllerError> {
        let cores = self.health().await;
        self.update(|state| state.on_health(&cores));
        let (logs, unfit) = (catch_up(&cores), self.state().eligibility(&cores).unfit);
        if logs == CatchUp::Complete {
            self.replica_state.note(LogTrust::on_tail_recovered);
        }
        let cause = match unfit {
            Some(Unfit::DiskFull) => Some("is full"),
            Some(Unfit::DiskStalled) => Some("is stalled"),
            _ => None,
        };
        if std::mem::replace(last_unfit, unfit) != unfit
            && let Some(cause) = cause
        {
            tracing::warn!("requesting that another replica be master: the disk {cause}");
        }
        let heartbeat = self.heartbeat(&cores, unfit);
        let (group, ruling) = heartbeat.send(&self.settings, &self.controllers).await?;
        let following = (self.replica.phase() == Phase::Slave).then_some(logs);
        self.replica_state
            .note(|trust| self.state().judge(trust, &group, &ruling, following));
        let (is_new_obstacle, is_new_succession) = self.update(|state| state.on_ruling(&ruling));
        if ruling.obstacle.is_some() && self.state().is_leaving() {
            // There is nowhere to forward to, and this broker can be elected only after its next start.
            self.replica.stop.end_wait();
            if is_new_obstacle {
                tracing::warn!("stopping without the rest of the wait, because the group has no master");
            }
        } else if is_new_obstacle && let Some(obstacle) = &ruling.obstacle {
            tracing::error!("the controllers cannot elect a master: {obstacle}");
        }
        if is_new_succession {
            self.replica.coordination().slaves_changed.notify_one();
        }
        // This incarnation must not use the epoch of another.
        let master = group.master.filter(|_own| !ruling.awaits_election);
        Ok((GroupState { master, ..group }, ruling.awaits_election))
    }

    fn heartbeat(&self, cores: &[Health], unfit: Option<Unfit>) -> Heartbeat {
        let state = self.state();
        let report = Report {
            held_epoch: self.held_epoch(),
            lost_tail: self.replica_state.has_recorded_lost_tail(),
            disk_level: state.disk_samples.level(cores, self.replica.is_slave(), unfit),
            ..heartbeat::report(&self.settings, &self.identity)
        };
        state.heartbeat(
            cores,
            self.replica_state.trust(),
            self.identity.first_with_messages,
            report,
        )
    }

    async fn set_fenced(&self, fenced: bool) {
        if self.replica.is_fenced() != fenced {
            let set = move |replica: Rc<Replica>| async move { set_fenced(&replica, fenced) };
            self.replica.call_all(set).await;
            self.control.pending_registration.request();
        }
    }

    /// Handles a stale response. If a linearizable read is also stale, the controllers were wiped or restored.
    async fn check_for_rollback(&self, stale: &GroupState) {
        let role = self.replica.role();
        if self.state().rollback(stale, role).is_none() {
            return;
        }
        let Some(current) = self.fetch_group().await else {
            return;
        };
        let rollback = self.state().rollback(&current, role);
        match rollback {
            // After the restart, it either replicates or logs why it cannot.
            Some(Rollback::OrphanedSlave) if self.restart_once() => {
                tracing::warn!("the controllers have lost their state and elected a master; restarting this slave");
            }
            None | Some(Rollback::OrphanedSlave) => {}
            Some(Rollback::SecondMaster) => {
                let config = &self.settings.config;
                let controller = known_controllers::current_controller(config).await;
                tracing::error!(
                    "the controllers have lost their state and elected {} without a heartbeat from this master; fix: \
                     to continue from this broker's log, stop that one, move its store aside and run mqadmin \
                     cleanBrokerMetadata -a {} -bn {} -l",
                    current.master_address,
                    controller,
                    config.broker_name
                );
                self.step_down("the controllers have lost their state");
            }
            Some(Rollback::FrozenSet) => self.step_down("the controllers have lost their state"),
        }
    }

    /// Restarts a master as a slave, since its log may have to be truncated.
    fn step_down(&self, reason: &str) {
        if !self.replica.phase().follows() && self.restart_once() {
            let epoch = self.held_epoch();
            tracing::warn!(epoch, reason, "this broker is no longer master; restarting as a slave");
        }
    }

    /// The epoch in which this broker is master, or 0.
    fn held_epoch(&self) -> i32 {
        match self.replica.role() {
            Role::Master { epoch } => epoch,
            Role::Slave => 0,
        }
    }

    /// Requests a restart within the process. Returns false, and does nothing, if the broker is already stopping.
    fn restart_once(&self) -> bool {
        let is_first = self.update(|state| state.shut_down(Shutdown::Stopping)) != Shutdown::Stopping;
        if is_first {
            self.replica.stop.restart();
        }
        is_first
    }

    /// Applies the group state and the role that the controllers report.
    async fn apply(self: &Rc<Self>, reported: GroupState) {
        let Some(before) = self.update(|state| state.accept(reported.clone())) else {
            return self.check_for_rollback(&reported).await;
        };
        let known = self.state().known().clone();
        *self.replica.coordination().group.borrow_mut() = Some(known.clone());
        if before != known || self.state().unpersisted().is_some() {
            let this = Rc::clone(self);
            // A stalled disk must not block the heartbeats that report the stall.
            runtime::spawn(async move { this.persist().await });
        }
        let local = Local {
            role: self.replica.role(),
            phase: self.replica.phase(),
            is_holding: self.replica.gate.is_holding(),
        };
        let action = self.state().next_action(&before, local);
        match action {
            Action::Wait => return,
            Action::Follow => return self.switch_master(&known),
            Action::StepDown(reason) => return self.step_down(reason),
            Action::RefuseAsLearner => {
                return tracing::error!(
                    epoch = known.master_epoch,
                    "a learner was elected and refuses to be master; fix: restart it without asyncLearner"
                );
            }
            Action::TakeOver => self.take_over(known.master_epoch, &before).await,
            Action::AdvanceEpoch(epoch) => {
                let advance = move |replica: Rc<Replica>| async move { advance_epoch(&replica, epoch) };
                self.replica.call_all(advance).await;
            }
            Action::Lead => {}
        }
        self.publish_sync_state_set().await;
    }

    fn switch_master(&self, state: &GroupState) {
        tracing::info!(
            master = state.master_ha_address,
            epoch = state.master_epoch,
            "the controllers reported a new master"
        );
        for replica in 0..self.replica.map.cores() {
            let (address, for_clients) = (state.master_ha_address.clone(), state.master_address.clone());
            self.replica.run_on(replica, move |replica| {
                replica.set_master_ha_address(address);
                replica.replace_master_client(for_clients);
                replica.master_changed.notify_waiters();
            });
        }
    }

    /// Publishes the current and proposed SyncStateSet members to every core, so that sends wait for all of them.
    async fn publish_sync_state_set(&self) {
        if !self.state().is_elected() || self.replica.in_sync().is_none() {
            // Unless it was promoted and still is the master, this broker must not acknowledge based on that set.
            return;
        }
        let others = self.state().required_slaves();
        if self.replica.in_sync().as_deref() == Some(&others[..]) {
            return;
        }
        let set = move |replica: Rc<Replica>| {
            let others = others.clone();
            async move { replica.set_in_sync(&others) }
        };
        self.replica.call_all(set).await;
    }

    /// Persists the state if it has changed. Returns false if the write fails.
    async fn persist(&self) -> bool {
        let _permit = self.persist_lock.acquire().await;
        let Some(stored) = self.state().unpersisted() else {
            return true;
        };
        let written = stored.write(&self.settings).await;
        if let Some(error) = self.persist_error.if_first(&written) {
            tracing::warn!(%error, "failed to persist the SyncStateSet; will retry");
        }
        if written.is_ok() {
            self.update(|state| state.on_persisted(stored));
            // Stop waiting for the brokers that the file no longer names.
            self.publish_sync_state_set().await;
        }
        written.is_ok()
    }
}
