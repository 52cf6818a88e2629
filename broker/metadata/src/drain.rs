//! The drain of a replica group, and the bodies of the requests that add a group to a cluster or retire one.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ext field of `SET_DRAIN`: `true` drains the group, and `false` lifts the drain.
pub const DRAINED_FIELD: &str = "drained";
/// The optional ext field of `SET_DRAIN` that sets [`Drain::moves_keys`].
pub const MOVE_KEYS_FIELD: &str = "moveOrderedKeys";
/// The number of entries that a [`Remainder`] names.
pub const LARGEST_MAX: usize = 10;

/// A drained group registers its topics as read-only, and still accepts every request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// In milliseconds since 1970.
    pub since_ms: i64,
    /// The address of the broker whose brokerPermission caused the drain. `None` if an operator requested it.
    pub permission_of: Option<String>,
    /// Whether the operator has allowed message groups and lite topics to move to other replica groups.
    #[serde(default)]
    pub moves_keys: bool,
}

/// The response to `GET_DRAIN_REPORT`: what a master still holds. No field has a default, because a missing count must
/// not read as zero.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainReport {
    pub drain: Option<Drain>,
    /// The time since the last send, the start of the drain or the start as master, whichever is latest.
    pub quiet_ms: u64,
    pub remainders: Vec<Remainder>,
}

/// The kinds of data that retiring a group would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Backlog,
    InFlight,
    Timers,
    Delayed,
    Transactions,
    DeadLetters,
    Compacted,
    Unsubscribed,
    Static,
    Topics,
}

/// The amount of one kind of data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Remainder {
    pub kind: Kind,
    pub count: u64,
    /// The names and counts of the largest parts, largest first.
    pub largest: Vec<(String, u64)>,
}

impl Remainder {
    #[must_use]
    pub fn new(kind: Kind) -> Remainder {
        Remainder {
            kind,
            count: 0,
            largest: Vec::new(),
        }
    }

    /// Adds a named part.
    pub fn add(&mut self, name: &str, count: u64) {
        self.count += count;
        let place = self.largest.partition_point(|(_name, other)| *other >= count);
        if place < LARGEST_MAX {
            self.largest.insert(place, (name.to_owned(), count));
            self.largest.truncate(LARGEST_MAX);
        }
    }
}

/// The optional body of `GET_DRAIN_REPORT`: the groups that consume each topic on other masters.
pub type GroupsByTopic = BTreeMap<String, BTreeSet<String>>;

/// An element of the body of `INIT_CONSUMER_OFFSETS`: groups that start at the first message of a future topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConsumers {
    pub topic: String,
    pub queues: u32,
    pub groups: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remainder_counts_all_parts_and_names_the_largest() {
        let mut remainder = Remainder::new(Kind::Backlog);
        (1..=100).for_each(|count| remainder.add(&count.to_string(), count));
        assert_eq!((remainder.count, remainder.largest.len()), (5050, LARGEST_MAX));
        assert_eq!(remainder.largest[0], ("100".to_owned(), 100));
    }
}
