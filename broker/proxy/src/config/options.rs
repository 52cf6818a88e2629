//! The settings of a proxy.

use crate::config::limits::Limits;
use auth::{Credentials, Guard};
use remoting::Balancers;
use remoting::address_server::AddressServer;
use remoting::tls::TlsOptions;
use std::net::SocketAddr;

/// Proxy configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// Name servers of the cluster, separated by `;`.
    pub name_servers: String,
    /// `namesrvDomain`. Its list replaces `name_servers`, which may then be empty.
    pub address_server: Option<AddressServer>,
    /// The address of the broker in this process, if the proxy is embedded.
    pub own_broker: Option<String>,
    /// Listen address for gRPC clients.
    pub listen: SocketAddr,
    /// Listen address for remoting clients, if enabled.
    pub remoting: Option<SocketAddr>,
    /// `enableRemotingLocalProxyGrpc`: whether the remoting port also serves gRPC clients.
    pub grpc_on_remoting_port: bool,
    /// `trustedLoadBalancers`.
    pub balancers: Balancers,
    /// `remotingAccessAddr`: the host advertised to remoting clients. Defaults to the address that each client
    /// connected to.
    pub remoting_name: Option<String>,
    /// Maximum size of a message body, in bytes.
    pub max_message_size: usize,
    pub limits: Limits,
    /// Authentication and authorization settings.
    pub guard: Guard,
    /// The proxy's own credentials. They must belong to a super user if authentication is enabled.
    pub credentials: Option<Credentials>,
    /// `allowAnonymousClients`: grants clients the permissions of `credentials` even though `guard` does not
    /// authenticate them.
    pub allow_anonymous: bool,
    /// Used only by a standalone proxy process.
    pub tls: TlsOptions,
}
