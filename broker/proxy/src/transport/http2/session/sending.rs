//! Turns the queued responses of a session into frames, as far as the client's windows allow.

use super::{Phase, Session};
use crate::transport::http2::Response;
use crate::transport::http2::frame::{self, StreamId};
use crate::transport::http2::hpack::NO_DYNAMIC_TABLE;
use bytes::{Buf as _, Bytes, BytesMut};
use std::task::{Context, Poll};

/// No response is added to an output of this many bytes.
pub(in crate::transport::http2) const OUTPUT_FULL: usize = 64 << 10;
/// Reading pauses at this size, which only the responses to control frames can reach.
const OUTPUT_BACKLOG: usize = 2 * OUTPUT_FULL;
/// A larger output buffer is freed once it is written.
const KEPT_MAX: usize = 16 << 10;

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
            _ if !self.output.is_empty() => Poll::Ready(true),
            Phase::Draining(_) if self.streams.is_empty() && !self.awaits_receipt => Poll::Ready(false),
            _ => Poll::Pending,
        }
    }

    pub(in crate::transport::http2) fn output(&self) -> &[u8] {
        &self.output
    }

    /// Removes the bytes that the socket has accepted from the output.
    pub(in crate::transport::http2) fn written(&mut self, count: usize) {
        if self.is_backlogged() {
            self.driver.wake();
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
        !self.sending.is_empty()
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
        if size > 0 {
            if output.len() + size > KEPT_MAX {
                // One allocation, instead of a copy at each doubling.
                output.reserve((OUTPUT_FULL + 2 * frame::PAYLOAD_MAX).saturating_sub(output.len()));
            }
            frame::put(output, frame::DATA, 0, id, &data[..size]);
            data.advance(size);
            self.data_sent += size;
            let sent = i64::try_from(size).expect("a frame is small");
            self.send_window -= sent;
            stream.credit -= sent;
        }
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
