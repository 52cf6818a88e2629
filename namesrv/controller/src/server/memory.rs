//! Bounds the memory that the connections of a name server or controller use.
//!
//! An embedded controller has its own shares, so that the name server's clients cannot delay an election. Together
//! they take less than half of the limit. The rest is for the routes, and for decoding a registration.

use remoting::{Connection, Limits, Memory, MemorySizes};
use runtime::memory::Reservation;
use runtime::memory::process::Growth;
use runtime::sync::oneshot;
use std::sync::Arc;
use std::time::Duration;

/// More memory than this enlarges no share. It is also assumed if the limit is unknown.
const PLANNED_MAX: u64 = 8 << 30;
/// An idle connection, with its socket in the kernel.
const CONNECTION_BYTES: usize = 8 << 10;
/// The read buffer that a small request keeps allocated, and then a response that is never refused.
const PENDING_BYTES: usize = 64 << 10;
/// A connection with this few pending requests can be a broker's, whose heartbeats must not wait for a stalled commit.
const FEW_PENDING: usize = 16;
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The server that a port belongs to.
#[derive(Clone, Copy, Debug)]
pub enum Port {
    NameServer,
    Controller,
}

/// The memory of the host or cgroup, as far as the shares grow with it.
#[must_use]
pub fn planned_bytes() -> usize {
    let limit = runtime::machine::memory().unwrap_or(PLANNED_MAX);
    usize::try_from(limit.min(PLANNED_MAX)).unwrap_or(usize::MAX)
}

/// Sizes the shares of a port from the process's memory limit.
#[must_use]
pub fn limits(port: Port) -> Limits {
    let (planned, unlimited) = (planned_bytes(), Limits::default());
    let share = match port {
        Port::NameServer => planned / 8,
        Port::Controller => planned / 32,
    };
    let sizes = MemorySizes {
        requests: share,
        buffers: share,
        // These servers read no messages, so this share holds their pending requests.
        responses: planned / 32,
        ..MemorySizes::default()
    };
    let memory = Memory::new(sizes, false);
    memory.watch(Growth::Fixed);
    Limits {
        memory,
        connections_max: unlimited.connections_max.min(planned / CONNECTION_BYTES),
        ..unlimited
    }
}

/// Returns the remark for SYSTEM_BUSY if a response must not be queued. Pausing a connection is not enough, because
/// its pending requests are still answered. Clients that have not read their last response are refused first.
///
/// # Errors
/// The response is large, and unread responses fill the buffers.
pub fn admit_response(memory: &Memory, connection: &Connection, bytes: usize) -> Result<(), &'static str> {
    let adds_to_backlog = bytes > PENDING_BYTES && connection.queued() > PENDING_BYTES;
    if !memory.admits_unreserved(bytes) || (adds_to_backlog && memory.buffers.is_scarce()) {
        return Err("[OVERLOAD]system busy: unread responses fill the server's memory; fix: retry later");
    }
    Ok(())
}

/// The memory of a request that is answered after [`remoting::Handler::on_request`] has returned.
#[derive(Debug)]
#[must_use]
pub struct PendingRequest {
    _memory: Reservation,
    _large_frame: Option<Arc<Reservation>>,
    /// Dropping this resumes the connection.
    _pause: Option<oneshot::Sender<()>>,
}

impl PendingRequest {
    /// Counts the request that is being passed to the handler. It is never refused: while the share is short, the
    /// connections that hold the most are not read until their newest request has finished.
    pub fn of(connection: &Connection) -> PendingRequest {
        let mut memory = connection.response_memory();
        memory.set(PENDING_BYTES);
        let pause = (!memory.share().has_headroom()).then(|| {
            let (pause, finished) = oneshot::channel();
            let has_few = memory.share().used() <= FEW_PENDING * PENDING_BYTES;
            connection.pause_until(async move {
                if has_few {
                    let _dropped_or_late = runtime::timeout(SHORT_PAUSE, finished).await;
                } else {
                    let _dropped = finished.await;
                }
            });
            pause
        });
        PendingRequest {
            _memory: memory,
            _large_frame: connection.frame_memory(),
            _pause: pause,
        }
    }
}
