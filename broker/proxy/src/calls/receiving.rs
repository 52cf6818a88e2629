//! `ReceiveMessage`: pops from a topic, or from the client's lite topics, at the broker that the client specifies.
//!
//! The group's configuration on that broker decides order and retries. The client's settings may be outdated, or
//! missing after a proxy restart. A push consumer's receive waits for a new master if its broker fails.

use crate::api::backoff::attempts_max;
use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::subscription::subscription_of;
use crate::api::wire::{
    self, Code, ReceiveMessageRequest, ReceiveMessageResponse, Received, Settings, Status, Timestamp,
};
use crate::calls::popping::{PopHeader, PopRequest, PopResult, Popped, decompress, pop};
use crate::calls::retry_delays::checked_time;
use crate::calls::settings::{is_lite, is_push};
use crate::calls::{broadcasting, lite, lite_polling, renewal};
use crate::clients::caller::Caller;
use crate::clients::in_flight::InFlightMessage;
use crate::clients::registry::Client;
use crate::cluster::brokers::{REQUEST_TIMEOUT, group_of, topic_of};
use crate::cluster::members::member_of;
use crate::cluster::offer::Offer;
use crate::cluster::receipt::Source;
use crate::cluster::scope::Scope;
use crate::config::limits::Limits;
use crate::service::Proxy;
use crate::transport::http2::Arrival;
use crate::transport::long_polls::Poll;
use crate::transport::unread::Unread;
use protocol::attributes::LITE_BIND_TOPIC;
use protocol::body::heartbeat::ConsumeType;
use protocol::broadcast_member::{has_members, owner_of};
use protocol::header::lite::PopLiteMessageRequest;
use protocol::header::pop::PopMessageRequest;
use runtime::Instant;
use runtime::memory::Reservation;
use runtime::sync::oneshot;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const BATCH_MAX: i32 = 32;
/// The size of the properties that a broker adds when it delivers a batch again.
const REDELIVERY_BYTES: usize = 4 << 10;
/// Request timeout assumed for a client whose settings are unknown. Matches the default of the official clients.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
/// A wait for a master ends this long before the client's deadline, which leaves time for a pop and its response.
const FAILOVER_RESERVE: Duration = Duration::from_millis(500);

/// Popped messages, which count as an unread response.
type Batch = (Vec<Popped>, Reservation);

/// Handles `ReceiveMessage`.
pub(crate) async fn receive(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: &ReceiveMessageRequest,
    poll: &Poll,
) -> Outcome<(Vec<ReceiveMessageResponse>, Reservation)> {
    let is_renewed = request.auto_renew && proxy.options.limits.auto_renew;
    let ((mut popped, reserved), was_known) = pop_across_failovers(proxy, caller, request, poll, is_renewed).await?;
    // While the clients are locked, no other thread can remove this one and miss its new messages.
    let clients = proxy.clients();
    if was_known && clients.get(&caller.client_id).is_none() {
        // The client terminated while the pop was held.
        release(proxy, std::mem::take(&mut popped));
    }
    // Renewal ends when the client's entry expires, so it must not begin without one.
    if is_renewed && was_known {
        let (mut in_flight, now) = (proxy.in_flight(), Instant::now());
        for one in &popped {
            let held = InFlightMessage {
                client_id: Arc::clone(&caller.client_id),
                source: one.source.clone(),
                handle: one.receipt_handle.clone(),
                retries: one.retries,
                connection: caller.may_share_id().then(|| caller.connection.clone()),
            };
            in_flight.add(
                held,
                poll.arrival.get_or_init(Arrival::default).clone(),
                now,
                now + proxy.options.limits.invisible_default,
            );
        }
    }
    drop(clients);
    Ok((responses_of(popped), reserved))
}

