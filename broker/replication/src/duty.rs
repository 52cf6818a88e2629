//! What a broker owes its controllers: heartbeats, and to be what they say. One task, on core 0.
//!
//! A heartbeat goes every 250 ms, and at once when a controller calls or its connection breaks. Its answer says who is master, so a
//! notice that gets lost delays a change by one heartbeat.

mod in_sync;

use crate::controllers::{Controllers, Failure, GroupState};
use crate::heartbeat::{self, Heartbeat};
use crate::known_controllers;
use crate::last_word::LastWord;
use crate::replica::{Replica, lead, note_epoch, set_fenced};
use crate::replica_state::{ReplicaState, is_current};
use config::settings::{Enlisted, Settings};
use controller::incarnation::{DUPLICATE, NOT_ADMITTED, Report};
use protocol::frame::Frame;
use protocol::header::controller::ControllerHeartbeat;
use protocol::request_code::RequestCode;
use remoting::{CloseReason, Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::Instant;
use runtime::planted::{self, Bug};
use runtime::sync::{Notify, Semaphore};
use shard::context::{PerCore, Role};
use shard::control::Control;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Time between heartbeats.
const BEAT: Duration = Duration::from_millis(250);
/// Pause before the next try when no controller answers.
const RETRY: Duration = Duration::from_millis(100);
/// How long a start waits to learn what it is, before it tells name servers.
const FIRST_WORD_LIMIT: Duration = Duration::from_secs(3);
/// How long a master that stops waits for another one.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(2);
/// A master whose disk has taken nothing for so long hands over, as one whose disk is full does: before clients give up (3 s).
const STUCK: Duration = Duration::from_millis(1200);

/// The broker's end of its connections to controllers.
struct ControllerEnd(Rc<Notify>);

impl Handler for ControllerEnd {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        // A group has changed: the answer to a heartbeat says how.
        if request.request_code() == RequestCode::NOTIFY_BROKER_ROLE_CHANGED {
            self.0.notify_one();
        }
        NoRequests.on_request(connection, request);
    }

    fn on_close(&self, _connection: &Rc<Connection>, _reason: &CloseReason) {
        self.0.notify_one();
    }
}

/// A broker's work for its controllers.
#[derive(Debug)]
pub struct Duty {
    replica: Rc<Replica>,
    control: Rc<Control>,
    settings: Arc<Settings>,
    enlisted: Enlisted,
    controllers: Controllers,
    /// What they said last.
    known: RefCell<GroupState>,
    /// A set in sync that they may agree on any moment.
    proposed: RefCell<Option<BTreeSet<i64>>>,
    /// What is kept of what they said.
    last_word: RefCell<LastWord>,
    /// The last try to write it has failed.
    unwritten: Cell<bool>,
    /// Held while that is written.
    writing: Semaphore,
    /// Rung for a heartbeat at once.
    news: Rc<Notify>,
    first_word: Notify,
    replica_state: Rc<ReplicaState>,
    /// The store has missed an epoch in which this broker is in the SyncStateSet; unknown until the first response.
    outdated: Cell<Option<bool>>,
    /// The controllers have seen this incarnation alive beside another.
    duplicate: Cell<bool>,
    /// Why the group has no master, as last logged.
    obstacle: RefCell<Option<String>>,
    stops: Cell<bool>,
    /// No controller answered last.
    unheard: Cell<bool>,
}

/// Begins to serve controllers, if there are any, and waits a moment for what they say.
pub async fn begin(replica: &Rc<Replica>, control: &Rc<Control>, replica_state: &Rc<ReplicaState>) -> Option<Rc<Duty>> {
    let settings = replica.settings();
    let enlisted = settings.enlisted.clone()?;
    let news: Rc<Notify> = Rc::default();
    let rpc = RpcClient::new(
        Connections::new(Limits::default()).signing(settings.credentials.clone()),
        Rc::new(ControllerEnd(Rc::clone(&news))),
    );
    let controllers = Controllers::of(&settings.config, rpc).await;
    let duty = Rc::new(Duty {
        replica: Rc::clone(replica),
        control: Rc::clone(control),
        controllers,
        settings,
        enlisted,
        known: RefCell::default(),
        proposed: RefCell::default(),
        last_word: RefCell::default(),
        unwritten: Cell::new(false),
        writing: Semaphore::new(1),
        news,
        first_word: Notify::new(),
        replica_state: Rc::clone(replica_state),
        outdated: Cell::new(None),
        duplicate: Cell::new(false),
        obstacle: RefCell::default(),
        stops: Cell::new(false),
        unheard: Cell::new(false),
    });
    runtime::spawn(Rc::clone(&duty).run());
    runtime::spawn(Rc::clone(&duty).keep_in_sync());
    let _late = runtime::timeout(FIRST_WORD_LIMIT, duty.first_word.notified()).await;
    Some(duty)
}

