//! Access to a user's own topics and groups through requests that otherwise need a wider permission.
//!
//! An [`Alternative`] decodes the same header as the request's handler, so both see the same names.

use crate::core::Core;
use crate::handlers::{group, listing, topic};
use auth::{Need, Refusal};
use protocol::access::{Access, Action, PERMITTED_ONLY};
use protocol::body::group::SubscriptionGroupWrapper;
use protocol::body::topic::TopicConfigAndMappingSerializeWrapper;
use protocol::header::admin::ViewBrokerStatsDataRequest;
use protocol::header::group::GetAllSubscriptionGroupRequest;
use protocol::header::offset::QueryConsumerOffsetRequest;
use protocol::header::pull::{PullHeader, pull_flag};
use protocol::header::topic::{GetAllTopicConfigRequest, GetTopicStatsInfoRequest};
use protocol::model::names::{DLQ_PREFIX, TOOLS_GROUP, is_redelivery_position};
use protocol::quota::{Quota, QuotaKind};
use shard::admission::allows;
use shard::control::Control;
use shard::requests::{Call, Parameters, Request};
use shard::response::{Outcome, Response};
use stats::StatName;
use std::rc::Rc;
use std::sync::Arc;

/// A condition under which a request is served without the permission of its row in the request table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Alternative {
    /// The condition, for the reference page.
    pub(crate) text: &'static str,
    /// Returns `None` if the request is not of that kind. Its refusal names a narrower permission than the row's.
    pub(crate) check: fn(&Core, &Request) -> Option<Result<(), Refusal>>,
}

/// The handler must omit the entries that the sender may not see.
pub(crate) const OWN_ENTRIES: Alternative = Alternative {
    text: "`permittedOnly=true`, which lists only the sender's own",
    check: |_core, request| request.has_flag(PERMITTED_ONLY).then_some(Ok(())),
};

pub(crate) const OWN_RATE: Alternative = Alternative {
    text: "Get on the topic for TOPIC_PUT_NUMS, and on the group for GROUP_GET_NUMS",
    check: |core, request| {
        let header = ViewBrokerStatsDataRequest::read(request).ok()?;
        match (
            StatName::from_name(&header.stats_name)?,
            header.stats_key.split_once('@'),
        ) {
            (StatName::TOPIC_PUT_NUMS, None) => Some(check_topic(core, request, &header.stats_key)),
            (StatName::GROUP_GET_NUMS, Some((_topic, group))) => {
                Some(check(core, request, &[Need::Group(Action::Get, group)]))
            }
            _ => None,
        }
    },
};

pub(crate) const OWN_DEAD_LETTER_COUNT: Alternative = Alternative {
    text: "Get on the group of a dead letter topic",
    check: |core, request| {
        Some(check_topic(
            core,
            request,
            &GetTopicStatsInfoRequest::read(request).ok()?.topic,
        ))
    },
};

pub(crate) const READ_REDELIVERY: Alternative = Alternative {
    text: "for TOOLS_CONSUMER in a dead letter topic, Get on that topic or on its group",
    check: |core, request| {
        let header = QueryConsumerOffsetRequest::read(request).ok()?;
        is_redelivery_position(&header.topic, &header.consumer_group).then(|| check_topic(core, request, &header.topic))
    },
};

pub(crate) const SAVE_REDELIVERY: Alternative = Alternative {
    text: "for TOOLS_CONSUMER in a dead letter topic, Sub on that topic and on its group",
    check: |core, request| {
        // The header of a commit has these fields too.
        let header = QueryConsumerOffsetRequest::read(request).ok()?;
        is_redelivery_position(&header.topic, &header.consumer_group).then(|| {
            let group = &header.topic[DLQ_PREFIX.len()..];
            check(
                core,
                request,
                &[Need::Topic(Action::Sub, &header.topic), Need::Group(Action::Sub, group)],
            )
        })
    },
};

/// Whether a pull only views messages, and needs Get on their topic instead of a permission on a group. That applies
/// unless its sender may use the tools' group, so that no denial advises that shared group.
pub(super) fn is_viewing(core: &Core, request: &Request, header: &PullHeader<'_>) -> bool {
    &*header.consumer_group == TOOLS_GROUP
        && header.sys_flag & !pull_flag::SUSPEND == pull_flag::SUBSCRIPTION
        && header.request_source.is_none()
        && !allows(core, &request.principal, Need::Group(Action::Sub, TOOLS_GROUP))
        // ACL 1.0 has no Get.
        && !core.settings().guard.is_plain
}

