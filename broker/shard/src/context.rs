//! The state of a core that every layer uses: settings, table copies, role, statistics, connections and the mailbox.
//!
//! A context refers to no shard and no feature, and never leaves its thread.

mod mailbox;
mod responses;
pub mod work;

pub use mailbox::{CoreMessage, PerCore};
pub(crate) use responses::HEADER_SIZE;

use crate::consumer_offsets::Rewinds;
use crate::group_refusals::GroupRefusals;
use crate::listeners::{Advertised, Listeners};
use crate::map::ShardMap;
use crate::memory::Budget;
use crate::phase::Phase;
use crate::quotas::Quotas;
use crate::requests::Origin;
use crate::subscription_table::RequestSubscriptions;
use config::settings::Settings;
use metadata::copies::{TableCopies, TableUpdate};
use protocol::message::id::UniqueIdMaker;
use protocol::model::names as topics;
use remoting::Connections;
use remoting::access::Refusals;
use runtime::mailbox::Mailbox;
use stats::CoreStats;
use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use work::CoreWork;

/// By group, shard and queue slot: since when the reads have been beyond the threshold. `None` once they have caught
/// up. Each entry has one task, which removes it.
pub(crate) type SlowReads = std::collections::BTreeMap<(Arc<str>, u8, usize), Option<runtime::Instant>>;

/// What a [`Phase`] means to clients and name servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Accepts writes.
    Master {
        /// The epoch in which this master was elected; 0 without a controller.
        epoch: i32,
    },
    /// Replicates its master, or waits for one.
    Slave,
}

pub struct Context {
    /// The index of this core.
    pub index: usize,
    pub map: ShardMap,
    pub connections: Connections,
    pub listeners: Listeners,
    pub memory: Arc<Budget>,
    pub rewinds: Rewinds,
    /// This core's copy of the control tables.
    pub tables: RefCell<TableCopies>,
    pub quotas: Quotas,
    pub stats: CoreStats,
    /// Counts and logs requests that failed authentication or authorization.
    pub refusals: Refusals,
    pub group_refusals: GroupRefusals,
    pub(crate) request_subscriptions: RefCell<RequestSubscriptions>,
    pub(crate) slow_reads: RefCell<SlowReads>,
    /// Whether a shard of any core has hidden messages since the start.
    pub(crate) has_start_offsets: Cell<bool>,
    /// The configuration, replaced as a whole on every change. Each core has its own copy, because every request clones
    /// the `Arc` and a shared reference count would bounce between CPU caches.
    settings: RefCell<Arc<Settings>>,
    phase: Cell<Phase>,
    /// The last epoch in which this broker was elected.
    master_epoch: Cell<i32>,
    in_sync: RefCell<Option<Rc<[u32]>>>,
    unique_ids: RefCell<UniqueIdMaker>,
    pub(crate) work: Rc<CoreWork>,
    mailbox: Mailbox<CoreMessage>,
    /// By core: the bytes of the requests that were forwarded since the last reservation for them.
    unreserved: Vec<Cell<usize>>,
    /// The [`PerCore`] values of this core. They own the context, so the references are weak.
    layers: RefCell<Vec<(TypeId, Weak<dyn Any>)>>,
}

impl Context {
    #[must_use]
    pub fn new(
        map: ShardMap,
        settings: &Settings,
        mailbox: Mailbox<CoreMessage>,
        connections: Connections,
        memory: Arc<Budget>,
        rewinds: Rewinds,
    ) -> Rc<Context> {
        let maker = u32::try_from(mailbox.core()).unwrap_or(u32::MAX);
        let mut tables = TableCopies::default();
        tables.lmq_enabled = settings.config.enable_lmq;
        let phase = if settings.starts_as_slave() {
            Phase::Slave
        } else {
            Phase::Master
        };
        let context = Context {
            index: mailbox.core(),
            map,
            connections,
            listeners: Listeners::new(settings),
            request_subscriptions: RefCell::new(RequestSubscriptions::new(&memory.tables)),
            work: CoreWork::new(memory.handlers.reservation()),
            memory,
            rewinds,
            unreserved: vec![Cell::new(0); map.cores()],
            tables: RefCell::new(tables),
            quotas: Quotas::default(),
            stats: CoreStats::default(),
            refusals: Refusals::default(),
            group_refusals: GroupRefusals::default(),
            slow_reads: RefCell::default(),
            has_start_offsets: Cell::new(false),
            settings: RefCell::new(Arc::new(settings.clone())),
            phase: Cell::new(phase),
            master_epoch: Cell::new(0),
            in_sync: RefCell::default(),
            unique_ids: RefCell::new(UniqueIdMaker::new(settings.store_host.ip(), std::process::id(), maker)),
            mailbox,
            layers: RefCell::default(),
        };
        Rc::new(context).register()
    }

