//! Applies the frames from a client to its session.

use super::{
    CONNECTION_WINDOW, DEFAULT_WINDOW, FIRST_WINDOW, Phase, RECEIPT_PING, SHUTDOWN_PING, STREAM_WINDOW, Session,
};
use crate::transport::http2::frame::{self, Frame, ProtocolError, StreamId};
use crate::transport::http2::{Headers, Response, put_field, request};
use bytes::{Buf as _, BufMut as _, BytesMut};

/// A request with larger headers fails with status 431.
const HEADERS_MAX: u32 = 16 << 10;
/// A larger header block, encoded or decoded, ends the connection.
const BLOCK_MAX: usize = 64 << 10;

impl Session {
    /// Consumes complete frames until a request begins. Returns its stream, and leaves its fields in `headers`.
    pub(in crate::transport::http2) fn receive(
        &mut self,
        input: &mut BytesMut,
        headers: &mut Headers,
    ) -> Result<Option<StreamId>, ProtocolError> {
        if self.phase == Phase::Preface {
            if !input.starts_with(frame::PREFACE) {
                return frame::PREFACE
                    .starts_with(input)
                    .then_some(None)
                    .ok_or(ProtocolError::Malformed);
            }
            input.advance(frame::PREFACE.len());
            self.open();
        }
        while let Some(frame) = Frame::split(input)? {
            if frame.kind != frame::HEADERS && self.unfinished.is_none() {
                self.on_frame(frame)?;
            } else if let Some(block) = self.join_block(frame)?
                && self.on_headers(&block, headers)?
            {
                return Ok(Some(block.stream));
            }
        }
        Ok(None)
    }

    fn open(&mut self) {
        self.phase = Phase::Open;
        let mut settings = Vec::new();
        for (key, value) in [
            (frame::MAX_CONCURRENT_STREAMS, self.streams_max),
            (frame::INITIAL_WINDOW_SIZE, FIRST_WINDOW),
            (frame::MAX_HEADER_LIST_SIZE, HEADERS_MAX),
        ] {
            settings.put_u16(key);
            settings.put_u32(value);
        }
        frame::put(&mut self.output, frame::SETTINGS, 0, 0, &settings);
        let increment = CONNECTION_WINDOW - DEFAULT_WINDOW;
        frame::put(&mut self.output, frame::WINDOW_UPDATE, 0, 0, &increment.to_be_bytes());
    }

    /// Returns the HEADERS frame with its whole block, once that is complete.
    fn join_block(&mut self, mut frame: Frame) -> Result<Option<Frame>, ProtocolError> {
        let is_complete = frame.has(frame::END_HEADERS);
        // Counting the heads also limits the number of empty frames.
        let mut size = frame::HEAD_SIZE + frame.payload.len();
        match self.unfinished.take() {
            None => frame.strip()?,
            Some((mut first, earlier)) if frame.kind == frame::CONTINUATION && frame.stream == first.stream => {
                size += earlier;
                if size > BLOCK_MAX {
                    return Err(ProtocolError::HeadersTooLarge);
                }
                first.payload.extend_from_slice(&frame.payload);
                frame = first;
            }
            Some(_interrupted) => return Err(ProtocolError::Malformed),
        }
        if is_complete {
            return Ok(Some(frame));
        }
        self.unfinished = Some((frame, size));
        Ok(None)
    }

    /// Returns whether the block begins a request that needs a handler.
    fn on_headers(&mut self, block: &Frame, headers: &mut Headers) -> Result<bool, ProtocolError> {
        // Even an ignored block changes the decoder's table.
        let size = self.decoder.decode(&block.payload, headers, BLOCK_MAX)?;
        let (id, is_end) = (block.stream, block.has(frame::END_STREAM));
        if id.is_multiple_of(2) || (id <= self.last_stream && !is_end) {
            return Err(ProtocolError::Malformed);
        }
        if id <= self.last_stream {
            // The trailers of a request.
            match self.streams.get_mut(&id) {
                _ if headers.iter().any(|(name, _value)| name.starts_with(b":")) => {
                    return Err(ProtocolError::Malformed);
                }
                Some(stream) if stream.has_request_ended => self.reset(id, frame::STREAM_CLOSED),
                Some(stream) => {
                    stream.has_request_ended = true;
                    stream.reader.wake();
                    if !stream.length.receive(0, true) {
                        self.reset(id, ProtocolError::Malformed as u32);
                    }
                }
                None => {}
            }
            return Ok(false);
        }
        self.last_stream = id;
        if self.streams.len() >= self.streams_max as usize || matches!(self.phase, Phase::Draining(_)) {
            self.reset(id, frame::REFUSED_STREAM);
            return Ok(false);
        }
        let fits = size <= HEADERS_MAX as usize;
        let length = request::validate(headers, is_end);
        if fits && length.is_none() {
            self.reset(id, ProtocolError::Malformed as u32);
            return Ok(false);
        }
        let stream = self.streams.entry(id).or_default();
        (stream.has_request_ended, stream.length) = (is_end, length.unwrap_or_default());
        if !fits {
            let mut status = Vec::new();
            put_field(&mut status, ":status", "431");
            self.send(
                id,
                Response {
                    trailers: status.into(),
                    ..Response::default()
                },
            );
        }
        Ok(fits)
    }

