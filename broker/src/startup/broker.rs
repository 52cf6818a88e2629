//! The components of one broker, and the order in which they start and stop.
//!
//! Startup: the store is locked; every core opens its shards and recovers their metadata; core 0 recovers the control
//! tables (an empty store imports Apache's files) and publishes them to all cores; every core listens; core 0 registers
//! with the name servers.
//!
//! Shutdown: a master hands over; core 0 unregisters from the name servers, so that clients switch to other brokers;
//! with enableShutdownGracefully, the broker serves until they have; every core rejects new requests,
//! completes the in-flight requests, and closes its shards with a clean checkpoint.

use crate::core::Core;
use crate::handlers::{admin, clients, drain, pull};
use crate::metrics::Monitor;
use crate::serving::client_ports::ClientPorts;
use crate::serving::core_loads::CoreLoads;
use crate::serving::dispatch;
use crate::serving::send_quotas;
use crate::startup::ports::SharedPorts;
use crate::startup::{StartError, plain_acl};
use config::memory::MemoryPlan;
use config::plan;
use config::settings::Settings;
use engine::{Hooks, LogPosition, Position, Recovered, Shard, StoreLayout};
use protocol::model::ShardId;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use replication::divergence::{Comparison, NotTruncated};
use replication::log_trust::{LogTrust, Losses, Start};
use replication::master_lookup::{MasterLocation, find_master};
use replication::replica_state::{ReplicaState, flushes_async, writes_concurrently};
use replication::stop::StopSignal;
use replication::table_files::{self, TableFiles, import};
use replication::tail_recovery::fixed_roles;
use replication::{apache, controller_session, in_flight, master, registration, slave, slave_offsets};
use runtime::Instant;
use runtime::mailbox::Mailboxes;
use runtime::sync::{Notify, join_all};
use shard::consumer_offsets::Rewinds;
use shard::context::{Context, CoreMessage, PerCore};
use shard::control::Control;
use shard::core_shard::CoreShard;
use shard::feature::Feature;
use shard::map::ShardMap;
use shard::memory::Budget;
use shard::{orphan_queues, retention};
use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The maximum number of messages queued for one core. Beyond it, the other cores respond with `[OVERLOAD]`. A message
/// can hold several requests, whose memory the share `mailboxes` limits.
const MAILBOX_CAPACITY: usize = 65_536;
/// Host memory required per connection, for its state and its read buffer.
const HOST_MEMORY_PER_CONNECTION: usize = 32 << 10;
/// How long deliveries may take to complete, and connections to flush their last responses, at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a core that failed to start waits for the others to fail too.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that the cores of one broker share. No other broker state is shared between threads.
#[derive(Debug)]
pub struct Broker {
    settings: Arc<Settings>,
    layout: StoreLayout,
    map: ShardMap,
    mailboxes: Mailboxes<CoreMessage>,
    memory: Arc<Budget>,
    rewinds: Rewinds,
    tiering: Arc<tiering::Shared>,
    /// Barriers: all cores have opened their shards, are ready to listen, and have stopped.
    opened: Barrier,
    listening: Barrier,
    stopped: Barrier,
    /// Barrier: all cores have compared their shards with the master's.
    compared: Barrier,
    /// A shard has acknowledged messages that the master lacks, so no shard is truncated.
    conflicts: AtomicBool,
    stop: Arc<StopSignal>,
    ready: Notify,
    /// Whether any shard's log is non-empty.
    has_history: AtomicBool,
    /// The last shutdown of this machine may have lost acknowledged messages.
    lost_messages: AtomicBool,
    /// A shard was not closed cleanly.
    is_unclean: AtomicBool,
    /// Whether a shard may have lost messages that consumers have read.
    lost_reads: AtomicBool,
    /// The machine has rebooted while a shard was open.
    lost_power: AtomicBool,
    origin: Origin,
    ports: SharedPorts,
    loads: Arc<CoreLoads>,
    /// The source of metrics requests, if any.
    metrics_requests: OnceLock<Monitor>,
}

/// The result of comparing a slave's shard with its master's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compared {
    /// There was nothing to compare, or the master was unreachable.
    Unknown,
    /// The log is a prefix of the master's.
    Prefix,
    /// The log diverges from the master's at this position, and no later data is known to be acknowledged.
    Diverged(LogPosition),
    /// The log diverges from the master's but must not be truncated.
    Conflict,
}

