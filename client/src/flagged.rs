//! Adds a RingMQ-specific flag to a request. Apache's servers ignore it.

use protocol::ext::ExtFields;
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;

/// A header, and the names of the fields that are sent as `true` with it.
#[derive(Debug)]
pub struct Flagged<H>(pub H, pub &'static [&'static str]);

impl<H: Header> Header for Flagged<H> {
    fn decode(ext: ExtFields<'_>) -> Result<Self, HeaderError> {
        Ok(Flagged(H::decode(ext)?, &[]))
    }

    fn encode(&self, writer: &mut HeaderWriter<'_>) {
        self.0.encode(writer);
        for flag in self.1 {
            writer.put_bool(flag, true);
        }
    }
}
