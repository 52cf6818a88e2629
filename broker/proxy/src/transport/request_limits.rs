//! Bounds the decoding of gRPC requests. An empty message has 2 bytes on the wire and several hundred when decoded, so a
//! limit on bytes is not enough.

use crate::transport::grpc_error::{GrpcError, GrpcStatus};
use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// Maximum top-level fields in a request, such as the messages of a batch or the entries of an acknowledgement.
const ELEMENTS_MAX: usize = 10_000;
const ELEMENT_SIZE: usize = 1024;
/// Maximum number of buffer reads by the decoder. Each field takes two or three reads, regardless of nesting depth.
const READS_MAX: usize = 500_000;
const READ_SIZE: usize = 64;

/// The estimate of [`decode`] for a request of this size with a few messages.
pub(crate) fn usual_memory(size: usize) -> usize {
    2 * size + 16 * ELEMENT_SIZE
}

/// Decodes a request and estimates its memory usage.
pub(crate) fn decode<M: prost::Message + Default>(bytes: Bytes) -> Result<(M, usize), GrpcError> {
    let malformed = |error| GrpcError::new(GrpcStatus::Internal, format!("the request is malformed: {error}"));
    let too_many = |what: String| {
        let text = format!("the request has more than {what}; fix: split it into several requests");
        GrpcError::new(GrpcStatus::ResourceExhausted, text)
    };
    let (size, mut rest, mut elements) = (bytes.len(), &*bytes, 0);
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest).map_err(malformed)?;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).map_err(malformed)?;
        elements += 1;
        if elements > ELEMENTS_MAX {
            return Err(too_many(format!("{ELEMENTS_MAX} messages or entries")));
        }
    }
    let mut counted = Counted { bytes, reads: 0 };
    let decoded = M::decode(&mut counted);
    if counted.reads > READS_MAX {
        return Err(too_many(format!("{} fields", READS_MAX / 3)));
    }
    // The request bytes, a copy of them for the broker, and the decoded structures.
    let memory = 2 * size + elements * ELEMENT_SIZE + counted.reads * READ_SIZE;
    Ok((decoded.map_err(malformed)?, memory))
}

/// Counts the decoder's reads, which prost does not limit. Past [`READS_MAX`] it yields an invalid varint, so the
/// decoder fails at its next field.
struct Counted {
    bytes: Bytes,
    reads: usize,
}

impl Buf for Counted {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        const NO_VARINT: &[u8] = &[0xFF; 64];
        if self.reads <= READS_MAX {
            return &self.bytes;
        }
        NO_VARINT.get(..self.bytes.len()).unwrap_or(NO_VARINT)
    }

    fn advance(&mut self, count: usize) {
        self.reads += 1;
        self.bytes.advance(count);
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        self.bytes.split_to(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::wire::{Message, SendMessageRequest, SystemProperties};
    use prost::Message as _;

    fn batch(messages: usize, keys: usize) -> Result<usize, GrpcError> {
        let system = SystemProperties {
            keys: vec![String::new(); keys],
            ..SystemProperties::default()
        };
        let message = Message {
            system_properties: Some(Box::new(system)),
            ..Message::default()
        };
        let messages = vec![message; messages];
        let bytes = SendMessageRequest { messages }.encode_to_vec().into();
        decode::<SendMessageRequest>(bytes).map(|(request, _memory)| request.messages.len())
    }

    #[test]
    fn elements_are_limited_at_every_depth() {
        assert_eq!(batch(ELEMENTS_MAX, 10), Ok(ELEMENTS_MAX));
        assert!(batch(ELEMENTS_MAX + 1, 0).unwrap_err().text.contains("10000 messages"));
        assert!(batch(1, READS_MAX).unwrap_err().text.contains("fields"));
    }
}