/// The source of a broker's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The broker is a master.
    Clients,
    /// The broker replicates a RingMQ master.
    Master,
    /// The broker replicates an Apache master in order to replace it.
    ApacheMaster,
}

impl Broker {
    /// Creates a broker on a prepared store, to run on `cores` cores.
    #[must_use]
    pub fn new(settings: Settings, layout: StoreLayout, cores: usize) -> Arc<Broker> {
        let origin = if settings.starts_as_slave() {
            Origin::Master
        } else {
            Origin::Clients
        };
        Broker::with_origin(settings, layout, cores, origin)
    }

    /// Like [`Broker::new`], but with an explicit origin, which may be an Apache master.
    #[must_use]
    pub fn with_origin(settings: Settings, layout: StoreLayout, cores: usize, origin: Origin) -> Arc<Broker> {
        Broker::with_memory(settings, layout, cores, origin, |_plan| {})
    }

    /// Like [`Broker::with_origin`], but `adjust` can change the shares of the memory.
    #[must_use]
    pub fn with_memory(
        settings: Settings,
        layout: StoreLayout,
        cores: usize,
        origin: Origin,
        adjust: impl FnOnce(&mut MemoryPlan),
    ) -> Arc<Broker> {
        let mut memory = MemoryPlan::new(
            &settings.config,
            plan::memory(),
            cores,
            (layout.options(), &layout.limits()),
        );
        adjust(&mut memory);
        let map = ShardMap::new(layout.shards(), cores, layout.offset_form());
        Arc::new(Broker {
            tiering: tiering::Shared::new(&settings, layout.shards().get()),
            memory: Budget::new(memory, cores, !settings.guard.is_open()),
            rewinds: Rewinds::default(),
            settings: Arc::new(settings),
            layout,
            map,
            mailboxes: Mailboxes::new(cores, MAILBOX_CAPACITY),
            opened: Barrier::default(),
            listening: Barrier::default(),
            stopped: Barrier::default(),
            compared: Barrier::default(),
            conflicts: AtomicBool::new(false),
            stop: Arc::default(),
            ready: Notify::new(),
            has_history: AtomicBool::new(false),
            lost_messages: AtomicBool::new(false),
            is_unclean: AtomicBool::new(false),
            lost_reads: AtomicBool::new(false),
            lost_power: AtomicBool::new(false),
            origin,
            ports: SharedPorts::default(),
            loads: Arc::new(CoreLoads::new(cores)),
            metrics_requests: OnceLock::new(),
        })
    }

    #[must_use]
    pub fn memory(&self) -> &Arc<Budget> {
        &self.memory
    }

    /// Sets the source of metrics requests, which the broker handles once it is running. Call this before starting the
    /// broker.
    pub fn serve_metrics(&self, metrics_requests: Monitor) {
        // Only the first call has an effect.
        let _others = self.metrics_requests.set(metrics_requests);
    }

    /// Requests a shutdown; [`Broker::run_core`] then returns on every core.
    pub fn stop(&self) {
        self.stop.stop(Instant::now());
    }

    /// Continues the shutdown of the broker that this one replaces after a restart.
    pub fn continue_stop(&self, since: Instant) {
        self.stop.stop(since);
    }

    /// When the shutdown was requested.
    #[must_use]
    pub fn stopping_since(&self) -> Option<Instant> {
        self.stop.stopping_since()
    }

    /// How much longer a stopping broker serves its clients, if enableShutdownGracefully is set.
    #[must_use]
    pub fn rest_of_wait(&self) -> Option<Duration> {
        let elapsed = self.stopping_since()?.elapsed();
        Some(self.settings.config.latest().shutdown_wait()?.saturating_sub(elapsed))
    }

    /// Whether the broker has ended in order to restart. A stopping one restarts only to serve the rest of its wait.
    #[must_use]
    pub fn restart_requested(&self) -> bool {
        let has_time = self.stopping_since().is_none() || self.rest_of_wait().is_some_and(|rest| !rest.is_zero());
        self.stop.is_restart() && has_time
    }

    /// Waits until the broker serves clients and has registered with the name servers. Only one task may wait.
    pub async fn ready(&self) {
        self.ready.notified().await;
    }

