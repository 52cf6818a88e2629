//! Decides the invisible time of a `ChangeInvisibleDuration`, with which a push consumer reports a failure.
//!
//! A simple consumer chooses its own time, within the proxy's limit. A push consumer takes it from the group's policy,
//! and repeats a refused request for ever, until its cache is full. Its time is therefore never refused.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{ChangeInvisibleDurationRequest, Code};
use crate::calls::settings::is_push;
use crate::clients::caller::Caller;
use crate::clients::registry::Client;
use crate::cluster::receipt::{Source, parsed};
use crate::cluster::scope::Scope;
use crate::service::Proxy;
use protocol::body::group::{GroupRetryPolicy, SubscriptionGroupConfig};
use protocol::broadcast_member::owner_of;
use std::sync::Arc;

/// Returns the time until the message with this receipt handle is delivered again.
pub(crate) async fn invisible_ms(
    proxy: &Proxy,
    caller: &Caller,
    request: &ChangeInvisibleDurationRequest,
    (source, handle): (&Source, &str),
) -> Outcome<i64> {
    let requested_ms = request.invisible_duration.map_or(0, |duration| duration.millis());
    let within_limit = checked_time(requested_ms, &(0..=proxy.options.limits.invisible_max_ms));
    let retries = proxy.in_flight().retries(source, handle);
    if retries.is_none() {
        let settings = proxy.clients().get(&caller.client_id).and_then(Client::settings);
        match settings.as_deref().map(is_push) {
            Some(true) => {}
            // After a restart of the proxy, only the time shows that it may be a push consumer's.
            None if within_limit.is_err() => {
                let config = config_of(proxy, source, handle).await;
                let is_delay = config.is_ok_and(|config| config.group_retry_policy.delays_ms().contains(&requested_ms));
                return if is_delay { Ok(requested_ms) } else { within_limit };
            }
            Some(false) | None => return within_limit,
        }
    }
    let own_ms = requested_ms.clamp(0, GroupRetryPolicy::DELAY_MAX_MS);
    if request.suspend == Some(true) {
        return Ok(own_ms);
    }
    let config = config_of(proxy, source, handle).await?;
    let policy = &config.group_retry_policy;
    Ok(match retries {
        _ if caller.backoff_format.is_exact() && !config.enforces_retries() => own_ms,
        Some(retries) => policy.delay_ms(retries),
        // Only the proxy that renews a message knows its attempt.
        None => own_ms.max(policy.delays_ms().into_iter().min().unwrap_or(0)),
    })
}

/// Validates that an invisible time is within `range`.
pub(crate) fn checked_time(ms: i64, range: &std::ops::RangeInclusive<i64>) -> Outcome<i64> {
    if range.contains(&ms) {
        return Ok(ms);
    }
    let text = if ms < *range.start() {
        format!("the invisibleTime is too small. min is {}", range.start())
    } else {
        format!("the invisibleTime is too large. max is {}", range.end())
    };
    Err(Refusal::new(Code::IllegalInvisibleTime, text))
}

async fn config_of(proxy: &Proxy, source: &Source, handle: &str) -> Outcome<Arc<SubscriptionGroupConfig>> {
    let (brokers, receipt) = (&proxy.brokers, parsed(handle)?);
    let address = brokers.master(&Scope::All, &source.topic, &receipt.broker_name).await?;
    let configs = &proxy.shared.group_configs;
    match configs.at(brokers, &address, owner_of(&source.group)).await {
        // The broker then rejects the receipt handle, which is the only error that the client does not retry.
        Err(refusal) if refusal.code == Code::ConsumerGroupNotFound => Ok(Arc::default()),
        outcome => outcome,
    }
}
