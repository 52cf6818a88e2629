//! HTTP/2 frames: a 24-bit length, a type, flags and a stream ID, followed by the payload.

use bytes::{Buf as _, BufMut as _, BytesMut};

/// 0 is the connection itself.
pub(super) type StreamId = u32;

/// The first bytes from a client.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The protocol's default limit, which this server uses in both directions.
pub(super) const PAYLOAD_MAX: usize = 16 << 10;
/// The largest stream ID and window. The top bit of their fields is reserved.
pub(super) const U31_MAX: u32 = 0x7FFF_FFFF;
pub(super) const HEAD_SIZE: usize = 9;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const ACK: u8 = 0x01;
pub(super) const END_STREAM: u8 = 0x01;
pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const HAS_PRIORITY: u8 = 0x20;

pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 6;

pub(super) const NO_ERROR: u32 = 0;
pub(super) const STREAM_CLOSED: u32 = 5;
pub(super) const REFUSED_STREAM: u32 = 7;

/// A violation that ends the connection. The discriminant is its error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("the client sent something other than a valid HTTP/2 frame")]
    Malformed = 1,
    #[error("the client exceeded a flow control limit")]
    FlowControl = 3,
    #[error("a frame has an invalid size")]
    FrameSize = 6,
    #[error("a header block cannot be decoded")]
    Compression = 9,
    #[error("a header block is far above the size limit")]
    HeadersTooLarge = 11,
}

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: StreamId,
    pub(super) payload: BytesMut,
}

impl Frame {
    /// Removes the first frame from `input`, if it is complete.
    pub(super) fn split(input: &mut BytesMut) -> Result<Option<Frame>, ProtocolError> {
        let Some(&[high, middle, low, kind, flags, ref stream @ ..]) = input.first_chunk::<HEAD_SIZE>() else {
            return Ok(None);
        };
        let (size, stream) = (
            usize::from(u16::from_be_bytes([middle, low])),
            u32::from_be_bytes(*stream) & U31_MAX,
        );
        if high != 0 || size > PAYLOAD_MAX {
            return Err(ProtocolError::FrameSize);
        }
        if input.len() < HEAD_SIZE + size {
            return Ok(None);
        }
        input.advance(HEAD_SIZE);
        let payload = input.split_to(size);
        Ok(Some(Frame {
            kind,
            flags,
            stream,
            payload,
        }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns a payload that must have `SIZE` bytes.
    pub(super) fn fixed<const SIZE: usize>(&self) -> Result<[u8; SIZE], ProtocolError> {
        self.payload[..].try_into().map_err(|_size| ProtocolError::FrameSize)
    }

    /// Checks that the priority at the start of the payload does not make the stream depend on itself.
    pub(super) fn check_priority(&self) -> Result<(), ProtocolError> {
        match self.payload.first_chunk() {
            Some(parent) if u32::from_be_bytes(*parent) & U31_MAX != self.stream => Ok(()),
            _ => Err(ProtocolError::Malformed),
        }
    }

    /// Removes the padding of a DATA or HEADERS frame, and the priority of the latter.
    pub(super) fn strip(&mut self) -> Result<(), ProtocolError> {
        let padding = match self.has(PADDED) {
            true => usize::from(self.payload.try_get_u8().map_err(|_empty| ProtocolError::FrameSize)?),
            false => 0,
        };
        let priority = if self.kind == HEADERS && self.has(HAS_PRIORITY) {
            5
        } else {
            0
        };
        let size = self
            .payload
            .len()
            .checked_sub(priority + padding)
            .ok_or(ProtocolError::Malformed)?;
        if priority > 0 {
            self.check_priority()?;
        }
        self.payload.advance(priority);
        self.payload.truncate(size);
        Ok(())
    }
}

/// Appends a frame.
pub(super) fn put(out: &mut BytesMut, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
    put_head(out, kind, flags, stream, payload.len());
    out.put_slice(payload);
}

/// Appends the part of a frame that precedes its payload.
pub(super) fn put_head(out: &mut BytesMut, kind: u8, flags: u8, stream: StreamId, payload_size: usize) {
    assert!(payload_size <= PAYLOAD_MAX, "a payload fits in a frame");
    let ([.., middle, low], [a, b, c, d]) = (payload_size.to_be_bytes(), stream.to_be_bytes());
    out.put_slice(&[0, middle, low, kind, flags, a, b, c, d]);
}
