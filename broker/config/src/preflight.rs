//! Startup checks that run before anything is opened: ports, directories, disk space, the advertised address and the
//! environment (`environment`).
//!
//! [`inspect`] collects facts about the host and [`evaluate`] applies the rules, so that each rule can be tested
//! without a matching host. Every finding names the setting, its origin and the fix.

use crate::error::Error;
use crate::resources::{Host, ResourcePlan, StoreShape};
use crate::{BrokerConfig, BrokerRole, Finding, Severity, plain_acl};
use runtime::machine::{self, DirectoryState};
use runtime::mounts;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A new store needs free space for this many segments per shard.
const FREE_SEGMENTS: u64 = 2;

/// Inspects the host and returns the findings. Waits up to `port_wait` for ports in use to become free.
pub async fn check(config: &BrokerConfig, port_wait: Duration) -> Vec<Finding> {
    let mut found = boot::check(config).await;
    // Other findings would describe the wrong disk or address.
    if found.iter().any(|finding| finding.severity == Severity::Stop) {
        return found;
    }
    let facts = inspect(config, port_wait).await;
    found.extend(evaluate(config, &facts));
    found.extend(names::other_names(config).await);
    found.extend(listeners::check(config).await);
    found.extend(unused_storage::check(config, &facts).await);
    found
}

