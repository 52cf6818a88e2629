//! Zero-copy access to a header's ext fields. Allocates only for escapes or invalid UTF-8.

use std::borrow::Cow;
use std::str::FromStr;

use bytes::BufMut;

pub use self::raw::RawText;
use crate::header_binary::BinaryExt;
use crate::header_json::{Indexed, JsonExt};
use crate::search;

mod order;
pub(crate) mod raw;

/// An ext field value or a remark, in its wire form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExtText<'a> {
    /// Text without escapes.
    Plain(&'a str),
    /// The contents of a JSON string with escapes, all of which are well-formed.
    Escaped(&'a str),
    /// Text that was invalid UTF-8. Invalid bytes became replacement characters, as in Java.
    Repaired(String),
}

impl<'a> ExtText<'a> {
    /// Returns the unescaped text. Allocates only if the text contains an escape.
    #[must_use]
    #[inline(always)]
    pub fn into_cow(self) -> Cow<'a, str> {
        match self {
            Self::Plain(text) => Cow::Borrowed(text),
            Self::Repaired(text) => Cow::Owned(text),
            Self::Escaped(raw) => Cow::Owned(unescaped(raw)),
        }
    }

    /// Returns the unescaped text. Allocates only if the text contains an escape.
    #[must_use]
    #[inline]
    pub fn to_cow(&self) -> Cow<'_, str> {
        match self {
            Self::Plain(text) => Cow::Borrowed(text),
            Self::Repaired(text) => Cow::Borrowed(text),
            Self::Escaped(raw) => Cow::Owned(unescaped(raw)),
        }
    }

    /// Appends the unescaped text to a buffer.
    pub fn write_to(&self, out: &mut impl BufMut) {
        match self {
            Self::Plain(text) => out.put_slice(text.as_bytes()),
            Self::Repaired(text) => out.put_slice(text.as_bytes()),
            Self::Escaped(raw) => unescape(raw, |piece| out.put_slice(piece.as_bytes())),
        }
    }

    /// Passes the unescaped text to a callback in pieces, without allocating.
    #[inline(always)]
    pub fn each_piece(&self, mut emit: impl FnMut(&str)) {
        match self {
            Self::Plain(text) => emit(text),
            Self::Repaired(text) => emit(text),
            Self::Escaped(raw) => unescape(raw, emit),
        }
    }

    /// Appends the unescaped text to a string.
    #[inline]
    pub fn push_to(&self, out: &mut String) {
        match self {
            Self::Plain(text) => out.push_str(text),
            Self::Repaired(text) => out.push_str(text),
            Self::Escaped(raw) => push_unescaped(out, raw),
        }
    }

    /// An upper bound on the unescaped length in bytes, exact if there are no escapes. Use it to reserve space or check
    /// a limit.
    #[must_use]
    #[inline]
    pub fn length_max(&self) -> usize {
        match self {
            Self::Plain(text) | Self::Escaped(text) => text.len(),
            Self::Repaired(text) => text.len(),
        }
    }

    /// Whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.length_max() == 0
    }
}

#[inline(never)]
fn unescaped(raw: &str) -> String {
    let mut text = String::with_capacity(raw.len());
    push_unescaped(&mut text, raw);
    text
}

fn push_unescaped(out: &mut String, raw: &str) {
    pieces(raw).for_each(|(plain, escaped)| {
        out.push_str(plain);
        if let Some(character) = escaped {
            out.push(character);
        }
    });
}

/// Unescapes the contents of a JSON string and passes the result to a callback in pieces.
pub(crate) fn unescape(raw: &str, mut emit: impl FnMut(&str)) {
    for (plain, escaped) in pieces(raw) {
        emit(plain);
        if let Some(character) = escaped {
            emit(character.encode_utf8(&mut [0; 4]));
        }
    }
}

