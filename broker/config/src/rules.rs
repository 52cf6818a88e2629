//! Validation beyond a key's type: names, addresses and consistency between keys. These rules do not inspect the host.

use crate::collector::{Target, parse_headers};
use crate::commitlog_paths::{normalize, split};
use crate::finding::{Finding, Severity};
use crate::used_keys::{BrokerConfig, BrokerRole, ExporterType};
use crate::{access, dledger};
use engine::store_files::{LOCK, SHARD_PREFIX, STORE_JSON};
use protocol::message::delay_levels::DelayLevels;
use protocol::model::{GROUP_LENGTH_MAX, check_new_topic};
use remoting::address::{is_listener_name, parse_listeners, split_listeners};
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

/// Maximum frame size accepted by RocketMQ's clients and by every server.
const FRAME_MAX: u64 = 16 * 1024 * 1024;
/// Maximum size of a record excluding its body: 32 KiB of properties, the topic and the fixed fields.
const RECORD_OVERHEAD_MAX: u64 = 64 * 1024;

const ENCRYPTION_KEY_LENGTH_MIN: usize = 16;

/// Applies all rules and returns the findings.
pub(super) fn check(config: &BrokerConfig) -> Vec<Finding> {
    let mut findings = Findings {
        config,
        found: Vec::new(),
    };
    findings.role();
    findings.companions();
    findings.names();
    findings.ports();
    findings.addresses();
    findings.listeners();
    findings.advertised_listeners();
    findings.paths();
    findings.sizes();
    findings.retention();
    findings.tiered_storage();
    findings.access();
    findings.peer_authentication();
    findings.metrics();
    findings.found
}

/// Returns the warnings about protections that are configured but have no effect, each with its key. A slave often has
/// the replica settings of its master, so those are omitted there.
#[must_use]
pub fn protections_off(config: &BrokerConfig) -> Vec<(&'static str, String)> {
    let mut findings = Findings {
        config,
        found: Vec::new(),
    };
    if config.broker_role != BrokerRole::Slave {
        findings.role();
    }
    findings.peer_authentication();
    let about = |key: &'static str| {
        let finding = findings.found.iter().find(|finding| finding.text.starts_with(key))?;
        Some((key, finding.text.clone()))
    };
    let keys = ["inSyncReplicas", "minInSyncReplicas", "controllerPeerAuthentication"];
    keys.into_iter().filter_map(about).collect()
}

struct Findings<'a> {
    config: &'a BrokerConfig,
    found: Vec<Finding>,
}

