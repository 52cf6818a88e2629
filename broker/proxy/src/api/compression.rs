//! The compressed bodies that each gRPC client can read.
//!
//! The protocol knows only gzip, but no official producer writes that: they write zlib, or on request LZ4 or Zstandard.
//! RocketMQ's proxy labels them all as gzip. The Node.js client then fails the whole batch, and the Rust client gives
//! the compressed bytes to the application. A receive therefore decompresses what its client cannot.

use crate::api::client_version::Release;
use crate::api::digest::DigestFormat;
use crate::api::wire::{Encoding, Message};
use client::{Algorithm, Body};
use protocol::message::sys_flag;

/// Remoting producers compress no larger body by default, and gRPC libraries accept no larger message.
const PLAIN_SIZE_MAX: usize = 4 << 20;

/// The algorithms that a client decompresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decoders {
    None,
    Gzip,
    Zlib,
    GzipAndZlib,
    All,
}

impl Decoders {
    pub(crate) fn of(language: &str, release: Option<Release>) -> Decoders {
        let is_from = |first: Release| release.is_some_and(|release| release >= first);
        match language {
            "JAVA" if is_from([5, 0, 8]) => Decoders::All,
            "JAVA" | "CPP" => Decoders::Zlib,
            "PYTHON" => Decoders::GzipAndZlib,
            "GO" | "GOLANG" if is_from([5, 1, 2]) => Decoders::GzipAndZlib,
            "DOTNET" if is_from([5, 2, 1]) => Decoders::GzipAndZlib,
            "RUST" => Decoders::None,
            _ => Decoders::Gzip,
        }
    }

    /// Whether the message's body is compressed in a way that the client cannot read.
    #[inline]
    pub(crate) fn cannot_read(self, message: &Message) -> bool {
        let system = message.system_properties.as_deref();
        system.is_some_and(|system| system.body_encoding == Encoding::Gzip as i32)
            && !matches!(
                (self, Algorithm::of(&message.body, sys_flag::COMPRESSED)),
                (Decoders::All, _)
                    | (Decoders::Gzip | Decoders::GzipAndZlib, Some(Algorithm::Gzip))
                    | (Decoders::Zlib | Decoders::GzipAndZlib, Some(Algorithm::Zlib))
            )
    }
}

/// Decompresses a body. One that is invalid or too large is delivered as it is stored.
pub(crate) fn plain_body(message: &Message) -> Option<Vec<u8>> {
    let body = Body::decode(&message.body, sys_flag::COMPRESSED, PLAIN_SIZE_MAX);
    body.stop.is_none().then(|| body.bytes.into_owned())
}

pub(crate) fn set_plain_body(message: &mut Message, mut body: Vec<u8>, digest_format: DigestFormat) {
    let system = message.system_properties.get_or_insert_default();
    system.body_digest = Some(digest_format.digest(&body));
    system.body_encoding = Encoding::Identity as i32;
    // Only its length is reserved.
    body.shrink_to_fit();
    message.body = body.into();
}
