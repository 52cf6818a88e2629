//! One core of the broker: the layers that request handlers use.

pub(crate) mod broadcast_offsets;
pub(crate) mod forwarder;
pub(crate) mod listings;

use crate::waiting_sends::WaitingSends;
use broadcast_offsets::BroadcastOffsets;
use delivery::Delivery;
use delivery::incoming::Incoming;
use delivery::long_polling::HeldPull;
use forwarder::Forwarder;
use metadata::clients::producer_groups::ProducerGroups;
use remoting::ConnectionId;
use replication::replica::Replica;
use replication::stop::StopSignal;
use shard::context::{Context, PerCore};
use shard::control::Control;
use shard::core_shard::CoreShard;
use shard::map::CONTROL_CORE;
use shard::other_brokers::OtherBrokers;
use shard::requests::Request;
use shard::store::MessageStore;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tiering::TieredShard;

/// The per-core state. It is private to this crate and never leaves its thread.
pub(crate) struct Core {
    pub(crate) store: Rc<MessageStore>,
    pub(crate) delivery: Rc<Delivery>,
    pub(crate) replica: Rc<Replica>,
    pub(crate) other_brokers: Rc<OtherBrokers>,
    /// Reused buffers for the properties of the message that is being decoded.
    pub(crate) incoming: RefCell<Incoming>,
    pub(crate) forwarder: Forwarder,
    pub(crate) listings: listings::Listings,
    pub(crate) broadcast_offsets: RefCell<BroadcastOffsets>,
    /// The consumer groups whose members have yet to be notified of a membership change. Used only on core 0.
    pub(crate) changed_groups: RefCell<BTreeSet<Arc<str>>>,
    /// Producers that are known from their request messages instead of a heartbeat. Used only on core 0.
    pub(crate) requesters: RefCell<ProducerGroups>,
    /// This core's connections that have requested a group's progress, as admin tools do before they change it.
    pub(crate) tool_connections: RefCell<BTreeSet<ConnectionId>>,
    /// The topic, group and queue ID of each head that is being moved to the dead letters.
    pub(crate) unblocking: RefCell<BTreeSet<(String, String, i32)>>,
    /// Lets one lane at a time be opened or closed. Used only on core 0.
    pub(crate) lane_changes: runtime::sync::Semaphore,
    pub(crate) waiting_sends: WaitingSends,
    /// When the last send arrived at this core.
    pub(crate) last_send: std::cell::Cell<Option<runtime::Instant>>,
    pub(crate) tiering: Arc<tiering::Shared>,
    /// Indexed by shard number. The entries for other cores' shards are empty.
    tiered: Vec<OnceCell<Rc<TieredShard>>>,
    control: Option<Rc<Control>>,
    route: fn(&Rc<Core>, Request),
}

impl Deref for Core {
    type Target = MessageStore;

    fn deref(&self) -> &MessageStore {
        &self.store
    }
}

impl PerCore for Core {
    fn context(&self) -> &Context {
        &self.store
    }
}

impl Core {
    /// Creates a core without shards. `route` sends a request to its home core, and `resume_pull` resumes a held pull.
    pub(crate) fn new(
        context: Rc<Context>,
        stop: &Arc<StopSignal>,
        store_id: u64,
        tiering: &Arc<tiering::Shared>,
        route: fn(&Rc<Core>, Request),
        resume_pull: fn(&Rc<Core>, HeldPull),
    ) -> Rc<Core> {
        let other_brokers = Rc::new(OtherBrokers::new(Rc::clone(&context)));
        let store = MessageStore::new(context);
        let core = Rc::new_cyclic(|core: &Weak<Core>| {
            let core = core.clone();
            let resume_pull = move |pull| {
                if let Some(core) = core.upgrade() {
                    resume_pull(&core, pull);
                }
            };
            let delivery = Delivery::new(&store, &other_brokers, Box::new(resume_pull));
            Core {
                replica: Replica::new(&store, &delivery, stop, store_id),
                control: (store.index == CONTROL_CORE).then(|| Control::new(&store)),
                tiering: Arc::clone(tiering),
                tiered: store.map.shards().shards().map(|_shard| OnceCell::new()).collect(),
                waiting_sends: WaitingSends::new(&store.memory.queued),
                broadcast_offsets: RefCell::new(BroadcastOffsets::new(store.memory.tables.clients.reservation())),
                store,
                delivery,
                other_brokers,
                incoming: RefCell::default(),
                forwarder: Forwarder::default(),
                listings: listings::Listings::default(),
                changed_groups: RefCell::default(),
                requesters: RefCell::default(),
                tool_connections: RefCell::default(),
                unblocking: RefCell::default(),
                lane_changes: runtime::sync::Semaphore::new(1),
                last_send: std::cell::Cell::default(),
                route,
            }
        });
        core.register()
    }

    /// Creates the features of a shard that was just opened, before its metadata is recovered.
    pub(crate) fn attach(&self, shard: &Rc<CoreShard>) {
        self.delivery.attach(shard);
        self.tiered[shard.id.index()].get_or_init(|| TieredShard::attach(shard, &self.tiering));
    }

    pub(crate) fn tiered(&self, shard: &CoreShard) -> &TieredShard {
        let tiered = self.tiered[shard.id.index()].get();
        tiered.expect("a shard is attached before it is used")
    }

    /// Returns the control tables, which exist only on core 0.
    pub(crate) fn control(&self) -> Option<&Rc<Control>> {
        self.control.as_ref()
    }

    /// Routes a request again, after its topic was created or its queue has moved.
    pub(crate) fn reroute(self: &Rc<Self>, request: Request) {
        (self.route)(self, request);
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}
