//! The state of the gRPC clients: their identities, permissions, sessions and in-flight messages.

pub(crate) mod access;
pub(crate) mod caller;
pub(crate) mod in_flight;
pub(crate) mod links;
pub(crate) mod lite_watches;
pub(crate) mod locks;
pub(crate) mod membership;
pub(crate) mod pages;
pub(crate) mod registry;
