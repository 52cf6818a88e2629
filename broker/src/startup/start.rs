//! From a checked configuration to a broker that runs, and to its end.

use crate::metrics::{self, Questions};
use crate::startup::broker::{Broker, Origin};
use crate::startup::dledger;
use crate::startup::program::{self, START_FAILED, Task};
use config::resources::{Host, ResourcePlan, StoreShape};
use config::settings::Settings;
use config::{BrokerConfig, Finding, Machine, Severity, plan};
use engine::{StoreIdentity, StoreLayout, StoreOptions};
use logging::{handle_signals, log_to_standard_error};
use replication::{Original, apache};
use runtime::beside::BackgroundService;
use runtime::core::CoreOptions;
use runtime::probe::{IoPath, Refusal};
use runtime::sync::{Either, race};
use shard::map::CONTROL_CORE;
use std::ffi::OsString;
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// How long a stop signal waits for a start to complete, so that the store can be closed cleanly.
const START_GRACE: Duration = Duration::from_secs(3);

/// Starts what answers over HTTP beside a broker, if its configuration wants that.
pub type Http = fn(&BrokerConfig, Questions) -> Option<BackgroundService>;

/// The program `mqbroker`, from its arguments (the first is its name) to its exit code.
pub fn main(arguments: impl IntoIterator<Item = OsString>, http: Http) -> ExitCode {
    // Before the preflight check, which may wait, and which logs the fallbacks that it meets.
    let starting = || {
        handle_signals();
        log_to_standard_error();
    };
    match program::task(arguments, &Machine::here(), starting) {
        Task::End(ending) => {
            say(&ending.output);
            complain(&ending.errors);
            ExitCode::from(ending.code)
        }
        Task::Start(config, findings, proxy) => match serve(*config, &findings, proxy.map(|proxy| *proxy), http) {
            Ok(()) => ExitCode::SUCCESS,
            Err(problem) => {
                complain(&format!("mqbroker: {problem}\n"));
                ExitCode::from(START_FAILED)
            }
        },
    }
}

fn serve(config: BrokerConfig, findings: &[Finding], proxy: Option<proxy::Options>, http: Http) -> Result<(), String> {
    program::log(findings);
    activate_overrides(&config)?;
    let boot_line = program::boot_line(&config);
    let controller = dledger::controller_beside(&config)?;
    let questions = Questions::default();
    // Before the store is opened, which may take its time: whoever looks is told so.
    let onlookers = [
        http(&config, questions.clone()),
        metrics::log::beside(&config, &questions),
        metrics::collector::beside(&config, &questions),
    ];
    let prepared = prepare(config)?;
    let proxy = proxy.map(proxy::start_in_background).transpose()?;
    let ended = prepared.run(move |broker| {
        broker.answer(questions.clone());
        let boot_line = boot_line.clone();
        async move {
            ready_unless_stopped(&broker).await;
            say(&boot_line);
            runtime::service_manager::ready(boot_line.trim_end());
        }
    });
    for service in proxy.into_iter().chain(onlookers.into_iter().flatten()) {
        if !service.stop() {
            tracing::warn!("a service beside the broker did not end well");
        }
    }
    if controller.is_some_and(|controller| !controller.stop()) {
        tracing::warn!("the controller of this broker did not end well");
    }
    ended
}

fn activate_overrides(config: &BrokerConfig) -> Result<(), String> {
    let Some(file) = config.file() else { return Ok(()) };
    let blocking = IoPath::Blocking(Refusal::Configured);
    let activated = runtime::core::run_here(&blocking, file.activate_overrides()).flatten();
    activated.map(drop).map_err(|error| error.to_string())
}

/// Opens or creates the store of a broker on a simulated host, without a resource plan. A new slave waits for its master first, and learns what it is to copy.
///
/// # Errors
/// A store that is in use, of another format, or in a directory that cannot be used.
pub async fn open_store(settings: &Settings, store: &mut StoreOptions) -> Result<(StoreLayout, Origin), String> {
    store.copy_of = join_master(settings, &store.root).await?;
    let layout = engine::prepare_store(store).await.map_err(|error| error.to_string())?;
    Ok((layout, origin_of(settings, &store.root).await?))
}

/// A slave without a store waits for its master, and returns the identity of the store that it will replicate.
async fn join_master(settings: &Settings, root: &Path) -> Result<Option<StoreIdentity>, String> {
    let failed = |error: io::Error| format!("{}: {error}", root.display());
    if !settings.starts_as_slave()
        || runtime::file::try_exists(&root.join("store.json"))
            .await
            .map_err(failed)?
    {
        return Ok(None);
    }
    match replication::join(settings).await? {
        Original::Store(identity) => return Ok(Some(identity)),
        Original::Apache => apache::mark(root).await.map_err(failed)?,
        Original::Nothing => {}
    }
    Ok(None)
}

/// Plans this host's resources and opens the store accordingly.
async fn open_planned_store(settings: &Settings) -> Result<(ResourcePlan, StoreLayout, Origin), String> {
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
        return Err(refusal.to_string());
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
            "the store keeps the number of shards and the segment size it was made with; the configured ones are not used"
        );
    }
    runtime::descriptors::reserve(plan.reserve);
    plan.store.copy_of = master;
    let layout = engine::prepare_store_with_limits(&plan.store, plan.limits).await;
    let layout = layout.map_err(|error| error.to_string())?;
    Ok((plan, layout, origin_of(settings, root).await?))
}

