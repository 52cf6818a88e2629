//! Deterministic tests of a whole broker on the simulated runtime. Long waits, full disks and corruption take
//! milliseconds.
#![expect(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod admin;
mod apache_master;
mod backup;
mod checkpoints;
mod clients;
mod clock_steps;
mod controller_mode;
mod corruption;
mod deletion;
mod disk_full;
mod filters;
mod gaps;
mod grpc_client;
mod grpc_consumers;
mod imported_transactions;
mod lite;
mod live_records;
mod overload;
mod pending_messages;
mod pop;
mod pop_lifecycle;
mod progress_repair;
mod quotas;
mod registration;
mod replication;
mod reshard;
mod settings;
mod static_topics;
mod store_editor;
mod table_files;
mod topic_types;
mod transaction_checks;
mod unavailable_reads;
mod world;
