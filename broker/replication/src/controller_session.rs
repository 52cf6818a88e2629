//! The controller session: sends heartbeats and applies the role that the controllers assign. Runs on core 0.
//!
//! A heartbeat is sent every 250 ms, and immediately when a controller sends a notification or its connection breaks.
//! The response names the master, so a lost notification delays a role change by only one heartbeat.

mod disk_level;
mod eligibility;
pub mod handover;
mod preferred_leader;
mod promotion;
mod shutdown;
mod sync_state_set;

use crate::controller_client::{ControllerClient, ControllerError, GroupState};
use crate::heartbeat::{self, Heartbeat};
use crate::known_controllers;
use crate::persisted_sync_state::PersistedSyncState;
use crate::replica::{Replica, advance_epoch, set_fenced};
use crate::replica_state::ReplicaState;
use crate::stop::Shutdown;
use crate::tail_recovery::TailRecovery;
use config::settings::{AssignedIdentity, Settings};
use controller::rules::incarnation::{DUPLICATE, NOT_ADMITTED, Report};
use controller::rules::succession::Succession;
use eligibility::{Circumstances, Eligibility, Health, Unfit, eligibility, health};
use protocol::frame::Frame;
use protocol::header::controller::ControllerHeartbeat;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{CloseReason, Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::sync::{Notify, Semaphore};
use shard::context::{Context, PerCore, Role};
use shard::control::Control;
use shard::phase::Phase;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a retry when no controller responds.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long startup waits for the broker's role before it registers with the name servers.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// The group state that the controllers last reported.
    known: RefCell<GroupState>,
    succession: RefCell<Succession>,
    recovery: TailRecovery,
    /// The epochs of the group state with which this broker was promoted.
    promoted_in: Cell<(i32, i32)>,
    /// A proposed SyncStateSet, which the controllers may commit at any moment.
    proposed: RefCell<Option<BTreeSet<i64>>>,
    persisted: RefCell<PersistedSyncState>,
    /// The last write of the persisted state failed.
    persist_failed: Cell<bool>,
    /// Serializes writes of the persisted state.
    persist_lock: Semaphore,
    /// Triggers an immediate heartbeat.
    heartbeat_due: Rc<Notify>,
    first_response: Notify,
    replica_state: Rc<ReplicaState>,
    /// Whether this broker is in the SyncStateSet of a master epoch newer than the one its store has persisted. `None`
    /// until the first heartbeat response.
    outdated: Cell<Option<bool>>,
    /// The controllers have detected another incarnation of this broker running concurrently.
    duplicate: Cell<bool>,
    /// The reason why the group has no master, as last logged.
    obstacle: RefCell<Option<String>>,
    /// As last logged.
    unfit: Cell<Option<Unfit>>,
    disk_samples: Cell<disk_level::DiskSamples>,
    /// Serializes handovers.
    handover_lock: Semaphore,
    shutdown: Cell<Shutdown>,
    /// The last heartbeat failed.
    heartbeat_failed: Cell<bool>,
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
        settings,
        identity,
        known: RefCell::default(),
        succession: RefCell::default(),
        recovery: TailRecovery::default(),
        promoted_in: Cell::default(),
        proposed: RefCell::default(),
        persisted: RefCell::default(),
        persist_failed: Cell::new(false),
        persist_lock: Semaphore::new(1),
        heartbeat_due,
        first_response: Notify::new(),
        replica_state: Rc::clone(replica_state),
        outdated: Cell::new(None),
        duplicate: Cell::new(false),
        obstacle: RefCell::default(),
        unfit: Cell::default(),
        disk_samples: Cell::default(),
        handover_lock: Semaphore::new(1),
        shutdown: Cell::default(),
        heartbeat_failed: Cell::new(false),
    })
    .register();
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

    /// Loads the persisted SyncStateSet, retrying until it succeeds. Must complete before any heartbeat is sent.
    async fn load_persisted(&self) {
        let mut read = PersistedSyncState::read(&self.settings).await;
        if let Err(problem) = &read {
            tracing::error!(error = %problem, "failed to read the persisted SyncStateSet; retrying before the first heartbeat");
        }
        while read.is_err() {
            runtime::sleep(HEARTBEAT_INTERVAL).await;
            read = PersistedSyncState::read(&self.settings).await;
        }
        self.persisted.replace(read.unwrap_or_default());
    }

    async fn run(self: Rc<Self>) {
        self.load_persisted().await;
        let (mut registered, mut last_logged) = (false, String::new());
        loop {
            let outcome = async {
                if !registered {
                    heartbeat::register(&self.settings, &self.identity, &self.controllers).await?;
                    registered = true;
                }
                self.send_heartbeat().await
            };
            let outcome = outcome.await;
            // A rejection may mean that the controllers have lost this broker's registration.
            registered &= !matches!(outcome, Err(ControllerError::Rejected { .. }));
            self.heartbeat_failed.set(outcome.is_err());
            let pause = match outcome {
                Ok((state, awaits_election)) => {
                    last_logged.clear();
                    self.set_fenced(false).await;
                    self.apply(state).await;
                    if !awaits_election {
                        self.first_response.notify_one();
                    }
                    HEARTBEAT_INTERVAL
                }
                Err(ControllerError::Rejected { code, remark }) if code == DUPLICATE || code == NOT_ADMITTED => {
                    self.duplicate.update(|before| before || code == DUPLICATE);
                    match last_logged != remark {
                        true if code == DUPLICATE => tracing::error!("this broker is fenced: {remark}"),
                        true => tracing::info!("{remark}"),
                        false => {}
                    }
                    last_logged = remark;
                    self.set_fenced(true).await;
                    self.step_down("another incarnation has this broker's identity");
                    HEARTBEAT_INTERVAL
                }
                Err(failure) => {
                    let problem = failure.to_string();
                    // Log a repeated error only once.
                    if problem != last_logged {
                        tracing::warn!(error = problem, "controller heartbeat failed; keeping the current role");
                        last_logged = problem;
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

    fn eligibility(&self, cores: &[Health]) -> Eligibility {
        let circumstances = Circumstances {
            shutdown: self.shutdown.get(),
            is_learner: self.settings.is_learner(),
            had_master: !self.persisted.borrow().in_sync.is_empty(),
            is_election_blocked: self.obstacle.borrow().is_some(),
        };
        let eligibility = eligibility(cores, circumstances);
        if self.unfit.replace(eligibility.unfit) != eligibility.unfit
            && let Some(unfit @ (Unfit::DiskStalled | Unfit::DiskFull)) = eligibility.unfit
        {
            let cause = if unfit == Unfit::DiskFull {
                "is full"
            } else {
                "is stalled"
            };
            tracing::warn!("requesting that another replica be master: the disk {cause}");
        }
        eligibility
    }

    fn is_stopping(&self) -> bool {
        self.shutdown.get() == Shutdown::Stopping
    }

    /// Sends a heartbeat. Returns the group state, and whether the group's master is an earlier incarnation of this
    /// broker.
    async fn send_heartbeat(&self) -> Result<(GroupState, bool), ControllerError> {
        let cores = self.health().await;
        if cores.iter().all(|logs| logs.current && logs.has_written_acknowledged) {
            self.replica_state.set_lost_tail(false);
        }
        let heartbeat = self.heartbeat(&cores);
        let (state, ruling) = heartbeat.send(&self.settings, &self.controllers).await?;
        let in_sync = state.in_sync.contains(&self.own_id());
        // A member stays suspect until it has caught up or is promoted, also if the controllers have lost the set.
        if !in_sync && !state.in_sync.is_empty() {
            self.replica_state.set_lost_tail(false);
        }
        if self.outdated.get().is_none() {
            let stored = self.persisted.borrow();
            // A member need not know of the elections that only kept it in the set.
            let confirmed_in = ruling.succession.inherited_from.unwrap_or(state.master_epoch);
            let missed_epoch = stored.history == state.history && stored.master_epoch < confirmed_in;
            self.outdated.set(Some(in_sync && missed_epoch));
        }
        self.note_possible_loss(&cores, &state);
        if self.obstacle.replace(ruling.obstacle.clone()) != ruling.obstacle
            && let Some(obstacle) = &ruling.obstacle
        {
            tracing::error!("the controllers cannot elect a master: {obstacle}");
        }
        if self.succession.replace(ruling.succession.clone()) != ruling.succession {
            self.replica.coordination().slaves_changed.notify_one();
        }
        // This incarnation must not use the epoch of another.
        let master = state.master.filter(|_own| !ruling.awaits_election);
        Ok((GroupState { master, ..state }, ruling.awaits_election))
    }

    /// Decides whether an election of this slave would be unclean.
    fn note_possible_loss(&self, cores: &[Health], state: &GroupState) {
        if self.replica.phase() != Phase::Slave {
            return;
        }
        let persisted = self.persisted.borrow();
        // An operator elects a broker from outside the SyncStateSet by deleting the group from the controllers.
        let is_forgotten = !persisted.in_sync.is_empty() && persisted.history != state.history;
        let is_verified = cores.iter().all(|logs| logs.current && logs.has_written_acknowledged);
        let is_copy =
            !cores.iter().all(|logs| logs.current) && (self.duplicate.get() || self.outdated.get() == Some(true));
        self.replica_state
            .may_lack_messages
            .update(|before| is_forgotten || is_copy || before && !is_verified);
    }

    fn heartbeat(&self, cores: &[Health]) -> Heartbeat {
        let persisted = self.persisted.borrow();
        let ids: Vec<String> = persisted.in_sync.iter().map(ToString::to_string).collect();
        let log_epoch = cores.iter().map(|logs| logs.epoch).max().unwrap_or(0);
        let verified = cores.iter().all(|logs| logs.current);
        let eligibility = self.eligibility(cores);
        let acknowledged: u64 = cores.iter().map(|logs| logs.acknowledged).sum();
        let conflicts = cores.iter().any(|logs| logs.conflicts);
        Heartbeat {
            epoch: log_epoch.max(persisted.master_epoch),
            end: cores.iter().map(|logs| logs.end).sum(),
            more: ControllerHeartbeat {
                may_be_first: self.identity.first_with_messages && !eligibility.is_excluded,
                // Controllers of earlier releases do not know learners, but never elect a broker that hands over.
                hands_over: eligibility.unfit.is_some(),
                lost_messages: self.replica_state.has_lost_tail(),
                last_in_sync: ids.join(";"),
                last_master_epoch: persisted.master_epoch,
                last_in_sync_epoch: persisted.in_sync_epoch,
            },
            report: Report {
                held_epoch: self.held_epoch(),
                log_epoch,
                history: persisted.history.clone(),
                // Positions in a diverged log are not comparable with those in the other logs.
                acknowledged: if conflicts {
                    0
                } else {
                    i64::try_from(acknowledged).unwrap_or(i64::MAX)
                },
                verified,
                lost_tail: self.replica_state.has_recorded_lost_tail(),
                restored: !verified && (self.replica_state.is_restored() || self.outdated.get() == Some(true)),
                duplicate: !verified && self.duplicate.get(),
                ineligible: eligibility.is_excluded,
                can_hand_over: true,
                can_inherit: true,
                lacks_backlog: cores.iter().any(|logs| logs.lacks_backlog),
                disk_level: self.disk_level(cores, eligibility.unfit),
                ..heartbeat::report(&self.settings, &self.identity)
            },
        }
    }

    async fn set_fenced(&self, fenced: bool) {
        if self.replica.is_fenced() != fenced {
            let set = move |replica: Rc<Replica>| async move { set_fenced(&replica, fenced) };
            self.replica.call_all(set).await;
            self.control.pending_registration.request();
        }
    }

    /// Handles a stale response, which usually comes from a deposed controller leader. If a linearizable read is also
    /// stale, the controllers were wiped or restored. In that case the master steps down if the controllers have
    /// elected another master, or would reject its SyncStateSet changes for the rest of the epoch.
    async fn check_for_rollback(&self, outdated: &GroupState) {
        let known = self.known.borrow().clone();
        if self.replica.is_slave() {
            return self.check_for_new_history(outdated, &known).await;
        }
        let same_epoch =
            |state: &GroupState| state.history == known.history && state.master_epoch == known.master_epoch;
        let other_master = |state: &GroupState| state.master.is_some_and(|master| master != self.own_id());
        if self.is_stopping() || !same_epoch(outdated) && !other_master(outdated) {
            return;
        }
        let Some(current) = self
            .fetch_group()
            .await
            .filter(|current| current.epochs() < known.epochs())
        else {
            return;
        };
        if other_master(&current) {
            let config = &self.settings.config;
            let controller = known_controllers::current_controller(config).await;
            tracing::error!(
                "the controllers have lost their state and elected {} without a heartbeat from this master; fix: to \
                 continue from this broker's log, stop that one, move its store aside and run mqadmin \
                 cleanBrokerMetadata -a {} -bn {} -l",
                current.master_address,
                controller,
                config.broker_name
            );
        }
        if same_epoch(&current) || other_master(&current) {
            self.step_down("the controllers have lost their state");
        }
    }

    /// Restarts this slave if wiped controllers have elected a master without receiving its heartbeat. Their epoch
    /// numbering then starts over, so the slave would ignore that master forever. After the restart, it either
    /// replicates or logs why it cannot.
    async fn check_for_new_history(&self, outdated: &GroupState, known: &GroupState) {
        let is_new = |state: &GroupState| {
            state.history != known.history && state.master.is_some() && state.epochs() < known.epochs()
        };
        if is_new(outdated) && self.fetch_group().await.is_some_and(|state| is_new(&state)) && self.restart_once() {
            tracing::warn!("the controllers have lost their state and elected a master; restarting this slave");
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
        match self.shutdown.replace(Shutdown::Stopping) {
            Shutdown::None => self.replica.stop.restart(),
            Shutdown::Leaving => self.replica.stop.stop(),
            Shutdown::Stopping => return false,
        }
        true
    }

    /// Applies the group state and the role that the controllers report.
    async fn apply(self: &Rc<Self>, state: GroupState) {
        if state.epochs() < self.known.borrow().epochs() {
            return self.check_for_rollback(&state).await;
        }
        let state = self.with_inherited_set(state);
        *self.replica.coordination().group.borrow_mut() = Some(state.clone());
        let before = self.known.replace(state.clone());
        if before != state || !self.is_persisted() {
            let this = Rc::clone(self);
            // A stalled disk must not block the heartbeats that report the stall.
            runtime::spawn(async move { this.persist().await });
        }
        let role = self.replica.role();
        if state.master != Some(self.own_id()) {
            match role {
                Role::Master { .. } if self.replica.phase() == Phase::HandingOver => {}
                Role::Master { .. } => self.step_down("the controllers started a newer epoch"),
                Role::Slave if state.master.is_some() && self.replica.phase() == Phase::Recovering => {
                    self.step_down("another broker was elected during tail recovery");
                }
                Role::Slave if state.master.is_some() => {
                    let endpoint =
                        |state: &GroupState| (state.master, state.master_epoch, state.master_ha_address.clone());
                    if endpoint(&state) != endpoint(&before) {
                        self.switch_master(&state);
                    }
                }
                Role::Slave => {}
            }
            return;
        }
        let epoch = state.master_epoch;
        match role {
            Role::Slave if self.is_stopping() => return,
            // The cores may be changing their role. A later heartbeat repeats the election's result.
            _ if self.replica.gate.is_holding() => return,
            Role::Slave if self.settings.is_learner() => {
                if before != state {
                    tracing::error!(
                        epoch,
                        "a learner was elected and refuses to be master; fix: restart it without asyncLearner"
                    );
                }
                return;
            }
            Role::Slave => self.take_over(&state, &before).await,
            // Its slaves may have truncated what they once reported to it.
            Role::Master { epoch: before } if before + 1 < epoch && state.in_sync.len() > 1 => {
                return self.step_down("another broker was master in between");
            }
            Role::Master { epoch: before } if before != epoch => {
                self.replica
                    .call_all(move |replica| async move { advance_epoch(&replica, epoch) })
                    .await;
            }
            Role::Master { .. } => {}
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
        if self.known.borrow().master != Some(self.own_id()) || self.replica.in_sync().is_none() {
            // Unless it was promoted and still is the master, this broker must not acknowledge based on that set.
            return;
        }
        let others = self.others_in_sync();
        if self.replica.in_sync().as_deref() == Some(&others[..]) {
            return;
        }
        let set = move |replica: Rc<Replica>| {
            let others = others.clone();
            async move { replica.set_in_sync(&others) }
        };
        self.replica.call_all(set).await;
    }

    /// The state to persist: the controllers' last report, plus the members of a pending proposal.
    fn state_to_persist(&self) -> PersistedSyncState {
        let (known, proposed) = (self.known.borrow(), self.proposed.borrow());
        self.persisted
            .borrow()
            .with_proposal(&known, self.own_id(), proposed.as_ref())
    }

    /// Whether the controllers can still commit a SyncStateSet that this broker proposed, possibly before a restart.
    fn has_open_proposal(&self) -> bool {
        let known = self.known.borrow();
        known.master == Some(self.own_id()) && self.persisted.borrow().is_ahead_of(&known)
    }

    fn is_persisted(&self) -> bool {
        *self.persisted.borrow() == self.state_to_persist()
    }

    /// Persists the state if it has changed. Returns false if the write fails.
    async fn persist(&self) -> bool {
        let _permit = self.persist_lock.acquire().await;
        let stored = self.state_to_persist();
        if *self.persisted.borrow() == stored {
            return true;
        }
        let written = stored.write(&self.settings).await;
        let failed_before = self.persist_failed.replace(written.is_err());
        match written {
            Ok(()) => {
                *self.persisted.borrow_mut() = stored;
                // Stop waiting for the brokers that the file no longer names.
                self.publish_sync_state_set().await;
                true
            }
            Err(_again) if failed_before => false,
            Err(error) => {
                tracing::warn!(%error, "failed to persist the SyncStateSet; will retry");
                false
            }
        }
    }

    fn others_in_sync(&self) -> Vec<u32> {
        let mut ids = self.known.borrow().in_sync.clone();
        let proposed = self.proposed.borrow();
        ids.extend(proposed.iter().flatten());
        ids.extend(&self.persisted.borrow().in_sync);
        ids.remove(&self.own_id());
        ids.into_iter().filter_map(|id| u32::try_from(id).ok()).collect()
    }
}
