//! A running controller: its listener, its Raft instance and its background tasks.

use crate::access::PeerAuthentication;
use crate::groups::{Command, Outcome, Refused};
use crate::liveness::{Liveness, RECONNECT_LIMIT};
use crate::members::{self, Identity, MembershipError};
use crate::metrics::Counters;
use crate::newcomer::{self, Joined, Newcomer};
use crate::peers::{Peer, Peers};
use crate::pending_checks::PendingChecks;
use crate::presence::Presences;
use crate::raft::{self, Change, LogStore, Machine, Membership, Network, Raft, StateMachine};
use crate::survey::{self, Stage, Status};
use crate::{reconfigure, requests};
use openraft::error::Fatal;
use openraft::{LogId, ServerState, SnapshotPolicy, StorageHelper, Vote};
use protocol::frame::Frame;
use protocol::response_code::ResponseCode;
use remoting::access::Gate;
use remoting::{
    CloseReason, Connection, Connections, Handler, Limits, NoRequests, PersistedSettings, RpcClient, serve,
};
use runtime::sync::{Notify, Semaphore};
use runtime::{Instant, JoinHandle, TcpListener, file};
use std::cell::{Cell, Ref, RefCell};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// Raft heartbeat interval and election timeout. A leader election takes roughly one additional election timeout.
pub(crate) const HEARTBEAT_MS: u64 = 100;
pub(crate) const ELECTION_MS: std::ops::Range<u64> = 300..600;
/// A leader that has had no response from a majority for this long stops acting as leader.
const QUORUM_TIMEOUT_MS: u64 = 1000;
/// The number of log entries between snapshots, and the number retained after a snapshot for lagging controllers.
const SNAPSHOT_ENTRIES: u64 = 200;
const KEPT_ENTRIES: u64 = 50;
/// How long shutdown waits for in-flight responses.
const STOP_LIMIT: Duration = Duration::from_secs(1);

/// Controller configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// controllerDLegerGroup.
    pub group: String,
    /// All controllers, with their current addresses.
    pub peers: Rc<RefCell<Peers>>,
    /// The key in `settings` that holds the peer list.
    pub peers_key: &'static str,
    /// The IP address to listen on. The port is taken from `peers`.
    pub bind_address: IpAddr,
    /// The store directory.
    pub directory: PathBuf,
    /// The configuration, which mqadmin shows and changes.
    pub settings: Rc<PersistedSettings>,
    /// Checks incoming requests, and holds the credentials for outgoing ones.
    pub gate: Rc<Gate>,
    /// Whether `gate` also checks requests from brokers and other controllers.
    pub peer_authentication: PeerAuthentication,
}

/// Why a controller failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the controller cannot listen on {address}, which controllerDLegerPeers names: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("the controller cannot use {}: {source}; fix: set controllerStorePath to a writable directory, or mount its disk", path.display())]
    Store { path: PathBuf, source: io::Error },
    #[error("the controller cannot start: {0}")]
    Raft(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The peer list disagrees with the stored membership.
    #[error(transparent)]
    Membership(MembershipError),
}

/// Why a controller has to restart.
#[derive(Debug)]
pub(crate) enum Ended {
    Failed(String),
    /// See [`Joined::Renumbered`].
    Renumbered,
}

/// A running controller. It lives on one core.
pub struct Controller {
    pub(crate) options: Options,
    pub(crate) peers_must_sign: bool,
    pub(crate) raft: Raft,
    /// Returns whether Raft has published metrics since the last call. Raft publishes them on every tick.
    has_reported: RefCell<Box<dyn FnMut() -> bool>>,
    reported_at: Cell<Instant>,
    pub(crate) newcomer: Newcomer,
    pub(crate) identity: Rc<RefCell<Identity>>,
    /// Whether `identity` has been persisted. Until then, it is only derived from the configuration.
    identity_is_saved: Cell<bool>,
    /// Held during a membership change.
    pub(crate) reconfiguring: Semaphore,
    /// The client for requests to other controllers.
    pub(crate) rpc: RpcClient,
    pub(crate) network: Network,
    ended: RefCell<Option<Ended>>,
    has_ended: Notify,
    /// Relays each change of Raft's metrics. Raft's own channel wakes waiters in random order, which would make
    /// simulations nondeterministic.
    pub(crate) metrics_changed: Notify,
    /// The vote whose leader has timed out. Raft keeps reporting that leader until an election starts.
    pub(crate) expired_vote: Cell<Option<Vote<u64>>>,
    /// Set while this controller transfers its leadership.
    pub(crate) resigns_until: Cell<Option<Instant>>,
    pub(crate) presences: RefCell<Presences>,
    pub(crate) log: LogStore,
    pub(crate) states: StateMachine,
    pub(crate) liveness: RefCell<Liveness>,
    /// The groups that have changed, have no active master, have lost a connection, or whose master hands over.
    pub(crate) election_checks: Rc<PendingChecks>,
    pub(crate) connections: Connections,
    pub(crate) leader_since: Cell<Option<Instant>>,
    /// Serializes id assignment for the brokers of a DLedger group.
    pub(crate) dledger_ids: Semaphore,
    /// Serializes [`Controller::change_set`].
    pub(crate) set_changes: Semaphore,
    pub(crate) counters: RefCell<Counters>,
    tasks: RefCell<Vec<JoinHandle<()>>>,
    _lock: file::DirectoryLock,
}

