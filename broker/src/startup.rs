//! The life cycle of a broker process, from its command line to its shutdown.

pub mod broker;
mod dledger;
mod error;
mod initial_user;
mod own_name;
mod plain_acl;
mod ports;
pub mod program;
pub mod start;

pub use error::StartError;

#[cfg(test)]
mod idle_tests;
