//! Outgoing requests of a connection that are waiting for their responses.
//!
//! The opaque of a request combines its slab index (low 16 bits) and a generation (upper 15 bits). A response finds its
//! request without hashing, and a response to a cancelled request does not match a later request in the same slot.

use crate::connection::{CloseReason, Connection};
use bytes::BytesMut;
use protocol::frame::{Frame, FrameError};
use runtime::timer::Elapsed;
use slab::Slab;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Maximum number of pending requests per connection, limited by the number of index bits in `opaque` (the request ID).
pub(crate) const PENDING_MAX: usize = 1 << INDEX_BITS;
const INDEX_BITS: u32 = 16;
const GENERATION_MAX: i32 = 0x7fff;

/// The reason why a request received no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The connection could not be established.
    #[error("cannot connect to {address}: {cause}")]
    Connect {
        /// The server's address.
        address: String,
        /// The underlying error.
        cause: String,
    },
    /// The connection closed before the response arrived.
    #[error("the connection to {peer} closed before the response arrived: {reason}")]
    Closed {
        /// The remote address.
        peer: std::net::SocketAddr,
        reason: CloseReason,
    },
    /// The response did not arrive in time.
    #[error("no response within {limit:?}")]
    TimedOut {
        /// The timeout.
        limit: std::time::Duration,
    },
    /// Too many requests are pending on this connection.
    #[error("the connection to {peer} already has {PENDING_MAX} requests in flight")]
    TooMany {
        /// The remote address.
        peer: std::net::SocketAddr,
    },
    /// The request exceeds the maximum frame size.
    #[error("failed to encode the request: {0}")]
    Frame(#[from] FrameError),
}

impl From<(Elapsed, std::time::Duration)> for RequestError {
    fn from((Elapsed, limit): (Elapsed, std::time::Duration)) -> Self {
        RequestError::TimedOut { limit }
    }
}

/// A pending request. The response is stored inline, because boxing would cost one allocation per response.
#[derive(Debug)]
struct Slot {
    opaque: i32,
    waker: Option<Waker>,
    response: Option<Frame>,
}

/// The pending requests of one connection.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    slots: Slab<Slot>,
    generation: i32,
}

impl Pending {
    /// Allocates a slot and returns its index and opaque; `None` if too many requests are pending.
    pub(crate) fn start(&mut self) -> Option<(usize, i32)> {
        let entry = self.slots.vacant_entry();
        let index = entry.key();
        let low = i32::try_from(index).ok().filter(|_| index < PENDING_MAX)?;
        self.generation = if self.generation == GENERATION_MAX {
            0
        } else {
            self.generation + 1
        };
        let opaque = (self.generation << INDEX_BITS) | low;
        entry.insert(Slot {
            opaque,
            waker: None,
            response: None,
        });
        Some((index, opaque))
    }

    /// Delivers a response to its request. Returns the response if no pending request matches.
    pub(crate) fn complete(&mut self, response: Frame) -> Option<Frame> {
        let opaque = response.opaque();
        let index = usize::try_from(opaque).map(|opaque| opaque & (PENDING_MAX - 1));
        let Some(slot) = index.ok().and_then(|index| self.slots.get_mut(index)) else {
            return Some(response);
        };
        if slot.opaque != opaque || slot.response.is_some() {
            return Some(response);
        }
        slot.response = Some(response);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
        None
    }

    pub(crate) fn count(&self) -> usize {
        self.slots.len()
    }

    /// Wakes all pending requests after the connection has closed.
    pub(crate) fn wake_all(&mut self) {
        for (_index, slot) in &mut self.slots {
            if let Some(waker) = slot.waker.take() {
                waker.wake();
            }
        }
    }

    fn poll(&mut self, index: usize, closed: bool, waker: &Waker) -> Poll<Option<Frame>> {
        let Some(slot) = self.slots.get_mut(index) else {
            return Poll::Ready(None);
        };
        if slot.response.is_some() || closed {
            return Poll::Ready(self.slots.remove(index).response);
        }
        if slot.waker.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            slot.waker = Some(waker.clone());
        }
        Poll::Pending
    }

    fn cancel(&mut self, index: usize) {
        self.slots.try_remove(index);
    }
}

