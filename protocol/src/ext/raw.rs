//! Undecoded keys and values of ext fields.
//!
//! The hot path compares keys and parses numbers directly from bytes. Only the few values that are kept as text are
//! validated and converted.

use core::str::FromStr;
use std::borrow::Cow;

use super::{ExtText, unescaped};

/// An undecoded key or value.
#[derive(Debug, Clone, Copy)]
pub struct RawText<'a>(Form<'a>);

#[derive(Debug, Clone, Copy)]
enum Form<'a> {
    /// The contents of a JSON string, or any other JSON value, between two positions of a header. Cutting it out of the
    /// header checks the character boundaries, so that is left to the few callers that need text.
    Json {
        header: &'a str,
        range: [usize; 2],
        escaped: bool,
    },
    /// Arbitrary bytes from a binary header. Java reads them as UTF-8.
    Binary(&'a [u8]),
}

impl<'a> RawText<'a> {
    #[inline(always)]
    pub(crate) fn json(text: &'a str, escaped: bool) -> Self {
        RawText::json_in(text, [0, text.len()], escaped)
    }

    #[inline(always)]
    pub(crate) fn json_in(header: &'a str, range: [usize; 2], escaped: bool) -> Self {
        RawText(Form::Json { header, range, escaped })
    }

    #[inline(always)]
    pub(crate) fn binary(bytes: &'a [u8]) -> Self {
        RawText(Form::Binary(bytes))
    }

    /// Returns the raw bytes of the text, or `None` if it contains escapes.
    #[must_use]
    #[inline(always)]
    pub fn plain(self) -> Option<&'a [u8]> {
        match self.0 {
            Form::Json { escaped: true, .. } => None,
            Form::Json { header, range, .. } => header.as_bytes().get(range[0]..range[1]),
            Form::Binary(bytes) => Some(bytes),
        }
    }

    /// Returns the unescaped bytes. Those of a binary header need not be UTF-8.
    #[must_use]
    #[inline(always)]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self.0 {
            Form::Json {
                header,
                range,
                escaped: true,
            } => Cow::Owned(unescaped(header.get(range[0]..range[1]).unwrap_or_default()).into_bytes()),
            _ => Cow::Borrowed(self.plain().unwrap_or_default()),
        }
    }

    /// Whether the decoded value equals `text`.
    #[must_use]
    #[inline]
    pub fn is(self, text: &str) -> bool {
        *self.bytes() == *text.as_bytes()
    }

    /// Converts the value to text.
    #[must_use]
    #[inline(always)]
    pub fn text(self) -> ExtText<'a> {
        match self.0 {
            Form::Json { header, range, escaped } => {
                let text = header.get(range[0]..range[1]).unwrap_or_default();
                if escaped {
                    ExtText::Escaped(text)
                } else {
                    ExtText::Plain(text)
                }
            }
            Form::Binary(bytes) => repaired(bytes),
        }
    }

    /// Parses a number following Java's rules. Returns `None` if it is invalid or out of range for `T`.
    #[must_use]
    #[inline(always)]
    pub fn number<T: FromStr + TryFrom<i64>>(self) -> Option<T> {
        match self.plain().and_then(short_number) {
            Some(number) => T::try_from(number).ok(),
            None => self.any_number(),
        }
    }

    #[cold]
    fn any_number<T: FromStr>(self) -> Option<T> {
        self.text().to_cow().parse().ok()
    }
}

/// Fast path for the common form: an optional minus sign and at most 18 digits. Returns `None` for anything else.
#[inline(always)]
pub(crate) fn short_number(bytes: &[u8]) -> Option<i64> {
    if let [digit @ b'0'..=b'9'] = bytes {
        return Some((digit - b'0').into());
    }
    let (negative, digits) = match bytes {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || digits.len() > 18 {
        return None;
    }
    let mut value = 0_i64;
    for digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        // 18 digits fit, so nothing wraps.
        value = value.wrapping_mul(10).wrapping_add(i64::from(digit));
    }
    Some(if negative { value.wrapping_neg() } else { value })
}

fn repaired(bytes: &[u8]) -> ExtText<'_> {
    match core::str::from_utf8(bytes) {
        Ok(text) => ExtText::Plain(text),
        Err(_) => ExtText::Repaired(String::from_utf8_lossy(bytes).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_numbers_are_those_that_java_reads_alike() {
        let number = |text: &'static str| short_number(text.as_bytes());
        for (text, value) in [
            ("0", 0),
            ("-1", -1),
            ("007", 7),
            ("123456789012345678", 123_456_789_012_345_678),
            ("-123456789012345678", -123_456_789_012_345_678),
        ] {
            assert_eq!(number(text), Some(value));
            assert_eq!(text.parse(), Ok(value));
        }
        for text in ["", "-", "+1", "1 ", "--1", "1.0", "٣", "1234567890123456789"] {
            assert_eq!(number(text), None, "{text:?}");
        }
    }

    #[test]
    fn text_is_decoded_according_to_its_form() {
        let text = |raw: RawText<'static>| raw.text().into_cow().into_owned();
        assert_eq!(text(RawText::json(r"a\n", true)), "a\n");
        assert_eq!(text(RawText::json(r"a\n", false)), "a\\n");
        assert_eq!(text(RawText::binary(b"a\xff")), "a\u{fffd}");
        let escaped = RawText::json(r"\u0062", true);
        assert!(escaped.is("b") && !escaped.is(r"\u0062") && escaped.plain().is_none());
        assert!(RawText::binary(b"b").is("b"));
    }
}
