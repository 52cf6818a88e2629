//! Bounds the memory of gRPC requests. An empty message has 2 bytes on the wire and several hundred when decoded, so a
//! limit on bytes is not enough.

use crate::grpc::{GrpcError, GrpcStatus};
use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, decode_key, skip_field};
use runtime::sync::Notify;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum top-level fields in a request, such as the messages of a batch or the entries of an acknowledgement.
const ELEMENTS_MAX: usize = 10_000;
const ELEMENT_SIZE: usize = 1024;
/// Maximum number of buffer reads by the decoder. Each field takes two or three reads, regardless of nesting depth.
const READS_MAX: usize = 500_000;
const READ_SIZE: usize = 64;
const CONNECTION_BYTES_MAX: usize = 128 << 20;
/// An upload without progress for this long keeps its memory only until another request needs it.
const STALL: Duration = Duration::from_secs(2);
/// Requests up to this size count only toward their connection, so that they and the large requests of other clients
/// cannot block each other.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// Memory used by the large in-flight requests of all threads.
#[derive(Debug)]
pub(crate) struct TotalBudget {
    max: usize,
    used: AtomicUsize,
    /// The part of `used` that belongs to stalled uploads, which end when `exhausted` is notified.
    stalled: AtomicUsize,
    exhausted: Notify,
}

/// Counts bytes as stalled until it is dropped.
struct Stalled<'a>(&'a TotalBudget, usize);

/// Memory used by in-flight requests, on one connection and in total.
#[derive(Debug)]
pub(crate) struct Budget {
    connection: Cell<usize>,
    total: Arc<TotalBudget>,
}

/// Memory reserved for one request, released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Rc<Budget>,
    bytes: usize,
}

impl TotalBudget {
    pub(crate) fn new(max: usize) -> Arc<TotalBudget> {
        Arc::new(TotalBudget {
            max,
            used: AtomicUsize::new(0),
            stalled: AtomicUsize::new(0),
            exhausted: Notify::new(),
        })
    }

    /// Changes the size of one request. Returns false if it does not fit, even without the stalled uploads.
    fn resize(&self, old: usize, new: usize) -> bool {
        let [old, new] = [old, new].map(|bytes| if bytes > SMALL_BYTES_MAX { bytes } else { 0 });
        let resized = |used: usize| {
            let used = used - old + new;
            if new < old || used <= self.max {
                return Some(used);
            }
            let active = used.saturating_sub(self.stalled.load(Ordering::Acquire));
            self.exhausted.notify_waiters();
            (active <= self.max.max(new)).then_some(used)
        };
        old == new
            || self
                .used
                .try_update(Ordering::Relaxed, Ordering::Relaxed, resized)
                .is_ok()
    }

    /// Creates the budget for a new connection.
    pub(crate) fn for_connection(self: &Arc<Self>) -> Rc<Budget> {
        Rc::new(Budget {
            connection: Cell::new(0),
            total: Arc::clone(self),
        })
    }
}

impl Budget {
    pub(crate) fn reservation(self: &Rc<Self>) -> Reservation {
        let budget = Rc::clone(self);
        Reservation { budget, bytes: 0 }
    }
}

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        self.0.stalled.fetch_sub(self.1, Ordering::Release);
    }
}

impl Reservation {
    pub(crate) fn is_large(&self) -> bool {
        self.bytes > SMALL_BYTES_MAX
    }

    /// Waits for [`STALL`], and then until another request takes the memory of this large one.
    pub(crate) async fn evicted(&mut self) -> GrpcError {
        runtime::sleep(STALL).await;
        let total = Arc::clone(&self.budget.total);
        let exhausted = total.exhausted.notified();
        total.stalled.fetch_add(self.bytes, Ordering::Release);
        let _stalled = Stalled(&total, self.bytes);
        exhausted.await;
        let _shrinking_succeeds = self.resize(0);
        GrpcError::new(
            GrpcStatus::ResourceExhausted,
            "the upload has stalled, and other requests need its memory",
        )
    }

    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), GrpcError> {
        let Budget { connection, total } = &*self.budget;
        let of_connection = connection.get() - self.bytes + bytes;
        // One request is always allowed, whatever maxMessageSize is.
        let exceeded = if bytes > self.bytes && of_connection > CONNECTION_BYTES_MAX.max(bytes) {
            Some(("this connection", CONNECTION_BYTES_MAX))
        } else {
            (!total.resize(self.bytes, bytes)).then_some(("this proxy", total.max))
        };
        if let Some((holder, max)) = exceeded {
            let text = format!(
                "{holder} has more than {} MiB of requests in flight; fix: send fewer at once",
                max >> 20
            );
            return Err(GrpcError::new(GrpcStatus::ResourceExhausted, text));
        }
        connection.set(of_connection);
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let _shrinking_succeeds = self.resize(0);
    }
}

