//! The controller: elects the master of each replica group, so that a cluster fails over when a master dies.
//!
//! Controllers replicate the state of the [`groups`] through Raft ([`raft`]). The leader receives all brokers'
//! heartbeats ([`liveness`]) and elects a new master when one times out. As with Apache's DLedger controller, brokers
//! and mqadmin use the same port as Raft. A controller runs embedded in a name server or as its own process.

mod access;
mod consent;
pub mod election;
pub mod groups;
mod heartbeats;
pub mod incarnation;
mod leadership;
mod lifecycle;
pub mod liveness;
mod masters;
mod members;
pub mod metrics;
mod metrics_snapshot;
mod newcomer;
mod options;
mod peer_requests;
pub mod peers;
mod pending_checks;
pub mod presence;
mod presences;
mod proposal;
pub mod raft;
mod reconfigure;
mod requests;
mod server;
mod service;
pub mod succession;
mod survey;
mod voting;

pub use lifecycle::StartError;
pub use members::MembershipError;
pub use options::{Options, PeerAuthentication};
pub use peers::{Peers, PeersError};
pub use server::Controller;
pub use service::Service;

#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod simulation_tests;
