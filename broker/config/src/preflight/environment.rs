//! Checks of the broker's environment: the kernel and its I/O support, the open file limit, the clock and the name
//! servers.

use crate::preflight::about;
use crate::{BrokerConfig, BrokerRole, Finding, IoPathChoice, Severity, access};
use bytes::Bytes;
use protocol::body::from_slice;
use protocol::body::route::ClusterInfo;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::machine;
use runtime::probe::IoPath;
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a name server query. The whole check should take less than 100 ms.
const NAME_SERVER_LIMIT: Duration = Duration::from_millis(60);
/// Minimum recommended open file limit. Every client connection and every segment needs a descriptor, so a busy broker
/// with a lower limit rejects clients.
const OPEN_FILES_MIN: u64 = 10_000;
/// 2026-01-01. A system clock before this date is certainly wrong.
const NOT_BEFORE_MS: i64 = 1_767_225_600_000;
/// Tolerated clock skew between a shared file system and the hosts that use it.
const CLOCK_SLACK_MS: i64 = 60_000;

/// Facts about the broker's environment.
#[derive(Debug)]
pub struct Environment {
    /// The I/O method that the kernel allows. Not probed with `ioPath=blocking`.
    pub io: Option<IoPath>,
    /// The kernel's release.
    pub kernel: String,
    /// The limit on open files, including sockets.
    pub open_files: u64,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// The latest modification time in the store.
    pub newest_change_ms: Option<i64>,
    /// The address and query result of each name server.
    pub name_servers: Vec<(String, NameServerState)>,
}

/// The result of querying a name server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameServerState {
    /// The brokers registered with the name server.
    Responded(ClusterInfo),
    /// The response was not that of a name server. Contains the reason.
    InvalidResponse(String),
    /// There was no response. Contains the reason.
    Unreachable(String),
}

/// Inspects the host and queries the name servers.
pub(super) async fn inspect(config: &BrokerConfig) -> Environment {
    Environment {
        io: (config.io_path != IoPathChoice::Blocking).then(runtime::probe::probe),
        kernel: runtime::kernel::release(),
        open_files: machine::open_files_max(),
        now_ms: runtime::wall_clock_ms(),
        newest_change_ms: machine::newest_change_ms(&config.store_path_root_dir),
        name_servers: query_name_servers(config).await,
    }
}

async fn query_name_servers(config: &BrokerConfig) -> Vec<(String, NameServerState)> {
    // Invalid credentials are reported by a separate finding.
    let credentials = access::operators(config).unwrap_or_default().into_iter().next();
    let connections = Connections::new(Limits::default()).signing(credentials);
    let rpc = RpcClient::new(connections, Rc::new(NoRequests));
    let pending: Vec<_> = config
        .name_servers()
        .into_iter()
        .map(|address| {
            let rpc = rpc.clone();
            runtime::spawn(async move {
                let state = query(&rpc, &address).await;
                (address, state)
            })
        })
        .collect();
    let mut states = Vec::new();
    for one in pending {
        states.extend(one.await);
    }
    states
}

async fn query(rpc: &RpcClient, address: &str) -> NameServerState {
    let code = RequestCode::GET_BROKER_CLUSTER_INFO;
    let pending = rpc.invoke(address, code, |_no_fields| {}, Bytes::new(), NAME_SERVER_LIMIT);
    // The request timeout does not cover name resolution.
    let response = match runtime::timeout(NAME_SERVER_LIMIT, pending).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return NameServerState::Unreachable(error.to_string()),
        Err(_late) => {
            let waited = NAME_SERVER_LIMIT.as_millis();
            return NameServerState::Unreachable(format!("no response within {waited} ms"));
        }
    };
    if response.response_code() != ResponseCode::SUCCESS {
        return NameServerState::InvalidResponse(response.response_code().to_string());
    }
    match from_slice(response.body()) {
        Ok(known) => NameServerState::Responded(known),
        Err(error) => NameServerState::InvalidResponse(error.to_string()),
    }
}

/// Applies the environment rules to `facts`.
pub(super) fn evaluate(config: &BrokerConfig, facts: &Environment, found: &mut Vec<Finding>) {
    check_kernel(facts, found);
    check_io(config, facts, found);
    check_open_files(facts, found);
    check_clock(config, facts, found);
    for (address, state) in &facts.name_servers {
        check_name_server(config, address, state, found);
    }
    check_replica_group(config, facts, found);
}

fn check_kernel(facts: &Environment, found: &mut Vec<Finding>) {
    if runtime::kernel::is_too_old(&facts.kernel) {
        let (major, minor) = runtime::kernel::OLDEST_SUPPORTED;
        let text = format!(
            "kernel {} is not supported; fix: run Linux {major}.{minor} or later",
            facts.kernel
        );
        found.push(Finding::new(Severity::Warning, text));
    }
}

