//! Sends that are committed locally and wait for enough slaves before they receive `SEND_OK` (`SYNC_MASTER` with
//! `inSyncReplicas`).
//!
//! There is one entry per group commit, in log order. A slave's progress report completes all entries that it covers.
//! Shortly before `slaveTimeout` expires, the remaining sends receive `FLUSH_SLAVE_TIMEOUT`: they are stored locally,
//! but not known to be replicated.

use crate::replies::WaitingBatch;
use crate::slaves::RequiredReplicas;
use engine::Position;
use runtime::Instant;
use std::cell::RefCell;
use std::collections::VecDeque;

/// The send requests of one group commit that are waiting for replication.
#[derive(Debug)]
pub(crate) struct SlaveWait {
    /// The log position that the slaves must have replicated.
    pub end: Position,
    pub required_replicas: RequiredReplicas,
    pub deadline: Instant,
    pub batch: WaitingBatch,
}

/// A shard's send requests that are waiting for replication, oldest first.
#[derive(Debug, Default)]
pub(crate) struct SlaveWaits(RefCell<VecDeque<SlaveWait>>);

impl SlaveWaits {
    pub(crate) fn push(&self, wait: SlaveWait) {
        self.0.borrow_mut().push_back(wait);
    }

    /// Removes the oldest entry if `ready` returns true for it.
    pub(crate) fn take_if(&self, ready: impl FnOnce(&SlaveWait) -> bool) -> Option<WaitingBatch> {
        let mut waits = self.0.borrow_mut();
        waits.front().filter(|oldest| ready(oldest))?;
        waits.pop_front().map(|oldest| oldest.batch)
    }

    /// The deadline of the oldest entry.
    #[must_use]
    pub(crate) fn first_deadline(&self) -> Option<Instant> {
        self.0.borrow().front().map(|oldest| oldest.deadline)
    }
}
