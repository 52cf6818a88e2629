//! Startup errors and request errors of the name server.

use crate::kv_config;
use crate::route_table::RouteError;
use auth::CredentialsError;
use controller::PeersError;
use protocol::body::BodyError;
use protocol::header::HeaderError;
use protocol::response_code::ResponseCode;
use remoting::UpdateError;
use remoting::config_table::ConfigError;
use runtime::mounts::Unmounted;
use std::io;
use std::net::SocketAddr;

/// Why a name server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An invalid configuration value.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// A required path is empty.
    #[error("{key} is empty; fix: set it to a path, or remove the line")]
    NoPath { key: &'static str },
    #[error("{key} is not on its disk: {source}; fix: {}", source.fix())]
    Unmounted { key: &'static str, source: Unmounted },
    /// A file that cannot be read or written.
    #[error("{what} {path}: {error}")]
    File {
        /// The failed operation, such as "failed to read".
        what: &'static str,
        path: String,
        error: io::Error,
    },
    /// The KV config file is not valid.
    #[error("failed to parse the KV config {path}: {error}; fix: repair or remove the file")]
    KvConfig { path: String, error: BodyError },
    /// `bindAddress` is not an IP address.
    #[error("bindAddress={value} is not an IP address")]
    BindAddress { value: String },
    #[error("listeners={value} {problem}; fix: {fix}")]
    Listeners {
        value: String,
        problem: &'static str,
        fix: &'static str,
    },
    /// A configured account cannot be parsed.
    #[error("invalid {key}: {source}")]
    Credentials {
        key: &'static str,
        source: CredentialsError,
    },
    /// Authentication is enabled, but no account is configured.
    #[error(
        "authenticationEnabled=true requires an account; fix: set innerClientAuthenticationCredentials to the \
         brokers' value"
    )]
    NoAccount,
    /// The port is in use, or the address is not local.
    #[error("failed to listen on {address}: {error}; {}", match error.kind() {
        io::ErrorKind::AddrNotAvailable => "fix: wait for the network, or set bindAddress to a local address",
        _ => "is another name server running? set listenPort and listeners to free ports",
    })]
    Listen { address: SocketAddr, error: io::Error },
    /// The controller's peer list is invalid.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// The controller failed to start.
    #[error(transparent)]
    Controller(#[from] controller::StartError),
}

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Header(#[from] HeaderError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Route(#[from] RouteError),
    #[error("{0}")]
    KvFull(#[from] kv_config::Full),
    #[error("{0}")]
    Update(#[from] UpdateError),
    #[error("failed to save the change to {path}: {error}")]
    Save { path: String, error: io::Error },
    #[error("{remark}")]
    Rule { code: ResponseCode, remark: String },
}

impl Refusal {
    pub(crate) fn rule(code: ResponseCode, remark: impl Into<String>) -> Refusal {
        Refusal::Rule {
            code,
            remark: remark.into(),
        }
    }

    /// The response code that RocketMQ's name server uses for this error.
    pub(crate) fn code(&self) -> ResponseCode {
        match self {
            Refusal::Rule { code, .. } => *code,
            Refusal::Update(UpdateError::Config(ConfigError::NotUpdatable { .. } | ConfigError::Protected { .. })) => {
                ResponseCode::NO_PERMISSION
            }
            _ => ResponseCode::SYSTEM_ERROR,
        }
    }
}
