//! RingMQ's extension of QUERY_MESSAGE, which also finds a topic's pending timer, delayed and half messages.
//!
//! A broker that supports it responds with SUCCESS and both fields, even if nothing matches. Other brokers ignore it.

/// The `indexType` that requests the extension.
pub const INDEX_TYPE: &str = "WITH_PENDING";
/// Response field: whether all pending messages in the time range were considered.
pub const COMPLETE: &str = "pendingComplete";
/// Response field: the most messages that the broker returns for one query.
pub const LIMIT: &str = "maxNumLimit";
