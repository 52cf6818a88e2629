//! Runs a broker, from its checked configuration to its shutdown.

use crate::metrics::{self, Monitor};
use crate::startup::broker::{Broker, Origin};
use crate::startup::program::{self, START_FAILED, Task};
use crate::startup::{StartError, dledger};
use config::resources::{Host, ResourcePlan, StoreShape};
use config::settings::Settings;
use config::{BrokerConfig, Finding, Machine, Severity, plan};
use engine::store_files::STORE_JSON;
use engine::{StoreIdentity, StoreLayout, StoreOptions};
use logging::{handle_signals, log_to_standard_error};
use replication::{ReplicationSource, apache};
use runtime::background::BackgroundService;
use runtime::core::CoreOptions;
use runtime::probe::{IoPath, Refusal};
use runtime::sync::race;
use shard::map::CONTROL_CORE;
use std::error::Error;
use std::ffi::OsString;
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long to wait for startup to complete after a stop signal, so that the store can be closed cleanly.
const START_GRACE: Duration = Duration::from_secs(3);

/// The warning of a broker that was built without `--release`.
pub const UNOPTIMIZED_WARNING: Option<&str> = match cfg!(debug_assertions) {
    true => Some("this build is unoptimized and not for measurements or production; fix: build with --release"),
    false => None,
};

/// Starts the broker's HTTP service, if the configuration enables it.
pub type Http = fn(&BrokerConfig, Monitor) -> Option<BackgroundService>;

/// Entry point of `mqbroker`. Takes the arguments (the first is the program name) and returns the exit code.
pub fn main(arguments: impl IntoIterator<Item = OsString>, http: Http) -> ExitCode {
    // Runs before the preflight check, which may wait, and which logs the fallbacks that it detects.
    let starting = |logs: &[&str]| {
        handle_signals();
        log_to_standard_error();
        logging::log_to_files(logs.iter().filter_map(|name| remoting::environment::log_file(name)));
    };
    match program::task(arguments, &Machine::detect(), starting) {
        Task::End(ending) => {
            print_output(&ending.output);
            print_error(&ending.errors);
            ExitCode::from(ending.code)
        }
        Task::Start(config, findings, proxy) => match serve(*config, &findings, proxy.map(|proxy| *proxy), http) {
            Ok(()) => ExitCode::SUCCESS,
            Err(problem) => {
                print_error(&format!("mqbroker: {problem}\n"));
                ExitCode::from(START_FAILED)
            }
        },
    }
}

fn serve(
    mut config: BrokerConfig,
    findings: &[Finding],
    proxy: Option<proxy::Options>,
    http: Http,
) -> Result<(), Box<dyn Error>> {
    program::log(findings);
    pin(&config.store_path_root_dir)?;
    activate_overrides(&config)?;
    let boot_line = program::boot_line(&config);
    let proxy_line = if proxy.is_some() {
        proxy::program::STARTED_LINE
    } else {
        ""
    };
    let controller = dledger::start_embedded_controller(&config)?;
    let requests = Monitor::default();
    // Start these before opening the store, which can be slow, so that monitoring can see that the broker is starting.
    let monitoring = [
        http(&config, requests.clone()),
        metrics::log::start_in_background(&config, &requests),
        metrics::collector::start_in_background(&config, &requests),
    ];
    runtime::core::run_here(
        &IoPath::Blocking(Refusal::Configured),
        super::own_name::await_address(&mut config),
    )?;
    let prepared = prepare(config)?;
    let proxy = proxy.map(|mut options| -> Result<_, Box<dyn Error>> {
        options.own_broker = Some(prepared.config.broker_address());
        let plan = program::proxy_plan(&prepared.config, &options.limits)?;
        Ok(proxy::start_in_background(options, plan)?)
    });
    let proxy = EmbeddedProxy::new(proxy.transpose()?);
    let in_front = proxy.clone();
    let ended = prepared.run(move |broker| {
        broker.serve_metrics(requests.clone());
        let (boot_line, proxy) = (boot_line.clone(), in_front.clone());
        async move {
            ready_unless_stopped(&broker, proxy).await;
            print_output(&format!("{boot_line}{proxy_line}"));
            runtime::service_manager::ready(boot_line.trim_end());
        }
    });
    proxy.stop();
    for service in monitoring.into_iter().flatten() {
        if !service.stop() {
            tracing::warn!("a background service did not shut down cleanly");
        }
    }
    if controller.is_some_and(|controller| !controller.stop()) {
        tracing::warn!("the embedded controller did not shut down cleanly");
    }
    Ok(ended?)
}

