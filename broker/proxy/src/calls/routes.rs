//! Routes and assignments. Every queue is advertised at the address that the client used to reach this proxy.

use crate::api::client_version::ClientVersion;
use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    Assignment, Broker, Code, Endpoints, MessageQueue, MessageType, Permission, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, Resource,
};
use crate::calls::broadcasting;
use crate::clients::caller::Caller;
use crate::cluster::brokers::{group_of, topic_of};
use crate::cluster::topic_route::{Member, TopicRoute};
use crate::service::Proxy;
use protocol::attributes::{LITE_BIND_TOPIC, MESSAGE_TYPE};
use protocol::body::topic::TopicConfig;
use std::rc::Rc;
use std::time::Duration;

/// How long push consumers keep polling a broker group that has disappeared.
const ABSENT_ASSIGNMENT_MAX: Duration = Duration::from_secs(300);

/// Handles `QueryRoute`.
pub(crate) async fn query_route(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: QueryRouteRequest,
) -> Outcome<QueryRouteResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let route = caller.scope.restrict(proxy.brokers.cluster().route(topic).await?)?;
    broadcasting::on_route_query(proxy, caller, topic).await;
    let accepted = accepted_types(&*proxy.brokers.topic(topic, &caller.scope).await?);
    let types = advertised_types(accepted, caller.version);
    let message_queues = in_polling_order(&route, accepted)
        .into_iter()
        .map(|(broker_name, queue_id, permission)| MessageQueue {
            accept_message_types: types.clone(),
            ..queue(
                request.topic.as_ref(),
                broker_name,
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
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: QueryAssignmentRequest,
) -> Outcome<QueryAssignmentResponse> {
    let (topic, group) = (topic_of(request.topic.as_ref())?, group_of(request.group.as_ref())?);
    let route = caller.scope.restrict(proxy.brokers.cluster().route(topic).await?)?;
    let config = proxy.brokers.group(group, topic, &route).await?;
    // The broker tracks lite topics and orders each one separately, so they need no per-queue assignment.
    let fifo = config.consume_message_orderly && !config.attributes.contains_key(LITE_BIND_TOPIC);
    let readable = assigned_queues(&route, fifo);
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

/// Returns the accepted message types that the client can decode. An undecodable type would prevent the client from
/// starting.
fn advertised_types(accepted: &[MessageType], client: ClientVersion) -> Vec<i32> {
    // A client of unknown age that uses a topic of one specific type presumably knows that type.
    let is_decoded = |kind: &&MessageType| client.decodes(**kind).unwrap_or(accepted.len() == 1);
    accepted.iter().filter(is_decoded).map(|kind| *kind as i32).collect()
}

/// Alternates the brokers. A simple consumer polls the queues in turn, and each poll covers a whole broker, so it would
/// otherwise wait at an empty broker once per queue. The producers of a FIFO topic hash over the order, so that stays.
fn in_polling_order<'r>(route: &'r TopicRoute, accepted: &[MessageType]) -> Vec<(&'r str, i32, Permission)> {
    let mut queues: Vec<_> = queues(route).collect();
    if accepted != [MessageType::Fifo] {
        queues.sort_by_key(|(_broker_name, queue_id, _permission)| *queue_id);
    }
    queues
}

/// Lists the queues to advertise to clients. Clients cache a route for 30 s, so a broker group that is failing over is
/// still reported as writable.
pub(crate) fn queues(route: &TopicRoute) -> impl Iterator<Item = (&str, i32, Permission)> {
    // Simple consumers poll every listed broker, so an absent one is listed only if there is no other.
    let is_present = |member: &Member| member.absent_since.is_none();
    let has_present = route.members.iter().any(is_present);
    let members = route
        .members
        .iter()
        .filter(move |member| is_present(member) || !has_present);
    members.flat_map(|member| {
        let read = if member.is_readable() {
            member.queues.read_queue_nums
        } else {
            0
        };
        let write = if member.may_be_writable() {
            member.queues.write_queue_nums
        } else {
            0
        };
        (0..read.max(write)).map(move |id| {
            let permission = match (id < read, id < write) {
                (true, true) => Permission::ReadWrite,
                (true, false) => Permission::Read,
                (false, _) => Permission::Write,
            };
            (member.name(), id, permission)
        })
    })
}

/// Lists the queues for push consumers, with ID -1 for all queues of a broker. A group without a master stays
/// assigned: consumers retry a failed receive after 1 s, but query their assignments only every 5 s.
pub(crate) fn assigned_queues(route: &TopicRoute, fifo: bool) -> Vec<(&str, i32)> {
    let is_expected = |member: &&Member| {
        member
            .absent_since
            .is_none_or(|since| since.elapsed() < ABSENT_ASSIGNMENT_MAX)
    };
    let members = route
        .members
        .iter()
        .filter(|member| member.is_readable())
        .filter(is_expected);
    members
        .flat_map(|member| {
            let ids = if fifo { 0..member.queues.read_queue_nums } else { -1..0 };
            ids.map(|id| (member.name(), id))
        })
        .collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::body::route::{QueueData, TopicRouteData};

    #[test]
    fn a_route_alternates_the_brokers_except_for_a_fifo_topic() {
        let queues = |(name, count): (&str, i32)| QueueData {
            broker_name: name.to_owned(),
            perm: 6,
            read_queue_nums: count,
            write_queue_nums: count,
            topic_sys_flag: 0,
        };
        let data = TopicRouteData {
            queue_datas: [("b", 2), ("a", 3)].map(queues).into(),
            ..TopicRouteData::default()
        };
        let order = |accepted: &[MessageType]| {
            let route = TopicRoute::new(Member::all_of(&data), None);
            let listed = in_polling_order(&route, accepted).into_iter();
            listed.map(|(name, id, _)| format!("{name}{id}")).collect::<Vec<_>>()
        };
        assert_eq!(order(&[MessageType::Normal]), ["a0", "b0", "a1", "b1", "a2"]);
        assert_eq!(order(&[MessageType::Fifo]), ["a0", "a1", "a2", "b0", "b1"]);
    }

    #[test]
    fn a_route_names_only_types_that_the_client_decodes() {
        let untyped = accepted_types(&TopicConfig::default());
        for (client, of_untyped, of_priority, of_lite) in [
            (ClientVersion::Java([5, 0, 7]), &[1, 2, 3, 4][..], &[][..], &[][..]),
            (ClientVersion::Java([5, 1, 0]), &[1, 2, 3, 4], &[], &[5]),
            (ClientVersion::Java([5, 2, 0]), &[1, 2, 3, 4, 6], &[6], &[5]),
            (ClientVersion::Tolerant, &[1, 2, 3, 4, 6], &[6], &[5]),
            (ClientVersion::Unknown, &[1, 2, 3, 4], &[6], &[5]),
        ] {
            assert_eq!(advertised_types(untyped, client), of_untyped, "{client:?}");
            assert_eq!(
                advertised_types(&[MessageType::Priority], client),
                of_priority,
                "{client:?}"
            );
            assert_eq!(advertised_types(&[MessageType::Lite], client), of_lite, "{client:?}");
        }
    }
}
