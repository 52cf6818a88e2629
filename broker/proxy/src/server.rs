//! Starts a proxy, accepts its connections, and reports its health.

pub(crate) mod connections;
pub(crate) mod launch;
pub(crate) mod lifecycle;
pub mod status;
