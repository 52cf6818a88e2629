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
    /// Each with the number of the first PING after it.
    awaited: VecDeque<(u64, StreamId, Arrival)>,
    next_ping: u64,
}

impl Arrivals {
    /// Call this when the last frame of a response is in the output.
    pub(super) fn on_sent(&mut self, id: StreamId, arrival: Arrival) {
        if self.awaited.len() == AWAITED_MAX {
            self.awaited.pop_front();
        }
        self.awaited.push_back((self.next_ping, id, arrival));
    }

    /// Adds one PING for all responses since the last.
    pub(super) fn put_ping(&mut self, output: &mut BytesMut) {
        if self.awaited.back().is_some_and(|(ping, ..)| *ping == self.next_ping) {
            frame::put(output, frame::PING, 0, 0, &self.next_ping.to_be_bytes());
            self.next_ping += 1;
        }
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
        arrivals.on_sent(1, all[0].clone());
        arrivals.on_sent(3, all[1].clone());
        arrivals.put_ping(&mut output);
        arrivals.put_ping(&mut output);
        arrivals.on_sent(5, all[2].clone());
        arrivals.on_acknowledged(*b"shutdown");
        arrivals.on_cancelled(3);
        arrivals.on_acknowledged(output[9..].try_into().unwrap());
        assert_eq!(all.map(|one| one.is_confirmed()), [true, false, false]);
    }
}
