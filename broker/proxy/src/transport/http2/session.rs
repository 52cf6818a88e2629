//! The state of an HTTP/2 connection and its streams, as the calls and the socket see it. Pure logic.
//!
//! A stream is in the table from its request headers until a reset, or until its trailers are in the output. Frames for
//! earlier streams that are not in the table are ignored, because they can cross a reset.

mod receiving;
mod sending;

pub(super) use sending::OUTPUT_FULL;

use super::arrival::{Arrival, Arrivals};
use super::frame::{self, Frame, ProtocolError, StreamId};
use super::hpack::Decoder;
use super::request::BodyLength;
use super::{Closed, Response};
use bytes::{Bytes, BytesMut};
use runtime::collections::{HashMap, hash_map};
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

/// The protocol's initial flow control window, in bytes.
const DEFAULT_WINDOW: u32 = 65_535;
/// The windows for request data, in bytes. A stream starts with a small one, so that it can wait for memory.
pub(crate) const FIRST_WINDOW: u32 = 64 << 10;
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
pub(super) const CONNECTION_WINDOW: u32 = 4 << 20;
/// A window is updated when this many of its bytes have been consumed.
const UPDATE_STEP: usize = 256 << 10;
const SHUTDOWN_PING: [u8; 8] = *b"shutdown";
const RECEIPT_PING: [u8; 8] = *b"received";

pub(super) struct Session {
    phase: Phase,
    decoder: Decoder,
    /// A HEADERS frame whose block continues in further frames, and the size of its frames so far.
    unfinished: Option<(Frame, usize)>,
    streams: HashMap<StreamId, Box<StreamState>>,
    streams_max: u32,
    /// The highest ID that the client has used.
    last_stream: StreamId,
    inflow: Inflow,
    /// The bytes that the client accepts on the connection.
    send_window: i64,
    /// The client's initial window for each stream.
    initial_window: i64,
    /// The streams with unsent parts. They take turns, one data frame at a time.
    sending: VecDeque<StreamId>,
    pub(super) data_sent: usize,
    has_sent_headers: bool,
    awaits_receipt: bool,
    arrivals: Arrivals,
    output: BytesMut,
    /// Large payloads that are written without a copy, each with its position in `output`.
    payloads: VecDeque<(usize, Bytes)>,
    /// The task of the connection.
    driver: Waiter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Nothing is written before the preface, because the first bytes from the client decide about TLS.
    Preface,
    Open,
    /// GOAWAY and a ping are sent. Until its response, the client may still start streams.
    Stopping,
    /// Streams after this one are refused.
    Draining(StreamId),
}

#[derive(Default)]
struct StreamState {
    /// Request data that the call has not read.
    input: BytesMut,
    has_request_ended: bool,
    has_full_window: bool,
    length: BodyLength,
    inflow: Inflow,
    unsent: Response,
    arrival: Option<Arrival>,
    /// Whether the stream is in [`Session::sending`].
    is_sending: bool,
    /// The send window minus [`Session::initial_window`], so that a new setting changes all streams at once.
    credit: i64,
    reader: Waiter,
    writer: Waiter,
}

/// The used part of a window for request data.
#[derive(Default)]
struct Inflow {
    received: usize,
    /// The part of `received` that the next update returns.
    consumed: usize,
}

#[derive(Default)]
struct Waiter(Option<Waker>);

impl Session {
    pub(super) fn new(streams_max: u32) -> Session {
        Session {
            phase: Phase::Preface,
            decoder: Decoder::new(),
            unfinished: None,
            streams: hash_map(),
            streams_max,
            last_stream: 0,
            inflow: Inflow::default(),
            send_window: DEFAULT_WINDOW.into(),
            initial_window: DEFAULT_WINDOW.into(),
            sending: VecDeque::new(),
            data_sent: 0,
            has_sent_headers: false,
            awaits_receipt: false,
            arrivals: Arrivals::default(),
            output: BytesMut::new(),
            payloads: VecDeque::new(),
            driver: Waiter::default(),
        }
    }

