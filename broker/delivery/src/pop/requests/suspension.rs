//! Pops and notifications of a paused group, and those that a proxy makes for an excluded client. A remoting client
//! names no ID in its pops; it stops popping because it is assigned no queue.

use crate::pop::Pops;
use crate::pop::requests::{Pop, TASK_STATE_BYTES, lite, poll_queues, refuse_for_memory, respond_empty, wake_one};
use metadata::error::Error;
use protocol::body::proxied_clients::POP_CLIENT_ID;
use protocol::broadcast_member::owner_of;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use std::rc::Rc;
use std::sync::Arc;

/// Whether the pop must get no messages.
pub(super) async fn applies(pops: &Pops, pop: &Pop) -> bool {
    let group = pops.tables.borrow().group(owner_of(&pop.poll.consumer_group));
    let Some(suspension) = group.and_then(|group| group.suspension.clone()) else {
        return false;
    };
    if suspension.is_paused {
        return true;
    }
    let client_id = pop.request.frame.ext().get(POP_CLIENT_ID);
    let client_id = client_id.map(|id| id.into_cow().into_owned());
    let Some(client_id) = client_id.filter(|id| suspension.excluded.contains(id)) else {
        return false;
    };
    let group = Arc::clone(&pop.poll.consumer_group);
    let is_excluded = pops.with_control(move |control| async move { Ok(control.excludes_proxied(&group, &client_id)) });
    // The lookup fails only in a broker that is stopping.
    is_excluded.await.unwrap_or(true)
}

/// Waits, and responds without messages.
pub(super) async fn withhold(pops: Rc<Pops>, mut pop: Pop) {
    if std::mem::replace(&mut pop.request.was_held, true) {
        // This pop has used up a wake-up that the next one needs.
        wake_one(&pops, &pop.key);
    }
    if !pop.request.reserve_poll(TASK_STATE_BYTES) {
        return refuse_for_memory(&pops, &pop);
    }
    pop.request.detach_frame();
    pop.request.read_memory().clear();
    if !pop.key.is_notification
        && let Err(error) = start_queues(&pops, &mut pop).await
    {
        return pops.refuse(&pop.request.reply_to(), &error);
    }
    shard::suspension::wait(pop.deadline - Instant::now(), async || applies(&pops, &pop).await).await;
    respond_empty(&pops, &pop, ResponseCode::POLLING_TIMEOUT, 0);
}

/// Polls for no message, which gives the group an offset in each queue that it has never consumed. It would otherwise
/// start at the newest message when it is resumed, and skip the others of the pause.
async fn start_queues(pops: &Rc<Pops>, pop: &mut Pop) -> Result<(), Error> {
    (pop.poll.messages_max, pop.poll.waits) = (0, None);
    pop.poll.now_ms = runtime::wall_clock_ms();
    if pop.key.lite_client.is_some() {
        return lite::start_ready(pops, pop).await;
    }
    poll_queues(pops, pop, true).await?;
    if pop.poll.member_since_ms.is_some() {
        pops.members.borrow_mut().note(&pop.key.topic, &pop.key.consumer_group);
    }
    Ok(())
}
