//! One broker: what it is made of, in the order in which it starts and stops.
//!
//! Start: the store is locked; every core opens its shards and takes its own metadata back; core 0 takes the control
//! tables back (an empty store takes those of Apache's files) and gives every core its replica; every core listens; core 0 registers with the name servers.
//! Stop: core 0 leaves the name servers, so that clients go elsewhere; every core stops listening, lets the requests that
//! are under way end, and closes its shards with a clean checkpoint.

use crate::core::Core;
use crate::handlers::{admin, clients, pull};
use crate::metrics::Questions;
use crate::serving::dispatch::{self, Service};
use crate::startup::plain_acl;
use config::settings::Settings;
use config::{FlushDiskType, plan};
use engine::{Hooks, LogPosition, Recovered, Shard, StoreLayout};
use protocol::model::ShardId;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use replication::agree::{Comparison, NotTruncated};
use replication::reclaim::{EndedBadly, reclaim};
use replication::replica_state::ReplicaState;
use replication::stop::StopSignal;
use replication::table_files::{TableFiles, import};
use replication::{apache, duty, follower, leader, registration, slave_offsets};
use runtime::TcpListener;
use runtime::mailbox::Mailboxes;
use runtime::sync::Notify;
use shard::context::{Context, CoreMessage, PerCore};
use shard::control::Control;
use shard::core_shard::{CoreShard, RecoverError};
use shard::feature::Feature;
use shard::map::ShardMap;
use shard::{orphan_queues, retention};
use std::cell::OnceCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Requests that one core may be behind with before others answer its clients `[OVERLOAD]`.
const MAILBOX_CAPACITY: usize = 65_536;
/// How long a start may take to compare a slave's log with its master's.
const COMPARE_LIMIT: Duration = Duration::from_secs(10);
/// How long connections get to take their last answers when the broker stops.
const DRAIN_LIMIT: Duration = Duration::from_secs(3);
/// How long a core that cannot start waits for the others to find the same.
const REFUSED_LIMIT: Duration = Duration::from_secs(1);

/// Why a broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration.
    #[error("{0}")]
    Config(String),
    /// The store.
    #[error(transparent)]
    Store(#[from] engine::Error),
    /// What the store's metadata says cannot be read.
    #[error("the metadata of shard {shard} cannot be read: {cause}")]
    Metadata {
        /// The shard.
        shard: ShardId,
        /// What is wrong.
        cause: RecoverError,
    },
    /// The end of the log lies with slaves, and cannot be had now.
    #[error(
        "slaves may have messages that this broker lost with its power, and it cannot take them back: {0}; fix: mend the disk and start it again"
    )]
    Reclaim(String),
    /// Files of another broker that were to be taken into an empty store.
    #[error("{0}")]
    Import(#[from] import::ImportError),
    /// An Apache master's place could not be taken.
    #[error("this broker cannot take over from the Apache master: {0}")]
    TakeOver(String),
    /// A port.
    #[error("cannot listen on {address}: {source}; is another broker running? listenPort={} and the port two below are needed", address.port())]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
}

/// All that the cores of one broker share: it crosses threads, nothing else of the broker does.
#[derive(Debug)]
pub struct Broker {
    settings: Arc<Settings>,
    layout: StoreLayout,
    map: ShardMap,
    mailboxes: Mailboxes<CoreMessage>,
    /// Cores that have opened their shards; cores that listen; cores that have stopped.
    opened: Steps,
    listening: Steps,
    stopped: Steps,
    /// Cores that have compared their shards with the master's.
    compared: Steps,
    /// A shard has acknowledged messages that the master lacks, so no shard is truncated.
    conflicts: AtomicBool,
    stop: Arc<StopSignal>,
    /// A start could not ask the master, and does not try again for each shard.
    master_away: AtomicBool,
    ready: Notify,
    /// Whether any shard's log holds anything.
    has_history: AtomicBool,
    /// The last end of this machine took messages that may have been acknowledged.
    lost_messages: AtomicBool,
    origin: Origin,
    /// What others ask of its figures, if anybody does.
    questions: OnceLock<Questions>,
}

