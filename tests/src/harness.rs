//! Support for system tests with real processes: paths, ports, servers, and clients in other languages.
//!
//! Most tests use a ready-made cluster: [`Separate`], [`Secured`] or [`Up`]. For another topology, describe each server
//! with a [`Config`]. Writing it returns a [`Server`], and booting that returns a [`Process`].
//!
//! Harness functions run only inside tests, so they panic on failure.

mod admin_table;
mod apache;
mod cgroup;
mod clients;
mod clusters;
mod config;
mod driver;
pub mod grpc_topics;
mod java_load;
mod pairs;
mod paths;
mod ports;
mod process;
mod recorders;
mod releases;
mod secured;
mod server;
mod waits;

pub use admin_table::{Row, Values, read as admin_rows, run_row};
pub use apache::apache_jars;
pub use cgroup::MemoryCgroup;
pub use clients::libraries::{Library, Mode};
pub use clients::{Client, Report, SHORT_RUN, build_maven};
pub use clusters::{Cluster, FlushMode, Proxy, Separate, Setup, Up};
pub use config::Config;
pub use driver::{Consumer, Delivery, Driver};
pub use java_load::{JavaLoad, assert_nothing_lost};
pub use pairs::Pairs;
pub use paths::{binary, clients_dir, lock, profile_dir, workspace, write};
pub use ports::PortBlock;
pub use process::{Process, anonymous_bytes, counter, resident_bytes};
pub use recorders::{Recorder, Sender};
pub use releases::Release;
pub use secured::{Acl, Secured};
pub use server::{Programs, Server, boot};
pub use waits::{Waits, await_that, minutes, seed, setting};
