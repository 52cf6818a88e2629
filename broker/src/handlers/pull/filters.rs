//! Selects a pull's filter: the expression in the request, or the subscription that its group registered by heartbeat.

use crate::core::Core;
use crate::handlers::counterpart;
use crate::handlers::pull::{Forbidden, Refused};
use delivery::filters::allowed;
use filter::Filter;
use metadata::copies::{SubscriptionGroup, Subscriptions};
use metadata::error::Error;
use protocol::body::subscription::is_tag_type;
use protocol::header::pull::{PullHeader, pull_flag};
use protocol::model::names::RETRY_PREFIX;
use std::sync::Arc;

/// Also returns whether the client is known to have that filter. If not, it may discard messages of the response.
pub(super) fn of_pull(
    core: &Core,
    header: &PullHeader<'_>,
    group: &SubscriptionGroup,
) -> Result<(Arc<Filter>, bool), Refused> {
    let config = &core.settings().config;
    let expression_type = header.expression_type.as_deref().unwrap_or_default();
    if header.sys_flag & pull_flag::SUBSCRIPTION != 0 {
        let expression = header
            .subscription
            .as_ref()
            .map(|text| text.to_cow())
            .unwrap_or_default();
        let filter = Filter::parse(expression_type, &expression).map(Arc::new);
        let filter = allowed(config, filter)?;
        core.note_subscription(&header.consumer_group, &header.topic, expression_type, &expression);
        return Ok((filter, true));
    }
    // No client filters its retry topic.
    let (tables, is_retry) = (core.tables.borrow(), header.topic.starts_with(RETRY_PREFIX));
    let Some(registered) = tables.subscriptions(&header.consumer_group) else {
        // A consumer can reach a new master before its heartbeat does. It filters by tag itself, so its pull is served
        // unless the heartbeat could restrict it in another way.
        let may_be_restricted = !is_tag_type(expression_type)
            || !group.consume_broadcast_enable
            || tables.forbidden(&header.consumer_group, &header.topic)
            || (config.filter_support_retry && is_retry);
        if !may_be_restricted && counterpart::awaits_heartbeats(core) {
            return Ok((Arc::new(Filter::All), is_retry));
        }
        return Err(Error::GroupInfoNotExist(header.consumer_group.to_string()).into());
    };
    if !group.consume_broadcast_enable && registered.broadcasting {
        let remark = format!(
            "the consumer group[{}] can not consume by broadcast way",
            header.consumer_group
        );
        return Err(Refused::Forbidden(Forbidden::Broadcast, remark));
    }
    if tables.forbidden(&header.consumer_group, &header.topic) {
        let remark = format!(
            "the consumer group[{}] is forbidden for topic[{}]",
            header.consumer_group, header.topic
        );
        return Err(Refused::Forbidden(Forbidden::Subscription, remark));
    }
    let Some(subscription) = registered.topics.get(&*header.topic) else {
        return Err(Error::SubscriptionNotExist(header.consumer_group.to_string()).into());
    };
    if subscription.version < header.sub_version {
        // The heartbeat with the new subscription is in flight, or follows 30 s later if the client was busy sending
        // another one. Until then the client gets all messages and filters by tag itself, as it always does. Clients do
        // not re-evaluate SQL filters, so those pulls are rejected.
        if is_tag_type(expression_type) {
            return Ok((Arc::new(Filter::All), is_retry));
        }
        return Err(Error::SubscriptionNotLatest(header.consumer_group.to_string()).into());
    }
    let filter = allowed(config, subscription.filter.clone())?;
    if config.filter_support_retry && is_retry {
        return Ok((of_retries(registered).unwrap_or(filter), true));
    }
    Ok((filter, is_retry || subscription.agreement.includes(header.sub_version)))
}

/// Builds the filter for a retry topic, which matches each message against the group's filter for the message's
/// original topic. Returns `None` if none of the group's filters uses message properties.
fn of_retries(registered: &Subscriptions) -> Option<Arc<Filter>> {
    let topics: Vec<_> = registered
        .topics
        .iter()
        .filter_map(|(topic, subscription)| Some((Arc::clone(topic), subscription.filter.clone().ok()?)))
        .filter(|(_topic, filter)| filter.reads_properties())
        .collect();
    (!topics.is_empty()).then(|| Arc::new(Filter::Retried(topics)))
}
