//! The broker's configuration: RocketMQ's keys, read from a properties file.
//!
//! The order of precedence is command line, file, environment, default. An unsafe invalid value, a misspelled key or a
//! feature that the broker cannot run without prevents startup, and is reported with its file, line, key and fix. Other
//! keys of RocketMQ that have no effect are accepted, so that its files load. They are reported with their class:
//! tuning of its implementation, or overruled by a guarantee.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod access;
mod add_on_keys;
mod broker_keys;
pub mod collector;
mod commitlog_paths;
pub mod dledger;
mod error;
mod finding;
mod from_text;
mod history;
mod kinds;
mod load;
mod machine_defaults;
pub mod memory;
mod name_servers;
mod network_keys;
mod notes;
mod obsolete_keys;
mod overruled_keys;
pub mod plain_acl;
pub mod plan;
pub mod preflight;
mod reference;
pub mod resources;
mod rules;
pub mod settings;
mod store_keys;
mod update;
mod used_keys;

pub use error::Error;
pub use finding::{Finding, Severity};
pub use load::Sources;
pub use machine_defaults::Machine;
pub use reference::reference;
pub use rules::{parse_hours, parse_labels, protections_off, split_address};
pub use update::{UpdateError, Updated};
pub use used_keys::{
    BrokerConfig, BrokerRole, ConsoleAccess, ExporterType, FlushDiskType, IoPathChoice, LogWriterChoice, TieredLevel,
    WritePathChoice,
};

use remoting::config_table::{ConfigTable, Key, Kind, Status};
use remoting::tls::TlsOptions;
use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

/// Returns the table of all keys.
pub fn table() -> &'static ConfigTable {
    static TABLE: LazyLock<ConfigTable> = LazyLock::new(|| ConfigTable {
        program: "mqbroker",
        // Built once and kept for the life of the process.
        keys: Vec::leak(FAMILIES.iter().copied().flatten().map(|key| listed(*key)).collect()),
        obsolete: &[],
    });
    &TABLE
}

/// Makes ignored keys updatable at runtime, so that scripts written for RocketMQ keep working. Path keys are excluded,
/// because a remote client must not be able to write a path into a configuration file that another program may read.
fn listed(key: Key) -> Key {
    match key.status {
        Status::Used | Status::RefusedUnlessDefault(_) => key,
        _ if key.kind == Kind::Path => key,
        Status::Accepted(_) | Status::Overruled(_) => key.updatable(),
    }
}

/// The key tables, in the order of the reference page.
const FAMILIES: [&[Key]; 12] = [
    used_keys::USED,
    broker_keys::REFUSED,
    store_keys::REFUSED,
    network_keys::REFUSED,
    obsolete_keys::REFUSED,
    overruled_keys::OVERRULED,
    broker_keys::ACCEPTED,
    store_keys::ACCEPTED,
    network_keys::ACCEPTED,
    network_keys::AUTH_ACCEPTED,
    add_on_keys::ACCEPTED,
    obsolete_keys::OBSOLETE,
];

impl BrokerConfig {
    /// How long a stopping broker keeps serving, if enableShutdownGracefully is set.
    #[must_use]
    pub fn shutdown_wait(&self) -> Option<Duration> {
        let wait = Duration::from_secs(self.shutdown_wait_time_seconds.max(0).unsigned_abs());
        self.enable_shutdown_gracefully.then_some(wait)
    }

    /// The port for clients that use the VIP channel.
    #[must_use]
    pub fn vip_port(&self) -> u16 {
        self.listen_port.saturating_sub(2)
    }

    /// The name of each port in `listeners`. Loading rejects an invalid value.
    #[must_use]
    pub fn listener_ports(&self) -> std::collections::BTreeMap<u16, String> {
        remoting::address::parse_listeners(&self.listeners).unwrap_or_default()
    }

    /// The `host:port` address advertised in routes.
    #[must_use]
    pub fn broker_address(&self) -> String {
        self.advertised.clone().unwrap_or_else(|| self.bound_address())
    }

