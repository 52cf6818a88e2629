//! Pulls under a consumption quota. They wait before they read, because an error code would make clients pause for
//! seconds.

use crate::core::Core;
use crate::handlers::pull::{Accepted, accept, admit_task, read, refuse, respond};
use engine::{QueueBounds, ReadResult, ReadStatus};
use metadata::error::Error;
use shard::quotas::reading::Reader;
use std::rc::Rc;
use std::time::Duration;

/// How long a pull without long polling may wait.
pub(super) const PATIENCE_MIN: Duration = Duration::from_secs(1);

#[inline(never)]
pub(super) fn serve(core: &Rc<Core>, mut accepted: Accepted) {
    let meters = core.meters_of(&accepted.request, &accepted.topic.name, Some(&accepted.group.name));
    let Some(reader) = Reader::new(meters, accepted.read.max_messages) else {
        return read(core, accepted, |_result| {});
    };
    let QueueBounds { min, max, .. } = accepted.shard.engine.queue_bounds(accepted.read.queue);
    if !(min..max).contains(&accepted.read.from) || !reader.must_wait() {
        return read_batch(core, accepted, reader);
    }
    if !admit_task(core, &mut accepted.request) {
        return;
    }
    core.quotas
        .note_delay(&accepted.group.name, &accepted.topic.name, &reader);
    let patience = accepted.hold.unwrap_or_default().max(PATIENCE_MIN);
    accepted.request.was_held = true;
    accepted.request.detach_frame();
    let Accepted { request, group, .. } = accepted;
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let may_read = reader.wait(patience).await;
        let to = request.reply_to();
        // The group, the topic or the permission may have been deleted meanwhile.
        if !core.is_group(&group.name).await {
            return core.refuse(&to, &Error::SubscriptionGroupNotExist(group.name.to_string()));
        }
        match accept(&core, request, super::Attempt::Resumed) {
            Ok(accepted) if accepted.reset.is_some() || accepted.read_past_end().is_some() => {
                super::serve(&core, accepted);
            }
            Ok(accepted) if may_read && !accepted.group.is_paused() => read_batch(&core, accepted, reader),
            Ok(accepted) => respond_empty(&core, accepted),
            Err(refused) => refuse(&core, &to, refused),
        }
    });
}

fn read_batch(core: &Rc<Core>, mut accepted: Accepted, reader: Reader) {
    accepted.read.limit(reader.batch.messages, reader.batch.bytes);
    read(core, accepted, move |result| reader.charge(result.count, result.size));
}

/// Makes the client pull again at once, from the same offset. "Not found" would report the end of the queue.
pub(super) fn respond_empty(core: &Rc<Core>, accepted: Accepted) {
    let QueueBounds { min, max, .. } = accepted.shard.engine.queue_bounds(accepted.read.queue);
    let result = ReadResult {
        status: ReadStatus::NoMatchedMessage,
        next: accepted.read.from,
        min,
        max,
        records: Vec::new(),
        count: 0,
        size: 0,
        behind: 0,
    };
    respond(core, accepted, result);
}
