//! The name server's state, startup and shutdown.

use crate::access;
use crate::config::{duration, rules};
use crate::controller_startup::start_controller;
use crate::deleted_topics::DeletedTopics;
use crate::dispatch::dispatch;
use crate::error::{Error, Refusal};
use crate::expected_brokers::{self, BrokerList};
use crate::kv_config::KvConfig;
use crate::listeners::{Listeners, View};
use crate::production::Production;
use crate::request_queues::RequestQueues;
use crate::request_table::OrderedHandler;
use crate::route_table::{MinIdChange, RouteTable, Rules, Source};
use crate::{layout_file, liveness, minority};
use bytes::Bytes;
use controller::Service;
use controller::memory::{self, PendingRequest, Port};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::request_code::RequestCode;
use remoting::access::{AuditedChange, Gate};
use remoting::config_file::{ConfigFile, OVERRIDES_FILE};
use remoting::config_table::Settings;
use remoting::{
    CloseReason, Connection, Connections, Handler, Limits, Memory, NoRequests, PersistedSettings, RpcClient, serve,
};
use runtime::background::{BackgroundService, StartError};
use runtime::machine;
use runtime::sync::{Notify, Semaphore};
use runtime::user_file::{self, Limit};
use runtime::{Instant, JoinHandle, TcpListener, file, spawn};
use std::cell::{Cell, Ref, RefCell};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long shutdown waits for pending responses.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// A running name server. It runs on one core.
pub struct NameServer {
    settings: Rc<PersistedSettings>,
    kv_file: PathBuf,
    /// Serializes writes of the KV config file.
    writing: Semaphore,
    pub(crate) kv: RefCell<KvConfig>,
    pub(crate) routes: RefCell<RouteTable>,
    pub(crate) deleted_topics: RefCell<DeletedTopics>,
    pub(crate) expected_brokers: BrokerList,
    pub(crate) listeners: Listeners,
    /// Held for a large registration and for a topic list, so that only one of each occupies memory at a time.
    pub(crate) registering: Semaphore,
    pub(crate) listing: Semaphore,
    pub(crate) ordered_requests: RequestQueues<(OrderedHandler, Frame, Option<AuditedChange>, PendingRequest)>,
    brokers_changed: Notify,
    pub(crate) connections: Connections,
    pub(crate) memory: Arc<Memory>,
    pub(crate) brokers: RpcClient,
    address: SocketAddr,
    started: Instant,
    pub(crate) gate: Gate,
    /// Whether a route query has succeeded since startup, which shows that brokers have registered.
    route_found: Cell<bool>,
    tasks: RefCell<Vec<JoinHandle<()>>>,
    pub(crate) controller: Option<Service>,
    pub(crate) production: Option<Rc<Production>>,
}

/// Runs a name server on its own thread in this process. Paths in its settings may start with an environment variable.
///
/// # Errors
/// Same as [`NameServer::start`].
pub fn start_in_background(settings: Settings) -> Result<BackgroundService, StartError> {
    BackgroundService::start("namesrv", |life| async move {
        let server = NameServer::start(settings, None, |name| std::env::var(name).ok()).await?;
        life.started().await;
        server.stop().await;
        Ok::<(), Error>(())
    })
}

