//! What a broker owes its controllers: heartbeats, and to be what they say. One task, on core 0.
//!
//! A heartbeat goes every 250 ms, and at once when a controller calls or its connection breaks. Its answer says who is master, so a
//! notice that gets lost delays a change by one heartbeat.

use crate::roles::controllers::{Controllers, Failure, GroupState};
use crate::roles::last_word::LastWord;
use crate::roles::{self, Role};
use crate::serving::broker::Broker;
use crate::serving::core::Core;
use crate::serving::settings::{Enlisted, Settings};
use crate::tables::control::Control;
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::controller::{ApplyBrokerIdRequest, ControllerHeartbeat, RegisterBrokerToControllerRequest};
use protocol::header::name_server::BrokerHeartbeatRequest;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{CloseReason, Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::Instant;
use runtime::planted::{self, Bug};
use runtime::sync::{Notify, Semaphore};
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
    pub(super) core: Rc<Core>,
    control: Rc<Control>,
    broker: Arc<Broker>,
    settings: Arc<Settings>,
    enlisted: Enlisted,
    pub(super) controllers: Controllers,
    /// What they said last.
    pub(super) known: RefCell<GroupState>,
    /// A set in sync that they may agree on any moment.
    pub(super) proposed: RefCell<Option<BTreeSet<i64>>>,
    /// What is kept of what they said.
    last_word: RefCell<LastWord>,
    /// The last try to write it has failed.
    unwritten: Cell<bool>,
    /// Held while that is written.
    writing: Semaphore,
    /// Rung for a heartbeat at once.
    pub(super) news: Rc<Notify>,
    first_word: Notify,
    lost_messages: Cell<bool>,
    stops: Cell<bool>,
    /// No controller answered last.
    unheard: Cell<bool>,
}

/// Begins to serve controllers, if there are any, and waits a moment for what they say. `lost_messages`: the last end of this machine took
/// messages that were acknowledged.
pub async fn begin(
    core: &Rc<Core>,
    control: &Rc<Control>,
    broker: &Arc<Broker>,
    lost_messages: bool,
) -> Option<Rc<Duty>> {
    let settings = core.settings();
    let enlisted = settings.enlisted.clone()?;
    let news: Rc<Notify> = Rc::default();
    let rpc = RpcClient::new(
        Connections::new(Limits::default()),
        Rc::new(ControllerEnd(Rc::clone(&news))),
    );
    let controllers = Controllers::of(&settings.config, rpc).await;
    let duty = Rc::new(Duty {
        core: Rc::clone(core),
        control: Rc::clone(control),
        broker: Arc::clone(broker),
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
        lost_messages: Cell::new(lost_messages),
        stops: Cell::new(false),
        unheard: Cell::new(false),
    });
    runtime::spawn(Rc::clone(&duty).run());
    runtime::spawn(Rc::clone(&duty).keep_in_sync());
    let _late = runtime::timeout(FIRST_WORD_LIMIT, duty.first_word.notified()).await;
    Some(duty)
}

/// Asks with a heartbeat who is master of a group in which this broker has no store yet.
///
/// # Errors
/// [`Failure`]
pub async fn ask_without_store(settings: &Settings, controllers: &Controllers) -> Result<GroupState, Failure> {
    let Some(enlisted) = &settings.enlisted else {
        return Err(Failure::Nobody("enableControllerMode is not set".to_owned()));
    };
    register(settings, enlisted, controllers).await?;
    let more = ControllerHeartbeat {
        may_be_first: enlisted.first_with_new_store,
        hands_over: false,
        lost_messages: false,
        last_in_sync: String::new(),
        last_master_epoch: 0,
        last_in_sync_epoch: 0,
    };
    beat(settings, controllers, (0, 0), &more).await
}

impl Duty {
    /// The id by which controllers know this broker.
    pub(super) fn own_id(&self) -> i64 {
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
        let (mut registered, mut said) = (false, String::new());
        loop {
            let told = async {
                if !registered {
                    register(&self.settings, &self.enlisted, &self.controllers).await?;
                    registered = true;
                }
                self.beat().await
            };
            let told = told.await;
            // Controllers that refuse may have forgotten it.
            registered &= !matches!(told, Err(Failure::Refused { .. }));
            self.unheard.set(told.is_err());
            let pause = match told {
                Ok(state) => {
                    said.clear();
                    self.take(state).await;
                    self.first_word.notify_one();
                    BEAT
                }
                Err(failure) => {
                    let problem = failure.to_string();
                    // Told once, not at every try.
                    if problem != said {
                        tracing::warn!(problem, "no word from the controllers; this broker stays what it is");
                        said = problem;
                    }
                    RETRY
                }
            };
            let _whichever = runtime::timeout(pause, self.news.notified()).await;
        }
    }

