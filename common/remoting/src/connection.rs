//! One connection: reading frames, writing responses, and the limits on both.
//!
//! Input: one task reads into a buffer, splits it into frames and passes each request directly to the [`Handler`], so a
//! request needs no task, future or allocation. Responses are matched to outgoing requests by opaque. The buffer adapts
//! to the size of the reads, so an idle connection uses almost no memory.
//!
//! Output: everything sent during one event loop iteration is queued, and the core's flusher writes it in one go after
//! the ready tasks have run. Responses to pipelined sends may wait a little longer ([`gathering`]).
//!
//! Limits apply to in-flight requests and queued output (reading pauses until responses are written, which applies TCP
//! backpressure; a peer that never reads is disconnected), to idle time, and to the [`Memory`] of all connections
//! ([`large_frames`], [`writing`]). A protocol violation closes only the affected connection and logs one line.

use crate::balancers::Opening;
use crate::connections::{Core, Limits};
use crate::memory::Memory;
use crate::output::Output;
use crate::pending::{Invocation, Pending, RequestError};
use crate::signed::{self, Head};
use crate::sniff::OtherProtocol;
use auth::Credentials;
use bytes::{Bytes, BytesMut};
use protocol::frame::{FLAG_ONEWAY, Frame, FrameError, Serialize};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use runtime::memory::{Reservation, Share};
use runtime::sync::Notify;
use runtime::{Instant, TcpStream, tls};
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

mod gathering;
mod large_frames;
mod reading;
mod writing;

pub(crate) use gathering::Gatherings;

/// A connection that transfers fewer bytes within [`Limits::stall_under_pressure`] has stalled.
const PROGRESS_MIN: usize = 32 * 1024;
/// The most that a connection reserves for responses. More would only delay its other responses.
const RESPONSES_MAX: usize = 32 << 20;
/// Replaces [`Limits::in_flight_max`] while the process is short of memory, which requests in flight may be using.
const IN_FLIGHT_MAX_IN_SHORTAGE: usize = 32;

/// Handles the requests of peers. All methods are called on the connection's core.
pub trait Handler {
    /// Called when a connection is established. A PROXY header may still change [`Connection::peer`].
    fn on_open(&self, _connection: &Rc<Connection>) {}

    /// Called for each request; must not block. Respond now or later with [`Connection::reply`], unless the request is
    /// oneway ([`Frame::is_oneway`]). A frame shares a buffer of up to 64 KiB, so copy any data that is kept for long.
    fn on_request(&self, connection: &Rc<Connection>, request: Frame);

    /// Called for a response that matches no pending [`Connection::request`]: it is late, or its request was forwarded
    /// verbatim.
    fn on_answer(&self, connection: &Rc<Connection>, response: Frame) {
        tracing::debug!(peer = %connection.peer(), opaque = response.opaque(), "dropped an unmatched response");
    }

    /// Called once per [`Handler::on_open`], after the connection has closed and its ID no longer resolves.
    fn on_close(&self, _connection: &Rc<Connection>, _reason: &CloseReason) {}

    /// Returns the function that takes over the connections of gRPC clients, if this port serves them too.
    fn grpc_service(&self) -> Option<&GrpcService> {
        None
    }
}

/// Serves a connection that has started with the HTTP/2 preface.
pub type GrpcService = dyn Fn(TcpStream, Opening);

/// Which side opened a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Incoming,
    Outgoing,
}

/// Identifies a connection within its core. IDs are not reused, so a late response cannot reach another connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub(crate) key: u32,
    pub(crate) generation: u32,
}

impl ConnectionId {
    /// The ID as a single integer.
    #[must_use]
    pub fn as_u64(self) -> u64 {
        (u64::from(self.generation) << 32) | u64::from(self.key)
    }
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.key, self.generation)
    }
}

