//! Decompresses a message body, up to a size limit.

use super::stream::{Output, Stop};
use super::{lz4, zstd};
use flate2::read::ZlibDecoder;
use protocol::message::sys_flag::{self, Compression};
use std::borrow::Cow;
use std::io::Read;

/// A body as its consumer sees it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Body<'a> {
    /// The stored bytes if they cannot be decompressed.
    pub(super) bytes: Cow<'a, [u8]>,
    pub(super) compression: Option<&'static str>,
    /// Why `bytes` is not the whole body.
    pub(super) stop: Option<Stop>,
}

impl<'a> Body<'a> {
    /// `max` limits decompression. An uncompressed body is never truncated.
    pub(super) fn decode(stored: &'a [u8], flags: i32, max: usize) -> Body<'a> {
        let mut output = Output::new(max);
        let (compression, result) = match sys_flag::compression(flags) {
            Some(Compression::Zlib) => (Some("zlib"), inflate(stored, max, &mut output)),
            Some(Compression::Lz4) => (Some("LZ4"), lz4::decode(stored, &mut output)),
            Some(Compression::Zstd) => (Some("ZSTD"), zstd::decode(stored, &mut output)),
            None if flags & sys_flag::COMPRESSED == 0 => (None, Ok(())),
            None => (Some("unknown"), Err(Stop::Invalid)),
        };
        let is_stored = compression.is_none() || result == Err(Stop::Invalid);
        Body {
            bytes: if is_stored {
                Cow::Borrowed(stored)
            } else {
                Cow::Owned(output.into_bytes())
            },
            compression,
            stop: result.err(),
        }
    }
}

fn inflate(stored: &[u8], max: usize, output: &mut Output) -> Result<(), Stop> {
    let mut bytes = Vec::new();
    let read = ZlibDecoder::new(stored).take(max as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|_error| Stop::Invalid)?;
    output.push(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples are this text, compressed by the reference programs `lz4 -9 -BD -B4 -BX` and `zstd -19`.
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

    const SAMPLES: [(i32, &[u8]); 2] = [
        (0x101, include_bytes!("samples/orders.lz4")),
        (0x201, include_bytes!("samples/orders.zst")),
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
