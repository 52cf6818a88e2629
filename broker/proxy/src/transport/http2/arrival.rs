//! Finds out whether a response has reached the client: it acknowledges a PING only after it has read all earlier frames.

use super::frame::{self, StreamId};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bounds the memory for a client that acknowledges no PING.
const AWAITED_MAX: usize = 4096;

/// Whether one response is known to have arrived. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrival(Arc<AtomicBool>);

impl Arrival {
    pub(crate) fn confirm(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The unconfirmed responses of a connection.
#[derive(Default)]
pub(super) struct Arrivals {
    /// Each with the number of its PING.
    awaited: VecDeque<(u64, StreamId, Arrival)>,
    next_ping: u64,
}

impl Arrivals {
    /// Adds a PING, which belongs between the data of a response and its trailers: nginx may stop reading at those.
    pub(super) fn put_ping(&mut self, id: StreamId, arrival: Arrival, output: &mut BytesMut) {
        if self.awaited.len() == AWAITED_MAX {
            self.awaited.pop_front();
        }
        self.awaited.push_back((self.next_ping, id, arrival));
        frame::put(output, frame::PING, 0, 0, &self.next_ping.to_be_bytes());
        self.next_ping += 1;
    }

    pub(super) fn on_acknowledged(&mut self, payload: [u8; 8]) {
        let number = u64::from_be_bytes(payload);
        while number < self.next_ping
            && let Some((.., arrival)) = self.awaited.pop_front_if(|(ping, ..)| *ping <= number)
        {
            arrival.confirm();
        }
    }

    /// A cancellation can cross the response, which the client then discards.
    pub(super) fn on_cancelled(&mut self, id: StreamId) {
        self.awaited.retain(|(_ping, stream, _arrival)| *stream != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_confirms_only_earlier_responses_that_were_not_cancelled() {
        let (mut arrivals, mut output) = (Arrivals::default(), BytesMut::new());
        let all: [Arrival; 3] = Default::default();
        for (id, arrival) in [1, 3, 5].into_iter().zip(&all) {
            arrivals.put_ping(id, arrival.clone(), &mut output);
        }
        arrivals.on_acknowledged(*b"shutdown");
        arrivals.on_cancelled(3);
        arrivals.on_acknowledged(1_u64.to_be_bytes());
        assert_eq!(all.map(|one| one.is_confirmed()), [true, false, false]);
    }
}
