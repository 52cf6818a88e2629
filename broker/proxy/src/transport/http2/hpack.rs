//! Header compression (HPACK, RFC 7541). Responses use only literal fields, so the encoder has no state.

use super::frame::ProtocolError;
use super::huffman;
use std::collections::VecDeque;
use std::rc::Rc;

/// The protocol's default size of the dynamic table.
const TABLE_SIZE_MAX: usize = 4096;
/// What a field adds to the size of a table or list, beyond its name and value.
const FIELD_OVERHEAD: usize = 32;
/// Sets the size of the dynamic table to 0. After that, no setting of the client requires another update.
pub(super) const NO_DYNAMIC_TABLE: &[u8] = &[0x20];

/// The header fields of a request, including pseudo-headers such as `:path`.
#[derive(Default)]
pub(crate) struct Headers(Vec<Field>);

impl Headers {
    /// Returns each name with its value.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|field| (field.name.bytes(), field.value.bytes()))
    }
}

#[derive(Clone)]
struct Field {
    name: Text,
    value: Text,
}

impl Field {
    fn size(&self) -> usize {
        self.name.bytes().len() + self.value.bytes().len() + FIELD_OVERHEAD
    }
}

/// A reference to a table entry copies nothing, so a short block cannot cause much work.
#[derive(Clone)]
enum Text {
    Static(&'static str),
    Received(Rc<[u8]>),
}

impl Text {
    fn bytes(&self) -> &[u8] {
        match self {
            Text::Static(text) => text.as_bytes(),
            Text::Received(bytes) => bytes,
        }
    }
}

/// Decodes the header blocks of one connection, in order.
pub(super) struct Decoder {
    /// The dynamic table, newest first.
    table: VecDeque<Field>,
    table_size: usize,
    table_size_max: usize,
    scratch: Vec<u8>,
}

impl Decoder {
    pub(super) fn new() -> Decoder {
        Decoder {
            table: VecDeque::new(),
            table_size: 0,
            table_size_max: TABLE_SIZE_MAX,
            scratch: Vec::new(),
        }
    }

    /// Replaces `headers` with the fields of `block`, and returns their size. The decoder is unusable after an error.
    pub(super) fn decode(
        &mut self,
        mut block: &[u8],
        headers: &mut Headers,
        size_max: usize,
    ) -> Result<usize, ProtocolError> {
        headers.0.clear();
        while let [0x20..0x40, ..] = block {
            let size = take_integer(&mut block, 0x1F).filter(|size| *size <= TABLE_SIZE_MAX);
            self.table_size_max = size.ok_or(ProtocolError::Compression)?;
            self.evict();
        }
        let mut size = 0;
        while !block.is_empty() {
            let field = self.take_field(&mut block).ok_or(ProtocolError::Compression)?;
            size += field.size();
            if size > size_max {
                return Err(ProtocolError::HeadersTooLarge);
            }
            headers.0.push(field);
        }
        Ok(size)
    }

    fn take_field(&mut self, block: &mut &[u8]) -> Option<Field> {
        match block.first()? {
            0x80.. => self.entry(take_integer(block, 0x7F)?),
            0x40.. => {
                let field = self.take_literal(block, 0x3F)?;
                self.table_size += field.size();
                self.table.push_front(field.clone());
                self.evict();
                Some(field)
            }
            // The table size can change only at the start of a block.
            0x20.. => None,
            _not_indexed => self.take_literal(block, 0x0F),
        }
    }

    fn take_literal(&mut self, block: &mut &[u8], index_mask: u8) -> Option<Field> {
        let name = match take_integer(block, index_mask)? {
            0 => self.take_text(block)?,
            index => self.entry(index)?.name,
        };
        let value = self.take_text(block)?;
        Some(Field { name, value })
    }

    fn take_text(&mut self, block: &mut &[u8]) -> Option<Text> {
        let is_compressed = block.first()? & 0x80 != 0;
        let size = take_integer(block, 0x7F)?;
        let mut bytes = block.split_off(..size)?;
        if is_compressed {
            self.scratch.clear();
            huffman::decode(bytes, &mut self.scratch)?;
            bytes = &self.scratch;
        }
        Some(Text::Received(bytes.into()))
    }

    fn entry(&self, index: usize) -> Option<Field> {
        let place = index.checked_sub(1)?;
        match STATIC_TABLE.get(place) {
            Some((name, value)) => Some(Field {
                name: Text::Static(name),
                value: Text::Static(value),
            }),
            None => self.table.get(place - STATIC_TABLE.len()).cloned(),
        }
    }

    fn evict(&mut self) {
        while self.table_size > self.table_size_max
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_size -= oldest.size();
        }
    }
}

/// Reads an integer that starts in the bits of `mask`, and continues in further bytes if those are all set.
fn take_integer(block: &mut &[u8], mask: u8) -> Option<usize> {
    let mut number = usize::from(block.split_off_first()? & mask);
    if number < usize::from(mask) {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = block.split_off_first()?;
        number += usize::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Appends a literal field to a header block.
pub(crate) fn put_field(block: &mut Vec<u8>, name: &str, value: &str) {
    let low_byte = |number: usize| number.to_le_bytes()[0];
    block.push(0);
    for text in [name, value] {
        block.push(low_byte(text.len().min(0x7F)));
        if let Some(mut rest) = text.len().checked_sub(0x7F) {
            while rest >= 0x80 {
                block.push(low_byte(rest) | 0x80);
                rest >>= 7;
            }
            block.push(low_byte(rest));
        }
        block.extend_from_slice(text.as_bytes());
    }
}

/// RFC 7541, appendix A.
static STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];