impl NameServer {
    /// Starts a name server on this core. `config_file` is the `-c` argument; run-time changes are saved to that file.
    /// `variable` resolves an environment variable.
    ///
    /// # Errors
    /// The port is in use, a path is unusable, or a stored file cannot be read.
    pub async fn start(
        settings: Settings,
        config_file: Option<PathBuf>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Rc<NameServer>, Error> {
        let kv_file = path(&settings, "kvConfigPath", &variable)?;
        // Several name servers may share a home directory.
        let overrides = kv_file.with_file_name(format!("{}-{OVERRIDES_FILE}", settings.text("listenPort")));
        let settings = keep_settings(settings, config_file, overrides, &variable).await?;
        let gate = access::gate(&settings.get())?;
        let listeners = Listeners::configured(&settings.get())?;
        let kv = load_kv(&kv_file).await?;
        let list_file = kv_file.with_file_name(format!("{}-brokers.json", settings.get().text("listenPort")));
        let expected_brokers = BrokerList::open(list_file).await;
        let layout_path = kv_file.with_file_name(format!("{}-ordered-topics.json", settings.get().text("listenPort")));
        let mut routes = RouteTable::default();
        routes.layouts = layout_file::load(&layout_path).await.map_err(|error| Error::File {
            what: "failed to read the queues of ordered topics from",
            path: layout_path.display().to_string(),
            error,
        })?;
        let controller = if settings.get().bool("enableControllerInNamesrv") {
            Some(start_controller(&settings, &variable).await?)
        } else {
            None
        };
        let wanted = {
            let settings = settings.get();
            SocketAddr::new(bind_address(&settings)?, settings.number("listenPort"))
        };
        let listener = listen(wanted).await?;
        let address = listener.local_address().map_err(|error| Error::File {
            what: "failed to read the address of",
            path: "the listening socket".to_owned(),
            error,
        })?;
        let mut sockets = vec![listener];
        for port in listeners.ports() {
            sockets.push(listen(SocketAddr::new(wanted.ip(), port)).await?);
        }
        let idle = duration(
            &settings.get(),
            "serverChannelMaxIdleTimeSeconds",
            Duration::from_secs(1),
        );
        let limits = Limits {
            idle,
            balancers: remoting::Balancers::configured(&settings.get()),
            ..memory::limits(Port::NameServer)
        };
        let memory = Arc::clone(&limits.memory);
        let connections = Connections::new(limits).signing(gate.credentials());
        let production = Production::configured(&settings.get(), &variable).map(Rc::new);
        let server = Rc::new(NameServer {
            settings,
            kv_file,
            writing: Semaphore::new(1),
            kv: RefCell::new(kv),
            routes: RefCell::new(routes),
            deleted_topics: RefCell::default(),
            expected_brokers,
            listeners,
            registering: Semaphore::new(1),
            listing: Semaphore::new(1),
            ordered_requests: RequestQueues::new(),
            brokers_changed: Notify::new(),
            brokers: RpcClient::new(connections.clone(), Rc::new(NoRequests)),
            connections,
            memory,
            address,
            started: Instant::now(),
            gate,
            route_found: Cell::new(false),
            tasks: RefCell::default(),
            controller,
            production,
        });
        server.tasks.borrow_mut().extend(sockets.into_iter().map(|socket| {
            let handler = Rc::new(Requests(Rc::clone(&server)));
            let serving = serve(socket, server.connections.clone(), handler);
            spawn(async move {
                serving.await;
            })
        }));
        server.tasks.borrow_mut().extend([
            spawn(liveness::watch(Rc::clone(&server))),
            spawn(expected_brokers::persist(Rc::clone(&server))),
            spawn(layout_file::persist(Rc::clone(&server), layout_path)),
        ]);
        if server.controller.is_some() {
            let watch = spawn(minority::watch(Rc::clone(&server)));
            server.tasks.borrow_mut().push(watch);
        }
        Ok(server)
    }

    /// The listen address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting connections, sends pending responses and closes all connections.
    pub async fn stop(&self) {
        if self.settings().bool("enableShutdownGracefully") {
            let wait = duration(&self.settings(), "shutdownWaitTimeSeconds", Duration::from_secs(1));
            runtime::service_manager::serving_before_stop(wait);
            runtime::sleep(wait).await;
        }
        for task in self.tasks.take() {
            task.abort();
        }
        if let Some(controller) = &self.controller {
            controller.stop().await;
        }
        self.connections
            .close_all("the name server is shutting down", SHUTDOWN_TIMEOUT)
            .await;
    }

    pub(crate) fn settings(&self) -> Ref<'_, Settings> {
        self.settings.get()
    }

    pub(crate) fn kept_settings(&self) -> &PersistedSettings {
        &self.settings
    }

