//! Routes and assignments. Every queue is advertised at the address that the client used to reach this proxy.

use crate::brokers::{group_of, topic_of};
use crate::refusal::{Outcome, Refusal, ok};
use crate::service::{Caller, Proxy};
use crate::wire::{
    Assignment, Broker, Code, Endpoints, MessageQueue, MessageType, Permission, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, Resource,
};
use client::Route;
use protocol::body::topic::TopicConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Topic attribute that sets the accepted message type.
const MESSAGE_TYPE: &str = "message.type";
/// Group attribute that names the parent of the lite topics that the group consumes.
const LITE_BIND_TOPIC: &str = "lite.bind.topic";

/// Handles `QueryRoute`.
pub(crate) async fn query_route(
    proxy: Rc<Proxy>,
    _caller: Caller,
    request: QueryRouteRequest,
) -> Outcome<QueryRouteResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let route = proxy.brokers.route(topic).await?;
    let types: Vec<i32> = accepted_types(&*proxy.brokers.topic(topic).await?)
        .iter()
        .map(|kind| *kind as i32)
        .collect();
    let message_queues = queues(&route)
        .into_iter()
        .map(|((broker_name, queue_id), permission)| MessageQueue {
            accept_message_types: types.clone(),
            ..queue(
                request.topic.as_ref(),
                &broker_name,
                queue_id,
                permission,
                request.endpoints.as_ref(),
            )
        })
        .collect();
    Ok(QueryRouteResponse {
        status: ok(),
        message_queues,
    })
}

/// Handles `QueryAssignment`. A FIFO group gets one assignment per queue, any other group one per broker.
pub(crate) async fn query_assignment(
    proxy: Rc<Proxy>,
    _caller: Caller,
    request: QueryAssignmentRequest,
) -> Outcome<QueryAssignmentResponse> {
    let (topic, group) = (topic_of(request.topic.as_ref())?, group_of(request.group.as_ref())?);
    let route = proxy.brokers.route(topic).await?;
    let config = proxy.brokers.group(group, topic).await?;
    // The broker tracks lite topics and orders each one separately, so they need no per-queue assignment.
    let fifo = config.consume_message_orderly && !config.attributes.contains_key(LITE_BIND_TOPIC);
    let readable: BTreeSet<(String, i32)> = route
        .read_queues
        .iter()
        .filter(|queue| route.master(&queue.broker_name).is_some())
        .map(|queue| (queue.broker_name.to_string(), if fifo { queue.queue_id } else { -1 }))
        .collect();
    if readable.is_empty() {
        return Err(Refusal::new(Code::Forbidden, "no readable queue"));
    }
    let (topic, endpoints) = (request.topic.as_ref(), request.endpoints.as_ref());
    let assignments = readable
        .iter()
        .map(|(broker_name, queue_id)| Assignment {
            message_queue: Some(queue(topic, broker_name, *queue_id, Permission::ReadWrite, endpoints)),
        })
        .collect();
    Ok(QueryAssignmentResponse {
        status: ok(),
        assignments,
    })
}

/// Returns the message types that a topic accepts. Without the attribute, it accepts all types except lite.
pub(crate) fn accepted_types(topic: &TopicConfig) -> &'static [MessageType] {
    use MessageType::{Delay, Fifo, Lite, Normal, Priority, Transaction};
    match topic.attributes.get(MESSAGE_TYPE).map(String::as_str) {
        Some("NORMAL") => &[Normal],
        Some("FIFO") => &[Fifo],
        Some("DELAY") => &[Delay],
        Some("TRANSACTION") => &[Transaction],
        Some("PRIORITY") => &[Priority],
        Some("LITE") => &[Lite],
        _ => &[Normal, Fifo, Delay, Transaction, Priority],
    }
}

fn queues(route: &Route) -> BTreeMap<(String, i32), Permission> {
    let mut queues = BTreeMap::new();
    for queue in &route.read_queues {
        queues.insert((queue.broker_name.to_string(), queue.queue_id), Permission::Read);
    }
    for queue in &route.write_queues {
        queues
            .entry((queue.broker_name.to_string(), queue.queue_id))
            .and_modify(|permission| *permission = Permission::ReadWrite)
            .or_insert(Permission::Write);
    }
    queues
}

fn queue(
    topic: Option<&Resource>,
    broker_name: &str,
    id: i32,
    permission: Permission,
    endpoints: Option<&Endpoints>,
) -> MessageQueue {
    MessageQueue {
        topic: topic.cloned(),
        id,
        permission: permission as i32,
        broker: Some(Broker {
            name: broker_name.to_owned(),
            id: 0,
            endpoints: endpoints.cloned(),
        }),
        accept_message_types: Vec::new(),
    }
}
