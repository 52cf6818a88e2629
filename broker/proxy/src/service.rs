//! The state that handlers use: that of their thread, and that of the whole proxy.

use crate::api::refusal::Outcome;
use crate::clients::access::{Access, Needs};
use crate::clients::caller::Caller;
use crate::clients::in_flight::InFlight;
use crate::clients::lite_watches::LiteWatches;
use crate::clients::locks::ClientLocks;
use crate::clients::registry::Clients;
use crate::cluster::acks::Acks;
use crate::cluster::brokers::{Brokers, Caches};
use crate::cluster::cache::Observed;
use crate::cluster::group_configs::GroupConfigs;
use crate::cluster::name_servers::NameServers;
use crate::cluster::scope::Scope;
use crate::config::memory::Budget;
use crate::config::options::Options;
use crate::shutdown::{Counter, Shutdown};
use crate::threads::{Jobs, Threads};
use crate::transport::ports::Ports;
use parking_lot::{Mutex, MutexGuard};
use runtime::sync::Semaphore;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::{fmt, io};

/// One thread of a running proxy.
pub struct Proxy {
    pub(crate) shared: Arc<Shared>,
    pub(crate) options: Arc<Options>,
    pub(crate) brokers: Rc<Brokers>,
    pub(crate) acks: Rc<Acks>,
    pub(crate) lite_watches: LiteWatches,
    pub(crate) shutdown: Shutdown,
    pub(crate) main: Option<MainThread>,
}

/// The state of all threads. No lock is held across an `await`.
pub(crate) struct Shared {
    pub(crate) threads: Threads<Proxy>,
    pub(crate) access: Access,
    pub(crate) caches: Arc<Caches>,
    pub(crate) group_configs: GroupConfigs,
    /// The proxy's client ID at the brokers.
    pub(crate) id: String,
    /// When clients that had sent no settings queried a route, by client ID and topic. Lock `clients` first.
    pub(crate) early_routes: Mutex<Observed<i64, 1024>>,
    pub(crate) clients: Mutex<Clients>,
    pub(crate) in_flight: Mutex<InFlight>,
    /// Limits the number of transaction checks forwarded concurrently.
    pub(crate) check_slots: Semaphore,
    pub(crate) memory: Arc<Budget>,
    /// The work that a shutdown waits for.
    pub(crate) work: Counter,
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
    pub(crate) jobs: Cell<Option<Jobs<Proxy>>>,
}

impl Proxy {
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
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
