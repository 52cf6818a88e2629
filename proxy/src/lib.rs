//! The gRPC service for RocketMQ 5.x clients. It translates each call into remoting requests to the brokers.
//!
//! The proxy runs on one event loop: [`Proxy::serve`] accepts connections, `grpc` frames messages, `service`
//! dispatches each call to its handler, and `brokers` sends requests to the cluster. Receipt handles and transaction
//! IDs are self-contained, so a client can continue on another proxy. The exception is messages whose invisible time
//! this proxy renews (`in_flight`).

mod access;
mod brokers;
mod clients;
pub mod config;
#[doc(hidden)]
pub mod decoders;
mod error;
pub mod grpc;
mod in_flight;
mod lite;
mod messages;
mod offsets;
pub mod program;
#[cfg(test)]
mod property_tests;
mod receipts;
mod receiving;
mod refusal;
mod remoting_port;
mod request_limits;
mod routes;
mod sending;
mod service;
mod settings;
mod transactions;
mod wire;

pub use error::Error;
pub use service::{Options, Proxy, start_in_background};