/// An in-flight request that resolves to its response. Dropping it cancels the wait.
#[derive(Debug)]
pub struct Invocation {
    connection: Rc<Connection>,
    /// `None` once the future has completed.
    index: Option<usize>,
}

impl Invocation {
    pub(crate) fn start(
        connection: &Rc<Connection>,
        write: &mut dyn FnMut(&mut BytesMut, i32) -> Result<(), FrameError>,
        body: &mut dyn Iterator<Item = bytes::Bytes>,
    ) -> Result<Invocation, RequestError> {
        if let Some(reason) = connection.close_reason() {
            return Err(RequestError::Closed {
                peer: connection.peer(),
                reason,
            });
        }
        let Some((index, opaque)) = connection.pending().borrow_mut().start() else {
            return Err(RequestError::TooMany {
                peer: connection.peer(),
            });
        };
        // Created before sending, so that an early return frees the slot.
        let invocation = Invocation {
            connection: Rc::clone(connection),
            index: Some(index),
        };
        connection.try_send_parts(|out| write(out, opaque), body)?;
        Ok(invocation)
    }
}

impl Future for Invocation {
    type Output = Result<Frame, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let closed = self.connection.close_reason();
        let polled = match self.index {
            Some(index) => self
                .connection
                .pending()
                .borrow_mut()
                .poll(index, closed.is_some(), cx.waker()),
            None => Poll::Ready(None),
        };
        polled.map(|response| {
            self.index = None;
            response.ok_or_else(|| RequestError::Closed {
                peer: self.connection.peer(),
                reason: closed.unwrap_or(CloseReason::Ours("the response was already taken")),
            })
        })
    }
}

impl Drop for Invocation {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.connection.pending().borrow_mut().cancel(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::frame::{Serialize, split_frame};
    use protocol::header_writer::HeaderWriter;
    use protocol::response_code::ResponseCode;

    fn response(opaque: i32) -> Frame {
        let mut bytes = BytesMut::new();
        HeaderWriter::response(&mut bytes, Serialize::Json, ResponseCode::SUCCESS, opaque)
            .finish(0)
            .unwrap();
        split_frame(&mut bytes).unwrap().unwrap()
    }

    #[test]
    fn a_response_matches_its_request_only_once() {
        let mut pending = Pending::default();
        let (first, first_opaque) = pending.start().unwrap();
        let (second, second_opaque) = pending.start().unwrap();
        assert!(pending.complete(response(second_opaque)).is_none());
        assert!(
            pending.complete(response(second_opaque)).is_some(),
            "a duplicate response matches no request"
        );
        assert!(pending.poll(first, false, Waker::noop()).is_pending());
        let Poll::Ready(Some(frame)) = pending.poll(second, false, Waker::noop()) else {
            panic!("no response")
        };
        assert_eq!(frame.opaque(), second_opaque);
        assert!(pending.complete(response(first_opaque)).is_none());
        assert_eq!(pending.count(), 1);
    }

    #[test]
    fn a_late_response_does_not_match_the_next_request_in_its_slot() {
        let mut pending = Pending::default();
        let (index, late) = pending.start().unwrap();
        pending.cancel(index);
        let (again, _opaque) = pending.start().unwrap();
        assert_eq!(index, again);
        assert!(pending.complete(response(late)).is_some());
        assert!(pending.poll(again, false, Waker::noop()).is_pending());
    }

    #[test]
    fn unsolicited_responses_match_no_request() {
        let mut pending = Pending::default();
        for opaque in [0, 1, -1, i32::MIN, i32::MAX] {
            assert!(pending.complete(response(opaque)).is_some());
        }
    }

    #[test]
    fn requests_beyond_the_bound_are_refused() {
        let mut pending = Pending::default();
        for _request in 0..PENDING_MAX {
            assert!(pending.start().is_some());
        }
        assert!(pending.start().is_none());
        pending.cancel(7);
        assert!(pending.start().is_some());
    }
}