/// Pops messages. Also returns whether the client had an entry when the pop began.
///
/// A push consumer pauses for 1 s after an error, and changes its attempt ID. Repeating its pop here avoids the pause,
/// and lets the new master return a FIFO batch whose response was lost with the old one.
async fn pop_across_failovers(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: &ReceiveMessageRequest,
    poll: &Poll,
    is_renewed: bool,
) -> Outcome<(Batch, bool)> {
    let (brokers, queue) = (&proxy.brokers, request.message_queue.as_ref());
    let topic = topic_of(queue.and_then(|queue| queue.topic.as_ref()))?;
    let group = group_of(request.group.as_ref())?;
    let named = queue.and_then(|queue| queue.broker.as_ref());
    let named = named.map_or("", |broker| broker.name.as_str());
    let settings = proxy.clients().touch(&caller.client_id).and_then(Client::settings);
    let (limits, requested) = (&proxy.options.limits, request.long_polling_timeout);
    let polling = polling_of(limits, caller.remaining(), requested, settings.as_deref());
    let waiting_end = Instant::now() + polling.clone().unwrap_or_default() + REQUEST_TIMEOUT;
    let receive = Receive {
        caller,
        request,
        topic,
        group,
        settings,
        is_renewed,
        polling_end: polling.map(|polling| Instant::now() + polling),
    };
    loop {
        let broker = broker_of(proxy, &caller.scope, topic, named, request.auto_renew).await;
        let tried = broker.as_ref().ok().map(|(_name, address)| address.clone());
        let attempt = async {
            let pop_request = prepare(proxy, &receive, broker?).await?;
            let was_known = proxy.clients().get(&caller.client_id).is_some();
            let batch = match pop_request.header {
                PopHeader::Lite(_) if !request.auto_renew => {
                    Box::pin(pop_lite(proxy, &receive, poll, pop_request)).await
                }
                _ => pop_or_release(proxy, poll, pop_request).await,
            };
            Ok::<_, Refusal>((batch?, was_known))
        };
        let refusal = match attempt.await {
            Err(refusal) if refusal.code >= Code::InternalError && request.auto_renew => refusal,
            outcome => return outcome,
        };
        let has_lost_master = match brokers.master(&caller.scope, topic, named).await {
            Ok(master) => brokers.is_suspect(&master) || tried != Some(master),
            // Without a route, nothing shows when a master is available.
            Err(error) => error.code >= Code::InternalError && brokers.cluster().route(topic).await.is_ok(),
        };
        let limit = (waiting_end - Instant::now()).min(caller.remaining().saturating_sub(FAILOVER_RESERVE));
        let master = brokers.cluster().await_master(topic, named);
        if !has_lost_master || limit.is_zero() || runtime::timeout(limit, master).await.is_err() {
            return Err(refusal);
        }
    }
}

/// Pops for a lite simple consumer, from any broker of its parent topic.
async fn pop_lite(proxy: &Rc<Proxy>, receive: &Receive<'_>, poll: &Poll, first: PopRequest) -> Outcome<Batch> {
    let masters = readable_masters(proxy, &receive.caller.scope, receive.topic).await?;
    if masters.iter().all(|(_name, address)| *address == first.address) {
        return pop_or_release(proxy, poll, first).await;
    }
    let pop_at = async |master| {
        let mut request = prepare(proxy, receive, master).await?;
        request.stop_polling();
        pop_or_release(proxy, poll, request).await
    };
    lite_polling::pop_from_any(proxy, poll, &first, masters, pop_at).await
}

/// Pops in a separate task. If the client cancels its call while the broker holds the pop, that task releases the
/// messages, so that they do not wait out their invisible time.
async fn pop_or_release(proxy: &Rc<Proxy>, poll: &Poll, mut request: PopRequest) -> Outcome<Batch> {
    let (sender, receiver) = oneshot::channel();
    let (proxy, in_flight) = (Rc::clone(proxy), proxy.shared.pops.add());
    let poll = poll.clone();
    runtime::spawn(async move {
        let batch = pop_in_order(&proxy, &mut request, &poll.unread, || sender.is_closed()).await;
        if let Err(Ok((undelivered, _reserved))) = sender.send(batch) {
            let count = undelivered.len() as u64;
            release(&proxy, undelivered);
            proxy.shared.undelivered.fetch_add(count, Ordering::Release);
        }
        drop((in_flight, poll));
    });
    receiver.await.map_err(|_ended| Refusal::stopping())?
}

/// The parts of a call that stay the same for each of its pops.
struct Receive<'a> {
    caller: &'a Caller,
    request: &'a ReceiveMessageRequest,
    topic: &'a str,
    group: &'a str,
    settings: Option<Arc<Settings>>,
    is_renewed: bool,
    /// An invalid polling time is reported after a missing topic or broker, as in RocketMQ's proxy.
    polling_end: Outcome<Instant>,
}