/// Splits the contents of a JSON string into plain texts, each with the escaped character that follows it.
#[inline(always)]
fn pieces(raw: &str) -> impl Iterator<Item = (&str, Option<char>)> {
    let mut rest = raw;
    std::iter::from_fn(
        #[inline(always)]
        move || {
            let start = raw.len() - rest.len();
            let Some(backslash) = search::byte(raw.as_bytes(), start, b'\\') else {
                return (!rest.is_empty()).then(|| (std::mem::take(&mut rest), None));
            };
            let (plain, escape) = rest.split_at_checked(backslash - start)?;
            let character;
            (character, rest) = match escaped_separator(escape.as_bytes()) {
                Some(separator) => (Some(char::from(separator)), escape.get(ESCAPE_LENGTH..)?),
                None => decode_escape(escape),
            };
            Some((plain, character))
        },
    )
}

/// The length of an escape with four hex digits.
pub(crate) const ESCAPE_LENGTH: usize = 6;

/// Returns 1 or 2 if the escape at the start of `bytes` is one of these separators of properties. A send has about a
/// dozen of them, and rarely another escape.
#[inline(always)]
pub(crate) fn escaped_separator(bytes: &[u8]) -> Option<u8> {
    let [_backslash, digits @ .., last] = *bytes.first_chunk::<ESCAPE_LENGTH>()?;
    let separator = last.wrapping_sub(b'0');
    (digits == *b"u000" && (1..=2).contains(&separator)).then_some(separator)
}

/// Decodes the escape at the start of `text`, and returns the text after it.
///
/// An unpaired surrogate becomes U+FFFD. The header scan has already validated every escape, but an invalid one is
/// tolerated.
fn decode_escape(text: &str) -> (Option<char>, &str) {
    let mut chars = text.chars();
    let character = match chars.nth(1) {
        Some('b') => Some('\u{8}'),
        Some('f') => Some('\u{c}'),
        Some('n') => Some('\n'),
        Some('r') => Some('\r'),
        Some('t') => Some('\t'),
        Some('u') => {
            let (character, rest) = unicode_escape(chars.as_str());
            return (Some(character), rest);
        }
        other => other,
    };
    (character, chars.as_str())
}

/// Decodes the text after `\u`: four hex digits, or a surrogate pair.
fn unicode_escape(text: &str) -> (char, &str) {
    let Some((unit, after)) = four_hex_digits(text) else {
        return (char::REPLACEMENT_CHARACTER, text);
    };
    if let Some(c) = char::from_u32(unit) {
        return (c, after);
    }
    let low = after.strip_prefix("\\u").and_then(four_hex_digits);
    if let (0xD800..0xDC00, Some((low @ 0xDC00..0xE000, after_low))) = (unit, low) {
        let c = char::from_u32(0x1_0000 + ((unit - 0xD800) << 10) + (low - 0xDC00));
        return (c.unwrap_or(char::REPLACEMENT_CHARACTER), after_low);
    }
    (char::REPLACEMENT_CHARACTER, after)
}

fn four_hex_digits(text: &str) -> Option<(u32, &str)> {
    let digits = text.get(..4)?;
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    Some((u32::from_str_radix(digits, 16).ok()?, text.get(4..)?))
}

