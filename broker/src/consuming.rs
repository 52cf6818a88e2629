//! What consumers have: how far their groups are, which queues they have locked, the requests that wait for messages.

pub mod added_queues;
pub mod carried_pops;
pub mod cold_reads;
pub mod consumer_offsets;
pub mod deletion;
pub mod held_pops;
pub mod held_pulls;
pub mod lite_topics;
pub mod lost_messages;
pub mod pop_ledger;
pub mod popping;
pub mod progress_repair;
pub mod pull_offsets;
pub mod queue_locks;
pub mod read_turns;
