//! The state that handlers use: that of their thread, and that of the whole proxy.

use crate::access::{Access, Needs};
use crate::acks::Acks;
use crate::brokers::{Brokers, Caches};
use crate::caller::Caller;
use crate::client_locks::ClientLocks;
use crate::clients::Clients;
use crate::error::Error;
use crate::group_configs::GroupConfigs;
use crate::in_flight::InFlight;
use crate::memory::Budget;
use crate::name_servers::NameServers;
use crate::options::Options;
use crate::refusal::Outcome;
use crate::scope::Scope;
use crate::server::{self, Ports};
use crate::shutdown::{Counter, Shutdown};
use crate::threads::{Jobs, Threads};
use crate::{lite, registration, renewal, sessions, transactions};
use parking_lot::{Mutex, MutexGuard};
use protocol::request_code::RequestCode;
use remoting::{Connection, Handler};
use runtime::sync::Semaphore;
use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// One thread of a running proxy.
pub struct Proxy {
    pub(crate) shared: Arc<Shared>,
    pub(crate) options: Arc<Options>,
    pub(crate) brokers: Brokers,
    pub(crate) acks: Acks,
    pub(crate) shutdown: Shutdown,
    main: Option<MainThread>,
}

/// The state of all threads. No lock is held across an `await`.
pub(crate) struct Shared {
    pub(crate) threads: Threads,
    access: Access,
    caches: Arc<Caches>,
    pub(crate) group_configs: GroupConfigs,
    clients: Mutex<Clients>,
    in_flight: Mutex<InFlight>,
    /// Limits the number of transaction checks forwarded concurrently.
    pub(crate) check_slots: Semaphore,
    pub(crate) memory: Arc<Budget>,
    /// The work that a shutdown waits for.
    work: Counter,
    /// The pops in flight at the brokers, including those whose call has ended.
    pub(crate) pops: Counter,
    /// The number of messages that pops have returned after their call had ended.
    pub(crate) undelivered: AtomicU64,
    /// The number of gRPC calls so far.
    pub(crate) calls: AtomicU64,
}

/// The state that only the main thread has.
pub(crate) struct MainThread {
    pub(crate) ports: Ports,
    pub(crate) name_servers: NameServers,
    /// Orders each client's changes of lite subscriptions, because a full sync would undo a change in flight.
    pub(crate) lite_changes: ClientLocks,
    jobs: Cell<Option<Jobs>>,
}

/// A thread of a proxy other than the main one, before it runs.
pub struct Worker {
    shared: Arc<Shared>,
    options: Arc<Options>,
    jobs: Jobs,
}

impl Worker {
    /// Serves connections on the current event loop. Never returns: stop it after [`Proxy::serve`] has returned.
    pub async fn serve(self) {
        runtime::stalls::watch();
        self.jobs.run(Proxy::new(self.shared, self.options, None)).await;
    }
}

impl Proxy {
    /// Creates a proxy of `threads` threads and binds its ports. The current thread becomes the main one, and the caller
    /// must run the others.
    ///
    /// # Errors
    /// A port is in use, or no name server is configured.
    pub fn start(options: Options, threads: usize) -> Result<(Rc<Proxy>, Vec<Worker>), Error> {
        let (threads, jobs) = Threads::new(threads.max(1));
        let (options, mut jobs) = (Arc::new(options), jobs.into_iter());
        let (address_server, credentials) = (options.address_server.clone(), options.credentials.clone());
        let main = MainThread {
            ports: Ports::bind(&options)?,
            name_servers: NameServers::new(&options.name_servers, address_server, credentials)?,
            lite_changes: ClientLocks::default(),
            jobs: Cell::new(jobs.next()),
        };
        if options.credentials.is_some() && !may_sign_for_clients(&options) {
            tracing::warn!(
                "the proxy does not authenticate gRPC clients, so it does not sign their requests and secured brokers will deny them; \
                 fix: set authenticationEnabled=true in its file"
            );
        }
        let memory = Budget::new(options.limits.memory);
        let shared = Arc::new(Shared {
            threads,
            access: Access::new(options.guard.clone()),
            caches: Arc::new(Caches::new(&options.limits)),
            group_configs: GroupConfigs::new(options.limits.groups.entries_max),
            clients: Mutex::new(Clients::new(options.limits.client_idle)),
            in_flight: Mutex::new(InFlight::new(&memory.renewals)),
            check_slots: Semaphore::new(transactions::CHECKS_MAX),
            memory,
            work: Counter::default(),
            pops: Counter::default(),
            undelivered: AtomicU64::new(0),
            calls: AtomicU64::new(0),
        });
        let worker = |jobs| Worker {
            shared: Arc::clone(&shared),
            options: Arc::clone(&options),
            jobs,
        };
        let workers = jobs.map(worker).collect();
        Ok((Proxy::new(shared, options, Some(main)), workers))
    }

