//! Decompresses a message body, up to a size limit.

use flate2::read::{MultiGzDecoder, ZlibDecoder};
use protocol::message::sys_flag::{self, Compression};
use ruzstd::decoding::StreamingDecoder;
use std::borrow::Cow;
use std::io::Read;

/// The Zstandard decoder fills its window before it returns anything. Compression levels up to 19 use at most 8 MiB.
const ZSTD_WINDOW_MAX: u64 = 16 << 20;

/// How a body is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Gzip,
    Zlib,
    Lz4,
    Zstd,
}

impl Algorithm {
    /// Returns `None` if the body is not compressed, or if its flags name an unknown algorithm.
    #[must_use]
    pub fn of(stored: &[u8], flags: i32) -> Option<Algorithm> {
        // The flag of a gRPC message names no algorithm, so its clients go by the first bytes. None is valid zlib.
        Some(match (sys_flag::compression(flags)?, stored) {
            (Compression::Lz4, _) | (Compression::Zlib, [0x04, 0x22, 0x4D, 0x18, ..]) => Algorithm::Lz4,
            (Compression::Zstd, _) | (Compression::Zlib, [0x28, 0xB5, 0x2F, 0xFD, ..]) => Algorithm::Zstd,
            (Compression::Zlib, [0x1F, 0x8B, ..]) => Algorithm::Gzip,
            (Compression::Zlib, _) => Algorithm::Zlib,
        })
    }
}

/// Why decompression ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The output reached its limit.
    Limit,
    /// The input is corrupt, or needs a dictionary or too large a window.
    Invalid,
}

/// A body as its consumer sees it.
#[derive(Debug, PartialEq, Eq)]
pub struct Body<'a> {
    /// The stored bytes if they cannot be decompressed.
    pub bytes: Cow<'a, [u8]>,
    pub compression: Option<&'static str>,
    /// Why `bytes` is not the whole body.
    pub stop: Option<Stop>,
}

impl<'a> Body<'a> {
    /// `max` limits decompression. An uncompressed body is never truncated.
    #[must_use]
    pub fn decode(stored: &'a [u8], flags: i32, max: usize) -> Body<'a> {
        let (compression, output) = match Algorithm::of(stored, flags) {
            Some(Algorithm::Gzip) => ("gzip", read(MultiGzDecoder::new(stored), max)),
            Some(Algorithm::Zlib) => ("zlib", read(ZlibDecoder::new(stored), max)),
            Some(Algorithm::Lz4) => ("LZ4", read(lz4_flex::frame::FrameDecoder::new(stored), max)),
            Some(Algorithm::Zstd) => {
                let decoder = StreamingDecoder::new_with_max_window_size(stored, ZSTD_WINDOW_MAX);
                ("ZSTD", decoder.ok().and_then(|decoder| read(decoder, max)))
            }
            None if flags & sys_flag::COMPRESSED != 0 => ("unknown", None),
            None => {
                return Body {
                    bytes: Cow::Borrowed(stored),
                    compression: None,
                    stop: None,
                };
            }
        };
        let (bytes, stop) = match output {
            Some(mut bytes) => {
                let stop = (bytes.len() > max).then_some(Stop::Limit);
                bytes.truncate(max);
                (Cow::Owned(bytes), stop)
            }
            None => (Cow::Borrowed(stored), Some(Stop::Invalid)),
        };
        Body {
            bytes,
            compression: Some(compression),
            stop,
        }
    }
}

/// Reads one byte more than `max`, to detect a longer body. Returns `None` if the input is invalid.
fn read(decoder: impl Read, max: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let limited = decoder.take((max as u64).saturating_add(1)).read_to_end(&mut bytes);
    limited.ok().map(|_size| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples are this text, compressed by the reference programs `lz4 -9 -BD -B4 -BX`, `zstd -19` and `gzip -9`.
    fn text() -> Vec<u8> {
        let line = |n: usize| {
            format!(
                "{{\"order\":{},\"state\":\"{}\"}}\n",
                n * n % 251,
                ["new", "paid", "sent"][n % 3]
            )
        };
        (0..6_000).map(line).collect::<String>().into_bytes()
    }

    const SAMPLES: [(i32, &[u8]); 5] = [
        (0x1, include_bytes!("body/samples/orders.gz")),
        (0x1, include_bytes!("body/samples/orders.lz4")),
        (0x1, include_bytes!("body/samples/orders.zst")),
        (0x101, include_bytes!("body/samples/orders.lz4")),
        (0x201, include_bytes!("body/samples/orders.zst")),
    ];

    #[test]
    fn compressed_bodies_are_decoded_up_to_the_limit() {
        let text = text();
        for (flags, stored) in SAMPLES {
            let whole = Body::decode(stored, flags, text.len());
            assert!(whole.stop.is_none() && *whole.bytes == *text, "{flags:x}");
            let part = Body::decode(stored, flags, 1_000);
            assert_eq!((part.stop, &*part.bytes), (Some(Stop::Limit), &text[..1_000]));
        }
    }

    #[test]
    fn corrupt_bodies_stay_within_the_limit() {
        for (flags, stored) in SAMPLES {
            let short = &stored[..stored.len() / 2];
            let body = Body::decode(short, flags, 1 << 20);
            assert_eq!((body.stop, &*body.bytes), (Some(Stop::Invalid), short));
            for at in 0..150 {
                let mut changed = stored.to_vec();
                changed[at] ^= 1 << (at % 8);
                let body = Body::decode(&changed, flags, 500);
                assert!(body.bytes.len() <= 500 || body.stop == Some(Stop::Invalid));
            }
        }
    }
}