/// [Pins](runtime::pinned) a directory now, because a broker uses its root before it locks it, and the others at their lock.
///
/// # Errors
/// The directory cannot be created or opened.
pub fn pin(directory: &Path) -> Result<(), StartError> {
    runtime::pinned::pin_all_locked();
    runtime::pinned::pin(directory).map_err(|source| StartError::StoreDirectory {
        path: directory.to_owned(),
        source,
    })
}

fn activate_overrides(config: &BrokerConfig) -> io::Result<()> {
    let Some(file) = config.file() else { return Ok(()) };
    let blocking = IoPath::Blocking(Refusal::Configured);
    let activated = runtime::core::run_here(&blocking, file.activate_overrides()).flatten();
    activated.map(drop)
}

/// Opens or creates the store of a broker on a simulated host, without a resource plan. A new slave first waits for its
/// master, to learn which store it replicates.
///
/// # Errors
/// The store is in use, has another format, or is in an unusable directory.
pub async fn open_store(settings: &Settings, store: &mut StoreOptions) -> Result<(StoreLayout, Origin), StartError> {
    store.copy_of = join_master(settings, &store.root).await?;
    let layout = prepare_store(&settings.config, store, engine::ResourceLimits::default()).await?;
    Ok((layout, origin_of(settings, &store.root).await?))
}

async fn prepare_store(
    config: &BrokerConfig,
    store: &StoreOptions,
    mut limits: engine::ResourceLimits,
) -> Result<StoreLayout, engine::Error> {
    limits.releases_deleted_topics = matches!(config.bucket(), Ok(None));
    engine::prepare_store_on_paths(store, limits, config.commitlog_paths()).await
}

/// Completes a requested resynchronization. On a slave without a store, waits for the master and returns the
/// identity of the store to replicate.
async fn join_master(settings: &Settings, root: &Path) -> Result<Option<StoreIdentity>, StartError> {
    let failed = |source: io::Error| StartError::StoreDirectory {
        path: root.to_owned(),
        source,
    };
    replication::resync::move_logs_aside(settings).await.map_err(failed)?;
    replication::stale_logs::make_room(settings).await;
    if !settings.starts_as_slave()
        || runtime::file::try_exists(&root.join(STORE_JSON))
            .await
            .map_err(failed)?
    {
        return Ok(None);
    }
    match replication::join(settings).await? {
        ReplicationSource::Store(identity) => return Ok(Some(identity)),
        ReplicationSource::Apache => apache::mark(root).await.map_err(failed)?,
        ReplicationSource::Elected => {}
    }
    Ok(None)
}

/// Plans this host's resources and opens the store accordingly.
async fn open_planned_store(settings: &Settings) -> Result<(ResourcePlan, StoreLayout, Origin), StartError> {
    let (config, root) = (&settings.config, &settings.config.store_path_root_dir);
    let master = join_master(settings, root).await?;
    let fixed = match master {
        Some(StoreIdentity {
            shards, segment_size, ..
        }) => Some(StoreShape { shards, segment_size }),
        None => StoreShape::read(config).await?,
    };
    let mut plan = ResourcePlan::new(config, Host::detect(config).await, fixed);
    let findings = plan.findings(config);
    if let Some(refusal) = findings.iter().find(|finding| finding.severity == Severity::Stop) {
        return Err(StartError::Resources(refusal.clone()));
    }
    if master.is_some() {
        // The preflight check did not know the master's shards.
        findings.iter().for_each(|finding| tracing::warn!("{finding}"));
    }
    plan.lines().iter().for_each(|line| tracing::info!("{line}"));
    if let Some(shape) = fixed.filter(|shape| shape.contradicts(config)) {
        tracing::warn!(
            shards = shape.shards,
            segment_size = shape.segment_size,
            "ignoring the configured number of shards and segment size; the store keeps those it was created with; \
             change them with mqstore reshard"
        );
    }
    runtime::descriptors::reserve(plan.reserve);
    plan.store.copy_of = master;
    let layout = prepare_store(config, &plan.store, plan.limits).await?;
    Ok((plan, layout, origin_of(settings, root).await?))
}

