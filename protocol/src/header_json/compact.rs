//! Fast path for headers as nearly all peers write them: no whitespace, only known members, plain numbers, and ext
//! fields of the form `{"key":"value","key":"value"}` without escapes in keys.
//!
//! In this form the next bytes are predictable, so the parser compares whole names and jumps from quote to quote. The
//! general cursor parses all other forms and reports all errors. A property test checks that both agree.

use super::{ExtIndex, escape_length, low_half};
use crate::ext::{ESCAPE_LENGTH, escaped_separator};
use crate::frame::HeaderInfo;
use crate::language::Language;
use crate::search;

/// The number of members that a header has if none is repeated.
const MEMBERS_MAX: usize = 8;

/// Fills in `info`, which must have default values. Returns `None`, and leaves `info` in any state, if the header is
/// not in compact form.
pub(super) fn scan(text: &str, info: &mut HeaderInfo) -> Option<()> {
    let bytes = text.as_bytes();
    // With this, every position fits into the index.
    u16::try_from(bytes.len()).ok()?;
    let position = |rest: &[u8]| bytes.len().wrapping_sub(rest.len());
    let mut rest = after(bytes, b"{\"")?;
    for _member in 0..MEMBERS_MAX {
        rest = match rest.first()? {
            b'c' => number(after(rest, b"code\":")?, &mut info.code)?,
            b'f' => number(after(rest, b"flag\":")?, &mut info.flag)?,
            b'o' => number(after(rest, b"opaque\":")?, &mut info.opaque)?,
            b'v' => number(after(rest, b"version\":")?, &mut info.version)?,
            b's' => after(rest, b"serializeTypeCurrentRPC\":\"JSON\"")?,
            b'l' => {
                let start = position(after(rest, b"language\":\"")?);
                let end = search::quote_or_backslash(bytes, start)?;
                info.language = Language::from_name(text.get(start..end)?);
                after(bytes.get(end..)?, b"\"")?
            }
            b'r' => {
                let start = position(after(rest, b"remark\":\"")?);
                let (end, _is_escaped) = string_end(bytes, start)?;
                info.remark = Some(start..end);
                after(bytes.get(end..)?, b"\"")?
            }
            b'e' if info.ext.is_none() => {
                let start = position(after(rest, b"extFields\":")?);
                let end = fields(bytes, start, &mut info.index)?;
                info.ext = Some(start..end);
                bytes.get(end..)?
            }
            _ => return None,
        };
        match rest {
            [b',', b'"', next @ ..] => rest = next,
            // The C++ client ends with a line break.
            [b'}'] | [b'}', b'\n'] => return Some(()),
            _ => return None,
        }
    }
    None
}

#[inline(always)]
fn after<'a, const N: usize>(bytes: &'a [u8], prefix: &[u8; N]) -> Option<&'a [u8]> {
    let (first, rest) = bytes.split_first_chunk::<N>()?;
    (first == prefix).then_some(rest)
}

/// Parses a number into `place`, and returns the bytes after it.
#[inline(always)]
fn number<'a>(bytes: &'a [u8], place: &mut i32) -> Option<&'a [u8]> {
    let (sign, digits) = after(bytes, b"-").map_or((1, bytes), |digits| (-1, digits));
    let (mut value, mut rest) = (0_i64, digits);
    while let [digit @ b'0'..=b'9', later @ ..] = rest {
        (value, rest) = (value.wrapping_mul(10).wrapping_add(i64::from(digit - b'0')), later);
    }
    // Ten digits cannot have wrapped.
    let has_digits = (1..=10).contains(&digits.len().wrapping_sub(rest.len()));
    *place = i32::try_from(value.wrapping_mul(sign)).ok()?;
    has_digits.then_some(rest)
}

/// Indexes the fields of the object at `start`, and returns the position after it. Positions have 16 bits, so no sum
/// wraps.
#[inline(never)]
fn fields(bytes: &[u8], start: usize, index: &mut ExtIndex) -> Option<usize> {
    after(bytes.get(start..)?, b"{\"")?;
    let mut key = start.wrapping_add(2);
    loop {
        let length = short_fields(bytes, key, index);
        if length > 0 {
            key = key.wrapping_add(length);
            continue;
        }
        let key_end = search::quote_or_backslash(bytes, key)?;
        after(bytes.get(key_end..)?, b"\":\"")?;
        let value = key_end.wrapping_add(3);
        let (value_end, is_escaped) = string_end(bytes, value)?;
        *index.places.get_mut(index.count)? = [key, key_end, value, value_end].map(low_half);
        index.values_escaped |= u32::from(is_escaped) << index.count;
        index.count += 1;
        match bytes.get(value_end..)?.first_chunk()? {
            [_quote, b',', b'"'] => key = value_end.wrapping_add(3),
            [_quote, b'}', _next] => return Some(value_end.wrapping_add(2)),
            _ => return None,
        }
    }
}

