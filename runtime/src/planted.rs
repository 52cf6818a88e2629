//! Known message broker bugs that mutation tests inject, to show that the checks detect them. They need the feature
//! `museum`, which no shipped binary enables. Without it, [`is`] is `false` at compile time and generates no code.

/// An injectable bug. A prefix such as S1 or H1 is its row in the reliability reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// S1: a failed sync or durable write is treated as successful.
    AckAfterFailedSync,
    /// S1: sync flush acknowledges before the sync.
    AckBeforeSync,
    /// S2: records missing from the indexes are not reindexed after a crash.
    NoFeed,
    /// S2: a torn write is not truncated after a crash.
    NoCut,
    /// S2: recovery does not check that a batch links to the previous one, so stale bytes after the end are accepted.
    NoChain,
    /// S3: after a crash only the last segment is indexed.
    FeedLastSegment,
    /// S4: cold reads do not check the batch.
    UncheckedHeaders,
    /// S4: recovery does not compare the checksums of batches.
    UncheckedBatches,
    /// S5: a checkpoint is ahead of the durable state of the indexes.
    EarlyCheckpoint,
    /// S5: a checkpoint records unsynced data as durable.
    EarlySyncedMark,
    /// S7: a checkpoint is overwritten without a sync and without keeping the previous one.
    CheckpointInPlace,
    /// S7: metadata written after the snapshot is not replayed from the log.
    NoMetadataReplay,
    /// Recovery does not rewrite data that was not known to be durable.
    NoRewrite,
    /// Indexes keep the entries of records that were truncated from the log.
    NoIndexCut,
    /// Corruption below the synced position is truncated like a torn write.
    RotIsTorn,
    /// The directory entry of a new segment is not synced.
    NoNameSync,
    /// H1: the master requests a SyncStateSet expansion before sends wait for the new slave.
    InSyncGrowsFirst,
    /// H1: a slave joins the SyncStateSet without all previously acknowledged data.
    ComesInEarly,
    /// H2: a master shrinks the SyncStateSet before the controllers have agreed.
    LetsGoAlone,
    /// H3: data sent to a slave counts as replicated.
    SentIsCopied,
    /// H5: a promoted slave assigns offsets before its replicated data is committed.
    LeadsBeforeCommit,
    /// H6: readers see data that the SyncStateSet has not replicated yet.
    ReadsUnacknowledged,
    /// H8: a diverged log is truncated only in the checkpoint.
    CutsCheckpointAlone,
    /// H9: a former master changes the SyncStateSet.
    OldMasterChangesSet,
    /// H11: pop acknowledgements do not wait for replication to the SyncStateSet.
    PopsAlone,
    /// H11: a newly started master rewinds consumer groups to its confirm offset.
    SendsGroupsBack,
    /// H12: a master continues alone after another was elected.
    StaysMaster,
    /// H13: the broker with the longest log is elected, even if it is not in the SyncStateSet.
    ElectsLongestLog,
    /// H15: a slave whose log has diverged from its master's is told to wait.
    NeverToldApart,
}

impl std::str::FromStr for Bug {
    type Err = String;

    fn from_str(name: &str) -> Result<Bug, String> {
        let found = OF_CLUSTERS.iter().find(|(_row, bug)| format!("{bug:?}") == name);
        found
            .map(|(_row, bug)| *bug)
            .ok_or_else(|| format!("unknown bug; expected one of {OF_CLUSTERS:?}"))
    }
}

/// The bugs that affect only clusters, each with its row in the reliability reference.
pub const OF_CLUSTERS: [(&str, Bug); 13] = [
    ("H1", Bug::InSyncGrowsFirst),
    ("H1", Bug::ComesInEarly),
    ("H2", Bug::LetsGoAlone),
    ("H3", Bug::SentIsCopied),
    ("H5", Bug::LeadsBeforeCommit),
    ("H6", Bug::ReadsUnacknowledged),
    ("H8", Bug::CutsCheckpointAlone),
    ("H9", Bug::OldMasterChangesSet),
    ("H11", Bug::PopsAlone),
    ("H11", Bug::SendsGroupsBack),
    ("H12", Bug::StaysMaster),
    ("H13", Bug::ElectsLongestLog),
    ("H15", Bug::NeverToldApart),
];

#[cfg(feature = "museum")]
mod planting {
    use super::Bug;
    use std::cell::Cell;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Injects a bug into all further work of this thread. `None` removes it.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }

    /// Whether this bug is injected.
    pub fn is(bug: Bug) -> bool {
        PLANTED.get() == Some(bug)
    }
}

#[cfg(feature = "museum")]
pub use planting::{is, plant};

/// Whether this bug is injected.
#[cfg(not(feature = "museum"))]
#[must_use]
pub const fn is(_bug: Bug) -> bool {
    false
}