/// Validates the request, records the client's subscription and builds the pop request.
async fn prepare(
    proxy: &Rc<Proxy>,
    receive: &Receive<'_>,
    (broker_name, address): (String, String),
) -> Outcome<PopRequest> {
    let Receive {
        caller,
        request,
        topic,
        group,
        is_renewed,
        ..
    } = *receive;
    let (limits, settings) = (&proxy.options.limits, &receive.settings);
    let polling_end = receive.polling_end.clone()?;
    let invisible_time = if is_renewed {
        renewal::invisible_ms(proxy)
    } else {
        let requested = request.invisible_duration.map_or(0, |duration| duration.millis());
        checked_time(requested, &(limits.invisible_min_ms..=limits.invisible_max_ms))?
    };
    let batch_size = batch_of(request.batch_size)?;
    if is_renewed
        && !proxy
            .in_flight()
            .has_room(&caller.client_id, batch_size.unsigned_abs() as usize)
    {
        let text = "the proxy has no memory to renew more messages of this client; fix: acknowledge messages, or give it more memory";
        return Err(Refusal::new(Code::TooManyRequests, text));
    }
    let subscription = subscription_of(topic, request.filter_expression.as_ref())?;
    let config = proxy.shared.group_configs.at(&proxy.brokers, &address, group).await?;
    let consume_type = if request.auto_renew {
        ConsumeType::Passively
    } else {
        ConsumeType::Actively
    };
    proxy.clients().on_consume(caller, group, consume_type, &subscription);
    let is_bound = || {
        config
            .attributes
            .get(LITE_BIND_TOPIC)
            .is_some_and(|parent| parent == topic)
    };
    let is_lite = settings.as_deref().map_or_else(is_bound, is_lite);
    if is_lite {
        lite::renew(proxy, &caller.client_id, Some(&address)).await?;
    }
    if is_renewed && config.consume_message_orderly {
        proxy.clients().note_fifo(&caller.client_id);
    }
    let member = has_members(&config).then(|| member_of(group, &caller.client_id));
    let member_since = match &member {
        Some(member) => Some(broadcasting::start_for_pop(proxy, caller, member, topic, &address).await?),
        None => None,
    };
    let group = member.as_deref().unwrap_or(group);
    let is_one_by_one = config.consume_message_orderly && may_reorder_a_batch(proxy, receive);
    let max_msg_nums = if is_one_by_one { 1 } else { batch_size };
    let polling = (polling_end - Instant::now()).min(caller.remaining().saturating_sub(limits.polling_reserve));
    let (poll_time, born_time) = (
        i64::try_from(polling.as_millis()).unwrap_or(i64::MAX),
        runtime::wall_clock_ms(),
    );
    let header = if is_lite {
        PopHeader::Lite(PopLiteMessageRequest {
            client_id: caller.client_id.to_string(),
            consumer_group: group.to_owned(),
            topic: topic.to_owned(),
            max_msg_num: max_msg_nums,
            invisible_time,
            poll_time,
            born_time,
            attempt_id: request.attempt_id.clone(),
        })
    } else {
        PopHeader::Topic(PopMessageRequest {
            consumer_group: group.to_owned(),
            topic: topic.to_owned(),
            // Like RocketMQ's proxy, pop from all of the broker's queues whichever one the client specifies: some
            // clients cycle through queues that other consumers have already drained.
            queue_id: -1,
            max_msg_nums,
            invisible_time,
            poll_time,
            born_time,
            init_mode: 1,
            expression_type: Some(subscription.expression_type.clone()),
            expression: Some(subscription.sub_string.clone()),
            order: config.consume_message_orderly,
            attempt_id: request.attempt_id.clone(),
        })
    };
    Ok(PopRequest {
        broker_name,
        address,
        group: group.into(),
        topic: topic.into(),
        subscription,
        attempts_max: attempts_max(&config),
        header,
        limit: polling + REQUEST_TIMEOUT,
        user: proxy.quota_user(caller).map(Arc::from),
        client_id: Arc::clone(&caller.client_id),
        digest_format: caller.digest_format,
        decoders: caller.decoders,
        member_since,
    })
}

