//! mqstore: reads the files of a RingMQ or Apache store, even while its broker is running. Only `repair --apply`
//! modifies a store; `import`, `export`, `reshard` and `backup restore` create new ones.

/// Replaces the standard macro in this crate, so that user data cannot add a row to any table.
macro_rules! writeln {
    ($($arguments:tt)*) => { mqadmin::write_escaped!($($arguments)*) };
}

pub mod apache_store;
pub mod backup;
pub mod cli;
mod commitlog_paths;
pub mod diff;
pub mod dump;
mod entry_sums;
pub mod export;
pub mod extract;
pub mod fates;
pub mod files;
pub mod filter;
pub mod findings;
pub mod import;
mod key_pages;
mod key_sums;
pub mod migrate;
pub mod open;
mod overlap;
pub mod pending;
pub mod quarantine;
mod read_ahead;
pub mod record_file;
pub mod repair;
pub mod resend;
pub mod reshard;
pub mod retries;
pub mod scan;
pub mod stats;
#[cfg(test)]
mod tests;
mod tiered;
pub mod verify;
pub mod verify_apache;
pub mod walk;
pub mod window;

pub use cli::{command_line, run};