/// A core's shards, each at its number, and those of them that did not end in good order.
type OpenedShards = (Vec<Option<Rc<CoreShard>>>, Vec<EndedBadly>);

/// What the comparison of a slave's shard with its master's found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compared {
    /// There was nothing to compare, or the master could not be asked.
    Unknown,
    /// The log is a prefix of the master's.
    Prefix,
    /// The log differs from here on, and nothing there is known to be acknowledged.
    Diverged(LogPosition),
    /// The log differs and must be kept.
    Conflict,
}

/// Where a broker's messages come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From clients: it is a master.
    Clients,
    /// From the log of its master.
    Master,
    /// From an Apache master, whose place it is to take.
    ApacheMaster,
}

impl Broker {
    /// A broker on a store that has been prepared, to run on `cores` cores.
    #[must_use]
    pub fn new(settings: Settings, layout: StoreLayout, cores: usize) -> Arc<Broker> {
        let origin = if settings.starts_as_slave() {
            Origin::Master
        } else {
            Origin::Clients
        };
        Broker::with_origin(settings, layout, cores, origin)
    }

    /// The same, of a slave whose master may be Apache's.
    #[must_use]
    pub fn with_origin(settings: Settings, layout: StoreLayout, cores: usize, origin: Origin) -> Arc<Broker> {
        let map = ShardMap::new(layout.shards(), cores, layout.offset_form());
        Arc::new(Broker {
            settings: Arc::new(settings),
            layout,
            map,
            mailboxes: Mailboxes::new(cores, MAILBOX_CAPACITY),
            opened: Steps::default(),
            listening: Steps::default(),
            stopped: Steps::default(),
            compared: Steps::default(),
            conflicts: AtomicBool::new(false),
            stop: Arc::default(),
            master_away: AtomicBool::new(false),
            ready: Notify::new(),
            has_history: AtomicBool::new(false),
            lost_messages: AtomicBool::new(false),
            origin,
            questions: OnceLock::new(),
        })
    }

    /// Answers these as soon as it serves; said before it runs.
    pub fn answer(&self, questions: Questions) {
        // The first who ask are those who have started it.
        let _others = self.questions.set(questions);
    }

    /// Asks the broker to stop; [`Broker::run_core`] then returns on every core.
    pub fn stop(&self) {
        self.stop.stop();
    }

    /// Whether it has stopped to be run once more.
    #[must_use]
    pub fn starts_again(&self) -> bool {
        self.stop.is_restart()
    }

    /// Waits until the broker serves and has told the name servers so. For one waiter.
    pub async fn ready(&self) {
        self.ready.notified().await;
    }

    /// Runs one core until the broker stops. All cores must run, each on an event loop of its own.
    ///
    /// # Errors
    /// When the shards cannot be opened or the ports are taken: the other cores then wait for ever, so the process must
    /// end.
    pub async fn run_core(self: Arc<Self>, index: usize) -> Result<(), StartError> {
        let connections = Connections::new(self.limits()).signing(self.settings.credentials.clone());
        let post = self.mailboxes.post(index);
        let context = Context::new(self.map, &self.settings, post, connections);
        let core = Core::new(Rc::clone(&context), &self.stop, dispatch::send_home, pull::run_again);
        let (control, serving) = (core.control().cloned(), Rc::clone(&core));
        runtime::spawn(Rc::clone(&context).run_outbox());
        runtime::spawn(context.run_inbox(move |request| dispatch::run_here(&serving, request)));
        let replica_state = Rc::new(ReplicaState::read(&self.settings).await.map_err(StartError::Config)?);
        let (shards, ended_badly) = self.open_shards(&core, &replica_state).await?;
        core.set_shards(shards);
        if let Err(error) = Arc::clone(&self)
            .serve(&core, control, ended_badly, &replica_state)
            .await
        {
            if matches!(error, StartError::Reclaim(_)) {
                // Closed in good order it would not ask them at the next start.
                return Err(error);
            }
            // Nobody was served. Memory that outlives the process would stay until the machine is started again, as nothing else may
            // ever start here.
            let _second_error = close(&core).await;
            let others = self.stopped.done(self.map.cores());
            let _they_go_on = runtime::timeout(REFUSED_LIMIT, others).await;
            return Err(error);
        }
        self.stopped.done(self.map.cores()).await;
        close(&core).await
    }

