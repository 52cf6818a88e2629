//! Tests with real processes and published clients, and the rules of the repository.

mod access;
mod client_library;
mod clients;
mod console;
mod disk_full;
mod docs;
mod golden;
mod grpc;
mod hosts;
mod kill_loop;
mod layers;
mod metrics;
mod migration;
mod mqadmin;
mod package;
mod pop_kills;
mod preflight;
mod processes;
mod released;
mod samples;
mod scene;
mod spray;
mod static_topics;
mod takeover;
mod tidy;
mod waiting_kills;
