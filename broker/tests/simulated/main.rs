//! A whole broker in a simulated world: what takes minutes, a full disk or a damaged one, in milliseconds and the same every time.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test stops where something is not as it should be"
)]

mod admin;
mod apache_master;
mod clients;
mod clock_steps;
mod damage;
mod deletion;
mod disk_full;
mod elected;
mod filters;
mod gaps;
mod imported_transactions;
mod kinds_of_topics;
mod lite;
mod live_records;
mod overload;
mod pop;
mod pop_lifecycle;
mod progress_repair;
mod replication;
mod settings;
mod static_topics;
mod store_editor;
mod table_files;
mod unavailable_reads;
mod waiting;
mod world;
