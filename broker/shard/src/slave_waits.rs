//! Answers that wait for slaves: the sends of a group commit are stored here, and must be on so many slaves before they are answered
//! SEND_OK (SYNC_MASTER with inSyncReplicas).
//!
//! They wait as they came, one entry a group commit, in the order of the log. When a slave says how far it is, those that it completes are
//! answered together; when slaveTimeout is nearly over, the rest is answered FLUSH_SLAVE_TIMEOUT: stored here, and nobody knows yet where else.

use crate::followers::Wanted;
use crate::replies::WaitingBatch;
use runtime::Instant;
use std::cell::RefCell;
use std::collections::VecDeque;

/// The sends of a group commit that wait for slaves.
#[derive(Debug)]
pub(crate) struct SlaveWait {
    /// Slaves must have the log up to here.
    pub end: u64,
    /// Who.
    pub wanted: Wanted,
    /// Until then.
    pub deadline: Instant,
    /// The sends.
    pub batch: WaitingBatch,
}

/// All sends of a shard that wait for slaves, oldest first.
#[derive(Debug, Default)]
pub(crate) struct SlaveWaits(RefCell<VecDeque<SlaveWait>>);

impl SlaveWaits {
    /// One more, behind the others.
    pub(crate) fn push(&self, wait: SlaveWait) {
        self.0.borrow_mut().push_back(wait);
    }

    /// Takes out the oldest if that is so of it.
    pub(crate) fn take_if(&self, ready: impl FnOnce(&SlaveWait) -> bool) -> Option<WaitingBatch> {
        let mut waits = self.0.borrow_mut();
        waits.front().filter(|oldest| ready(oldest))?;
        waits.pop_front().map(|oldest| oldest.batch)
    }

    /// When the oldest one's time is up.
    #[must_use]
    pub(crate) fn first_deadline(&self) -> Option<Instant> {
        self.0.borrow().front().map(|oldest| oldest.deadline)
    }
}