/// Determines the source of a broker's messages.
async fn origin_of(settings: &Settings, root: &Path) -> Result<Origin, StartError> {
    let is_marked = apache::is_marked(root)
        .await
        .map_err(|source| StartError::StoreDirectory {
            path: root.to_owned(),
            source,
        })?;
    // The controllers could elect this broker without a takeover.
    if is_marked && settings.config.enable_controller_mode {
        return Err(replication::Error::from(apache::Error::ControllersBeforeTakeover).into());
    }
    Ok(if !settings.starts_as_slave() {
        Origin::Clients
    } else if is_marked {
        Origin::ApacheMaster
    } else {
        Origin::Master
    })
}

/// A broker whose store is locked and whose cores are not running yet.
#[derive(Debug)]
pub struct Prepared {
    config: BrokerConfig,
    broker: Arc<Broker>,
    cores: CoreOptions,
}

/// Opens the store of a broker.
///
/// # Errors
/// The store is in use, has another format, or is in an unusable directory; or the configured I/O path is unavailable.
pub fn prepare(config: BrokerConfig) -> Result<Prepared, StartError> {
    prepare_within(config, None)
}

/// Exits the process after `limit`, because a stopping broker must not wait for its peers indefinitely.
fn prepare_within(config: BrokerConfig, limit: Option<Duration>) -> Result<Prepared, StartError> {
    if let Err(error) = runtime::machine::raise_open_files() {
        tracing::warn!(%error, "failed to raise RLIMIT_NOFILE");
    }
    let mut settings = Settings::new(config.clone())?;
    let open = async {
        if let Some(limit) = limit {
            runtime::spawn(exit_after(limit));
        }
        config::access::protect_secrets(&settings.config).await;
        replication::register_identity(&mut settings).await?;
        open_planned_store(&settings).await
    };
    let blocking = IoPath::Blocking(Refusal::Configured);
    let opened = runtime::core::run_here(&blocking, open);
    let (resources, layout, origin) = opened.map_err(StartError::EventLoop)??;
    let cores = plan::core_options(&config, resources.cores)?;
    plan::log_io(&config).install();
    tracing::info!("{}", cores.io);
    if let Some(warning) = UNOPTIMIZED_WARNING {
        tracing::warn!("{warning}");
    }
    let broker = Broker::with_origin(settings, layout, cores.cores, origin);
    broker.memory().watch();
    Ok(Prepared { config, broker, cores })
}

/// A task that runs alongside a broker.
type Work = dyn Fn(Arc<Broker>) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync;

