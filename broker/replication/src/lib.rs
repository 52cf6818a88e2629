//! Slaves and their master: the log of each shard is copied, byte for byte, from the master's shard to the slave's.
//!
//! A slave opens one connection per shard to its master's HA port. The master sends new batches from the buffers that it wrote them
//! from, and splices older ones from the page cache. The slave checks each batch against its seal and the end of its own log, writes
//! it through the same writer, and reports its progress. After a reconnection replication continues where the slave's log ends.
//!
//! Metadata travels in the same logs. A slave whose log begins later than its master's first segment, since that is gone, gets what the
//! older ones said as records of its own before the first batch.
//!
//! The master may also be Apache's: see [`apache`].

pub mod agree;
pub mod apache;
mod connection;
mod controllers;
pub mod duty;
pub mod follower;
mod gaps;
mod heartbeat;
mod identity;
mod join;
mod known_controllers;
mod known_slaves;
mod last_word;
pub mod leader;
mod queue_floors;
mod reassembly;
pub mod reclaim;
pub mod registration;
pub mod replica;
pub mod replica_state;
pub mod slave_offsets;
mod state_files;
pub mod stop;
pub mod table_files;
mod wire;

pub use identity::enlist;
pub use join::{Original, find, join};
