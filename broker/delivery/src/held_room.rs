//! How many more requests of one kind a core can hold, for the gauge of their limit.
//!
//! Large holders are refused long before small ones, so the use of the share alone does not show whether any is.

use runtime::Instant;
use runtime::memory::Share;
use std::cell::Cell;
use std::time::Duration;

/// Refused clients retry well within this time.
const REFUSAL_MEMORY: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct HeldRoom {
    refused_at: Cell<Option<Instant>>,
}

impl HeldRoom {
    pub(crate) fn note_refusal(&self) {
        self.refused_at.set(Some(Instant::now()));
    }

    /// 0 while requests are being refused, and otherwise at least 1.
    pub(crate) fn requests(&self, share: &Share, request_bytes: usize) -> usize {
        match self.refused_at.get() {
            Some(time) if time.elapsed() < REFUSAL_MEMORY => 0,
            _ => (share.headroom(0) / request_bytes).max(1),
        }
    }
}
