//! What this broker is: master or slave, since which epoch, and who must have a message before it is acknowledged.
//!
//! Without a controller the configuration says it, once and for all. With enableControllerMode the controllers do, and it changes while the
//! broker runs ([`crate::duty`]): a slave that is elected goes on as master at once, with its clients, tables and logs; a master that is not master
//! any more starts again within its process, since the end of its log may have to be cut.
//!
//! Nothing that was acknowledged is lost by an election, whatever clocks say: a message is acknowledged when the whole set in sync has it,
//! only a broker of that set is elected, and who is elected takes nothing more from the old master. While the set changes, the old and the
//! new one both count.

use crate::controllers::GroupState;
use crate::known_slaves::KnownSlaves;
use crate::stop::StopSignal;
use delivery::Delivery;
use runtime::sync::Notify;
use shard::context::{Context, PerCore, Role};
use shard::core_shard::CoreShard;
use shard::store::MessageStore;
use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Pause before a log that could not begin its epoch tries again.
const LEAD_AGAIN: Duration = Duration::from_millis(250);

/// The replication state of one core.
#[derive(Debug)]
pub struct Replica {
    pub store: Rc<MessageStore>,
    pub(crate) delivery: Rc<Delivery>,
    pub(crate) stop: Arc<StopSignal>,
    /// Promotion has begun, so nothing more is replicated.
    promoting: Cell<bool>,
    /// The controllers have admitted another incarnation with this broker's id.
    fenced: Cell<bool>,
    /// Notified when the master changes or is gone.
    pub(crate) master_moved: Notify,
    /// On core 0: notified when a slave connects or disconnects.
    pub(crate) slaves_changed: Notify,
    /// On core 0: the replica group as the controllers last reported it.
    pub group: RefCell<Option<GroupState>>,
    /// Used only on core 0.
    pub(crate) known_slaves: KnownSlaves,
    /// On a slave: the address of the master's HA port.
    master: RefCell<Option<String>>,
    /// On a slave: the address of the master's client port.
    master_broker: RefCell<Option<String>>,
}

impl Deref for Replica {
    type Target = MessageStore;

    fn deref(&self) -> &MessageStore {
        &self.store
    }
}

impl PerCore for Replica {
    fn context(&self) -> &Context {
        &self.store
    }
}

impl Replica {
    #[must_use]
    pub fn new(store: &Rc<MessageStore>, delivery: &Rc<Delivery>, stop: &Arc<StopSignal>) -> Rc<Replica> {
        Rc::new(Replica {
            store: Rc::clone(store),
            delivery: Rc::clone(delivery),
            stop: Arc::clone(stop),
            promoting: Cell::new(false),
            fenced: Cell::new(false),
            master_moved: Notify::new(),
            slaves_changed: Notify::new(),
            group: RefCell::default(),
            known_slaves: KnownSlaves::new(&store.settings().config.store_path_root_dir),
            master: RefCell::default(),
            master_broker: RefCell::default(),
        })
        .register()
    }

    /// Whether this broker is to replicate a master's log.
    pub(crate) fn copies(&self) -> bool {
        self.is_slave() && !self.promoting.get()
    }

    /// Whether another broker has this one's identity. A fenced broker neither replicates nor registers with name servers.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.fenced.get()
    }

    /// On a slave: where its master's HA port is, `host:port`.
    #[must_use]
    pub fn master_ha_address(&self) -> Option<String> {
        self.settings()
            .configured_master()
            .or_else(|| self.master.borrow().clone())
    }

    /// The name servers have said where the master is.
    pub fn set_master_ha_address(&self, address: String) {
        *self.master.borrow_mut() = Some(address);
    }

    /// On core 0 of a slave: where its master's broker port is, as the name servers said last.
    #[must_use]
    pub fn master_broker_address(&self) -> Option<String> {
        self.master_broker.borrow().clone()
    }

    /// The name servers have said where the master's broker port is.
    pub fn set_master_broker_address(&self, address: String) {
        *self.master_broker.borrow_mut() = Some(address);
    }
}

/// Makes the logs of this core take messages, behind all that was copied; `others` must have what is acknowledged.
pub(crate) async fn lead(replica: &Rc<Replica>, epoch: i32, others: &[u32]) {
    assert!(
        replica.role() == Role::Slave && !replica.is_fenced(),
        "only a slave that is not fenced becomes master"
    );
    replica.promoting.set(true);
    replica.master_moved.notify_waiters();
    for shard in replica.own_shards() {
        shard.copying.ended().await;
    }
    // Before the first message comes.
    replica.set_in_sync(others);
    for shard in replica.own_shards() {
        // Controllers that have lost what they knew count from 1 again; a log does not.
        let epoch = u32::try_from(epoch).unwrap_or(0).max(shard.engine.epoch());
        lead_shard(shard, epoch).await;
    }
    replica.set_role(Role::Master { epoch });
}

/// Lets a shard accept appends, now or as soon as its disk works again.
pub(crate) async fn lead_shard(shard: &Rc<CoreShard>, epoch: u32) {
    if let Err(error) = shard.engine.lead(epoch).await {
        tracing::error!(shard = shard.id.get(), %error, "this shard takes no messages, though its broker is master; trying again");
        runtime::spawn(lead_later(Rc::clone(shard), epoch));
    }
}

/// The disk may come to itself before a slave is in sync that could take over.
async fn lead_later(shard: Rc<CoreShard>, epoch: u32) {
    loop {
        runtime::sleep(LEAD_AGAIN).await;
        if shard.engine.is_stopping() || shard.engine.lead(epoch).await.is_ok() {
            return;
        }
    }
}

/// It stays master in another epoch.
pub(crate) fn note_epoch(replica: &Replica, epoch: i32) {
    let before = replica.set_role(Role::Master { epoch });
    assert!(
        matches!(before, Role::Master { epoch: before } if before < epoch),
        "epoch {epoch} does not follow {before:?}"
    );
}

/// Fences this core or lifts the fence. The master may have counted another incarnation's progress meanwhile.
pub(crate) fn set_fenced(replica: &Replica, fenced: bool) {
    replica.fenced.set(fenced);
    replica
        .own_shards()
        .for_each(|shard| shard.copying.caught_up.set(false));
    replica.master_moved.notify_waiters();
}
