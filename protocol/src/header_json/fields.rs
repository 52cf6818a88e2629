//! Reads the ext fields of a validated JSON header, through its index if that holds them all.

use super::{Cursor, ExtIndex, FieldPlace, Kind};
use crate::ext::ExtText;
use crate::ext::raw::{RawText, short_number};
use crate::header::Text;
use crate::header::slots::{Number, Slots};

/// The ext fields of a header that has been validated. Numbers, booleans, objects and arrays are returned as their JSON
/// text.
#[derive(Debug, Clone)]
pub struct JsonExt<'a> {
    header: &'a str,
    index: &'a ExtIndex,
    /// The number of the next field in the index or, if the index overflowed, its position in the header.
    next: usize,
}

impl<'a> JsonExt<'a> {
    /// `start` is the position of the ext object's opening brace in `header`.
    #[inline]
    pub(crate) fn new(header: &'a str, index: &'a ExtIndex, start: usize) -> Self {
        let next = if index.overflowed { start + 1 } else { 0 };
        Self { header, index, next }
    }

    #[inline(always)]
    pub(crate) fn next_raw(&mut self) -> Option<(RawText<'a>, RawText<'a>)> {
        if self.index.overflowed {
            return self.parse_next();
        }
        let (number, [start, end, ..]) = (self.next, *self.index.places().get(self.next)?);
        self.next += 1;
        Some((
            self.text(number, [start, end], self.index.keys_escaped),
            self.value(number)?,
        ))
    }

    #[cold]
    fn parse_next(&mut self) -> Option<(RawText<'a>, RawText<'a>)> {
        let mut cursor = Cursor::new(self.header, self.next);
        loop {
            cursor.skip_whitespace();
            if cursor.take(b',') {
                cursor.skip_whitespace();
            }
            if cursor.peek() != Some(b'"') {
                return None;
            }
            let key = cursor.key().ok()?;
            let value = cursor.value(2).ok()?;
            if value.kind != Kind::Null {
                self.next = cursor.at;
                return Some((cursor.raw_text(key), cursor.raw_text(value)));
            }
        }
    }

    /// The places of all fields. `None` unless the index has them all, no key has an escape, and none has been read.
    #[inline(always)]
    pub(crate) fn plain_places(&self) -> Option<&'a [FieldPlace]> {
        let is_plain = !self.index.overflowed && self.index.keys_escaped == 0 && self.next == 0;
        is_plain.then(|| self.index.places())
    }

    #[inline(always)]
    pub(crate) fn key_at(&self, &[start, end, ..]: &FieldPlace) -> &'a [u8] {
        self.header.as_bytes().get(start.into()..end.into()).unwrap_or_default()
    }

    /// Visits all fields. Returns false if the caller must read them with [`Self::next_raw`] instead.
    #[inline(always)]
    pub(crate) fn each_plain(&self, mut take: impl FnMut(RawText<'a>, RawText<'a>)) -> bool {
        let Some(places) = self.plain_places() else {
            return false;
        };
        for (number, &[key_start, key_end, start, end]) in places.iter().enumerate() {
            take(
                self.text(0, [key_start, key_end], 0),
                self.text(number, [start, end], self.index.values_escaped),
            );
        }
        true
    }

    /// Looks up the last field with this name. Returns `None` if the caller must read all fields instead.
    #[inline(always)]
    pub(crate) fn last_named(&self, name: &str) -> Option<Option<RawText<'a>>> {
        let name = name.as_bytes();
        // Many keys have the same length, so comparing the first byte saves most calls of `memcmp`.
        let is_named = |key: &[u8]| key.first() == name.first() && key == name;
        let found = self.plain_places()?.iter().rposition(|place @ &[start, end, ..]| {
            usize::from(end.wrapping_sub(start)) == name.len() && is_named(self.key_at(place))
        });
        Some(found.and_then(|number| self.value(number)))
    }

    /// Maps the fields to slots with `slot_of`. Returns `None` if the caller must read all fields instead.
    #[inline(always)]
    pub(crate) fn indexed<const N: usize>(&self, slot_of: impl Fn(&[u8]) -> usize) -> Option<Indexed<'a, N>> {
        let mut numbers = [u8::MAX; N];
        for (number, place) in self.plain_places()?.iter().enumerate() {
            if let Some(slot) = numbers.get_mut(slot_of(self.key_at(place))) {
                *slot = number.to_le_bytes()[0];
            }
        }
        let fields = self.clone();
        Some(Indexed { fields, numbers })
    }

    #[inline(always)]
    pub(crate) fn value(&self, number: usize) -> Option<RawText<'a>> {
        let [.., start, end] = *self.index.places.get(number)?;
        Some(self.text(number, [start, end], self.index.values_escaped))
    }

    #[inline(always)]
    fn text(&self, number: usize, [start, end]: [u16; 2], escaped: u32) -> RawText<'a> {
        RawText::json_in(
            self.header,
            [start.into(), end.into()],
            escaped >> (number % 32) & 1 == 1,
        )
    }
}

/// The number of the last field in each slot. It is beyond the index for an empty slot.
#[derive(Debug)]
pub(crate) struct Indexed<'a, const N: usize> {
    fields: JsonExt<'a>,
    numbers: [u8; N],
}

/// A value that is missing, invalid or written in an unusual way. The general decoder distinguishes these cases.
#[derive(Debug)]
pub(crate) struct Unusual;

impl<'a, const N: usize> Indexed<'a, N> {
    /// The bytes of a value as they were sent. An escape makes them an invalid number or flag.
    #[inline(always)]
    fn bytes(&self, slot: usize) -> Result<Option<&'a [u8]>, Unusual> {
        let Some(&[.., start, end]) = self.fields.index.places.get(usize::from(self.numbers[slot])) else {
            return Ok(None);
        };
        let bytes = self.fields.header.as_bytes().get(start.into()..end.into());
        bytes.map(Some).ok_or(Unusual)
    }
}

impl<'a, const N: usize> Slots<'a> for Indexed<'a, N> {
    type Error = Unusual;

    #[inline(always)]
    fn missing(_field: &'static str) -> Unusual {
        Unusual
    }

    #[inline(always)]
    fn wire_text(&self, slot: usize) -> Option<ExtText<'a>> {
        Some(self.fields.value(self.numbers[slot].into())?.text())
    }

    #[inline(always)]
    fn text(&self, slot: usize) -> Result<Option<Text<'a>>, Unusual> {
        match self.wire_text(slot) {
            None => Ok(None),
            Some(ExtText::Plain(text)) => Ok(Some(text.into())),
            Some(_escaped) => Err(Unusual),
        }
    }

    #[inline(always)]
    fn number<T: Number>(&self, _field: &'static str, slot: usize) -> Result<Option<T>, Unusual> {
        let Some(bytes) = self.bytes(slot)? else {
            return Ok(None);
        };
        let number = short_number(bytes).ok_or(Unusual)?;
        T::try_from(number).ok().map(Some).ok_or(Unusual)
    }

    #[inline(always)]
    fn flag(&self, slot: usize) -> Result<bool, Unusual> {
        match self.bytes(slot)? {
            None | Some(b"false") => Ok(false),
            Some(b"true") => Ok(true),
            Some(_other) => Err(Unusual),
        }
    }
}