/// A denial is not logged.
fn check(core: &Core, request: &Request, needs: &[Need<'_>]) -> Result<(), Refusal> {
    let acl = &core.tables.borrow().acl;
    core.settings().guard.require(acl, &request.principal, needs)
}

fn check_topic(core: &Core, request: &Request, topic: &str) -> Result<(), Refusal> {
    match sees_topic(core, request, topic) {
        true => Ok(()),
        false => check(core, request, &[Need::Topic(Action::Get, topic)]),
    }
}

/// Whether the sender has a permission that names no topic or group. A denial is not logged.
pub(super) fn has(core: &Core, request: &Request, access: Access) -> bool {
    let acl = &core.tables.borrow().acl;
    core.settings()
        .guard
        .authorize(acl, &request.principal, access, &())
        .is_ok()
}

/// Whether the sender may see a topic's name and size. A group's dead letters can come from any topic, so the permission
/// on the group does not extend to their contents.
fn sees_topic(core: &Core, request: &Request, topic: &str) -> bool {
    allows(core, &request.principal, Need::Topic(Action::Get, topic))
        || topic
            .strip_prefix(DLQ_PREFIX)
            .is_some_and(|group| sees_group(core, request, group))
}

pub(super) fn sees_group(core: &Core, request: &Request, group: &str) -> bool {
    allows(core, &request.principal, Need::Group(Action::Get, group))
}

/// Whether the sender can list the names of all groups with some request.
pub(super) fn sees_all_groups(core: &Core, request: &Request) -> bool {
    has(core, request, Access::Groups(Action::List)) || has(core, request, Access::Cluster(Action::Get))
}

pub(super) fn sees_quota(core: &Core, request: &Request, quota: &Quota) -> bool {
    match quota.kind {
        QuotaKind::User => request.principal.user() == Some(quota.name.as_str()),
        QuotaKind::Topic => sees_topic(core, request, &quota.name),
        QuotaKind::Group => sees_group(core, request, &quota.name),
    }
}

/// GET_ALL_TOPIC_CONFIG. A filtered page has no total, version or static mappings, which describe others' topics too.
pub(crate) async fn topics(core: Rc<Core>, control: Rc<Control>, call: Call<GetAllTopicConfigRequest>) -> Outcome {
    if has(&core, &call.request, Access::Topics(Action::List)) {
        return topic::get_all(core, control, call).await;
    }
    let after = listing::after_name(&call.request).unwrap_or_default();
    let mut page = listing::Page::new(super::page_size(&core, call.parameters.max_topic_num));
    let is_hidden = |topic: &str| !sees_topic(&core, &call.request, topic);
    listing::each_topic(&control, &after, |topic| {
        is_hidden(&topic.topic_name) || page.add(topic)
    })
    .await;
    let last = page.continues_after().map(|topic| topic.topic_name.clone());
    let table = page
        .entries
        .into_iter()
        .map(|topic| (topic.topic_name.clone(), Arc::unwrap_or_clone(topic)));
    let body = listing::encode("topics", "use a lower maxTopicNum", move || {
        TopicConfigAndMappingSerializeWrapper {
            topic_config_table: table.collect(),
            ..TopicConfigAndMappingSerializeWrapper::default()
        }
    });
    Ok(page_response(body.await?, last))
}

/// GET_ALL_SUBSCRIPTIONGROUP_CONFIG, filtered like [`topics`].
pub(crate) async fn groups(
    core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetAllSubscriptionGroupRequest>,
) -> Outcome {
    if has(&core, &call.request, Access::Groups(Action::List)) {
        return group::get_all(core, control, call).await;
    }
    let after = listing::after_name(&call.request).unwrap_or_default();
    let mut page = listing::Page::new(super::page_size(&core, call.parameters.max_group_num));
    let is_hidden = |group: &str| !sees_group(&core, &call.request, group);
    listing::each_group(&control, &after, |group| {
        is_hidden(&group.group_name) || page.add(group)
    })
    .await;
    let last = page.continues_after().map(|group| group.group_name.clone());
    let table = page
        .entries
        .into_iter()
        .map(|group| (group.group_name.clone(), Arc::unwrap_or_clone(group)));
    let body = listing::encode("groups", "use a lower maxGroupNum", move || SubscriptionGroupWrapper {
        subscription_group_table: table.collect(),
        ..SubscriptionGroupWrapper::default()
    });
    Ok(page_response(body.await?, last))
}

fn page_response(body: Vec<u8>, last: Option<String>) -> Response {
    Response::body(body).with_fields(move |out| last.iter().for_each(|last| out.put(listing::LAST_NAME, last)))
}
