//! Writes bodies as compact JSON, in Java's dialect or in standard form.
//!
//! Java's dialect differs in map keys: numbers are unquoted, and a [`crate::body::queue::WireQueue`] is written as an
//! object. A type requests an object key by serializing a [`RawKey`].

use std::cell::Cell;
use std::io;

use serde::Serialize;
use serde_json::ser::{CharEscape, Formatter};

/// A map key that is itself JSON and is written verbatim. It is flagged out of band, because a marker inside the string
/// could be forged by untrusted input.
pub(crate) struct RawKey(pub(crate) String);

thread_local! {
    /// Set while the string of a [`RawKey`] is being written.
    static RAW: Cell<bool> = const { Cell::new(false) };
}

impl Serialize for RawKey {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RAW.set(true);
        let written = serializer.serialize_str(&self.0);
        RAW.set(false);
        written
    }
}

/// Serializes a body as Java does, with unquoted numeric keys.
///
/// # Panics
/// Never for this crate's types: their map keys are strings or numbers.
#[must_use]
pub fn to_java_json<T: Serialize>(body: &T) -> Vec<u8> {
    write(body, true)
}

/// Serializes a body as standard JSON, with quoted numeric keys. Queue keys are still objects, because Java cannot read
/// them otherwise.
///
/// # Panics
/// Never for this crate's types: their map keys are strings or numbers.
#[must_use]
pub fn to_standard_json<T: Serialize>(body: &T) -> Vec<u8> {
    write(body, false)
}

// With this attribute, a crate reuses the instances that its dependencies have compiled.
#[inline(never)]
fn write<T: Serialize>(body: &T, bare_numbers: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let formatter = JavaFormatter {
        bare_numbers,
        key: Key::None,
    };
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    body.serialize(&mut serializer)
        .expect("map keys are strings or numbers, and writing to a Vec cannot fail");
    out
}

/// The formatter's state within a map key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Key {
    /// Outside a key.
    None,
    /// At the start of a key. The next value determines whether it is quoted.
    Start,
    /// In a quoted key.
    Quoted,
    /// In an unquoted numeric key.
    Bare,
    /// In a key that is itself JSON.
    Raw,
}

struct JavaFormatter {
    bare_numbers: bool,
    key: Key,
}

impl JavaFormatter {
    fn open_quote<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        if self.key == Key::Start {
            self.key = Key::Quoted;
            writer.write_all(b"\"")?;
        }
        Ok(())
    }

    fn number<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: impl core::fmt::Display) -> io::Result<()> {
        if self.key == Key::Start && self.bare_numbers {
            self.key = Key::Bare;
        }
        self.open_quote(writer)?;
        write!(writer, "{value}")
    }
}

impl Formatter for JavaFormatter {
    fn begin_object_key<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.key = Key::Start;
        if first { Ok(()) } else { writer.write_all(b",") }
    }

    fn begin_string<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        match self.key {
            Key::None => return writer.write_all(b"\""),
            Key::Start if RAW.get() => self.key = Key::Raw,
            _ => {}
        }
        Ok(())
    }

    fn end_string<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.open_quote(writer)?;
        match core::mem::replace(&mut self.key, Key::None) {
            Key::Bare | Key::Raw => Ok(()),
            _ => writer.write_all(b"\""),
        }
    }

    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        self.open_quote(writer)?;
        writer.write_all(fragment.as_bytes())
    }

    fn write_char_escape<W: ?Sized + io::Write>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        match (self.key, &escape) {
            // Serialized JSON contains no other characters that need escaping.
            (Key::Raw, CharEscape::Quote) => return writer.write_all(b"\""),
            (Key::Raw, CharEscape::ReverseSolidus) => return writer.write_all(b"\\"),
            _ => self.open_quote(writer)?,
        }
        match escape {
            CharEscape::Quote => writer.write_all(b"\\\""),
            CharEscape::ReverseSolidus => writer.write_all(b"\\\\"),
            CharEscape::Solidus => writer.write_all(b"/"),
            CharEscape::Backspace => writer.write_all(b"\\b"),
            CharEscape::FormFeed => writer.write_all(b"\\f"),
            CharEscape::LineFeed => writer.write_all(b"\\n"),
            CharEscape::CarriageReturn => writer.write_all(b"\\r"),
            CharEscape::Tab => writer.write_all(b"\\t"),
            CharEscape::AsciiControl(byte) => write!(writer, "\\u{byte:04x}"),
        }
    }

    fn write_i32<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: i32) -> io::Result<()> {
        self.number(writer, value)
    }

    fn write_i64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        self.number(writer, value)
    }

    fn write_u32<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: u32) -> io::Result<()> {
        self.number(writer, value)
    }

    fn write_u64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: u64) -> io::Result<()> {
        self.number(writer, value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn numeric_keys_are_bare_for_java_and_quoted_by_the_standard() {
        let map: BTreeMap<i64, &str> = [(0, "a"), (-1, "b\n")].into();
        assert_eq!(to_java_json(&map), br#"{-1:"b\n",0:"a"}"#);
        assert_eq!(to_standard_json(&map), br#"{"-1":"b\n","0":"a"}"#);
    }

    #[test]
    fn text_keys_are_quoted_and_escaped_even_if_empty_or_digits() {
        let map: BTreeMap<&str, i32> = [("", 1), ("12", 2), ("a\"b", 3), ("\u{1}x", 4)].into();
        assert_eq!(to_java_json(&map), b"{\"\":1,\"\\u0001x\":4,\"12\":2,\"a\\\"b\":3}");
    }

    #[test]
    fn a_raw_key_is_written_as_it_is() {
        struct Map;
        impl Serialize for Map {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_map([(RawKey(r#"{"a":"\\"}"#.to_owned()), "v")])
            }
        }
        assert_eq!(to_java_json(&Map), br#"{{"a":"\\"}:"v"}"#);
    }

    /// No string may be mistaken for a raw key. Otherwise a peer could inject JSON into responses built from its
    /// requests.
    #[test]
    fn untrusted_strings_are_never_written_as_raw_keys() {
        let map: BTreeMap<&str, i32> = [("\0{\"a\":1}", 1)].into();
        assert_eq!(to_java_json(&map), br#"{"\u0000{\"a\":1}":1}"#);
    }
}
