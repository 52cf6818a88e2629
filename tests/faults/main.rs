//! Real servers under disk, network, clock and process faults, and under long load. Most of these tests need root.

mod broker;
mod chaos;
mod failover;
mod memory_limit;
mod name_server_memory;
mod soak;