    /// Grants a stream its full window, once it has used part of the first.
    pub(super) fn widen(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id)
            && !(stream.has_full_window || stream.has_request_ended)
            && stream.inflow.consumed >= FIRST_WINDOW as usize / 8
        {
            stream.has_full_window = true;
            frame::put(
                &mut self.output,
                frame::WINDOW_UPDATE,
                0,
                id,
                &(STREAM_WINDOW - FIRST_WINDOW).to_be_bytes(),
            );
            self.driver.wake();
        }
    }

    /// Takes the unread data of a request, and lets the client send as much again.
    pub(super) fn poll_read(&mut self, id: StreamId, cx: &Context<'_>) -> Poll<Result<Option<Bytes>, Closed>> {
        let stream = self.streams.get_mut(&id).ok_or(Closed)?;
        if stream.input.is_empty() {
            if stream.has_request_ended {
                return Poll::Ready(Ok(None));
            }
            stream.reader.wait(cx);
            return Poll::Pending;
        }
        let data = std::mem::take(&mut stream.input).freeze();
        if !stream.has_request_ended {
            stream.inflow.consume(data.len(), id, &mut self.output);
        }
        self.inflow.consume(data.len(), 0, &mut self.output);
        if !self.output.is_empty() {
            self.driver.wake();
        }
        Poll::Ready(Ok(Some(data)))
    }

    /// Returns whether a stream has unsent parts. The task is woken when they are sent or the stream closes.
    pub(super) fn watch(&mut self, id: StreamId, cx: &Context<'_>) -> Result<bool, Closed> {
        let stream = self.streams.get_mut(&id).ok_or(Closed)?;
        stream.writer.wait(cx);
        Ok(stream.is_sending)
    }

    pub(super) fn track(&mut self, id: StreamId, arrival: Arrival) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.arrival = Some(arrival);
        }
    }

    pub(super) fn allow_streams(&mut self, count: u32) {
        if count > self.streams_max {
            self.streams_max = count;
            let setting = [&frame::MAX_CONCURRENT_STREAMS.to_be_bytes()[..], &count.to_be_bytes()].concat();
            frame::put(&mut self.output, frame::SETTINGS, 0, 0, &setting);
            self.driver.wake();
        }
    }

    /// Tells the client to start no more streams. Those that it has started already are served.
    pub(super) fn begin_shutdown(&mut self) {
        if self.phase == Phase::Preface {
            self.phase = Phase::Draining(0);
            return;
        }
        self.phase = Phase::Stopping;
        self.put_goaway(frame::U31_MAX, frame::NO_ERROR);
        frame::put(&mut self.output, frame::PING, 0, 0, &SHUTDOWN_PING);
    }

    /// Extends a shutdown until the client responds to a ping, which proves that it has read all earlier frames.
    pub(super) fn request_receipt(&mut self) {
        self.awaits_receipt = true;
        frame::put(&mut self.output, frame::PING, 0, 0, &RECEIPT_PING);
    }

    /// Tells the client why the connection closes.
    pub(super) fn report(&mut self, error: ProtocolError) {
        match self.phase {
            Phase::Preface | Phase::Draining(0) => {}
            Phase::Open | Phase::Stopping => self.put_goaway(self.last_stream, error as u32),
            Phase::Draining(last) => self.put_goaway(last, error as u32),
        }
    }

    /// Cancels all calls, after the connection has closed.
    pub(super) fn close_streams(&mut self) {
        self.streams.drain().for_each(|(_id, mut stream)| stream.wake());
    }

    fn close_stream(&mut self, id: StreamId) {
        let Some(mut stream) = self.streams.remove(&id) else {
            return;
        };
        if stream.is_sending {
            self.sending.retain(|other| *other != id);
        }
        self.inflow.consume(stream.input.len(), 0, &mut self.output);
        stream.wake();
    }

    fn reset(&mut self, id: StreamId, code: u32) {
        frame::put(&mut self.output, frame::RST_STREAM, 0, id, &code.to_be_bytes());
        self.close_stream(id);
    }

    fn put_goaway(&mut self, last: StreamId, code: u32) {
        frame::put(
            &mut self.output,
            frame::GOAWAY,
            0,
            0,
            [last, code].map(u32::to_be_bytes).as_flattened(),
        );
    }
}

impl StreamState {
    fn wake(&mut self) {
        self.reader.wake();
        self.writer.wake();
    }
}

impl Inflow {
    fn receive(&mut self, bytes: usize, window: u32) -> Result<(), ProtocolError> {
        self.received += bytes;
        (self.received <= window as usize)
            .then_some(())
            .ok_or(ProtocolError::FlowControl)
    }

    fn consume(&mut self, bytes: usize, id: StreamId, output: &mut BytesMut) {
        self.consumed += bytes;
        if self.consumed >= UPDATE_STEP {
            let increment = u32::try_from(self.consumed).expect("it is at most the window");
            frame::put(output, frame::WINDOW_UPDATE, 0, id, &increment.to_be_bytes());
            self.received -= std::mem::take(&mut self.consumed);
        }
    }
}

impl Waiter {
    fn wait(&mut self, cx: &Context<'_>) {
        if self.0.as_ref().is_none_or(|known| !known.will_wake(cx.waker())) {
            self.0 = Some(cx.waker().clone());
        }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.0.take() {
            waker.wake();
        }
    }
}