/// Whether the client may process a FIFO batch concurrently. A push consumer chooses between concurrent and ordered
/// processing once, when it starts, and never reports its choice. Only the operator can know that all push consumers
/// started after their groups became FIFO.
fn may_reorder_a_batch(proxy: &Proxy, receive: &Receive<'_>) -> bool {
    let is_push = receive.request.auto_renew || receive.settings.as_deref().is_some_and(is_push);
    let clients = proxy.clients();
    let is_told_only_fifo = clients
        .get(&receive.caller.client_id)
        .is_some_and(Client::is_told_only_fifo);
    is_push && !(proxy.options.limits.fifo_batches && is_told_only_fifo)
}

/// Pops messages. If the group became FIFO while the broker was holding an unordered pop request, releases the popped
/// messages and returns none.
async fn pop_in_order(
    proxy: &Rc<Proxy>,
    request: &mut PopRequest,
    unread: &Unread,
    is_cancelled: impl Fn() -> bool,
) -> Outcome<Batch> {
    let (popped, reserved) = pop_within_memory(proxy, request, unread, is_cancelled).await?;
    if popped.is_empty() || !matches!(&request.header, PopHeader::Topic(header) if !header.order) {
        return Ok((popped, reserved));
    }
    let config = proxy
        .shared
        .group_configs
        .at(&proxy.brokers, &request.address, owner_of(&request.group))
        .await;
    if config.as_ref().is_ok_and(|config| !config.consume_message_orderly) {
        return Ok((popped, reserved));
    }
    release(proxy, popped);
    config.map(|_fifo| (Vec::new(), reserved))
}

/// Pops messages that fit into the memory for responses. A held pop has no reservation, because it may wait long. If
/// its messages do not fit, they stay at the broker, or return to it, until this connection has its turn.
async fn pop_within_memory(
    proxy: &Rc<Proxy>,
    request: &mut PopRequest,
    unread: &Unread,
    is_cancelled: impl Fn() -> bool,
) -> Outcome<Batch> {
    let polling_end = Instant::now() + request.limit.saturating_sub(REQUEST_TIMEOUT);
    let mut reserved = unread.reservation();
    loop {
        let popped = pop(proxy, request, Offer::of(&reserved, REDELIVERY_BYTES)).await;
        if let (Err(_gone), PopHeader::Lite(header)) = (&popped, &request.header) {
            // A broker that was down or unreachable has lost its clients' subscriptions.
            proxy.clients().mark_for_resync(&header.client_id);
        }
        reserved = match popped? {
            PopResult::Needs(size) => Box::pin(unread.grow(reserved, size + REDELIVERY_BYTES, polling_end)).await?,
            PopResult::Messages(mut popped, mut size) => {
                if popped.is_empty() || reserved.try_grow_to(size) {
                    if !popped.iter().any(|one| request.decoders.cannot_read(&one.message)) {
                        return Ok((popped, reserved));
                    }
                    let (ready, needed) = Box::pin(decompress(request, &mut popped, &mut reserved, size)).await;
                    if ready > 0 {
                        release(proxy, popped.split_off(ready));
                        return Ok((popped, reserved));
                    }
                    // The broker would fill the larger reservation with more compressed messages.
                    request.take_one();
                    size = needed;
                }
                runtime::mark!("receive returns its messages");
                drop(reserved);
                let tracked = proxy.shutdown.track();
                Box::pin(renewal::release_now(proxy, &handles_of(popped), true)).await;
                drop(tracked);
                Box::pin(unread.reserve(size + REDELIVERY_BYTES, polling_end)).await?
            }
        };
        if is_cancelled() {
            return Ok((Vec::new(), reserved));
        }
        request.stop_polling();
    }
}

fn handles_of(popped: Vec<Popped>) -> Vec<(Source, String)> {
    popped.into_iter().map(|one| (one.source, one.receipt_handle)).collect()
}

fn release(proxy: &Rc<Proxy>, undelivered: Vec<Popped>) {
    renewal::release_all(proxy, handles_of(undelivered), true);
}

fn responses_of(popped: Vec<Popped>) -> Vec<ReceiveMessageResponse> {
    let status = if popped.is_empty() {
        Status::from(Refusal::new(Code::MessageNotFound, "no new message"))
    } else {
        ok().unwrap_or_default()
    };
    let messages = popped.into_iter().map(|one| Received::Message(one.message));
    let delivered = Received::DeliveryTimestamp(Timestamp::of_millis(runtime::wall_clock_ms()));
    std::iter::once(Received::Status(status))
        .chain(messages)
        .chain([delivered])
        .map(|content| ReceiveMessageResponse { content: Some(content) })
        .collect()
}

