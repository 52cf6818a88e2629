//! Conditions that are normal early in a boot, and under which a broker would run with the wrong store or address.

use super::about;
use crate::{BrokerConfig, BrokerRole, Finding, Severity};
use engine::store_files::{CONSUME_QUEUES, KEY_INDEX, LOCK, SHARD_PREFIX, STORE_JSON};
use runtime::mounts::{self, Unmounted};
use runtime::{file, machine};
use std::net::IpAddr;
use std::path::Path;

pub(super) async fn check(config: &BrokerConfig) -> Vec<Finding> {
    let description = config.store_path_root_dir.join(STORE_JSON);
    let mut in_use = Vec::from_iter(config.broker_config_path.as_deref());
    let mut found = Vec::from_iter(check_mount(config, "storePathRootDir", &description, &in_use).await);
    in_use.push(&description);
    for directory in config.commitlog_directories() {
        found.extend(check_mount(config, "storePathCommitLog", &directory.join(LOCK), &in_use).await);
    }
    let paths = config.commitlog_paths();
    // Controllers could elect a broker that lacks a shard.
    let copies = config.broker_role == BrokerRole::Slave && !config.enable_controller_mode;
    // The store reports other errors when it is opened.
    if let Err(
        missing @ (engine::Error::NoLog { .. } | engine::Error::NoStore { .. } | engine::Error::BadOption { .. }),
    ) = engine::check_disks(&config.store_path_root_dir, &paths, copies).await
    {
        found.push(Finding::new(Severity::Stop, missing).temporary());
    }
    found.extend(missing_address(config));
    found
}

/// Checks the directory of `marker`, a file that exists once a broker has used that directory.
async fn check_mount(config: &BrokerConfig, key: &str, marker: &Path, in_use: &[&Path]) -> Option<Finding> {
    let (severity, unmounted) = match mounts::check(marker, in_use) {
        Err(unmounted) => (Severity::Stop, unmounted),
        Ok(()) => match unmounted_part(config, marker.parent()?).await {
            Some(unmounted) => (Severity::Stop, unmounted),
            None => (Severity::Warning, mounts::unmounted_above(marker, in_use)?),
        },
    };
    let what = format!("is not on its disk: {unmounted}");
    Some(about(config, severity, key, what, unmounted.fix()).temporary_if(severity == Severity::Stop))
}

/// Finds a subdirectory that awaits its own disk. An index or a new log may be empty, so the store cannot know that.
async fn unmounted_part(config: &BrokerConfig, directory: &Path) -> Option<Unmounted> {
    let has_logs = config.commitlog_paths().iter().any(|path| path.directory.is_none());
    let mut parts = vec![directory.join("config")];
    parts.extend(config.enable_dledger_commit_log.then(|| directory.join("controller")));
    for entry in file::list(directory).await.ok()? {
        let name = entry.file_name().unwrap_or_default().to_string_lossy();
        if name
            .strip_prefix(SHARD_PREFIX)
            .is_some_and(|number| number.parse::<u8>().is_ok())
        {
            parts.extend([CONSUME_QUEUES, KEY_INDEX].map(|name| entry.join(name)));
            parts.extend(has_logs.then(|| entry.join("commitlog")));
            parts.push(entry);
        }
    }
    parts.iter().find_map(|part| match machine::is_empty_directory(part) {
        true => mounts::unmounted_above(part, &[part.parent()?]),
        false => mounts::dangling_link(part),
    })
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
