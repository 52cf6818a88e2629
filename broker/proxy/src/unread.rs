//! Bounds the memory of the responses that clients have not read yet.
//!
//! A call is refused before its response is queued. Discarding a queued response instead would leave its messages in
//! flight, and the proxy would renew them although no client has them.

use crate::refusal::{Outcome, Refusal};
use crate::wire::Code;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const CONNECTION_BYTES_MAX: usize = 64 << 20;
/// A connection with less is exempt from the total limit, so that stalled clients cannot block those that read.
const CONNECTION_BYTES_MIN: usize = 256 << 10;

/// The unread responses of one connection.
pub(crate) struct Unread {
    connection: AtomicUsize,
    total: Arc<AtomicUsize>,
    total_max: usize,
}

/// A response that counts as unread until it is dropped.
struct Queued(Bytes, Arc<Unread>);

impl Unread {
    /// `total` counts the bytes of all connections.
    pub(crate) fn new(total: Arc<AtomicUsize>, total_max: usize) -> Arc<Unread> {
        let connection = AtomicUsize::new(0);
        Arc::new(Unread {
            connection,
            total,
            total_max,
        })
    }

    /// Checks that the connection may queue one more response, of any size.
    pub(crate) fn check(&self) -> Outcome<()> {
        let bytes = self.connection.load(Ordering::Relaxed);
        if bytes < CONNECTION_BYTES_MIN
            || (bytes < CONNECTION_BYTES_MAX && self.total.load(Ordering::Relaxed) < self.total_max)
        {
            return Ok(());
        }
        Err(refusal(bytes))
    }

    /// Checks that the connection may start a send. The limit is higher, so that a backlog of received messages does
    /// not stop sends.
    pub(crate) fn check_send(&self) -> Outcome<()> {
        match self.connection.load(Ordering::Relaxed) {
            bytes if bytes < 2 * CONNECTION_BYTES_MAX => Ok(()),
            bytes => Err(refusal(bytes)),
        }
    }

    /// Returns the same bytes, which count until they are sent or their stream closes.
    pub(crate) fn count(self: &Arc<Self>, response: Bytes) -> Bytes {
        self.connection.fetch_add(response.len(), Ordering::Relaxed);
        self.total.fetch_add(response.len(), Ordering::Relaxed);
        Bytes::from_owner(Queued(response, Arc::clone(self)))
    }
}

fn refusal(bytes: usize) -> Refusal {
    let text = format!("this connection has {bytes} bytes of unread responses; fix: read them before further calls");
    Refusal::new(Code::TooManyRequests, text)
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.1.connection.fetch_sub(self.0.len(), Ordering::Relaxed);
        self.1.total.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_proxy_refuses_only_connections_that_have_a_backlog() {
        let total = Arc::default();
        let [first, second, reading] = [(); 3].map(|()| Unread::new(Arc::clone(&total), 2 << 20));
        let [_kept, sent] = [&first, &second].map(|unread| unread.count(vec![0; 1 << 20].into()));
        assert!(first.check().is_err() && reading.check().is_ok());
        drop(sent);
        assert_eq!(first.check(), Ok(()));
        let _huge = first.count(vec![0; 2 * CONNECTION_BYTES_MAX].into());
        assert!(first.check_send().is_err() && second.check_send().is_ok());
    }
}
