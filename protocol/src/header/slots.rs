//! The values of the send and pull headers, after their fields have been sorted into numbered slots.
//!
//! Each header lists its fields once, for two sources. The index of a JSON header reads only usual values, and is twice
//! as fast because it builds no error. If it fails, the general source reads the header again.

use super::{HeaderError, Text, number, parse_bool};
use crate::ext::{ExtText, RawText};
use core::str::FromStr;

pub(crate) trait Number: FromStr + TryFrom<i64> {
    /// The type's name in an error.
    const NAME: &'static str;
}

impl Number for i32 {
    const NAME: &'static str = "32-bit number";
}

impl Number for i64 {
    const NAME: &'static str = "64-bit number";
}

pub(crate) trait Slots<'a> {
    type Error;

    fn missing(field: &'static str) -> Self::Error;
    fn wire_text(&self, slot: usize) -> Option<ExtText<'a>>;
    fn text(&self, slot: usize) -> Result<Option<Text<'a>>, Self::Error>;
    fn number<T: Number>(&self, field: &'static str, slot: usize) -> Result<Option<T>, Self::Error>;
    /// False if the field is absent.
    fn flag(&self, slot: usize) -> Result<bool, Self::Error>;

    #[inline(always)]
    fn required_text(&self, field: &'static str, slot: usize) -> Result<Text<'a>, Self::Error> {
        self.text(slot)?.ok_or_else(|| Self::missing(field))
    }

    #[inline(always)]
    fn required_number<T: Number>(&self, field: &'static str, slot: usize) -> Result<T, Self::Error> {
        self.number(field, slot)?.ok_or_else(|| Self::missing(field))
    }
}

impl<'a, const N: usize> Slots<'a> for [Option<RawText<'a>>; N] {
    type Error = HeaderError;

    fn missing(field: &'static str) -> HeaderError {
        HeaderError::Missing { field }
    }

    #[inline]
    fn wire_text(&self, slot: usize) -> Option<ExtText<'a>> {
        self[slot].map(RawText::text)
    }

    #[inline]
    fn text(&self, slot: usize) -> Result<Option<Text<'a>>, HeaderError> {
        Ok(self.wire_text(slot).map(ExtText::into_cow))
    }

    #[inline(always)]
    fn number<T: Number>(&self, field: &'static str, slot: usize) -> Result<Option<T>, HeaderError> {
        self[slot].map(|value| number(field, value, T::NAME)).transpose()
    }

    #[inline]
    fn flag(&self, slot: usize) -> Result<bool, HeaderError> {
        Ok(self[slot].is_some_and(parse_bool))
    }
}
