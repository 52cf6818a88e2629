//! Checks the addresses that brokers advertise to clients in other networks.

use super::collect::{BrokerState, Snapshot};
use super::{Finding, error, info, warning};
use remoting::address::split_listeners;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The fields about listeners in a name server's list of expected brokers.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Listeners {
    /// The listener through which doctor has connected, if it is in another network than the cluster.
    pub(super) listener: Option<String>,
    /// The address of each registered broker, by listener, broker name and internal address.
    pub(super) advertised: BTreeMap<String, BTreeMap<String, BTreeMap<String, Option<String>>>>,
}

impl Listeners {
    /// Adds the response of another name server.
    pub(super) fn merge(&mut self, other: Listeners) {
        self.listener = self.listener.take().or(other.listener);
        for (listener, groups) in other.advertised {
            let known = self.advertised.entry(listener).or_default();
            for (name, brokers) in groups {
                known.entry(name).or_default().extend(brokers);
            }
        }
    }

    /// Each listener, with the description of a broker and its address there.
    fn entries(&self) -> impl Iterator<Item = (&str, String, Option<&str>)> {
        self.advertised.iter().flat_map(|(listener, groups)| {
            groups.iter().flat_map(move |(name, brokers)| {
                brokers.iter().map(move |(internal, address)| {
                    (
                        listener.as_str(),
                        format!("{name} broker {internal}"),
                        address.as_deref(),
                    )
                })
            })
        })
    }

    /// The addresses that doctor can try. Inside the cluster, a loopback address is that of another host.
    pub(super) fn to_probe(&self) -> BTreeSet<String> {
        let is_loopback = |address: &str| {
            address.starts_with("localhost:") || address.parse().is_ok_and(|own: SocketAddr| own.ip().is_loopback())
        };
        let tried = self
            .entries()
            .filter_map(|(listener, _about, address)| match &self.listener {
                Some(own) => address.filter(|_address| own == listener),
                None => address.filter(|address| !is_loopback(address)),
            });
        tried.map(str::to_owned).collect()
    }
}

fn advertised_by(state: &BrokerState) -> impl Iterator<Item = (&str, &str)> {
    split_listeners(state.config.get("advertisedListeners").map_or("", String::as_str))
}

/// Why the messages that a broker returns to the clients of a listener have its internal address.
fn message_address(
    snapshot: &Snapshot,
    about: &str,
    state: &BrokerState,
    (name, address): (&str, &str),
) -> Option<Finding> {
    let reported = |key: &str| state.statistics.get(&format!("{key}.{name}")).map(String::as_str);
    let mut ports = split_listeners(state.config.get("listeners").map_or("", String::as_str));
    let port = ports.find(|(known, _port)| *known == name).map(|(_name, port)| port);
    let probed = snapshot.probed.get(address).and_then(Option::as_ref);
    let probed = probed.filter(|state| advertised_by(state).any(|found| found == (name, address)));
    let reached = probed.map(|state| state.statistics.get("requestListener").map(String::as_str));
    let is_misdirected = reached.is_some_and(|listener| listener != Some(name));
    let cause = |what: String| format!("{what}; external C++ and Go consumers can lose the messages that they fail");
    let finding = match (port, reported("listenerProblem"), reported("listenerBypass")) {
        (None, _, Some(client)) => {
            let what = format!("it has no port for the listener {name}, and the consumer {client} is connected");
            let fix = format!("add {name}:PORT to its listeners, restart it, and forward {address} to that port");
            warning("external_port_missing", about, cause(what), fix)
        }
        (Some(port), _, Some(client)) => {
            let what =
                format!("no client has used its port {port}, but the consumer {client} is connected through a NAT");
            warning(
                "external_port_bypassed",
                about,
                cause(what),
                format!("forward {address} to port {port}"),
            )
        }
        (Some(port), _, None) if is_misdirected => {
            let what = format!("its address {address} does not lead to its port {port}");
            info(
                "external_port_bypassed",
                about,
                cause(what),
                format!("forward {address} to port {port}"),
            )
        }
        (Some(_port), Some("unresolved"), None) => {
            let what =
                format!("it cannot resolve the address for the listener {name}, so messages keep the internal one");
            let fix = "use an IP address in advertisedListeners, or a name that the brokers can resolve";
            warning("external_address_unresolved", about, cause(what), fix)
        }
        (Some(_port), Some(_other_version), None) => {
            let what = format!(
                "the address for the listener {name} has another IP version, so messages keep the internal one"
            );
            let fix = "use the same IP version in advertisedListeners and brokerIP1";
            warning("external_address_unfit", about, cause(what), fix)
        }
        _ => return None,
    };
    Some(
        finding
            .with("listener", name)
            .with("address", address)
            .with("port", port.unwrap_or_default()),
    )
}

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let (mut findings, mut owners) = (Vec::new(), BTreeMap::new());
    for (listener, about, address) in snapshot.listeners.entries() {
        let Some(address) = address else {
            let cause = format!("it has no address for the listener {listener}, whose clients get its internal one");
            let fix = format!("add {listener}:HOST:PORT to its advertisedListeners");
            findings.push(warning("external_address_missing", about, cause, fix).with("listener", listener));
            continue;
        };
        let other = match (
            owners.insert((listener, address), about.clone()),
            snapshot.probed.get(address),
        ) {
            (Some(other), _) => other,
            (None, Some(Some(state))) if advertised_by(state).all(|found| found != (listener, address)) => {
                "another broker".to_owned()
            }
            // From outside, this is an unreachable broker. Many gateways do not forward connections from inside.
            (None, Some(None)) if snapshot.listeners.listener.is_none() => {
                let cause = format!("no broker responds at its address {address} from this machine");
                let fix = format!("run doctor in the network of the listener {listener}, with that port in -n");
                let finding = info("external_address_unverified", about, cause, fix);
                findings.push(finding.with("address", address).with("listener", listener));
                continue;
            }
            (None, _) => continue,
        };
        let cause = format!("its address {address} for the listener {listener} also or only leads to {other}");
        let fix = "correct its advertisedListeners, or the port forwarding";
        let finding = error("external_address_wrong", about, cause, fix).with("other", other);
        findings.push(finding.with("address", address).with("listener", listener));
    }
    for broker in &snapshot.brokers {
        let Ok(state) = &broker.response else { continue };
        let about = format!("{} broker {}", broker.name, broker.address);
        findings.extend(advertised_by(state).filter_map(|listener| message_address(snapshot, &about, state, listener)));
    }
    let states = snapshot.brokers.iter().flat_map(|broker| &broker.response);
    let names: BTreeSet<&str> = states.flat_map(advertised_by).map(|(name, _address)| name).collect();
    for name in names
        .into_iter()
        .filter(|name| !snapshot.listeners.advertised.contains_key(*name))
    {
        let cause = "brokers advertise it, but none of these name servers has it";
        let fix = format!("add {name}:PORT to the name servers' listeners, or correct advertisedListeners");
        findings.push(info("listener_unused", format!("listener {name}"), cause, fix).with("listener", name));
    }
    if let Some(listener) = &snapshot.listeners.listener {
        let cause = "controllers have only internal addresses, so they and the SyncStateSets were not checked";
        let fix = "also run doctor inside the cluster's network";
        findings.push(info("checked_from_outside", format!("listener {listener}"), cause, fix));
    }
    findings
}
