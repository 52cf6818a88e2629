//! mqadmin: queries and changes a cluster. Accepts Apache's command names and options, and a noun-verb form.
//!
//! `registry` defines the commands, `cli` builds the command line from them, and `spelling` normalizes Apache's
//! argument styles. Each other file has one family of commands. A command takes a [`context::Context`] and writes
//! either a table with Apache's columns or a JSON or YAML document. Exit codes: 0 success, 1 failure (Apache's mqadmin
//! exits with 0 on failure), 2 invalid command line, 3 a dry run of `apply` has found differences.

/// Replaces the standard macro in this crate, so that user data cannot add a row to any table.
macro_rules! writeln {
    ($($arguments:tt)*) => { $crate::write_escaped!($($arguments)*) };
}

/// Writes a table's header line, unless `--no-headers` is set.
macro_rules! heading {
    ($context:expr, $out:expr, $($text:tt)*) => {
        if $context.headers { writeln!($out, $($text)*) } else { Ok(()) }
    };
}

mod access;
mod apache_engines;
mod apply;
mod args;
mod broker;
mod cli;
mod client_list;
mod clients;
mod cluster;
mod cluster_file;
mod cold_reads;
mod compaction_log;
mod consumer;
mod context;
mod controller;
mod copy_metadata;
mod credentials;
mod dead_letters;
mod doctor;
mod drain;
mod error;
mod export;
mod files;
mod foreign_clusters;
mod format;
mod gaps;
mod group;
mod group_lag;
mod group_summary;
mod ha;
mod json_input;
mod json_text;
mod lanes;
mod lite;
mod message;
mod message_query;
mod message_read;
mod message_text;
mod meta;
mod missing;
mod name_server;
mod notices;
mod offset;
mod outcomes;
pub mod output;
mod paging;
mod passwords;
mod permitted;
mod probes;
mod purge;
mod queue_lists;
mod quotas;
mod rates;
mod registry;
mod replica_groups;
mod replica_state;
mod runtime_info;
mod selection;
mod settings;
mod spelling;
mod state;
mod static_topics;
mod stats;
mod story;
mod suspension;
mod targets;
pub mod terminal;
mod time_text;
mod top;
mod topic;
mod topic_groups;
mod topic_settings;
mod topic_stats;
mod topic_summary;
mod topology;
mod trace;
mod updates;
mod version_text;

pub use cli::{EmbeddedError, EmbeddedOutput, command_line, run, run_embedded, run_embedded_with_warnings};
pub use credentials::signed_client;
pub use doctor::{Certificate, ClusterHealth, Finding, ReplicaGroup, Severity, cluster_health};
pub use error::{Cause, Parts};
pub use gaps::Warning;