    /// All between the opening of the shards and their closing.
    async fn serve(
        self: Arc<Self>,
        core: &Rc<Core>,
        control: Option<Rc<Control>>,
        ended_badly: Vec<EndedBadly>,
        replica_state: &Rc<ReplicaState>,
    ) -> Result<(), StartError> {
        if self.origin == Origin::Clients {
            reclaim(&self.settings, self.layout.identity().store_id, &ended_badly)
                .await
                .map_err(StartError::Reclaim)?;
            if core.own_shards().any(|shard| shard.engine.log_end().position > 0) {
                self.has_history.store(true, Ordering::Release);
            }
        }
        self.opened.done(self.map.cores()).await;
        if let Some(control) = &control {
            // A slave takes everything from its master.
            let empty = !self.has_history.load(Ordering::Acquire) && !self.settings.starts_as_slave();
            import::into_empty_store(&core.replica, control, empty).await?;
            if self.origin == Origin::Clients {
                apache::takeover::take_over(&core.replica, control)
                    .await
                    .map_err(StartError::TakeOver)?;
            }
            control.publish_all();
            // Retention and delivery consult the tables as soon as the cores go on, so every core must have applied them.
            core.call_all(|_core| std::future::ready(())).await;
            runtime::spawn(remoting::tls::watch(self.settings.config.tls()));
            plain_acl::start(control).await.map_err(StartError::Config)?;
        }
        // Deltas of the control tables are ahead of this in every mailbox.
        self.listening.done(self.map.cores()).await;
        self.listen(core)?;
        core.delivery.start();
        for shard in core.own_shards() {
            runtime::spawn(orphan_queues::run(Rc::clone(shard)));
        }
        self.start_role(core)?;
        retention::start(&core.store);
        if let Some(control) = control {
            let files = TableFiles::new(&core.replica, &control);
            runtime::spawn(Rc::clone(&files).keep());
            self.run_control(core, &control, replica_state).await;
            files.write_changed().await;
        }
        Ok(())
    }

    /// A slave copies its master; a master lets slaves in, delivers what is due, and keeps what its consumers say.
    fn start_role(&self, core: &Rc<Core>) -> Result<(), StartError> {
        match self.origin {
            Origin::Master => {
                let store_id = self.layout.identity().store_id;
                for shard in core.own_shards() {
                    runtime::spawn(follower::follow(Rc::clone(&core.replica), Rc::clone(shard), store_id));
                }
                // Its master wants the log, should that come back without the end of its own.
                if let Err(error) = self.serve_log(core) {
                    tracing::warn!(%error, "a master that loses the end of its log cannot have it from this slave");
                }
                return Ok(());
            }
            Origin::ApacheMaster => {
                for shard in core.own_shards() {
                    runtime::spawn(Rc::clone(shard).keep_consumer_offsets());
                }
                if let Some(control) = core.control() {
                    runtime::spawn(apache::copy::follow(Rc::clone(&core.replica)));
                    runtime::spawn(apache::tables::keep(Rc::clone(&core.replica), Rc::clone(control)));
                }
                return Ok(());
            }
            Origin::Clients => {}
        }
        self.serve_log(core)?;
        core.start_as_master();
        Ok(())
    }

    /// Lets others copy the log, on the HA port.
    fn serve_log(&self, core: &Rc<Core>) -> Result<(), StartError> {
        let config = &self.settings.config;
        let listener = bind(&config.bind_address, config.ha_listen_port)?.for_cluster();
        runtime::spawn(leader::serve(
            Rc::clone(&core.replica),
            listener,
            self.layout.identity(),
        ));
        Ok(())
    }