impl Duty {
    /// The id by which controllers know this broker.
    fn own_id(&self) -> i64 {
        self.enlisted.broker_id
    }

    /// Controllers hear nothing of this broker before it knows what they said last.
    async fn read_last_word(&self) {
        let mut read = LastWord::read(&self.settings).await;
        if let Err(problem) = &read {
            tracing::error!(
                problem,
                "this broker waits: it does not know what the controllers said last"
            );
        }
        while read.is_err() {
            runtime::sleep(BEAT).await;
            read = LastWord::read(&self.settings).await;
        }
        self.last_word.replace(read.unwrap_or_default());
    }

    async fn run(self: Rc<Self>) {
        self.read_last_word().await;
        if self.replica_state.has_lost_tail() {
            // Until it is recorded, the controllers can only remember it by shrinking the SyncStateSet.
            let _late = runtime::timeout(STUCK, self.replica_state.save(&self.replica)).await;
        }
        let (mut registered, mut said) = (false, String::new());
        loop {
            let told = async {
                if !registered {
                    heartbeat::register(&self.settings, &self.enlisted, &self.controllers).await?;
                    registered = true;
                }
                self.beat().await
            };
            let told = told.await;
            // Controllers that refuse may have forgotten it.
            registered &= !matches!(told, Err(Failure::Refused { .. }));
            self.unheard.set(told.is_err());
            let pause = match told {
                Ok((state, awaits_election)) => {
                    said.clear();
                    self.set_fenced(false).await;
                    self.take(state).await;
                    if !awaits_election {
                        self.first_word.notify_one();
                    }
                    BEAT
                }
                Err(Failure::Refused { code, remark }) if code == DUPLICATE || code == NOT_ADMITTED => {
                    self.duplicate.update(|before| before || code == DUPLICATE);
                    match said != remark {
                        true if code == DUPLICATE => tracing::error!("this broker is fenced: {remark}"),
                        true => tracing::info!("{remark}"),
                        false => {}
                    }
                    said = remark;
                    self.set_fenced(true).await;
                    self.step_down("another incarnation has this broker's identity");
                    BEAT
                }
                Err(failure) => {
                    let problem = failure.to_string();
                    // Told once, not at every try.
                    if problem != said {
                        tracing::warn!(problem, "controller heartbeat failed; keeping the current role");
                        said = problem;
                    }
                    RETRY
                }
            };
            let _whichever = runtime::timeout(pause, self.news.notified()).await;
        }
    }

    async fn health(&self) -> Vec<Health> {
        self.replica.call_all(|replica| async move { health(&replica) }).await
    }

    /// Whether another broker is to be master rather than this one.
    fn hands_over(&self, health: &[Health]) -> bool {
        self.stops.get() || health.iter().any(|logs| logs.stuck)
    }

    /// Sends a heartbeat. Returns the group, and whether its master is an earlier incarnation of this broker.
    async fn beat(&self) -> Result<(GroupState, bool), Failure> {
        let heartbeat = self.heartbeat(&self.health().await);
        let (state, ruling) = heartbeat.send(&self.settings, &self.controllers).await?;
        let in_sync = state.in_sync.contains(&self.own_id());
        // A member stays suspect until it is elected: that tells a power cut from a restored store.
        if !in_sync {
            self.replica_state.set_lost_tail(false);
        }
        if self.outdated.get().is_none() {
            let word = self.last_word.borrow();
            let missed_epoch = word.history == state.history && word.master_epoch < state.master_epoch;
            self.outdated.set(Some(in_sync && missed_epoch));
        }
        if self.obstacle.replace(ruling.obstacle.clone()) != ruling.obstacle
            && let Some(obstacle) = &ruling.obstacle
        {
            tracing::error!("the controllers cannot elect a master: {obstacle}");
        }
        // The epoch of another incarnation is not this one's to use.
        let master = state.master.filter(|_own| !ruling.awaits_election);
        Ok((GroupState { master, ..state }, ruling.awaits_election))
    }