    /// brokerIP1 and listenPort as the broker was started with them.
    #[must_use]
    pub fn bound_address(&self) -> String {
        address_text(&self.broker_ip1, self.listen_port)
    }

    #[must_use]
    pub fn tls(&self) -> TlsOptions {
        TlsOptions {
            server_mode: self.tls_server_mode.clone(),
            config_file: self.tls_config_file.clone(),
            outgoing: self.use_tls,
            ..TlsOptions::default()
        }
    }

    /// The bucket of tiered storage; `None` if it is not configured.
    ///
    /// # Errors
    /// One of its keys is missing or invalid.
    pub fn bucket(&self) -> Result<Option<objects::Location>, objects::InvalidKey> {
        objects::Location::from_keys(|key| self.settings.text(key))
    }

    /// The `host:port` address advertised to slaves.
    #[must_use]
    pub fn ha_server_address(&self) -> String {
        address_text(&self.broker_ip2, self.ha_listen_port)
    }

    /// The value of controllerAddr; empty if unset.
    #[must_use]
    pub fn controllers(&self) -> &str {
        self.controller_addr.as_deref().unwrap_or_default()
    }

    /// The peers whose PROXY headers are trusted.
    #[must_use]
    pub fn balancers(&self) -> remoting::Balancers {
        remoting::Balancers::parse(&self.trusted_load_balancers).expect("validated when the configuration was loaded")
    }

    /// Whether this broker is the preferred master of its DLedger group.
    #[must_use]
    pub fn is_preferred_leader(&self) -> bool {
        self.enable_dledger_commit_log && self.preferred_leader_id == self.dledger_self_id
    }

    /// Whether clients' queries by key use the key index.
    #[must_use]
    pub fn reads_key_index(&self) -> bool {
        (self.index_file_read_enable && self.index_file_write_enable) || self.index_rocksdb_enable
    }

    /// The hours of the day at which old segments are deleted.
    #[must_use]
    pub fn delete_hours(&self) -> Vec<u8> {
        // Validated when the configuration was loaded.
        parse_hours(&self.delete_when).unwrap_or_default()
    }

    /// Returns the effective keys and values, sorted by key, for `-p` and GET_BROKER_CONFIG. Obsolete keys and those of
    /// optional components are omitted.
    #[must_use]
    pub fn effective(&self) -> Vec<(&'static str, &str)> {
        let omitted = [obsolete_keys::OBSOLETE, obsolete_keys::REFUSED, add_on_keys::ACCEPTED].concat();
        let is_omitted = |name| omitted.iter().any(|key| key.name == name);
        let mut values: Vec<_> = self
            .settings
            .all()
            .filter(|(key, _text)| !is_omitted(key.name))
            .map(|(key, text)| (key.name, text))
            .collect();
        values.sort_unstable();
        values
    }

    /// Formats [`BrokerConfig::effective`] as `key=value` lines.
    #[must_use]
    pub fn effective_text(&self) -> String {
        remoting::properties_file::to_text(self.effective())
    }

    /// Like [`BrokerConfig::effective_text`], for a broker that an election has given this ID in routes. As in RocketMQ,
    /// `brokerRole` and `brokerId` then show its current role.
    #[must_use]
    pub fn elected_text(&self, broker_id: i64) -> String {
        let (role, id) = (
            if broker_id == 0 { "SYNC_MASTER" } else { "SLAVE" },
            broker_id.to_string(),
        );
        remoting::properties_file::to_text(self.effective().into_iter().map(|(key, value)| match key {
            "brokerRole" => (key, role),
            "brokerId" => (key, id.as_str()),
            _ => (key, value),
        }))
    }

    /// Formats the keys that `-m` prints as `key=value` lines.
    #[must_use]
    pub fn important_text(&self) -> String {
        self.settings.important_text()
    }
}

impl fmt::Debug for BrokerConfig {
    /// Prints only the name and address: the full configuration would add about 100 kB to a log line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BrokerConfig({} at {})", self.broker_name, self.broker_address())
    }
}

fn address_text(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
pub(crate) mod tests;
