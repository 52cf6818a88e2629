//! The decoders of the proxy and of the HTTP port.

use crate::choose;
use bytes::{Bytes, BytesMut};
use protocol::frame::split_frame;
use proxy::decoders::GRPC;

/// Input: a byte that selects the request type, then the request.
pub(crate) fn grpc(input: &[u8]) {
    let Some((kind, input)) = choose(input, GRPC.len()) else {
        return;
    };
    let named = GRPC[kind](Bytes::copy_from_slice(input));
    assert!(
        named.unwrap_or(0) <= input.len(),
        "the request has more resources than bytes"
    );
}

/// Input: an ignored byte, so that the seeds of the `frame` target can be reused, then a frame.
pub(crate) fn proxy_remoting(input: &[u8]) {
    let Some((_ignored, input)) = choose(input, 1) else {
        return;
    };
    if let Ok(Some(frame)) = split_frame(&mut BytesMut::from(input)) {
        proxy::decoders::remoting(&frame);
    }
}

pub(crate) fn http(input: &[u8]) {
    for arguments in console::decoders::request(input) {
        let is_option = |argument: &String| argument.starts_with("--") && argument.contains('=');
        assert!(arguments[1..].iter().all(is_option), "{arguments:?}");
    }
}