    pub(crate) fn view(&self, connection: &Connection) -> View<'_> {
        View {
            listener: self.listeners.name_of(connection),
            brokers: &self.expected_brokers,
        }
    }

    pub(crate) fn rules(&self) -> Rules {
        rules(&self.settings())
    }

    /// Whether route queries are served. With needWaitForService, they are rejected at startup to give brokers time to
    /// register.
    pub(crate) fn is_ready(&self) -> bool {
        let settings = self.settings();
        let wait = duration(&settings, "waitSecondsForService", Duration::from_secs(1));
        !settings.bool("needWaitForService") || self.route_found.get() || self.started.elapsed() >= wait
    }

    /// Whether routes may be incomplete only because this name server has just started.
    pub(crate) fn awaits_brokers(&self) -> bool {
        /// Longer than the pause between a broker's attempts to register.
        const REGISTRATION_TIME: Duration = Duration::from_secs(15);
        let is_absent = |broker_name: &str| !self.is_registered(broker_name);
        self.started.elapsed() < REGISTRATION_TIME && self.expected_brokers.expects_any(is_absent)
    }

    pub(crate) fn is_registered(&self, broker_name: &str) -> bool {
        self.routes.borrow().cluster_of(broker_name).is_some()
    }

    /// Whether the embedded controller is part of a majority.
    pub(crate) fn is_with_majority(&self) -> bool {
        self.controller.as_ref().is_some_and(Service::is_with_majority)
    }

    pub(crate) fn mark_route_found(&self) {
        self.route_found.set(true);
    }

    pub(crate) fn brokers_changed(&self) {
        self.brokers_changed.notify_waiters();
    }

    pub(crate) async fn until_brokers_change(&self) {
        self.brokers_changed.notified().await;
    }

    /// If notifyMinBrokerIdChanged is set, notifies brokers in the background that their group's smallest broker ID has
    /// changed.
    pub(crate) fn notify_min_id_change(self: &Rc<Self>, change: Option<MinIdChange>) {
        let Some(change) = change.filter(|_change| self.settings().bool("notifyMinBrokerIdChanged")) else {
            return;
        };
        for address in change.recipients {
            let (brokers, header) = (self.brokers.clone(), change.header.clone());
            spawn(async move {
                let code = RequestCode::NOTIFY_MIN_BROKER_ID_CHANGE;
                let sent = brokers
                    .notify(&address, code, |writer| header.encode(writer), Bytes::new())
                    .await;
                if let Err(error) = sent {
                    tracing::warn!(address, %error, "failed to notify a broker of the new smallest broker ID");
                }
            });
        }
    }

    /// Writes the KV config to its file.
    pub(crate) async fn save_kv(&self) -> Result<(), Refusal> {
        // The semaphore is never closed, so acquiring it cannot fail.
        let _permit = self.writing.acquire().await;
        let bytes = self.kv.borrow().to_bytes();
        write_file(&self.kv_file, bytes).await.map_err(|error| Refusal::Save {
            path: self.kv_file.display().to_string(),
            error,
        })
    }
}

pub(crate) fn path(
    settings: &Settings,
    key: &'static str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<PathBuf, Error> {
    let found = settings.path(key, variable)?.map(PathBuf::from);
    found.ok_or(Error::NoPath { key })
}

pub(crate) fn bind_address(settings: &Settings) -> Result<IpAddr, Error> {
    let bind = settings.text("bindAddress");
    bind.parse()
        .map_err(|_error| Error::BindAddress { value: bind.to_owned() })
}

async fn listen(address: SocketAddr) -> Result<TcpListener, Error> {
    machine::bind_with_retry(machine::PORT_WAIT, || TcpListener::bind(address, false))
        .await
        .map_err(|error| Error::Listen { address, error })
}

/// Wraps the settings so that run-time changes are persisted to `config_file`, or to `overrides` if that file is
/// read-only. Without a `config_file`, changes are saved to `configStorePath`.
pub(crate) async fn keep_settings(
    settings: Settings,
    config_file: Option<PathBuf>,
    overrides: PathBuf,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Rc<PersistedSettings>, Error> {
    let Some(file) = config_file else {
        let file = path(&settings, "configStorePath", variable)?;
        return Ok(Rc::new(PersistedSettings::new(settings, file)));
    };
    if settings.has_literal_secret() {
        runtime::file::deny_others(&file).await;
    }
    let shown = file.display().to_string();
    let opened = PersistedSettings::open(settings, ConfigFile { path: file, overrides }).await;
    opened.map(Rc::new).map_err(|error| Error::File {
        what: "failed to apply the overrides of",
        path: shown,
        error,
    })
}

async fn load_kv(path: &Path) -> Result<KvConfig, Error> {
    let shown = || path.display().to_string();
    let unreadable = |error| Error::File {
        what: "failed to read",
        path: shown(),
        error,
    };
    if !remoting::config_file::is_present(path).await.map_err(unreadable)? {
        return Ok(KvConfig::default());
    }
    let bytes = user_file::read(path, Limit::Tables).await.map_err(unreadable)?;
    KvConfig::from_bytes(&bytes).map_err(|error| Error::KvConfig { path: shown(), error })
}

/// Replaces a file, and creates its directory if necessary.
pub(crate) async fn write_file(path: &Path, bytes: Vec<u8>) -> std::io::Result<()> {
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        file::create_directory(folder).await?;
    }
    file::replace(path, bytes).await
}

/// Handles the requests of all connections.
struct Requests(Rc<NameServer>);

impl Handler for Requests {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        dispatch(&self.0, connection, request);
    }

    fn on_close(&self, connection: &Rc<Connection>, _reason: &CloseReason) {
        let changes = self.0.routes.borrow_mut().close(Source::from(connection.id()));
        changes
            .into_iter()
            .for_each(|change| self.0.notify_min_id_change(Some(change)));
    }
}

impl fmt::Debug for NameServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameServer")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
