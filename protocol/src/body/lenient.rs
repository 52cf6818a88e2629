//! Parses JSON as RocketMQ's clients write it: standard JSON plus fastjson's extensions.
//!
//! The extensions are numbers, objects and bare words as map keys; single-quoted strings; bare words as values; extra
//! commas; `Set[…]`; and numbers with a type suffix (`1L`). Numbers and strings convert to each other as needed (the
//! C++ client sends `"codeSet":["123"]`). Null reads as zero, false, empty or `None`. The depth and the number of
//! values are limited.

use core::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Expected, IntoDeserializer, Unexpected, Visitor};
use thiserror::Error;

/// Maximum nesting depth of a body.
pub const DEPTH_MAX: u32 = 64;
/// Maximum number of values in a body, including keys. Limits the memory that parsing can use.
pub const VALUES_MAX: u32 = 2_000_000;

/// Why a body could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BodyError {
    /// The body is invalid even for the lenient parser.
    #[error("invalid JSON in the body at byte {at}: {problem}")]
    Syntax {
        /// Byte offset in the body.
        at: usize,
        problem: &'static str,
    },
    /// The JSON does not have the expected structure.
    #[error("the body cannot be decoded as {expected}: {problem}")]
    Shape {
        /// The name of the target type.
        expected: &'static str,
        /// The deserializer's error message.
        problem: String,
    },
    /// A part of a binary body, or a checksum, is invalid.
    #[error("the body's {field} is corrupt or exceeds its limit")]
    Binary { field: &'static str },
}

/// A JSON value. An object preserves its order, and its keys may be any value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    /// An integer.
    Int(i64),
    /// Any other number.
    Float(f64),
    /// A quoted or bare string.
    Text(String),
    Array(Vec<Value>),
    Object(Vec<(Value, Value)>),
}

impl Value {
    /// Parses a body leniently.
    ///
    /// # Errors
    /// [`BodyError::Syntax`].
    pub fn parse(body: &[u8]) -> Result<Self, BodyError> {
        let text = core::str::from_utf8(body).map_err(|e| BodyError::Syntax {
            at: e.valid_up_to(),
            problem: "the body is not UTF-8",
        })?;
        let mut parser = Parser { text, at: 0, values: 0 };
        let value = parser.value(0)?;
        parser.skip_whitespace();
        if parser.peek().is_some() {
            return Err(parser.error("unexpected data after the value"));
        }
        Ok(value)
    }

    /// Returns the value of a string key in an object. For duplicate keys, the last one wins.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Object(entries) => entries
                .iter()
                .rev()
                .find(|(k, _)| matches!(k, Self::Text(k) if k == key))
                .map(|(_, value)| value),
            _ => None,
        }
    }
}

/// Decodes a body with the faster strict parser, falling back to the lenient one.
///
/// # Errors
/// [`BodyError::Syntax`] or [`BodyError::Shape`].
// With this attribute, a crate reuses the instances that its dependencies have compiled.
#[inline(never)]
pub fn from_slice<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    if let Ok(value) = serde_json::from_slice(body) {
        return Ok(value);
    }
    let shape = |e: serde::de::value::Error| BodyError::Shape {
        expected: core::any::type_name::<T>().rsplit("::").next().unwrap_or("a body"),
        problem: e.to_string(),
    };
    T::deserialize(Value::parse(body)?).map_err(shape)
}

/// Limits on the number of elements in a request body. A decoded element can use up to 100 times as much memory as its
/// JSON text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElementLimits {
    /// Objects and arrays.
    pub containers: usize,
    /// Values of any type.
    pub values: usize,
}

impl ElementLimits {
    /// The limits for every request except a broker registration.
    pub const REQUEST: ElementLimits = ElementLimits {
        containers: 100_000,
        values: 500_000,
    };
    /// The limits for a broker registration, which lists all of the broker's topics.
    pub const REGISTRATION: ElementLimits = ElementLimits {
        containers: 250_000,
        values: 2_000_000,
    };

