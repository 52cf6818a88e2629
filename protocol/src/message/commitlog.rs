//! Parses an Apache broker's commitlog as a byte stream: consecutive records, with a blank record at the end of each
//! file.
//!
//! The caller pushes bytes from a file or from a master's HA port, and takes out complete records. Each record's
//! physical offset must equal its position, so a misaligned stream or one from another log is detected immediately.
//! Readers with their own buffers apply the same rules through [`Header::of`] and [`check_record`].
//!
//! With `enabledAppendPropCRC`, the last property of a record is a checksum over the whole record, including its
//! physical offset. The offset changes when the record is copied to another log, so [`without_property_crc`] removes
//! that property.

use crate::message::properties::NAME_VALUE_SEPARATOR;
use crate::message::record::{self, RecordError, RecordView};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// The property that `enabledAppendPropCRC` adds.
pub const PROPERTY_CRC: &str = "__CRC32#";
/// Maximum record size: the remoting frame limit plus room for the fields that the broker adds.
pub const RECORD_SIZE_MAX: usize = 64 << 20;

/// An invalid commitlog stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitlogError {
    /// The data is neither a message record nor a blank record.
    #[error("no valid record at {position}: size {size}, magic {magic:#010x}")]
    NoRecord {
        position: u64,
        /// The value of the size field.
        size: i32,
        /// The value of the magic field.
        magic: i32,
    },
    /// A record's physical offset differs from its position.
    #[error("the record at {position} has the wrong physical offset {found}")]
    Elsewhere {
        position: u64,
        /// The physical offset stored in the record.
        found: i64,
    },
    /// A record whose fields are inconsistent.
    #[error("failed to decode the record at {position}: {reason}")]
    Unreadable { position: u64, reason: RecordError },
}

/// Extracts complete records from a byte stream.
#[derive(Debug)]
pub struct CommitlogStream {
    /// Buffered bytes, starting at `position`. If an incomplete blank record is at `position`, they start after its
    /// received part.
    arrived: BytesMut,
    position: u64,
    /// For an incomplete blank record at `position`: the bytes received and the bytes remaining.
    blank: (u64, u64),
}

impl CommitlogStream {
    /// Creates a stream that starts at a log position, which must be a record boundary.
    #[must_use]
    pub fn new(position: u64) -> CommitlogStream {
        CommitlogStream {
            arrived: BytesMut::new(),
            position,
            blank: (0, 0),
        }
    }

    /// Appends the next bytes of the log.
    pub fn push(&mut self, bytes: &[u8]) {
        let (_passed, coming) = self.blank;
        let more = usize::try_from(coming).unwrap_or(usize::MAX).min(bytes.len());
        self.pass_blank(more as u64, coming - more as u64);
        self.arrived.extend_from_slice(bytes.get(more..).unwrap_or_default());
    }

    /// The position of the next record. All earlier records have been returned, and a new stream can resume here.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The position after the last byte received.
    #[must_use]
    pub fn end(&self) -> u64 {
        let (passed, _coming) = self.blank;
        self.position + passed + self.arrived.len() as u64
    }

    /// Skips more bytes of a blank record. The position advances only when the record is complete, because a stream
    /// cannot resume inside one.
    fn pass_blank(&mut self, more: u64, coming: u64) {
        let passed = self.blank.0 + more;
        self.blank = if coming == 0 {
            self.position += passed;
            (0, 0)
        } else {
            (passed, coming)
        };
    }

    /// Returns the next record and its position, or `None` if it is incomplete.
    ///
    /// # Errors
    /// [`CommitlogError`]. The stream is then unusable.
    pub fn next_record(&mut self) -> Result<Option<(u64, Bytes)>, CommitlogError> {
        while self.blank == (0, 0) {
            let Some((size, magic)) = record::decode_size_and_magic(&self.arrived) else {
                return Ok(None);
            };
            let position = self.position;
            match Header::of(size, magic) {
                Some(Header::Blank(length)) => {
                    let here = length.min(self.arrived.len());
                    self.arrived.advance(here);
                    self.pass_blank(here as u64, (length - here) as u64);
                }
                Some(Header::Message(length)) => {
                    if self.arrived.len() < length {
                        return Ok(None);
                    }
                    let bytes = self.arrived.split_to(length).freeze();
                    self.position += length as u64;
                    check_record(position, &bytes)?;
                    return Ok(Some((position, bytes)));
                }
                None => return Err(CommitlogError::NoRecord { position, size, magic }),
            }
        }
        Ok(None)
    }
}

