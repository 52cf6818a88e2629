//! The controller: it says which broker of a group is master, so that a cluster goes on when a master dies.
//!
//! Controllers agree by Raft ([`raft`]) on the [`groups`]. The one that leads hears the heartbeats of all brokers ([`liveness`]) and elects
//! another master when one is silent. Brokers and mqadmin ask on the port where controllers talk to each other, as with Apache's DLedger
//! controller. Where it runs is up to the program: in a name server, or alone.

mod access;
pub mod election;
pub mod groups;
mod heartbeats;
pub mod incarnation;
pub mod liveness;
mod masters;
mod members;
mod newcomer;
pub mod peers;
pub mod raft;
mod reconfigure;
mod requests;
mod server;
mod service;
mod survey;

pub use access::PeerAuthentication;
pub use peers::Peers;
pub use server::{Controller, Options, StartError};
pub use service::Service;

#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod simulation_tests;
