//! Maps the clients of a broadcasting group to its [members](protocol::broadcast_member).
//!
//! A member starts all queues of a topic at one time, although it polls one broker at a time and may continue at another
//! proxy. It therefore joins all masters of the topic, which log that time. Pops state its age too, for a broker that has
//! missed the join.

use crate::api::refusal::Outcome;
use crate::cluster::brokers::{Brokers, request};
use crate::cluster::routing::Cluster;
use crate::cluster::scope::Scope;
use bytes::Bytes;
use md5::{Digest as _, Md5};
use protocol::broadcast_member::{self, JOIN_ONLY, LEAVING_PROXY, MEMBER_AGE_MS};
use protocol::header::Header as _;
use protocol::header::group::UnregisterClientRequest;
use protocol::header::pop::PopMessageRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sync::join_all;
use std::rc::Rc;
use std::time::Duration;

/// A broker that does not respond delays a join by this time. It is too short to make the broker suspect.
const TIMEOUT: Duration = Duration::from_millis(900);

/// Marks the receipt handle that a member's client gets, so that its acknowledgement needs no lookup of the group.
pub(crate) const HANDLE_PREFIX: char = '#';

/// Joins the masters of a topic. Returns the member's start, which is `since_ms` unless a broker has logged an earlier
/// one, and the masters that have it now.
pub(crate) async fn join(
    cluster: &Rc<Cluster>,
    scope: &Scope,
    (member, topic): (&str, &str),
    mut since_ms: i64,
) -> Outcome<(i64, Vec<String>)> {
    let header = PopMessageRequest {
        consumer_group: member.to_owned(),
        topic: topic.to_owned(),
        queue_id: -1,
        max_msg_nums: 1,
        invisible_time: 0,
        poll_time: 0,
        born_time: runtime::wall_clock_ms(),
        init_mode: 1,
        expression_type: None,
        expression: None,
        order: false,
        attempt_id: None,
    };
    let send = async |address: String, since_ms: Option<i64>| {
        let write = |out: &mut HeaderWriter<'_>| {
            header.encode(out);
            since_ms.into_iter().for_each(|since_ms| put_age(out, since_ms));
            out.put(JOIN_ONLY, "true");
        };
        let response = request(
            cluster,
            &address,
            RequestCode::POP_MESSAGE,
            write,
            Bytes::new(),
            TIMEOUT,
        )
        .await
        .ok()?;
        let age_ms = response
            .ext()
            .get(MEMBER_AGE_MS)
            .and_then(|age| age.into_cow().parse::<i64>().ok());
        let is_accepted = matches!(
            response.response_code(),
            ResponseCode::SUCCESS | ResponseCode::POLLING_TIMEOUT
        );
        is_accepted.then_some((address, age_ms))
    };
    let (masters, requested_ms) = (cluster.masters_of(scope, topic).await?, runtime::wall_clock_ms());
    let mut responding = Vec::new();
    for (address, age_ms) in join_all(masters.into_iter().map(|address| send(address, None)))
        .await
        .into_iter()
        .flatten()
    {
        since_ms = age_ms.map_or(since_ms, |age_ms| since_ms.min(requested_ms.saturating_sub(age_ms)));
        responding.push(address);
    }
    // The member's next receive at a broker that fails here joins again, or reports the error.
    let joined = join_all(responding.into_iter().map(|address| send(address, Some(since_ms)))).await;
    Ok((
        since_ms,
        joined.into_iter().flatten().map(|(address, _age_ms)| address).collect(),
    ))
}

/// Removes a member from all masters. One that misses this expires the member later.
pub(crate) async fn leave(brokers: &Brokers, scope: &Scope, proxy_id: &str, client_id: &str, member: &str) {
    let header = UnregisterClientRequest {
        client_id: client_id.to_owned(),
        producer_group: None,
        consumer_group: Some(member.to_owned()),
    };
    let write = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        out.put(LEAVING_PROXY, proxy_id);
    };
    let masters = brokers.masters(scope).await.unwrap_or_default();
    let code = RequestCode::UNREGISTER_CLIENT;
    join_all(
        masters
            .values()
            .map(|address| request(brokers.cluster(), address, code, write, Bytes::new(), TIMEOUT)),
    )
    .await;
}

/// The member of a client, whose ID includes its user. All proxies must compute the same name.
pub(crate) fn member_of(group: &str, client_id: &str) -> String {
    let digest = Md5::digest(client_id);
    let hash = digest.iter().take(8).fold(0, |hash, &byte| hash << 8 | u64::from(byte));
    broadcast_member::name(group, hash)
}

pub(crate) fn put_age(out: &mut HeaderWriter<'_>, since_ms: i64) {
    // Rounding up never skips a message.
    out.put_i64(
        MEMBER_AGE_MS,
        runtime::wall_clock_ms()
            .saturating_sub(since_ms)
            .max(0)
            .saturating_add(1),
    );
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_name_of_a_member_is_the_same_in_every_release() {
        assert_eq!(super::member_of("cache", "abc"), "cache#900150983cd24fb0");
    }
}