/// The kind of a record, with its size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    Message(usize),
    /// The padding at the end of a file.
    Blank(usize),
}

impl Header {
    /// Interprets the first two fields of a record. Returns `None` if they are invalid.
    #[must_use]
    pub fn of(size: i32, magic: i32) -> Option<Header> {
        let size = usize::try_from(size).ok()?;
        match (magic, size) {
            (record::MAGIC_BLANK, record::BLANK_SIZE_MIN..) => Some(Header::Blank(size)),
            (record::MAGIC_V1 | record::MAGIC_V2, record::RECORD_SIZE_MIN..=RECORD_SIZE_MAX) => {
                Some(Header::Message(size))
            }
            _ => None,
        }
    }
}

/// Checks that `bytes` start with a message whose physical offset is `position`, and returns its size. The body CRC is
/// not verified, since a corrupt body does not affect record boundaries.
///
/// # Errors
/// [`CommitlogError::Unreadable`] or [`CommitlogError::Elsewhere`]
pub fn check_record(position: u64, bytes: &[u8]) -> Result<usize, CommitlogError> {
    let view = RecordView::decode(bytes).map_err(|reason| CommitlogError::Unreadable { position, reason })?;
    let found = view.physical_offset.to_wire();
    if u64::try_from(found) == Ok(position) {
        Ok(view.size())
    } else {
        Err(CommitlogError::Elsewhere { position, found })
    }
}

