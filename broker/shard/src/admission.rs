//! Authorizes requests with the accounts of the core that runs them.
//!
//! A request is authenticated on the core that has its connection. Its resources are authorized where they are decoded,
//! so the check and the handler cannot read different values. Messages are only accessible with a [`Permit`]: see
//! [`super::checked_engine`].

use crate::context::Context;
use crate::requests::{Parameters, Request};
use auth::{AclTable, Guard, Need, Permit, Principal, Refusal, Resources};
use metadata::backlog::RefusalKind;
use metadata::error::Error;
use protocol::access::{Access, Action};
use protocol::model::GROUP_TOPIC_LENGTH_MAX;
use protocol::model::names::RETRY_PREFIX;
use std::borrow::Cow;
use std::ops::Deref;

/// Decodes a request and checks the permission listed for it in the request table.
///
/// # Errors
/// The request is malformed, or its sender lacks a permission.
pub fn decode<P: Parameters>(context: &Context, request: &Request) -> Result<P, Error> {
    let parameters = P::read(request).map_err(|error| malformed(context, request, error))?;
    decide(context, request, |guard, acl| {
        guard.authorize(acl, &request.principal, *request.access, &Decoded(&parameters))
    })?;
    Ok(parameters)
}

/// Returns the error for a request that cannot be decoded. If the sender lacks permission on the resources that the
/// request appears to refer to, returns the authorization error instead.
pub fn malformed(context: &Context, request: &Request, error: impl Into<Error>) -> Error {
    let error = error.into();

    let allowed = decide(context, request, |guard, acl| {
        match guard.authorize(acl, &request.principal, *request.access, &request.frame) {
            Err(Refusal::Malformed(_)) => Err(Refusal::Malformed(error.to_string())),
            decided => decided,
        }
    });
    allowed.err().unwrap_or(error)
}

/// Checks permissions that the request table does not cover.
///
/// # Errors
/// The sender lacks one of them.
pub fn require(context: &Context, request: &Request, needs: &[Need<'_>]) -> Result<(), Error> {
    decide(context, request, |guard, acl| {
        guard.require(acl, &request.principal, needs)
    })
}

/// Authorizes the sender to access a topic's messages, and returns the permit.
///
/// # Errors
/// The sender lacks the permission.
pub fn permit<T: Deref<Target = str>>(
    context: &Context,
    request: &Request,
    action: Action,
    topic: T,
) -> Result<Permit<T>, Error> {
    require_retried_topics(context, request, action, &topic)?;
    decide(context, request, |guard, acl| {
        guard.permit(acl, &request.principal, action, topic)
    })
}

/// Pops deliver the messages of `%RETRY%group_topic` as those of the topic, so they need its permission too. The guard
/// cannot check this, because only the tables show where such a name splits.
#[inline(always)]
fn require_retried_topics(context: &Context, request: &Request, action: Action, name: &str) -> Result<(), Error> {
    let Some(name) = name
        .strip_prefix(RETRY_PREFIX)
        .filter(|_rest| name.len() <= GROUP_TOPIC_LENGTH_MAX)
    else {
        return Ok(());
    };
    let action = if action == Action::Pub { Action::Sub } else { action };
    let tables = context.tables.borrow();
    name.match_indices('_')
        .filter_map(|(at, _separator)| name.get(..at).zip(name.get(at + 1..)))
        .filter(|(group, topic)| tables.topic(topic).is_some() && tables.group(group).is_some())
        .try_for_each(|(_group, topic)| require(context, request, &[Need::Topic(action, topic)]))
}

/// Checks the `RETRY_TOPIC` property of a message for a group's retry topic. The group's consumers see the message as
/// one of that topic.
///
/// # Errors
/// The sender lacks `Sub` on the topic.
pub fn require_retry_origin(context: &Context, request: &Request, group: &str, origin: &str) -> Result<(), Error> {
    // A client with a namespace may omit it from the property.
    let qualified = group
        .split_once('%')
        .map(|(namespace, _group)| format!("{namespace}%{origin}"));
    if qualified.is_some_and(|topic| allows(context, &request.principal, Need::Topic(Action::Sub, &topic))) {
        return Ok(());
    }
    require(context, request, &[Need::Topic(Action::Sub, origin)])
}

/// Authorizes the sender to consume a topic as a member of a group.
///
/// # Errors
/// The sender lacks `Sub` on the topic or on the group.
pub fn permit_consumer<'t>(
    context: &Context,
    request: &Request,
    topic: &'t str,
    group: &str,
) -> Result<Permit<&'t str>, Error> {
    require_retried_topics(context, request, Action::Sub, topic)?;
    decide(context, request, |guard, acl| {
        let permit = guard.permit(acl, &request.principal, Action::Sub, topic)?;
        guard.require(acl, &request.principal, &[Need::Group(Action::Sub, group)])?;
        Ok(permit)
    })
}

/// Whether a principal has a permission. This only queries the permission, so no denial is logged.
#[must_use]
pub fn allows(context: &Context, principal: &Principal, need: Need<'_>) -> bool {
    let acl = &context.tables.borrow().acl;
    context.settings().guard.require(acl, principal, &[need]).is_ok()
}

/// Whether the sender may manage super users and read passwords. Always true without authentication, as in RocketMQ.
#[must_use]
pub fn is_operator(context: &Context, request: &Request) -> bool {
    let guard = &context.settings().guard;
    guard.is_open() || guard.is_operator(&context.tables.borrow().acl, &request.principal)
}

/// Runs an authorization check for a request, and logs a denial.
///
/// # Errors
/// The check denies the request.
#[inline]
pub fn decide<T>(
    context: &Context,
    request: &Request,
    decision: impl FnOnce(&Guard, &AclTable) -> Result<T, Refusal>,
) -> Result<T, Error> {
    let decided = decision(&context.settings().guard, &context.tables.borrow().acl);
    decided.map_err(|refusal| denied(context, request, &refusal))
}

#[cold]
fn denied(context: &Context, request: &Request, refusal: &Refusal) -> Error {
    context
        .refusals
        .note(refusal, request.code(), request.principal.address());
    if let Access::Group(Action::Sub, field) | Access::TopicAndGroup(Action::Sub, _, field) = request.access
        && let Some(group) = request.frame.ext().get(field).map(|group| group.into_cow())
        // Anybody can be denied, and must not fill the table with invented names.
        && context.tables.borrow().group(&group).is_some()
    {
        let remark = format_args!("{refusal} (from {})", request.principal.address());
        context.group_refusals.note(&group, RefusalKind::Denied, &remark);
    }
    Error::Denied {
        code: context.settings().guard.refusal_code(),
        text: refusal.to_string(),
    }
}

struct Decoded<'a, P>(&'a P);

impl<P: Parameters> Resources for Decoded<'_, P> {
    fn field(&self, name: &str) -> Option<Cow<'_, str>> {
        self.0.field(name).map(Cow::Borrowed)
    }

    fn in_body(&self, action: Action) -> Option<Vec<Need<'_>>> {
        self.0.in_body(action)
    }
}
