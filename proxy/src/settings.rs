//! Client sessions: settings negotiation on the telemetry stream, heartbeats and termination.

use crate::brokers::{group_of, topic_of};
use crate::grpc::{Messages, Reply, framed};
use crate::refusal::{Outcome, Refusal, ok};
use crate::service::{Caller, Proxy};
use crate::wire::{
    ClientType, Code, Command, CustomizedBackoff, Duration as Span, ExponentialBackoff, HeartbeatRequest,
    HeartbeatResponse, Metric, NotifyClientTerminationRequest, NotifyClientTerminationResponse, PubSub, RetryPolicy,
    Settings, Strategy, Subscription, TelemetryCommand,
};
use crate::{lite, receipts};
use bytes::Bytes;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::lite_topic;
use runtime::sync::mpsc;
use std::rc::Rc;
use std::time::Duration;

/// Producer retry policy: the number of attempts, and the initial and maximum backoff in milliseconds.
const SEND_ATTEMPTS: i32 = 3;
const SEND_BACKOFF_MS: (i64, i64) = (10, 1000);
const LITE_PUSH: i32 = ClientType::LitePushConsumer as i32;
const LITE_SIMPLE: i32 = ClientType::LiteSimpleConsumer as i32;
/// Group attribute for the maximum number of lite topics per client.
const LITE_QUOTA: &str = "lite.sub.client.quota";
const LITE_QUOTA_DEFAULT: i32 = 2000;
/// Batch size that a push consumer requests.
const RECEIVE_BATCH: i32 = 32;
/// Maximum long-polling time.
pub(crate) const POLLING_MAX: Duration = Duration::from_secs(20);
/// Default delays between redeliveries of an unacknowledged message, in seconds.
const REDELIVERY_S: [i64; 18] = [
    1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200,
];
/// Maximum commands queued for a client that is not reading. Further ones are dropped; brokers repeat their checks.
const UNREAD_MAX: usize = 64;
/// Minimum interval between two commands from one client.
const COMMAND_PAUSE: Duration = Duration::from_millis(50);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Handles `Telemetry`: the client sends its settings and receives the effective ones. The proxy later sends its
/// commands on the same stream.
pub(crate) fn telemetry(proxy: Rc<Proxy>, caller: Caller, mut commands: Messages) -> Reply {
    let (stream, messages) = mpsc::channel(UNREAD_MAX);
    runtime::spawn(async move {
        loop {
            match commands.next::<TelemetryCommand>().await {
                Ok(Some(TelemetryCommand {
                    command: Some(Command::Settings(settings)),
                    ..
                })) => {
                    if let Err(refusal) = negotiate(&proxy, &caller, settings, &stream).await {
                        let command = TelemetryCommand {
                            status: Some(refusal.into()),
                            command: None,
                        };
                        let _dropped = stream.try_send(framed(&command));
                    }
                }
                // Ignore responses to commands that this proxy never sends.
                Ok(Some(_other)) => {}
                Ok(None) | Err(_) => break,
            }
            // Clients normally send a command every few minutes. The pause keeps a flooding client from starving
            // others.
            runtime::sleep(COMMAND_PAUSE).await;
        }
        let gone = proxy.clients.borrow_mut().stream_ended(&caller.client_id, &stream);
        if let Some(gone) = gone {
            receipts::release(&proxy, &caller.client_id);
            lite::leave(&proxy, &caller.client_id, gone);
        }
    });
    Reply::streaming(messages)
}

async fn negotiate(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    mut settings: Settings,
    stream: &mpsc::Sender<Bytes>,
) -> Outcome<()> {
    proxy.admit(caller, &settings).await?;
    settings.metric = Some(Metric::default());
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            for topic in &publishing.topics {
                topic_of(Some(topic))?;
            }
            publishing.max_body_size = i32::try_from(proxy.options.max_message_size).unwrap_or(i32::MAX);
            publishing.validate_message_type = true;
            settings.backoff_policy = Some(send_backoff());
        }
        Some(PubSub::Subscription(subscription)) => {
            let group = group_of(subscription.group.as_ref())?.to_owned();
            let topic = subscription.subscriptions.first().and_then(|entry| entry.topic.clone());
            // Use the default group configuration if there is no subscription yet (simple consumer) or no topic yet.
            let config = match &topic {
                Some(topic) => proxy.brokers.group(&group, &topic.name).await.ok(),
                None => None,
            };
            let config = config.as_deref().cloned().unwrap_or_default();
            settings.backoff_policy = Some(consume_backoff(&config));
            let is_lite = matches!(settings.client_type, Some(LITE_PUSH | LITE_SIMPLE));
            apply_group_config(subscription, &config, is_lite);
        }
        None => {
            let text = "the settings contain neither publishing nor subscription";
            return Err(Refusal::new(Code::BadRequest, text));
        }
    }
    let before = proxy
        .clients
        .borrow_mut()
        .set(&caller.client_id, settings.clone(), stream);
    if before.is_none_or(|before| before.pub_sub != settings.pub_sub) {
        proxy.producers_changed.notify_one();
    }
    let command = TelemetryCommand {
        status: ok(),
        command: Some(Command::Settings(settings)),
    };
    // A disconnected client is cleaned up when its stream ends.
    let _dropped = stream.try_send(framed(&command));
    Ok(())
}