    async fn run_control(self: &Arc<Self>, core: &Rc<Core>, control: &Rc<Control>, replica_state: &Rc<ReplicaState>) {
        let lost_tail = replica_state.has_lost_tail() || self.lost_messages.load(Ordering::Acquire);
        replica_state.set_lost_tail(lost_tail && self.settings.enlisted.is_some());
        replica_state.start(&core.replica, self.origin == Origin::Master);
        let duty = duty::begin(&core.replica, control, replica_state).await;
        let registration = registration::start(&core.replica, control);
        runtime::spawn(Rc::clone(control).log_refused_changes());
        runtime::spawn(clients::expire(Rc::clone(core), Rc::clone(control)));
        runtime::spawn(admin::sample_stats(Rc::clone(core), Rc::clone(control)));
        if let Some(questions) = self.questions.get() {
            runtime::spawn(questions.clone().answer(Rc::clone(core), Rc::clone(control)));
        }
        registration.first_round().await;
        self.ready.notify_one();
        self.stop.requested().await;
        if let Some(duty) = duty.filter(|_duty| !self.starts_again()) {
            duty.hand_over().await;
        }
        registration.leave().await;
        replica_state.save_before_exit(&core.replica).await;
    }

    /// Opens the shards of a core and takes back what their metadata says.
    async fn open_shards(&self, core: &Rc<Core>, replica_state: &ReplicaState) -> Result<OpenedShards, StartError> {
        let mut ended_badly = Vec::new();
        let mut shards: Vec<Option<Rc<CoreShard>>> = self.map.shards().shards().map(|_shard| None).collect();
        let mut engines = Vec::new();
        for id in self.map.shards_of(core.index) {
            let opened: Rc<OnceCell<Weak<CoreShard>>> = Rc::default();
            let hooks = hooks(&opened, &self.settings);
            let (engine, recovered) = self.open_shard(id, hooks).await?;
            let compared = self.compare(&engine, replica_state.acknowledged(id)).await;
            engines.push((id, opened, engine, recovered, compared));
        }
        if self.origin == Origin::Master {
            // One shard's conflict shows that the master is outdated, and the others' tails may be acknowledged too.
            self.compared.done(self.map.cores()).await;
        }
        for (id, opened, engine, recovered, compared) in engines {
            let (engine, recovered, is_compared) = match compared {
                Compared::Diverged(at) if !self.conflicts.load(Ordering::Acquire) => {
                    self.truncate(engine, at).await?;
                    let hooks = hooks(&opened, &self.settings);
                    let (engine, recovered) = self.open_shard(id, hooks).await?;
                    (engine, recovered, true)
                }
                _ => (engine, recovered, compared == Compared::Prefix),
            };
            let shard = CoreShard::new(
                Rc::clone(&core.context),
                id,
                engine,
                self.layout.options().in_memory_distance,
            );
            if let Some(control) = core.control().filter(|_control| id == ShardId::ZERO) {
                shard.attach(&(Rc::clone(control) as Rc<dyn Feature>));
            }
            core.delivery.attach(&shard);
            shard.copying.conflicts.set(compared == Compared::Conflict);
            let acknowledged = replica_state.acknowledged(id).min(shard.engine.committed_position());
            shard.copying.acknowledged.set(acknowledged);
            shard
                .recover(&recovered.metadata)
                .map_err(|cause| StartError::Metadata { shard: id, cause })?;
            if recovered.end > 0 || !recovered.metadata.is_empty() {
                self.has_history.store(true, Ordering::Release);
            }
            match self.origin {
                Origin::Clients => {}
                Origin::Master => {
                    if self.settings.enlisted.is_some() && !is_compared {
                        // The last master may have gone on without the end of this log.
                        shard.engine.hide_end(recovered.shown).await;
                    } else {
                        shard.engine.hide_from(None);
                    }
                    shard.engine.follow().await?;
                }
                Origin::ApacheMaster => shard.engine.set_importing(true),
            }
            for damage in &recovered.damage {
                tracing::error!(shard = id.get(), from = %damage.from, to = %damage.to, reason = damage.reason, "the store is damaged");
            }
            if self.origin == Origin::Master {
                slave_offsets::take_told_offsets(&self.settings, &shard).await;
            }
            let lost_end = !recovered.clean
                && !recovered.same_boot
                && self.settings.config.flush_disk_type == FlushDiskType::AsyncFlush;
            // Without its metadata it would be a master that knows no topics.
            if lost_end || shard.engine.metadata_wanted().await {
                self.lost_messages.store(true, Ordering::Release);
            }
            let first = opened.set(Rc::downgrade(&shard));
            assert!(first.is_ok(), "shard {id} was opened twice");
            ended_badly.extend(EndedBadly::if_so(&shard, &recovered, replica_state.is_restored()));
            if let Some(place) = shards.get_mut(id.index()) {
                *place = Some(shard);
            }
        }
        Ok((shards, ended_badly))
    }

