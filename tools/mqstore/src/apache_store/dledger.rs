//! Reads the commitlog of a broker with `enableDLegerCommitLog`. Numbers are big-endian.
//!
//! ```text
//! dledger-ID/data/<20 digits>   entries; the rest of a full file is: -1 i32 | its size i32
//! entry                         magic 1 i32 | size i32 | index i64 | term i64 | position i64 | 12 bytes |
//!                               body size i32 | body: one record, or nothing
//! dledger-ID/checkpoint         endIndex=N and committedIndex=N, saved every few seconds and at shutdown
//! ```
//!
//! A record's physical offset is that of the entry's body. If the broker used a plain commitlog before, the entries
//! start where its last file ends. `dledger-ID/index` is derived from the entries, so it is not read.
//!
//! The log includes the entries after the committed index, because the checkpoint lags behind the acknowledgments. It
//! ends at the first entry that does not continue it: a follower truncates its log without erasing the old bytes.

use super::segments::Segments;
use crate::files::{Error, read_if_exists};
use bytes::Bytes;
use protocol::message::commitlog::check_record;
use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use zerocopy::byteorder::big_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

/// The distance from the start of an entry to its record.
pub const HEADER_SIZE: usize = size_of::<Header>();
const MAGIC: i32 = 1;
const MAGIC_BLANK: i32 = -1;
const BLANK_SIZE_MIN: usize = 8;
const ENTRY_SIZE_MAX: u64 = 64 << 20;
const READ_SIZE: usize = 256 << 10;

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    magic: I32,
    size: U32,
    index: I64,
    term: I64,
    position: U64,
    channel_and_checksums: [u8; 12],
    body_size: U32,
}

impl Header {
    /// Returns the header in `bytes` if it is valid at `position`, with `rest` bytes left in the file.
    fn at(bytes: &[u8], position: u64, rest: u64) -> Option<&Header> {
        let (header, _body) = Header::ref_from_prefix(bytes).ok()?;
        let size = u64::from(header.size.get());
        let fits = size == u64::from(header.body_size.get()) + HEADER_SIZE as u64 && size <= rest.min(ENTRY_SIZE_MAX);
        (header.magic.get() == MAGIC && header.position.get() == position && fits).then_some(header)
    }
}

/// Whether `bytes` start with the magic of an entry. No plain record does, because its size comes first.
#[must_use]
pub fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC.to_be_bytes())
}

/// Whether `bytes` start with a header that is valid at `position`, with `rest` bytes left in the file.
#[must_use]
pub fn is_header(bytes: &[u8], position: u64, rest: u64) -> bool {
    Header::at(bytes, position, rest).is_some()
}

/// Whether `bytes` start with the padding for the last `rest` bytes of a file.
#[must_use]
pub fn is_blank(bytes: &[u8], rest: u64) -> bool {
    let size = bytes.strip_prefix(&MAGIC_BLANK.to_be_bytes());
    let size = size.and_then(<[u8]>::first_chunk).map(|size| u32::from_be_bytes(*size));
    size.map(u64::from) == Some(rest)
}

/// The place of an entry in Raft's order: the log with the greatest last entry is the most recent one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: i64,
    pub index: i64,
}

/// The content of a data file at one position.
#[derive(Debug)]
pub enum Next {
    /// An entry and its record. A new leader may write an entry without one.
    Entry(EntryId, Option<Bytes>),
    /// The padding at the end of the file.
    Blank,
    Invalid,
}

/// A sequential reader of one data file.
#[derive(Debug)]
pub struct Entries {
    path: PathBuf,
    file: BufReader<File>,
    position: u64,
    end: u64,
}

impl Entries {
    /// Opens the file containing `position`, which must be the start of an entry. Returns `None` if there is none.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn open(segments: &Segments, position: u64) -> Result<Option<Entries>, Error> {
        let Some(segment) = segments.containing(position) else {
            return Ok(None);
        };
        let mut file = File::open(&segment.path).map_err(Error::io("open", &segment.path))?;
        let sought = file.seek(io::SeekFrom::Start(position - segment.begin));
        sought.map_err(Error::io("read", &segment.path))?;
        Ok(Some(Entries {
            path: segment.path.clone(),
            file: BufReader::with_capacity(READ_SIZE, file),
            position,
            end: segment.end,
        }))
    }

    /// Returns the position after the last entry or padding that was read.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Reads the next entry. The reader is exhausted after any other result.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn read(&mut self) -> Result<Next, Error> {
        self.read_entry().map_err(|error| Error::io("read", &self.path)(error))
    }

    fn read_entry(&mut self) -> io::Result<Next> {
        let rest = self.end - self.position;
        let mut head = [0; HEADER_SIZE];
        let available = usize::try_from(rest).unwrap_or(HEADER_SIZE).min(HEADER_SIZE);
        self.file.read_exact(head.get_mut(..available).unwrap_or_default())?;
        if available >= BLANK_SIZE_MIN && is_blank(&head, rest) {
            self.position = self.end;
            return Ok(Next::Blank);
        }
        let Some(header) = Header::at(&head, self.position, rest) else {
            return Ok(Next::Invalid);
        };
        let mut body = vec![0; header.body_size.get() as usize];
        self.file.read_exact(&mut body)?;
        let body_at = self.position + HEADER_SIZE as u64;
        let is_record = check_record(body_at, &body) == Ok(body.len());
        if !is_record && !body.is_empty() {
            return Ok(Next::Invalid);
        }
        self.position = body_at + body.len() as u64;
        let (term, index) = (header.term.get(), header.index.get());
        Ok(Next::Entry(EntryId { term, index }, is_record.then(|| body.into())))
    }
}

