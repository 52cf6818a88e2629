//! The state of a running controller, which its tasks and request handlers share.

pub(crate) mod controller;
pub mod metrics;
pub(crate) mod options;
pub(crate) mod presences;
pub(crate) mod voting;