impl Findings<'_> {
    fn stop(&mut self, key: &str, what: &str, fix: &str) {
        self.found
            .push(Finding::about(&self.config.settings, Severity::Stop, key, what, fix));
    }

    fn warn(&mut self, key: &str, what: &str, fix: &str) {
        self.found
            .push(Finding::about(&self.config.settings, Severity::Warning, key, what, fix));
    }

    fn tiered_storage(&mut self) {
        let config = self.config;
        let is_on = match config.bucket() {
            Ok(bucket) => bucket.is_some(),
            Err(error) => return self.found.push(Finding::new(Severity::Stop, error)),
        };
        let key = config.tiered_store_encryption_key.as_ref();
        if key.is_some_and(|key| key.chars().count() < ENCRYPTION_KEY_LENGTH_MIN) {
            // The value is secret, so the finding must not quote it.
            let text = format!(
                "tieredStoreEncryptionKey is shorter than {ENCRYPTION_KEY_LENGTH_MIN} characters; fix: use the output of \
                 openssl rand -base64 32"
            );
            self.found.push(Finding::new(Severity::Stop, text));
        }
        if is_on && key.is_none() && config.authentication_enabled {
            let what =
                "is set without tieredStoreEncryptionKey, so a broker that is restored from the bucket has no users";
            self.warn(
                "authenticationEnabled",
                what,
                "set tieredStoreEncryptionKey on all replicas, and keep a copy of it",
            );
        }
        if is_on && config.tiered_store_file_reserved_time_hours == 0 {
            self.warn(
                "tieredStoreFileReservedTime",
                "deletes the history of every topic without reserve.time at the next cleanup",
                "to keep it, set a number of hours, or tieredStoreDeleteFileEnable=false",
            );
        }
        let is_set = |key: &&str| config.is_set(key) && !config.settings.text(key).is_empty();
        if let Some(key) = ["objectStoreBucket", "tieredStoreFilePath"]
            .into_iter()
            .find(is_set)
            .filter(|_| !is_on)
        {
            self.warn(
                key,
                "has no effect without messageStorePlugIn",
                "set tieredStoreUrl to turn on tiered storage",
            );
        }
    }

    fn role(&mut self) {
        if self.config.enable_dledger_commit_log {
            if let Err(problem) = dledger::peers(self.config) {
                self.found.push(Finding::new(Severity::Stop, problem));
            }
            return;
        }
        if self.config.enable_controller_mode {
            // brokerRole and brokerId only determine which broker can be the first master.
            if self.config.controllers().is_empty() {
                self.stop(
                    "enableControllerMode",
                    "requires controllerAddr, which is not set",
                    "list all addresses of controllerDLegerPeers, as in \
                     controllerAddr=host1:9878;host2:9878;host3:9878",
                );
            }
            return;
        }
        let id = self.config.broker_id;
        match self.config.broker_role {
            BrokerRole::Slave if id < 1 => self.stop(
                "brokerId",
                "is not valid for a slave",
                "set brokerId=1, or another positive number that is unique in this replica group",
            ),
            BrokerRole::Slave => {}
            BrokerRole::AsyncMaster | BrokerRole::SyncMaster if id != 0 => self.stop(
                "brokerId",
                &format!(
                    "conflicts with brokerRole={}: a master must have brokerId=0",
                    self.config.broker_role
                ),
                "set brokerId=0 for a master, or brokerRole=SLAVE for a slave",
            ),
            BrokerRole::SyncMaster | BrokerRole::AsyncMaster => {}
        }
        self.replicas();
    }

    /// Checks replica settings, which RocketMQ silently ignores when they do not apply.
    fn replicas(&mut self) {
        let config = self.config;
        let waits = config.broker_role == BrokerRole::SyncMaster;
        if config.in_sync_replicas > 1 && !waits {
            self.warn(
                "inSyncReplicas",
                &format!("has no effect with brokerRole={}", config.broker_role),
                "set brokerRole=SYNC_MASTER to make sends wait for slaves",
            );
        }
        if config.min_in_sync_replicas > 1 && !waits {
            self.warn(
                "minInSyncReplicas",
                &format!("has no effect with brokerRole={}", config.broker_role),
                "set brokerRole=SYNC_MASTER or enableControllerMode=true",
            );
        }
        if config.async_learner {
            self.warn(
                "asyncLearner",
                "has no effect without controllers",
                "set enableControllerMode=true, or remove the line",
            );
        }
        let replicas = if config.in_sync_replicas == 0 {
            2
        } else {
            config.in_sync_replicas
        };
        if config.min_in_sync_replicas > replicas {
            self.stop(
                "minInSyncReplicas",
                &format!("is above inSyncReplicas, which is {replicas}"),
                "set minInSyncReplicas to at most inSyncReplicas",
            );
        }
    }

    /// Reports keys that are set, but have no effect in this configuration.
    fn companions(&mut self) {
        let config = self.config;
        if config.enable_controller_mode && !config.all_ack_in_sync_state_set && config.is_set("allAckInSyncStateSet") {
            self.found.push(Finding::about(
                &config.settings,
                Severity::Notice,
                "allAckInSyncStateSet",
                "does not weaken acknowledgements: a send always waits for the whole SyncStateSet",
                "none is needed",
            ));
        }
        if config.lock_in_strict_mode && config.total_replicas < 2 && !config.enable_controller_mode {
            self.warn(
                "lockInStrictMode",
                "has no effect while totalReplicas is below 2",
                "set totalReplicas to the number of brokers in this replica group",
            );
        }
        if config.metrics_in_delta && config.metrics_exporter_type != ExporterType::OtlpGrpc {
            self.warn(
                "metricsInDelta",
                "has no effect, because only metricsExporterType=OTLP_GRPC exports deltas",
                "remove the line",
            );
        }
        let preferred = config.preferred_leader_id.as_str();
        let is_peer = controller::Peers::parse(&config.dledger_peers, preferred).is_ok();
        let is_member = is_peer && config.enable_dledger_commit_log;
        if !preferred.is_empty() && !is_member {
            self.warn(
                "preferredLeaderId",
                "has no effect, because it names no broker of a DLedger group",
                "use a name from dLegerPeers; with separate controllers, set brokerElectionPriority instead",
            );
        }
    }

    fn names(&mut self) {
        let config = self.config;
        for (key, name) in [
            ("brokerClusterName", &config.broker_cluster_name),
            ("brokerName", &config.broker_name),
        ] {
            if let Err(what) = check_name(name) {
                self.stop(key, &what, "use letters, digits and . % | _ - only");
            }
        }
        if let Err(error) = check_new_topic(&config.msg_trace_topic_name) {
            self.stop(
                "msgTraceTopicName",
                &format!("is not a valid topic name: {error}"),
                "use letters, digits and % | _ - only",
            );
        }
    }

    fn ports(&mut self) {
        let (port, ha) = (self.config.listen_port, self.config.ha_listen_port);
        if port < 3 {
            self.stop(
                "listenPort",
                "is too low: the broker also listens on listenPort - 2",
                "set listenPort to 3 or more",
            );
        }
        if port == u16::MAX && ha == 0 {
            self.stop(
                "listenPort",
                "is too high: haListenPort defaults to listenPort + 1",
                "set listenPort to 65534 or less",
            );
        }
        if ha == port || ha == self.config.vip_port() {
            let what = format!(
                "conflicts with listenPort={port}: that port and {} are used for clients",
                self.config.vip_port()
            );
            self.stop(
                "haListenPort",
                &what,
                &format!("set haListenPort={}, or remove the line", port.saturating_add(1)),
            );
        }
    }

    fn listeners(&mut self) {
        let config = self.config;
        let fix = "give each listener a name and a port of its own, such as external:10910";
        let listeners = match parse_listeners(&config.listeners) {
            Ok(listeners) => listeners,
            Err((what, _fix)) => return self.stop("listeners", what, fix),
        };
        for name in listeners.values() {
            if split_listeners(&config.advertised_listeners).all(|(advertised, _address)| advertised != name) {
                let what = format!("has the name {name}, for which advertisedListeners has no address");
                self.warn("listeners", &what, "use the same names in both keys");
            }
        }
        let serves_metrics = config.metrics_exporter_type == ExporterType::Prom;
        let taken = [
            (config.listen_port, "listenPort"),
            (config.vip_port(), "listenPort - 2"),
            (config.ha_listen_port, "haListenPort"),
        ];
        let metrics = serves_metrics.then_some((config.metrics_prom_exporter_port, "metricsPromExporterPort"));
        for (port, key) in taken.into_iter().chain(metrics) {
            if listeners.contains_key(&port) {
                self.stop("listeners", &format!("has the port {port}, which is {key}"), fix);
            }
        }
    }

    fn advertised_listeners(&mut self) {
        const KEY: &str = "advertisedListeners";
        let (config, mut names) = (self.config, Vec::new());
        for (name, address) in split_listeners(&config.advertised_listeners) {
            match split_address(address).filter(|_address| is_listener_name(name)) {
                None => {
                    let fix = "use a value such as external:mq1.example.com:30911";
                    return self.stop(KEY, "is not a list of NAME:HOST:PORT", fix);
                }
                Some((host, _port)) if is_unconnectable(host) => {
                    let what = format!("has the host {host}, which clients cannot connect to");
                    self.stop(
                        KEY,
                        &what,
                        "use the address that the other network forwards to this broker",
                    );
                }
                Some(_valid) if names.contains(&name) => {
                    self.stop(KEY, &format!("has two addresses for {name}"), "remove one");
                }
                Some(_valid) => names.push(name),
            }
        }
    }

    fn addresses(&mut self) {
        let config = self.config;
        for (key, host) in [("brokerIP1", &config.broker_ip1), ("brokerIP2", &config.broker_ip2)] {
            if !config.is_set(key) && key == "brokerIP2" {
                // The default is brokerIP1, which has already been checked.
                continue;
            }
            if !is_host(host) {
                self.stop(
                    key,
                    "is neither an IP address nor a host name",
                    "set the address that clients use to reach this host",
                );
            } else if is_unconnectable(host) {
                self.stop(
                    key,
                    "is not an address that clients can connect to",
                    "set the address that clients use to reach this host",
                );
            }
        }
        if config.bind_address.parse::<IpAddr>().is_err() {
            self.stop(
                "bindAddress",
                "is not an IP address",
                "use a local address, or 0.0.0.0 for all interfaces",
            );
        }
        let servers = config.name_servers();
        if let Some(bad) = servers.iter().find(|server| split_address(server).is_none()) {
            let what = format!("contains {bad:?}, which is not host:port");
            self.stop("namesrvAddr", &what, "use host:port entries separated by semicolons");
        }
        if !config.has_name_servers() && config.fetch_namesrv_addr_by_address_server {
            self.stop(
                "fetchNamesrvAddrByAddressServer",
                "needs an address server, and there is no default",
                "set namesrvDomain=HOST:PORT, or list the name servers in namesrvAddr",
            );
        } else if !config.has_name_servers() {
            self.warn(
                "namesrvAddr",
                "lists no name server, so clients cannot discover this broker",
                "add namesrvAddr=host:9876, or -n host:9876",
            );
        }
        if servers.len()
            < config
                .namesrv_addr
                .as_deref()
                .unwrap_or_default()
                .split(';')
                .filter(|s| !s.trim().is_empty())
                .count()
        {
            self.warn("namesrvAddr", "lists a name server twice", "remove the duplicate");
        }
    }

    fn paths(&mut self) {
        let root = normalize(&self.config.store_path_root_dir);
        if self.config.store_path_root_dir.as_os_str().is_empty() {
            self.stop(
                "storePathRootDir",
                "is empty",
                "set a directory that only this broker uses, or remove the line",
            );
        }
        for (key, list) in [
            ("storePathCommitLog", &self.config.store_path_commit_log),
            (
                "readOnlyCommitLogStorePaths",
                &self.config.read_only_commit_log_store_paths,
            ),
        ] {
            let listed = split(list.as_deref());
            let listed: Vec<PathBuf> = listed.iter().map(|path| normalize(path)).collect();
            for (index, commitlog) in listed.iter().enumerate() {
                self.commitlog_path(key, &root, commitlog);
                let overlaps = |other: &&PathBuf| other.starts_with(commitlog) || commitlog.starts_with(other);
                if let Some(other) = listed[..index].iter().find(overlaps) {
                    let what = format!("lists {} and {}, which overlap", other.display(), commitlog.display());
                    self.stop(key, &what, "list one directory per disk");
                }
            }
        }
        if self.config.commitlog_volumes().is_empty() {
            self.stop(
                "readOnlyCommitLogStorePaths",
                "leaves no directory for new segments",
                "add another directory to storePathCommitLog",
            );
        }
    }

    fn commitlog_path(&mut self, key: &'static str, root: &Path, commitlog: &Path) {
        if commitlog == root {
            self.stop(
                key,
                "is the same directory as storePathRootDir",
                "use a subdirectory or a separate directory, or remove the line to use the default",
            );
        } else if root.starts_with(commitlog) {
            let what = format!("contains storePathRootDir={}", root.display());
            self.stop(key, &what, &format!("move storePathRootDir out of {key}"));
        } else if let Ok(inside) = commitlog.strip_prefix(root)
            && let Some(Component::Normal(first)) = inside.components().next()
            && is_reserved(&first.to_string_lossy())
        {
            let what = format!("conflicts with other files in storePathRootDir={}", root.display());
            self.stop(key, &what, "remove the line to use the default commitlog directory");
        }
    }

    fn sizes(&mut self) {
        let message = u64::from(self.config.max_message_size);
        if message > FRAME_MAX {
            self.warn(
                "maxMessageSize",
                "exceeds the maximum frame size of clients and servers, 16777216 bytes",
                "set maxMessageSize to 15 MiB or less",
            );
        }
        if self.config.mapped_file_size_commit_log < message.min(FRAME_MAX) + RECORD_OVERHEAD_MAX {
            let what = format!("is too small for a message of maxMessageSize={message} and its properties");
            self.stop(
                "mappedFileSizeCommitLog",
                &what,
                "raise mappedFileSizeCommitLog (the default is 1073741824) or lower maxMessageSize",
            );
        }
    }

    fn access(&mut self) {
        let config = self.config;
        if config.authorization_enabled && !config.authentication_enabled {
            self.stop(
                "authorizationEnabled",
                "would trust unverified user names, because authenticationEnabled is false",
                "set authenticationEnabled=true too",
            );
        }
        if config.acl_enable && config.authentication_enabled {
            self.stop(
                "aclEnable",
                "cannot be combined with authenticationEnabled",
                "set only one of them; to import the users of plain_acl.yml, replace aclEnable with \
                 authenticationEnabled=true, authorizationEnabled=true and migrateAuthFromV1Enabled=true",
            );
        }
        // The values contain passwords, so the finding must not quote them.
        if let Err(problem) = access::guard(config) {
            self.found.push(Finding::new(Severity::Stop, problem));
        }
        for key in auth::PROVIDER_KEYS
            .into_iter()
            .filter(|_key| config.authentication_enabled)
        {
            if let Err(what) = auth::check_provider(config.settings.text(key)) {
                self.stop(
                    key,
                    what,
                    "remove the key, and create its users and rules with mqadmin createUser and createAcl",
                );
            }
        }
        if config.migrate_auth_from_v1_enabled && config.authentication_enabled && !config.authorization_enabled {
            self.warn(
                "migrateAuthFromV1Enabled",
                "imports rules that are not enforced, so every user has all permissions",
                "set authorizationEnabled=true too",
            );
        }
        if config.metrics_authentication_enabled && !config.authentication_enabled && !config.acl_enable {
            self.stop(
                "metricsAuthenticationEnabled",
                "requires authentication, which is disabled",
                "set authenticationEnabled=true too",
            );
        }
    }

    /// Checks that the port of a DLedger group is as protected as the broker.
    fn peer_authentication(&mut self) {
        const KEY: &str = "controllerPeerAuthentication";
        let config = self.config;
        if !config.enable_dledger_commit_log || !(config.authentication_enabled || config.acl_enable) {
            return;
        }
        let what = "leaves the port of dLegerPeers without authentication";
        let fix = "set innerClientAuthenticationCredentials on all members";
        let has_no_account = access::operators(config).is_ok_and(|accounts| accounts.is_empty());
        match config.controller_peer_authentication.as_str() {
            "required" if has_no_account => self.stop(KEY, "needs credentials to check", fix),
            _ if has_no_account => self.warn(KEY, what, fix),
            "optional" => self.warn(KEY, what, "remove the line"),
            _ => {}
        }
    }

    fn metrics(&mut self) {
        let config = self.config;
        match &config.metrics_grpc_exporter_target {
            None if config.metrics_exporter_type == ExporterType::OtlpGrpc => self.warn(
                "metricsExporterType",
                "exports nothing, because metricsGrpcExporterTarget is not set",
                "set metricsGrpcExporterTarget=http://HOST:4317, the gRPC port of the collector",
            ),
            Some(target) if let Err(what) = Target::parse(target) => self.stop(
                "metricsGrpcExporterTarget",
                &what,
                "use http://HOST:4317, or HOST:4317 for a collector with TLS",
            ),
            _ => {}
        }
        // The value is secret, so the finding must not quote it.
        if let Err(what) = parse_headers(&config.metrics_grpc_exporter_header) {
            let text = format!("metricsGrpcExporterHeader {what}; fix: use comma-separated name:value pairs");
            self.found.push(Finding::new(Severity::Stop, text));
        }
        let taken = [config.listen_port, config.vip_port(), config.ha_listen_port];
        if config.metrics_exporter_type == ExporterType::Prom && taken.contains(&config.metrics_prom_exporter_port) {
            self.stop(
                "metricsPromExporterPort",
                "conflicts with a client or HA port (listenPort, listenPort - 2 or haListenPort)",
                "use another port, such as 5557",
            );
        }
        if let Some(host) = &config.metrics_prom_exporter_host
            && host.parse::<IpAddr>().is_err()
        {
            self.stop(
                "metricsPromExporterHost",
                "is not an IP address",
                "use a local address, or 0.0.0.0 for all interfaces",
            );
        }
        if let Err(what) = parse_labels(&config.metrics_label) {
            self.stop("metricsLabel", &what, "use comma-separated name:value pairs");
        }
    }

    fn retention(&mut self) {
        if let Err(what) = parse_hours(&self.config.delete_when) {
            self.stop("deleteWhen", &what, "list hours from 00 to 23, separated by semicolons");
        }
        if let Err(problem) = DelayLevels::parse(&self.config.message_delay_level) {
            self.stop(
                "messageDelayLevel",
                &format!("is invalid: {problem}"),
                "list durations such as 1s 5s 10m 2h, separated by spaces",
            );
        }
        let config = self.config;
        let (old, any, stop) = (
            config.disk_max_used_space_ratio,
            config.disk_space_clean_forcibly_ratio,
            config.disk_space_warning_level_ratio,
        );
        if old > any {
            self.warn(
                "diskMaxUsedSpaceRatio",
                &format!("is above diskSpaceCleanForciblyRatio={any}, so forced deletion starts first"),
                "keep diskMaxUsedSpaceRatio <= diskSpaceCleanForciblyRatio <= diskSpaceWarningLevelRatio",
            );
        }
        if any > stop {
            self.warn(
                "diskSpaceCleanForciblyRatio",
                &format!("is above diskSpaceWarningLevelRatio={stop}, so sends are rejected before space is freed"),
                "keep diskMaxUsedSpaceRatio <= diskSpaceCleanForciblyRatio <= diskSpaceWarningLevelRatio",
            );
        }
    }
}

