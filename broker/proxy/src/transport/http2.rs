//! The server side of HTTP/2 (RFC 9113), as far as gRPC needs it: without push, priorities or upgrades.
//!
//! [`session`] holds the state of a connection and does no I/O. One task reads into it, and writes the frames that the
//! calls have queued in one iteration of the event loop together.
//!
//! A client can make its connection hold only the flow control window of request data, one header block, and one read
//! buffer and response per stream. Reading pauses while the client does not read its output.

mod arrival;
mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod hpack;
mod huffman;
mod request;
mod session;
#[cfg(test)]
mod tests;

pub(crate) use arrival::Arrival;
pub(crate) use hpack::{Headers, put_field};
pub(crate) use session::FIRST_WINDOW;

use crate::work;
use bytes::{Bytes, BytesMut};
use frame::{ProtocolError, StreamId};
use runtime::TcpStream;
use runtime::sync::{Either, race};
use session::Session;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The size of the read buffer. At least half of it is free for each read.
const READ_BUFFER: usize = 32 << 10;
/// After reading this many bytes, a connection lets its calls and other connections run.
const READ_BEFORE_YIELD: usize = 64 << 10;

/// The client has reset the stream or disconnected, or the response is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream is closed")]
pub(crate) struct Closed;

#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
}

/// One request and its response. One task may read the request while another sends the response.
#[derive(Clone)]
pub(crate) struct Stream {
    session: Rc<RefCell<Session>>,
    id: StreamId,
}

impl Stream {
    /// Returns the next part of the request body, or `None` at its end.
    pub(crate) async fn read(&self) -> Result<Option<Bytes>, Closed> {
        poll_fn(|cx| {
            let mut session = self.session.borrow_mut();
            let read = session.poll_read(self.id, cx);
            if read.is_pending() {
                session.widen(self.id);
            }
            read
        })
        .await
    }

    /// Like [`Stream::read`], but a new stream receives no more than [`FIRST_WINDOW`] bytes.
    pub(crate) async fn read_first(&self) -> Result<Option<Bytes>, Closed> {
        poll_fn(|cx| self.session.borrow_mut().poll_read(self.id, cx)).await
    }

    pub(crate) fn poll_closed(&self, cx: &Context<'_>) -> Poll<Closed> {
        match self.session.borrow_mut().watch(self.id, cx) {
            Ok(_is_sending) => Poll::Pending,
            Err(closed) => Poll::Ready(closed),
        }
    }

    /// Waits until the queued parts of the response have passed flow control.
    pub(crate) async fn sent(&self) -> Result<(), Closed> {
        poll_fn(|cx| match self.session.borrow_mut().watch(self.id, cx) {
            Ok(true) => Poll::Pending,
            state => Poll::Ready(state.map(drop)),
        })
        .await
    }

    /// Raises the connection's limit on concurrent streams.
    pub(crate) fn allow_streams(&self, count: u32) {
        self.session.borrow_mut().allow_streams(count);
    }

    /// The bytes of response data that the connection has sent, and whether more is waiting.
    pub(crate) fn connection_progress(&self) -> (usize, bool) {
        let session = self.session.borrow();
        (session.data_sent, session.is_sending())
    }

    /// Confirms `arrival` once the client has read all data of the response.
    pub(crate) fn track(&self, arrival: Arrival) {
        self.session.borrow_mut().track(self.id, arrival);
    }

    /// Queues parts of the response. Until they have been [`Stream::sent`], only trailers may follow.
    pub(crate) fn send(&self, parts: Response) {
        self.session.borrow_mut().send(self.id, parts);
    }
}

/// Parts of a response, in the order in which they are sent. Empty parts are skipped.
#[derive(Default)]
pub(crate) struct Response {
    /// An encoded header block that fits in one frame.
    pub(crate) headers: &'static [u8],
    pub(crate) data: Bytes,
    /// Like `headers`, but ends the stream.
    pub(crate) trailers: Bytes,
}

