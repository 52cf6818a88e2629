//! Authenticates a request, authorizes it by its row in the request table, and writes the audit log.

use crate::core::Core;
use crate::serving::request_table::Row;
use auth::{Need, Peer};
use metadata::error::Error;
use protocol::access::{Access, Action};
use shard::admission::decide;
use shard::requests::{Parameters, Request};

/// The maximum number of resources in one audit line.
const AUDITED_MAX: usize = 20;

/// Sets the request's principal, and immediately checks any permission that does not depend on a request field.
///
/// # Errors
/// The request must not be served.
pub(super) fn admit(core: &Core, row: &Row, request: &mut Request, peer: Peer) -> Result<(), Error> {
    request.principal = decide(core, request, |guard, rights| {
        let principal = guard.authenticate(rights, &request.frame, peer, row.access)?;
        if matches!(row.access, Access::Cluster(_) | Access::Topics(_) | Access::Groups(_)) {
            guard.authorize(rights, &principal, row.access, &())?;
        }
        Ok(principal)
    })?;
    Ok(())
}

/// Writes an audit line for a request that needs the Create, Update or Delete permission.
pub(super) fn audit(row: &Row, request: &Request, parameters: &impl Parameters) {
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
    let mut names = fields.iter().filter_map(|field| parameters.field(field)).chain(in_body);
    log_allowed(row, request, &mut names);
}

/// This is not generic, so that it is compiled once for all requests.
fn log_allowed(row: &Row, request: &Request, names: &mut dyn Iterator<Item = &str>) {
    let printable = |name: &str| name.chars().filter(|c| !c.is_control()).take(256).collect::<String>();
    let on = names.take(AUDITED_MAX).map(printable).collect::<Vec<_>>().join(",");
    let (user, peer) = (request.principal.name(), request.principal.address());
    tracing::info!(target: "audit", user, %peer, request = %row.code, on, "allowed");
}
