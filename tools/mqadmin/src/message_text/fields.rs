//! The fields of a message's JSON document, and their two forms: a [`Value`], and one line of text.
//!
//! The line equals the text of the value. An export writes it directly, because building each value costs more than all
//! its other work.

use base64::Engine as _;
use base64::engine::general_purpose;
use protocol::message::properties;
use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
static BASE64: LazyLock<base64::engine::Simd> = LazyLock::new(|| base64::engine::Simd::standard(general_purpose::PAD));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
static BASE64: general_purpose::GeneralPurpose = general_purpose::STANDARD;

/// The value of a field.
#[derive(Debug)]
pub(super) enum Field<'a> {
    Null,
    Bool(bool),
    Number(i64),
    Text(Cow<'a, str>),
    /// Text that may be long.
    Body(&'a str),
    /// Bytes as text, with replacement characters for invalid UTF-8.
    Lossy(&'a [u8]),
    Base64(&'a [u8]),
    /// Properties in wire format, as an object.
    Properties(&'a str),
}

impl<'a> Field<'a> {
    pub(super) fn text(text: Option<&'a str>) -> Field<'a> {
        text.map_or(Field::Null, |text| Field::Text(text.into()))
    }

    pub(super) fn size(bytes: usize) -> Field<'a> {
        Field::Number(i64::try_from(bytes).expect("no allocation is larger"))
    }

    fn into_value(self) -> Value {
        match self {
            Field::Null => Value::Null,
            Field::Bool(value) => value.into(),
            Field::Number(number) => number.into(),
            Field::Text(text) => text.into(),
            Field::Body(text) => text.into(),
            Field::Lossy(bytes) => String::from_utf8_lossy(bytes).into(),
            Field::Base64(bytes) => BASE64.encode(bytes).into(),
            Field::Properties(text) => properties::iter(text).collect(),
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Field::Null => out.extend_from_slice(b"null"),
            Field::Bool(value) => put_json(out, value),
            Field::Number(number) => put_json(out, number),
            Field::Text(text) => put_json(out, text),
            Field::Body(text) => put_string(out, text.as_bytes(), put_text),
            Field::Lossy(bytes) => put_string(out, bytes, put_lossy),
            Field::Base64(bytes) => put_base64(out, bytes),
            Field::Properties(text) => put_json(out, &properties::iter(text).collect::<BTreeMap<_, _>>()),
        }
    }
}

pub(super) fn to_value<'a>(fields: impl Iterator<Item = (&'static str, Field<'a>)>) -> Value {
    fields.map(|(name, field)| (name, field.into_value())).collect()
}

/// Appends an object and a line break. The fields must be sorted by name, as those of a [`Value`] are.
pub(super) fn put_line<'a>(out: &mut Vec<u8>, fields: impl Iterator<Item = (&'static str, Field<'a>)>) {
    let mut separator: &[u8] = b"{\"";
    for (name, field) in fields {
        out.extend_from_slice(std::mem::replace(&mut separator, b",\""));
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b"\":");
        field.put(out);
    }
    out.extend_from_slice(b"}\n");
}

fn put_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("a vector accepts any bytes, and all keys are strings");
}

fn put_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len() + 1;
    // The encoder leaves the first and the last quote.
    out.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
    let encoded = BASE64.encode_slice(bytes, &mut out[start..]);
    encoded.expect("the space was computed above");
}

/// For each byte: its text in a JSON string, padding, and the length of the text.
type Texts = [[u8; 8]; 256];

/// A byte of a longer character stands for itself.
static IN_TEXT: LazyLock<Texts> = LazyLock::new(|| texts(|byte| vec![byte]));
/// Such a byte is invalid by itself.
static ALONE: LazyLock<Texts> = LazyLock::new(|| texts(|_byte| REPLACEMENT.to_vec()));

const REPLACEMENT: &[u8] = "\u{FFFD}".as_bytes();

/// One step writes at most this many bytes.
const STEP_MAX: usize = 16;
type Buffer = [u8; 2048];

fn texts(of_non_ascii: fn(u8) -> Vec<u8>) -> Texts {
    let mut table = [[0; 8]; 256];
    for (byte, entry) in (0..=u8::MAX).zip(&mut table) {
        let text = if byte.is_ascii() {
            let quoted = Value::from(char::from(byte).to_string()).to_string();
            quoted.as_bytes()[1..quoted.len() - 1].to_vec()
        } else {
            of_non_ascii(byte)
        };
        entry[..text.len()].copy_from_slice(&text);
        entry[7] = u8::try_from(text.len()).expect("an escape has at most six bytes");
    }
    table
}

