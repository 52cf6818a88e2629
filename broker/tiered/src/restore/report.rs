//! The description of a restored store, which a rehearsal and a restore both report.

use crate::catalog::{Class, Head, Object};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct Restored {
    pub store_id: u64,
    /// The heads before the restore, by shard.
    pub heads: Vec<Head>,
    /// The size of the objects that are downloaded, and of those that stay in the bucket.
    pub downloaded_bytes: u64,
    pub tiered_bytes: u64,
    /// Whether the old store may have had users that the new one lacks.
    pub lacks_users: bool,
    /// Topics that have messages, but were created after the recovery point of shard 0.
    pub undefined_topics: BTreeSet<Arc<str>>,
    /// Topics whose settings were lost, and are derived from their messages.
    pub rebuilt_topics: BTreeSet<Arc<str>>,
    /// The retention of the topics that do not use the default.
    pub reserve_hours: BTreeMap<Arc<str>, u32>,
    /// The shards in which a copy stands in for a damaged manifest.
    pub recovered_manifests: Vec<u8>,
    pub damage: Vec<Damage>,
}

/// Values of `tieredStoreFileReservedTime` and `tieredStoreDeleteFileEnable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub hours: u64,
    pub deletes: bool,
}

/// A corrupt or missing object.
#[derive(Clone, Debug)]
pub struct Damage {
    pub shard: u8,
    pub object: Arc<Object>,
    pub error: crate::Error,
    /// The number of lost messages by topic, if the object's index is intact.
    pub lost_messages: Option<BTreeMap<Arc<str>, u64>>,
}

/// What a restore leaves behind only with the operator's consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Messages of [`Class::Local`].
    Messages,
    /// A snapshot, or changes.
    Metadata,
}

impl Restored {
    /// The time as of which progress is restored.
    #[must_use]
    pub fn settled_ms(&self) -> i64 {
        self.heads.iter().map(|head| head.settled_ms).max().unwrap_or(0)
    }

    /// The shortest retention of any shard; `None` if one has recorded none.
    #[must_use]
    pub fn recorded_expiry(&self) -> Option<Expiry> {
        let longest = Expiry {
            hours: u64::MAX,
            deletes: false,
        };
        self.heads.iter().try_fold(longest, |shortest, head| {
            let recorded = head.retention.as_ref()?;
            Some(Expiry {
                hours: shortest.hours.min(recorded.hours),
                deletes: shortest.deletes || recorded.deletes,
            })
        })
    }

    /// The retention that a broker with this configuration applies.
    #[must_use]
    pub fn expiry(&self, configured: Expiry) -> Expiry {
        self.recorded_expiry().map_or(configured, |recorded| Expiry {
            hours: recorded.hours.max(configured.hours),
            deletes: recorded.deletes && configured.deletes,
        })
    }
}

impl Expiry {
    /// A configuration under which the recorded retention applies.
    pub const SHORTEST: Expiry = Expiry {
        hours: 0,
        deletes: true,
    };
}

impl Damage {
    pub(super) fn new(shard: u8, object: &Arc<Object>, error: crate::Error) -> Damage {
        Damage {
            shard,
            object: Arc::clone(object),
            error,
            lost_messages: None,
        }
    }

    /// `None` for history, which stays in the bucket and can still be put back after the restore.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        match self.object.class {
            Class::Snapshot | Class::Changes => Some(Loss::Metadata),
            Class::Local => Some(Loss::Messages),
            Class::Tiered(_) => None,
        }
    }
}

impl Loss {
    pub const ALL: [Loss; 2] = [Loss::Messages, Loss::Metadata];

    /// The value for `--accept-loss`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Loss::Messages => "messages",
            Loss::Metadata => "metadata",
        }
    }
}
