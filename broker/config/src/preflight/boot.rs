//! Conditions that are normal early in a boot, and under which a broker would run with the wrong store or address.

use super::about;
use crate::{BrokerConfig, Finding, Severity};
use engine::store_files::{LOCK, SHARD_PREFIX, STORE_JSON};
use runtime::machine;
use runtime::mounts::{self, Unmounted};
use std::net::IpAddr;

pub(super) fn check(config: &BrokerConfig) -> Vec<Finding> {
    let root = ("storePathRootDir", config.store_path_root_dir.join(STORE_JSON));
    let logs = config
        .commitlog_directories()
        .into_iter()
        .map(|path| ("storePathCommitLog", path.join(LOCK)));
    let unmounted = std::iter::once(root).chain(logs).filter_map(|(key, file)| {
        if let Some(part) = [SHARD_PREFIX, "controller"]
            .iter()
            .find_map(|name| mounts::unmounted_beneath(file.parent()?, name))
        {
            let what = format!("is incomplete: {part}");
            return Some(about(config, Severity::Stop, key, what, Unmounted::FIX).temporary());
        }
        let what = format!("is not on its disk: {}", mounts::unmounted_above(&file)?);
        Some(match mounts::check(&file) {
            Ok(()) => about(config, Severity::Warning, key, what, Unmounted::FIX),
            Err(_new) => about(config, Severity::Stop, key, what, Unmounted::FIX).temporary(),
        })
    });
    unmounted.chain(missing_address(config)).collect()
}

/// Once the network is up, the broker would register an address that other hosts cannot reach.
fn missing_address(config: &BrokerConfig) -> Option<Finding> {
    let is_routed = |server: &String| {
        let host = server
            .rsplit_once(':')
            .map_or("", |(host, _port)| host.trim_matches(['[', ']']));
        machine::resolve(host, 0).is_ok_and(|all| all.iter().any(|one| machine::source_towards(one.ip()).is_some()))
    };
    let is_internal = |address: IpAddr| {
        address.is_loopback() || machine::interface_of(address).is_some_and(|name| machine::is_container_bridge(&name))
    };
    let is_fallback = !config.is_set("brokerIP1")
        && config.broker_ip1.parse().is_ok_and(is_internal)
        && config.bind_address != config.broker_ip1;
    let mut servers = config.name_servers();
    servers.extend(config.address_server().map(|server| server.address().to_owned()));
    (is_fallback && !servers.iter().all(is_routed)).then(|| {
        let what = "cannot be advertised to remote name servers: this host has no network address yet";
        about(
            config,
            Severity::Stop,
            "brokerIP1",
            what,
            "wait for the network, or set brokerIP1",
        )
        .temporary()
    })
}
