//! The controller: elects the master of each replica group, so that a cluster fails over when a master dies.
//!
//! Controllers replicate the state of the groups through Raft. The leader receives all brokers' heartbeats and elects a
//! new master when one times out. As with Apache's DLedger controller, brokers and mqadmin use the same port as Raft. A
//! controller runs embedded in a name server or as its own process.
//!
//! Each layer uses only those before it: [`rules`], [`raft`], [`state`], [`tasks`] and `server`.

pub mod raft;
pub mod rules;
mod server;
pub mod state;
pub mod tasks;

pub use raft::members::MembershipError;
pub use raft::peers::{Peers, PeersError};
pub use server::lifecycle::StartError;
pub use server::memory;
pub use server::service::Service;
pub use state::controller::Controller;
pub use state::options::{Options, PeerAuthentication};

#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod simulation_tests;