fn check_io(config: &BrokerConfig, facts: &Environment, found: &mut Vec<Finding>) {
    let Some(IoPath::Blocking(refusal)) = &facts.io else {
        return;
    };
    let text = refusal.to_string();
    let (reason, fix) = text.split_once("; fix: ").unwrap_or((&text, "check the kernel log"));
    let (severity, what) = match config.io_path {
        IoPathChoice::Ring => (Severity::Stop, "is not available"),
        IoPathChoice::Auto | IoPathChoice::Blocking => (Severity::Warning, "falls back to blocking threads"),
    };
    found.push(about(config, severity, "ioPath", format_args!("{what}: {reason}"), fix));
}

fn check_open_files(facts: &Environment, found: &mut Vec<Finding>) {
    if facts.open_files < OPEN_FILES_MIN {
        found.push(Finding::new(
            Severity::Warning,
            format_args!(
                "RLIMIT_NOFILE={} is low and limits the number of client connections and open files; \
                  fix: set LimitNOFILE=655350 in the systemd unit, or run ulimit -Hn 655350",
                facts.open_files
            ),
        ));
    }
}

fn check_clock(config: &BrokerConfig, facts: &Environment, found: &mut Vec<Finding>) {
    let fix = "set the clock (chronyc makestep, or date -s) before messages get wrong timestamps";
    if facts.now_ms < NOT_BEFORE_MS {
        let days = (NOT_BEFORE_MS - facts.now_ms) / 86_400_000;
        let text = format!("the system clock is {days} days before 2026: retention and delays depend on it");
        found.push(Finding::new(Severity::Warning, format_args!("{text}; fix: {fix}")));
    }
    if let Some(newest) = facts.newest_change_ms
        && newest > facts.now_ms + CLOCK_SLACK_MS
    {
        let seconds = (newest - facts.now_ms) / 1000;
        found.push(about(
            config,
            Severity::Warning,
            "storePathRootDir",
            format_args!("was modified {seconds} s in the future: the system clock or the file times are wrong"),
            fix,
        ));
    }
}

fn check_name_server(config: &BrokerConfig, address: &str, state: &NameServerState, found: &mut Vec<Finding>) {
    let mut warn = |key: &str, what: String, fix: &str| found.push(about(config, Severity::Warning, key, what, fix));
    match state {
        NameServerState::Unreachable(why) => warn(
            "namesrvAddr",
            format!("contains {address}, which is unreachable ({why}): clients cannot discover this broker through it"),
            "start mqnamesrv there, or correct the host and port",
        ),
        NameServerState::InvalidResponse(why) => warn(
            "namesrvAddr",
            format!("contains {address}, which responds but is not a name server ({why})"),
            "use the name server port (9876 by default), not a broker port",
        ),
        NameServerState::Responded(known) => {
            let group = known.broker_addr_table.get(&config.broker_name);
            let holder = group.and_then(|group| group.broker_addrs.get(&config.broker_id));
            // With controllers, the configured brokerId is not used.
            let holder = holder.filter(|_holder| !config.enable_controller_mode);
            if let Some(holder) = holder.filter(|holder| **holder != config.broker_address()) {
                let (id, own) = (config.broker_id, config.broker_address());
                warn(
                    "brokerName",
                    format!(
                        "with brokerId={id} is already registered as {holder} at name server {address}: this broker \
                         ({own}) would replace it"
                    ),
                    "use a unique brokerName for each master and a unique brokerId for each of its slaves; \
                      ignore this if the broker has moved",
                );
            }
        }
    }
}

/// Warns about a slave without a master, which would wait silently, and about a SYNC_MASTER without a slave, which
/// would never return SEND_OK.
fn check_replica_group(config: &BrokerConfig, facts: &Environment, found: &mut Vec<Finding>) {
    let has_address = config.ha_master_address.as_deref().is_some_and(|a| !a.is_empty());
    let (key, what, fix) = match config.broker_role {
        _ if config.enable_controller_mode => return,
        BrokerRole::Slave if !has_address => (
            "brokerName",
            "has no master registered with the name servers: this slave will wait for one",
            "start the master, or set brokerName to that of the master to replicate",
        ),
        BrokerRole::SyncMaster if config.in_sync_replicas != 1 => (
            "brokerRole",
            "has no slave registered with the name servers: until one connects, sends are stored but get \
             SLAVE_NOT_AVAILABLE",
            "start a slave with this brokerName, or set inSyncReplicas=1 to stop waiting for slaves, which after a \
             power failure gives up the messages that only they have",
        ),
        _ => return,
    };
    let is_partner = |id: i64| (id == 0) == (config.broker_role == BrokerRole::Slave);
    let known = facts.name_servers.iter().filter_map(|(_address, state)| match state {
        NameServerState::Responded(known) => Some(known),
        NameServerState::InvalidResponse(_) | NameServerState::Unreachable(_) => None,
    });
    let has_partner = |known: &ClusterInfo| {
        let group = known.broker_addr_table.get(&config.broker_name);
        group.is_some_and(|group| group.broker_addrs.keys().any(|id| is_partner(*id)))
    };
    let results: Vec<bool> = known.map(has_partner).collect();
    if !results.is_empty() && !results.contains(&true) {
        found.push(about(config, Severity::Warning, key, what, fix));
    }
}
