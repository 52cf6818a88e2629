//! The gRPC service for RocketMQ 5.x clients. It translates each call into remoting requests to the brokers.
//!
//! `server` accepts connections and spreads them over `threads`, `grpc` frames messages, `calls` dispatches each call to
//! its handler, `cluster` tracks routes, and `brokers` sends requests. Receipt handles and transaction IDs are
//! self-contained, so a client can continue on another proxy. The exception is messages whose invisible time this proxy
//! renews (`in_flight`).

mod access;
mod acks;
mod brokers;
mod cache;
mod caller;
mod calls;
mod client_locks;
mod client_pages;
mod client_version;
mod clients;
mod cluster;
pub mod config;
#[cfg(any(test, feature = "fuzzing"))]
pub mod decoders;
mod error;
mod group_configs;
pub mod grpc;
mod grpc_error;
mod http2;
mod in_flight;
mod launch;
mod lifecycle;
mod limits;
mod lite;
mod long_polls;
mod memory;
mod messages;
mod name_servers;
mod offer;
mod offsets;
mod options;
mod plan;
mod popping;
mod ports;
pub mod program;
#[cfg(test)]
mod property_tests;
mod receipt;
mod receipts;
mod receiving;
mod refusal;
mod registration;
mod remoting_port;
mod renewal;
mod request_limits;
mod request_memory;
mod routes;
mod scope;
mod send_properties;
mod send_target;
mod sending;
mod server;
mod service;
mod sessions;
mod settings;
mod shutdown;
#[cfg(test)]
mod simulation_tests;
pub mod status;
mod subscription;
mod threads;
mod topic_route;
mod transactions;
mod unread;
mod wire;
mod work;

pub use error::Error;
pub use launch::start_in_background;
pub use lifecycle::Worker;
pub use limits::Limits;
pub use memory::memory_usage;
pub use options::Options;
pub use plan::{Plan, Resources};
pub use service::Proxy;
