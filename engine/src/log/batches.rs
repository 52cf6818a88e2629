//! What a log gives to those that copy it: whole batches, byte for byte as they lie there, and the seals by which two logs are compared.
//!
//! The seals are a chain, so two logs whose last seals are the same hold the same bytes up to there.

use crate::log::control_record::{Kind, SEAL_SIZE, Seal, kind_and_size};
use protocol::message::record;

/// Where a log stands: two logs that say the same here hold the same bytes before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Byte position in the shard's log, the begin of a batch.
    pub position: u64,
    /// Checksum of the seal before it; 0 at the begin of a log.
    pub chain: u32,
}

/// Committed batches as they lie in a segment file, not verified.
#[derive(Debug)]
pub struct LogSpan {
    /// The segment file.
    pub file: std::rc::Rc<runtime::File>,
    /// The position of the file's first byte.
    pub base: u64,
    /// The position after the span, where a batch begins.
    pub end: u64,
    /// The span ends with its segment. Unused space then follows the last batch, and the file may end before `end`.
    pub ends_segment: bool,
}

/// The size of the whole batches at the start of `bytes`, and whether the last of them ends its segment. Checksums of batches are
/// not verified.
#[must_use]
pub fn complete_batches(bytes: &[u8]) -> (usize, bool) {
    let whole = whole_batches(bytes);
    let last = whole
        .checked_sub(SEAL_SIZE + record::BLANK_SIZE_MIN)
        .and_then(|at| Seal::decode(&bytes[at..at + SEAL_SIZE]));
    (whole, last.is_some_and(|seal| seal.ends_segment))
}

/// The seal of the batch that `bytes` begin with.
pub(crate) fn first_seal(bytes: &[u8]) -> Option<Seal> {
    let mut at = 0;
    loop {
        let rest = bytes.get(at..)?;
        match kind_and_size(rest)? {
            (Kind::Seal, size) => return Seal::decode(rest.get(..size)?),
            (Kind::Message | Kind::Metadata, size) => at += size,
        }
    }
}

/// Visits the seals of whole batches.
pub(crate) fn for_each_seal(mut batches: &[u8], mut visit: impl FnMut(&Seal)) {
    while let Some(seal) = first_seal(batches) {
        visit(&seal);
        if seal.ends_segment {
            return;
        }
        batches = batches.get(seal.length as usize + SEAL_SIZE..).unwrap_or_default();
    }
}

/// As [`whole_batches`], up to the first that is not what was sealed.
pub(crate) fn sound_batches(bytes: &[u8]) -> usize {
    let whole = bytes.get(..whole_batches(bytes)).unwrap_or_default();
    let (mut rest, mut sound) = (whole, 0);
    while let Some(seal) = first_seal(rest) {
        let records = rest.get(..seal.length as usize).unwrap_or_default();
        if crc32fast::hash(records) != seal.batch_crc {
            return sound;
        }
        if seal.ends_segment {
            return whole.len();
        }
        sound += records.len() + SEAL_SIZE;
        rest = whole.get(sound..).unwrap_or_default();
    }
    sound
}

/// Bytes of the whole batches that `bytes` begin with, with the blank record where one ends the segment.
pub(crate) fn whole_batches(bytes: &[u8]) -> usize {
    let mut whole = 0;
    while let Some(seal) = bytes.get(whole..).and_then(first_seal) {
        let size = seal.length as usize + SEAL_SIZE;
        let with_blank = if seal.ends_segment {
            size + record::BLANK_SIZE_MIN
        } else {
            size
        };
        if whole + with_blank > bytes.len() {
            break;
        }
        whole += with_blank;
        if seal.ends_segment {
            break;
        }
    }
    whole
}