impl Controller {
    /// Starts a controller on this core.
    ///
    /// # Errors
    /// The port is in use, the directory is unusable, or its files are corrupt.
    #[runtime::boxed(?Send)]
    pub async fn start(options: Options) -> Result<Rc<Controller>, StartError> {
        let directory = options.directory.clone();
        let unusable = |source| StartError::Store {
            path: directory.clone(),
            source,
        };
        file::create_directory(&directory).await.map_err(unusable)?;
        let lock = file::lock(&directory.join("lock")).await.map_err(unusable)?;
        let (mut log, mut states) = raft::open(&directory).await.map_err(unusable)?;
        let peers_must_sign = options
            .peer_authentication
            .is_required(&directory, log.is_empty(), &options.gate);
        let peers_must_sign = peers_must_sign.await.map_err(unusable)?;
        let newcomer = Newcomer::read(&directory, log.is_empty()).await.map_err(unusable)?;
        let saved = Identity::read(&directory).await.map_err(unusable)?;
        let limits = Limits {
            balancers: remoting::Balancers::configured(&options.settings.get()),
            ..Limits::default()
        };
        let connections = Connections::new(limits).signing(options.gate.credentials());
        let rpc = RpcClient::new(connections.clone(), Rc::new(NoRequests));
        let configured = options.peers.borrow().clone();
        let votes = newcomer.stage() == Stage::Voting;
        let peers = if votes {
            let stored = StorageHelper::new(&mut log, &mut states).get_membership().await;
            let stored = stored.map_err(|error| StartError::Raft(Box::new(error)))?;
            stored_peers(
                &options,
                &rpc,
                stored.effective().membership(),
                log.last_log_id(),
                saved.as_ref(),
            )
            .await?
        } else {
            saved
                .as_ref()
                .map_or_else(|| configured.clone(), |saved| configured.with_own_id(saved.id))
        };
        let mut identity = saved.clone().unwrap_or_else(|| Identity::founder(&configured));
        identity.id = peers.own_id();
        if votes && saved.is_none() {
            identity.save(&directory).await.map_err(unusable)?;
        }
        let identity = Rc::new(RefCell::new(identity));
        options.peers.replace(peers);
        let address = SocketAddr::new(options.bind_address, options.peers.borrow().own_port());
        let listener =
            runtime::machine::bind_with_retry(runtime::machine::PORT_WAIT, || TcpListener::bind(address, false))
                .await
                .map_err(|source| StartError::Listen { address, source })?
                .for_cluster();
        let network = Network::new(rpc.clone(), Rc::clone(&options.peers), Rc::clone(&identity));
        let config = openraft::Config {
            cluster_name: options.group.clone(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_MS.start,
            election_timeout_max: ELECTION_MS.end,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
            max_in_snapshot_log_to_keep: KEPT_ENTRIES,
            enable_elect: false,
            ..openraft::Config::default()
        };
        let config = config.validate().map_err(|error| StartError::Raft(Box::new(error)))?;
        let own_id = options.peers.borrow().own_id();
        let raft = Raft::new(own_id, Arc::new(config), network.clone(), log.clone(), states.clone())
            .await
            .map_err(|error| StartError::Raft(Box::new(error)))?;
        let mut reports = raft.metrics();
        let controller = Rc::new(Controller {
            options,
            peers_must_sign,
            raft,
            has_reported: RefCell::new(Box::new(move || reports.borrow_and_update().has_changed())),
            reported_at: Cell::new(Instant::now()),
            newcomer,
            identity,
            identity_is_saved: Cell::new(votes || saved.is_some()),
            reconfiguring: Semaphore::new(1),
            rpc,
            network,
            ended: RefCell::default(),
            has_ended: Notify::new(),
            metrics_changed: Notify::new(),
            expired_vote: Cell::new(None),
            resigns_until: Cell::new(None),
            presences: RefCell::default(),
            log,
            election_checks: Rc::clone(&states.changed),
            states,
            liveness: RefCell::default(),
            connections: connections.clone(),
            leader_since: Cell::new(None),
            dledger_ids: Semaphore::new(1),
            set_changes: Semaphore::new(1),
            counters: RefCell::default(),
            tasks: RefCell::default(),
            _lock: lock,
        });
        let serving = serve(listener, connections, Rc::new(Requests(Rc::downgrade(&controller))));
        controller.tasks.borrow_mut().extend([
            runtime::spawn(async move {
                serving.await;
            }),
            runtime::spawn(Rc::clone(&controller).relay_metrics()),
            runtime::spawn(Rc::clone(&controller).join_and_follow()),
            runtime::spawn(Rc::clone(&controller).watch()),
            runtime::spawn(Rc::clone(&controller).run_election_timer()),
        ]);
        tracing::info!(%address, peers = controller.options.peers.borrow().text(), "controller started");
        Ok(controller)
    }

    /// The controller's listen address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.options.bind_address, self.options.peers.borrow().own_port())
    }

