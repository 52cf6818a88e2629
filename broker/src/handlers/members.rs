//! The members among which a consumer group divides its queues. Runs on core 0.
//!
//! Consumers that see different lists consume some queues twice and others not at all, so the list includes the members
//! that only the [`counterpart`] knows.

use crate::core::Core;
use crate::handlers::counterpart;
use bytes::Bytes;
use protocol::body::group::GetConsumerListByGroupResponseBody;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use runtime::Instant;
use shard::control::Control;
use shard::requests::Request;
use std::time::Duration;

/// How long an unresponsive counterpart is skipped. A client rebalances its topics one by one, and each would wait.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The sorted client IDs of a group, or `None` if it has no member.
pub(super) async fn client_ids(core: &Core, control: &Control, request: &Request, group: &str) -> Option<Vec<String>> {
    let others = of_counterpart(core, request, group).await;
    let own = control.consumer_groups.borrow().client_ids(group);
    let Some(mut all) = others.filter(|others| !others.is_empty()) else {
        return own;
    };
    all.extend(own.into_iter().flatten());
    all.sort();
    all.dedup();
    Some(all)
}

async fn of_counterpart(core: &Core, request: &Request, group: &str) -> Option<Vec<String>> {
    let failed_at = &core.forwarder.members_failed_at;
    if counterpart::find(core, request).is_none() || failed_at.get().is_some_and(|time| time.elapsed() < RETRY_DELAY) {
        return None;
    }
    let fill = |out: &mut HeaderWriter<'_>| out.put("consumerGroup", group);
    let code = RequestCode::GET_CONSUMER_LIST_BY_GROUP;
    let response = counterpart::invoke(core, request, code, fill, Bytes::new()).await;
    failed_at.set(response.is_none().then(Instant::now));
    // The response for a group without members has no body.
    let body: GetConsumerListByGroupResponseBody = protocol::body::from_slice(response?.body()).ok()?;
    Some(body.consumer_id_list)
}
