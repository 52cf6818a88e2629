//! Starts and supervises a controller, and handles its requests.

pub(crate) mod access;
pub(crate) mod heartbeats;
pub(crate) mod lifecycle;
pub mod memory;
pub(crate) mod metrics_snapshot;
pub(crate) mod peer_requests;
pub(crate) mod requests;
pub(crate) mod service;