/// Whether the store reserves this name in its root directory. The commitlog directory is not treated as reserved.
fn is_reserved(name: &str) -> bool {
    name.starts_with(SHARD_PREFIX) || matches!(name, "config" | LOCK | STORE_JSON)
}

/// Validates a cluster or broker name. RocketMQ accepts any text, but whitespace, commas and semicolons break the
/// column output and name lists of its tools.
fn check_name(text: &str) -> Result<(), String> {
    let refused = |c: &char| c.is_whitespace() || c.is_control() || matches!(c, ',' | ';' | '@');
    match text.chars().find(refused) {
        Some(bad) => Err(format!("contains the invalid character {bad:?}")),
        None if text.is_empty() || text.len() > GROUP_LENGTH_MAX => {
            Err(format!("must be 1 to {GROUP_LENGTH_MAX} bytes long"))
        }
        None => Ok(()),
    }
}

fn is_unconnectable(host: &str) -> bool {
    host.parse::<IpAddr>()
        .is_ok_and(|ip| ip.is_unspecified() || ip.is_multicast())
}

fn is_host(text: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let mistyped_address = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    text.parse::<IpAddr>().is_ok() || (!mistyped_address && text.len() <= 253 && text.split('.').all(label))
}

/// Splits `host:port` or `[v6]:port`. Returns `None` for any other form.
#[must_use]
pub fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let bare = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(host);
    let port: u16 = port.parse().ok().filter(|&port| port != 0)?;
    // Without brackets, an IPv6 address cannot be distinguished from its port.
    let bracketed_as_needed = (bare == host) != bare.contains(':');
    (is_host(bare) && bracketed_as_needed).then_some((bare, port))
}

