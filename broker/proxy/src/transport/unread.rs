//! Reserves the memory of the responses that clients have not read yet.
//!
//! A call waits or is refused before its response is queued. Discarding a queued response instead would leave its
//! messages in flight, and the proxy would renew them although no client has them.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use bytes::Bytes;
use runtime::Instant;
use runtime::memory::{Reservation, Share, attach};
use runtime::sync::Notify;
use std::sync::Arc;
use std::time::Duration;

const CONNECTION_BYTES_MAX: usize = 64 << 20;
/// A connection that reads less within [`STALL_TIME`] has stalled.
const PROGRESS_MIN: usize = 32 << 10;
const STALL_TIME: Duration = Duration::from_secs(5);

/// The unread responses of one connection.
pub(crate) struct Unread {
    account: Arc<Share>,
    has_backlog: Notify,
}

impl Unread {
    pub(crate) fn new(share: &Arc<Share>) -> Arc<Unread> {
        Arc::new(Unread {
            account: share.account(CONNECTION_BYTES_MAX),
            has_backlog: Notify::new(),
        })
    }

    /// Checks that the connection may start a call whose response can be large.
    pub(crate) fn check(&self) -> Outcome<()> {
        self.check_below(CONNECTION_BYTES_MAX)
    }

    /// Checks that the connection may start a send. The limit is higher, so that a backlog of received messages does
    /// not stop sends.
    pub(crate) fn check_send(&self) -> Outcome<()> {
        self.check_below(2 * CONNECTION_BYTES_MAX)
    }

    fn check_below(&self, bytes: usize) -> Outcome<()> {
        if self.account.used() < bytes {
            return Ok(());
        }
        let limit = CONNECTION_BYTES_MAX >> 20;
        let text =
            format!("this connection has over {limit} MiB of unread responses; fix: read them before further calls");
        Err(Refusal::new(Code::TooManyRequests, text))
    }

    pub(crate) fn reservation(&self) -> Reservation {
        self.account.reservation()
    }

    pub(crate) fn try_reserve(&self, size: usize) -> Outcome<Reservation> {
        self.account.try_reserve(size).ok_or_else(|| self.refusal())
    }

    /// Waits in turn with the other connections.
    pub(crate) async fn reserve(&self, size: usize, deadline: Instant) -> Outcome<Reservation> {
        runtime::mark!("receive waits for memory");
        let limit = deadline - Instant::now();
        let granted = runtime::timeout(limit, self.account.reserve(size)).await.ok();
        granted
            .filter(|_granted| !limit.is_zero())
            .ok_or_else(|| self.refusal())
    }

    /// Enlarges a reservation. If it must wait for that, it first releases the reservation.
    pub(crate) async fn grow(&self, mut reserved: Reservation, size: usize, deadline: Instant) -> Outcome<Reservation> {
        if reserved.try_grow_to(size) {
            return Ok(reserved);
        }
        drop(reserved);
        self.reserve(size, deadline).await
    }

    fn refusal(&self) -> Refusal {
        let text = "the proxy's memory for unread responses is in use; fix: retry, or give it more memory";
        self.check()
            .err()
            .unwrap_or_else(|| Refusal::new(Code::TooManyRequests, text))
    }

    /// Returns the same bytes, which count until they are sent or their stream closes.
    pub(crate) fn count(&self, response: Bytes, mut reserved: Reservation) -> Bytes {
        reserved.set(response.len());
        if self.account.used() >= PROGRESS_MIN {
            self.has_backlog.notify_one();
        }
        attach(response, reserved)
    }

    /// Waits until the connection has stopped reading its backlog while others need the memory. `sent` returns the
    /// bytes of response data that it has accepted so far, and whether more is waiting.
    pub(crate) async fn stalled(&self, sent: impl Fn() -> (usize, bool)) {
        loop {
            while self.account.used() < PROGRESS_MIN {
                self.has_backlog.notified().await;
            }
            let (before, was_waiting) = sent();
            runtime::sleep(STALL_TIME).await;
            let (after, is_waiting) = sent();
            if was_waiting && is_waiting && after - before < PROGRESS_MIN && self.account.is_scarce() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_proxy_refuses_only_large_responses_and_connections_that_have_a_backlog() {
        let share = Share::new(16 << 20);
        let [first, second, reading] = [(); 3].map(|()| Unread::new(&share));
        let [_kept, sent] = [&first, &second].map(|unread| unread.count(vec![0; 7 << 20].into(), unread.reservation()));
        assert!(first.try_reserve(1).is_err() && reading.try_reserve(32 << 10).is_ok());
        assert!(reading.try_reserve(256 << 10).is_err());
        drop(sent);
        assert!(first.try_reserve(1).is_ok());
        let _huge = first.count(vec![0; 2 * CONNECTION_BYTES_MAX].into(), first.reservation());
        assert!(first.check_send().is_err() && second.check_send().is_ok());
    }
}