    /// Transfers the leadership, stops the background tasks and Raft, then closes all connections.
    pub async fn stop(&self) {
        self.transfer_leadership(&self.other_voters()).await;
        for task in self.tasks.take() {
            task.abort();
        }
        self.presences.take();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "failed to shut down the controller cleanly");
        }
        self.connections
            .close_all("the controller is stopping", STOP_LIMIT)
            .await;
    }

    /// Waits until the controller has to restart.
    pub(crate) async fn ended(&self) -> Ended {
        self.has_ended.notified().await;
        self.ended.take().expect("the reason is set before the notification")
    }

    fn end(&self, reason: Ended) {
        self.ended.borrow_mut().get_or_insert(reason);
        self.has_ended.notify_one();
    }

    async fn relay_metrics(self: Rc<Self>) {
        let mut metrics = self.raft.metrics();
        let failure = loop {
            if let Err(fatal) = &metrics.borrow_and_update().running_state {
                break fatal.to_string();
            }
            self.metrics_changed.notify_waiters();
            if metrics.changed().await.is_err() {
                break "the Raft task has exited".to_owned();
            }
        };
        self.end(Ended::Failed(failure));
    }

    /// Waits until the state machine has applied all entries committed before this call.
    ///
    /// # Errors
    /// This controller is not the leader.
    pub(crate) async fn await_current_state(&self) -> Result<(), Refused> {
        let not_leader =
            |error: &dyn fmt::Display| Refused::new(ResponseCode::CONTROLLER_NOT_LEADER, error.to_string());
        let (committed, _applied) = self.raft.get_read_log_id().await.map_err(|error| not_leader(&error))?;
        let applied = async {
            loop {
                let changed = self.metrics_changed.notified();
                if self.raft.metrics().borrow().last_applied >= committed {
                    return;
                }
                changed.await;
            }
        };
        let in_time = runtime::timeout(raft::RPC_TIMEOUT, applied).await;
        in_time.map_err(|error| not_leader(&error))
    }

    /// The membership in effect, committed or not.
    pub(crate) fn membership(&self) -> Membership {
        self.raft.metrics().borrow().membership_config.membership().clone()
    }

    /// Returns this controller's status for a peer's status request. The state is read in the Raft task, while no write
    /// is in flight.
    pub(crate) async fn status(&self) -> Result<Status, Fatal<u64>> {
        let (log, stage) = (self.log.clone(), self.newcomer.stage());
        let state = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership().clone();
            (*state.vote_ref(), log.last_log_id(), membership)
        });
        let (vote, last_log_id, membership) = state.await?;
        let peers = self.options.peers.borrow();
        let nodes = match members::named(&membership, &peers) {
            Some(members) => members.into_iter().map(|(id, peer)| (id, peer.into())).collect(),
            None => members::nodes(&peers),
        };
        Ok(Status {
            name: peers.own().name.clone(),
            founders: self.identity.borrow().founders.clone(),
            stage,
            vote,
            last_log_id,
            membership: Membership::new(membership.get_joint_config().clone(), nodes),
            is_legacy: false,
        })
    }

    /// Persists `identity`, then uses it.
    pub(crate) async fn set_identity(&self, identity: Identity) -> io::Result<()> {
        if !self.identity_is_saved.get() || *self.identity.borrow() != identity {
            identity.save(&self.options.directory).await?;
            self.identity.replace(identity);
            self.identity_is_saved.set(true);
        }
        Ok(())
    }

    /// The committed state that this controller has applied so far.
    pub(crate) fn machine(&self) -> Ref<'_, Machine> {
        self.states.machine.borrow()
    }

    /// The Raft id of the leader, if this controller knows it.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        let has_expired = self.expired_vote.get() == Some(self.raft.metrics().borrow().vote);
        (self.is_up_to_date() && !has_expired).then(|| self.raft.metrics().borrow().current_leader)?
    }

    /// Whether Raft's metrics are recent. Raft publishes none while it is blocked on disk I/O, so the last ones may
    /// show this controller as leader long after another has taken over.
    fn is_up_to_date(&self) -> bool {
        if self.has_reported.borrow_mut()() {
            self.reported_at.set(Instant::now());
        }
        self.reported_at.get().elapsed() < Duration::from_millis(QUORUM_TIMEOUT_MS)
    }

    /// Whether this controller is the leader and a majority has recently acknowledged it.
    #[must_use]
    pub fn leads(&self) -> bool {
        if !self.is_up_to_date() || self.resigns_until.get().is_some_and(|until| Instant::now() < until) {
            return false;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.state == ServerState::Leader
            && metrics
                .millis_since_quorum_ack
                .is_some_and(|millis| millis < QUORUM_TIMEOUT_MS)
    }

    /// Whether this controller is the leader, and no member, including learners, was last seen running a release
    /// whose elections shrink the SyncStateSet.
    #[must_use]
    pub fn peers_keep_sync_state_sets(&self) -> bool {
        let (own, releases) = (self.identity.borrow().id, self.network.releases.borrow());
        let stored = Arc::clone(&self.raft.metrics().borrow().membership_config);
        self.leads()
            && stored
                .nodes()
                .all(|(id, _node)| *id == own || releases.keeps_sync_state_sets(*id))
    }

    /// Commits a command through Raft.
    ///
    /// # Errors
    /// The state machine rejected the command, or this controller is not the leader.
    pub(crate) async fn change(&self, broker_name: &str, command: Command) -> Result<(), Refused> {
        let change = Change {
            broker_name: broker_name.to_owned(),
            command,
        };
        let started = Instant::now();
        let written = self.raft.client_write(change).await;
        self.counters
            .borrow_mut()
            .appends
            .record(written.is_ok(), started.elapsed());
        match written {
            Ok(written) => match written.data {
                Some(Outcome::Refused(refused)) => Err(refused),
                Some(Outcome::Done) | None => Ok(()),
            },
            Err(error) => Err(Refused::new(ResponseCode::CONTROLLER_NOT_LEADER, error.to_string())),
        }
    }

    /// Joins the cluster if necessary, then tracks membership changes.
    async fn join_and_follow(self: Rc<Self>) {
        let ended = match newcomer::join(&self).await {
            Ok(Joined::Renumbered) => Ended::Renumbered,
            Ok(Joined::Voting) => Ended::Failed(reconfigure::follow(&self).await.to_string()),
            Err(error) => Ended::Failed(error.to_string()),
        };
        self.end(ended);
    }
}

