//! Starts and stops a controller: its listener, its Raft instance and its background tasks.

use crate::raft::members::{self, Identity, MembershipError};
use crate::raft::peers::{Peer, Peers};
use crate::raft::survey::{self, Stage};
use crate::raft::{self, Membership, Network, Raft};
use crate::rules::liveness::RECONNECT_LIMIT;
use crate::server::memory::{self, Port};
use crate::server::requests;
use crate::state::controller::{Controller, ELECTION_MS, Ended, HEARTBEAT_MS};
use crate::state::options::Options;
use crate::state::voting::Newcomer;
use crate::tasks::newcomer::{self, Joined};
use crate::tasks::reconfigure;
use openraft::{LogId, SnapshotPolicy, StorageHelper};
use protocol::frame::Frame;
use remoting::{CloseReason, Connection, Connections, Handler, Limits, NoRequests, RpcClient, TooOld, serve};
use runtime::sync::{Notify, Semaphore};
use runtime::{Instant, TcpListener, file};
use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// The number of log entries between snapshots, and the number retained after a snapshot for lagging controllers.
const SNAPSHOT_ENTRIES: u64 = 200;

const KEPT_ENTRIES: u64 = 50;

/// How long shutdown waits for in-flight responses.
const STOP_LIMIT: Duration = Duration::from_secs(1);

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
            ..memory::limits(Port::Controller)
        };
        let memory = Arc::clone(&limits.memory);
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
            memory,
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
    /// The stored membership may be outdated, and a controller that could confirm the peer list is too old.
    #[error("the controller cannot check its changed peer list: {0}")]
    TooOld(#[from] TooOld),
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
    let statuses = survey::survey(rpc, &others).await?;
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