    /// Runs one core until the broker stops. All cores must run, each on its own event loop.
    ///
    /// # Errors
    /// The shards cannot be opened, or a port is in use. The other cores then wait forever, so the process must exit.
    pub async fn run_core(self: Arc<Self>, index: usize) -> Result<(), StartError> {
        let connections = Connections::new(self.limits()).signing(self.settings.credentials.clone());
        let post = self.mailboxes.post(index);
        let (memory, rewinds) = (Arc::clone(&self.memory), self.rewinds.clone());
        let context = Context::new(self.map, &self.settings, post, connections, memory, rewinds);
        let core = Core::new(
            Rc::clone(&context),
            &self.stop,
            self.layout.identity().store_id,
            &self.tiering,
            dispatch::route,
            pull::resume_held,
        );
        let (control, serving) = (core.control().cloned(), Rc::clone(&core));
        runtime::spawn(Rc::clone(&context).run_outbox());
        runtime::spawn(context.run_inbox(move |request| dispatch::run_here(&serving, request)));
        let gated = Rc::clone(&core);
        runtime::spawn(async move { gated.replica.gate.release_to(|request| gated.reroute(request)).await });
        let replica_state = Rc::new(ReplicaState::read(&self.settings).await?);
        let shards = self.open_shards(&core, &replica_state).await?;
        core.set_shards(shards);
        if let Err(error) = Arc::clone(&self).serve(&core, control, &replica_state).await {
            if matches!(error, StartError::TailRecovery(_)) {
                // After a clean close, the next start would skip tail recovery.
                return Err(error);
            }
            // No client was served. Close the shards to release the memory that outlives the process. It would
            // otherwise stay allocated until a reboot, since no broker may ever start here again.
            let _second_error = close(&core).await;
            let others = self.stopped.wait(self.map.cores());
            let _elapsed = runtime::timeout(FAILED_START_TIMEOUT, others).await;
            return Err(error);
        }
        self.stopped.wait(self.map.cores()).await;
        close(&core).await
    }

    /// Runs everything between opening the shards and closing them.
    async fn serve(
        self: Arc<Self>,
        core: &Rc<Core>,
        control: Option<Rc<Control>>,
        replica_state: &Rc<ReplicaState>,
    ) -> Result<(), StartError> {
        self.opened.wait(self.map.cores()).await;
        let mut recovery = None;
        if let Some(control) = &control {
            recovery = self.recover_tails(core, replica_state).await?;
            if let Some(shard) = core.shard(ShardId::ZERO) {
                core.tiered(shard).check_first_use().await?;
            }
            // A slave gets all metadata from its master.
            let empty = !self.has_history.load(Ordering::Acquire) && !core.is_slave();
            let carry_over = apache::pending::carry_over(&core.replica, apache::pending::Source::Files);
            import::into_empty_store(&core.replica, control, empty, carry_over).await?;
            if self.origin == Origin::Clients {
                apache::takeover::take_over(&core.replica, control)
                    .await
                    .map_err(StartError::TakeOver)?;
            }
            table_files::access::finish(&core.replica).await?;
            if !core.is_slave() {
                replica_state.protect_consumers(&core.replica).await;
            }
            control.publish_all();
            // Retention and delivery read the tables as soon as the cores continue, so all must have applied them.
            core.call_all(|_core| std::future::ready(())).await;
            runtime::spawn(remoting::tls::watch(self.settings.config.tls()));
            super::initial_user::adopt(control).await;
            plain_acl::start(control).await?;
        }
        // In every mailbox, the updates of the control tables precede this point.
        self.listening.wait(self.map.cores()).await;
        self.listen(core, replica_state)?;
        runtime::spawn(send_quotas::release_due(Rc::clone(core), dispatch::proceed));
        core.delivery.start();
        runtime::spawn(shard::caches::shrink_on_demand(Rc::clone(&core.store)));
        for shard in core.own_shards() {
            runtime::spawn(orphan_queues::run(Rc::clone(shard)));
            runtime::spawn(Rc::clone(shard).expire_stale_positions());
        }
        self.start_role(core)?;
        core.own_shards().for_each(|shard| shard.start_expiry());
        retention::start(&core.store);
        if let Some(control) = control {
            let files = TableFiles::new(&core.replica, &control);
            runtime::spawn(Rc::clone(&files).run());
            if let Some(recovery) = recovery {
                runtime::spawn(recovery.finish(
                    Rc::clone(&core.replica),
                    Rc::clone(&control),
                    Rc::clone(replica_state),
                ));
            }
            self.run_control(core, &control, replica_state).await;
            // A demoted master can no longer complete its deliveries, and must not delay its restart.
            if !self.stop.is_restart() {
                let _elapsed = runtime::timeout(DRAIN_TIMEOUT, core.delivery.stop_delay_levels()).await;
            }
            files.write_changed().await;
        }
        Ok(())
    }