/// Where the messages of a broker come from.
async fn origin_of(settings: &Settings, root: &Path) -> Result<Origin, String> {
    Ok(if !settings.starts_as_slave() {
        Origin::Clients
    } else if apache::is_marked(root)
        .await
        .map_err(|error| format!("{}: {error}", root.display()))?
    {
        Origin::ApacheMaster
    } else {
        Origin::Master
    })
}

/// A broker whose store is locked and whose cores do not run yet.
#[derive(Debug)]
pub struct Prepared {
    config: BrokerConfig,
    broker: Arc<Broker>,
    cores: CoreOptions,
}

/// Opens the store of a broker.
///
/// # Errors
/// A store that is in use, of another format, or in a directory that cannot be used; an I/O path that cannot be had.
pub fn prepare(config: BrokerConfig) -> Result<Prepared, String> {
    if let Err(error) = runtime::machine::use_small_pages() {
        tracing::warn!(%error, "cannot do without transparent huge pages: more memory may stay in use than is needed");
    }
    if let Err(error) = runtime::machine::raise_open_files() {
        tracing::warn!(%error, "failed to raise RLIMIT_NOFILE");
    }
    let mut settings = Settings::new(config.clone())?;
    let open = async {
        config::access::protect_secrets(&settings.config).await;
        replication::enlist(&mut settings).await?;
        open_planned_store(&settings).await
    };
    let blocking = IoPath::Blocking(Refusal::Configured);
    let opened = runtime::core::run_here(&blocking, open);
    let (resources, layout, origin) = opened.map_err(|error| format!("cannot make an event loop: {error}"))??;
    let cores = plan::core_options(&config, resources.cores)?;
    plan::log_io(&config).install();
    tracing::info!("{}", cores.io);
    Ok(Prepared {
        config,
        broker: Broker::with_origin(settings, layout, cores.cores, origin),
        cores,
    })
}

/// What runs beside a broker.
type Work = dyn Fn(Arc<Broker>) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync;

impl Prepared {
    /// Runs the broker, and again as often as it asks for that, until somebody calls [`Broker::stop`]; `beside` runs beside it, on the core that owns the control tables.
    /// When a core fails the process ends, since the others cannot go on without it.
    ///
    /// # Errors
    /// When an event loop cannot be made.
    pub fn run<F>(self, beside: impl Fn(Arc<Broker>) -> F + Send + Sync + 'static) -> Result<(), String>
    where
        F: Future<Output = ()> + 'static,
    {
        self.run_boxed(Arc::new(move |broker| Box::pin(beside(broker))))
    }

    /// Not for any `beside`, so that the broker is compiled here and not again in each program that runs one.
    fn run_boxed(self, beside: Arc<Work>) -> Result<(), String> {
        let mut prepared = self;
        loop {
            let config = prepared.config.clone();
            if !prepared.run_once(&beside)? || runtime::signal::stop_requested() {
                return Ok(());
            }
            prepared = prepare(config.latest())?;
        }
    }

    /// Says whether it is to be run again.
    fn run_once(self, beside: &Arc<Work>) -> Result<bool, String> {
        let Prepared { broker, cores, .. } = self;
        let (beside, kept) = (Arc::clone(beside), Arc::clone(&broker));
        let work = move |core| {
            let broker = Arc::clone(&broker);
            let beside = (core == CONTROL_CORE).then(|| beside(Arc::clone(&broker)));
            async move {
                if let Some(beside) = beside {
                    runtime::spawn(beside);
                }
                if let Err(error) = broker.run_core(core).await {
                    complain(&format!("mqbroker: core {core}: {error}\n"));
                    std::process::exit(START_FAILED.into());
                }
            }
        };
        let ended = runtime::core::run_cores(&cores, work);
        ended.map_err(|error| format!("cannot make an event loop: {error}"))?;
        Ok(kept.starts_again())
    }
}

/// Waits until the broker is ready, and arranges for a signal to stop it. If the signal comes during a start that does not
/// complete, such as a long recovery or a wait for a peer, the process exits; the next start recovers the store.
pub async fn ready_unless_stopped(broker: &Arc<Broker>) {
    let stopping = runtime::spawn(stop_on_signal(Arc::clone(broker)));
    let overdue = async {
        stopping.await;
        if !runtime::signal::stop_requested() {
            std::future::pending::<()>().await;
        }
        runtime::sleep(START_GRACE).await;
    };
    if let Either::Second(()) = race(broker.ready(), overdue).await {
        tracing::info!("stopping before the start has completed");
        std::process::exit(0);
    }
}

/// Stops a broker when the process is asked to stop.
pub async fn stop_on_signal(broker: Arc<Broker>) {
    match runtime::signal::terminated().await {
        Ok(signal) => {
            tracing::info!(signal, "the broker stops");
            runtime::service_manager::stopping();
        }
        Err(error) => {
            tracing::error!(%error, "cannot wait for signals: the broker can be ended by SIGKILL alone");
            return;
        }
    }
    broker.stop();
}

/// Writes to standard output.
pub fn say(text: &str) {
    runtime::output::print(text);
}

/// Writes to standard error.
pub fn complain(text: &str) {
    runtime::output::print_error(text);
}
