//! Tiered storage in the broker. The crate `tiered` defines what the bucket contains.
//!
//! The master of each shard runs one [`task`], which alternates between [`upload`] and [`maintenance`]. Both change the
//! bucket only through the [`writer`]. Every replica keeps a copy of the catalog, and serves old messages through the
//! [`reader`].
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod cache;
mod draft;
mod error;
mod feature;
mod fetcher;
mod full_bucket;
mod full_slave;
mod lineage;
mod lookups;
mod maintenance;
mod ownership;
mod provenance;
mod read_ahead;
mod read_only;
mod reader;
pub mod report;
mod retention;
mod scan;
mod search;
mod shared;
mod slave_check;
mod state;
mod task;
mod upload;
mod writer;

pub use error::{Error, Refusal};
pub use feature::{HOLDER, TieredShard};
pub use lookups::Found;
pub use shared::Shared;
