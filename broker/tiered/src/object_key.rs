//! What identifies an object. The catalog contains the retention, and both refer to objects.

use engine::Position;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Orders objects by class and then by position.
pub type ObjectKey = (Class, Position, ObjectId);

/// The name of an object. No name is used twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The number of the manifest with which its writer took over the shard.
    pub term: u64,
    pub number: u64,
    pub store_id: u64,
    pub epoch: u32,
}

/// What an object holds, which determines when it is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Class {
    /// All metadata of the shard.
    Snapshot,
    /// The metadata records of a range of the log.
    Changes,
    /// Messages of topics that are not tiered, such as timers. Only a restore reads them.
    Local,
    /// Messages of topics with this `reserve.time` in hours; 0 is the broker's default.
    Tiered(u32),
}

impl ObjectId {
    /// `None` for a name that tiered storage does not use.
    #[must_use]
    pub fn parse(name: &str) -> Option<ObjectId> {
        let mut parts = name.split('-');
        let id = ObjectId {
            store_id: u64::from_str_radix(parts.next()?, 16).ok()?,
            epoch: parts.next()?.parse().ok()?,
            term: parts.next()?.parse().ok()?,
            number: parts.next()?.parse().ok()?,
        };
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:016x}-{}-{:010}-{:010}",
            self.store_id, self.epoch, self.term, self.number
        )
    }
}
