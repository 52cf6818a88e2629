//! What this broker is: master or slave, since which epoch, and who must have a message before it is acknowledged.
//!
//! Without a controller the configuration says it, once and for all. With enableControllerMode the controllers do, and it changes while the
//! broker runs ([`duty`]): a slave that is elected goes on as master at once, with its clients, tables and logs; a master that is not master
//! any more starts again within its process, since the end of its log may have to be cut.
//!
//! Nothing that was acknowledged is lost by an election, whatever clocks say: a message is acknowledged when the whole set in sync has it,
//! only a broker of that set is elected, and who is elected takes nothing more from the old master. While the set changes, the old and the
//! new one both count.

pub mod controllers;
pub mod dledger;
pub mod duty;
pub mod epochs;
pub(crate) mod forwarding;
pub(crate) mod heartbeat;
mod identity;
mod in_sync;
pub(crate) mod known_controllers;
pub mod last_word;
pub mod replica_state;
pub(crate) mod state_files;

pub use identity::enlist;

use crate::roles::controllers::GroupState;
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use remoting::RpcClient;
use runtime::sync::Notify;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Pause before a log that could not begin its epoch tries again.
const LEAD_AGAIN: Duration = Duration::from_millis(250);

/// Master or slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It takes messages.
    Master {
        /// Since this epoch; 0 without a controller.
        epoch: i32,
    },
    /// It copies its master, or waits for one.
    Slave,
}

/// A core's copy of what the broker is.
#[derive(Debug)]
pub struct Standing {
    role: Cell<Role>,
    /// With a controller: who beside the master must have a message before it is acknowledged.
    in_sync: RefCell<Option<Rc<[u32]>>>,
    /// It is to lead, so nothing more is copied.
    leads_soon: Cell<bool>,
    /// The controllers have admitted another incarnation with this broker's id.
    fenced: Cell<bool>,
    /// Rung when there is another master to copy, or none.
    pub master_moved: Notify,
    /// On core 0: rung when a slave comes or goes.
    pub slaves_changed: Notify,
    /// On core 0, with a controller: how its group is, as it was last said.
    pub group: RefCell<Option<GroupState>>,
    /// For what clients still ask of this broker, made when that happens.
    way_to_master: OnceCell<RpcClient>,
}

impl Standing {
    /// As the configuration says.
    #[must_use]
    pub fn new(is_slave: bool) -> Standing {
        Standing {
            role: Cell::new(if is_slave {
                Role::Slave
            } else {
                Role::Master { epoch: 0 }
            }),
            in_sync: RefCell::default(),
            leads_soon: Cell::new(false),
            fenced: Cell::new(false),
            master_moved: Notify::new(),
            slaves_changed: Notify::new(),
            group: RefCell::default(),
            way_to_master: OnceCell::new(),
        }
    }

    /// Master or slave.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Whether the log of a master is to be copied.
    #[must_use]
    pub fn copies(&self) -> bool {
        self.role.get() == Role::Slave && !self.leads_soon.get()
    }

    /// Whether another broker has this one's identity. A fenced broker neither replicates nor registers with name servers.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.fenced.get()
    }

    /// With a controller: who beside this master must have a message.
    #[must_use]
    pub fn in_sync(&self) -> Option<Rc<[u32]>> {
        self.in_sync.borrow().clone()
    }
}

/// Who must have a message from now on, beside this master. Answers that waited for others only are given.
pub(crate) fn set_in_sync(core: &Rc<Core>, others: &[u32]) {
    let own_id = core.settings().broker_id();
    assert!(
        others.iter().all(|id| i64::from(*id) != own_id),
        "broker {own_id} would count itself as a replica"
    );
    *core.standing.in_sync.borrow_mut() = Some(others.into());
    for shard in core.own_shards() {
        shard.followers.look_again();
        shard.on_slave_progress(core);
    }
}

/// Makes the logs of this core take messages, behind all that was copied; `others` must have what is acknowledged.
pub(crate) async fn lead(core: &Rc<Core>, epoch: i32, others: &[u32]) {
    let standing = &core.standing;
    assert!(
        standing.role() == Role::Slave && !standing.is_fenced(),
        "only a slave that is not fenced becomes master"
    );
    standing.leads_soon.set(true);
    standing.master_moved.notify_waiters();
    for shard in core.own_shards() {
        shard.copying.ended().await;
    }
    // Before the first message comes.
    set_in_sync(core, others);
    for shard in core.own_shards() {
        // Controllers that have lost what they knew count from 1 again; a log does not.
        let epoch = u32::try_from(epoch).unwrap_or(0).max(shard.engine.epoch());
        lead_shard(shard, epoch).await;
    }
    standing.role.set(Role::Master { epoch });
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
pub(crate) fn note_epoch(core: &Core, epoch: i32) {
    let before = core.standing.role.replace(Role::Master { epoch });
    assert!(
        matches!(before, Role::Master { epoch: before } if before < epoch),
        "epoch {epoch} does not follow {before:?}"
    );
}

/// Fences this core or lifts the fence. The master may have counted another incarnation's progress meanwhile.
pub(crate) fn set_fenced(core: &Core, fenced: bool) {
    core.standing.fenced.set(fenced);
    core.own_shards().for_each(|shard| shard.copying.caught_up.set(false));
    core.standing.master_moved.notify_waiters();
}