/// Decodes a request and estimates its memory usage.
pub(crate) fn decode<M: prost::Message + Default>(bytes: Bytes) -> Result<(M, usize), GrpcError> {
    let malformed = |error| GrpcError::new(GrpcStatus::Internal, format!("the request is malformed: {error}"));
    let too_many = |what: String| {
        let text = format!("the request has more than {what}; fix: split it into several requests");
        GrpcError::new(GrpcStatus::ResourceExhausted, text)
    };
    let (size, mut rest, mut elements) = (bytes.len(), &*bytes, 0);
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest).map_err(malformed)?;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(malformed)?;
        elements += 1;
        if elements > ELEMENTS_MAX {
            return Err(too_many(format!("{ELEMENTS_MAX} messages or entries")));
        }
    }
    let mut counted = Counted { bytes, reads: 0 };
    let decoded = M::decode(&mut counted);
    if counted.reads > READS_MAX {
        return Err(too_many(format!("{} fields", READS_MAX / 3)));
    }
    // The request bytes, a copy of them for the broker, and the decoded structures.
    let memory = 2 * size + elements * ELEMENT_SIZE + counted.reads * READ_SIZE;
    Ok((decoded.map_err(malformed)?, memory))
}

/// Counts the decoder's reads, which prost does not limit. Past [`READS_MAX`] it yields an invalid varint, so the
/// decoder fails at its next field.
struct Counted {
    bytes: Bytes,
    reads: usize,
}

impl Buf for Counted {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        const NO_VARINT: &[u8] = &[0xFF; 64];
        if self.reads <= READS_MAX {
            return &self.bytes;
        }
        NO_VARINT.get(..self.bytes.len()).unwrap_or(NO_VARINT)
    }

    fn advance(&mut self, count: usize) {
        self.reads += 1;
        self.bytes.advance(count);
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        self.bytes.split_to(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Message, SendMessageRequest, SystemProperties};
    use prost::Message as _;

    fn batch(messages: usize, keys: usize) -> Result<usize, GrpcError> {
        let system = SystemProperties {
            keys: vec![String::new(); keys],
            ..SystemProperties::default()
        };
        let message = Message {
            system_properties: Some(Box::new(system)),
            ..Message::default()
        };
        let messages = vec![message; messages];
        let bytes = SendMessageRequest { messages }.encode_to_vec().into();
        decode::<SendMessageRequest>(bytes).map(|(request, _memory)| request.messages.len())
    }

    #[test]
    fn elements_are_limited_at_every_depth() {
        assert_eq!(batch(ELEMENTS_MAX, 10), Ok(ELEMENTS_MAX));
        assert!(batch(ELEMENTS_MAX + 1, 0).unwrap_err().text.contains("10000 messages"));
        assert!(batch(1, READS_MAX).unwrap_err().text.contains("fields"));
    }

    #[test]
    fn a_connection_at_its_limit_blocks_no_other_and_a_full_proxy_no_small_request() {
        let budgets = [(); 3].map({
            let proxy = TotalBudget::new(crate::plan::BUFFERS_MAX);
            move |()| proxy.for_connection()
        });
        let [mut first, mut second, mut third] = budgets.each_ref().map(Budget::reservation);
        first.resize(CONNECTION_BYTES_MAX).unwrap();
        assert!(
            budgets[0]
                .reservation()
                .resize(1)
                .unwrap_err()
                .text
                .contains("this connection")
        );
        second.resize(CONNECTION_BYTES_MAX).unwrap();
        third.resize(SMALL_BYTES_MAX).unwrap();
        assert!(third.resize(1 << 20).unwrap_err().text.contains("this proxy"));
        drop(first);
        third.resize(1 << 20).unwrap();
    }
}