    async fn open_shard(&self, id: ShardId, hooks: Hooks) -> Result<(Shard, Recovered), StartError> {
        let (shard, recovered) =
            Shard::open_with_holders(&self.layout, id, hooks, &delivery::WATERMARK_HOLDERS).await?;
        if self.settings.enlisted.is_some() {
            // Before anything is awaited: a checkpoint would say that readers have seen all of the log, and the next start would show it.
            shard.hide_from(Some(recovered.shown));
        }
        Ok((shard, recovered))
    }

    /// Closes a shard and truncates its log.
    async fn truncate(&self, shard: Shard, at: LogPosition) -> Result<(), StartError> {
        let id = shard.id();
        shard.close().await?;
        drop(shard);
        let cut = engine::cut_log(&self.layout, id, at).await?;
        tracing::error!(
            shard = id.get(),
            position = at.position,
            bytes = cut.bytes,
            kept_in = %cut.kept_in.display(),
            "the end of the log was cut: the master has lost it and gone on; messages in it are in that file alone"
        );
        Ok(())
    }

    /// Compares the log of a slave with its master's.
    async fn compare(&self, shard: &Shard, acknowledged: u64) -> Compared {
        let away = self.master_away.load(Ordering::Acquire);
        if self.origin != Origin::Master || away || shard.log_end() == LogPosition::default() {
            return Compared::Unknown;
        }
        let ask = async {
            let rpc = RpcClient::new(
                Connections::new(self.limits()).signing(self.settings.credentials.clone()),
                Rc::new(NoRequests),
            );
            let found = replication::find(&self.settings, &rpc).await;
            let master = found.inspect_err(|_unknown| self.master_away.store(true, Ordering::Release));
            let master = master.map_err(std::io::Error::other)?;
            let comparison = Comparison {
                master: &master.ha,
                store_id: self.layout.identity().store_id,
                settings: &self.settings,
                group: master.group.as_ref(),
                acknowledged: acknowledged.min(shard.committed_position()),
            };
            comparison.where_to_cut(shard).await
        };
        match runtime::timeout(COMPARE_LIMIT, ask).await {
            Ok(Ok(at)) => at.map_or(Compared::Prefix, Compared::Diverged),
            Ok(Err(refusal @ NotTruncated::Conflict(_))) => {
                runtime::mark!("truncation refused");
                tracing::error!(shard = shard.id().get(), "{refusal}");
                self.conflicts.store(true, Ordering::Release);
                Compared::Conflict
            }
            Ok(Err(NotTruncated::Unavailable(problem))) => {
                tracing::info!(shard = shard.id().get(), %problem, "not compared with the master yet");
                Compared::Unknown
            }
            Err(_late) => {
                self.master_away.store(true, Ordering::Release);
                Compared::Unknown
            }
        }
    }

