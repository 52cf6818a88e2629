//! Why an operation on a bucket failed.

use runtime::objects;

/// Each `name` is the full URL of an object or a prefix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("failed to {action} {name}: {cause}")]
    Request {
        action: &'static str,
        name: String,
        cause: objects::Error,
    },
    /// The object was read and failed verification.
    #[error("{name} is corrupt: {reason}")]
    Corrupt { name: String, reason: String },
    #[error("{name} has format {format}, which a newer version wrote; fix: upgrade")]
    NewerFormat { name: String, format: u8 },
    #[error("another broker has written {name}")]
    Fenced { name: String },
    #[error(
        "{name} belongs to store {owner:016x}, but this is store {own:016x}; fix: to continue that store's history, \
         restore into an empty directory with mqstore tiered restore; for a slave of a restored backup, first run mqadmin \
         broker take-over-bucket on its master; otherwise set another tieredStoreUrl"
    )]
    OtherStore { name: String, owner: u64, own: u64 },
    #[error(
        "{name} lacks manifest {number}; fix: check that tieredStoreUrl, brokerClusterName and brokerName are unchanged, \
         and that the bucket is mounted and has no lifecycle rule"
    )]
    MissingManifest { name: String, number: u64 },
    #[error(
        "{name} overwrote an object despite If-None-Match, so it cannot fence a deposed master; fix: use a server that \
         supports conditional writes"
    )]
    NoConditionalWrites { name: String },
    #[error(
        "{name} was written, but a read or a listing does not return it; fix: use a strongly consistent server, without a \
         cache in front of it"
    )]
    Inconsistent { name: String },
}

impl Error {
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(
            self,
            Error::Request {
                cause: objects::Error::NotFound,
                ..
            }
        )
    }

    /// Whether the object is corrupt or missing, as opposed to unreachable.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_missing() || matches!(self, Error::Corrupt { .. })
    }

    /// Whether a retry may succeed without an operator.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Request {
                cause: objects::Error::Unavailable(_),
                ..
            } | Error::Fenced { .. }
        )
    }
}
