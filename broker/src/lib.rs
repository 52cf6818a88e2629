//! The broker process: startup, the request table, request handlers and metrics. It wires together the crates in the subdirectories.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod core;
mod handlers;
pub mod metrics;
pub mod serving;
pub mod startup;
mod waiting_sends;

pub use {config, metadata, replication, shard};
