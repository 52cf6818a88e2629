//! Renews the invisible time of push consumers' messages, and releases the messages of clients that are gone.

use crate::api::wire::Code;
use crate::calls::receipts::{Reason, change};
use crate::clients::in_flight::{InFlightMessage, Key};
use crate::cluster::receipt::Source;
use crate::service::Proxy;
use protocol::message::receipt::ReceiptHandle;
use runtime::sync::join_all;
use runtime::{Instant, TimeSlice};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum concurrent requests to one broker. Concurrent requests share the broker's group commits.
const REQUESTS_AT_ONCE: usize = 128;

/// The invisible time used when popping and renewing messages for a push consumer.
pub(crate) fn invisible_ms(proxy: &Proxy) -> i64 {
    i64::try_from(proxy.options.limits.invisible_default.as_millis()).unwrap_or(i64::MAX)
}

/// Periodically renews the messages that are about to become visible. Never returns.
pub(crate) async fn renew(proxy: Rc<Proxy>) {
    let limits = &proxy.options.limits;
    // Several rounds fall within the margin, so that one failure does not cause a redelivery.
    let interval = RENEW_INTERVAL
        .min(limits.renew_ahead / 4)
        .max(Duration::from_millis(100));
    loop {
        runtime::sleep(interval).await;
        let due = {
            let mut in_flight = proxy.in_flight();
            in_flight.due_for_renewal(Instant::now(), limits.renew_ahead, limits.renew_max)
        };
        let mut by_broker: BTreeMap<String, Vec<Arc<Key>>> = BTreeMap::new();
        let mut slice = TimeSlice::start();
        for key in due {
            slice.step().await;
            let broker_name = key.2.parse().map(|receipt: ReceiptHandle| receipt.broker_name);
            by_broker.entry(broker_name.unwrap_or_default()).or_default().push(key);
        }
        join_all(by_broker.values().map(|keys| renew_at_broker(&proxy, keys))).await;
    }
}

/// Renews messages on one broker. Stops early if the broker does not respond, to avoid delaying the next renewal round
/// for other brokers.
async fn renew_at_broker(proxy: &Rc<Proxy>, keys: &[Arc<Key>]) {
    for keys in keys.chunks(REQUESTS_AT_ONCE) {
        let failures = join_all(keys.iter().map(|key| renew_one(proxy, key))).await;
        if failures.iter().all(|&code| code == Some(Code::ProxyTimeout)) {
            return;
        }
    }
}

/// Renews one message. Returns the error code if the renewal should be retried in the next round, because the broker
/// may recover before the invisible time expires.
async fn renew_one(proxy: &Rc<Proxy>, key: &Key) -> Option<Code> {
    // The client may have finished with the message since the round began.
    let held = proxy.in_flight().get(key)?.clone();
    let until = Instant::now() + proxy.options.limits.invisible_default;
    let handle = match change(
        proxy,
        &held.source,
        &held.handle,
        (invisible_ms(proxy), Reason::Renewal),
    )
    .await
    {
        Ok(handle) => Some(handle),
        Err(refusal) if refusal.code == Code::InvalidReceiptHandle => None,
        Err(refusal) => return Some(refusal.code),
    };
    proxy.in_flight().renewed(key, handle, until);
    None
}

/// Releases the in-flight messages of a removed client.
pub(crate) fn release(proxy: &Rc<Proxy>, client_id: &str) {
    let theirs = proxy.in_flight().release(client_id);
    let theirs = theirs
        .into_iter()
        .map(|held: InFlightMessage| (held.source, held.handle));
    release_all(proxy, theirs.collect(), false);
}

/// Makes messages available for redelivery, given their receipt handles. If they are `undelivered` (no client received
/// them), the attempt is not counted, and they are available at once because no listener can be processing them.
pub(crate) fn release_all(proxy: &Rc<Proxy>, messages: Vec<(Source, String)>, undelivered: bool) {
    if messages.is_empty() {
        return;
    }
    let (proxy, tracked) = (Rc::clone(proxy), proxy.shutdown.track());
    runtime::spawn(async move {
        release_now(&proxy, &messages, undelivered).await;
        drop(tracked);
    });
}

/// Like [`release_all`], but waits for the brokers.
pub(crate) async fn release_now(proxy: &Rc<Proxy>, messages: &[(Source, String)], undelivered: bool) {
    let delay_ms = proxy.options.limits.invisible_when_cleared_ms;
    let time = (if undelivered { 0 } else { delay_ms }, Reason::returned(undelivered));
    for messages in messages.chunks(REQUESTS_AT_ONCE) {
        let changes = messages
            .iter()
            .map(|(source, handle)| change(proxy, source, handle, time));
        for refusal in join_all(changes).await.into_iter().filter_map(Result::err) {
            tracing::debug!(
                cause = refusal.text,
                "failed to release a message; it is redelivered after its invisible time"
            );
        }
    }
}