/// When a connection closes after GOAWAY, once its streams have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    AfterWriting,
    /// When the client has read everything. A frame that reaches a closed socket resets the connection, which discards
    /// the output that is still buffered.
    AfterReceipt,
}

/// Serves a connection until it closes, passing each request to `on_request`. Sends GOAWAY once `stopping` is ready.
/// `received` holds the bytes that have already been read from `socket`.
pub(crate) async fn serve_connection(
    socket: TcpStream,
    received: BytesMut,
    streams_max: u32,
    stopping: impl Future<Output = Closing>,
    on_request: impl Fn(&Headers, Stream),
) {
    let (peer, session) = (socket.peer_address(), Rc::new(RefCell::new(Session::new(streams_max))));
    let _cancels_calls = CancelOnDrop(&session);
    let closing = Cell::new(Closing::AfterWriting);
    let stop = pin!(async {
        closing.set(stopping.await);
        session.borrow_mut().begin_shutdown();
        pending().await
    });
    // Writing is polled last, so that it sends what the others have added to the output.
    let reading = pin!(read(&socket, received, &session, on_request));
    let writing = pin!(async {
        write(&socket, &session).await?;
        if closing.get() == Closing::AfterReceipt {
            session.borrow_mut().request_receipt();
        }
        write(&socket, &session).await
    });
    let (Either::First(ended) | Either::Second(Either::First(ended) | Either::Second(ended))) =
        race(stop, race(reading, writing)).await;
    let mut session = session.borrow_mut();
    if let Err(error) = ended {
        tracing::debug!(?peer, %error, "gRPC connection failed");
        if let ConnectionError::Protocol(error) = error {
            if let Ok(peer) = peer {
                remoting::log_closed(peer, socket.local_port(), &error);
            }
            session.report(error);
            let _best_effort = session.with_output(|parts| socket.try_write(parts));
        }
    }
    socket.shut_down();
}

/// Cancels the calls of a connection, also if its future is dropped.
struct CancelOnDrop<'a>(&'a RefCell<Session>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().close_streams();
    }
}

async fn read(
    socket: &TcpStream,
    mut input: BytesMut,
    session: &Rc<RefCell<Session>>,
    on_request: impl Fn(&Headers, Stream),
) -> Result<(), ConnectionError> {
    let (mut headers, mut since_yield) = (Headers::default(), 0);
    loop {
        loop {
            let Some(id) = session.borrow_mut().receive(&mut input, &mut headers)? else {
                break;
            };
            let session = Rc::clone(session);
            on_request(&headers, Stream { session, id });
        }
        if since_yield >= READ_BEFORE_YIELD {
            since_yield = 0;
            runtime::yield_now().await;
        }
        // The session wakes this task when the backlog ends.
        poll_fn(|_cx| {
            if session.borrow().is_backlogged() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        // Unless a request still uses the buffer, this reuses it from the start, which is in the CPU cache.
        if input.is_empty() {
            let _reclaimed = input.try_reclaim(READ_BUFFER);
        }
        if input.capacity() - input.len() < READ_BUFFER / 2 {
            input.reserve(READ_BUFFER);
        }
        match socket.read(&mut input).await? {
            0 => return Ok(()),
            count => since_yield += count,
        }
    }
}

/// Writes the output. Returns when a shutdown is complete.
async fn write(socket: &TcpStream, session: &RefCell<Session>) -> Result<(), ConnectionError> {
    while poll_fn(|cx| session.borrow_mut().poll_output(cx)).await {
        let written = session.borrow().with_output(|parts| socket.try_write(parts));
        match written {
            Ok(0) => return Err(io::Error::from(ErrorKind::WriteZero).into()),
            Ok(count) => {
                session.borrow_mut().written(count);
                if !session.borrow().has_output() {
                    work::visit();
                }
                if count >= session::OUTPUT_FULL / 2 && session.borrow().is_sending() {
                    runtime::yield_now().await;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => socket.writable().await?,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