    /// Checks a body against the limits before decoding. Brackets and commas inside strings are counted too, so that no
    /// JSON dialect can bypass the limits.
    ///
    /// # Errors
    /// The body has too many elements.
    pub fn check(self, body: &[u8]) -> Result<(), BodyError> {
        if body.len() <= self.containers {
            return Ok(());
        }
        let containers = memchr::memchr2_iter(b'{', b'[', body).take(self.containers + 1).count();
        let values = memchr::memchr_iter(b',', body).take(self.values + 1).count();
        let (what, limit) = match (containers > self.containers, values > self.values) {
            (true, _) => ("objects and arrays", self.containers),
            (_, true) => ("values", self.values),
            _ => return Ok(()),
        };
        Err(BodyError::Shape {
            expected: "a request",
            problem: format!("it has more than {limit} {what}; fix: split it into several requests"),
        })
    }
}

/// Like [`from_slice`], but for a request body sent by a client.
///
/// # Errors
/// Also fails if the body exceeds [`ElementLimits::REQUEST`].
pub fn from_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    ElementLimits::REQUEST.check(body)?;
    from_slice(body)
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    values: u32,
}

impl Parser<'_> {
    fn error(&self, problem: &'static str) -> BodyError {
        BodyError::Syntax { at: self.at, problem }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let there = self.peek() == Some(byte);
        self.at += usize::from(there);
        there
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_some_and(|b| b.is_ascii_whitespace()) {
            self.at += 1;
        }
    }

    /// Skips whitespace and commas: fastjson accepts any number of them between values.
    fn skip_commas(&mut self) {
        while self.peek().is_some_and(|b| b.is_ascii_whitespace() || b == b',') {
            self.at += 1;
        }
    }

    fn value(&mut self, depth: u32) -> Result<Value, BodyError> {
        self.skip_whitespace();
        self.values += 1;
        if depth >= DEPTH_MAX {
            return Err(self.error("nested more than 64 levels deep"));
        }
        if self.values > VALUES_MAX {
            return Err(self.error("more than 2,000,000 values"));
        }
        match self.peek() {
            Some(b'{') => self.object(depth),
            Some(b'[') => self.array(depth),
            Some(quote @ (b'"' | b'\'')) => self.string(quote).map(Value::Text),
            Some(b'-' | b'+' | b'0'..=b'9') => self.number(),
            Some(b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$') => self.word(depth),
            _ => Err(self.error("expected a value")),
        }
    }

    fn object(&mut self, depth: u32) -> Result<Value, BodyError> {
        self.at += 1;
        let mut entries = Vec::new();
        loop {
            self.skip_commas();
            if self.take(b'}') {
                return Ok(Value::Object(entries));
            }
            let key = self.value(depth + 1)?;
            self.skip_whitespace();
            if !self.take(b':') {
                return Err(self.error("expected a colon after the key"));
            }
            entries.push((key, self.value(depth + 1)?));
            self.separator(b'}')?;
        }
    }

    fn array(&mut self, depth: u32) -> Result<Value, BodyError> {
        self.at += 1;
        let mut values = Vec::new();
        loop {
            self.skip_commas();
            if self.take(b']') {
                return Ok(Value::Array(values));
            }
            values.push(self.value(depth + 1)?);
            self.separator(b']')?;
        }
    }

    fn separator(&mut self, end: u8) -> Result<(), BodyError> {
        self.skip_whitespace();
        match self.peek() {
            Some(b',') => Ok(()),
            Some(byte) if byte == end => Ok(()),
            _ => Err(self.error("expected a comma or a closing bracket after the value")),
        }
    }

    fn string(&mut self, quote: u8) -> Result<String, BodyError> {
        self.at += 1;
        let start = self.at;
        let mut escaped = false;
        loop {
            match self.peek() {
                Some(byte) if byte == quote => break,
                Some(b'\\') => {
                    escaped = true;
                    self.at += 2;
                }
                Some(_) => self.at += 1,
                None => return Err(self.error("unterminated string")),
            }
        }
        let raw = self
            .text
            .get(start..self.at)
            .ok_or_else(|| self.error("an escape splits a character"))?;
        self.at += 1;
        if !escaped {
            return Ok(raw.to_owned());
        }
        let mut text = String::with_capacity(raw.len());
        crate::ext::unescape(raw, |piece| text.push_str(piece));
        Ok(text)
    }

    fn number(&mut self) -> Result<Value, BodyError> {
        let start = self.at;
        while let Some(b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
        let text = self.text.get(start..self.at).unwrap_or("");
        let value = match (text.parse(), text.parse()) {
            (Ok(int), _) => Value::Int(int),
            // Reject numbers that overflow to infinity: they could not be serialized again.
            (_, Ok(float)) if f64::is_finite(float) => Value::Float(float),
            _ => return Err(self.error("invalid number")),
        };
        if let Some(b'L' | b'B' | b'S' | b'D' | b'F') = self.peek() {
            self.at += 1;
        }
        Ok(value)
    }

    fn word(&mut self, depth: u32) -> Result<Value, BodyError> {
        let start = self.at;
        while self
            .peek()
            .is_some_and(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'$'))
        {
            self.at += 1;
        }
        let word = self.text.get(start..self.at).unwrap_or("");
        Ok(match word {
            "null" | "undefined" => Value::Null,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "NaN" => Value::Float(f64::NAN),
            "Set" | "TreeSet" if self.peek() == Some(b'[') => return self.array(depth),
            _ => Value::Text(word.to_owned()),
        })
    }
}