    /// Records whether acknowledged messages may be lost. A master without controllers fetches them from its slaves.
    async fn recover_tails(
        &self,
        core: &Core,
        state: &ReplicaState,
    ) -> Result<Option<fixed_roles::Unfinished>, StartError> {
        let start = match self.origin {
            _ if self.settings.assigned_identity.is_some() => Start::Elected,
            Origin::Clients => Start::Master,
            Origin::Master => Start::Slave,
            Origin::ApacheMaster => Start::SlaveOfApache,
        };
        let losses = Losses {
            of_acknowledged: self.lost_messages.load(Ordering::Acquire),
            of_read: self.lost_reads.load(Ordering::Acquire),
            has_lost_power: self.lost_power.load(Ordering::Acquire),
        };
        state.note(|trust| trust.on_start(start, losses));
        // A failed start closes the shards cleanly, which erases the evidence.
        state.mark_briefly(&core.replica).await;
        let is_suspect = state.trust().is_suspect() || self.is_unclean.load(Ordering::Acquire);
        if self.origin != Origin::Clients || !is_suspect {
            // Until a lost tail is persisted, the controllers can only remember it by shrinking the SyncStateSet.
            if state.trust().has_lost_tail() {
                state.save_briefly(&core.replica).await;
            }
            return Ok(None);
        }
        let recovery = fixed_roles::recover(&core.replica, state).await;
        let has_log = |core: Rc<Core>| async move {
            core.own_shards()
                .any(|shard| shard.engine.end_position() > Position::ZERO)
        };
        self.has_history
            .fetch_or(core.call_all(has_log).await.contains(&true), Ordering::AcqRel);
        recovery.map_err(StartError::TailRecovery)
    }

    /// Starts the role-specific tasks. A slave replicates from its master. A master accepts slave connections, delivers
    /// due messages and persists consumer offsets.
    fn start_role(&self, core: &Rc<Core>) -> Result<(), StartError> {
        match self.origin {
            Origin::Master => {
                for shard in core.own_shards() {
                    runtime::spawn(slave::replicate(Rc::clone(&core.replica), Rc::clone(shard)));
                }
                // The master fetches the log from here if it loses its own tail.
                if let Err(error) = self.serve_log(core) {
                    // The controllers could elect a broker that no slave can reach.
                    if self.settings.assigned_identity.is_some() {
                        return Err(error);
                    }
                    tracing::warn!(%error, "failed to listen on the HA port; the master cannot recover its log from this broker");
                }
                return Ok(());
            }
            Origin::ApacheMaster => {
                for shard in core.own_shards() {
                    runtime::spawn(Rc::clone(shard).run_offset_flusher());
                }
                if let Some(control) = core.control() {
                    runtime::spawn(apache::commitlog::replicate(Rc::clone(&core.replica)));
                    runtime::spawn(apache::tables::poll(Rc::clone(&core.replica), Rc::clone(control)));
                }
                return Ok(());
            }
            Origin::Clients => {}
        }
        self.serve_log(core)?;
        if !core.is_slave() {
            core.start_as_master();
        }
        Ok(())
    }

    /// Serves the log on the HA port.
    fn serve_log(&self, core: &Rc<Core>) -> Result<(), StartError> {
        let config = &self.settings.config;
        let listener = self
            .ports
            .bind(&config.bind_address, config.ha_listen_port)?
            .for_cluster();
        runtime::spawn(master::serve(
            Rc::clone(&core.replica),
            listener,
            self.layout.identity(),
        ));
        Ok(())
    }