/// Indexes the fields in the 64 bytes from the key at `start`, with one search. Stops at a field that has an escape or
/// is the last one. Returns the distance to that field's key.
#[inline(always)]
fn short_fields(bytes: &[u8], start: usize, index: &mut ExtIndex) -> usize {
    // The window extends beyond the position of any bit, so its bytes are read without further checks.
    let Some(window) = bytes.get(start..).and_then(<[u8]>::first_chunk::<68>) else {
        return 0;
    };
    let is_between_quotes = |at: usize, byte: u8| {
        let word = window[at..].first_chunk().map(|bytes| u32::from_le_bytes(*bytes));
        word.is_some_and(|word| word << 8 == u32::from_le_bytes([0, b'"', byte, b'"']))
    };
    let without_two = |marks: u64| {
        let marks = marks & marks.wrapping_sub(1);
        marks & marks.wrapping_sub(1)
    };
    let mut marks = window.first_chunk().map_or(0, search::all_quotes_and_backslashes);
    let (mut key, mut count) = (0, index.count);
    while let Some(place) = index.places.get_mut(count) {
        let later = without_two(marks);
        if later == 0 {
            break;
        }
        let (key_end, value_end) = (marks.trailing_zeros() as usize, later.trailing_zeros() as usize);
        if !is_between_quotes(key_end, b':') || !is_between_quotes(value_end, b',') {
            break;
        }
        *place = [key, key_end, key_end + 3, value_end].map(|at| low_half(start.wrapping_add(at)));
        (marks, key, count) = (without_two(later), value_end + 3, count + 1);
    }
    index.count = count;
    key
}

/// Finds the closing quote of the string that starts at `at`, and whether it has an escape.
#[inline(always)]
fn string_end(bytes: &[u8], mut at: usize) -> Option<(usize, bool)> {
    let mut is_escaped = false;
    loop {
        at = search::quote_or_backslash(bytes, at)?;
        if *bytes.get(at)? == b'"' {
            return Some((at, is_escaped));
        }
        is_escaped = true;
        let escape = bytes.get(at..)?;
        at = at.wrapping_add(match escaped_separator(escape) {
            Some(_separator) => ESCAPE_LENGTH,
            None => escape_length(escape).ok()?,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::{INDEXED_MAX, scan_any_form};
    use super::*;
    use proptest::prelude::*;

    const JAVA: &str = r#"{"code":310,"extFields":{"a":"","i":"K\u0001v\u0002\"\\","é":"日本"},"flag":0,"language":"JAVA","opaque":-2147483648,"serializeTypeCurrentRPC":"JSON","version":513}"#;
    const GO: &str =
        r#"{"code":10,"language":"GO","version":317,"opaque":1,"flag":0,"remark":"a\n","extFields":{"j":"\\"}}"#;

    fn by_cursor(text: &str) -> Option<HeaderInfo> {
        scan_any_form(text).ok()
    }

    fn here(text: &str) -> Option<HeaderInfo> {
        let mut info = HeaderInfo::default();
        scan(text, &mut info).map(|()| info)
    }

    #[test]
    fn the_headers_of_real_clients_are_compact() {
        for (text, count) in [(JAVA, 3), (GO, 1), ("{\"code\":7}\n", 0)] {
            assert_eq!(here(text).map(|info| info.index.count), Some(count), "{text}");
            assert_eq!(here(text), by_cursor(text), "{text}");
        }
    }

    #[test]
    fn other_forms_fall_back_to_the_cursor() {
        let many: Vec<String> = (0..=INDEXED_MAX).map(|field| format!("\"{field}\":\"\"")).collect();
        for ext in [
            "{}",
            r#"{ "a":"1"}"#,
            r#"{"a" :"1"}"#,
            r#"{"a": "1"}"#,
            r#"{"a":"1" }"#,
            r#"{"a":"1",}"#,
            r#"{"a":1}"#,
            r#"{"a":null}"#,
            r#"{"\u0061":"1"}"#,
            r#"{"a":"\x"}"#,
            r#"{"a":"\u00"}"#,
            r#"{"a":"1"#,
            r#"{"a":"1\"}"#,
            r#"{"a"x"1"}"#,
            r#"{"a":"1"},"extFields":{"b":"2"}"#,
            &format!("{{{}}}", many.join(",")),
            &format!("{{\"a\":\"{}\"}}", "x".repeat(70_000)),
        ] {
            assert_eq!(here(&format!("{{\"extFields\":{ext}}}")), None, "{ext}");
        }
        for number in ["", "-", "2147483648", "18446744073709551617", "1.0", "1e1", "\"1\""] {
            assert_eq!(here(&format!("{{\"code\":{number}}}")), None, "{number}");
        }
    }

    #[test]
    fn a_header_with_any_changed_byte_is_read_as_the_cursor_reads_it() {
        for (text, at) in [JAVA, GO]
            .into_iter()
            .flat_map(|text| (0..text.len()).map(move |at| (text, at)))
        {
            for replacement in ["", "\"", "\\", ",", ":", "}", "{", " ", "-", "0", "x", "\u{1}"] {
                for removed in [0, 1] {
                    let Some((before, later)) = text.get(..at).zip(text.get(at + removed..)) else {
                        continue;
                    };
                    let changed = [before, replacement, later].concat();
                    let found = here(&changed);
                    assert!(found.is_none() || found == by_cursor(&changed), "{changed}");
                }
            }
        }
    }

    proptest! {
        #[test]
        fn the_fast_path_agrees_with_the_cursor(pieces in proptest::collection::vec(
            prop_oneof![
                8 => Just("\""), 4 => Just(":"), 3 => Just(","), 1 => Just("}"), 1 => Just("{"), 1 => Just(" "), 4 => Just("\":\""),
                4 => Just("\",\""), 2 => Just("\\"), 2 => Just("\\u0001"), 1 => Just("\\\""), 3 => Just("ab"), 1 => Just("é"), 1 => Just("1"),
            ], 0..60)) {
            // The last ending leaves room for the search of short fields.
            for end in ["", "}", "\"}", &format!("\"}},\"remark\":\"{:70}\"", "")] {
                let text = format!("{{\"extFields\":{{\"{}{end}}}", pieces.concat());
                if let Some(found) = here(&text) {
                    prop_assert_eq!(Some(found), by_cursor(&text));
                }
            }
        }
    }
}