type Error = serde::de::value::Error;

impl IntoDeserializer<'_, Error> for Value {
    type Deserializer = Self;
    fn into_deserializer(self) -> Self {
        self
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => fmt::Display::fmt(value, f),
            Self::Int(value) => fmt::Display::fmt(value, f),
            Self::Float(value) => fmt::Display::fmt(value, f),
            Self::Text(text) => f.write_str(text),
            Self::Array(_) => f.write_str("[…]"),
            Self::Object(_) => f.write_str("{…}"),
        }
    }
}

/// These are not generic, so that the code for each kind of value is not compiled for every field of every body.
impl Value {
    fn into_text(self, expected: &dyn Expected) -> Result<String, Error> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Null => Ok(String::new()),
            Self::Int(_) | Self::Float(_) | Self::Bool(_) => Ok(self.to_string()),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn into_array(self, expected: &dyn Expected) -> Result<Vec<Value>, Error> {
        match self {
            Self::Array(values) => Ok(values),
            Self::Null => Ok(Vec::new()),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn into_object(self, expected: &dyn Expected) -> Result<Vec<(Value, Value)>, Error> {
        match self {
            Self::Object(entries) => Ok(entries),
            Self::Null => Ok(Vec::new()),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn invalid_type(self, expected: &dyn Expected) -> Error {
        let unexpected = match &self {
            Self::Null => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(*value),
            Self::Int(value) => Unexpected::Signed(*value),
            Self::Float(value) => Unexpected::Float(*value),
            Self::Text(text) => Unexpected::Str(text),
            Self::Array(_) => Unexpected::Seq,
            Self::Object(_) => Unexpected::Map,
        };
        serde::de::Error::invalid_type(unexpected, expected)
    }
}

/// Numeric fields also accept numeric strings, and read null as zero.
macro_rules! deserialize_numbers {
    ($($method:ident)*) => { $(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self {
                Self::Null => visitor.visit_i64(0),
                Self::Text(text) => match (text.trim().parse(), text.trim().parse()) {
                    (Ok(int), _) => visitor.visit_i64(int),
                    (_, Ok(float)) => visitor.visit_f64(float),
                    _ => visitor.visit_string(text),
                },
                Self::Int(value) => visitor.visit_i64(value),
                Self::Float(value) => visitor.visit_f64(value),
                other => Err(other.invalid_type(&visitor)),
            }
        }
    )* };
}

/// String fields also accept numbers and booleans, and read null as empty.
macro_rules! deserialize_texts {
    ($($method:ident)*) => { $(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let text = self.into_text(&visitor)?;
            visitor.visit_string(text)
        }
    )* };
}

impl<'de> Deserializer<'de> for Value {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_unit(),
            Self::Bool(value) => visitor.visit_bool(value),
            Self::Int(value) => visitor.visit_i64(value),
            Self::Float(value) => visitor.visit_f64(value),
            Self::Text(text) => visitor.visit_string(text),
            Self::Array(values) => SeqDeserializer::new(values.into_iter()).deserialize_any(visitor),
            Self::Object(entries) => MapDeserializer::new(entries.into_iter()).deserialize_any(visitor),
        }
    }

