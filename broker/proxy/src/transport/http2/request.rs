//! The rules for the header fields of a request (RFC 9113, sections 8.2 and 8.3).
//!
//! A load balancer in front could read a malformed request differently, for example one with two paths.

use super::Headers;

/// Pseudo-headers, as bits.
const METHOD: u8 = 1;
const SCHEME: u8 = 2;
const PATH: u8 = 4;
const AUTHORITY: u8 = 8;
const REQUIRED: u8 = METHOD | SCHEME | PATH;

/// The part of a request's `content-length` that has not arrived, if it has that header.
#[derive(Default)]
pub(super) struct BodyLength(Option<usize>);

impl BodyLength {
    /// Counts a part of the body. Returns false if the body is too long, or ends too early.
    pub(super) fn receive(&mut self, bytes: usize, is_end: bool) -> bool {
        let Some(missing) = self.0 else { return true };
        self.0 = missing.checked_sub(bytes);
        self.0.is_some_and(|missing| missing == 0 || !is_end)
    }
}

/// Returns `None` if the request is malformed. With `is_end`, it has no body.
pub(super) fn validate(headers: &Headers, is_end: bool) -> Option<BodyLength> {
    let (mut seen, mut has_regular, mut length) = (0, false, BodyLength(None));
    for (name, value) in headers.iter() {
        let pseudo = match name {
            b":method" => METHOD,
            b":scheme" => SCHEME,
            b":path" if !value.is_empty() => PATH,
            b":authority" => AUTHORITY,
            b"" | b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => {
                return None;
            }
            b"content-length" if length.0.is_some() || value.starts_with(b"+") => return None,
            b"content-length" => {
                length.0 = Some(str::from_utf8(value).ok()?.parse().ok()?);
                0
            }
            b"te" if value != b"trailers" => return None,
            _ if has_any(name, |byte| matches!(byte, 0..=b' ' | b':' | b'A'..=b'Z' | 0x7F..)) => return None,
            _ => 0,
        };
        let is_misplaced = pseudo != 0 && (has_regular || seen & pseudo != 0);
        if is_misplaced || has_any(value, |byte| byte.is_ascii_control() && byte != b'\t') {
            return None;
        }
        seen |= pseudo;
        has_regular |= pseudo == 0;
    }
    (seen & REQUIRED == REQUIRED && length.receive(0, is_end)).then_some(length)
}

/// Without an early exit, the compiler checks many bytes per instruction.
fn has_any(text: &[u8], is_forbidden: impl Fn(u8) -> bool) -> bool {
    text.iter().fold(false, |found, byte| found | is_forbidden(*byte))
}
