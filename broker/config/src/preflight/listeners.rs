//! Checks of the addresses that a broker advertises to other networks.

use crate::preflight::about;
use crate::{BrokerConfig, Finding, Severity, plain_acl, split_address};
use remoting::address::split_listeners;
use runtime::socket::lookup_host;

const KEY: &str = "advertisedListeners";

pub(super) async fn check(config: &BrokerConfig) -> Vec<Finding> {
    let mut found = Vec::new();
    if config.advertised_listeners.is_empty() {
        return found;
    }
    let hosts = split_listeners(&config.advertised_listeners).filter_map(|(_name, address)| split_address(address));
    for (host, port) in hosts {
        if let Err(error) = lookup_host(host, port).await {
            let what = format_args!("contains {host}, which cannot be resolved on this host: {error}");
            let fix = "correct the name, unless only the clients' network knows it";
            found.push(about(config, Severity::Warning, KEY, what, fix));
        }
    }
    for rule in address_rules(config).await {
        let what = format_args!("is set together with {rule}, but a NAT can give an outsider a trusted address");
        let fix = "make sure that the rule covers no gateway or node that forwards clients";
        found.push(about(config, Severity::Warning, KEY, what, fix));
    }
    found
}

/// The settings that trust a client for its address. Another check reports unreadable ACL files.
async fn address_rules(config: &BrokerConfig) -> Vec<&'static str> {
    let acl = match config.acl_enable {
        true => plain_acl::read(config).await.unwrap_or_default(),
        false => auth::plain::PlainAcl::default(),
    };
    let trusts_accounts = acl.accounts.iter().any(|account| !account.trusted_addresses.is_empty());
    let rules = [
        ("trustedLoadBalancers", !config.trusted_load_balancers.is_empty()),
        ("globalWhiteRemoteAddresses", !acl.trusted.is_empty()),
        ("an account's whiteRemoteAddress", trusts_accounts),
    ];
    rules
        .into_iter()
        .filter(|(_rule, is_set)| *is_set)
        .map(|(rule, _is_set)| rule)
        .collect()
}
