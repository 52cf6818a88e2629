//! Why a master cannot upload.

use engine::Position;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Bucket(#[from] tiered::Error),
    #[error(
        "the store has tiered messages, but this broker has no bucket; fix: set tieredStoreUrl as on the other replicas, or \
         set tieredStorageLevel=DISABLE to give up those messages"
    )]
    NotConfigured,
    #[error("tieredStorageLevel=DISABLE has paused tiered storage; fix: remove that key before the disk is full")]
    Paused,
    #[error("a master of epoch {bucket} has written to the bucket, and this broker is in epoch {own}")]
    Deposed { bucket: u32, own: u32 },
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("waiting for {0}")]
    Waiting(&'static str),
    #[error("failed to record the retention: {0}")]
    Retention(#[from] metadata::error::Error),
    #[error("failed to read the commitlog: {0}")]
    Log(#[from] engine::ReadError),
    #[error("refused to commit a manifest: {0}")]
    Invariant(#[from] runtime::invariant::Broken),
}

/// Why a master only reads its bucket.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "{cause}, so it only reads {name}; fix: if no other broker should write there again, run mqadmin broker \
         take-over-bucket -b {address}"
    )]
    NeedsTakeover {
        cause: &'static str,
        name: String,
        address: String,
    },
    #[error(
        "{name} has the log up to position {uploaded}, and this log is shorter or differs; fix: make a replica that has \
         that position the master, or restore with mqstore tiered restore --take-over; first consume what this broker has \
         accepted, which both discard; a copy or a restored backup can instead upload to an empty tieredStoreUrl"
    )]
    Diverged { name: String, uploaded: Position },
    #[error(
        "the bucket has a newer reserve.time for topic {topic} than this store; fix: run mqadmin topic edit --name {} \
         --attributes +reserve.time={hours}, and then mqadmin broker take-over-bucket",
        protocol::user_text::shell_word(.topic)
    )]
    ReserveTime { topic: String, hours: u32 },
}

impl Error {
    pub(crate) fn is_bucket_full(&self) -> bool {
        use runtime::objects::Error::Full;
        matches!(self, Error::Bucket(tiered::Error::Request { cause: Full(_), .. }))
    }

    /// Whether only an operator can resolve it.
    pub(crate) fn needs_operator(&self) -> bool {
        match self {
            Error::Bucket(error) => !error.is_transient(),
            Error::NotConfigured | Error::Paused | Error::Refused(_) => true,
            Error::Deposed { .. } | Error::Waiting(_) | Error::Retention(_) | Error::Log(_) | Error::Invariant(_) => {
                false
            }
        }
    }
}