    fn listen(&self, core: &Rc<Core>) -> Result<(), StartError> {
        let config = &self.settings.config;
        for (port, fast) in [(config.listen_port, false), (config.vip_port(), true)] {
            let listener = bind(&config.bind_address, port)?;
            let service = Service::new(Rc::clone(core), fast);
            runtime::spawn(remoting::serve(listener, core.connections.clone(), service));
        }
        Ok(())
    }

    fn limits(&self) -> Limits {
        let idle = Duration::from_secs(self.settings.config.server_channel_max_idle_time_seconds);
        Limits {
            idle,
            signed: !self.settings.guard.is_open(),
            ..plan::connection_limits(plan::memory(), self.map.cores())
        }
    }
}

/// A port that every core listens on.
fn bind(host: &str, port: u16) -> Result<TcpListener, StartError> {
    let ip: IpAddr = host
        .parse()
        .map_err(|error| StartError::Config(format!("bindAddress={host}: {error}")))?;
    let address = SocketAddr::new(ip, port);
    TcpListener::bind(address, true).map_err(|source| StartError::Listen { address, source })
}

/// Cores that wait for each other.
#[derive(Debug, Default)]
struct Steps {
    cores: AtomicUsize,
    all: Notify,
}

impl Steps {
    /// This core is here; returns when all are. The last one wakes the others through their mailboxes' order.
    async fn done(&self, cores: usize) {
        let waiting = self.all.notified();
        if self.cores.fetch_add(1, Ordering::AcqRel) + 1 == cores {
            self.all.notify_waiters();
        } else if self.cores.load(Ordering::Acquire) < cores {
            waiting.await;
        }
    }
}

/// Connects the engine's events to a shard, which exists only once the engine is open. The shard owns the engine, so the references are weak.
fn hooks(opened: &Rc<OnceCell<Weak<CoreShard>>>, settings: &Arc<Settings>) -> Hooks {
    let [for_commit, for_written, for_copied, for_snapshot] = std::array::from_fn(|_hook| Rc::clone(opened));
    let settings = Arc::clone(settings);
    Hooks {
        on_commit: Box::new(move |commit| {
            if let Some(shard) = upgraded(&for_commit) {
                shard.on_commit(commit);
            }
        }),
        on_written: Box::new(move |batch| {
            if let Some(shard) = upgraded(&for_written) {
                shard.on_written(batch);
            }
        }),
        on_copied_metadata: Box::new(move |record| {
            if let Some(shard) = upgraded(&for_copied) {
                shard.apply_replicated(&record);
            }
        }),
        snapshot: Box::new(move || {
            upgraded(&for_snapshot).map_or_else(Vec::new, |shard| {
                shard.log_consumer_offsets();
                shard.snapshot()
            })
        }),
        tag_hash: Box::new(move |record| delivery::tag_hash_of(&settings, record)),
    }
}

fn upgraded(opened: &OnceCell<Weak<CoreShard>>) -> Option<Rc<CoreShard>> {
    opened.get()?.upgrade()
}

async fn close(core: &Rc<Core>) -> Result<(), StartError> {
    for shard in core.own_shards() {
        if shard.engine.follows()
            && let Err(error) = slave_offsets::keep_told_offsets(&core.settings(), shard).await
        {
            tracing::warn!(shard = shard.id.get(), %error, "what consumers have told this slave is not kept");
        }
        // What the last commits of consumers said must last too.
        if let Err(error) = shard.save_consumer_offsets().await {
            tracing::warn!(shard = shard.id.get(), %error, "consumer offsets were not saved at the end");
        }
    }
    for shard in core.own_shards() {
        // Sends under way get their answers.
        if let Err(error) = shard.engine.flush().await {
            tracing::warn!(shard = shard.id.get(), %error, "the last messages were not made durable");
        }
    }
    core.connections.close_all("the broker stops", DRAIN_LIMIT).await;
    for shard in core.own_shards() {
        shard.log_consumer_offsets();
        shard.engine.close().await?;
    }
    Ok(())
}
