//! The implementation of mqadmin, which administers a cluster over the network, and mqstore, which works on store
//! files.

pub mod admin;
pub mod apache_store;
pub mod output;
pub mod store;
mod terminal;
