//! Authenticates a request, authorizes it by its row in the request table, and writes the audit log.

use crate::core::Core;
use crate::serving::request_table::Row;
use auth::{Need, Peer};
use metadata::error::Error;
use protocol::access::{Access, Action};
use remoting::access::AuditedChange;
use shard::admission::decide;
use shard::requests::{Parameters, Request};

/// Sets the request's principal, and immediately checks any permission that does not depend on a request field.
///
/// # Errors
/// The request must not be served.
pub(super) fn admit(core: &Core, row: &Row, request: &mut Request, peer: Peer) -> Result<(), Error> {
    request.principal = decide(core, request, |guard, rights| {
        guard.authenticate(rights, &request.frame, peer, row.access)
    })?;
    if matches!(row.access, Access::Cluster(_) | Access::Topics(_) | Access::Groups(_))
        && !row.admits_otherwise(core, request)?
    {
        decide(core, request, |guard, rights| {
            guard.authorize(rights, &request.principal, row.access, &())
        })?;
    }
    Ok(())
}

/// Begins the audit line of a request that needs the Create, Update or Delete permission, or resets an offset.
pub(super) fn audit(row: &Row, request: &Request, parameters: &dyn Parameters) -> Option<Box<AuditedChange>> {
    let fields: &[&str] = match row.access {
        Access::Topic(_, field) | Access::Group(_, field) | Access::GroupIfNamed(_, field) => &[field],
        Access::TopicAndGroup(_, topic, group) => &[topic, group],
        _ => &[],
    };
    let action = match row.action()? {
        action @ (Action::Create | Action::Update | Action::Delete) => action,
        Action::SubOrUpdate if request.has_flag("reset") => Action::Update,
        _ => return None,
    };
    let in_body = parameters.in_body(action).into_iter().flatten();
    let in_body = in_body.map(|(Need::Topic(_, name) | Need::Group(_, name))| name);
    let mut names = fields.iter().filter_map(|field| parameters.field(field)).chain(in_body);
    Some(Box::new(AuditedChange::new(
        &request.principal,
        &request.frame,
        &mut names,
    )))
}
