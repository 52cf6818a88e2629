//! The JSON header encoding: one object with `code`, `language`, `version`, `opaque`, `flag`, `remark` and `extFields`.
//!
//! One pass validates the whole header and indexes the remark and each ext field, so that [`JsonExt`] need not search
//! for them again. Keys may be in any order, unknown keys are ignored, the last duplicate wins, and numbers may be
//! quoted.

mod compact;
mod fields;

pub(crate) use fields::{Indexed, JsonExt};

use core::ops::Range;
use std::borrow::Cow;

use crate::ext::raw::RawText;
use crate::ext::unescape;
use crate::frame::{FrameError, HeaderInfo};
use crate::language::Language;
use crate::search;

/// Maximum nesting depth of a header.
pub(crate) const DEPTH_MAX: u32 = 32;
/// Maximum total number of keys in a header.
pub(crate) const KEYS_MAX: u32 = 256;
/// Capacity of a frame's ext field index. A send request has 14 fields, and ACL adds 3. A header with more fields than
/// the capacity is scanned a second time.
const INDEXED_MAX: usize = 20;

/// A syntax error message. The cursor holds its position.
type Problem = &'static str;

/// Validates a header, and locates its parts in `info`, which must have default values.
pub(crate) fn scan(text: &str, info: &mut HeaderInfo) -> Result<(), FrameError> {
    if compact::scan(text, info).is_none() {
        *info = scan_any_form(text)?;
    }
    Ok(())
}

#[inline(never)]
fn scan_any_form(text: &str) -> Result<HeaderInfo, FrameError> {
    let mut cursor = Cursor::new(text, 0);
    let mut info = HeaderInfo::default();
    match scan_header(&mut cursor, &mut info) {
        Ok(None) => Ok(info),
        Ok(Some(error)) => Err(error),
        Err(problem) => Err(FrameError::Json { at: cursor.at, problem }),
    }
}

fn scan_header(cursor: &mut Cursor<'_>, info: &mut HeaderInfo) -> Result<Option<FrameError>, Problem> {
    cursor.skip_whitespace();
    cursor.expect(b'{', "expected a JSON object")?;
    cursor.skip_whitespace();
    if !cursor.take(b'}') {
        loop {
            if let Some(error) = scan_member(cursor, info)? {
                return Ok(Some(error));
            }
            cursor.skip_whitespace();
            if cursor.take(b'}') {
                break;
            }
            cursor.expect(b',', COMMA_OR_END)?;
            cursor.skip_whitespace();
        }
    }
    cursor.skip_whitespace();
    if cursor.at == cursor.text.len() {
        Ok(None)
    } else {
        Err("unexpected data after the header object")
    }
}

const COMMA_OR_END: Problem = "expected a comma or a closing bracket after the value";

/// Scans one `"key": value` of the header object. An invalid number is not a JSON syntax error, so it is returned
/// separately.
fn scan_member(cursor: &mut Cursor<'_>, info: &mut HeaderInfo) -> Result<Option<FrameError>, Problem> {
    let key = cursor.key()?;
    let (field, place): (_, &mut i32) = match &*cursor.raw_text(key).text().into_cow() {
        "code" => ("code", &mut info.code),
        "opaque" => ("opaque", &mut info.opaque),
        "flag" => ("flag", &mut info.flag),
        "version" => ("version", &mut info.version),
        "language" => {
            let value = cursor.value(1)?;
            info.language = language(cursor.raw(value), value.kind);
            return Ok(None);
        }
        "remark" => {
            let value = cursor.value(1)?;
            info.remark = matches!(value.kind, Kind::Text | Kind::Escaped).then(|| value.span());
            return Ok(None);
        }
        "extFields" => {
            info.ext = None;
            info.index = ExtIndex::default();
            if cursor.peek() == Some(b'{') {
                let start = cursor.at;
                cursor.ext_object(&mut info.index)?;
                info.ext = Some(start..cursor.at);
            } else if cursor.value(1)?.kind != Kind::Null {
                return Err("extFields must be an object or null");
            }
            return Ok(None);
        }
        _ => {
            cursor.value(1)?;
            return Ok(None);
        }
    };
    let value = cursor.value(1)?;
    let raw = cursor.raw(value);
    let number = match value.kind {
        Kind::Null => Some(0),
        Kind::Text | Kind::Number => RawText::json(raw, false).number(),
        _ => None,
    };
    *place = number.unwrap_or(0);
    let error = || FrameError::HeaderNumber {
        field,
        value: raw.chars().take(32).collect(),
    };
    Ok(if number.is_some() { None } else { Some(error()) })
}