    pub(super) async fn health(&self) -> Vec<Health> {
        self.core.ask_all(|core| async move { health(&core) }).await
    }

    /// Whether another broker is to be master rather than this one.
    pub(super) fn hands_over(&self, health: &[Health]) -> bool {
        self.stops.get() || health.iter().any(|logs| logs.stuck)
    }

    async fn beat(&self) -> Result<GroupState, Failure> {
        let shards = self.health().await;
        let last_word = self.last_word.borrow().clone();
        let ids: Vec<String> = last_word.in_sync.iter().map(ToString::to_string).collect();
        let more = ControllerHeartbeat {
            may_be_first: self.enlisted.first_with_messages,
            hands_over: self.hands_over(&shards),
            lost_messages: self.lost_messages.get(),
            last_in_sync: ids.join(";"),
            last_master_epoch: last_word.master_epoch,
            last_in_sync_epoch: last_word.in_sync_epoch,
        };
        let end = shards.iter().map(|shard| shard.end).sum();
        let epochs = shards.iter().map(|shard| shard.epoch);
        let epoch = epochs.fold(last_word.master_epoch, i32::max);
        let state = beat(&self.settings, &self.controllers, (epoch, end), &more).await?;
        if more.lost_messages && (!state.in_sync.contains(&self.own_id()) || state.in_sync.len() == 1) {
            self.lost_messages.set(false);
        }
        Ok(state)
    }

