//! realTimeNotifyConsumerChange=false: collects membership changes, so that a rolling restart of a large group causes
//! few rebalances. Runs on core 0.

use crate::core::Core;
use shard::context::PerCore;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long changes are collected, as in RocketMQ.
const DELAY: Duration = Duration::from_secs(15);

/// Notifies a group's members after [`DELAY`], unless a notification is already pending.
pub(super) fn notify_later(core: &Core, group: Arc<str>) {
    if core.changed_groups.borrow_mut().insert(Arc::clone(&group)) {
        core.run_on(core.index, |core| drop(runtime::spawn(notify(Rc::clone(core), group))));
    }
}

async fn notify(core: Rc<Core>, group: Arc<str>) {
    runtime::sleep(DELAY).await;
    core.changed_groups.borrow_mut().remove(&group);
    let Some(control) = core.control() else { return };
    let groups = control.consumer_groups.borrow();
    super::notify_all(&core, &group, groups.clients(&group).map(|client| client.channel));
}
