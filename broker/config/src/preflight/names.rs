//! Host names in the configuration. An orchestrator may publish a name after the process has started, so a name that
//! does not resolve never stops a start.

use crate::preflight::about;
use crate::{BrokerConfig, Finding, Severity, split_address};
use remoting::address::split_addresses;
use runtime::machine;
use runtime::socket::lookup_host;
use std::net::{IpAddr, SocketAddr};

/// Resolves a host name in brokerIP1, because message IDs and stored records need an IP address. The name is still
/// advertised to clients, where it may resolve differently.
pub fn resolve_name(config: &mut BrokerConfig) -> Option<Finding> {
    let host = &config.broker_ip1;
    if host.parse::<IpAddr>().is_ok() {
        return None;
    }
    // The preflight check reports a failure.
    let address = choose(&machine::resolve(host, 0).ok()?, machine::is_own_address)?;
    config.named_ip = Some(address);
    Some(Finding::new(
        Severity::Notice,
        format_args!("brokerIP1={host} is advertised to clients as a host name; message IDs contain {address}"),
    ))
}

/// Returns the new address of the name in brokerIP1, if it no longer has the one in use. The address family stays,
/// because it determines the size of stored records and of message IDs.
pub async fn changed_address(config: &BrokerConfig) -> Option<IpAddr> {
    let current = config.named_ip?;
    let mut addresses = lookup_host(&config.broker_ip1, 0).await.ok()?;
    addresses.retain(|address| address.is_ipv4() == current.is_ipv4());
    let is_current = addresses.iter().any(|address| address.ip() == current);
    choose(&addresses, machine::is_own_address).filter(|_address| !is_current)
}

/// Prefers IPv4, and then a local address, because a name can still list the previous address of this host.
fn choose(addresses: &[SocketAddr], is_own: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let addresses = addresses.iter().map(SocketAddr::ip);
    addresses.min_by_key(|address| (!address.is_ipv4(), !is_own(*address)))
}

/// Returns a warning for each name in brokerIP1, brokerIP2 and controllerAddr that does not resolve now.
pub async fn unresolved_names(config: &BrokerConfig) -> Vec<Finding> {
    let mut found = Vec::from_iter(unresolved(config, "brokerIP1", &config.broker_ip1).await);
    found.extend(other_names(config).await);
    found
}

/// Like [`unresolved_names`], but without brokerIP1, which has its own preflight rules.
pub(super) async fn other_names(config: &BrokerConfig) -> Vec<Finding> {
    let mut found = Vec::new();
    if config.broker_ip2 != config.broker_ip1 {
        found.extend(unresolved(config, "brokerIP2", &config.broker_ip2).await);
    }
    if config.enable_controller_mode {
        let addresses = split_addresses(config.controllers());
        let hosts = addresses.iter().filter_map(|address| split_address(address));
        let lookups = hosts.map(|(host, _port)| unresolved(config, "controllerAddr", host));
        found.extend(runtime::sync::join_all(lookups).await.into_iter().flatten());
    }
    found
}

async fn unresolved(config: &BrokerConfig, key: &str, host: &str) -> Option<Finding> {
    if host.parse::<IpAddr>().is_ok() {
        return None;
    }
    let error = lookup_host(host, 0).await.err()?;
    let what = format_args!("contains {host}, which cannot be resolved: {error}");
    let fix = "correct the name, or add it to DNS; the broker keeps trying";
    Some(about(config, Severity::Warning, key, what, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ids_get_the_local_address_of_a_name_with_several() {
        let addresses = ["[fd00::2]:0", "10.0.0.1:0", "10.0.0.2:0"].map(|text| text.parse().unwrap());
        let chosen = |own: &str| choose(&addresses, |address| address.to_string() == own).unwrap();
        assert_eq!(chosen("10.0.0.2").to_string(), "10.0.0.2");
        assert_eq!(chosen("fd00::2").to_string(), "10.0.0.1");
        assert_eq!(choose(&[], |_address| true), None);
    }
}
