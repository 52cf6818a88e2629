//! Pulls whose position may predate a loss of the log's end or a reset. See [`shard::stale_positions`].

use crate::core::Core;
use crate::handlers::pull::{Accepted, admit_task, respond_moved, serve_checked};
use protocol::model::QueueId;
use protocol::response_code::ResponseCode;
use shard::core_shard::PullPosition;
use shard::stale_positions::{GroupQueue, ReaderId, Verdict};
use std::rc::Rc;

const REMARK: &str = "OFFSET_MAY_BE_LOST";

/// The part of a pull that waits for the check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    pub(super) reader: ReaderId,
    pub(super) queue_id: QueueId,
    pub(super) commit: Option<i64>,
}

impl Accepted {
    fn key(&self, check: Check) -> GroupQueue<'_> {
        (&self.topic.name, &self.group.name, check.queue_id)
    }

    /// Lets the reader continue at the `nextBeginOffset` of its response.
    #[inline]
    pub(super) fn note_response(&self, next: i64) {
        if let Some(&check) = self.check.as_deref() {
            let mut stale = self.shard.stale_positions.borrow_mut();
            stale.note_response(self.key(check), check.reader, next);
        }
    }
}

/// Checks the position and the commit of a pull, and then serves or redirects it.
#[inline(never)]
pub(super) fn serve(core: &Rc<Core>, mut accepted: Accepted, check: Check) {
    if let Some(start) = accepted.shard.known_loss_start(accepted.key(check)) {
        return decide(core, accepted, check, start);
    }
    if !admit_task(core, &mut accepted.request) {
        return;
    }
    let core = Rc::clone(core);
    runtime::spawn(async move {
        match accepted.shard.loss_start(accepted.key(check)).await {
            Ok(start) => decide(&core, accepted, check, start),
            Err(error) => core.refuse(&accepted.request.reply_to(), &error),
        }
    });
}

fn decide(core: &Rc<Core>, accepted: Accepted, check: Check, start: i64) {
    let (shard, key @ (topic, group, queue_id)) = (&accepted.shard, accepted.key(check));
    // Push consumers register their subscription, and commit with each pull unless their offset is 0.
    let is_at_zero =
        || accepted.is_filter_registered && shard.consumer_offsets.borrow().offset(topic, group, queue_id) == Some(0);
    let position = PullPosition {
        reader: check.reader,
        from: accepted.read.from.0,
        consumed: check.commit.or_else(|| is_at_zero().then_some(0)),
        is_broadcast: accepted.is_proxied_broadcast,
    };
    let verdict = shard.check_pull(key, position, start);
    if let Some(commit) = check.commit
        && shard.check_commit(key, check.reader, commit, start)
        && shard.check_offset_room(group, topic, queue_id).is_ok()
    {
        shard.commit_consumer_offset(group, topic, queue_id, commit);
    }
    match verdict {
        Verdict::Serve => serve_checked(core, accepted),
        Verdict::Redirect(target) => respond_moved(core, &accepted, (ResponseCode::PULL_OFFSET_MOVED, REMARK), target),
        Verdict::Defer => {
            let status = (ResponseCode::PULL_RETRY_IMMEDIATELY, REMARK);
            respond_moved(core, &accepted, status, position.from);
        }
    }
}
