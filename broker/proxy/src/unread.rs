//! Bounds the memory of the responses that clients have not read yet.
//!
//! A call is refused before its response is queued. Discarding a queued response instead would leave its messages in
//! flight, and the proxy would renew them although no client has them.

use crate::refusal::{Outcome, Refusal};
use crate::wire::Code;
use bytes::Bytes;
use runtime::sync::Notify;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const CONNECTION_BYTES_MAX: usize = 64 << 20;
/// A connection with less has no backlog. Its responses below this size are exempt from the total limit, so that
/// stalled clients cannot block those that read.
const CONNECTION_BYTES_MIN: usize = 256 << 10;
/// Longer than the deadline of a receive, so a client that stalls for this long has abandoned its responses.
const STALL_TIME: Duration = Duration::from_secs(30);

/// The unread responses of one connection.
pub(crate) struct Unread {
    connection: AtomicUsize,
    /// The bytes that have stopped counting since [`Unread::stalled`] last checked.
    freed: AtomicUsize,
    has_backlog: Notify,
    total: Arc<AtomicUsize>,
    total_max: usize,
}

/// Bytes that count as unread until this is dropped.
pub(crate) struct Reserved(usize, Arc<Unread>);

struct Queued {
    response: Bytes,
    _reserved: Reserved,
}

impl Unread {
    /// `total` counts the bytes of all connections.
    pub(crate) fn new(total: Arc<AtomicUsize>, total_max: usize) -> Arc<Unread> {
        Arc::new(Unread {
            connection: AtomicUsize::new(0),
            freed: AtomicUsize::new(0),
            has_backlog: Notify::new(),
            total,
            total_max,
        })
    }

    /// Checks that the connection may queue one more response of `size` bytes. Pass 0 while the size is unknown.
    pub(crate) fn check(&self, size: usize) -> Outcome<()> {
        let is_full = match self.connection.load(Ordering::Relaxed) {
            CONNECTION_BYTES_MAX.. => return Err(connection_is_full()),
            CONNECTION_BYTES_MIN.. => self.is_scarce(),
            _ => size >= CONNECTION_BYTES_MIN && self.total.load(Ordering::Relaxed) >= self.total_max,
        };
        if !is_full {
            return Ok(());
        }
        let limit = self.total_max >> 20;
        let text =
            format!("the proxy's {limit} MiB for unread responses are in use; fix: retry, or give it more memory");
        Err(Refusal::new(Code::TooManyRequests, text))
    }

    /// The last quarter of the total is for connections without a backlog.
    fn is_scarce(&self) -> bool {
        self.total.load(Ordering::Relaxed) >= self.total_max / 4 * 3
    }

    /// Checks that the connection may start a send. The limit is higher, so that a backlog of received messages does
    /// not stop sends.
    pub(crate) fn check_send(&self) -> Outcome<()> {
        let has_room = self.connection.load(Ordering::Relaxed) < 2 * CONNECTION_BYTES_MAX;
        has_room.then_some(()).ok_or_else(connection_is_full)
    }

    /// Counts a response that is not encoded yet.
    pub(crate) fn reserve(self: &Arc<Self>, size: usize) -> Reserved {
        if self.connection.fetch_add(size, Ordering::Relaxed) + size >= CONNECTION_BYTES_MIN {
            self.has_backlog.notify_one();
        }
        self.total.fetch_add(size, Ordering::Relaxed);
        Reserved(size, Arc::clone(self))
    }

    /// Returns the same bytes, which count until they are sent or their stream closes.
    pub(crate) fn count(self: &Arc<Self>, response: Bytes) -> Bytes {
        let _reserved = self.reserve(response.len());
        Bytes::from_owner(Queued { response, _reserved })
    }

    /// Waits until the connection has stopped reading its backlog while others need the memory.
    pub(crate) async fn stalled(&self) {
        loop {
            while self.connection.load(Ordering::Relaxed) < CONNECTION_BYTES_MIN {
                self.has_backlog.notified().await;
            }
            self.freed.store(0, Ordering::Relaxed);
            runtime::sleep(STALL_TIME).await;
            if self.freed.load(Ordering::Relaxed) < CONNECTION_BYTES_MIN && self.is_scarce() {
                return;
            }
        }
    }
}

fn connection_is_full() -> Refusal {
    let limit = CONNECTION_BYTES_MAX >> 20;
    let text = format!("this connection has over {limit} MiB of unread responses; fix: read them before further calls");
    Refusal::new(Code::TooManyRequests, text)
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let Reserved(size, unread) = self;
        unread.connection.fetch_sub(*size, Ordering::Relaxed);
        unread.total.fetch_sub(*size, Ordering::Relaxed);
        unread.freed.fetch_add(*size, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_proxy_refuses_only_large_responses_and_connections_that_have_a_backlog() {
        let total = Arc::default();
        let [first, second, reading] = [(); 3].map(|()| Unread::new(Arc::clone(&total), 2 << 20));
        let [_kept, sent] = [&first, &second].map(|unread| unread.count(vec![0; 1 << 20].into()));
        assert!(first.check(0).is_err() && reading.check(0).is_ok());
        assert!(reading.check(CONNECTION_BYTES_MIN).is_err());
        drop(sent);
        assert_eq!(first.check(0), Ok(()));
        let _huge = first.count(vec![0; 2 * CONNECTION_BYTES_MAX].into());
        assert!(first.check_send().is_err() && second.check_send().is_ok());
    }
}
