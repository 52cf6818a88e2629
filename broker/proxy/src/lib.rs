//! The gRPC service for RocketMQ 5.x clients. It translates each call into remoting requests to the brokers.
//!
//! Each layer uses only those before it: `api`, `config`, `transport`, `cluster`, `clients`, `service` (the state that
//! handlers share), `calls` and `remoting_port`, and `server`.
//!
//! Receipt handles and transaction IDs are self-contained, so a client can continue on another proxy. The exception is
//! messages whose invisible time this proxy renews (`clients::in_flight`).

mod api;
mod calls;
mod clients;
mod cluster;
pub mod config;
#[cfg(any(test, feature = "fuzzing"))]
pub mod decoders;
pub mod program;
#[cfg(test)]
mod property_tests;
mod remoting_port;
pub mod server;
mod service;
mod shutdown;
#[cfg(test)]
mod simulation_tests;
mod threads;
pub mod transport;
mod work;

pub use config::error::Error;
pub use config::limits::Limits;
pub use config::memory::memory_usage;
pub use config::options::Options;
pub use config::plan::{Plan, Resources};
pub use server::launch::start_in_background;
pub use server::lifecycle::Worker;
pub use service::Proxy;
