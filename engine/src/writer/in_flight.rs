//! The sealed batches that a master with sync flush is writing, so that its slaves can write them at the same time.
//!
//! These batches are not committed, and a crash or a failed write can remove them from this log.

use crate::log::staging::Batch;
use crate::options::FlushMode;
use crate::position::Position;
use crate::writer::Writer;
use bytes::Bytes;
use runtime::sync::{Notify, race};
use std::cell::RefCell;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// Each batch with its start and end positions.
    batches: RefCell<Vec<(Position, Bytes, Position)>>,
    offered: Notify,
}

/// Withdraws the batches when their write has ended, however it did.
pub(super) struct Offer<'a>(&'a InFlight);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.batches.borrow_mut().clear();
    }
}

impl Writer {
    pub(super) fn offer_in_flight(&self, batches: &VecDeque<Batch>) -> Option<Offer<'_>> {
        if batches.is_empty() || self.log.options().flush != FlushMode::Sync || self.follows() {
            return None;
        }
        // A slave deletes queues as soon as it has the record, and a truncation would not restore them.
        let revocable = batches.iter().take_while(|batch| batch.deletions.is_empty());
        let offered = revocable.map(|batch| (batch.start, batch.bytes.clone(), batch.end));
        self.in_flight.batches.borrow_mut().extend(offered);
        self.in_flight.offered.notify_waiters();
        Some(Offer(&self.in_flight))
    }

    pub(crate) fn in_flight_from(&self, position: Position) -> Vec<(Bytes, Position)> {
        let batches = self.in_flight.batches.borrow();
        let rest = batches.iter().skip_while(|(start, ..)| *start != position);
        rest.map(|(_start, bytes, end)| (bytes.clone(), *end)).collect()
    }

    pub(crate) async fn sealed_beyond(&self, position: Position) {
        let is_offered = async {
            loop {
                let offered = self.in_flight.offered.notified();
                if self
                    .in_flight
                    .batches
                    .borrow()
                    .iter()
                    .any(|(start, ..)| *start == position)
                {
                    return;
                }
                offered.await;
            }
        };
        race(is_offered, self.grown_beyond(position)).await;
    }
}
