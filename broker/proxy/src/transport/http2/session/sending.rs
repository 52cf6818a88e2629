//! Turns the queued responses of a session into frames, as far as the client's windows allow.

use super::{Phase, Session};
use crate::transport::http2::Response;
use crate::transport::http2::frame::{self, StreamId};
use crate::transport::http2::hpack::NO_DYNAMIC_TABLE;
use bytes::{Buf as _, Bytes, BytesMut};
use std::io::IoSlice;
use std::task::{Context, Poll};

/// No response is added to an output of this many bytes.
pub(in crate::transport::http2) const OUTPUT_FULL: usize = 64 << 10;
/// Reading pauses at this size, which only the responses to control frames can reach.
const OUTPUT_BACKLOG: usize = 2 * OUTPUT_FULL;
/// A larger output buffer is freed once it is written.
const KEPT_MAX: usize = 16 << 10;
/// A smaller payload is copied into the output, which costs less than its own entry in the write.
const UNCOPIED_MIN: usize = 4 << 10;
/// The maximum number of uncopied payloads. Their responses count as unread until they are written.
const PAYLOADS_MAX: usize = 16;

impl Session {
    /// Queues parts of a response. Does nothing if the stream is closed.
    pub(in crate::transport::http2) fn send(&mut self, id: StreamId, parts: Response) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        if std::mem::replace(&mut stream.is_sending, true) {
            assert!(
                parts.headers.is_empty() && parts.data.is_empty(),
                "only trailers follow unsent parts"
            );
            stream.unsent.trailers = parts.trailers;
        } else {
            stream.unsent = parts;
            self.sending.push_back(id);
        }
        self.driver.wake();
    }

    /// Waits for output. Returns false when a shutdown is complete.
    pub(in crate::transport::http2) fn poll_output(&mut self, cx: &Context<'_>) -> Poll<bool> {
        self.driver.wait(cx);
        let mut blocked = 0;
        while blocked < self.sending.len()
            && self.output.len() < OUTPUT_FULL
            && self.payloads.len() < PAYLOADS_MAX
            && let Some(id) = self.sending.pop_front()
        {
            let before = self.output.len();
            let has_more = self.take_turn(id);
            blocked = if has_more && self.output.len() == before {
                blocked + 1
            } else {
                0
            };
            if has_more {
                self.sending.push_back(id);
            }
        }
        match self.phase {
            _ if self.has_output() => Poll::Ready(true),
            Phase::Draining(_) if self.streams.is_empty() && !self.awaits_receipt => Poll::Ready(false),
            _ => Poll::Pending,
        }
    }

    pub(in crate::transport::http2) fn has_output(&self) -> bool {
        !(self.output.is_empty() && self.payloads.is_empty())
    }

    /// Passes the output, with its payloads in place, to `write`.
    pub(in crate::transport::http2) fn with_output<T>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        if self.payloads.is_empty() {
            return write(&[IoSlice::new(&self.output)]);
        }
        let (mut slices, mut start) = ([IoSlice::new(&[]); 2 * PAYLOADS_MAX + 1], 0);
        for (pair, (position, payload)) in slices.as_chunks_mut().0.iter_mut().zip(&self.payloads) {
            *pair = [IoSlice::new(&self.output[start..*position]), IoSlice::new(payload)];
            start = *position;
        }
        let last = 2 * self.payloads.len();
        slices[last] = IoSlice::new(&self.output[start..]);
        write(&slices[..=last])
    }

    /// Removes the bytes that the socket has accepted from the output.
    pub(in crate::transport::http2) fn written(&mut self, mut count: usize) {
        if self.is_backlogged() {
            self.driver.wake();
        }
        while let Some((position, payload)) = self.payloads.front_mut()
            && count > *position
        {
            let size = payload.len().min(count - *position);
            payload.advance(size);
            count -= size;
            self.data_sent += size;
            if payload.is_empty() {
                self.payloads.pop_front();
            }
        }
        for (position, _payload) in &mut self.payloads {
            *position -= count;
        }
        if count < self.output.len() {
            self.output.advance(count);
        } else if self.output.capacity() > KEPT_MAX {
            self.output = BytesMut::new();
        } else {
            self.output.clear();
        }
    }

    pub(in crate::transport::http2) fn is_backlogged(&self) -> bool {
        self.output.len() >= OUTPUT_BACKLOG
    }

    pub(in crate::transport::http2) fn is_sending(&self) -> bool {
        !(self.sending.is_empty() && self.payloads.is_empty())
    }

    /// Adds the next frames of a stream to the output, with at most one of data. Returns whether data remains.
    fn take_turn(&mut self, id: StreamId) -> bool {
        let stream = self.streams.get_mut(&id).expect("a closed stream is not sending");
        let (
            Response {
                headers,
                data,
                trailers,
            },
            output,
        ) = (&mut stream.unsent, &mut self.output);
        let mut put_block = |output: &mut BytesMut, flags, block: &[u8]| {
            let flags = flags | frame::END_HEADERS;
            match std::mem::replace(&mut self.has_sent_headers, true) {
                true => frame::put(output, frame::HEADERS, flags, id, block),
                false => frame::put(output, frame::HEADERS, flags, id, &[NO_DYNAMIC_TABLE, block].concat()),
            }
        };
        if !headers.is_empty() {
            put_block(output, 0, std::mem::take(headers));
        }
        let window = self.send_window.min(self.initial_window + stream.credit);
        let size = usize::try_from(window)
            .unwrap_or(0)
            .min(data.len())
            .min(frame::PAYLOAD_MAX);
        if size >= UNCOPIED_MIN {
            frame::put_head(output, frame::DATA, 0, id, size);
            self.payloads.push_back((output.len(), data.split_to(size)));
        } else if size > 0 {
            if output.len() + size > KEPT_MAX {
                // One allocation, instead of a copy at each doubling.
                output.reserve((OUTPUT_FULL + 2 * UNCOPIED_MIN).saturating_sub(output.len()));
            }
            frame::put(output, frame::DATA, 0, id, &data[..size]);
            data.advance(size);
            self.data_sent += size;
        }
        let sent = i64::try_from(size).expect("a frame is small");
        self.send_window -= sent;
        stream.credit -= sent;
        if !data.is_empty() {
            return true;
        }
        (*data, stream.is_sending) = (Bytes::new(), false);
        if trailers.is_empty() {
            stream.writer.wake();
            return false;
        }
        if let Some(arrival) = stream.arrival.take() {
            self.arrivals.put_ping(id, arrival, output);
        }
        put_block(output, frame::END_STREAM, trailers);
        match stream.has_request_ended {
            true => self.close_stream(id),
            // The client can stop sending.
            false => self.reset(id, frame::NO_ERROR),
        }
        false
    }
}