    deserialize_numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32 deserialize_f64
    }

    deserialize_texts! { deserialize_str deserialize_string deserialize_char deserialize_identifier }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_bool(false),
            Self::Int(value) => visitor.visit_bool(value != 0),
            Self::Text(text) => visitor.visit_bool(text.eq_ignore_ascii_case("true")),
            Self::Bool(value) => visitor.visit_bool(value),
            other => Err(other.invalid_type(&visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_none(),
            other => visitor.visit_some(other),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let values = self.into_array(&visitor)?;
        SeqDeserializer::new(values.into_iter()).deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let entries = self.into_object(&visitor)?;
        MapDeserializer::new(entries.into_iter()).deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Array(_) => self.deserialize_seq(visitor),
            _ => self.deserialize_map(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bytes byte_buf unit unit_struct tuple tuple_struct enum
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Shape {
        number: i64,
        text: String,
        flag: bool,
        list: Vec<i32>,
        map: BTreeMap<i64, String>,
        maybe: Option<i32>,
    }

    /// An infinite float would be serialized as null.
    #[test]
    fn a_number_that_overflows_is_rejected() {
        assert!(Value::parse(b"[1e308]").is_ok());
        assert!(Value::parse(b"[1e999]").is_err());
    }

    #[test]
    fn fastjson_extensions_are_parsed() {
        let body = "{ number : '12' ,, 'text':7, flag:\"TRUE\", \"list\":Set[\"1\",2L,], map:{0:\"a\",'1':\"b\"}, maybe:null, x:{{a:1}:[NaN]},}";
        let expected = Shape {
            number: 12,
            text: "7".into(),
            flag: true,
            list: vec![1, 2],
            map: [(0, "a".to_owned()), (1, "b".to_owned())].into(),
            maybe: None,
        };
        assert_eq!(from_slice::<Shape>(body.as_bytes()), Ok(expected));
        let nulls = br#"{"number":null,"text":null,"flag":null,"list":null,"map":null,}"#;
        assert_eq!(from_slice::<Shape>(nulls), Ok(Shape::default()));
    }

    #[test]
    fn strings_keep_their_escapes_meaning_and_both_quotes() {
        let value = Value::parse(br#"['a"\'b', "c'\"\u4e16\ud83d\ude00\n"]"#).unwrap();
        let expected = [Value::Text("a\"'b".into()), Value::Text("c'\"世😀\n".into())];
        assert_eq!(value, Value::Array(expected.into()));
    }

    #[test]
    fn malformed_too_deep_or_mistyped_bodies_are_rejected_with_a_position() {
        for body in [
            "",
            "{",
            "{a",
            "{a:",
            "{a:1",
            "[1 2]",
            "{a:1 b:2}",
            "\"a",
            "1 2",
            "-",
            "{:1}",
            "\"a\\",
            "\"\\é",
        ] {
            assert!(
                matches!(Value::parse(body.as_bytes()), Err(BodyError::Syntax { .. })),
                "{body}"
            );
        }
        assert!(Value::parse(&[b'['; 1_000_000]).is_err());
        assert!(Value::parse(format!("{}{}", "[".repeat(64), "]".repeat(64)).as_bytes()).is_ok());
        let error = from_slice::<Shape>(b"{\"list\":{}}").unwrap_err();
        assert!(matches!(error, BodyError::Shape { expected: "Shape", .. }), "{error}");
        assert_eq!(
            from_slice::<Shape>(b"{\"number\":\xff}"),
            Err(BodyError::Syntax {
                at: 10,
                problem: "the body is not UTF-8"
            })
        );
    }
}
