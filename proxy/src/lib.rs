//! The gRPC service of RocketMQ 5.x clients: each call becomes requests of the remoting protocol to the brokers of a cluster.
//!
//! All of it runs on one event loop: [`Proxy::serve`] takes connections, `grpc` frames their messages, `service` finds the handler
//! of a call, and `brokers` asks the cluster. It keeps no state that a client could miss: receipt handles and transaction ids say
//! all that another proxy needs to go on, but for messages whose time this one renews (`in_hand`).

mod access;
mod brokers;
mod clients;
pub mod config;
#[doc(hidden)]
pub mod decoders;
mod grpc;
mod in_hand;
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

pub use service::{Options, Proxy, beside};
