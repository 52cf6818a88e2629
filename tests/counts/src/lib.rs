//! Fixed sequences of requests, for counting the work that a broker does for each.
//!
//! The program of this crate counts with Valgrind. The broker's own tests count allocations with the same requests.

mod client;
mod session;
mod workloads;

pub use session::{QUEUES, Session, broker_config};
pub use workloads::Workload;
