//! Parses whole batches, which are replicated byte for byte, and the seals by which two logs are compared.
//!
//! Seals form a chain, so two logs with the same last seal are identical up to it.

use crate::log::batch_scan::records_in;
use crate::log::control_record::{RecordKind, SEAL_SIZE, Seal};
use crate::position::Position;
use protocol::message::record;

/// A log position with its chain checksum. If two logs have the same value, they are identical before that position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// A byte position in the shard's log at which a batch starts.
    pub position: Position,
    /// The checksum of the preceding seal; 0 at the start of a log.
    pub chain: u32,
}

impl LogPosition {
    #[must_use]
    pub fn new(position: Position, chain: u32) -> LogPosition {
        LogPosition { position, chain }
    }
}

/// A range of committed, unverified batches in a segment file.
#[derive(Debug)]
pub struct LogSpan {
    /// The segment file.
    pub file: std::rc::Rc<runtime::File>,
    /// The position of the file's first byte.
    pub base: Position,
    /// The position after the span, where a batch begins.
    pub end: Position,
    /// The span reaches the end of its segment. In that case, unused space follows the last batch, and the file may end
    /// before `end`.
    pub ends_segment: bool,
}

/// The size of the whole batches at the start of `bytes`, and whether the last of them ends its segment. Checksums of
/// batches are not verified.
#[must_use]
pub fn complete_batches(bytes: &[u8]) -> (usize, bool) {
    let whole = whole_batches(bytes);
    let last = whole
        .checked_sub(SEAL_SIZE + record::BLANK_SIZE_MIN)
        .and_then(|at| Seal::decode(&bytes[at..at + SEAL_SIZE]));
    (whole, last.is_some_and(|seal| seal.ends_segment))
}

/// The seal of the first batch in `bytes`.
pub(crate) fn first_seal(bytes: &[u8]) -> Option<Seal> {
    let (_, _, seal) = records_in(bytes).find(|(kind, ..)| *kind == RecordKind::Seal)?;
    Seal::decode(seal)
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

/// Like [`whole_batches`], but stops at the first batch that fails its checksum.
pub(crate) fn verified_batches(bytes: &[u8]) -> usize {
    let whole = bytes.get(..whole_batches(bytes)).unwrap_or_default();
    let (mut rest, mut verified) = (whole, 0);
    while let Some(seal) = first_seal(rest) {
        let records = rest.get(..seal.length as usize).unwrap_or_default();
        if crc32fast::hash(records) != seal.batch_crc {
            return verified;
        }
        if seal.ends_segment {
            return whole.len();
        }
        verified += records.len() + SEAL_SIZE;
        rest = whole.get(verified..).unwrap_or_default();
    }
    verified
}

/// The size of the whole batches at the start of `bytes`, including the blank record if the last one ends its segment.
pub(crate) fn whole_batches(bytes: &[u8]) -> usize {
    let mut whole = 0;
    while let Some(seal) = bytes.get(whole..).and_then(first_seal) {
        let with_blank = seal.length as usize + seal.trailer_size();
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