    fn heartbeat(&self, cores: &[Health]) -> Heartbeat {
        let last_word = self.last_word.borrow();
        let ids: Vec<String> = last_word.in_sync.iter().map(ToString::to_string).collect();
        let log_epoch = cores.iter().map(|logs| logs.epoch).max().unwrap_or(0);
        let verified = cores.iter().all(|logs| logs.current);
        let learner = self.settings.is_learner();
        let acknowledged: u64 = cores.iter().map(|logs| logs.acknowledged).sum();
        let conflicts = cores.iter().any(|logs| logs.conflicts);
        Heartbeat {
            epoch: log_epoch.max(last_word.master_epoch),
            end: cores.iter().map(|logs| logs.end).sum(),
            more: ControllerHeartbeat {
                may_be_first: self.enlisted.first_with_messages && !learner,
                // Controllers of earlier releases know no learners, and never choose a broker that hands over.
                hands_over: learner || self.hands_over(cores),
                lost_messages: self.replica_state.has_lost_tail(),
                last_in_sync: ids.join(";"),
                last_master_epoch: last_word.master_epoch,
                last_in_sync_epoch: last_word.in_sync_epoch,
            },
            report: Report {
                held_epoch: match self.replica.role() {
                    Role::Master { epoch } => epoch,
                    Role::Slave => 0,
                },
                log_epoch,
                history: last_word.history.clone(),
                // Positions in a log that has diverged say nothing about the other logs.
                acknowledged: if conflicts {
                    0
                } else {
                    i64::try_from(acknowledged).unwrap_or(i64::MAX)
                },
                verified,
                lost_tail: self.replica_state.has_recorded_lost_tail(),
                restored: !verified && (self.replica_state.is_restored() || self.outdated.get() == Some(true)),
                duplicate: !verified && self.duplicate.get(),
                ineligible: learner || self.stops.get(),
                ..heartbeat::report(&self.settings, &self.enlisted)
            },
        }
    }

    async fn set_fenced(&self, fenced: bool) {
        if self.replica.is_fenced() != fenced {
            let set = move |replica: Rc<Replica>| async move { set_fenced(&replica, fenced) };
            self.replica.call_all(set).await;
            self.control.news.add();
        }
    }

    /// An outdated response usually comes from a deposed controller. If a linearizable read is outdated too, the controllers were
    /// wiped or restored. The master then steps down if they would reject its SyncStateSet changes for the rest of the epoch, or
    /// have elected another master.
    async fn check_for_rollback(&self, outdated: &GroupState) {
        let known = self.known.borrow().clone();
        if self.replica.is_slave() {
            return self.check_for_new_history(outdated, &known).await;
        }
        let same_epoch =
            |state: &GroupState| state.history == known.history && state.master_epoch == known.master_epoch;
        let other_master = |state: &GroupState| state.master.is_some_and(|master| master != self.own_id());
        if self.stops.get() || !same_epoch(outdated) && !other_master(outdated) {
            return;
        }
        let Some(current) = self
            .ask_group()
            .await
            .filter(|current| current.epochs() < known.epochs())
        else {
            return;
        };
        if other_master(&current) {
            let config = &self.settings.config;
            let controller = known_controllers::current_controller(config).await;
            tracing::error!(
                "the controllers have lost their state and elected {} without hearing from this master; fix: to continue from this \
                 broker's log, stop that one, move its store aside and run mqadmin cleanBrokerMetadata -a {} -bn {} -l",
                current.master_address,
                controller,
                config.broker_name
            );
        }
        if same_epoch(&current) || other_master(&current) {
            self.step_down("the controllers have lost their state");
        }
    }

