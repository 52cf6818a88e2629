//! Fixed sequences of requests, for counting the work that a broker does for each.
//!
//! The program of this crate counts with Valgrind, or with the kernel's counters. The broker's own tests count
//! allocations with the same requests.

mod client;
mod session;
mod traffic;
mod workloads;

pub use client::{Client, Request, Response, length};
pub use session::{BROKER, QUEUES, Session, broker_config, commit_request, create_topic, default_broker_config};
pub use traffic::{PRODUCERS, Traffic, wake_cores, write_backlog};
pub use workloads::Workload;
