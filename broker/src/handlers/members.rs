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
use protocol::suspension::Suspension;
use runtime::Instant;
use shard::control::Control;
use shard::requests::Request;
use std::sync::Arc;
use std::time::Duration;

/// How long an unresponsive counterpart is skipped. A client rebalances its topics one by one, and each would wait.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The sorted client IDs of a group without the excluded ones, or `None` if it has no member.
pub(super) async fn client_ids(core: &Core, control: &Control, request: &Request, group: &str) -> Option<Vec<String>> {
    let mut all = connected(core, control, request, group).await?;
    if let Some(suspension) = suspension_of(core, control, group)
        && suspension.has_substitute(all.iter().map(String::as_str))
    {
        all.retain(|client_id| !suspension.excluded.contains(client_id));
    }
    Some(all)
}

/// Whether a client must get no queue. It need not have registered with this broker.
pub(super) async fn is_excluded(
    core: &Core,
    control: &Control,
    request: &Request,
    group: &str,
    client_id: &str,
) -> bool {
    let Some(suspension) = suspension_of(core, control, group).filter(|one| one.excluded.contains(client_id)) else {
        return false;
    };
    let all = connected(core, control, request, group).await;
    suspension.has_substitute(all.iter().flatten().map(String::as_str))
}

fn suspension_of(core: &Core, control: &Control, group: &str) -> Option<Arc<Suspension>> {
    let suspension = core.tables.borrow().group(group)?.suspension.clone();
    suspension.filter(|_suspension| !super::is_broadcasting(core, control, group))
}

async fn connected(core: &Core, control: &Control, request: &Request, group: &str) -> Option<Vec<String>> {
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
