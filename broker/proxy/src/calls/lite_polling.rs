//! The receive of a lite simple consumer whose parent topic is on several brokers.
//!
//! The official clients always name the first broker of the route, but a lite topic can be on any. The proxy pops from each
//! without waiting. While all are empty, it waits with notifications, which take no message that it could not deliver.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::calls::popping::{PopRequest, Popped};
use crate::cluster::brokers::REQUEST_TIMEOUT;
use crate::service::Proxy;
use crate::transport::long_polls::Poll;
use bytes::Bytes;
use protocol::header::Header;
use protocol::header::pop::NotificationRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use runtime::memory::Reservation;
use runtime::sync::Notify;
use runtime::{Backoff, Instant};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a broker holds a notification. In a wildcard group, that of a departed client can take a wakeup, which
/// delays the others by this time.
const WATCH_TIME: Duration = Duration::from_secs(5);
/// The time between rounds of pops, which grows while brokers report messages and deliver none, as under a quota.
const ROUND_MIN: Duration = Duration::from_millis(1);
const ROUND_MAX: Duration = Duration::from_secs(1);

/// Returns the first messages that `pop_at` gets from one of the `masters` within the polling time of `first`.
pub(crate) async fn pop_from_any(
    proxy: &Rc<Proxy>,
    poll: &Poll,
    first: &PopRequest,
    mut masters: Vec<(String, String)>,
    pop_at: impl AsyncFn((String, String)) -> Outcome<(Vec<Popped>, Reservation)>,
) -> Outcome<(Vec<Popped>, Reservation)> {
    let end = Instant::now() + first.limit.saturating_sub(REQUEST_TIMEOUT);
    // A broker with a backlog must not starve the others.
    let start = runtime::rng::random_below(masters.len() as u64);
    masters.rotate_left(usize::try_from(start).expect("it is below a length"));
    let (mut backoff, mut failure) = (Backoff::new(ROUND_MIN, ROUND_MAX), None::<Refusal>);
    loop {
        let mut ended = None;
        for master in std::mem::take(&mut masters) {
            match pop_at(master.clone()).await {
                Ok((popped, reserved)) if !popped.is_empty() => return Ok((popped, reserved)),
                Ok(_empty) => masters.push(master),
                // The next receive tries this broker again.
                Err(refusal) => failure = failure.filter(|known| known.code < refusal.code).or(Some(refusal)),
            }
        }
        for (_name, address) in masters.iter().filter(|_master| Instant::now() < end) {
            ended = Some(watch(proxy, poll, first, address));
        }
        let next_round = end.min(Instant::now() + backoff.next_pause());
        let is_woken = match ended {
            Some(ended) => runtime::timeout(end - Instant::now(), ended.notified()).await.is_ok(),
            None => false,
        };
        if !is_woken {
            // One broker that is down does not fail the consumer, but one that rejects it must not go unnoticed.
            let failure = failure.filter(|refusal| masters.is_empty() || refusal.code < Code::InternalError);
            return failure.map_or_else(|| Ok((Vec::new(), poll.unread.reservation())), Err);
        }
        runtime::sleep(next_round - Instant::now()).await;
    }
}

/// Waits at a broker in the background, unless an earlier receive still does. Returns the signal for the end of any wait.
fn watch(proxy: &Rc<Proxy>, poll: &Poll, pop: &PopRequest, address: &str) -> Rc<Notify> {
    let (is_new, ended) = proxy.lite_watches.begin(&pop.client_id, address);
    if !is_new {
        return ended;
    }
    let header = NotificationRequest {
        consumer_group: pop.group.to_string(),
        topic: pop.topic.to_string(),
        queue_id: -1,
        poll_time: i64::try_from(WATCH_TIME.as_millis()).expect("it is a few seconds"),
        born_time: runtime::wall_clock_ms(),
        order: false,
        attempt_id: None,
        exp_type: None,
        exp: None,
        is_lite_consumer: true,
        client_id: Some(pop.client_id.to_string()),
    };
    let (proxy, poll) = (Rc::clone(proxy), poll.clone());
    let (client_id, address) = (Arc::clone(&pop.client_id), address.to_owned());
    runtime::spawn(async move {
        let (code, limit) = (RequestCode::NOTIFICATION, WATCH_TIME + REQUEST_TIMEOUT);
        let write = |out: &mut HeaderWriter<'_>| header.encode(out);
        if proxy
            .brokers
            .invoke_with(&address, code, write, Bytes::new(), limit)
            .await
            .is_err()
        {
            // A broker that was down or unreachable has lost its clients' subscriptions.
            proxy.clients().mark_for_resync(&client_id);
        }
        proxy.lite_watches.end(&client_id, &address);
        drop(poll);
    });
    ended
}