    /// Wiped controllers that elect a master without hearing from this slave count epochs from the start. The slave would ignore
    /// that master for ever, so it restarts, and then either replicates or logs why it cannot.
    async fn check_for_new_history(&self, outdated: &GroupState, known: &GroupState) {
        let is_new = |state: &GroupState| {
            state.history != known.history && state.master.is_some() && state.epochs() < known.epochs()
        };
        if is_new(outdated) && self.ask_group().await.is_some_and(|state| is_new(&state)) && !self.stops.replace(true) {
            tracing::warn!("the controllers have lost their state and elected a master; this slave restarts");
            self.replica.stop.restart();
        }
    }

    /// Restarts a master as a slave, since its log may have to be truncated.
    fn step_down(&self, reason: &str) {
        if let Role::Master { epoch } = self.replica.role()
            && !self.stops.replace(true)
        {
            tracing::warn!(
                epoch,
                reason,
                "this broker is not master any more: it starts again as a slave"
            );
            self.replica.stop.restart();
        }
    }

    /// Becomes what the controllers say.
    async fn take(self: &Rc<Self>, state: GroupState) {
        if state.epochs() < self.known.borrow().epochs() {
            return self.check_for_rollback(&state).await;
        }
        *self.replica.group.borrow_mut() = Some(state.clone());
        let before = self.known.replace(state.clone());
        if before != state || !self.is_kept() {
            let this = Rc::clone(self);
            // The disk may stand still, and the controllers must hear that.
            runtime::spawn(async move { this.keep_last_word().await });
        }
        let role = self.replica.role();
        if state.master != Some(self.own_id()) {
            match role {
                Role::Master { .. } if planted::is(Bug::StaysMaster) => {
                    self.replica
                        .call_all(|replica| async move { replica.set_in_sync(&[]) })
                        .await;
                }
                Role::Master { .. } => self.step_down("the controllers have ended its epoch"),
                Role::Slave if state.master.is_some() => {
                    let place =
                        |state: &GroupState| (state.master, state.master_epoch, state.master_ha_address.clone());
                    if place(&state) != place(&before) {
                        self.follow(&state);
                    }
                }
                Role::Slave => {}
            }
            return;
        }
        let epoch = state.master_epoch;
        match role {
            Role::Slave if self.stops.get() => return,
            Role::Slave if self.settings.is_learner() => {
                if before != state {
                    tracing::error!(
                        epoch,
                        "a learner was elected and refuses to be master; fix: restart it without asyncLearner"
                    );
                }
                return;
            }
            Role::Slave => {
                tracing::warn!(epoch, "this broker is master now");
                if self.replica_state.is_restored() && before.in_sync.len() < 2 {
                    tracing::warn!(
                        "this store is a copy and no other replica could be compared with it: messages acknowledged after the copy \
                         was made, if any, are lost"
                    );
                }
                self.replica_state.set_lost_tail(false);
                let others = self.others_in_sync();
                let lead = move |replica: Rc<Replica>| {
                    let others = others.clone();
                    async move {
                        lead(&replica, epoch, &others).await;
                        replica.start_as_master();
                    }
                };
                self.replica.call_all(lead).await;
                self.control.news.add();
            }
            Role::Master { epoch: before } if before != epoch => {
                self.replica
                    .call_all(move |replica| async move { note_epoch(&replica, epoch) })
                    .await;
            }
            Role::Master { .. } => {}
        }
        self.spread_in_sync().await;
    }

    fn follow(&self, state: &GroupState) {
        tracing::info!(
            master = state.master_ha_address,
            epoch = state.master_epoch,
            "the controllers know the master"
        );
        for replica in 0..self.replica.map.cores() {
            let (address, for_clients) = (state.master_ha_address.clone(), state.master_address.clone());
            self.replica.run_on(replica, move |replica| {
                replica.set_master_ha_address(address);
                replica.set_master_broker_address(for_clients);
                replica.master_moved.notify_waiters();
            });
        }
    }

