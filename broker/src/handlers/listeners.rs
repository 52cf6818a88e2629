//! The parts of [listeners](shard::listeners) that concern connected clients, and their state for doctor.

use crate::core::Core;
use metadata::clients::{Channel, Client};
use remoting::address::split_listeners;
use shard::context::PerCore;
use shard::control::Control;
use shard::listeners::Advertised;
use shard::requests::Origin;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;

/// The address that replaces the store host in a request to a client, if any.
pub(super) async fn advertised_to(core: &Core, channel: Channel) -> Option<Advertised> {
    if !core.listeners.are_in_use() {
        return None;
    }
    let found = core.call(channel.core, move |core| {
        let connection = core.connections.get(channel.connection);
        ready(connection.and_then(|connection| core.listeners.advertised(connection.local().port())))
    });
    found.await.flatten()
}

/// Adds why clients of another network may get the stored address.
pub(super) async fn put_runtime_info(
    core: &Rc<Core>,
    control: &Control,
    origin: &Origin,
    table: &mut BTreeMap<String, String>,
) {
    let settings = core.settings();
    if settings.config.advertised_listeners.is_empty() {
        return;
    }
    let ports = settings.config.listener_ports();
    let used = core.call_all(|core| ready(core.listeners.used_ports())).await;
    let used: BTreeSet<u16> = used.into_iter().flatten().collect();
    if let Some(name) = origin.listener_port.and_then(|port| ports.get(&port)) {
        table.insert("requestListener".to_owned(), name.clone());
    }
    for (name, _address) in split_listeners(&settings.config.advertised_listeners) {
        let port = ports
            .iter()
            .find(|(_port, known)| *known == name)
            .map(|(port, _name)| *port);
        let problem = match port.and_then(|port| core.listeners.advertised(port)) {
            Some(advertised) if !advertised.is_resolved() => Some("unresolved"),
            Some(advertised) if advertised.fitting(settings.store_host).is_none() => Some("otherIpVersion"),
            _ => None,
        };
        table.extend(problem.map(|problem| (format!("listenerProblem.{name}"), problem.to_owned())));
        // A port without connections may also have no external clients. Those of a NAT have an ID with another address.
        let may_bypass = |client: &Client| match port {
            None => true,
            // A client on a host with only loopback has no address in its ID.
            Some(_unused) if client.client_id.starts_with('@') => false,
            Some(_unused) => !client
                .client_id
                .contains(&client.address.ip().to_canonical().to_string()),
        };
        if port.is_none_or(|port| !used.contains(&port)) {
            let groups = control.consumer_groups.borrow();
            let mut clients = groups.names().flat_map(|group| groups.clients(group));
            let found = clients.find(|client| client.language.uses_store_host() && may_bypass(client));
            table.extend(found.map(|client| (format!("listenerBypass.{name}"), client.client_id.to_string())));
        }
    }
}