fn apply_group_config(subscription: &mut Subscription, config: &SubscriptionGroupConfig, is_lite: bool) {
    subscription.fifo = Some(config.consume_message_orderly);
    subscription.receive_batch_size = Some(RECEIVE_BATCH);
    subscription.long_polling_timeout = Some(span(POLLING_MAX));
    if is_lite {
        let quota = config
            .attributes
            .get(LITE_QUOTA)
            .and_then(|quota| quota.parse::<i64>().ok());
        let quota = quota.map_or(LITE_QUOTA_DEFAULT, |quota| i32::try_from(quota).unwrap_or(i32::MAX));
        subscription.lite_subscription_quota = Some(quota);
        subscription.max_lite_topic_size = i32::try_from(lite_topic::LENGTH_MAX).ok();
    }
}

/// Whether the settings belong to a lite topic consumer.
pub(crate) fn is_lite(settings: Option<&Settings>) -> bool {
    matches!(
        settings.and_then(|settings| settings.client_type),
        Some(LITE_PUSH | LITE_SIMPLE)
    )
}

fn span(duration: Duration) -> Span {
    Span::of_millis(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

fn send_backoff() -> RetryPolicy {
    let (initial, max) = SEND_BACKOFF_MS;
    RetryPolicy {
        max_attempts: SEND_ATTEMPTS,
        strategy: Some(Strategy::Exponential(ExponentialBackoff {
            initial: Some(Span::of_millis(initial)),
            max: Some(Span::of_millis(max)),
            multiplier: 2.0,
        })),
    }
}

fn consume_backoff(config: &SubscriptionGroupConfig) -> RetryPolicy {
    let policy = &config.group_retry_policy;
    let strategy = match (&policy.exponential_retry_policy, &policy.customized_retry_policy) {
        (Some(exponential), _) if policy.kind == "EXPONENTIAL" => {
            // Read as a float by clients; RocketMQ's default is 2.
            let multiplier = u16::try_from(exponential.multiplier).map_or(2.0, f32::from);
            Strategy::Exponential(ExponentialBackoff {
                initial: Some(Span::of_millis(exponential.initial)),
                max: Some(Span::of_millis(exponential.max)),
                multiplier,
            })
        }
        (_, Some(customized)) if !customized.next.is_empty() => Strategy::Customized(CustomizedBackoff {
            next: customized.next.iter().copied().map(Span::of_millis).collect(),
        }),
        _ => Strategy::Customized(CustomizedBackoff {
            next: REDELIVERY_S.map(|seconds| Span::of_millis(seconds * 1000)).to_vec(),
        }),
    };
    RetryPolicy {
        max_attempts: config.retry_max_times.saturating_add(1),
        strategy: Some(strategy),
    }
}

/// Returns the maximum delivery attempts per message for this consumer.
pub(crate) fn attempts_max(settings: Option<&Settings>) -> i32 {
    let policy = settings.and_then(|settings| settings.backoff_policy.as_ref());
    policy.map_or(SubscriptionGroupConfig::default().retry_max_times + 1, |policy| {
        policy.max_attempts
    })
}

/// Handles `Heartbeat`.
pub(crate) async fn heartbeat(
    proxy: Rc<Proxy>,
    caller: Caller,
    _request: HeartbeatRequest,
) -> Outcome<HeartbeatResponse> {
    let settings = proxy.clients.borrow_mut().touch(&caller.client_id);
    let admitted = proxy.admit(&caller, &settings.ok_or_else(unknown_client)?).await;
    // A registered producer receives half messages in transaction checks, which must stop if it loses permission.
    if admitted
        .as_ref()
        .is_err_and(|refusal| refusal.code == Code::Unauthorized)
    {
        proxy.clients.borrow_mut().forget_published_topics(&caller.client_id);
    }
    Ok(HeartbeatResponse { status: ok() })
}

/// Handles `NotifyClientTermination`: removes the client and releases its in-flight messages immediately.
pub(crate) async fn terminate(
    proxy: Rc<Proxy>,
    caller: Caller,
    _request: NotifyClientTerminationRequest,
) -> Outcome<NotifyClientTerminationResponse> {
    let known = proxy.clients.borrow_mut().remove(&caller.client_id);
    receipts::release(&proxy, &caller.client_id);
    match known {
        Some(gone) => {
            lite::leave(&proxy, &caller.client_id, gone);
            Ok(NotifyClientTerminationResponse { status: ok() })
        }
        None => Err(unknown_client()),
    }
}

fn unknown_client() -> Refusal {
    Refusal::new(
        Code::UnrecognizedClientType,
        "cannot find client settings for this client",
    )
}

/// Periodically removes inactive clients. Never returns.
pub(crate) async fn remove_inactive_clients(proxy: Rc<Proxy>) {
    loop {
        runtime::sleep(EXPIRY_INTERVAL).await;
        let gone = proxy.clients.borrow_mut().remove_inactive();
        for (client_id, gone) in gone {
            receipts::release(&proxy, &client_id);
            lite::leave(&proxy, &client_id, gone);
        }
    }
}
