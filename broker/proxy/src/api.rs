//! The messages and status codes of RocketMQ's gRPC protocol, and their conversions. It does no I/O.

pub(crate) mod backoff;
pub(crate) mod client_version;
pub(crate) mod compression;
pub(crate) mod digest;
pub(crate) mod messages;
pub(crate) mod refusal;
pub(crate) mod subscription;
pub(crate) mod wire;