    async fn run_control(self: &Arc<Self>, core: &Rc<Core>, control: &Rc<Control>, replica_state: &Rc<ReplicaState>) {
        replica_state.start(&core.replica, self.origin == Origin::Master);
        let session = controller_session::start(&core.replica, control, replica_state).await;
        let registration = registration::start(&core.replica, control);
        runtime::spawn(Rc::clone(control).log_refused_changes());
        runtime::spawn(drain::lift_outdated(Rc::clone(core), Rc::clone(control)));
        runtime::spawn(super::own_name::follow_address(Rc::clone(core)));
        runtime::spawn(replication::listener_addresses::follow(Rc::clone(&core.replica)));
        runtime::spawn(clients::expire(Rc::clone(core), Rc::clone(control)));
        runtime::spawn(admin::sample_stats(Rc::clone(core), Rc::clone(control)));
        if let Some(metrics_requests) = self.metrics_requests.get() {
            runtime::spawn(metrics_requests.clone().serve(Rc::clone(core), Rc::clone(control)));
        }
        registration.first_round().await;
        self.ready.notify_one();
        self.stop.requested().await;
        let session = session.filter(|_session| !self.stop.is_restart());
        let mut wait = self.rest_of_wait();
        if let Some(session) = &session {
            wait = Rc::clone(session).leave(wait).await;
        }
        // A broker that is deposed, or must truncate its log, serves the rest of the time after its restart.
        let wait = wait.filter(|_wait| !self.stop.is_restart());
        if let Some(wait) = wait {
            registration.unregister().await;
            runtime::service_manager::serving_before_stop(wait);
            let _whichever = runtime::timeout(wait, self.stop.requested()).await;
        }
        if let Some(session) = &session {
            session.resign().await;
        }
        if wait.is_none() {
            registration.unregister().await;
        }
        // A deposed master cannot complete its sends.
        if !self.stop.is_restart() {
            let _elapsed = runtime::timeout(DRAIN_TIMEOUT, in_flight::shut(&core.replica)).await;
        }
        let is_fenced = |core: Rc<Core>| async move { core.own_shards().any(|shard| shard.stats().fenced.is_some()) };
        if flushes_async(&core.settings()) && core.call_all(is_fenced).await.contains(&true) {
            replica_state.note(LogTrust::on_failed_sync);
        }
        replica_state.save_briefly(&core.replica).await;
    }