    /// Every core waits from now on for the set in sync, and for the one that is proposed.
    async fn spread_in_sync(&self) {
        if self.known.borrow().master != Some(self.own_id()) || self.settings.is_learner() {
            // Another one's set: this broker acknowledges nothing by it.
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

    /// What the controllers said last, with the set in sync that they may agree on next.
    fn new_word(&self) -> LastWord {
        let (known, proposed) = (self.known.borrow(), self.proposed.borrow());
        self.last_word
            .borrow()
            .with_proposal(&known, self.own_id(), proposed.as_ref())
    }

    /// Whether a set in sync that this broker has asked for, maybe before its start, can still be agreed on.
    fn has_open_proposal(&self) -> bool {
        let known = self.known.borrow();
        known.master == Some(self.own_id()) && self.last_word.borrow().is_ahead_of(&known)
    }

    fn is_kept(&self) -> bool {
        *self.last_word.borrow() == self.new_word()
    }

    /// Keeps that. False if it cannot be kept now.
    async fn keep_last_word(&self) -> bool {
        let _turn = self.writing.acquire().await;
        let word = self.new_word();
        if *self.last_word.borrow() == word {
            return true;
        }
        let written = word.write(&self.settings).await;
        let failed_before = self.unwritten.replace(written.is_err());
        match written {
            Ok(()) => {
                *self.last_word.borrow_mut() = word;
                // Those that it does not name any more are not waited for.
                self.spread_in_sync().await;
                true
            }
            Err(_again) if failed_before => false,
            Err(error) => {
                tracing::warn!(%error, "what the controllers say is not kept beside the store");
                false
            }
        }
    }

    fn others_in_sync(&self) -> Vec<u32> {
        let mut ids = self.known.borrow().in_sync.clone();
        let proposed = self.proposed.borrow();
        if !planted::is(Bug::InSyncGrowsFirst) {
            ids.extend(proposed.iter().flatten());
            ids.extend(&self.last_word.borrow().in_sync);
        }
        if planted::is(Bug::LetsGoAlone)
            && let Some(proposed) = &*proposed
        {
            ids.clone_from(proposed);
        }
        ids.remove(&self.own_id());
        ids.into_iter().filter_map(|id| u32::try_from(id).ok()).collect()
    }

    /// This broker stops: another one that has all messages is master before clients lose this one.
    pub async fn hand_over(&self) {
        self.stops.set(true);
        let handed = async {
            while self.replica.role() != Role::Slave && !self.unheard.get() {
                {
                    let known = self.known.borrow();
                    if known.master != Some(self.own_id()) || known.in_sync.len() < 2 {
                        return;
                    }
                }
                self.news.notify_one();
                runtime::sleep(RETRY).await;
            }
        };
        if runtime::timeout(HAND_OVER_LIMIT, handed).await.is_err() {
            tracing::warn!("no other broker has become master; clients wait for one");
        }
    }
}

/// The logs of a core.
#[derive(Default)]
struct Health {
    /// Where they end, in sum.
    end: u64,
    /// The last epoch of any; 0 without messages.
    epoch: i32,
    /// One of them takes nothing any more.
    stuck: bool,
    /// How much of them is known to be acknowledged, in sum.
    acknowledged: u64,
    /// See [`is_current`].
    current: bool,
    /// One of them has refused to be truncated.
    conflicts: bool,
}

fn health(replica: &Replica) -> Health {
    let mut health = Health {
        current: is_current(replica),
        ..Health::default()
    };
    for shard in replica.own_shards() {
        let end = shard.engine.log_end().position;
        health.end += end;
        health.acknowledged += shard.acknowledged_position();
        health.conflicts |= shard.copying.conflicts.get();
        if end > 0 {
            health.epoch = health
                .epoch
                .max(i32::try_from(shard.engine.epoch()).unwrap_or(i32::MAX));
        }
        let waits = shard.waits_for_disk_since();
        let waits_long = waits.is_some_and(|since| Instant::now() - since > STUCK);
        let cannot_lead = !replica.is_slave() && shard.engine.follows();
        health.stuck |= cannot_lead || shard.engine.is_stopping() || waits_long || shard.engine.is_disk_full();
    }
    health
}
