//! Pulls of a paused group. They still commit, follow resets and are held at the end of a queue.

use crate::core::Core;
use crate::handlers::pull::quotas::{PATIENCE_MIN, respond_empty};
use crate::handlers::pull::{Accepted, admit_task, read};
use std::rc::Rc;

#[cold]
pub(super) fn serve(core: &Rc<Core>, mut accepted: Accepted) {
    if accepted.read.from >= accepted.shard.engine.queue_bounds(accepted.read.queue).max {
        return read(core, accepted, |_result| {});
    }
    if !admit_task(core, &mut accepted.request) {
        return;
    }
    accepted.request.was_held = true;
    accepted.request.detach_frame();
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let patience = accepted.hold.unwrap_or_default().max(PATIENCE_MIN);
        shard::suspension::wait(patience, async || core.tables.borrow().is_paused(&accepted.group.name)).await;
        respond_empty(&core, accepted);
    });
}
