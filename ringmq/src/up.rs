//! `ringmq up`: its options, and the choice between a single process, a cluster and deployment files.

use crate::layout::{self, Layout, Placement};
use crate::{Failure, cluster, deploy, existing, single};
use runtime::mounts;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;

/// Options of `ringmq up`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Cluster layout, one process per service: 2m2s, 3m3s, 2m-noslave...; without it, one broker runs in this process
    layout: Option<Layout>,
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = "ringmq-data")]
    pub(crate) data: PathBuf,
    /// Name server port; in a cluster, the first name server's
    #[arg(long, value_name = "PORT", default_value_t = 9876, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) namesrv_port: u16,
    /// Broker port (PORT - 2 is also used); in a cluster, the first broker's, and the others follow in steps of 20
    #[arg(long, value_name = "PORT", default_value_t = 10911, value_parser = clap::value_parser!(u16).range(3..))]
    pub(crate) port: u16,
    /// Port for gRPC clients
    #[arg(long, value_name = "PORT", default_value_t = proxy::config::DEFAULT_PORT, conflicts_with_all = ["systemd", "compose"], value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) grpc_port: u16,
    /// Port for the console, metrics and health checks; in a cluster, the first broker's, and the others follow
    #[arg(long, value_name = "PORT", default_value_t = 5557, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) http_port: u16,
    /// Address that clients use to reach this machine; a non-loopback address exposes the ports to the network
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1", value_parser = host)]
    pub(crate) host: IpAddr,
    // clap drops the requirement of `layout` beside an argument that conflicts with it.
    /// Broker address in routes, for a container with mapped ports; listens on all interfaces [default port: --port]
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with_all = ["layout", "host", "systemd", "compose"], value_parser = advertised)]
    pub(crate) advertise: Option<(String, Option<u16>)>,
    /// Broker address for clients outside a NAT, which use --namesrv-port + 1 as their name server; forward it to --port - 1; a NAT to this machine also needs --host or --advertise [default port: --port]
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with_all = ["layout", "name_servers", "detach", "systemd", "compose"], value_parser = advertised)]
    pub(crate) external: Option<(String, Option<u16>)>,
    /// Require authentication and create an admin user, saved in conf/tools.yml under --data; later runs stay secured
    #[arg(long)]
    pub(crate) secure: bool,
    /// Number of name servers in a cluster
    #[arg(long, value_name = "N", default_value_t = 1, requires = "layout", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) name_servers: u16,
    /// Exit once the cluster is ready, leaving it running
    #[arg(long, requires = "layout")]
    detach: bool,
    /// Write the configuration files, and a systemd unit per service into this directory; starts nothing
    #[arg(long, value_name = "DIR", requires = "layout", conflicts_with_all = ["detach", "compose"])]
    systemd: Option<PathBuf>,
    /// Write the configuration files, and a compose file and seccomp profile into this directory; starts nothing
    #[arg(long, value_name = "DIR", requires = "layout", conflicts_with = "detach")]
    compose: Option<PathBuf>,
    /// The fields whose options are on the command line.
    #[arg(skip)]
    pub(crate) explicit: Vec<String>,
}

impl Options {
    /// The address that a single broker and its name server listen on.
    pub(crate) fn bind_address(&self) -> String {
        match self.advertise {
            Some(_) => "0.0.0.0".to_owned(),
            None => layout::listen_on(self.host),
        }
    }

    /// The name server's port for the clients of `--external`.
    pub(crate) fn external_namesrv_port(&self) -> Option<u16> {
        self.external
            .as_ref()
            .map(|_address| self.namesrv_port.saturating_add(1))
    }

    /// The broker's port for the clients of `--external`. It lies between its other ports, so no other broker has it.
    pub(crate) fn external_broker_port(&self) -> Option<u16> {
        self.external.as_ref().map(|_address| self.port - 1)
    }

    pub(crate) fn note_explicit(&mut self, matches: &clap::ArgMatches) {
        let is_explicit = |id: &String| matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
        self.explicit = matches.ids().map(ToString::to_string).filter(is_explicit).collect();
    }
}

/// Parses an address or resolves a host name. Prefers IPv4, which RocketMQ's clients use to identify themselves.
fn host(text: &str) -> Result<IpAddr, String> {
    if let Ok(address) = text.trim_start_matches('[').trim_end_matches(']').parse() {
        return Ok(address);
    }
    let found =
        runtime::machine::resolve(text, 0).map_err(|error| format!("failed to resolve the host name: {error}"))?;
    let best = found.iter().find(|address| address.is_ipv4()).or(found.first());
    best.map(SocketAddr::ip)
        .ok_or_else(|| "the host name has no address".to_owned())
}

/// The host is not resolved, because only the clients need to know it.
fn advertised(text: &str) -> Result<(String, Option<u16>), String> {
    let (host, port) = match text.rsplit_once(':').filter(|_parts| !text.ends_with(']')) {
        Some((host, port)) => (host, Some(port)),
        None => (text, None),
    };
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let is_valid = match format!("{host}:1").parse::<SocketAddr>() {
        Ok(address) => !address.ip().is_unspecified(),
        // A number alone is a port without its host.
        Err(_not_an_address) => is_name && host.parse::<u32>().is_err(),
    };
    if !is_valid {
        return Err(
            "expected a host name or an IP address, such as localhost, 10.0.0.5:20911 or [::1]:20911".to_owned(),
        );
    }
    let port = port.map(str::parse::<NonZeroU16>).transpose();
    let port = port.map_err(|_invalid| "expected a port from 1 to 65535")?;
    Ok((host.to_owned(), port.map(NonZeroU16::get)))
}

/// Runs until a signal is received or, with `--detach`, until the cluster is ready.
///
/// # Errors
/// The configuration is invalid, or a service failed to start.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let first_broker = options
        .data
        .join(if options.layout.is_some() { "broker-a" } else { "broker" });
    mounts::check(&first_broker, &[])
        .map_err(|unmounted| format!("--data is not on its disk: {unmounted}; fix: {}", unmounted.fix()))?;
    existing::check_broker_store(&options.data)?;
    let Some(layout) = options.layout else {
        return single::run(options);
    };
    let options = existing::reconcile(layout, options)?;
    let placement = Placement {
        data: layout::absolute(&options.data)?,
        host: options.host,
        namesrv_port: options.namesrv_port,
        port: options.port,
        http_port: options.http_port,
        name_servers: options.name_servers,
        secure: options.secure,
    };
    if let Some(directory) = &options.systemd {
        return deploy::systemd(layout, &placement, &layout::absolute(directory)?);
    }
    if let Some(directory) = &options.compose {
        return deploy::compose(layout, &placement, &layout::absolute(directory)?);
    }
    cluster::up(layout, &placement, options.grpc_port, options.detach)
}
