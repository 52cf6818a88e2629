//! The life of a broker process, from its command line to its shutdown.

pub mod broker;
mod dledger;
mod plain_acl;
pub mod program;
pub mod start;

#[cfg(test)]
mod idle_tests;
