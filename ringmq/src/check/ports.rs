//! Finds the ports that a proxy shares with a broker, with another proxy or with itself.

use broker::config::{BrokerConfig, ExporterType, Finding, Severity, dledger};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A server runs without its metrics if this port is in use.
pub(super) const METRICS_KEY: &str = "metricsPromExporterPort";

/// An address that a server listens on.
pub(super) struct Listener {
    pub(super) file: PathBuf,
    pub(super) key: &'static str,
    pub(super) address: SocketAddr,
    pub(super) is_proxy: bool,
}

impl Listener {
    fn overlaps(&self, other: &Listener) -> bool {
        let (own, other) = (self.address, other.address);
        let shares_ip = own.ip() == other.ip() || own.ip().is_unspecified() || other.ip().is_unspecified();
        shares_ip && own.port() == other.port() && own.port() != 0
    }
}

pub(super) fn of_broker(file: &Path, config: &BrokerConfig) -> Vec<Listener> {
    let ip = config.bind_address.parse().expect("validated when it was loaded");
    let mut ports = vec![
        ("listenPort", config.listen_port),
        ("listenPort - 2", config.vip_port()),
        ("haListenPort", config.ha_listen_port),
    ];
    ports.extend(config.listener_ports().into_keys().map(|port| ("listeners", port)));
    if config.enable_dledger_commit_log {
        ports.extend(dledger::peers(config).map(|peers| ("dLegerPeers", peers.own_port())));
    }
    let mut addresses: Vec<_> = (ports.into_iter().map(|(key, port)| (key, SocketAddr::new(ip, port)))).collect();
    if config.metrics_exporter_type == ExporterType::Prom {
        addresses.extend((ringmq::http::addresses(config).into_iter()).map(|address| (METRICS_KEY, address)));
    }
    let listener = |(key, address)| Listener {
        file: file.to_owned(),
        key,
        address,
        is_proxy: false,
    };
    addresses.into_iter().map(listener).collect()
}

/// Returns the conflicts that involve a proxy. [`super::together`] compares the brokers.
pub(super) fn conflicts(listeners: &[Listener]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (at, proxy) in listeners.iter().enumerate().filter(|(_at, listener)| listener.is_proxy) {
        let mut others = listeners.iter().enumerate();
        let other = others.find(|(place, other)| (*place < at || !other.is_proxy) && proxy.overlaps(other));
        let Some((_place, other)) = other else { continue };
        let severity = match proxy.key == METRICS_KEY && other.key == METRICS_KEY {
            true => Severity::Warning,
            false => Severity::Stop,
        };
        let (file, other_file, key) = (proxy.file.display(), other.file.display(), proxy.key);
        let (port, whose) = (proxy.address.port(), if other.is_proxy { "proxy" } else { "broker" });
        let text = format_args!(
            "{file} conflicts with {other_file}: {key} needs port {port}, which is that {whose}'s {}; fix: set {key} to \
             another port",
            other.key
        );
        found.push(Finding::new(severity, text));
    }
    found
}