impl Prepared {
    /// Runs the broker until [`Broker::stop`] is called, restarting it whenever it requests a restart. `task` runs
    /// alongside it on the control core. If a core fails, the process exits, because the others cannot continue.
    ///
    /// # Errors
    /// An event loop cannot be created, or a restart fails to open the store.
    pub fn run<F>(self, task: impl Fn(Arc<Broker>) -> F + Send + Sync + 'static) -> Result<(), StartError>
    where
        F: Future<Output = ()> + 'static,
    {
        self.run_boxed(Arc::new(move |broker| Box::pin(task(broker))))
    }

    /// Not generic, so that the broker is compiled here instead of in each program that runs one.
    fn run_boxed(self, task: Arc<Work>) -> Result<(), StartError> {
        let mut prepared = self;
        loop {
            let config = prepared.config.clone();
            let ended = prepared.run_once(&task)?;
            let (since, rest) = (ended.stopping_since(), ended.rest_of_wait());
            if !ended.restart_requested() || since.is_none() && runtime::signal::stop_requested() {
                return Ok(());
            }
            drop(ended);
            // Otherwise the new cores take the freed caches for sparsely used pages, which then stay resident as a whole.
            runtime::allocator::release_memory();
            prepared = prepare_within(config.latest(), rest)?;
            if let Some(since) = since {
                prepared.broker.continue_stop(since);
            }
        }
    }

    /// Returns the broker once it has ended.
    fn run_once(self, task: &Arc<Work>) -> Result<Arc<Broker>, StartError> {
        let Prepared { broker, cores, .. } = self;
        let (task, handle) = (Arc::clone(task), Arc::clone(&broker));
        let work = move |core| {
            let broker = Arc::clone(&broker);
            let task = (core == CONTROL_CORE).then(|| task(Arc::clone(&broker)));
            async move {
                if let Some(task) = task {
                    runtime::spawn(task);
                }
                if let Err(error) = broker.run_core(core).await {
                    print_error(&format!("mqbroker: core {core}: {error}\n"));
                    std::process::exit(START_FAILED.into());
                }
            }
        };
        let ended = runtime::core::run_cores(&cores, work);
        ended.map_err(StartError::EventLoop)?;
        Ok(handle)
    }
}

/// The proxy embedded in the broker process, if any. It stops before the broker, because its in-flight calls still need
/// the broker.
#[derive(Clone, Debug)]
pub struct EmbeddedProxy(Arc<Mutex<Option<BackgroundService>>>);

impl EmbeddedProxy {
    #[must_use]
    pub fn new(service: Option<BackgroundService>) -> EmbeddedProxy {
        EmbeddedProxy(Arc::new(Mutex::new(service)))
    }

    /// Blocks until the proxy has drained its connections.
    pub fn stop(&self) {
        let service = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if service.is_some_and(|service| !service.stop()) {
            tracing::warn!("a background service did not shut down cleanly");
        }
    }
}

/// Waits until the broker is ready, and installs a signal handler that stops it. If a signal arrives while startup is
/// blocked, for example by a long recovery or a wait for a peer, the process exits and the next startup recovers the
/// store.
pub async fn ready_unless_stopped(broker: &Arc<Broker>, proxy: EmbeddedProxy) {
    // There is a rest only after a restart within a graceful stop.
    let limit = broker.rest_of_wait().unwrap_or_default().max(START_GRACE);
    let stopped = Arc::clone(broker);
    let stopping = runtime::spawn(async move {
        if runtime::signal::terminated().await.is_ok() {
            runtime::task::blocking(move || proxy.stop()).await;
        }
        stop_on_signal(stopped).await;
    });
    let overdue = async {
        stopping.await;
        if !runtime::signal::stop_requested() {
            std::future::pending::<()>().await;
        }
        exit_after(limit).await;
    };
    race(broker.ready(), overdue).await;
}

/// Ends a startup that a stop has overtaken.
async fn exit_after(limit: Duration) {
    runtime::sleep(limit).await;
    tracing::info!("stopping before startup has completed");
    std::process::exit(0);
}

/// Stops the broker when the process receives a termination signal.
pub async fn stop_on_signal(broker: Arc<Broker>) {
    match runtime::signal::terminated().await {
        Ok(signal) => {
            tracing::info!(signal, "stopping the broker");
            runtime::service_manager::stopping();
        }
        Err(error) => {
            tracing::error!(%error, "failed to wait for signals; only SIGKILL can stop the broker");
            return;
        }
    }
    broker.stop();
}

/// Writes to standard output.
pub fn print_output(text: &str) {
    runtime::output::print(text);
}

/// Writes to standard error.
pub fn print_error(text: &str) {
    runtime::output::print_error(text);
}