    fn new(shared: Arc<Shared>, options: Arc<Options>, main: Option<MainThread>) -> Rc<Proxy> {
        Rc::new_cyclic(|proxy| {
            let handler = Rc::new(FromBrokers(Weak::clone(proxy)));
            let brokers = Brokers::new(
                &options,
                Arc::clone(&shared.caches),
                shared.threads.clone(),
                &shared.memory,
                handler,
            );
            if let Some(own) = options
                .credentials
                .clone()
                .filter(|_own| may_sign_for_clients(&options))
            {
                brokers.cluster().rpc.connections().sign_as(own);
            }
            Proxy {
                shutdown: Shutdown::new(shared.work.clone()),
                shared,
                options,
                brokers,
                acks: Acks::default(),
                main,
            }
        })
    }

    pub(crate) fn main(&self) -> &MainThread {
        self.main.as_ref().expect("the caller runs on the main thread")
    }

    pub(crate) fn clients(&self) -> MutexGuard<'_, Clients> {
        self.shared.clients.lock()
    }

    /// A caller that also needs [`Proxy::clients`] must lock those first.
    pub(crate) fn in_flight(&self) -> MutexGuard<'_, InFlight> {
        self.shared.in_flight.lock()
    }

    /// Checks the caller's signature. For a known client, its clusters do that, so that a user of the same name in
    /// another cluster cannot act as that client.
    pub(crate) async fn authenticate(&self, caller: &Caller) -> Outcome<()> {
        if self.options.guard.is_open() {
            return Ok(());
        }
        let clusters = match self.clients().get(&caller.client_id).map(|client| &client.scope) {
            Some(Scope::Only(clusters)) => clusters.clone(),
            Some(Scope::All) | None => Box::default(),
        };
        self.shared.access.authenticate(&self.brokers, caller, &clusters).await
    }

    /// Checks that the caller has the permissions that the request requires, and returns where it has them.
    pub(crate) async fn admit(&self, caller: &Caller, request: &dyn Needs) -> Outcome<Scope> {
        if self.options.guard.is_open() {
            return Ok(Scope::All);
        }
        self.shared.access.admit(&self.brokers, caller, request).await
    }

    /// The user whose quotas apply to an admitted call. Without authentication, the caller's name is unverified.
    pub(crate) fn quota_user<'c>(&self, caller: &'c Caller) -> Option<&'c str> {
        let is_verified = !self.options.guard.is_open();
        caller.signed().username().filter(|_name| is_verified)
    }

    /// Returns the address of the gRPC listener.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.main().ports.grpc_address()
    }

    /// Serves until `stopped` is ready, then lets the calls in flight on all threads finish.
    pub async fn serve(self: &Rc<Self>, stopped: impl Future<Output = ()>) {
        runtime::stalls::watch();
        let (proxy, jobs) = (
            Rc::clone(self),
            self.main().jobs.take().expect("a proxy serves only once"),
        );
        // Early connections wait in the listeners' backlogs until the name servers are known.
        self.main().name_servers.refresh().await;
        let background_tasks = [
            runtime::spawn(jobs.run(Rc::clone(self))),
            runtime::spawn(async move { proxy.main().name_servers.keep_current().await }),
            runtime::spawn(renewal::renew(Rc::clone(self))),
            runtime::spawn(registration::stay_registered(Rc::clone(self))),
            runtime::spawn(sessions::expire(Rc::clone(self))),
        ];
        server::serve(self, stopped).await;
        for task in background_tasks {
            task.abort();
        }
    }
}

fn may_sign_for_clients(options: &Options) -> bool {
    !options.guard.is_open() || options.allow_anonymous
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

/// Handles requests from brokers.
struct FromBrokers(Weak<Proxy>);

impl Handler for FromBrokers {
    fn on_request(&self, connection: &Rc<Connection>, request: protocol::frame::Frame) {
        if !request.is_oneway() {
            connection.finish_request();
        }
        if let Some(proxy) = self.0.upgrade() {
            match request.request_code() {
                RequestCode::NOTIFY_UNSUBSCRIBE_LITE => lite::on_taken_over(&proxy, &request),
                RequestCode::CHECK_TRANSACTION_STATE => transactions::on_check(&proxy, connection, request),
                _ => {}
            }
        }
    }
}
