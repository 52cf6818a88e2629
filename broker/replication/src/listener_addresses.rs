//! Finds the addresses for a broker's [listeners](shard::listeners) in the background: those of the other replicas at the
//! name servers, and those of host names in DNS. After a failure, the previous result stays.

use crate::name_server_requests::{member_group, members_in};
use crate::replica::Replica;
use config::settings::Settings;
use config::split_address;
use protocol::body::from_slice;
use protocol::header::name_server::MEMBER_ADDRESSES;
use remoting::{NoRequests, RpcClient};
use runtime::socket::lookup_host;
use runtime::sync::{join_all, race};
use shard::context::{Context, PerCore};
use shard::listeners::{Addresses, Discovered};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the addresses of all cores current. Never returns.
pub async fn follow(replica: Rc<Replica>) {
    let context = replica.context();
    let rpc = RpcClient::new(context.connections.clone(), Rc::new(NoRequests));
    let mut known = Discovered::default();
    loop {
        let (settings, reconfigured) = (context.settings(), context.listeners.reconfigured.notified());
        let has_listeners = !settings.config.listeners.is_empty();
        if !has_listeners && settings.config.advertised.is_none() {
            reconfigured.await;
            continue;
        }
        // The broker's own names must not wait for a name server.
        resolve_hosts(context, &settings, known.clone(), &mut known).await;
        if has_listeners {
            let found = with_replicas(&settings, &rpc, known.clone()).await;
            if found != known {
                resolve_hosts(context, &settings, found, &mut known).await;
            }
        }
        race(reconfigured, runtime::sleep(INTERVAL)).await;
    }
}

async fn with_replicas(settings: &Settings, rpc: &RpcClient, mut known: Discovered) -> Discovered {
    let name_servers = settings.config.name_servers();
    let requests = name_servers.iter();
    let responses = join_all(requests.map(|address| member_group(settings, rpc, address, TIMEOUT))).await;
    let mut replicas: BTreeMap<String, Addresses> = BTreeMap::new();
    for response in responses.into_iter().flatten() {
        let field = response.ext().get(MEMBER_ADDRESSES);
        let listed = field.and_then(|text| from_slice::<BTreeMap<String, Addresses>>(text.to_cow().as_bytes()).ok());
        // The name servers of two sites can have different listeners.
        for (replica, addresses) in listed.into_iter().flatten() {
            replicas.entry(replica).or_default().extend(addresses);
        }
        known.master = members_in(&response).remove(&0).or(known.master);
    }
    if !replicas.is_empty() {
        known.replicas = replicas;
    }
    known
}

/// Resolves the host names of `next`, and makes it the `published` state of all cores.
async fn resolve_hosts(context: &Context, settings: &Settings, mut next: Discovered, published: &mut Discovered) {
    let hosts = next.addresses(settings).filter_map(split_address);
    let names: BTreeSet<String> = hosts
        .filter(|(host, _port)| host.parse::<IpAddr>().is_err())
        .map(|(host, _port)| host.to_owned())
        .collect();
    let found = join_all(names.iter().map(|name| lookup_host(name, 0))).await;
    next.hosts.retain(|name, _addresses| names.contains(name));
    for (name, found) in names.into_iter().zip(found) {
        let addresses: BTreeSet<IpAddr> = found.iter().flatten().map(SocketAddr::ip).collect();
        if !addresses.is_empty() {
            next.hosts.insert(name, addresses.into_iter().collect());
        }
    }
    if next != *published {
        published.clone_from(&next);
        let publish = move |context: Rc<Context>| {
            context.listeners.set_discovered(&context.settings(), next.clone());
            std::future::ready(())
        };
        context.call_all(publish).await;
    }
}
