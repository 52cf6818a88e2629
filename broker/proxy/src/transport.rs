//! gRPC over HTTP/2, with the memory limits of each connection. It knows neither clients nor brokers.

pub mod grpc;
pub(crate) mod grpc_error;
pub(crate) mod http2;
pub(crate) mod long_polls;
pub(crate) mod ports;
pub(crate) mod request_limits;
pub(crate) mod request_memory;
pub(crate) mod unread;