    /// Becomes what the controllers say.
    async fn take(self: &Rc<Self>, state: GroupState) {
        if state.epochs() < self.known.borrow().epochs() {
            return;
        }
        *self.core.standing.group.borrow_mut() = Some(state.clone());
        let before = self.known.replace(state.clone());
        if before != state || !self.is_kept() {
            let this = Rc::clone(self);
            // The disk may stand still, and the controllers must hear that.
            runtime::spawn(async move { this.keep_last_word().await });
        }
        let role = self.core.standing.role();
        if state.master != Some(self.own_id()) {
            match role {
                Role::Master { .. } if planted::is(Bug::StaysMaster) => {
                    self.core
                        .ask_all(|core| async move { roles::set_in_sync(&core, &[]) })
                        .await;
                }
                Role::Master { epoch } if !self.stops.get() => {
                    tracing::warn!(
                        epoch,
                        master = state.master_address,
                        "this broker is not master any more: it starts again as a slave"
                    );
                    self.stops.set(true);
                    self.broker.start_again();
                }
                Role::Slave if state.master.is_some() && state.master_ha_address != before.master_ha_address => {
                    self.follow(&state);
                }
                Role::Master { .. } | Role::Slave => {}
            }
            return;
        }
        let epoch = state.master_epoch;
        match role {
            Role::Slave if self.stops.get() => return,
            Role::Slave => {
                tracing::warn!(epoch, "this broker is master now");
                let others = self.others_in_sync();
                let lead = move |core: Rc<Core>| {
                    let others = others.clone();
                    async move {
                        roles::lead(&core, epoch, &others).await;
                        Broker::serve_messages(&core);
                    }
                };
                self.core.ask_all(lead).await;
                self.control.news.add();
            }
            Role::Master { epoch: before } if before != epoch => {
                self.core
                    .ask_all(move |core| async move { roles::note_epoch(&core, epoch) })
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
        for core in 0..self.core.map.cores() {
            let (address, for_clients) = (state.master_ha_address.clone(), state.master_address.clone());
            self.core.run_on(core, move |core| {
                core.set_master_ha_address(address);
                core.set_master_broker_address(for_clients);
                core.standing.master_moved.notify_waiters();
            });
        }
    }

    /// Every core waits from now on for the set in sync, and for the one that is proposed.
    pub(super) async fn spread_in_sync(&self) {
        if self.known.borrow().master != Some(self.own_id()) {
            // Another one's set: this broker acknowledges nothing by it.
            return;
        }
        let others = self.others_in_sync();
        if self.core.standing.in_sync().as_deref() == Some(&others[..]) {
            return;
        }
        let set = move |core: Rc<Core>| {
            let others = others.clone();
            async move { roles::set_in_sync(&core, &others) }
        };
        self.core.ask_all(set).await;
    }

    /// What the controllers said last, with the set in sync that they may agree on next.
    fn new_word(&self) -> LastWord {
        let (known, proposed) = (self.known.borrow(), self.proposed.borrow());
        self.last_word
            .borrow()
            .with_proposal(&known, self.own_id(), proposed.as_ref())
    }

    /// Whether a set in sync that this broker has asked for, maybe before its start, can still be agreed on.
    pub(super) fn has_open_proposal(&self) -> bool {
        let known = self.known.borrow();
        known.master == Some(self.own_id()) && self.last_word.borrow().is_ahead_of(&known)
    }

    fn is_kept(&self) -> bool {
        *self.last_word.borrow() == self.new_word()
    }

    /// Keeps that. False if it cannot be kept now.
    pub(super) async fn keep_last_word(&self) -> bool {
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
            while self.core.standing.role() != Role::Slave && !self.unheard.get() {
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
pub(super) struct Health {
    /// Where they end, in sum.
    end: u64,
    /// The last epoch of any; 0 without messages.
    epoch: i32,
    /// One of them takes nothing any more.
    stuck: bool,
}

fn health(core: &Core) -> Health {
    let mut health = Health::default();
    for shard in core.own_shards() {
        let end = shard.engine.log_end().position;
        health.end += end;
        if end > 0 {
            health.epoch = health
                .epoch
                .max(i32::try_from(shard.engine.epoch()).unwrap_or(i32::MAX));
        }
        let waits = shard.waits_for_disk_since();
        let waits_long = waits.is_some_and(|since| Instant::now() - since > STUCK);
        let cannot_lead = !core.is_slave() && shard.engine.follows();
        health.stuck |= cannot_lead || shard.engine.is_stopping() || waits_long || shard.engine.is_disk_full();
    }
    health
}

/// Says where this broker is; one that the controllers have forgotten takes its id again.
async fn register(settings: &Settings, enlisted: &Enlisted, controllers: &Controllers) -> Result<(), Failure> {
    let config = &settings.config;
    let header = RegisterBrokerToControllerRequest {
        cluster_name: config.broker_cluster_name.clone(),
        broker_name: config.broker_name.clone(),
        broker_id: enlisted.broker_id,
        broker_address: settings.broker_address.clone(),
        ha_address: Some(settings.ha_address.clone()),
    };
    let code = RequestCode::CONTROLLER_REGISTER_BROKER;
    let known = controllers.ask(code, |out| header.encode(out), Bytes::new()).await;
    let forgotten = [
        ResponseCode::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
        ResponseCode::CONTROLLER_BROKER_METADATA_NOT_EXIST,
    ];
    match known {
        Err(Failure::Refused { code, .. }) if forgotten.contains(&code) => {}
        known => return known.map(|_state| ()),
    }
    let id = ApplyBrokerIdRequest {
        cluster_name: config.broker_cluster_name.clone(),
        broker_name: config.broker_name.clone(),
        applied_broker_id: enlisted.broker_id,
        register_check_code: enlisted.check_code.clone(),
    };
    let apply = RequestCode::CONTROLLER_APPLY_BROKER_ID;
    let _taken = controllers.ask(apply, |out| id.encode(out), Bytes::new()).await?;
    let _state = controllers.ask(code, |out| header.encode(out), Bytes::new()).await?;
    Ok(())
}

async fn beat(
    settings: &Settings,
    controllers: &Controllers,
    (epoch, end): (i32, u64),
    more: &ControllerHeartbeat,
) -> Result<GroupState, Failure> {
    let config = &settings.config;
    let header = BrokerHeartbeatRequest {
        cluster_name: config.broker_cluster_name.clone(),
        broker_addr: settings.store_host.to_string(),
        broker_name: config.broker_name.clone(),
        broker_id: Some(settings.broker_id()),
        heartbeat_timeout_mills: i64::try_from(config.controller_heartbeat_timeout_ms).ok(),
        epoch: Some(epoch),
        max_offset: i64::try_from(end).ok(),
        confirm_offset: None,
        election_priority: Some(config.broker_election_priority),
    };
    let fill = |out: &mut protocol::header_writer::HeaderWriter<'_>| {
        header.encode(out);
        more.encode(out);
    };
    let answer = controllers
        .ask(RequestCode::BROKER_HEARTBEAT, fill, Bytes::new())
        .await?;
    GroupState::read(&answer)
}