    /// Opens the shards of a core and recovers their metadata.
    async fn open_shards(
        &self,
        core: &Rc<Core>,
        replica_state: &ReplicaState,
    ) -> Result<Vec<Option<Rc<CoreShard>>>, StartError> {
        let mut shards: Vec<Option<Rc<CoreShard>>> = self.map.shards().shards().map(|_shard| None).collect();
        let mut engines = Vec::new();
        for id in self.map.shards_of(core.index) {
            let opened: Rc<OnceCell<Weak<CoreShard>>> = Rc::default();
            let hooks = hooks(&opened, &self.settings);
            let (engine, recovered) = self.open_shard(id, hooks).await?;
            let has_lost = replica_state.suspects_read_loss(&self.settings, &recovered);
            self.lost_reads.fetch_or(
                has_lost || recovered.end < replica_state.acknowledged(id),
                Ordering::AcqRel,
            );
            self.lost_power
                .fetch_or(replica_state.has_lost_power(&recovered), Ordering::AcqRel);
            engines.push((id, opened, engine, recovered));
        }
        let logs: Vec<&Shard> = engines
            .iter()
            .map(|(_id, _opened, engine, _recovered)| engine)
            .collect();
        let master = self.master_to_compare(&logs).await;
        let compared = join_all(
            logs.into_iter()
                .map(|log| self.compare(log, master.as_ref(), replica_state)),
        )
        .await;
        if self.origin == Origin::Master {
            // One shard's conflict shows that the master is outdated, and the others' tails may be acknowledged too.
            self.compared.wait(self.map.cores()).await;
        }
        for ((id, opened, engine, recovered), compared) in engines.into_iter().zip(compared) {
            let (engine, mut recovered, is_compared) = match compared {
                Compared::Diverged(at) if !self.conflicts.load(Ordering::Acquire) => {
                    drop(recovered);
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
            core.attach(&shard);
            shard.slave_state.conflicts.set(compared == Compared::Conflict);
            let lacks_segments = replica_state.lacks_segments(shard.engine.unchecked());
            shard.slave_state.lacks_segments.set(lacks_segments);
            let acknowledged = replica_state.acknowledged(id).min(shard.engine.committed_position());
            shard.slave_state.acknowledged.set(acknowledged);
            shard.slave_state.inherited_end.set(recovered.end);
            shard
                .slave_state
                .is_unrecorded_copy
                .set(replica_state.trust().is_copy());
            if recovered.end > Position::ZERO || !recovered.metadata.is_empty() {
                self.has_history.store(true, Ordering::Release);
            }
            shard
                .recover(std::mem::take(&mut recovered.metadata))
                .map_err(|cause| StartError::Metadata { shard: id, cause })?;
            match self.origin {
                Origin::Clients => {}
                Origin::Master => {
                    if self.settings.assigned_identity.is_some() && !is_compared || writes_concurrently(&self.settings)
                    {
                        // The current master or another member may not have the tail of this log.
                        shard.engine.hide_end(recovered.shown).await;
                    } else {
                        shard.engine.hide_from(None);
                    }
                    shard.engine.follow().await?;
                }
                Origin::ApacheMaster => shard.engine.set_importing(true),
            }
            for damage in &recovered.damage {
                tracing::error!(
                    shard = id.get(), from = %damage.from, to = %damage.to, reason = damage.reason,
                    "the store is corrupt"
                );
            }
            if self.origin == Origin::Master {
                slave_offsets::restore_pending_offsets(&self.settings, &shard).await;
            }
            let lost_end = replica_state.suspects_loss(&self.settings, &recovered);
            // Without its metadata, it would become a master that has no topics.
            if lost_end || self.origin == Origin::Master && shard.engine.metadata_wanted().await {
                self.lost_messages.store(true, Ordering::Release);
            }
            let first = opened.set(Rc::downgrade(&shard));
            assert!(first.is_ok(), "shard {id} was opened twice");
            self.is_unclean.fetch_or(!recovered.clean, Ordering::AcqRel);
            if let Some(place) = shards.get_mut(id.index()) {
                *place = Some(shard);
            }
        }
        Ok(shards)
    }

    async fn open_shard(&self, id: ShardId, hooks: Hooks) -> Result<(Shard, Recovered), StartError> {
        let holders = [&delivery::WATERMARK_HOLDERS[..], &[tiering::HOLDER]].concat();
        let (shard, recovered) = Shard::open_with_holders(&self.layout, id, hooks, &holders).await?;
        shard.set_disk_share(plan::disk_share(&self.settings.config));
        if self.settings.assigned_identity.is_some() {
            // Do this before any await: a checkpoint would record the whole log as visible, and the next start would
            // expose it to consumers.
            shard.hide_from(Some(recovered.shown));
        }
        if recovered.torn_bytes > 0 {
            tracing::warn!(
                shard = id.get(),
                torn_bytes = recovered.torn_bytes,
                "truncated a torn write at the end of the log"
            );
        }
        for report in &recovered.reports {
            tracing::warn!(shard = id.get(), "recovery: {report}");
        }
        if let Some(marker) = shard.lost_metadata_marker() {
            let error = StartError::MetadataLost { shard: id, marker };
            if self.origin == Origin::Clients {
                return Err(error);
            }
            tracing::error!("{error}");
        }
        Ok((shard, recovered))
    }

    /// Closes a shard and truncates its log.
    async fn truncate(&self, shard: Shard, at: LogPosition) -> Result<(), StartError> {
        let id = shard.id();
        shard.close().await?;
        drop(shard);
        let cut = engine::cut_log(&self.layout, id, at).await?;
        tracing::warn!(
            shard = id.get(),
            position = at.position.get(),
            bytes = cut.bytes,
            kept_in = %cut.kept_in.display(),
            "truncated the log where it diverged from the master's; the removed messages exist only in the saved file"
        );
        Ok(())
    }

    /// Finds the master if this broker is a slave and one of these shards has a log.
    async fn master_to_compare(&self, shards: &[&Shard]) -> Option<MasterLocation> {
        if self.origin != Origin::Master || shards.iter().all(|shard| shard.log_end() == LogPosition::default()) {
            return None;
        }
        let rpc = RpcClient::new(
            Connections::new(self.limits()).signing(self.settings.credentials.clone()),
            Rc::new(NoRequests),
        );
        let found = find_master(&self.settings, &rpc, self.layout.identity().store_id).await;
        match &found {
            Ok(master) => tracing::info!(master = master.ha, "comparing the log with the master's"),
            Err(error) => tracing::info!(%error, "failed to compare the log with the master's; will retry"),
        }
        found.ok()
    }

    /// Compares the log of a slave with its master's.
    async fn compare(&self, shard: &Shard, master: Option<&MasterLocation>, state: &ReplicaState) -> Compared {
        let keeps_log = shard.log_end() != LogPosition::default() && !state.lacks_segments(shard);
        let Some(master) = master.filter(|_master| keeps_log) else {
            return Compared::Unknown;
        };
        let comparison = Comparison {
            master: &master.ha,
            settings: &self.settings,
            group: master.group.as_ref(),
            acknowledged: state.acknowledged(shard.id()).min(shard.committed_position()),
        };
        // Only each request has a timeout. A slave that gave up on a slow master would restart and compare again.
        match comparison.truncation_point(shard).await {
            Ok(at) => at.map_or(Compared::Prefix, Compared::Diverged),
            Err(refusal @ NotTruncated::Conflict(_)) => {
                runtime::mark!("truncation refused");
                tracing::error!(shard = shard.id().get(), "{refusal}");
                self.conflicts.store(true, Ordering::Release);
                Compared::Conflict
            }
            Err(NotTruncated::Unavailable(problem)) => {
                tracing::info!(
                    shard = shard.id().get(), error = %problem,
                    "failed to compare the log with the master's; will retry"
                );
                Compared::Unknown
            }
        }
    }

    fn listen(&self, core: &Rc<Core>, state: &ReplicaState) -> Result<(), StartError> {
        let config = &self.settings.config;
        let bind = |port| self.ports.bind(&config.bind_address, port);
        let ports = [config.listen_port, config.vip_port()].into_iter();
        let ports = ports.chain(config.listener_ports().into_keys());
        let listeners = ports
            .map(|port| Ok((port, bind(port)?)))
            .collect::<Result<_, StartError>>()?;
        ClientPorts::start(core, listeners, &self.loads, state.has_new_address);
        Ok(())
    }

    fn limits(&self) -> Limits {
        let idle = Duration::from_secs(self.settings.config.server_channel_max_idle_time_seconds);
        let (full, limit) = (Limits::default(), self.memory.plan.limit);
        Limits {
            idle,
            connect: self.settings.connect_timeout(),
            balancers: self.settings.config.balancers(),
            signed: !self.settings.guard.is_open(),
            memory: Arc::clone(&self.memory.connections),
            connections_max: full
                .connections_max
                .min(limit / HOST_MEMORY_PER_CONNECTION / self.map.cores()),
            output_max: full.output_max.min((limit / 8).max(64 << 20)),
            ..full
        }
    }
}

/// A single-use barrier for the cores.
#[derive(Debug, Default)]
struct Barrier {
    cores: AtomicUsize,
    all: Notify,
}

impl Barrier {
    /// Waits until all cores have arrived. The last one wakes the others.
    async fn wait(&self, cores: usize) {
        let waiting = self.all.notified();
        if self.cores.fetch_add(1, Ordering::AcqRel) + 1 == cores {
            self.all.notify_waiters();
        } else if self.cores.load(Ordering::Acquire) < cores {
            waiting.await;
        }
    }
}

/// Creates the hooks that forward engine events to the shard, which is created only after the engine is open. The
/// references are weak because the shard owns the engine.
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
    core.waiting_sends.close(core);
    for shard in core.own_shards() {
        if shard.engine.follows()
            && let Err(error) = slave_offsets::save_pending_offsets(&core.settings(), shard).await
        {
            tracing::warn!(shard = shard.id.get(), %error, "failed to save the offsets committed at this slave");
        }
        // Persist the consumers' last commits too.
        if let Err(error) = shard.save_consumer_offsets().await {
            tracing::warn!(shard = shard.id.get(), %error, "failed to save consumer offsets at shutdown");
        }
    }
    for shard in core.own_shards() {
        // Complete the in-flight sends, so that they get their responses.
        if let Err(error) = shard.engine.flush().await {
            tracing::warn!(shard = shard.id.get(), %error, "failed to sync the last messages at shutdown; they may be lost");
        }
    }
    core.connections
        .close_all("the broker is stopping", DRAIN_TIMEOUT)
        .await;
    if let Some(control) = core.control() {
        control.log_before_checkpoint();
    }
    for shard in core.own_shards() {
        shard.log_consumer_offsets();
        shard.engine.unchecked().close().await?;
    }
    Ok(())
}