/// The part of a commitlog that consists of DLedger entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    /// The position of the first entry.
    pub begin: u64,
    /// The position after the last entry.
    pub end: u64,
    pub last: Option<EntryId>,
    /// The indexes in the checkpoint; -1 without one.
    pub committed_index: i64,
    end_index: i64,
}

impl Ledger {
    /// Finds the entries among the files of a commitlog. Returns `None` for a plain commitlog.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn find(root: &Path, segments: &Segments) -> Result<Option<Ledger>, Error> {
        let mut used = Vec::new();
        for segment in segments.iter() {
            if has_magic(&segment.head()?) {
                used.push(segment.begin);
            }
        }
        let Some(&begin) = used.first() else { return Ok(None) };
        let (committed_index, end_index) = checkpoint(root, segments)?;
        let (mut end, mut last) = (begin, None);
        // The first entry of the last file may be torn.
        while let Some(file) = used.pop().filter(|_file| last.is_none()) {
            (end, last) = scan(segments, file)?;
        }
        Ok(Some(Ledger {
            begin,
            end,
            last,
            committed_index,
            end_index,
        }))
    }

    /// Returns the index that the checkpoint requires, if the log ends before it.
    #[must_use]
    pub fn missing_index(&self, was_closed: bool) -> Option<i64> {
        // Uncommitted entries may have been truncated since a periodic checkpoint.
        let required = self.committed_index.max(if was_closed { self.end_index } else { -1 });
        (self.last.map_or(-1, |last| last.index) < required).then_some(required)
    }
}

/// Returns the end of the consecutive entries in the file that starts at `begin`, and the last of them.
fn scan(segments: &Segments, begin: u64) -> Result<(u64, Option<EntryId>), Error> {
    let (mut end, mut last) = (begin, None::<EntryId>);
    let Some(mut entries) = Entries::open(segments, begin)? else {
        return Ok((end, last));
    };
    loop {
        match entries.read()? {
            Next::Entry(id, _record)
                if last.is_none_or(|last| last.index.checked_add(1) == Some(id.index) && id.term >= last.term) =>
            {
                (end, last) = (entries.position(), Some(id));
            }
            Next::Blank => return Ok((entries.position(), last)),
            Next::Entry(..) | Next::Invalid => return Ok((end, last)),
        }
    }
}

/// Lists the `dledger-ID` directories of a store.
///
/// # Errors
/// [`Error::Io`]
pub fn directories(root: &Path) -> Result<Vec<PathBuf>, Error> {
    let names = super::names(root)?.into_iter();
    let names = names.filter(|name| name.starts_with("dledger-"));
    Ok(names.map(|name| root.join(name)).collect())
}

/// Reads the committed index and the end index of the node that wrote `segments`.
fn checkpoint(root: &Path, segments: &Segments) -> Result<(i64, i64), Error> {
    let directories = directories(root)?;
    let holds_data = |directory: &&PathBuf| segments.iter().any(|segment| segment.path.starts_with(directory));
    let own = match &directories[..] {
        [only] => Some(only),
        several => several.iter().find(holds_data),
    };
    let mut text = None;
    for path in own
        .iter()
        .flat_map(|own| ["checkpoint", "checkpoint.bak"].map(|name| own.join(name)))
    {
        if text.is_none() {
            text = read_if_exists(&path)?.filter(|text| !text.is_empty());
        }
    }
    let text = String::from_utf8_lossy(text.as_deref().unwrap_or_default());
    let value = |key: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(key)?.trim().parse().ok())
    };
    Ok((value("committedIndex=").unwrap_or(-1), value("endIndex=").unwrap_or(-1)))
}
