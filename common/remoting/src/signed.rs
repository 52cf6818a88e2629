//! Signing of outgoing requests.

use crate::connection::Fields;
use auth::Credentials;
use bytes::BytesMut;
use protocol::frame::{FrameError, Serialize, split_frame};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;

/// The fixed header fields of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) code: RequestCode,
    pub(crate) opaque: i32,
    pub(crate) flag: i32,
}

/// Appends a request header with the fields that `fill` adds, the access key, and the signature over all fields and the
/// body.
pub(crate) fn write(
    out: &mut BytesMut,
    head: Head,
    credentials: &Credentials,
    fill: Fields<'_>,
    body: &[u8],
) -> Result<(), FrameError> {
    // Fields are signed in name order, so they must all be written to a scratch buffer first.
    let mut unsigned = BytesMut::new();
    let mut writer = HeaderWriter::request(&mut unsigned, Serialize::Json, head.code, head.opaque, head.flag);
    fill(&mut writer);
    for (name, value) in credentials.extra_fields() {
        writer.put(name, value);
    }
    writer.finish(0)?;
    let frame = split_frame(&mut unsigned)?.expect("a finished frame is complete");
    let mut writer = HeaderWriter::request(out, Serialize::Json, head.code, head.opaque, head.flag);
    for (name, value) in frame.ext().raw() {
        writer.put(&name.text().into_cow(), &value.text().into_cow());
    }
    for (name, value) in credentials.fields(frame.ext(), body) {
        writer.put(name, &value);
    }
    writer.finish(body.len())
}
