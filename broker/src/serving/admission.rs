//! Authentication and authorization of requests, with the accounts of the core that runs them.
//!
//! A request is authenticated on the core that has its connection. Its resources are authorized where they are decoded, so the check
//! and the handler cannot read different values. Messages are only accessible with a [`Permit`]: see [`super::checked_engine`].

use crate::requests::error::Error;
use crate::requests::{Parameters, Request};
use crate::serving::core::Core;
use crate::serving::request_table::{self, Row};
use auth::{Guard, Need, Peer, Permit, Principal, Refusal, Resources, Rights};
use protocol::access::{Access, Action};
use std::borrow::Cow;
use std::ops::Deref;

/// An audit line names no more resources than this.
const AUDITED_MAX: usize = 20;

/// Sets the request's principal. Permissions that depend on no field are checked at once.
///
/// # Errors
/// The request must not be served.
pub fn admit(core: &Core, row: &Row, request: &mut Request, peer: Peer) -> Result<(), Error> {
    request.principal = decide(core, request, |guard, rights| {
        let principal = guard.authenticate(rights, &request.frame, peer, row.access)?;
        if matches!(row.access, Access::Cluster(_) | Access::Topics(_) | Access::Groups(_)) {
            guard.authorize(rights, &principal, row.access, &())?;
        }
        Ok(principal)
    })?;
    Ok(())
}

/// Decodes a request and authorizes what its row demands.
///
/// # Errors
/// It is malformed, or its sender lacks a permission.
pub fn decode<P: Parameters>(core: &Core, request: &Request) -> Result<P, Error> {
    let row = request_table::row_of(request.code()).ok_or(Error::NotSupported(request.code()))?;
    let parameters = P::read(request).map_err(|error| malformed(core, request, error))?;
    if !row.is_authorized_by_record() {
        decide(core, request, |guard, rights| {
            guard.authorize(rights, &request.principal, row.access, &Decoded(&parameters))
        })?;
    }
    Ok(parameters)
}

/// The error for a request that cannot be decoded. A sender without the permission on what it seems to name is told that instead.
pub fn malformed(core: &Core, request: &Request, error: impl Into<Error>) -> Error {
    let error = error.into();
    let access = request_table::row_of(request.code()).map_or(Access::Open, |row| row.access);
    let allowed = decide(core, request, |guard, rights| {
        match guard.authorize(rights, &request.principal, access, &request.frame) {
            Err(Refusal::Unclear(_)) => Err(Refusal::Unclear(error.to_string())),
            decided => decided,
        }
    });
    allowed.err().unwrap_or(error)
}

/// Checks permissions that the request's row does not cover.
///
/// # Errors
/// The sender lacks one.
pub fn require(core: &Core, request: &Request, needs: &[Need<'_>]) -> Result<(), Error> {
    decide(core, request, |guard, rights| {
        guard.require(rights, &request.principal, needs)
    })
}

/// Permits the sender to access the messages of a topic.
///
/// # Errors
/// It lacks the permission.
pub fn permit<T: Deref<Target = str>>(
    core: &Core,
    request: &Request,
    action: Action,
    topic: T,
) -> Result<Permit<T>, Error> {
    decide(core, request, |guard, rights| {
        guard.permit(rights, &request.principal, action, topic)
    })
}

/// Permits the sender to consume a topic as a member of a group.
///
/// # Errors
/// It lacks Sub on either.
pub fn permit_consumer<'t>(
    core: &Core,
    request: &Request,
    topic: &'t str,
    group: &str,
) -> Result<Permit<&'t str>, Error> {
    decide(core, request, |guard, rights| {
        let permit = guard.permit(rights, &request.principal, Action::Sub, topic)?;
        guard.require(rights, &request.principal, &[Need::Group(Action::Sub, group)])?;
        Ok(permit)
    })
}

/// Whether a principal has a permission. For choices that are not denials, so nothing is logged.
#[must_use]
pub fn allows(core: &Core, principal: &Principal, need: Need<'_>) -> bool {
    let rights = &core.tables.borrow().rights;
    core.settings().guard.require(rights, principal, &[need]).is_ok()
}

/// Whether the sender may manage super users and read passwords. Without authentication everybody may, as in RocketMQ.
#[must_use]
pub fn is_operator(core: &Core, request: &Request) -> bool {
    let guard = &core.settings().guard;
    guard.is_open() || guard.is_operator(&core.tables.borrow().rights, &request.principal)
}

/// Asks the guard about a request, and logs a denial.
///
/// # Errors
/// The guard denies it.
#[inline]
pub fn decide<T>(
    core: &Core,
    request: &Request,
    decision: impl FnOnce(&Guard, &Rights) -> Result<T, Refusal>,
) -> Result<T, Error> {
    let decided = decision(&core.settings().guard, &core.tables.borrow().rights);
    decided.map_err(|refusal| denied(core, request, &refusal))
}

#[cold]
fn denied(core: &Core, request: &Request, refusal: &Refusal) -> Error {
    core.refusals.note(refusal, request.code(), request.principal.address());
    Error::Denied {
        code: core.settings().guard.refusal_code(),
        text: refusal.to_string(),
    }
}

/// Logs who sent a request that changes what others rely on.
pub fn audit(request: &Request, parameters: &impl Parameters) {
    let Some(row) = request_table::row_of(request.code()) else {
        return;
    };
    let fields: &[&str] = match row.access {
        Access::Topic(_, field) | Access::Group(_, field) | Access::GroupIfNamed(_, field) => &[field],
        Access::TopicAndGroup(_, topic, group) => &[topic, group],
        _ => &["subject", "username"],
    };
    let Some(action @ (Action::Create | Action::Update | Action::Delete)) = row.action() else {
        return;
    };
    let in_body = parameters.in_body(action).into_iter().flatten();
    let in_body = in_body.map(|(Need::Topic(_, name) | Need::Group(_, name))| name);
    let names = fields.iter().filter_map(|field| parameters.field(field)).chain(in_body);
    let printable = |name: &str| name.chars().filter(|c| !c.is_control()).take(256).collect::<String>();
    let on = names.take(AUDITED_MAX).map(printable).collect::<Vec<_>>().join(",");
    let (user, peer) = (request.principal.name(), request.principal.address());
    tracing::info!(target: "audit", user, %peer, request = %row.code, on, "allowed");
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