    fn on_frame(&mut self, frame: Frame) -> Result<(), ProtocolError> {
        let is_of_connection = frame.stream == 0;
        let is_of_stream = !frame.stream.is_multiple_of(2) && frame.stream <= self.last_stream;
        match frame.kind {
            frame::DATA if is_of_stream => self.on_data(frame),
            frame::RST_STREAM if is_of_stream => self.on_reset(&frame),
            frame::SETTINGS if is_of_connection => self.on_settings(&frame),
            frame::PING if is_of_connection => self.on_ping(&frame),
            frame::WINDOW_UPDATE if is_of_connection || is_of_stream => self.on_window_update(&frame),
            frame::PRIORITY if !is_of_connection => frame.fixed::<5>().and(frame.check_priority()),
            frame::GOAWAY if frame.payload.len() < 8 => Err(ProtocolError::FrameSize),
            // It concerns only streams that a server starts.
            frame::GOAWAY if is_of_connection => Ok(()),
            frame::DATA
            | frame::PRIORITY
            | frame::GOAWAY
            | frame::RST_STREAM
            | frame::SETTINGS
            | frame::PING
            | frame::WINDOW_UPDATE
            | frame::PUSH_PROMISE
            | frame::CONTINUATION => Err(ProtocolError::Malformed),
            _extension => Ok(()),
        }
    }

    fn on_reset(&mut self, frame: &Frame) -> Result<(), ProtocolError> {
        if u32::from_be_bytes(frame.fixed()?) != frame::NO_ERROR {
            self.arrivals.on_cancelled(frame.stream);
        }
        self.close_stream(frame.stream);
        Ok(())
    }

    fn on_data(&mut self, mut frame: Frame) -> Result<(), ProtocolError> {
        let (id, size) = (frame.stream, frame.payload.len());
        self.inflow.receive(size, CONNECTION_WINDOW)?;
        frame.strip()?;
        let mut discarded = size;
        match self.streams.get_mut(&id) {
            None => {}
            Some(stream) if stream.has_request_ended => self.reset(id, frame::STREAM_CLOSED),
            Some(stream) => {
                discarded -= frame.payload.len();
                let window = if stream.has_full_window {
                    STREAM_WINDOW
                } else {
                    FIRST_WINDOW
                };
                stream.inflow.receive(size, window)?;
                stream.inflow.consume(discarded, id, &mut self.output);
                stream.has_request_ended = frame.has(frame::END_STREAM);
                let has_its_length = stream.length.receive(frame.payload.len(), stream.has_request_ended);
                // The first frame stays in the read buffer. Further ones are copied, so a stream retains one at most.
                stream.input.unsplit(frame.payload);
                stream.reader.wake();
                if !has_its_length {
                    self.reset(id, ProtocolError::Malformed as u32);
                }
            }
        }
        self.inflow.consume(discarded, 0, &mut self.output);
        Ok(())
    }

    fn on_settings(&mut self, frame: &Frame) -> Result<(), ProtocolError> {
        if frame.has(frame::ACK) {
            return frame.fixed::<0>().map(drop);
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else {
            return Err(ProtocolError::FrameSize);
        };
        for [high, low, value @ ..] in settings {
            match (u16::from_be_bytes([*high, *low]), u32::from_be_bytes(*value)) {
                (frame::INITIAL_WINDOW_SIZE, size) => {
                    self.initial_window = size.into();
                    check_window(self.initial_window)?;
                }
                (frame::ENABLE_PUSH, 2..) | (frame::MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => {
                    return Err(ProtocolError::Malformed);
                }
                // The responses are valid under any other setting.
                _ => {}
            }
        }
        frame::put(&mut self.output, frame::SETTINGS, frame::ACK, 0, &[]);
        Ok(())
    }

    fn on_ping(&mut self, frame: &Frame) -> Result<(), ProtocolError> {
        let payload = frame.fixed::<8>()?;
        if !frame.has(frame::ACK) {
            frame::put(&mut self.output, frame::PING, frame::ACK, 0, &payload);
        } else if payload == RECEIPT_PING {
            self.awaits_receipt = false;
        } else if self.phase == Phase::Stopping && payload == SHUTDOWN_PING {
            self.phase = Phase::Draining(self.last_stream);
            self.put_goaway(self.last_stream, frame::NO_ERROR);
        } else {
            self.arrivals.on_acknowledged(payload);
        }
        Ok(())
    }

    fn on_window_update(&mut self, frame: &Frame) -> Result<(), ProtocolError> {
        let increment = i64::from(u32::from_be_bytes(frame.fixed()?) & frame::U31_MAX);
        if increment == 0 {
            return Err(ProtocolError::Malformed);
        }
        if frame.stream == 0 {
            self.send_window += increment;
            return check_window(self.send_window);
        }
        let Some(stream) = self.streams.get_mut(&frame.stream) else {
            return Ok(());
        };
        stream.credit += increment;
        check_window(self.initial_window + stream.credit)
    }
}

fn check_window(window: i64) -> Result<(), ProtocolError> {
    (window <= i64::from(frame::U31_MAX))
        .then_some(())
        .ok_or(ProtocolError::FlowControl)
}
