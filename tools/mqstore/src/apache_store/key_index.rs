//! Reads an Apache key index file: an on-disk hash table, filled in log order.
//!
//! The file has a header ([`HeaderLayout`]), the slots, and the entries ([`EntryLayout`]). Each slot is the number
//! (i32) of its newest entry. Entry 0 is unused.
//!
//! The hashed strings are `TOPIC#KEY` for the unique ID and for each key and, since 5.5, `TOPIC#T#TAG`. The slot is the
//! hash modulo the number of slots.

use crate::files::Error;
use protocol::model::java_hash;
use runtime::MappedFile;
use std::path::{Path, PathBuf};
use zerocopy::byteorder::big_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct HeaderLayout {
    /// Store timestamps, in Unix milliseconds.
    begin_timestamp: I64,
    end_timestamp: I64,
    begin_phy_offset: I64,
    end_phy_offset: I64,
    used_slots: I32,
    next_entry: I32,
}

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct EntryLayout {
    key_hash: U32,
    position: U64,
    /// Seconds since the file's first message.
    seconds: I32,
    /// The previous entry in the same slot.
    before: U32,
}

const HEADER_SIZE: usize = size_of::<HeaderLayout>();
const SLOT_SIZE: u64 = 4;
const ENTRY_SIZE: u64 = size_of::<EntryLayout>() as u64;
const _: () = assert!(
    HEADER_SIZE == 40 && ENTRY_SIZE == 20,
    "sizes must match Apache's format"
);
/// Apache's default ratio of maxIndexNum to maxHashSlotNum. An index file records neither value.
const ENTRIES_PER_SLOT: u64 = 4;

/// A key index file.
#[derive(Debug)]
pub struct IndexFile {
    path: PathBuf,
    file: MappedFile,
    /// `None` if the file is too short.
    pub header: Option<Header>,
    /// Number of hash slots.
    pub slots: u64,
    /// Capacity in entries.
    pub entries_max: u64,
}

/// The header of an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Store timestamp of the first message, in Unix milliseconds.
    pub begin_timestamp: i64,
    /// Store timestamp of the last message.
    pub end_timestamp: i64,
    /// Physical offset of the first message.
    pub begin_phy_offset: i64,
    /// Physical offset of the last message.
    pub end_phy_offset: i64,
    /// Number of the next entry to be written.
    pub next_entry: u64,
}

/// A key index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// See [`key_hash`].
    pub key_hash: u32,
    /// Physical offset of the message.
    pub position: u64,
    /// Seconds from the file's first message to this one.
    pub seconds: i32,
    /// The previous entry in the same slot, or 0.
    pub before: u32,
}

/// Returns a key's index hash: the absolute value of Java's string hash, or 0 for `i32::MIN`.
#[must_use]
pub fn key_hash(topic: &str, key: &str) -> u32 {
    let hash = java_hash(&format!("{topic}#{key}"));
    hash.checked_abs().unwrap_or(0).cast_unsigned()
}

/// Returns a tag's index hash (since 5.5).
#[must_use]
pub fn tag_key_hash(topic: &str, tag: &str) -> u32 {
    let hash = java_hash(&format!("{topic}#T#{tag}"));
    hash.checked_abs().unwrap_or(0).cast_unsigned()
}

impl IndexFile {
    pub(super) fn open(path: PathBuf) -> Result<IndexFile, Error> {
        let file = MappedFile::open(&path).map_err(Error::io("open", &path))?;
        let size = file.bytes().len().saturating_sub(HEADER_SIZE) as u64;
        let header = Header::decode(file.bytes());
        let usual = size / (SLOT_SIZE + ENTRIES_PER_SLOT * ENTRY_SIZE);
        let found = header.filter(|header| header.next_entry > 1).and_then(|header| {
            let possible =
                (header.next_entry..=size / ENTRY_SIZE).map(|entries| (size - entries * ENTRY_SIZE) / SLOT_SIZE);
            let mut candidates = std::iter::once(usual).chain(possible.rev());
            candidates.find(|slots| has_slots(&file, &header, *slots))
        });
        // The file is empty or corrupt if no number fits.
        let slots = found.unwrap_or(usual);
        Ok(IndexFile {
            path,
            file,
            header,
            slots,
            entries_max: (size - slots * SLOT_SIZE) / ENTRY_SIZE,
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the newest entry number in each hash slot.
    pub fn slot_table(&self) -> impl Iterator<Item = u32> {
        let size = usize::try_from(self.slots * SLOT_SIZE).unwrap_or(0);
        let slots = self.file.part(HEADER_SIZE as u64, size).as_chunks().0;
        slots.iter().map(|slot| u32::from_be_bytes(*slot))
    }

    /// Returns the entries starting at number `first`.
    pub fn entries(&self, first: u64) -> impl Iterator<Item = IndexEntry> {
        let end = self.header.map_or(0, |header| header.next_entry).min(self.entries_max);
        let at = HEADER_SIZE as u64 + self.slots * SLOT_SIZE + first * ENTRY_SIZE;
        let size = usize::try_from(end.saturating_sub(first) * ENTRY_SIZE).unwrap_or(0);
        let (entries, _partial) = self.file.part(at, size).as_chunks::<{ size_of::<EntryLayout>() }>();
        entries.iter().filter_map(|entry| IndexEntry::decode(entry))
    }
}

/// Whether the entries of a file begin after this number of slots: entry 0 is blank, the last entry is the header's last
/// message, and its slot refers to it or, while the broker runs, to a later one.
fn has_slots(file: &MappedFile, header: &Header, slots: u64) -> bool {
    let slot_at = |slot: u64| HEADER_SIZE as u64 + slot * SLOT_SIZE;
    let entry = |number: u64| file.part(slot_at(slots) + number * ENTRY_SIZE, size_of::<EntryLayout>());
    let last = header.next_entry - 1;
    let is_blank = |number| entry(number).iter().all(|byte| *byte == 0);
    IndexEntry::decode(entry(last)).is_some_and(|found| {
        let newest = |slot| file.part(slot_at(slot), size_of::<u32>()).first_chunk().copied();
        found.position.cast_signed() == header.end_phy_offset
            && is_blank(0)
            && !is_blank(last)
            && u64::from(found.key_hash)
                .checked_rem(slots)
                .and_then(newest)
                .is_some_and(|newest| u64::from(u32::from_be_bytes(newest)) >= last)
    })
}

impl Header {
    fn decode(bytes: &[u8]) -> Option<Header> {
        let (found, _) = HeaderLayout::ref_from_prefix(bytes).ok()?;
        Some(Header {
            begin_timestamp: found.begin_timestamp.get(),
            end_timestamp: found.end_timestamp.get(),
            begin_phy_offset: found.begin_phy_offset.get(),
            end_phy_offset: found.end_phy_offset.get(),
            next_entry: u64::try_from(found.next_entry.get()).unwrap_or(0),
        })
    }
}

impl IndexEntry {
    fn decode(bytes: &[u8]) -> Option<IndexEntry> {
        let found = EntryLayout::ref_from_bytes(bytes).ok()?;
        Some(IndexEntry {
            key_hash: found.key_hash.get(),
            position: found.position.get(),
            seconds: found.seconds.get(),
            before: found.before.get(),
        })
    }
}
