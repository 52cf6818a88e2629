//! Admits the calls of one connection that wait for messages.
//!
//! A push consumer has one for each FIFO queue. They must not use up the streams for its other calls, so the
//! connection's limit grows with them.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::config::limits::Limits;
use crate::transport::http2::{Arrival, Stream};
use crate::transport::unread::Unread;
use runtime::memory::{Reservation, Share};
use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// The streams of a new connection, and the step by which they grow.
const STREAMS_STEP: u32 = 1024;
/// A broker connection has 65,536 request IDs for the clients of a thread.
const POLLS_MAX: usize = 32_768;
/// A cancelled call frees its stream but not its pop. With a fixed number of streams, each may leave this many.
const POLLS_PER_STREAM: usize = 4;
/// The memory of a waiting call and its pop, without its request.
const POLL_BYTES: usize = 6 << 10;

pub(crate) struct LongPolls {
    account: Arc<Share>,
    /// `grpcMaxConcurrentCallsPerConnection`.
    fixed_streams: Option<u32>,
    /// The client, until a warning has named it.
    unreported: Cell<Option<SocketAddr>>,
}

/// The memory of one long poll. A pop that outlives its call keeps it.
pub(crate) type Admitted = Rc<Reservation>;

impl LongPolls {
    pub(crate) fn new(share: &Arc<Share>, limits: &Limits, peer: SocketAddr) -> LongPolls {
        LongPolls {
            account: share.account(usize::MAX),
            fixed_streams: Some(limits.calls_per_connection_max).filter(|max| *max > 0),
            unreported: Cell::new(Some(peer)),
        }
    }

    pub(crate) fn initial_streams(&self) -> u32 {
        self.fixed_streams.unwrap_or(STREAMS_STEP)
    }

    pub(crate) fn admit(&self, stream: &Stream) -> Outcome<Admitted> {
        let count = self.account.used() / POLL_BYTES + 1;
        let max = self
            .fixed_streams
            .map_or(POLLS_MAX, |streams| streams as usize * POLLS_PER_STREAM);
        let memory = self.account.try_reserve(POLL_BYTES);
        let Some(memory) = memory.filter(|_memory| count <= max && self.account.has_headroom()) else {
            return Err(self.refusal());
        };
        match self.fixed_streams {
            Some(streams) if count >= streams as usize => {
                self.report(count, "raise or remove grpcMaxConcurrentCallsPerConnection");
            }
            Some(_streams) => {}
            None => {
                let count = u32::try_from(count).expect("it is at most POLLS_MAX");
                stream.allow_streams((count + STREAMS_STEP / 2).next_multiple_of(STREAMS_STEP));
            }
        }
        Ok(Rc::new(memory))
    }

    /// Waits until a call must end, because the memory that it has borrowed is needed.
    pub(crate) async fn evicted(&self) -> Refusal {
        self.account.recalled().await;
        runtime::mark!("waiting receive evicted");
        self.refusal()
    }

    fn refusal(&self) -> Refusal {
        let fix = "let receives finish, use fewer queues, or give the proxy more memory";
        self.report(self.account.used() / POLL_BYTES, fix);
        let text = format!("this connection has too many receives that still wait; fix: {fix}");
        Refusal::new(Code::TooManyRequests, text)
    }

    fn report(&self, receives: usize, fix: &str) {
        if let Some(peer) = self.unreported.take() {
            tracing::warn!(%peer, receives, fix, "a gRPC connection has too many waiting receives; its messages may be delayed");
        }
    }
}

/// The memory of a call that waits for messages, and the fate of its response.
#[derive(Clone)]
pub(crate) struct Poll {
    pub(crate) unread: Arc<Unread>,
    pub(crate) arrival: OnceCell<Arrival>,
    pub(crate) _admitted: Admitted,
}