/// Parses labels such as `zone:a,rack:7`.
///
/// # Errors
/// A label is malformed. The error message is appended after `key=value` in a configuration diagnostic.
pub fn parse_labels(text: &str) -> Result<Vec<(String, String)>, String> {
    let is_name = |name: &str| {
        let letter = |c: char| c.is_ascii_alphabetic() || c == '_';
        name.starts_with(letter) && name.chars().all(|c| letter(c) || c.is_ascii_digit())
    };
    let label = |text: &str| match text.split_once(':') {
        Some((name, value)) if is_name(name.trim()) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err(format!("contains {text:?}, which is not a valid label")),
    };
    text.split(',')
        .filter(|part| !part.trim().is_empty())
        .map(label)
        .collect()
}

/// Parses hours such as `04;16`.
///
/// # Errors
/// An entry is not an hour. The error message is appended after `key=value` in a configuration diagnostic.
pub fn parse_hours(text: &str) -> Result<Vec<u8>, String> {
    let hour = |text: &str| {
        text.parse::<u8>()
            .ok()
            .filter(|&hour| hour < 24)
            .ok_or_else(|| format!("contains {text:?}, which is not an hour from 00 to 23"))
    };
    text.split(';')
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .map(hour)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_need_a_host_and_a_port() {
        for good in ["127.0.0.1:9876", "b.example:65535", "[::1]:9876", "name_server-1:1"] {
            assert!(split_address(good).is_some(), "{good}");
        }
        for bad in [
            "127.0.0.1",
            "a:",
            "a:0",
            "a:70000",
            "999.1.1.1:1",
            "::1:9876",
            "http://a:1",
            "[a]:1",
            ":1",
            "a b:1",
        ] {
            assert!(split_address(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn hours_are_parsed_or_rejected() {
        assert_eq!(parse_hours("04;16"), Ok(vec![4, 16]));
        for bad in ["24", "4am", "04,16", "-1"] {
            assert!(parse_hours(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn labels_have_a_name_and_a_value() {
        let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            parse_labels("zone:a, rack:7:2,"),
            Ok(vec![label("zone", "a"), label("rack", "7:2")])
        );
        for bad in ["zone", "1zone:a", ":a", "zo-ne:a"] {
            assert!(parse_labels(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn paths_are_normalized_lexically() {
        assert_eq!(normalize(Path::new("/a/./b/../c/")), Path::new("/a/c"));
        assert_eq!(normalize(Path::new("../a")), Path::new("../a"));
    }
}
