//! The settings that the proxy returns to a client: its limits, and the delivery order and retries of its group.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::subscription::subscription_of;
use crate::api::wire::{ClientType, Code, Duration as Span, PubSub, Settings, Subscription};
use crate::clients::caller::Caller;
use crate::cluster::brokers::{group_of, topic_of};
use crate::config::limits::Limits;
use crate::service::Proxy;
use protocol::attributes::LITE_CLIENT_QUOTA;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::heartbeat::{ConsumeType, ConsumerData, MessageModel};
use protocol::broadcast_member::has_members;
use std::time::Duration;

const PUSH: i32 = ClientType::PushConsumer as i32;
const LITE_PUSH: i32 = ClientType::LitePushConsumer as i32;
const LITE_SIMPLE: i32 = ClientType::LiteSimpleConsumer as i32;
const LITE_QUOTA_DEFAULT: i32 = 2000;

/// Validates the settings that a client requests, and returns the effective ones. Also returns whether its group broadcasts.
pub(crate) async fn effective(proxy: &Proxy, caller: &Caller, mut settings: Settings) -> Outcome<(Settings, bool)> {
    let mut broadcasts = false;
    let limits = &proxy.options.limits;
    settings.metric = Some(limits.metric());
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            for topic in &publishing.topics {
                topic_of(Some(topic))?;
            }
            publishing.max_body_size = i32::try_from(proxy.options.max_message_size).unwrap_or(i32::MAX);
            publishing.validate_message_type = limits.checks_message_type;
            settings.backoff_policy = Some(limits.send_backoff());
        }
        Some(PubSub::Subscription(subscription)) => {
            let group = group_of(subscription.group.as_ref())?;
            let topic = subscription.subscriptions.first();
            let topic = topic.and_then(|entry| topic_of(entry.topic.as_ref()).ok());
            let config = proxy
                .shared
                .group_configs
                .find(&proxy.brokers, &caller.scope, topic, group)
                .await?;
            // A client may start before its group is created. It receives nothing until then.
            let config = config.unwrap_or_default();
            settings.backoff_policy = Some(caller.backoff_format.policy(&config));
            apply_group_config(subscription, &config, limits);
            broadcasts = has_members(&config);
        }
        None => {
            let text = "there is no publishing or subscription data in settings";
            return Err(Refusal::new(Code::BadRequest, text));
        }
    }
    Ok((settings, broadcasts))
}

/// Builds the consumer description for admin tools from a client's settings. Returns `None` for a producer.
pub(crate) fn consumer_of(settings: &Settings) -> Outcome<Option<ConsumerData>> {
    let Some(PubSub::Subscription(subscription)) = &settings.pub_sub else {
        return Ok(None);
    };
    let subscriptions = subscription.subscriptions.iter().filter_map(|entry| {
        // A receive from an invalid topic is rejected later, and must not keep the client from its other topics.
        let topic = topic_of(entry.topic.as_ref()).ok()?;
        Some(subscription_of(topic, entry.expression.as_ref()))
    });
    Ok(Some(ConsumerData {
        group_name: group_of(subscription.group.as_ref())?.to_owned(),
        consume_type: match is_push(settings) {
            true => ConsumeType::Passively,
            false => ConsumeType::Actively,
        },
        message_model: if is_lite(settings) {
            MessageModel::LiteSelective
        } else {
            MessageModel::Clustering
        },
        subscription_data_set: subscriptions.collect::<Outcome<_>>()?,
        ..ConsumerData::default()
    }))
}

fn apply_group_config(subscription: &mut Subscription, config: &SubscriptionGroupConfig, limits: &Limits) {
    subscription.fifo = Some(config.consume_message_orderly);
    subscription.receive_batch_size = Some(limits.receive_batch);
    subscription.long_polling_timeout = Some(span(limits.polling_max));
    let quota = config
        .attributes
        .get(LITE_CLIENT_QUOTA)
        .and_then(|quota| quota.parse::<i64>().ok());
    let quota = quota.map_or(LITE_QUOTA_DEFAULT, |quota| i32::try_from(quota).unwrap_or(i32::MAX));
    subscription.lite_subscription_quota = Some(quota);
    subscription.max_lite_topic_size = i32::try_from(limits.lite_topic_size_max).ok();
}

/// Whether the settings belong to a push consumer.
pub(crate) fn is_push(settings: &Settings) -> bool {
    matches!(settings.client_type, Some(PUSH | LITE_PUSH))
}

/// Whether the settings belong to a lite topic consumer.
pub(crate) fn is_lite(settings: &Settings) -> bool {
    matches!(settings.client_type, Some(LITE_PUSH | LITE_SIMPLE))
}

fn span(duration: Duration) -> Span {
    Span::of_millis(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}
