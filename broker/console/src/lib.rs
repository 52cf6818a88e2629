//! The broker's HTTP port: Prometheus metrics, health checks and the web console.
//!
//! [`start_in_background`] serves it on a dedicated thread. `server` accepts connections, `site` routes requests,
//! `guard` controls access, `sessions` tracks signed-in users, and `commands` lists the allowed mqadmin commands. The
//! pages are static files in `page/`, with no build step. All broker and cluster data comes through [`Source`].

mod commands;
#[cfg(feature = "fuzzing")]
pub mod decoders;
mod guard;
mod page;
mod server;
mod sessions;
mod site;

pub use server::{Options, start_in_background};

use auth::{Credentials, PasswordWatch};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

/// The boxed future that [`Source`] methods return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The broker's reason for rejecting a user. It is shown to that user.
pub type Rejection = Box<dyn std::error::Error>;

/// The broker has no metrics yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the broker is still starting")]
pub struct StillStarting;

/// The console's source of broker and cluster data.
pub trait Source {
    /// Returns the current access rules.
    fn rules(&self) -> Rules;

    /// Returns the named metrics, or all if `names` is empty, in the Prometheus text format.
    fn metrics(&self, names: Vec<String>) -> BoxFuture<'_, Result<String, StillStarting>>;

    /// Returns the broker's health.
    fn health(&self) -> BoxFuture<'_, Health>;

    /// Verifies a user name and password for the console. The session lasts until the watch is revoked.
    fn sign_in(&self, credentials: Credentials, peer: IpAddr) -> BoxFuture<'_, Result<PasswordWatch, Rejection>>;

    /// Whether this user is known to lack the permission to read the state of the cluster. This only selects the pages.
    fn is_restricted(&self, _credentials: Credentials, _peer: IpAddr) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    /// Whether a user at this address may read the metrics.
    fn may_read_metrics(&self, credentials: Credentials, peer: IpAddr) -> BoxFuture<'_, Result<(), Rejection>>;

    /// Runs mqadmin as the user with these credentials and returns its output. The first argument is the command name.
    fn run_command(
        &self,
        arguments: Vec<String>,
        credentials: Option<Credentials>,
        peer: IpAddr,
    ) -> BoxFuture<'_, Result<CommandOutput, CommandError>>;
}

/// The health of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// The broker is opening its store or waiting for its master.
    Starting,
    /// The broker is responsive. Lists any problems that prevent it from accepting messages.
    Serving(Vec<String>),
    /// The broker is unresponsive. The string gives the reason.
    Stalled(String),
}

/// The result of an mqadmin command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    pub document: Vec<u8>,
    /// False if the document or the warnings report a problem.
    pub is_success: bool,
    /// The broker name and the kind of each gap in the result.
    pub warnings: std::collections::BTreeSet<(String, String)>,
}

/// The failure of an mqadmin command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandError {
    pub cause: String,
    /// The suggested remedy.
    pub fix: String,
    /// The parts of `cause`, each with its server if it has one. The pages translate these.
    pub causes: Vec<(Option<String>, String)>,
    /// The servers that have the change despite the error.
    pub done: Vec<String>,
}

/// Access rules of the HTTP port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub access: Access,
    /// Whether users must sign in.
    pub requires_sign_in: bool,
    /// Whether `/metrics` requires authentication.
    pub metrics_require_auth: bool,
    /// Allowed host names, in addition to IP addresses and `localhost`.
    pub names: Vec<String>,
}

/// Which clients may use the console when authentication is disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only clients on this machine.
    Local,
    /// Any client that can reach the port.
    All,
    /// The console is disabled, even if authentication is enabled.
    Off,
}
