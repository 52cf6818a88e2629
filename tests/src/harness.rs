//! Support for system tests with real processes: paths, ports, servers, and clients in other languages.
//!
//! Harness functions run only inside tests, so they panic on failure.

mod admin_table;
mod apache;
mod clients;
pub mod grpc_topics;
mod java_load;
mod paths;
mod ports;
mod process;
mod releases;
mod secured;
mod servers;
mod waits;

pub use admin_table::{Row, Values, read as admin_rows, run_row};
pub use apache::{apache_jars, apache_server};
pub use clients::{Client, Report, build_maven};
pub use java_load::{JavaLoad, assert_nothing_lost};
pub use paths::{binary, clients_dir, lock, workspace};
pub use ports::PortBlock;
pub use process::{Process, anonymous_bytes, counter, resident_bytes};
pub use releases::Release;
pub use secured::{Acl, Secured};
pub use servers::{Cluster, FlushMode, Proxy, Separate, Setup, Up, boot, write};
pub use waits::{Waits, minutes, seed, setting};