/// Returns the long-polling time for a call, given the time `remaining` until its deadline.
fn polling_of(
    limits: &Limits,
    remaining: Duration,
    requested: Option<wire::Duration>,
    settings: Option<&Settings>,
) -> Outcome<Duration> {
    if remaining < limits.polling_min {
        let text = "The deadline time remaining is not enough for polling, please check network condition";
        return Err(Refusal::new(Code::IllegalPollingTime, text));
    }
    let duration = |span: wire::Duration| Duration::from_millis(u64::try_from(span.millis()).unwrap_or(0));
    // Older clients name no polling time. Their deadline is that time plus their request timeout.
    let timeout = settings.and_then(|settings| settings.request_timeout);
    let implied = remaining.saturating_sub(timeout.map_or(CLIENT_TIMEOUT, duration) / 2);
    let polling = requested.map_or(implied, duration);
    Ok(polling.max(limits.polling_min).min(limits.polling_max))
}

/// Validates the requested batch size and caps it at [`BATCH_MAX`].
pub(crate) fn batch_of(size: i32) -> Outcome<i32> {
    if size > 0 {
        return Ok(size.min(BATCH_MAX));
    }
    let text = format!("invalid batch size {size}; fix: use 1 to {BATCH_MAX}");
    Err(Refusal::new(Code::BadRequest, text))
}

/// Returns the name and master address of the broker to pop from: the `named` broker, or else a random broker with
/// readable queues. A push consumer polls each broker separately. Other consumers poll the brokers in turn, so their
/// requests are redirected when a broker is down, which keeps messages flowing.
async fn broker_of(proxy: &Proxy, scope: &Scope, topic: &str, named: &str, is_push: bool) -> Outcome<(String, String)> {
    let brokers = &proxy.brokers;
    let mut fallback = Err(Refusal::new(Code::Forbidden, "no readable queue"));
    if !named.is_empty() {
        let master = brokers.master(scope, topic, named).await;
        let is_down = master.as_ref().map_or_else(
            |refusal| refusal.code >= Code::InternalError,
            |address| brokers.is_suspect(address),
        );
        fallback = master.map(|address| (named.to_owned(), address));
        if is_push || !is_down {
            return fallback;
        }
    }
    let masters = readable_masters(proxy, scope, topic).await?;
    let count = u64::try_from(masters.len()).unwrap_or(0);
    let chosen = usize::try_from(runtime::rng::random_below(count.max(1))).unwrap_or(0);
    masters.into_iter().nth(chosen).map_or(fallback, Ok)
}

/// The names and addresses of the masters with readable queues. Those that seem to be down are omitted, unless all do.
async fn readable_masters(proxy: &Proxy, scope: &Scope, topic: &str) -> Outcome<Vec<(String, String)>> {
    let brokers = &proxy.brokers;
    let route = scope.restrict(brokers.cluster().route(topic).await?)?;
    let readable = route.masters().filter(|(member, _address)| member.is_readable());
    let mut masters: Vec<_> = readable
        .map(|(member, address)| (member.name().to_owned(), address.to_owned()))
        .collect();
    if masters.iter().any(|(_name, address)| !brokers.is_suspect(address)) {
        masters.retain(|(_name, address)| !brokers.is_suspect(address));
    }
    Ok(masters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receive_without_a_polling_time_leaves_half_the_request_timeout() {
        let (limits, seconds) = (Limits::default(), Duration::from_secs);
        let settings = Settings {
            request_timeout: Some(wire::Duration::of_millis(10_000)),
            ..Settings::default()
        };
        let polling = |remaining, requested, settings| polling_of(&limits, seconds(remaining), requested, settings);
        assert_eq!(polling(16, None, Some(&settings)), Ok(seconds(11)));
        assert_eq!(polling(16, None, None), Ok(Duration::from_millis(14_500)));
        assert_eq!(polling(60, None, Some(&settings)), Ok(seconds(20)));
        let requested = Some(wire::Duration::of_millis(6000));
        assert_eq!(polling(16, requested, Some(&settings)), Ok(seconds(6)));
        assert_eq!(polling(4, requested, None).unwrap_err().code, Code::IllegalPollingTime);
    }
}