/// The reason why a connection was closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The peer closed the connection.
    #[error("closed by the peer")]
    Peer,
    /// A socket operation failed.
    #[error("I/O error: {0}")]
    Broken(String),
    /// TLS failed on an accepted connection, or the peer lacks it.
    #[error("{0}")]
    Tls(String),
    /// The peer sent a malformed frame.
    #[error("{0}")]
    Malformed(FrameError),
    /// The peer uses another protocol.
    #[error("{0}")]
    OtherProtocol(OtherProtocol),
    /// Nothing was read or written for this long.
    #[error("idle for {0:?}")]
    Idle(Duration),
    /// The peer stalled within a large frame while other connections were waiting for its memory.
    #[error("a large frame has stalled for {0:?} while other connections wait for buffer memory")]
    SlowSender(Duration),
    /// The peer did not send a valid (or, if required, authenticated) request in time, or was evicted to admit a newer
    /// connection.
    #[error("the peer has not sent an accepted request: check its credentials and its network")]
    Stranger,
    /// The peer reads its responses too slowly.
    #[error("the peer is not reading: {queued} bytes are queued")]
    SlowReader {
        /// Bytes queued for the peer.
        queued: usize,
    },
    /// This side closed the connection.
    #[error("closed locally: {0}")]
    Ours(&'static str),
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> CloseReason {
        match tls::Failure::of(&error) {
            Some(failure) => CloseReason::Tls(failure.to_string()),
            None => CloseReason::Broken(error.to_string()),
        }
    }
}

impl CloseReason {
    /// Logs the end of a connection to the local `port`, as a warning if the peer misbehaved.
    pub fn log(&self, peer: SocketAddr, port: u16) {
        match self {
            CloseReason::Tls(_) | CloseReason::Malformed(_) | CloseReason::OtherProtocol(_) | CloseReason::Stranger => {
                crate::log_closed(peer, port, self);
            }
            CloseReason::SlowReader { .. } | CloseReason::SlowSender(_) => {
                tracing::warn!(%peer, cause = %self, "connection closed");
            }
            CloseReason::Peer | CloseReason::Broken(_) | CloseReason::Idle(_) | CloseReason::Ours(_) => {
                tracing::debug!(%peer, cause = %self, "connection closed");
            }
        }
    }
}

