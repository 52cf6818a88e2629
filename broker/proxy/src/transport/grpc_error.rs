//! The failures of a call that gRPC itself reports, in the trailers.

/// Transport-level gRPC error status. The application-level result is in the response message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrpcStatus {
    InvalidArgument = 3,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
}

/// A transport-level failure of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrpcError {
    pub(crate) status: GrpcStatus,
    pub(crate) text: String,
}

impl GrpcError {
    pub(crate) fn new(status: GrpcStatus, text: impl Into<String>) -> GrpcError {
        let text = text.into();
        GrpcError { status, text }
    }

    pub(crate) fn stopping() -> GrpcError {
        GrpcError::new(GrpcStatus::Unavailable, "the proxy is stopping")
    }
}
