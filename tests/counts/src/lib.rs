//! Fixed sequences of requests, for counting the work that a broker does for each.
//!
//! The program of this crate counts with Valgrind, or with the kernel's counters. The broker's own tests count
//! allocations with the same requests.

mod client;
mod session;
mod traffic;
mod workloads;

pub use session::{QUEUES, Session, broker_config, default_broker_config};
pub use traffic::{PRODUCERS, Traffic, wake_cores, write_backlog};
pub use workloads::Workload;
