//! Tracks which controllers run a release whose elections keep the SyncStateSet.
//!
//! Such a controller adds [`FIELD`] to its Raft requests and responses. The field carries the sender's observations, so
//! a new leader also knows the release of a controller that is down.

use crate::peers::Peers;
use protocol::frame::Frame;
use std::collections::BTreeMap;

/// The header field, with entries of the form `ID:COUNTER;`.
pub(crate) const FIELD: &str = "releases";

/// A counter per Raft id. It is odd if the controller was last seen with [`FIELD`], and it increases whenever that
/// changes, so the higher of two counters is the later observation.
#[derive(Debug, Default)]
pub(crate) struct Releases(BTreeMap<u64, u64>);

impl Releases {
    pub(crate) fn keeps_sync_state_sets(&self, id: u64) -> bool {
        self.0.get(&id).is_some_and(|counter| counter % 2 == 1)
    }

    /// The value of [`FIELD`]. It is never empty, because empty fields may be dropped.
    pub(crate) fn encode(&self) -> String {
        let entries: Vec<String> = self.0.iter().map(|(id, counter)| format!("{id}:{counter}")).collect();
        entries.join(";") + ";"
    }

    /// Records a Raft request or response from controller `sender`.
    pub(crate) fn observe(&mut self, sender: u64, frame: &Frame, peers: &Peers) {
        self.merge(sender, frame.ext().get(FIELD).map(|field| field.into_cow()).as_deref());
        // The id of a removed controller may be assigned again.
        self.0.retain(|id, _counter| peers.get(*id).is_some());
    }

    fn merge(&mut self, sender: u64, field: Option<&str>) {
        for (id, counter) in field
            .unwrap_or_default()
            .split(';')
            .filter_map(|entry| entry.split_once(':'))
        {
            if let (Ok(id), Ok(counter)) = (id.parse(), counter.parse::<u32>()) {
                let known = self.0.entry(id).or_default();
                *known = u64::from(counter).max(*known);
            }
        }
        let counter = self.0.entry(sender).or_insert(1);
        if (*counter % 2 == 1) != field.is_some() {
            *counter += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_observation_of_any_controller_applies() {
        let (mut leader, mut follower) = (Releases::default(), Releases::default());
        assert!(!leader.keeps_sync_state_sets(2));
        for field in [Some(";"), None, Some("x:1;7;"), None] {
            leader.merge(2, field);
            leader.merge(1, Some(&follower.encode()));
            follower.merge(0, Some(&leader.encode()));
            assert_eq!(leader.keeps_sync_state_sets(2), field.is_some());
            assert_eq!(follower.keeps_sync_state_sets(2), field.is_some());
        }
    }
}
