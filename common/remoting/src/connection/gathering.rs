//! Writes the responses to a connection's pipelined requests together, although they complete in several batches.
//!
//! Each shard commits its part of a producer's sends separately. A producer that receives each part by itself refills
//! its window in ever smaller pieces, and every piece costs both sides a system call. A busy core therefore holds the
//! first response until as many have followed as were then in flight. Any other output ends the wait.

use super::Connection;
use bytes::{Bytes, BytesMut};
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A core with fewer gathered requests in flight has time for separate writes, which let its clients continue sooner.
const BUSY_MIN: usize = 64;
/// The longest wait. It matters only while a shard is slow, and timers have no finer resolution.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// The gathered requests of one connection.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    in_flight: Cell<usize>,
    /// While output is held: the end of the wait, and the number of responses that end it earlier.
    wait: Cell<Option<(Instant, usize)>>,
}

impl Gathering {
    /// Call this when the output is written.
    pub(super) fn end_wait(&self) {
        self.wait.set(None);
    }
}

/// The gathered requests of all connections of a core.
#[derive(Debug, Default)]
pub(crate) struct Gatherings {
    in_flight: Cell<usize>,
    /// The waits by their end. Most have ended early.
    waits: RefCell<VecDeque<(Instant, Rc<Connection>)>>,
    began: Notify,
}

impl Gatherings {
    /// Stops counting the requests of a connection that is removed.
    pub(crate) fn forget(&self, connection: &Connection) {
        self.in_flight.update(|all| all - connection.gathering.in_flight.take());
    }

    /// Ends the waits that take too long. Never returns.
    pub(crate) async fn limit_waits(&self) {
        loop {
            let first = self.waits.borrow().front().map(|(end, _connection)| *end);
            match first {
                Some(end) => runtime::sleep_until(end).await,
                None => self.began.notified().await,
            }
            let (now, mut waits) = (Instant::now(), self.waits.borrow_mut());
            while let Some((end, connection)) = waits.pop_front_if(|(end, _connection)| *end <= now) {
                if connection
                    .gathering
                    .wait
                    .get()
                    .is_some_and(|(current, _awaited)| current == end)
                {
                    connection.schedule_flush();
                }
            }
        }
    }
}

impl Connection {
    /// Announces that a request will complete soon, and with [`Connection::reply_gathered`].
    pub fn gather(&self) {
        if let Some(core) = self.core.upgrade() {
            self.gathering.in_flight.update(|count| count + 1);
            core.gatherings.in_flight.update(|count| count + 1);
        }
    }

    /// Like [`Connection::reply_parts`], but the response may wait for those of other [gathered](Connection::gather)
    /// requests. For a request without a response, append nothing.
    pub fn reply_gathered(self: &Rc<Self>, write: impl FnOnce(&mut BytesMut), parts: impl IntoIterator<Item = Bytes>) {
        self.finish_request();
        let mut write = Some(write);
        self.append(
            &mut |out| write.take().map(|write| write(out)).is_some(),
            &mut parts.into_iter(),
        );
        if !self.should_wait() {
            self.schedule_flush();
        }
    }

    /// Counts a response, and returns whether the output should wait for further ones.
    fn should_wait(self: &Rc<Self>) -> bool {
        let (Some(core), Some(others)) = (self.core.upgrade(), self.gathering.in_flight.get().checked_sub(1)) else {
            return false;
        };
        let all = &core.gatherings;
        self.gathering.in_flight.set(others);
        let is_busy = all.in_flight.replace(all.in_flight.get() - 1) >= BUSY_MIN;
        let (end, awaited) = match self.gathering.wait.get() {
            Some((end, awaited)) => (end, awaited.saturating_sub(1)),
            None if is_busy && others > 0 && !self.dirty.get() => {
                let (end, mut waits) = (Instant::now() + WAIT_MAX, all.waits.borrow_mut());
                waits.push_back((end, Rc::clone(self)));
                if waits.len() == 1 {
                    all.began.notify_one();
                }
                (end, others)
            }
            None => return false,
        };
        self.gathering.wait.set(Some((end, awaited)));
        awaited > 0 && !self.has_large_output()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CloseReason, Connections, Limits, NoRequests};
    use runtime::TcpListener;
    use runtime::probe::{IoPath, Refusal};

    /// Runs `test` with two connections of one core, which have this many gathered requests.
    fn with_requests(counts: [usize; 2], test: impl AsyncFnOnce(&Rc<Connection>, &Rc<Connection>)) {
        let work = async {
            let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
            let (connections, mut both) = (Connections::new(Limits::default()), Vec::new());
            for count in counts {
                let connecting = connections.connect(listener.local_address().unwrap(), Rc::new(NoRequests));
                let connection = connecting.await.unwrap();
                (0..count).for_each(|_request| connection.gather());
                both.push(connection);
            }
            runtime::timeout(Duration::from_secs(60), test(&both[0], &both[1])).await
        };
        let outcome = runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work);
        outcome.unwrap().expect("the test timed out");
    }

    /// Returns whether the response is held.
    fn respond(connection: &Rc<Connection>) -> bool {
        connection.reply_gathered(|out| out.extend_from_slice(b"response"), []);
        !connection.dirty.get()
    }

    async fn until(condition: impl Fn() -> bool) {
        while !condition() {
            runtime::yield_now().await;
        }
    }

    #[test]
    fn a_busy_core_waits_for_the_requests_in_flight_but_not_for_later_ones() {
        with_requests([3, BUSY_MIN], async |connection, _other| {
            assert!(respond(connection));
            (0..5).for_each(|_request| connection.gather());
            assert_eq!([respond(connection), respond(connection)], [true, false]);
        });
    }

    #[test]
    fn a_single_request_and_a_core_that_is_not_busy_never_wait() {
        with_requests([1, BUSY_MIN], async |connection, _other| assert!(!respond(connection)));
        with_requests([BUSY_MIN - 1, 0], async |connection, _other| {
            assert!(!respond(connection))
        });
    }

    #[test]
    fn other_output_or_the_time_limit_ends_a_wait() {
        with_requests([3, BUSY_MIN], async |connection, _other| {
            assert!(respond(connection));
            until(|| connection.queued() == 0).await;
            assert!(respond(connection));
            connection.send(|out| out.extend_from_slice(b"other"));
            assert!(connection.dirty.get());
        });
    }

    #[test]
    fn the_requests_of_a_closed_connection_do_not_keep_a_core_busy() {
        with_requests([3, BUSY_MIN], async |connection, other| {
            other.close(CloseReason::Peer);
            until(|| other.gathering.in_flight.get() == 0).await;
            assert!(!respond(connection));
        });
    }
}
