//! Creates the state of a proxy, connects its layers, and runs its background tasks.

use crate::calls::{lite, registration, renewal, sessions, transactions};
use crate::clients::access::Access;
use crate::clients::in_flight::InFlight;
use crate::clients::lite_watches::LiteWatches;
use crate::clients::locks::ClientLocks;
use crate::clients::registry::Clients;
use crate::cluster::acks::Acks;
use crate::cluster::brokers::{Brokers, Caches};
use crate::cluster::group_configs::GroupConfigs;
use crate::cluster::name_servers::NameServers;
use crate::cluster::routing::OtherThreads;
use crate::config::error::Error;
use crate::config::memory::Budget;
use crate::config::options::Options;
use crate::server::connections;
use crate::service::{MainThread, Proxy, Shared};
use crate::shutdown::{Counter, Shutdown};
use crate::threads::{Jobs, Threads};
use crate::transport::ports::Ports;
use parking_lot::Mutex;
use protocol::request_code::RequestCode;
use remoting::{Connection, Handler};
use runtime::sync::Semaphore;
use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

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
            caches: Arc::new(Caches::new(&options.limits, &memory.tables)),
            group_configs: GroupConfigs::new(options.limits.groups.entries_max, &memory.tables),
            id: format!("proxy@{:016x}", runtime::rng::random_below(u64::MAX)),
            early_routes: Mutex::default(),
            clients: Mutex::new(Clients::new(options.limits.client_idle, &memory.tables)),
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
            let brokers = Rc::new(Brokers::new(
                &options,
                Arc::clone(&shared.caches),
                Box::new(shared.threads.clone()),
                &shared.memory,
                handler,
            ));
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
                acks: Acks::new(&brokers),
                lite_watches: LiteWatches::default(),
                brokers,
                main,
            }
        })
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
        connections::serve(self, stopped).await;
        for task in background_tasks {
            task.abort();
        }
    }
}

/// A thread of a proxy other than the main one, before it runs.
pub struct Worker {
    shared: Arc<Shared>,
    options: Arc<Options>,
    jobs: Jobs<Proxy>,
}

impl Worker {
    /// Serves connections on the current event loop. Never returns: stop it after [`Proxy::serve`] has returned.
    pub async fn serve(self) {
        runtime::stalls::watch();
        self.jobs.run(Proxy::new(self.shared, self.options, None)).await;
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

fn may_sign_for_clients(options: &Options) -> bool {
    !options.guard.is_open() || options.allow_anonymous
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
                RequestCode::NOTIFY_CONSUMER_IDS_CHANGED => crate::calls::exclusions::on_change(&proxy),
                RequestCode::CHECK_TRANSACTION_STATE => transactions::on_check(&proxy, connection, request),
                _ => {}
            }
        }
    }
}

impl OtherThreads for Threads<Proxy> {
    fn with_name_servers(&self, job: Box<dyn FnOnce(Result<client::Client, client::Error>) + Send>) {
        self.run_on_main(|proxy| job(proxy.main().name_servers.client()));
    }

    fn on_new_master(&self, broker_name: String, old_address: String) {
        self.run_on_main(lite::renew_all);
        self.run_on_all(move |proxy| {
            runtime::spawn(Rc::clone(proxy.brokers.cluster()).watch_former_master(broker_name, old_address));
        });
    }
}
