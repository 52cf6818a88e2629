//! The HTTP port beside a broker: metrics for Prometheus, health, and the console.
//!
//! [`beside`] serves it on a thread of its own. `server` takes the connections, `site` says what a path answers, `guard` who may use the
//! console, `sessions` who has signed in, `commands` what its pages may ask of the cluster; the pages are files in `page/`, as browsers read
//! them. All that is known of the broker and its cluster comes through [`Source`].

mod commands;
#[doc(hidden)]
pub mod decoders;
mod guard;
mod page;
mod query;
mod server;
mod sessions;
mod site;

pub use server::{Options, beside};

use auth::Credentials;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

/// What a [`Source`] answers later.
pub type Later<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// What is known of the broker and its cluster.
pub trait Source {
    /// Who may use the console now.
    fn rules(&self) -> Rules;

    /// The metrics with these names, or all, in Prometheus' text format; or why there are none.
    fn metrics(&self, names: Vec<String>) -> Later<'_, Result<String, String>>;

    /// How the broker is.
    fn health(&self) -> Later<'_, Health>;

    /// Whether somebody with this name and password may use the console; or why not.
    fn sign_in(&self, credentials: Credentials, peer: IpAddr) -> Later<'_, Result<(), String>>;

    /// Whether a user at this address may read the metrics.
    fn may_read_metrics(&self, credentials: Credentials, peer: IpAddr) -> Later<'_, Result<(), String>>;

    /// What mqadmin prints for these arguments, with its name before them, when somebody with these credentials asks.
    fn ask(
        &self,
        arguments: Vec<String>,
        credentials: Option<Credentials>,
        peer: IpAddr,
    ) -> Later<'_, Result<Vec<u8>, Trouble>>;
}

/// How a broker is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It opens its store, or waits for its master.
    Starting,
    /// It answers. What keeps it from taking messages, if anything does.
    Serves(Vec<String>),
    /// It does not answer, and why.
    StandsStill(String),
}

/// Why a question to the cluster has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// What has happened.
    pub cause: String,
    /// What helps.
    pub fix: String,
}

/// Who may use the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Of those who need not sign in.
    pub access: Access,
    /// Whether people sign in.
    pub signs_in: bool,
    /// Whether `/metrics` needs a user.
    pub guards_metrics: bool,
    /// Names that browsers may reach it by, beside addresses and `localhost`.
    pub names: Vec<String>,
}

/// Who may use the console of a cluster that asks nobody who they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// People at this machine.
    Local,
    /// Whoever reaches the port.
    All,
    /// Nobody, also where people sign in.
    Off,
}