/// The ext fields of one frame, in wire order. For duplicate names, the last one wins, as in Java's map.
#[derive(Debug, Clone)]
pub enum ExtFields<'a> {
    /// The header has no ext fields.
    Empty,
    /// The fields of a JSON header.
    Json(JsonExt<'a>),
    /// The fields of a binary header.
    Binary(BinaryExt<'a>),
}

impl<'a> ExtFields<'a> {
    /// Returns the value of the last field with this name.
    #[must_use]
    #[inline]
    pub fn get(self, name: &str) -> Option<ExtText<'a>> {
        self.last_named(name).map(RawText::text)
    }

    /// Parses the last field with this name as a number, following Java's rules.
    #[must_use]
    pub fn number<T: FromStr + TryFrom<i64>>(self, name: &str) -> Option<T> {
        self.last_named(name)?.number()
    }

    fn last_named(self, name: &str) -> Option<RawText<'a>> {
        if let Self::Json(fields) = &self
            && let Some(found) = fields.last_named(name)
        {
            return found;
        }
        let named = self.raw().filter(|(key, _value)| key.is(name));
        named.last().map(|(_key, value)| value)
    }

    /// Iterates over the undecoded fields. Faster for callers that need only a few fields, or numbers.
    #[must_use]
    #[inline]
    pub fn raw(self) -> RawFields<'a> {
        RawFields(self)
    }

    /// Calls `take` with the name and value of each field, in order. Unlike [`Self::raw`], this selects the kind of
    /// header only once, and the compiler keeps the fields in registers if `take` is inlined.
    #[inline(always)]
    #[expect(
        clippy::redundant_closure,
        reason = "a closure that is passed by reference is not inlined"
    )]
    pub fn each_raw(mut self, mut take: impl FnMut(RawText<'a>, RawText<'a>)) {
        if let Self::Json(fields) = &self
            && fields.each_plain(
                #[inline(always)]
                |key, value| take(key, value),
            )
        {
            return;
        }
        while let Some((key, value)) = self.next_raw() {
            take(key, value);
        }
    }

    /// Maps up to `N` known fields to slots, without reading their values. `slot_of` returns `N` or more for an unknown
    /// name, and the last of any duplicates is kept. Returns `None` if the header has no index: use
    /// [`Self::collected`].
    #[inline(always)]
    pub(crate) fn indexed<const N: usize>(&self, slot_of: impl Fn(&[u8]) -> usize) -> Option<Indexed<'a, N>> {
        match self {
            Self::Json(fields) => fields.indexed(slot_of),
            _ => None,
        }
    }

    /// Like [`Self::indexed`], for any header.
    #[inline]
    pub(crate) fn collected<const N: usize>(self, slot_of: impl Fn(&[u8]) -> usize) -> [Option<RawText<'a>>; N] {
        let mut values = [None; N];
        for (key, value) in self.raw() {
            if let Some(slot) = values.get_mut(slot_of(&key.bytes())) {
                *slot = Some(value);
            }
        }
        values
    }

    #[inline(always)]
    fn next_raw(&mut self) -> Option<(RawText<'a>, RawText<'a>)> {
        match self {
            Self::Empty => None,
            Self::Json(fields) => fields.next_raw(),
            Self::Binary(fields) => fields.next_raw(),
        }
    }
}

impl<'a> Iterator for ExtFields<'a> {
    type Item = (Cow<'a, str>, ExtText<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.next_raw()?;
        Some((key.text().into_cow(), value.text()))
    }
}

/// An iterator over undecoded [`ExtFields`].
#[derive(Debug, Clone)]
pub struct RawFields<'a>(ExtFields<'a>);

impl<'a> Iterator for RawFields<'a> {
    type Item = (RawText<'a>, RawText<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next_raw()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_resolved_and_lone_surrogates_replaced() {
        let text = |raw| ExtText::Escaped(raw).into_cow().into_owned();
        assert_eq!(
            text(r#"a\u0001b\u0002\"\\\/\b\f\n\r\t"#),
            "a\u{1}b\u{2}\"\\/\u{8}\u{c}\n\r\t"
        );
        assert_eq!(text(r"\ud83d\ude00!"), "😀!");
        assert_eq!(text(r"\ud83dx\ude00"), "\u{fffd}x\u{fffd}");
        assert_eq!(text(r"\u00zz\"), "\u{fffd}00zz");
        assert_eq!(text(r"\u000z\u000f\u000A\u0010é"), "\u{fffd}000z\u{f}\n\u{10}é");
    }

    #[test]
    fn text_is_written_straight_into_the_callers_buffer() {
        let mut out = bytes::BytesMut::new();
        ExtText::Escaped(r"K\u0001v\u0002").write_to(&mut out);
        assert_eq!(&out[..], b"K\x01v\x02");
    }
}
