//! What a core is made of, and how a broker comes to life: program, plan, start, registration.

pub mod admission;
pub mod broker;
pub mod checked_engine;
pub mod core;
pub mod dispatch;
mod lookups;
mod other_brokers;
pub mod plan;
pub mod program;
pub mod registration;
pub mod request_table;
pub mod resources;
pub mod settings;
pub mod shard;
pub mod start;
pub mod static_topics;
