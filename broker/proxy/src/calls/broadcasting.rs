//! Starts and ends the member of a broadcasting client.
//!
//! A client polls one topic and broker at a time, and a push consumer only begins a second after its start. A member
//! therefore starts a topic at the first call that names it: the settings, a route query or a receive.

use crate::api::refusal::Outcome;
use crate::api::wire::{QueryAssignmentRequest, Resource};
use crate::clients::caller::Caller;
use crate::cluster::members::{self, member_of};
use crate::cluster::scope::Scope;
use crate::service::Proxy;
use protocol::broadcast_member::owner_of;
use runtime::sync::join_all;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Clients wait 3 s for their settings or a route. A receive completes the joins that take longer.
const START_WAIT: Duration = Duration::from_millis(1500);
const JOINS_AT_ONCE: usize = 16;
/// Bounds the memory of the route queries that are remembered.
const ID_LENGTH_MAX: usize = 255;
/// An older route query is not part of the client's startup.
const EARLY_QUERY_AGE_MAX_MS: i64 = 10_000;

/// Starts all topics to which a client is known to subscribe. Repeating this moves no start.
#[runtime::boxed(?Send)]
pub(crate) async fn start_all(proxy: &Proxy, caller: &Caller, group: &str) {
    let (id, now_ms) = (&caller.client_id, runtime::wall_clock_ms());
    let member = member_of(group, id);
    let (named, early) = {
        let mut clients = proxy.clients();
        clients.membership(id, &member);
        let early = proxy.shared.early_routes.lock().take_with_prefix(&format!("{id}\n"));
        (clients.topics_of(id), early)
    };
    let mut starts = BTreeMap::from_iter(named.into_iter().map(|topic| (topic, now_ms)));
    // The Python client does not wait for the settings that its first `subscribe` sends, and they may lack that topic.
    for (topic, queried_ms) in early {
        let is_allowed = async || {
            let scope = consumption_scope(proxy, caller, group, &topic).await;
            scope.is_ok_and(|scope| scope.check_covers(&caller.scope).is_ok())
        };
        if now_ms - queried_ms < EARLY_QUERY_AGE_MAX_MS && (starts.contains_key(&topic) || is_allowed().await) {
            starts.insert(topic, queried_ms);
        }
    }
    start_topics(proxy, id, &caller.scope, &member, Vec::from_iter(starts)).await;
}

/// Starts each topic at its time, unless it has a start.
async fn start_topics(proxy: &Proxy, client_id: &str, scope: &Scope, member: &str, mut starts: Vec<(String, i64)>) {
    // All times are fixed before the first wait.
    for (topic, since_ms) in &mut starts {
        *since_ms = begin(proxy, client_id, (member, topic), *since_ms);
    }
    let join_topics = async {
        for starts in starts.chunks(JOINS_AT_ONCE) {
            let joins = starts
                .iter()
                .map(|(topic, since_ms)| join(proxy, client_id, scope, (member, topic), *since_ms));
            // A topic that does not exist yet must not keep the client from its others.
            join_all(joins).await;
        }
    };
    let _elapsed = runtime::timeout(START_WAIT, join_topics).await;
}

/// Starts a topic that a running client adds. It queries the route at once, but may take minutes to repeat its settings.
/// It also keeps querying the routes of topics that it has dropped, so only the first query counts.
pub(crate) async fn on_route_query(proxy: &Proxy, caller: &Caller, topic: &str) {
    let id = &caller.client_id;
    let member = {
        let clients = proxy.clients();
        let client = clients.get(id);
        if client.is_none() && id.len() <= ID_LENGTH_MAX {
            let mut early = proxy.shared.early_routes.lock();
            early.insert(format!("{id}\n{topic}"), runtime::wall_clock_ms());
        }
        let membership = client.and_then(|client| client.membership.as_ref());
        let membership = membership.filter(|membership| membership.may_add(topic));
        membership.map(|membership| membership.member.clone())
    };
    if let Some(member) = member {
        start_added(proxy, caller, &member, topic).await;
    }
}

#[runtime::boxed(?Send)]
async fn start_added(proxy: &Proxy, caller: &Caller, member: &str, topic: &str) {
    let starts = vec![(topic.to_owned(), runtime::wall_clock_ms())];
    if let Ok(scope) = consumption_scope(proxy, caller, owner_of(member), topic).await {
        start_topics(proxy, &caller.client_id, &scope, member, starts).await;
    }
}

/// A route query needs fewer permissions than consumption.
async fn consumption_scope(proxy: &Proxy, caller: &Caller, group: &str, topic: &str) -> Outcome<Scope> {
    let resource = |name: &str| Resource {
        name: name.to_owned(),
        ..Resource::default()
    };
    let consumption = QueryAssignmentRequest {
        topic: Some(resource(topic)),
        group: Some(resource(group)),
        ..QueryAssignmentRequest::default()
    };
    proxy.admit(caller, &consumption).await
}

/// Returns a member's start for a pop at `address`, in Unix milliseconds.
#[runtime::boxed(?Send)]
pub(crate) async fn start_for_pop(
    proxy: &Proxy,
    caller: &Caller,
    member: &str,
    topic: &str,
    address: &str,
) -> Outcome<i64> {
    let id = &caller.client_id;
    let is_new = proxy
        .clients()
        .get(id)
        .is_some_and(|client| client.membership.is_none());
    if is_new {
        // The client has sent no settings here, or has sent them before its group was created.
        start_all(proxy, caller, owner_of(member)).await;
    }
    let known = proxy
        .clients()
        .membership(id, member)
        .and_then(|membership| membership.start_at(topic, address));
    if let Some(since_ms) = known {
        return Ok(since_ms);
    }
    let since_ms = begin(proxy, id, (member, topic), runtime::wall_clock_ms());
    join(proxy, id, &caller.scope, (member, topic), since_ms).await
}

fn begin(proxy: &Proxy, client_id: &str, (member, topic): (&str, &str), since_ms: i64) -> i64 {
    let mut clients = proxy.clients();
    let membership = clients.membership(client_id, member);
    membership.map_or(since_ms, |membership| membership.begin(topic, since_ms))
}

async fn join(
    proxy: &Proxy,
    client_id: &str,
    scope: &Scope,
    (member, topic): (&str, &str),
    since_ms: i64,
) -> Outcome<i64> {
    let (since_ms, masters) = members::join(proxy.brokers.cluster(), scope, (member, topic), since_ms).await?;
    if let Some(membership) = proxy.clients().membership(client_id, member) {
        membership.on_joined(topic, since_ms, masters);
    }
    Ok(since_ms)
}

/// Removes the member of a client that has terminated.
pub(crate) async fn leave(proxy: &Rc<Proxy>, caller: &Caller, scope: Scope, member: String) {
    let (proxy, client_id, tracked) = (Rc::clone(proxy), caller.client_id.clone(), proxy.shutdown.track());
    let (done, left) = runtime::sync::oneshot::channel();
    // Some clients close their connection without waiting for the response.
    runtime::spawn(async move {
        members::leave(&proxy.brokers, &scope, &proxy.shared.id, &client_id, &member).await;
        let _cancelled = done.send(());
        drop(tracked);
    });
    // The next client may have the same ID, and must not find this member.
    let _elapsed = runtime::timeout(START_WAIT, left).await;
}