/// Writes the header fields of a request. A trait object, so that the sending code is compiled once instead of for each
/// of about a hundred call sites.
pub(crate) type Fields<'a> = &'a mut dyn FnMut(&mut HeaderWriter<'_>);

/// Adapts an `FnOnce` for use as [`Fields`].
pub(crate) fn once(header: impl FnOnce(&mut HeaderWriter<'_>)) -> impl FnMut(&mut HeaderWriter<'_>) {
    let mut header = Some(header);
    move |writer: &mut HeaderWriter<'_>| {
        if let Some(header) = header.take() {
            header(writer);
        }
    }
}

/// Wakes one waiting task.
#[derive(Debug, Default)]
struct Signal(RefCell<Option<Waker>>);

impl Signal {
    fn listen(&self, waker: &Waker) {
        let mut slot = self.0.borrow_mut();
        if slot.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            *slot = Some(waker.clone());
        }
    }

    fn raise(&self) {
        if let Some(waker) = self.0.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// A connection of this core.
pub struct Connection {
    id: ConnectionId,
    peer: Cell<SocketAddr>,
    frontend: Cell<Option<SocketAddr>>,
    local: SocketAddr,
    stream: TcpStream,
    limits: Limits,
    core: Weak<Core>,
    output: RefCell<Output>,
    /// Whether the connection is in the flusher task's list.
    dirty: Cell<bool>,
    gathering: gathering::Gathering,
    /// Set while the socket has not accepted all output: when the peer last made progress, and the bytes written since.
    draining: Cell<Option<(Instant, usize)>>,
    /// If set, the connection closes as soon as its output is written.
    closing: RefCell<Option<CloseReason>>,
    closed: RefCell<Option<CloseReason>>,
    pending: RefCell<Pending>,
    in_flight: Cell<usize>,
    /// Only the reader changes it, so that it cannot miss its wakeup.
    in_flight_max: Cell<usize>,
    /// The responses in `output` that were reserved in advance, and the rest of its memory.
    reserved_output: RefCell<Reservation>,
    other_output: RefCell<Reservation>,
    long_polls: Arc<Share>,
    /// The size of the large frame that is being received.
    receiving: Cell<usize>,
    /// The memory of the large frame that is being handled.
    frame_memory: RefCell<Option<Arc<Reservation>>>,
    /// No further frame is handled before this is ready.
    resumption: RefCell<Option<Pin<Box<dyn Future<Output = ()>>>>>,
    /// The memory in which another connection holds a frame until this one's output is written.
    blocked_source: RefCell<Option<Arc<Memory>>>,
    drained: Notify,
    reader: Signal,
    drainer: Signal,
    /// The reader is waiting for the peer to read its responses.
    paused: Cell<bool>,
    /// Whether the peer counts as authenticated: one of its requests was accepted, or this side opened the connection.
    recognized: Cell<bool>,
    opened_at: u32,
    /// The sweeper ticks at which the last read or write occurred and at which output last made progress.
    active_at: Cell<u32>,
    progress_at: Cell<u32>,
    /// Signs outgoing requests.
    credentials: OnceCell<Rc<Credentials>>,
    /// `release` tells the reader to free its buffer. `released` records that the sweeper has already requested this
    /// since the last read.
    release: Cell<bool>,
    released: Cell<bool>,
}

impl Connection {
    pub(crate) fn new(
        id: ConnectionId,
        stream: TcpStream,
        peer: SocketAddr,
        core: &Rc<Core>,
        limits: Limits,
    ) -> io::Result<Connection> {
        let memory = Arc::clone(&limits.memory);
        let responses = memory
            .responses
            .account((memory.responses.size() / 4).min(RESPONSES_MAX));
        Ok(Connection {
            id,
            peer: Cell::new(peer),
            frontend: Cell::new(None),
            local: stream.local_address()?,
            stream,
            in_flight_max: Cell::new(limits.in_flight_max),
            limits,
            core: Rc::downgrade(core),
            output: RefCell::default(),
            dirty: Cell::new(false),
            gathering: gathering::Gathering::default(),
            draining: Cell::new(None),
            closing: RefCell::new(None),
            closed: RefCell::new(None),
            pending: RefCell::default(),
            in_flight: Cell::new(0),
            reserved_output: RefCell::new(responses.reservation()),
            other_output: RefCell::new(memory.buffers.reservation()),
            long_polls: memory.long_polls.account(usize::MAX),
            receiving: Cell::new(0),
            frame_memory: RefCell::default(),
            resumption: RefCell::default(),
            blocked_source: RefCell::default(),
            drained: Notify::new(),
            reader: Signal::default(),
            drainer: Signal::default(),
            paused: Cell::new(false),
            recognized: Cell::new(false),
            opened_at: core.tick.get(),
            active_at: Cell::new(core.tick.get()),
            progress_at: Cell::new(core.tick.get()),
            credentials: OnceCell::new(),
            release: Cell::new(false),
            released: Cell::new(false),
        })
    }

    /// The ID within this core.
    #[must_use]
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    /// The remote address. After a PROXY header, this is the client's address or [`auth::UNKNOWN_ADDRESS`].
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.peer.get()
    }

    /// The address that the client connected to: that of a trusted load balancer, or else [`Connection::local`].
    #[must_use]
    pub fn frontend(&self) -> SocketAddr {
        self.frontend.get().unwrap_or(self.local)
    }

    /// The local address, which identifies the server port that the peer connected to.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// The close reason; `None` while the connection is open.
    #[must_use]
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.closed.borrow().clone()
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    /// Marks the peer as authenticated, which lifts the stricter limits for unauthenticated peers.
    pub fn recognize(&self) {
        self.recognized.set(true);
    }

    /// Whether the peer counts as authenticated.
    #[must_use]
    pub fn is_recognized(&self) -> bool {
        self.recognized.get()
    }

    /// Number of incoming requests that have no response yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.get()
    }

    /// Number of outgoing requests that have no response yet.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.pending.borrow().count()
    }

    /// Bytes queued for the peer.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.output.borrow().size()
    }

    /// An empty reservation in this connection's account of [`Memory::responses`].
    #[inline]
    pub fn response_memory(&self) -> Reservation {
        self.reserved_output.borrow().share().reservation()
    }

    /// An empty reservation in this connection's account of [`Memory::long_polls`].
    #[inline]
    pub fn long_poll_memory(&self) -> Reservation {
        self.long_polls.reservation()
    }

    /// The bytes that this connection holds or waits for, in the order of [`Memory::usage`].
    #[must_use]
    pub fn memory(&self) -> [usize; 4] {
        let (responses, buffers) = (self.reserved_output.borrow(), self.other_output.borrow());
        [
            self.receiving.get(),
            responses.share().used(),
            self.long_polls.used(),
            buffers.bytes(),
        ]
    }

    /// Keeps a [`Connection::response_memory`] until its response is written. Queue that response next.
    #[inline(always)]
    pub fn keep_until_written(&self, response: Reservation) {
        if !self.is_closed() {
            self.reserved_output.borrow_mut().merge(response);
        }
    }

    /// The memory of the frame that is being passed to the [`Handler`], if it is large. Keep it with the frame.
    #[must_use]
    #[inline]
    pub fn frame_memory(&self) -> Option<Arc<Reservation>> {
        self.frame_memory.borrow().clone()
    }

    /// Handles no further frame until `resumption` is ready, which applies TCP backpressure.
    pub fn pause_until(&self, resumption: impl Future<Output = ()> + 'static) {
        if !self.is_closed() {
            self.resumption.replace(Some(Box::pin(resumption)));
        }
    }

    /// Sends a response: `write` appends the frame. Also calls [`Connection::finish_request`].
    pub fn reply(self: &Rc<Self>, write: impl FnOnce(&mut BytesMut)) {
        self.finish_request();
        self.send(write);
    }

    /// Sends a response whose body is the concatenation of `parts`. Only small parts are copied. The header that
    /// `write` appends must account for the total length of `parts`.
    pub fn reply_parts(self: &Rc<Self>, write: impl FnOnce(&mut BytesMut), parts: impl IntoIterator<Item = Bytes>) {
        self.finish_request();
        self.send_parts(write, parts);
    }

    /// Removes a request from the in-flight count, because it needs no response or is held for long polling. Held
    /// requests must not count toward the in-flight limit; respond to them with [`Connection::send`].
    pub fn finish_request(&self) {
        let in_flight = self.in_flight.get();
        self.in_flight.set(in_flight.saturating_sub(1));
        if in_flight >= self.in_flight_max.get() {
            self.reader.raise();
        }
    }

    /// Queues the bytes that `write` appends. They are written after the tasks of this loop iteration have run. Does
    /// nothing if the connection is closed.
    pub fn send(self: &Rc<Self>, write: impl FnOnce(&mut BytesMut)) {
        self.send_parts(write, []);
    }

    /// Like [`Connection::send`], but also queues `parts` after the written bytes.
    pub fn send_parts(self: &Rc<Self>, write: impl FnOnce(&mut BytesMut), parts: impl IntoIterator<Item = Bytes>) {
        // The closure cannot fail, so neither can the call.
        let _always_ok: Result<(), FrameError> = self.try_send_parts(
            |out| {
                write(out);
                Ok(())
            },
            parts,
        );
    }

    /// Like [`Connection::send_parts`], but `write` can fail. On failure, `write` must leave the buffer unchanged.
    ///
    /// # Errors
    /// Returns the error from `write`.
    pub fn try_send_parts<E>(
        self: &Rc<Self>,
        write: impl FnOnce(&mut BytesMut) -> Result<(), E>,
        parts: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), E> {
        let (mut write, mut refusal) = (Some(write), None);
        let mut write = |out: &mut BytesMut| {
            refusal = write.take().and_then(|write| write(out).err());
            refusal.is_none()
        };
        self.append(&mut write, &mut parts.into_iter());
        self.schedule_flush();
        refusal.map_or(Ok(()), Err)
    }

    /// Queues a frame unless `write` returns false. Takes trait objects so that it is compiled only once.
    fn append(&self, write: &mut dyn FnMut(&mut BytesMut) -> bool, parts: &mut dyn Iterator<Item = Bytes>) {
        if self.is_closed() {
            return;
        }
        let mut output = self.output.borrow_mut();
        let was_empty = output.size() == 0;
        if !write(output.tail()) {
            return;
        }
        output.extend(parts);
        let queued = output.size();
        drop(output);
        if self.draining.get().is_some() || queued > writing::UNCOUNTED_MAX {
            self.count_output();
        }
        if was_empty {
            self.progress_at.set(self.tick());
        }
        if queued > self.limits.output_max && self.unreserved() > self.limits.output_max {
            self.close(CloseReason::SlowReader { queued });
        }
    }

    /// Has the flusher write the queued output, unless that waits for the peer.
    fn schedule_flush(self: &Rc<Self>) {
        if self.draining.get().is_none()
            && !self.dirty.replace(true)
            && let Some(core) = self.core.upgrade()
        {
            core.mark_dirty(Rc::clone(self));
        }
    }

    /// Sends a request; `header` adds its fields. Await the returned value for the response.
    ///
    /// # Errors
    /// The connection is closed, too many requests are pending, or the frame is too long.
    pub fn request(
        self: &Rc<Self>,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Invocation, RequestError> {
        self.request_parts(code, header, body.len(), [body])
    }

    /// Like [`Connection::request`], but the body consists of several parts totalling `body_size` bytes.
    ///
    /// # Errors
    /// Same as [`Connection::request`].
    pub fn request_parts(
        self: &Rc<Self>,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body_size: usize,
        body: impl IntoIterator<Item = Bytes>,
    ) -> Result<Invocation, RequestError> {
        self.start_request(
            Serialize::Json,
            code,
            &mut once(header),
            body_size,
            &mut body.into_iter(),
        )
    }

    /// Like [`Connection::request`], with a choice of the header format. A signed request always uses JSON.
    ///
    /// # Errors
    /// Same as [`Connection::request`].
    pub fn request_as(
        self: &Rc<Self>,
        serialize: Serialize,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<Invocation, RequestError> {
        self.start_request(serialize, code, &mut once(header), body.len(), &mut [body].into_iter())
    }

    pub(crate) fn start_request(
        self: &Rc<Self>,
        serialize: Serialize,
        code: RequestCode,
        header: Fields<'_>,
        body_size: usize,
        body: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Invocation, RequestError> {
        if let Some(credentials) = self.credentials.get() {
            let whole = Bytes::from(body.collect::<Vec<_>>().concat());
            let signed = whole.clone();
            let mut write = |out: &mut BytesMut, opaque| {
                let head = Head { code, opaque, flag: 0 };
                signed::write(out, head, credentials, header, &signed)
            };
            return Invocation::start(self, &mut write, &mut [whole].into_iter());
        }
        let mut write = |out: &mut BytesMut, opaque| {
            let mut writer = HeaderWriter::request(out, serialize, code, opaque, 0);
            header(&mut writer);
            writer.finish(body_size)
        };
        Invocation::start(self, &mut write, body)
    }

    /// Sends a request and waits up to `limit` for its response.
    ///
    /// # Errors
    /// Same as [`Connection::request`]. Also fails if the request times out or the connection closes before the
    /// response arrives.
    pub async fn invoke(
        self: &Rc<Self>,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
        limit: Duration,
    ) -> Result<Frame, RequestError> {
        let response = self.request(code, header, body)?;
        match runtime::timeout(limit, response).await {
            Ok(result) => result,
            Err(_elapsed) => Err(RequestError::TimedOut { limit }),
        }
    }

    /// Sends a oneway request, which has no response.
    ///
    /// # Errors
    /// The connection is closed or the frame is too long.
    pub fn notify(
        self: &Rc<Self>,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
    ) -> Result<(), RequestError> {
        self.send_oneway(code, &mut once(header), body)
    }

    fn send_oneway(self: &Rc<Self>, code: RequestCode, header: Fields<'_>, body: Bytes) -> Result<(), RequestError> {
        if let Some(reason) = self.close_reason() {
            return Err(RequestError::Closed {
                peer: self.peer(),
                reason,
            });
        }
        let body_size = body.len();
        let signed = body.clone();
        let write = |out: &mut BytesMut| {
            if let Some(credentials) = self.credentials.get() {
                let head = Head {
                    code,
                    opaque: 0,
                    flag: FLAG_ONEWAY,
                };
                return signed::write(out, head, credentials, header, &signed);
            }
            let mut writer = HeaderWriter::request(out, Serialize::Json, code, 0, FLAG_ONEWAY);
            header(&mut writer);
            writer.finish(body_size)
        };
        self.try_send_parts(write, [body]).map_err(RequestError::Frame)
    }

    /// Closes the connection immediately and discards queued output. The first reason is kept.
    pub fn close(&self, reason: CloseReason) {
        if self.is_closed() {
            return;
        }
        if matches!(reason, CloseReason::SlowReader { .. }) {
            self.stream.discard_unsent();
        }
        *self.closed.borrow_mut() = Some(reason);
        self.stream.shut_down();
        self.output.borrow_mut().clear();
        self.count_output();
        drop((self.resumption.take(), self.frame_memory.take()));
        self.drained.notify_waiters();
        self.pending.borrow_mut().wake_all();
        self.reader.raise();
        self.drainer.raise();
    }

    /// Closes the connection after the queued output is written. No further requests are read.
    pub fn close_after_output(self: &Rc<Self>, reason: CloseReason) {
        if self.output.borrow().size() == 0 {
            self.close(reason);
            return;
        }
        self.closing.borrow_mut().get_or_insert(reason);
        self.reader.raise();
    }

    /// Signs every request that this side sends from now on.
    pub(crate) fn sign_as(&self, credentials: Rc<Credentials>) {
        // The connection was just created, so it has no credentials yet.
        let _first = self.credentials.set(credentials);
    }

    pub(crate) fn pending(&self) -> &RefCell<Pending> {
        &self.pending
    }

    /// One sweeper pass: closes an idle or stalled connection, and frees the buffers of a quiet one.
    pub(crate) fn sweep(&self, tick: u32, period: Duration) {
        if self.is_closed() {
            return;
        }
        let since = |then: u32| period.saturating_mul(tick.wrapping_sub(then));
        let queued = self.queued();
        if queued > 0 && since(self.progress_at.get()) >= self.limits.stall {
            self.close(CloseReason::SlowReader { queued });
        } else if since(self.active_at.get()) >= self.limits.idle {
            self.close(CloseReason::Idle(self.limits.idle));
        } else if !self.is_recognized() && since(self.opened_at) >= self.limits.introduction {
            self.close(CloseReason::Stranger);
        } else if tick.wrapping_sub(self.active_at.get()) > 1 && !self.released.replace(true) {
            self.output.borrow_mut().release();
            self.release.set(true);
            self.reader.raise();
        }
    }

    fn is_full(&self) -> bool {
        self.in_flight.get() >= self.in_flight_max.get()
    }

    fn update_in_flight_max(&self) {
        let max = runtime::memory::process::shortage().map_or(usize::MAX, |_bytes| IN_FLIGHT_MAX_IN_SHORTAGE);
        self.in_flight_max.set(max.min(self.limits.in_flight_max));
    }

    fn tick(&self) -> u32 {
        self.core.upgrade().map_or(0, |core| core.tick.get())
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("id", &self.id)
            .field("peer", &self.peer())
            .field("closed", &self.closed)
            .finish_non_exhaustive()
    }
}

/// Runs a connection, from [`Handler::on_open`] to [`Handler::on_close`].
pub(crate) async fn run(connection: Rc<Connection>, handler: Rc<dyn Handler>, direction: Direction) {
    handler.on_open(&connection);
    let read = match direction {
        Direction::Outgoing => Ok(BytesMut::new()),
        Direction::Incoming => match reading::open(&connection).await {
            Ok(opening) => match (opening.other_protocol(), handler.grpc_service()) {
                (None, _) => Ok(opening.received),
                (Some(OtherProtocol::Grpc), Some(serve)) => {
                    remove(&connection, &*handler, &CloseReason::Ours("passed to the gRPC service"));
                    // Before the first request, only the table refers to a connection.
                    if let Some(connection) = Rc::into_inner(connection) {
                        serve(connection.stream, opening);
                    }
                    return;
                }
                (Some(other), _) => Err(CloseReason::OtherProtocol(other)),
            },
            Err(reason) => Err(reason),
        },
    };
    let is_opened = read.is_ok();
    let ended = match read {
        Ok(received) => reading::read_frames(&connection, &*handler, received).await,
        Err(reason) => Err(reason),
    };
    connection.close(ended.err().unwrap_or(CloseReason::Ours("closed during a read")));
    let reason = connection.close_reason().unwrap_or(CloseReason::Peer);
    // A health probe may hold its connection without sending anything.
    if is_opened || reason != CloseReason::Stranger {
        let port = match direction {
            Direction::Incoming => connection.stream.local_port(),
            Direction::Outgoing => 0,
        };
        reason.log(connection.peer(), port);
    }
    remove(&connection, &*handler, &reason);
}

fn remove(connection: &Rc<Connection>, handler: &dyn Handler, reason: &CloseReason) {
    if let Some(core) = connection.core.upgrade() {
        core.forget(connection.id);
    }
    handler.on_close(connection, reason);
}
