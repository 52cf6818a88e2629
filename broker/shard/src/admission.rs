//! Authorizes requests with the accounts of the core that runs them.
//!
//! A request is authenticated on the core that has its connection. Its resources are authorized where they are decoded, so the check
//! and the handler cannot read different values. Messages are only accessible with a [`Permit`]: see [`super::checked_engine`].

use crate::context::Context;
use crate::requests::{Parameters, Request};
use auth::{AclTable, Guard, Need, Permit, Principal, Refusal, Resources};
use metadata::error::Error;
use protocol::access::Action;
use std::borrow::Cow;
use std::ops::Deref;

/// Decodes a request and authorizes what its row demands.
///
/// # Errors
/// It is malformed, or its sender lacks a permission.
pub fn decode<P: Parameters>(context: &Context, request: &Request) -> Result<P, Error> {
    let parameters = P::read(request).map_err(|error| malformed(context, request, error))?;
    decide(context, request, |guard, rights| {
        guard.authorize(rights, &request.principal, *request.access, &Decoded(&parameters))
    })?;
    Ok(parameters)
}

/// The error for a request that cannot be decoded. A sender without the permission on what it seems to name is told that instead.
pub fn malformed(context: &Context, request: &Request, error: impl Into<Error>) -> Error {
    let error = error.into();

    let allowed = decide(context, request, |guard, rights| {
        match guard.authorize(rights, &request.principal, *request.access, &request.frame) {
            Err(Refusal::Malformed(_)) => Err(Refusal::Malformed(error.to_string())),
            decided => decided,
        }
    });
    allowed.err().unwrap_or(error)
}

/// Checks permissions that the request's row does not cover.
///
/// # Errors
/// The sender lacks one.
pub fn require(context: &Context, request: &Request, needs: &[Need<'_>]) -> Result<(), Error> {
    decide(context, request, |guard, rights| {
        guard.require(rights, &request.principal, needs)
    })
}

/// Permits the sender to access the messages of a topic.
///
/// # Errors
/// It lacks the permission.
pub fn permit<T: Deref<Target = str>>(
    context: &Context,
    request: &Request,
    action: Action,
    topic: T,
) -> Result<Permit<T>, Error> {
    decide(context, request, |guard, rights| {
        guard.permit(rights, &request.principal, action, topic)
    })
}

/// Permits the sender to consume a topic as a member of a group.
///
/// # Errors
/// It lacks Sub on either.
pub fn permit_consumer<'t>(
    context: &Context,
    request: &Request,
    topic: &'t str,
    group: &str,
) -> Result<Permit<&'t str>, Error> {
    decide(context, request, |guard, rights| {
        let permit = guard.permit(rights, &request.principal, Action::Sub, topic)?;
        guard.require(rights, &request.principal, &[Need::Group(Action::Sub, group)])?;
        Ok(permit)
    })
}

/// Whether a principal has a permission. For choices that are not denials, so nothing is logged.
#[must_use]
pub fn allows(context: &Context, principal: &Principal, need: Need<'_>) -> bool {
    let rights = &context.tables.borrow().rights;
    context.settings().guard.require(rights, principal, &[need]).is_ok()
}

/// Whether the sender may manage super users and read passwords. Without authentication everybody may, as in RocketMQ.
#[must_use]
pub fn is_operator(context: &Context, request: &Request) -> bool {
    let guard = &context.settings().guard;
    guard.is_open() || guard.is_operator(&context.tables.borrow().rights, &request.principal)
}

/// Asks the guard about a request, and logs a denial.
///
/// # Errors
/// The guard denies it.
#[inline]
pub fn decide<T>(
    context: &Context,
    request: &Request,
    decision: impl FnOnce(&Guard, &AclTable) -> Result<T, Refusal>,
) -> Result<T, Error> {
    let decided = decision(&context.settings().guard, &context.tables.borrow().rights);
    decided.map_err(|refusal| denied(context, request, &refusal))
}

#[cold]
fn denied(context: &Context, request: &Request, refusal: &Refusal) -> Error {
    context
        .refusals
        .note(refusal, request.code(), request.principal.address());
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