    /// The current configuration.
    #[must_use]
    #[inline]
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Replaces the configuration of this core with the result of [`Settings::reconfigured`].
    pub fn set_settings(&self, settings: &Settings) {
        assert!(
            self.settings.borrow().assigned_identity == settings.assigned_identity,
            "a configuration change must not change the broker's identity"
        );
        *self.settings.borrow_mut() = Arc::new(settings.clone());
        self.tables.borrow_mut().lmq_enabled = settings.config.enable_lmq;
        self.listeners.reconfigure(settings);
    }

    /// The address that replaces the store host in the response to a request, if any.
    #[must_use]
    #[inline]
    pub fn advertised_to(&self, origin: &Origin) -> Option<Advertised> {
        self.listeners.advertised(origin.listener_port?)
    }

    #[must_use]
    pub fn role(&self) -> Role {
        if self.is_slave() {
            Role::Slave
        } else {
            Role::Master {
                epoch: self.master_epoch.get(),
            }
        }
    }

    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Makes a transition, which also determines the role.
    ///
    /// # Panics
    /// The life cycle has no such transition.
    pub fn enter(&self, next: Phase) {
        self.phase.set(self.phase().then(next));
        if next == Phase::HandedOver {
            self.in_sync.take();
        }
    }

    pub fn set_master_epoch(&self, epoch: i32) {
        self.master_epoch.set(epoch);
    }

    #[must_use]
    pub fn is_slave(&self) -> bool {
        !self.phase().is_master()
    }

    /// The `brokerId` that clients and name servers see: 0 for the current master.
    #[must_use]
    pub fn advertised_broker_id(&self) -> i64 {
        match self.role() {
            Role::Master { .. } => 0,
            Role::Slave => self.settings().broker_id(),
        }
    }

    /// The other members of the SyncStateSet, which must replicate a message before it is acknowledged. `None` unless
    /// this broker is an elected master.
    #[must_use]
    #[inline]
    pub fn in_sync(&self) -> Option<Rc<[u32]>> {
        self.in_sync.borrow().clone()
    }

    pub(crate) fn set_in_sync(&self, others: &[u32]) {
        let own_id = self.settings().broker_id();
        assert!(
            others.iter().all(|id| i64::from(*id) != own_id),
            "broker {own_id} would count itself as a replica"
        );
        *self.in_sync.borrow_mut() = Some(others.into());
    }

    /// Applies a change to every core's copy of the tables. This core's copy changes immediately.
    pub fn publish(&self, update: &TableUpdate) {
        for other in 0..self.map.cores() {
            if other == self.index {
                self.tables.borrow_mut().apply(update.clone());
            } else {
                let update = update.clone();
                self.run_on(other, move |context| context.tables.borrow_mut().apply(update));
            }
        }
    }

    /// Whether a consumer group exists according to this core's copy of the tables. LMQ groups have no table entry.
    #[must_use]
    pub fn knows_group(&self, group: &str) -> bool {
        self.tables.borrow().group(group).is_some()
            || (group.starts_with(topics::LMQ_PREFIX) && self.settings().config.enable_lmq)
            || self.tables.borrow().parent_of(group).is_some()
    }

    /// Appends a new unique ID to `out`, for a message whose producer supplied none.
    pub fn make_unique_id(&self, out: &mut String) {
        self.unique_ids.borrow_mut().make(runtime::wall_clock_ms()).push_to(out);
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}
