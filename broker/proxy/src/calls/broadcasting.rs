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
use std::rc::Rc;
use std::time::Duration;

/// Clients wait 3 s for their settings or a route. A receive completes the joins that take longer.
const START_WAIT: Duration = Duration::from_millis(1500);
const JOINS_AT_ONCE: usize = 16;
/// Bounds the memory of the route queries that are remembered.
const ID_LENGTH_MAX: usize = 255;

/// Starts all topics to which a client is known to subscribe. Repeating this moves no start.
#[runtime::boxed(?Send)]
pub(crate) async fn start_all(proxy: &Proxy, caller: &Caller, group: &str) {
    let member = member_of(group, &caller.client_id);
    let topics = proxy.clients().topics_of(&caller.client_id);
    start_topics(proxy, &caller.client_id, &caller.scope, &member, &topics).await;
    if topics.is_empty() {
        proxy.clients().membership(&caller.client_id, &member);
        // A client without subscriptions sends its first settings in the middle of its first `subscribe`.
        let routed = proxy.shared.first_routes.lock().get(&caller.client_id).cloned();
        if let Some(topic) = routed {
            on_route_query(proxy, caller, &topic).await;
        }
    }
}

async fn start_topics(proxy: &Proxy, client_id: &str, scope: &Scope, member: &str, topics: &[String]) {
    // All times are fixed before the first wait.
    let starts: Vec<_> = topics
        .iter()
        .map(|topic| (topic, begin(proxy, client_id, member, topic)))
        .collect();
    let join_topics = async {
        for starts in starts.chunks(JOINS_AT_ONCE) {
            let joins = starts
                .iter()
                .map(|&(topic, since_ms)| join(proxy, client_id, scope, (member, topic), since_ms));
            // A topic that does not exist yet must not keep the client from its others.
            join_all(joins).await;
        }
    };
    let _elapsed = runtime::timeout(START_WAIT, join_topics).await;
}

/// Starts a topic that a running client adds. It queries the route at once, but may take minutes to repeat its settings.
/// It also keeps querying the routes of topics that it has dropped, so only the first query counts.
pub(crate) async fn on_route_query(proxy: &Proxy, caller: &Caller, topic: &str) {
    let member = proxy.clients().get(&caller.client_id).map(|client| {
        let membership = client
            .membership
            .as_ref()
            .filter(|membership| membership.may_add(topic));
        membership.map(|membership| membership.member.clone())
    });
    match member {
        Some(Some(member)) => start_added(proxy, caller, &member, topic).await,
        None if caller.client_id.len() <= ID_LENGTH_MAX => {
            let mut first_routes = proxy.shared.first_routes.lock();
            first_routes.insert(caller.client_id.to_string(), topic.to_owned());
        }
        Some(None) | None => {}
    }
}

#[runtime::boxed(?Send)]
async fn start_added(proxy: &Proxy, caller: &Caller, member: &str, topic: &str) {
    let resource = |name: &str| Resource {
        name: name.to_owned(),
        ..Resource::default()
    };
    // A route needs fewer permissions than consumption.
    let consumption = QueryAssignmentRequest {
        topic: Some(resource(topic)),
        group: Some(resource(owner_of(member))),
        ..QueryAssignmentRequest::default()
    };
    if let Ok(scope) = proxy.admit(caller, &consumption).await {
        start_topics(proxy, &caller.client_id, &scope, member, &[topic.to_owned()]).await;
    }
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
    match known {
        Some(since_ms) => Ok(since_ms),
        None => {
            join(
                proxy,
                id,
                &caller.scope,
                (member, topic),
                begin(proxy, id, member, topic),
            )
            .await
        }
    }
}

fn begin(proxy: &Proxy, client_id: &str, member: &str, topic: &str) -> i64 {
    let mut clients = proxy.clients();
    let membership = clients.membership(client_id, member);
    membership.map_or_else(runtime::wall_clock_ms, |membership| membership.begin(topic))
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