/// Returns a copy of the record without the checksum property added by `enabledAppendPropCRC`, and otherwise identical.
/// Returns `None` if the record has no such property.
///
/// # Errors
/// Never for a successfully decoded record.
pub fn without_property_crc(view: &RecordView<'_>) -> Result<Option<Bytes>, RecordError> {
    let is_crc = |entry: &&[u8]| {
        let rest = entry.strip_prefix(PROPERTY_CRC.as_bytes());
        rest.is_some_and(|rest| rest.starts_with(&[NAME_VALUE_SEPARATOR as u8]))
    };
    let entries = || view.properties.split_inclusive(|byte| *byte == record::PROPERTY_END);
    let removed: usize = entries().filter(is_crc).map(<[u8]>::len).sum();
    if removed == 0 {
        return Ok(None);
    }
    let too_long = |_wide| RecordError::BadSize { size: i32::MAX };
    let size = i32::try_from(view.size() - removed).map_err(too_long)?;
    let kept = i16::try_from(view.properties.len() - removed).map_err(too_long)?;
    let before = view.size() - view.properties.len();
    let mut out = BytesMut::with_capacity(view.size() - removed);
    out.put_i32(size);
    out.put_slice(view.bytes.get(4..before - 2).unwrap_or_default());
    out.put_i16(kept);
    entries()
        .filter(|entry| !is_crc(entry))
        .for_each(|entry| out.put_slice(entry));
    Ok(Some(out.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::record::RecordFields;
    use crate::model::{PhysicalOffset, QueueId, QueueOffset};

    fn put(out: &mut BytesMut, position: u64, body: &[u8], properties: &str) {
        let fields = RecordFields {
            queue_id: QueueId::new(1).unwrap(),
            flag: 0,
            queue_offset: QueueOffset(2),
            physical_offset: PhysicalOffset::from_wire(position.cast_signed()).unwrap(),
            sys_flag: 0,
            born_timestamp: 3,
            born_host: "10.0.0.1:1".parse().unwrap(),
            store_timestamp: 4,
            store_host: "[::1]:2".parse().unwrap(),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            topic: "topic",
            properties,
        };
        fields.encode(out).unwrap();
    }

    /// Returns two 1000-byte files that start at position 4000, and the positions of their four records.
    fn log() -> (BytesMut, Vec<u64>) {
        let (mut log, mut begins) = (BytesMut::new(), Vec::new());
        for file in 0..2_u64 {
            for length in [5, 600] {
                let position = 4000 + log.len() as u64;
                begins.push(position);
                put(&mut log, position, &vec![7; length], "a\u{1}b\u{2}");
            }
            let rest = usize::try_from((file + 1) * 1000).unwrap() - log.len();
            record::put_blank(&mut log, i32::try_from(rest).unwrap());
            log.resize(usize::try_from((file + 1) * 1000).unwrap(), 0xee);
        }
        (log, begins)
    }

    #[test]
    fn records_are_reassembled_from_chunks_of_any_size() {
        let (log, begins) = log();
        for piece in [1, 7, 100, 999, 5000] {
            let mut stream = CommitlogStream::new(4000);
            let mut found = Vec::new();
            for part in log.chunks(piece) {
                stream.push(part);
                while let Some((position, bytes)) = stream.next_record().unwrap() {
                    assert_eq!(RecordView::decode(&bytes).unwrap().topic, "topic");
                    found.push(position);
                }
                let resume_at = stream.position();
                let mut other = CommitlogStream::new(resume_at);
                other.push(&log[usize::try_from(resume_at - 4000).unwrap()..]);
                let next = other.next_record().unwrap().map(|(position, _bytes)| position);
                assert_eq!(next.as_ref(), begins.get(found.len()), "from {resume_at} on");
            }
            assert_eq!(found, begins, "in pieces of {piece}");
            assert_eq!((stream.position(), stream.end()), (6000, 6000));
        }
    }

    #[test]
    fn invalid_input_is_reported_with_its_position() {
        let (log, begins) = log();
        let mut stream = CommitlogStream::new(4001);
        stream.push(&log);
        let position = 4001;
        assert_eq!(
            stream.next_record(),
            Err(CommitlogError::Elsewhere { position, found: 4000 })
        );
        let mut stream = CommitlogStream::new(begins[0]);
        stream.push(&[0; 8]);
        assert!(matches!(
            stream.next_record(),
            Err(CommitlogError::NoRecord { position: 4000, .. })
        ));
        for (size, magic) in [
            (-1, record::MAGIC_V1),
            (20, record::MAGIC_V1),
            (7, record::MAGIC_BLANK),
            (i32::MAX, record::MAGIC_V2),
        ] {
            let mut stream = CommitlogStream::new(0);
            stream.push(&[size.to_be_bytes(), magic.to_be_bytes()].concat());
            assert!(stream.next_record().is_err(), "{size} {magic:#x}");
        }
    }

    #[test]
    fn only_the_checksum_property_is_removed() {
        let (mut with, mut without) = (BytesMut::new(), BytesMut::new());
        put(&mut with, 0, b"body", "a\u{1}b\u{2}__CRC32#\u{1}1234567890\u{2}");
        put(&mut without, 0, b"body", "a\u{1}b\u{2}");
        let stripped = without_property_crc(&RecordView::decode(&with).unwrap()).unwrap();
        assert_eq!(stripped.as_deref(), Some(&without[..]));
        let unchanged = without_property_crc(&RecordView::decode(&without).unwrap()).unwrap();
        assert_eq!(unchanged, None);
    }

    #[test]
    fn properties_in_another_encoding_are_taken_as_they_are() {
        let mut log = BytesMut::new();
        let crc = "__CRC32#\u{1}1234567890\u{2}";
        put(&mut log, 0, b"body", &format!("KEYS\u{1}????\u{2}TAGS\u{1}a\u{2}{crc}"));
        let at = log.windows(4).position(|four| four == b"????").unwrap();
        log[at..at + 4].copy_from_slice(b"\xca\xfd\xbe\xdd");
        let mut stream = CommitlogStream::new(0);
        stream.push(&log);
        let (_position, record) = stream.next_record().unwrap().unwrap();
        assert_eq!(record, log);
        let stripped = without_property_crc(&RecordView::decode(&record).unwrap())
            .unwrap()
            .unwrap();
        let view = RecordView::decode(&stripped).unwrap();
        assert_eq!(view.properties, b"KEYS\x01\xca\xfd\xbe\xdd\x02TAGS\x01a\x02");
        assert_eq!((view.property("TAGS"), view.property("KEYS")), (Some("a"), None));
        assert_eq!(view.size(), stripped.len());
    }
}
