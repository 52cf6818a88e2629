//! Errors from deriving settings, and from reading the files that a configuration refers to.

use auth::CredentialsError;
use controller::PeersError;
use runtime::probe::Refusal;
use std::io;
use std::path::PathBuf;

/// The reason why a loaded configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A credentials setting is invalid. The error omits its value, which contains a password.
    #[error("{key} is invalid: {cause}")]
    InvalidCredentials {
        key: &'static str,
        #[source]
        cause: CredentialsError,
    },
    #[error("{key} contains {value:?}, which is not a request code; fix: use comma-separated numbers, such as 105,34")]
    InvalidRequestCode { key: &'static str, value: String },
    #[error(transparent)]
    InvalidBucket(#[from] objects::InvalidKey),
    /// brokerIP1 is a host name that has not been resolved.
    #[error("brokerIP1={host} does not resolve to an address")]
    UnresolvedBrokerIp { host: String },
    #[error("messageDelayLevel={value}: {reason}")]
    InvalidDelayLevels { value: String, reason: String },
    /// The DLedger peer list is invalid. It is validated by the controller's rules, but the error message must use the
    /// broker's key names.
    #[error("{}", .0.to_string().replace("controllerDLeger", "dLeger"))]
    InvalidDledgerPeers(PeersError),
    #[error("ioPath=io_uring is not available: {refusal}")]
    IoUringUnavailable { refusal: Refusal },
    #[error("failed to read {}: {cause}", .path.display())]
    Read {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    /// Neither `plain_acl.yml` nor a file in `acl/` exists.
    #[error(
        "cannot find {}; fix: put the file there, or set rocketmqHome to the parent of its conf directory",
        .path.display()
    )]
    MissingAclFile { path: PathBuf },
    #[error("{}: the accessKey or secretKey of an account {cause}", .path.display())]
    AclSecret {
        path: PathBuf,
        #[source]
        cause: remoting::secrets::SecretError,
    },
    #[error("{}: {cause}", .path.display())]
    InvalidAclFile {
        path: PathBuf,
        #[source]
        cause: auth::Invalid,
    },
    /// `store.json` is corrupt or has an unsupported format.
    #[error("failed to read {}: {reason}", .path.display())]
    InvalidStoreDescription { path: PathBuf, reason: String },
}

impl Error {
    /// Whether a file's disk may only be late.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        use runtime::mounts::is_temporary;
        match self {
            Error::Read { path, cause } => is_temporary(path, cause),
            Error::MissingAclFile { path } => is_temporary(path, &io::ErrorKind::NotFound.into()),
            Error::AclSecret { cause, .. } => cause.is_temporary(),
            _ => false,
        }
    }
}
