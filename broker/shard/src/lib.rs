//! The broker's storage layer: appends, commit and replica waits, consumer offsets, and messaging between cores.
//!
//! Each core has one [`context::Context`], one [`core_shard::CoreShard`] for each shard that it serves, and one
//! [`store::MessageStore`], which reaches the shards of all cores. Features that are built on a shard implement
//! [`feature::Feature`]; this crate knows none of them.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod added_queues;
pub mod addressee;
pub mod admission;
pub mod caches;
pub mod checked_engine;
pub mod consumer_offsets;
pub mod context;
pub mod control;
pub mod core_shard;
pub mod deletion;
mod expiry_clock;
pub mod feature;
mod group_activity;
pub mod group_refusals;
pub mod in_flight_copies;
pub mod key_watch;
pub mod listeners;
pub mod lost_messages;
pub mod map;
pub mod memory;
pub mod message;
pub mod orphan_queues;
pub mod other_brokers;
pub mod phase;
pub mod pull_offsets;
pub mod queue_reads;
pub mod queue_scan;
mod quota_subjects;
pub mod quotas;
pub mod read_histories;
pub mod read_memory;
pub mod read_throttle;
mod removed_messages;
pub mod replies;
mod request_subscriptions;
pub mod requests;
pub mod response;
pub mod retention;
pub mod retry;
pub mod slave_state;
mod slave_waits;
pub mod slaves;
mod slow_consumers;
pub mod stale_positions;
pub mod store;
mod subscription_table;
pub mod suspension;
