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

pub(super) fn is_well_formed(headers: &Headers) -> bool {
    let (mut seen, mut has_regular) = (0, false);
    for (name, value) in headers.iter() {
        let pseudo = match name {
            b":method" => METHOD,
            b":scheme" => SCHEME,
            b":path" if !value.is_empty() => PATH,
            b":authority" => AUTHORITY,
            b"" | b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => {
                return false;
            }
            b"te" if value != b"trailers" => return false,
            _ if has_any(name, |byte| matches!(byte, 0..=b' ' | b':' | b'A'..=b'Z' | 0x7F..)) => return false,
            _ => 0,
        };
        let is_misplaced = pseudo != 0 && (has_regular || seen & pseudo != 0);
        if is_misplaced || has_any(value, |byte| byte.is_ascii_control() && byte != b'\t') {
            return false;
        }
        seen |= pseudo;
        has_regular |= pseudo == 0;
    }
    seen & REQUIRED == REQUIRED
}

/// Without an early exit, the compiler checks many bytes per instruction.
fn has_any(text: &[u8], is_forbidden: impl Fn(u8) -> bool) -> bool {
    text.iter().fold(false, |found, byte| found | is_forbidden(*byte))
}