fn language(text: &str, kind: Kind) -> Language {
    match kind {
        Kind::Number => text.parse().map_or(Language::Other, Language::from_code),
        _ => Language::from_name(text),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// A string that contains an escape.
    Escaped,
    Number,
    Boolean,
    Null,
    Container,
}

/// A value's kind and byte range. The range of a string excludes its quotes.
#[derive(Debug, Clone, Copy)]
struct Value {
    kind: Kind,
    start: usize,
    end: usize,
}

impl Value {
    fn span(self) -> Range<usize> {
        self.start..self.end
    }
}

/// A position in a JSON text.
#[derive(Debug, Clone, Copy)]
struct Cursor<'a> {
    text: &'a str,
    at: usize,
    keys: u32,
}

impl<'a> Cursor<'a> {
    fn new(text: &'a str, at: usize) -> Self {
        Self { text, at, keys: 0 }
    }

    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline(always)]
    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    #[inline(always)]
    fn skip_whitespace(&mut self) {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
            self.at += 1;
        }
    }

    #[inline(always)]
    fn take(&mut self, byte: u8) -> bool {
        let there = self.peek() == Some(byte);
        self.at += usize::from(there);
        there
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8, problem: Problem) -> Result<(), Problem> {
        if self.take(byte) { Ok(()) } else { Err(problem) }
    }

    /// Parses a key, its colon and the whitespace around the colon.
    fn key(&mut self) -> Result<Value, Problem> {
        self.keys += 1;
        if self.keys > KEYS_MAX {
            return Err("more than 256 keys");
        }
        let key = self.string()?;
        if self.rest().starts_with(b":\"") {
            // The common case: a string value with no whitespace before it.
            self.at += 1;
            return Ok(key);
        }
        self.skip_whitespace();
        self.expect(b':', "expected a colon after the key")?;
        self.skip_whitespace();
        Ok(key)
    }

    /// Parses a string, including both quotes.
    fn string(&mut self) -> Result<Value, Problem> {
        self.expect(b'"', "expected a string")?;
        let start = self.at;
        let mut kind = Kind::Text;
        loop {
            self.at = search::quote_or_backslash(self.text.as_bytes(), self.at).ok_or("unterminated string")?;
            if self.take(b'"') {
                return Ok(Value {
                    kind,
                    start,
                    end: self.at - 1,
                });
            }
            kind = Kind::Escaped;
            self.at += escape_length(self.rest())?;
        }
    }

    /// Parses any value at the given nesting depth.
    fn value(&mut self, depth: u32) -> Result<Value, Problem> {
        if self.peek() == Some(b'"') {
            self.string()
        } else {
            self.value_without_quotes(depth)
        }
    }

    fn value_without_quotes(&mut self, depth: u32) -> Result<Value, Problem> {
        let start = self.at;
        let kind = match self.peek() {
            Some(b'{') => {
                self.object(depth)?;
                Kind::Container
            }
            Some(b'[') => {
                self.array(depth)?;
                Kind::Container
            }
            Some(b'-' | b'0'..=b'9') => {
                while let Some(b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9') = self.peek() {
                    self.at += 1;
                }
                Kind::Number
            }
            _ => self.literal()?,
        };
        Ok(Value {
            kind,
            start,
            end: self.at,
        })
    }

    fn literal(&mut self) -> Result<Kind, Problem> {
        for (literal, kind) in [
            (&b"true"[..], Kind::Boolean),
            (b"false", Kind::Boolean),
            (b"null", Kind::Null),
        ] {
            if self.rest().starts_with(literal) {
                self.at += literal.len();
                return Ok(kind);
            }
        }
        Err("expected a value")
    }

    fn enter(&mut self, depth: u32) -> Result<(), Problem> {
        if depth >= DEPTH_MAX {
            return Err("nested more than 32 levels deep");
        }
        self.at += 1;
        self.skip_whitespace();
        Ok(())
    }

    fn object(&mut self, depth: u32) -> Result<(), Problem> {
        self.enter(depth)?;
        if self.take(b'}') {
            return Ok(());
        }
        loop {
            self.key()?;
            self.value(depth + 1)?;
            self.skip_whitespace();
            if self.take(b'}') {
                return Ok(());
            }
            self.expect(b',', COMMA_OR_END)?;
            self.skip_whitespace();
        }
    }

    fn array(&mut self, depth: u32) -> Result<(), Problem> {
        self.enter(depth)?;
        if self.take(b']') {
            return Ok(());
        }
        loop {
            self.value(depth + 1)?;
            self.skip_whitespace();
            if self.take(b']') {
                return Ok(());
            }
            self.expect(b',', COMMA_OR_END)?;
            self.skip_whitespace();
        }
    }

    /// Parses the ext fields object and adds each field to the index.
    fn ext_object(&mut self, index: &mut ExtIndex) -> Result<(), Problem> {
        self.enter(1)?;
        if self.take(b'}') {
            return Ok(());
        }
        loop {
            let key = self.key()?;
            let value = self.value(2)?;
            index.note(key, value);
            if self.rest().starts_with(b",\"") {
                self.at += 1;
                continue;
            }
            self.skip_whitespace();
            if self.take(b'}') {
                return Ok(());
            }
            self.expect(b',', COMMA_OR_END)?;
            self.skip_whitespace();
        }
    }

    #[inline]
    fn raw(&self, value: Value) -> &'a str {
        self.text.get(value.span()).unwrap_or("")
    }

    /// Returns an undecoded value. For an object or array, this is its JSON text.
    #[inline]
    fn raw_text(&self, value: Value) -> RawText<'a> {
        RawText::json(self.raw(value), value.kind == Kind::Escaped)
    }
}