/// Facts about the host.
#[derive(Debug)]
pub struct Facts {
    /// For each listening port: the configuration key it is derived from, the port number, and the result of bind(2).
    pub ports: Vec<(&'static str, u16, io::Result<()>)>,
    /// For each directory to use: its key, path and state.
    pub directories: Vec<(&'static str, PathBuf, DirectoryState)>,
    /// CPUs, memory, descriptors and the commitlog's volume.
    pub host: Host,
    /// The shard count and segment size of the existing store, if any, or the error from reading them.
    pub store: Result<Option<StoreShape>, Error>,
    /// How brokerIP1 resolves on this host.
    pub advertised: Advertised,
    /// With aclEnable: the error from reading the ACL files, if any.
    pub accounts: Option<Error>,
    pub in_container: bool,
    /// Kernel, clock and name servers.
    pub environment: Environment,
}

/// The address advertised to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advertised {
    /// The name does not resolve. Contains the reason.
    Unknown(String),
    /// A local address, with its network interface.
    Own(IpAddr, Option<String>),
    /// None of the resolved addresses is local.
    Foreign(IpAddr),
}

/// Collects facts about the host. Leaves nothing open and writes nothing.
pub async fn inspect(config: &BrokerConfig, port_wait: Duration) -> Facts {
    let root = config.store_path_root_dir.clone();
    let mut directories = vec![("storePathRootDir", root.clone(), machine::directory_state(&root))];
    for path in &config.commitlog_directories() {
        directories.push(("storePathCommitLog", path.clone(), machine::directory_state(path)));
    }
    Facts {
        ports: probe_ports(config, port_wait).await,
        directories,
        host: Host::detect(config).await,
        store: StoreShape::read(config).await,
        advertised: advertised(&config.broker_ip1),
        accounts: match config.acl_enable {
            true => plain_acl::read(config).await.err(),
            false => None,
        },
        in_container: machine::in_container(),
        environment: environment::inspect(config).await,
    }
}

async fn probe_ports(config: &BrokerConfig, port_wait: Duration) -> Vec<(&'static str, u16, io::Result<()>)> {
    let bind: IpAddr = config.bind_address.parse().unwrap_or(IpAddr::from([0, 0, 0, 0]));
    let mut ports = vec![("listenPort", config.listen_port), ("listenPort", config.vip_port())];
    if config.broker_role != BrokerRole::Slave || config.enable_controller_mode {
        ports.push(("haListenPort", config.ha_listen_port));
    }
    ports.extend(config.listener_ports().into_keys().map(|port| ("listeners", port)));
    let deadline = runtime::Instant::now() + port_wait;
    let mut outcomes = Vec::new();
    for (key, port) in ports {
        let left = deadline - runtime::Instant::now();
        let outcome = machine::bind_with_retry(left, || machine::check_port(SocketAddr::new(bind, port))).await;
        outcomes.push((key, port, outcome));
    }
    outcomes
}

fn advertised(host: &str) -> Advertised {
    let addresses = match machine::resolve(host, 0) {
        Ok(addresses) => addresses,
        Err(error) => return Advertised::Unknown(error.to_string()),
    };
    let mut addresses = addresses.iter().map(SocketAddr::ip);
    let Some(first) = addresses.next() else {
        return Advertised::Unknown("the name has no addresses".to_owned());
    };
    match std::iter::once(first)
        .chain(addresses)
        .find(|address| machine::is_own_address(*address))
    {
        Some(own) => Advertised::Own(own, machine::interface_of(own)),
        None => Advertised::Foreign(first),
    }
}

/// Applies the preflight rules to `facts`.
#[must_use]
pub fn evaluate(config: &BrokerConfig, facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    check_ports(config, facts, &mut found);
    for (key, path, state) in &facts.directories {
        check_directory(config, key, path, state, &mut found);
    }
    check_address(config, facts, &mut found);
    if let Some(error) = &facts.accounts {
        let problem = error.to_string();
        let (what, fix) = problem.split_once("; fix: ").unwrap_or((&problem, "correct the file"));
        let what = format!("requires valid ACL files: {what}");
        found.push(about(config, Severity::Stop, "aclEnable", what, fix).temporary_if(error.is_temporary()));
    }
    environment::evaluate(config, &facts.environment, &mut found);
    check_resources(config, facts, &mut found);
    found
}

fn about(config: &BrokerConfig, severity: Severity, key: &str, what: impl Display, fix: impl Display) -> Finding {
    Finding::about(&config.settings, severity, key, what, fix)
}

fn check_ports(config: &BrokerConfig, facts: &Facts, found: &mut Vec<Finding>) {
    for (key, port, outcome) in &facts.ports {
        let Err(error) = outcome else { continue };
        // A broker uses three ports, so the listenPorts of brokers on one host must be spaced apart.
        let whose = if *port == config.vip_port() {
            format!(" (listenPort - 2 = {port})")
        } else {
            String::new()
        };
        let finding = match error.kind() {
            io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied if *key == "listeners" => {
                let what = format_args!("has the port {port}, which cannot be bound: {error}");
                about(config, Severity::Stop, key, what, "choose a free port above 1023")
            }
            io::ErrorKind::AddrInUse => about(
                config,
                Severity::Stop,
                key,
                format_args!("is in use: another process is listening on port {port}{whose}"),
                format_args!(
                    "stop that process (find it with ss -ltnp 'sport = :{port}'), or set a listenPort that differs \
                     from other brokers' by at least 4"
                ),
            ),
            io::ErrorKind::PermissionDenied => about(
                config,
                Severity::Stop,
                key,
                format_args!("is reserved: this user is not permitted to listen on port {port}{whose}"),
                "set listenPort to 1026 or more",
            ),
            io::ErrorKind::AddrNotAvailable => about(
                config,
                Severity::Stop,
                "bindAddress",
                "is not an address of this host",
                "use a local address, or 0.0.0.0 for all interfaces",
            )
            .temporary(),
            _ => about(
                config,
                Severity::Stop,
                key,
                format_args!("cannot be bound{whose}: {error}"),
                "set another listenPort",
            ),
        };
        if !found.contains(&finding) {
            found.push(finding);
        }
    }
}

fn check_directory(config: &BrokerConfig, key: &str, path: &Path, state: &DirectoryState, found: &mut Vec<Finding>) {
    let stop = |what: String, fix: &str| about(config, Severity::Stop, key, what, fix);
    match state {
        DirectoryState::NotADirectory(at) => {
            found.push(stop(
                format!("cannot be used: {} is not a directory", at.display()),
                "use another directory, or move that file",
            ));
        }
        DirectoryState::Refused(at, error) => {
            let what = format!("cannot be used: failed to create files in {}: {error}", at.display());
            let is_home = ["/home", "/root", "/run/user"].iter().any(|home| at == Path::new(home));
            let is_missing = std::path::absolute(path).is_ok_and(|path| path != *at);
            found.push(match error.kind() {
                _ if is_home => stop(what, "use another directory, or set ProtectHome=no if a systemd unit hides this one"),
                _ if mounts::is_temporary(path, error) => stop(what, "mount its disk, or correct the path").temporary(),
                // A mount point can be on a read-only root.
                io::ErrorKind::ReadOnlyFilesystem => stop(what, "mount it writable (mount -o remount,rw), add it to ReadWritePaths in a systemd unit, or use another directory")
                    .temporary_if(is_missing || machine::is_empty_directory(at)),
                _ if is_missing => stop(what, "mount its disk, or create the directory with this user as its owner").temporary(),
                _ if machine::is_empty_directory(at) => stop(what, "mount its disk, or make this user the owner of the directory (chown)").temporary(),
                _ => stop(what, "make this user the owner of the directory (chown), or use another directory"),
            });
        }
        // A missing mount looks like a directory that has not been created yet, and the data would go to the wrong
        // disk.
        DirectoryState::Missing(above) if misses_levels(path, above) => found.push(about(
            config,
            Severity::Warning,
            key,
            format_args!(
                "will be created, along with all missing directories below {}",
                above.display()
            ),
            "check whether a disk should be mounted there",
        )),
        DirectoryState::Missing(_) | DirectoryState::Usable => {}
    }
}

fn misses_levels(path: &Path, above: &Path) -> bool {
    path.strip_prefix(above).is_ok_and(|rest| rest.components().count() > 2)
}

fn check_resources(config: &BrokerConfig, facts: &Facts, found: &mut Vec<Finding>) {
    match &facts.store {
        Ok(shape) => {
            let plan = ResourcePlan::new(config, facts.host, *shape);
            found.extend(plan.findings(config));
            check_space(config, facts, &plan, found);
        }
        Err(problem) => found.push(about(
            config,
            Severity::Warning,
            "storePathRootDir",
            format_args!("cannot be opened: {problem}"),
            "run as the broker's user, or restore that file",
        )),
    }
}

fn check_space(config: &BrokerConfig, facts: &Facts, plan: &ResourcePlan, found: &mut Vec<Finding>) {
    let Some(space) = facts.host.volume else { return };
    let key = if config.commitlog_directory().is_some() {
        "storePathCommitLog"
    } else {
        "storePathRootDir"
    };
    let shards = u64::from(plan.store.shards);
    let needed = plan.store.segment_size.saturating_mul(FREE_SEGMENTS * shards);
    if matches!(facts.store, Ok(None)) && space.available < needed {
        found.push(
            about(
                config,
                Severity::Stop,
                key,
                format_args!(
                    "has {} bytes free, but {FREE_SEGMENTS} segments for each of {} shards need {needed}",
                    space.available, shards
                ),
                "free some space, use another disk, or lower mappedFileSizeCommitLog",
            )
            .temporary(),
        );
    }
    let used = space.used_ratio() * 100.0;
    if used >= f64::from(config.disk_space_warning_level_ratio) {
        found.push(about(
            config,
            Severity::Warning,
            key,
            format_args!(
                "is on a disk that is {used:.0}% full: sends are rejected at or above diskSpaceWarningLevelRatio={}",
                config.disk_space_warning_level_ratio
            ),
            "free some space or use another disk",
        ));
    }
}

fn check_address(config: &BrokerConfig, facts: &Facts, found: &mut Vec<Finding>) {
    let fix = match config.bind_address.parse::<std::net::IpAddr>() {
        Ok(bound) if bound.is_loopback() => {
            "for remote clients, enable authentication, and change bindAddress and brokerIP1"
        }
        _ => "set brokerIP1 to the address that clients use to reach this host",
    };
    let mut warn = |what: String| found.push(about(config, Severity::Warning, "brokerIP1", what, fix));
    let chosen = config.is_set("brokerIP1");
    match &facts.advertised {
        Advertised::Unknown(error) => {
            let what = format_args!("cannot be resolved: {error}; the broker does not start until it can");
            found.push(about(config, Severity::Warning, "brokerIP1", what, fix).failing_check());
        }
        Advertised::Foreign(address) => {
            let name = if config.broker_ip1 == address.to_string() {
                String::new()
            } else {
                format!(" ({address})")
            };
            warn(
                format!("{name} is not an address of this host: clients can connect only if it is forwarded here")
                    .trim_start()
                    .to_owned(),
            );
        }
        Advertised::Own(address, _) if address.is_loopback() => {
            warn("is a loopback address: only clients on this host can connect".to_owned());
        }
        Advertised::Own(_, Some(interface))
            if machine::is_container_bridge(interface) || interface.starts_with("veth") =>
        {
            warn(format!(
                "is the address of {interface}, a local container bridge: other hosts cannot reach it"
            ));
        }
        Advertised::Own(..) if facts.in_container && !chosen => {
            warn("is the address of this container: clients outside the container network cannot reach it".to_owned());
        }
        Advertised::Own(..) => {}
    }
}

mod boot;
mod conflicts;
mod environment;
mod listeners;
mod names;
mod unused_storage;
pub use conflicts::find_conflicts;
pub use environment::{Environment, NameServerState};
pub use names::{changed_address, resolve_name, unresolved_names};

#[cfg(test)]
mod tests;
