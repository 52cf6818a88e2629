//! Connections for every process that uses RocketMQ's remoting protocol.
//!
//! The connection types belong to one core and never leave its thread: [`Connections`] holds the connections of a core,
//! [`serve`] accepts new ones, a [`Handler`] receives their requests, [`Connection`] sends the responses, and
//! [`RpcClient`] maintains connections to other servers.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod access;
pub mod address;
pub mod address_server;
mod balancers;
pub mod command_line;
pub mod config_file;
pub mod config_table;
mod connection;
mod connections;
pub mod environment;
mod http_stream;
mod memory;
mod output;
pub mod own_address;
mod pending;
mod persisted_settings;
pub mod properties_file;
pub mod published;
mod repeats;
mod rpc_client;
pub mod secrets;
mod server;
mod signed;
mod sniff;
pub mod tls;
mod too_old;
pub mod user_text;

pub use balancers::{Balancers, Opening};
pub use connection::{CloseReason, Connection, ConnectionId, GrpcService, Handler};
pub use connections::{Connections, Limits, Statistics};
pub use http_stream::{HttpStream, HttpTasks};
pub use memory::{Memory, MemorySizes, Uploads};
pub use pending::{Invocation, RequestError};
pub use persisted_settings::{PersistedSettings, UpdateError, update_remark};
pub use repeats::{count_failure, log_closed, log_rejected};
pub use rpc_client::{NoRequests, RpcClient};
pub use server::{accept_all, serve};
pub use sniff::OtherProtocol;
pub use too_old::TooOld;

#[cfg(test)]
mod connection_tests;