/// Returns the length of the escape sequence at the start of `rest`, including its backslash.
#[inline(never)]
fn escape_length(rest: &[u8]) -> Result<usize, Problem> {
    match rest {
        [b'\\', b'u', a, b, c, d, ..] if [a, b, c, d].iter().all(|digit| digit.is_ascii_hexdigit()) => Ok(6),
        [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => Ok(2),
        _ => Err("invalid escape sequence"),
    }
}

/// The location of an ext field within the header: the start and end of its key, and those of its value.
type FieldPlace = [u16; 4];

/// The positions of the ext fields, up to the index's capacity. Null fields are omitted, as in Java.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ExtIndex {
    places: [FieldPlace; INDEXED_MAX],
    /// Bitmask of the keys that contain an escape.
    keys_escaped: u32,
    /// Bitmask of the values that contain an escape.
    values_escaped: u32,
    /// Number of fields.
    count: usize,
    /// Whether the field count or a position exceeded the index's capacity, which makes the index unusable.
    overflowed: bool,
}

impl ExtIndex {
    #[inline]
    fn places(&self) -> &[FieldPlace] {
        self.places.get(..self.count).unwrap_or_default()
    }

    #[inline]
    fn note(&mut self, key: Value, value: Value) {
        if value.kind == Kind::Null {
            return;
        }
        let fits = value.end <= usize::from(u16::MAX);
        match self.places.get_mut(self.count) {
            Some(place) if fits => {
                *place = [key.start, key.end, value.start, value.end].map(low_half);
                self.keys_escaped |= u32::from(key.kind == Kind::Escaped) << self.count;
                self.values_escaped |= u32::from(value.kind == Kind::Escaped) << self.count;
                self.count += 1;
            }
            _ => self.overflowed = true,
        }
    }
}

/// Narrows a number that is known to fit in 16 bits.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the caller has checked the range")]
fn low_half(number: usize) -> u16 {
    number as u16
}

/// Decodes the remark located by the scan.
pub(crate) fn remark_text(raw: &[u8]) -> Cow<'_, str> {
    let raw = core::str::from_utf8(raw).unwrap_or("");
    if !raw.contains('\\') {
        return Cow::Borrowed(raw);
    }
    let mut text = String::with_capacity(raw.len());
    unescape(raw, |piece| text.push_str(piece));
    Cow::Owned(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ext::{ExtFields, ExtText};

    fn scan(header: &str) -> Result<HeaderInfo, FrameError> {
        let mut info = HeaderInfo::default();
        super::scan(header, &mut info).map(|()| info)
    }

    #[test]
    fn strings_end_at_their_quote_whatever_their_length() {
        for length in 0..200 {
            let header = format!("{{\"remark\":\"{}\\\"\",\"code\":7}}", "x".repeat(length));
            let info = scan(&header).unwrap();
            assert_eq!((info.code, info.remark), (7, Some(11..13 + length)), "{length}");
        }
    }

    #[test]
    fn fields_that_the_index_cannot_hold_are_walked() {
        let long = "v".repeat(70_000);
        let header = format!("{{\"extFields\":{{\"a\":\"{long}\",\"b\":\"1\\n\",\"c\":null}}}}");
        let info = scan(&header).unwrap();
        assert!(info.index.overflowed);
        let fields = ExtFields::Json(JsonExt::new(&header, &info.index, info.ext.unwrap().start));
        let expected = [
            ("a".into(), ExtText::Plain(&long)),
            ("b".into(), ExtText::Escaped("1\\n")),
        ];
        assert_eq!(fields.collect::<Vec<_>>(), expected);
    }
}