/// Appends a JSON string. `fill` consumes input until it ends or the buffer is full, and returns the filled size.
///
/// Both such functions use tables instead of a branch on the kind of each byte, which is hard to predict.
fn put_string(out: &mut Vec<u8>, mut rest: &[u8], fill: fn(&mut Buffer, &mut &[u8]) -> usize) {
    let mut buffer: Buffer = [0; _];
    out.push(b'"');
    while !rest.is_empty() {
        let filled = fill(&mut buffer, &mut rest);
        out.extend_from_slice(&buffer[..filled]);
    }
    out.push(b'"');
}

/// Each step copies up to seven bytes that need no escape, and translates the next.
fn put_text(buffer: &mut Buffer, input: &mut &[u8]) -> usize {
    let (table, mut filled, mut rest) = (&*IN_TEXT, 0, *input);
    while !rest.is_empty()
        && let Some(room) = buffer[filled..].first_chunk_mut::<STEP_MAX>()
    {
        let mut plain = 0;
        if let Some(word) = rest.first_chunk() {
            room[..8].copy_from_slice(word);
            plain = plain_prefix(*word).min(7);
        }
        let entry = &table[usize::from(rest[plain])];
        room[plain..plain + 8].copy_from_slice(entry);
        (filled, rest) = (filled + plain + usize::from(entry[7]), &rest[plain + 1..]);
    }
    *input = rest;
    filled
}

/// The number of bytes before the first control character, quote or backslash.
fn plain_prefix(bytes: [u8; 8]) -> usize {
    let (word, all) = (u64::from_le_bytes(bytes), |byte| u64::from_le_bytes([byte; 8]));
    // The top bit is set in the first byte below `limit`, and in no earlier one.
    let below = |word: u64, limit| word.wrapping_sub(all(limit)) & !word & all(0x80);
    let found = below(word, b' ') | below(word ^ all(b'"'), 1) | below(word ^ all(b'\\'), 1);
    found.trailing_zeros() as usize / 8
}

fn put_lossy(buffer: &mut Buffer, input: &mut &[u8]) -> usize {
    let (table, mut filled, mut rest) = (&*ALONE, 0, *input);
    while let [byte, following @ ..] = rest
        && let Some(room) = buffer[filled..].first_chunk_mut::<8>()
    {
        // Only a start byte (11xxxxxx) with a continuation byte (10xxxxxx) can begin something longer.
        if rest
            .first_chunk()
            .is_some_and(|pair| u16::from_be_bytes(*pair) & 0xC0C0 == 0xC080)
        {
            let (text, size) = first_character(rest);
            room[..text.len()].copy_from_slice(text);
            (filled, rest) = (filled + text.len(), &rest[size..]);
        } else {
            *room = table[usize::from(*byte)];
            (filled, rest) = (filled + usize::from(room[7]), following);
        }
    }
    *input = rest;
    filled
}

/// The first character of `bytes` or its replacement, and the number of bytes that it stands for.
fn first_character(bytes: &[u8]) -> (&[u8], usize) {
    let start = bytes[..bytes.len().min(4)].utf8_chunks().next();
    let start = start.expect("the caller has a byte");
    match start.valid().chars().next() {
        Some(character) => (&bytes[..character.len_utf8()], character.len_utf8()),
        None => (REPLACEMENT, start.invalid().len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_same_text(field: Field<'_>) {
        let mut text = Vec::new();
        field.put(&mut text);
        assert_eq!(String::from_utf8(text).unwrap(), field.into_value().to_string());
    }

    #[test]
    fn any_bytes_are_written_as_their_value_is() {
        // These are the bounds of every class of bytes in UTF-8 and in JSON.
        let bounds = b"\0\n\x1F \"\\\x7F\x80\x8F\x90\x9F\xA0\xBF\xC0\xC1\xC2\xDF\xE0\xE1\xED\xEF\xF0\xF1\xF4\xF5\xFF";
        let mut all: Vec<u8> = (0..=u8::MAX).collect();
        for number in 0..bounds.len().pow(4) {
            all.extend([0, 1, 2, 3].map(|digit| bounds[number / bounds.len().pow(digit) % bounds.len()]));
        }
        assert_same_text(Field::Lossy(&all));
        assert_same_text(Field::Body(&String::from_utf8_lossy(&all)));
        for plain in 0..20 {
            assert_same_text(Field::Body(&format!("{0}\"{0}\u{E9}{0}", "x".repeat(plain))));
        }
        let truncated = "a\u{10FFFF}".as_bytes();
        for size in 0..=truncated.len() {
            assert_same_text(Field::Lossy(&truncated[..size]));
            assert_same_text(Field::Base64(&truncated[..size]));
        }
    }

    #[test]
    fn properties_are_sorted_and_the_last_of_a_name_counts() {
        assert_same_text(Field::Properties("b\u{1}1\u{2}a\"\u{1}\n\u{2}b\u{1}2\u{2}"));
        assert_same_text(Field::Properties(""));
    }
}
