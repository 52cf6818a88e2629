//! Tracks which controllers run a release whose elections shrink the SyncStateSet.
//!
//! A controller that has not been seen does not count: after a power failure it may be the last to boot, and its
//! state [converges](crate::rules::groups::Group::restatement) whatever its release.

use protocol::frame::Frame;
use std::collections::BTreeSet;

/// The header field that later releases add to their Raft requests and responses.
pub(crate) const FIELD: &str = "keepsSyncStateSets";

/// The Raft ids of the controllers that were last seen without [`FIELD`].
#[derive(Debug, Default)]
pub(crate) struct Releases(BTreeSet<u64>);

impl Releases {
    pub(crate) fn keeps_sync_state_sets(&self, id: u64) -> bool {
        !self.0.contains(&id)
    }

    /// Records a Raft request or response from controller `sender`.
    pub(crate) fn observe(&mut self, sender: u64, frame: &Frame) {
        match frame.ext().get(FIELD) {
            Some(_field) => self.0.remove(&sender),
            None => self.0.insert(sender),
        };
    }
}
