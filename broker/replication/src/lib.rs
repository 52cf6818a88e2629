//! Master-slave replication: each shard's log is replicated byte for byte from the master to the slave.
//!
//! A slave opens one connection per shard to its master's HA port. The master sends new batches from its write buffers,
//! and splices older ones from the page cache. The slave verifies each batch against its seal and the end of its own
//! log, appends it through the normal writer, and reports its progress. After a reconnection, replication resumes at
//! the end of the slave's log.
//!
//! Metadata travels in the same logs. If the master has deleted its oldest segments, a new slave receives a snapshot of
//! the metadata before the first batch.
//!
//! The master may also be an Apache broker: see [`apache`].
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod apache;
mod connection;
mod controller_client;
pub mod controller_session;
pub mod coordination;
pub mod divergence;
mod dns_lookup;
mod error;
pub mod fallback_address;
mod flow_control;
mod gaps;
pub mod gate;
mod heartbeat;
mod identity;
pub mod in_flight;
mod join;
mod known_controllers;
mod known_slaves;
pub mod listener_addresses;
pub mod lock_quorum;
pub mod log_trust;
pub mod master;
pub mod master_lookup;
mod members;
mod name_server_requests;
mod persisted_sync_state;
pub mod possible_loss;
mod queue_floors;
mod reassembly;
pub mod registration;
pub mod registration_status;
pub mod replica;
pub mod replica_state;
pub mod resync;
pub mod slave;
pub mod slave_offsets;
pub mod stale_logs;
mod state_files;
pub mod stop;
pub mod survey;
pub mod table_files;
pub mod tail_recovery;
mod transfer_schedule;
mod wire;

pub use controller_client::ControllerError;
pub use error::Error;
pub use identity::register_identity;
pub use join::{ReplicationSource, join};
