//! The body of a batch send (code 320): concatenated items without a count, big-endian.
//!
//! ```text
//! item size i32 | magic i32, 0 | body CRC i32, 0 | flag i32 | body length i32, body |
//! properties length i16, properties
//! ```

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use thiserror::Error;

/// Size in bytes of an item with an empty body and no properties.
pub const ITEM_SIZE_MIN: usize = 22;

/// An invalid batch body. Earlier items may already have been returned, so validate all items before using any.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid batch item {index} at byte {at}: its {field} does not fit the remaining {available} bytes")]
pub struct BatchError {
    /// Index of the item, from 0.
    pub index: usize,
    /// Byte offset of the item in the body.
    pub at: usize,
    /// The field that does not fit.
    pub field: &'static str,
    /// Bytes remaining in the body.
    pub available: usize,
}

/// One message of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchItem<'a> {
    /// An application-defined flag.
    pub flag: i32,
    pub body: &'a [u8],
    /// See [`crate::message::properties`]. Invalid UTF-8 becomes replacement characters, as in Java.
    pub properties: Cow<'a, str>,
}

/// Iterates over the items of a batch. Stops after the first invalid item.
#[derive(Debug, Clone)]
pub struct BatchItems<'a> {
    body: &'a [u8],
    at: usize,
    index: usize,
}

impl<'a> BatchItems<'a> {
    /// Iterates over a request body.
    #[must_use]
    pub fn new(body: &'a [u8]) -> Self {
        Self { body, at: 0, index: 0 }
    }

    /// Decodes all items.
    ///
    /// # Errors
    /// The error of the first invalid item.
    pub fn collect_all(self) -> Result<Vec<BatchItem<'a>>, BatchError> {
        self.collect()
    }

    #[inline]
    fn item(rest: &'a [u8]) -> Result<(BatchItem<'a>, usize), &'static str> {
        let (size, _) = rest.split_first_chunk().ok_or("size")?;
        let size = usize::try_from(i32::from_be_bytes(*size)).map_err(|_| "size")?;
        if size < ITEM_SIZE_MIN {
            return Err("size");
        }
        let item = rest.get(..size).ok_or("size")?;
        let (flag, item) = item.get(12..).and_then(<[u8]>::split_first_chunk).ok_or("flag")?;
        let (length, item) = item.split_first_chunk().ok_or("body length")?;
        let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| "body length")?;
        let (body, item) = item.split_at_checked(length).ok_or("body length")?;
        let (length, properties) = item.split_first_chunk().ok_or("properties length")?;
        if usize::try_from(i16::from_be_bytes(*length)).ok() != Some(properties.len()) {
            return Err("properties length");
        }
        // Try strict decoding first: lossy decoding is slow because it works byte by byte.
        let properties =
            core::str::from_utf8(properties).map_or_else(|_| String::from_utf8_lossy(properties), Cow::Borrowed);
        Ok((
            BatchItem {
                flag: i32::from_be_bytes(*flag),
                body,
                properties,
            },
            size,
        ))
    }
}

impl<'a> Iterator for BatchItems<'a> {
    type Item = Result<BatchItem<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.body.get(self.at..).filter(|rest| !rest.is_empty())?;
        let result = Self::item(rest);
        let (at, index) = (self.at, self.index);
        self.index += 1;
        self.at = result.as_ref().map_or(self.body.len(), |(_, size)| at + size);
        let error = |field| BatchError {
            index,
            at,
            field,
            available: rest.len(),
        };
        Some(result.map(|(item, _)| item).map_err(error))
    }
}

/// Appends an item.
///
/// # Errors
/// The body or the properties are too long for their length fields. Nothing is written in that case.
pub fn put_item(out: &mut BytesMut, item: &BatchItem<'_>) -> Result<(), BatchError> {
    let error = |field| BatchError {
        index: 0,
        at: out.len(),
        field,
        available: 0,
    };
    let properties_length = i16::try_from(item.properties.len()).map_err(|_| error("properties length"))?;
    let size = ITEM_SIZE_MIN
        .saturating_add(item.body.len())
        .saturating_add(item.properties.len());
    let size = i32::try_from(size).map_err(|_| error("size"))?;
    let body_length = i32::try_from(item.body.len()).map_err(|_| error("body length"))?;
    out.put_i32(size);
    out.put_i64(0);
    out.put_i32(item.flag);
    out.put_i32(body_length);
    out.put_slice(item.body);
    out.put_i16(properties_length);
    out.put_slice(item.properties.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch() -> BytesMut {
        let mut out = BytesMut::new();
        for body in [&b"one"[..], b"", b"three"] {
            put_item(
                &mut out,
                &BatchItem {
                    flag: 9,
                    body,
                    properties: "a\u{1}b\u{2}".into(),
                },
            )
            .unwrap();
        }
        out
    }

    #[test]
    fn items_read_back_in_order() {
        let batch = batch();
        let items = BatchItems::new(&batch).collect_all().unwrap();
        let bodies: Vec<_> = items.iter().map(|item| item.body).collect();
        assert_eq!(bodies, [&b"one"[..], b"", b"three"]);
        assert!(
            items
                .iter()
                .all(|item| item.flag == 9 && item.properties == "a\u{1}b\u{2}")
        );
        assert_eq!(BatchItems::new(&[]).collect_all(), Ok(vec![]));
    }

    #[test]
    fn a_truncated_or_inconsistent_item_is_reported_with_index_and_position() {
        let mut batch = batch();
        let error = BatchItems::new(&batch[..batch.len() - 1]).collect_all().unwrap_err();
        assert_eq!((error.index, error.field), (2, "size"));
        batch[3] -= 1;
        let error = BatchItems::new(&batch).collect_all().unwrap_err();
        assert_eq!((error.index, error.at, error.field), (0, 0, "properties length"));
        batch[0] = 0x80;
        assert_eq!(BatchItems::new(&batch).collect_all().unwrap_err().field, "size");
        assert_eq!(BatchItems::new(&batch).count(), 1);
    }
}