/// Resolves the peer list by reconciling the configuration with the stored membership.
async fn stored_peers(
    options: &Options,
    rpc: &RpcClient,
    stored: &Membership,
    last_log_id: Option<LogId<u64>>,
    identity: Option<&Identity>,
) -> Result<Peers, StartError> {
    let configured = options.peers.borrow().clone();
    if stored.nodes().next().is_none() {
        // It has voted in the first election and received nothing since.
        return Ok(configured);
    }
    let problem = match members::reconcile(options.peers_key, &configured, stored, identity) {
        Ok(peers) => return Ok(peers),
        Err(problem) => problem,
    };
    // The list may be right and the store outdated: the membership changed while this controller was down.
    let others = configured.iter().filter(|(id, _peer)| *id != configured.own_id());
    let others: Vec<Peer> = others.map(|(_id, peer)| peer.clone()).collect();
    let statuses = survey::survey(rpc, &configured, &others).await;
    let same_cluster = statuses.iter().filter(|status| {
        status.stage == Stage::Voting
            && status.last_log_id > last_log_id
            && identity.is_some_and(|identity| identity.founders == status.founders)
    });
    let newest = same_cluster.max_by_key(|status| status.last_log_id);
    let peers =
        newest.and_then(|status| members::reconcile(options.peers_key, &configured, &status.membership, identity).ok());
    peers.ok_or(StartError::Membership(problem))
}

/// Handles the requests of all connections.
struct Requests(Weak<Controller>);

impl Handler for Requests {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if let Some(controller) = self.0.upgrade() {
            requests::dispatch(&controller, connection, request);
        }
    }

    fn on_close(&self, connection: &Rc<Connection>, _reason: &CloseReason) {
        if let Some(controller) = self.0.upgrade() {
            let groups = controller
                .liveness
                .borrow_mut()
                .note_broken(connection.id(), Instant::now());
            groups.iter().for_each(|name| controller.election_checks.add(name));
            if !groups.is_empty() {
                // A failover need not wait for the next periodic check.
                let checks = Rc::clone(&controller.election_checks);
                runtime::spawn(async move {
                    runtime::sleep(RECONNECT_LIMIT).await;
                    groups.iter().for_each(|name| checks.add(name));
                });
            }
        }
    }
}

impl fmt::Debug for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controller")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
