//! What a log gives to those that copy it: whole batches, byte for byte as they lie there, and the seals by which two logs are compared.
//!
//! The seals are a chain, so two logs whose last seals are the same hold the same bytes up to there.

use crate::error::ReadError;
use crate::inner::Inner;
use crate::log::control_record::{Kind, SEAL_SIZE, Seal, kind_and_size};
use crate::log::health::Activity;
use crate::read_failure::ReadFailure;
use crate::shard::Shard;
use bytes::Bytes;
use protocol::message::record;
use std::io;

/// Bytes that are looked through at once.
const LOOK_SIZE: usize = 1 << 20;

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

impl Shard {
    /// The batches from `position` on that a replica can get straight from the page cache, if it verifies them itself. `None` if
    /// [`Shard::batches_from`] must be used: for the tail in memory, known corruption, a log that bypasses the page cache, or a file
    /// that cannot be opened.
    pub async fn span_from(&self, position: u64) -> Option<LogSpan> {
        let inner = &self.0;
        let segment_end = inner.log.end_of(position);
        let in_memory = inner.tail.borrow().start().unwrap_or(inner.positions.confirmed.get());
        let corrupt = {
            let damage = &inner.checkpoint.last.borrow().damage;
            damage
                .iter()
                .filter(|range| range.to > position)
                .map(|range| range.from)
                .min()
        };
        let end = segment_end.min(in_memory).min(corrupt.unwrap_or(u64::MAX));
        if end <= position || position < inner.positions.min.get() || inner.log.is_direct() {
            return None;
        }
        let segment = inner.log.get(position)?;
        Some(LogSpan {
            file: segment.file().await.ok()?,
            base: segment.base,
            end,
            ends_segment: end == segment_end,
        })
    }

    /// Where the log ends, counting what is appended and not committed: the next copied batch must begin here.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.0.staging.borrow().log_end()
    }

    /// Bytes up to here are written; what a follower may be given.
    #[must_use]
    pub fn committed_position(&self) -> u64 {
        self.0.positions.confirmed.get()
    }

    /// Bytes up to here are durable.
    #[must_use]
    pub fn synced_position(&self) -> u64 {
        self.0.positions.synced.get()
    }

    /// Committed batches from `position` on, a batch's begin: about `bytes_max` bytes, at least one batch, none at the end of what
    /// is committed. With each part comes the position behind it, where the next one begins.
    ///
    /// # Errors
    /// [`ReadError`]; there is no batch at this position.
    pub async fn batches_from(&self, position: u64, bytes_max: usize) -> Result<Vec<(Bytes, u64)>, ReadError> {
        self.0.batches_from(position, bytes_max).await
    }

    /// Where one that copies this log goes on, when what lies at `position` is damaged. The damage is noted, if nobody knew of it; `None` when
    /// there is none after all, or a system error prevents finding its end: the caller must then retry instead of skipping.
    pub async fn behind_damage(&self, position: u64) -> Option<LogPosition> {
        self.0.behind_damage(position).await
    }

    /// The checksum of the seal before a position: what [`LogPosition::chain`] of a log that is the same up to there must be.
    /// `None` where no batch begins, or none that is there still.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn chain_at(&self, position: u64) -> Result<Option<u32>, ReadError> {
        self.0.chain_at(position).await
    }

    /// Waits until more than `position` is committed, or the shard is closing or fenced.
    pub async fn grown_beyond(&self, position: u64) {
        loop {
            let woken = self.0.wakes.commit.notified();
            if self.0.positions.confirmed.get() > position || self.0.stopping() {
                return;
            }
            woken.await;
        }
    }

    /// Whether the shard takes nothing more: it is closing or fenced.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.stopping()
    }
}

impl Inner {
    async fn behind_damage(&self, position: u64) -> Option<LogPosition> {
        let mut to = position;
        while to < self.positions.confirmed.get() {
            let unproven = self
                .checkpoint
                .last
                .borrow()
                .damage
                .iter()
                .any(|range| range.is_unproven() && (range.from..range.to).contains(&to));
            match self.batches_from(to, 1).await.map_err(ReadError::classify) {
                Err(ReadFailure::Unavailable(_)) => return None,
                Err(ReadFailure::Corrupt(_)) if unproven || self.quarantined(to).is_none() => {
                    let (further, marked) = self.scrub_again(to).await.ok()?;
                    if !marked {
                        break;
                    }
                    to = further;
                }
                Ok(_) if unproven => break,
                Ok(_) | Err(ReadFailure::Corrupt(_)) => match self.quarantined(to) {
                    Some(further) => to = further,
                    None => break,
                },
            }
        }
        if to == position {
            return None;
        }
        let chain = self.chain_at(to).await.ok()??;
        Some(LogPosition { position: to, chain })
    }

    pub(crate) async fn batches_from(&self, position: u64, bytes_max: usize) -> Result<Vec<(Bytes, u64)>, ReadError> {
        let mut parts = self.batches_in_memory(position, bytes_max);
        if parts.is_empty() && position < self.positions.confirmed.get() {
            let batches = self.batches_on_disk(position, bytes_max).await?;
            let next = self.behind(position, &batches);
            parts.push((batches, next));
        }
        Ok(parts)
    }

    fn batches_in_memory(&self, position: u64, bytes_max: usize) -> Vec<(Bytes, u64)> {
        let tail = self.tail.borrow();
        let (mut parts, mut bytes, mut next) = (Vec::new(), 0, position);
        while bytes < bytes_max && next < self.positions.confirmed.get() {
            let Some(batch) = tail.batch(next) else { break };
            bytes += batch.len();
            next = self.behind(next, &batch);
            parts.push((batch, next));
        }
        parts
    }

    /// Where the next batch begins behind these, which begin at `position`.
    fn behind(&self, position: u64, batch: &[u8]) -> u64 {
        let last = batch.len().checked_sub(SEAL_SIZE).and_then(|at| batch.get(at..));
        match last.and_then(Seal::decode) {
            Some(seal) => seal.end(),
            // A blank record follows the seal: the segment ends.
            None => self.log.end_of(position),
        }
    }

    async fn batches_on_disk(&self, position: u64, bytes_max: usize) -> Result<Bytes, ReadError> {
        let committed = self.positions.confirmed.get().min(self.log.end_of(position));
        if position >= committed {
            // What lies there is in memory alone, which knows of no batch that begins at this place.
            return Err(ReadError::Damaged {
                physical_offset: self.physical(position),
                reason: "no batch begins there".to_owned(),
                next: None,
            });
        }
        let mut wanted = bytes_max.max(SEAL_SIZE);
        loop {
            let size = usize::try_from(committed - position).unwrap_or(usize::MAX).min(wanted);
            let read = self.log.read(position, size).await;
            if position < self.positions.min.get() {
                let deleted = io::Error::other("retention has deleted the segment");
                return Err(self.unreadable(position, size, &deleted));
            }
            let read = read.map_err(|error| self.unreadable(position, size, &error));
            self.note_outcome(Activity::Read, &read);
            let bytes = read?;
            let whole = sound_batches(&bytes);
            if whole > 0 {
                return Ok(bytes.slice(..whole));
            }
            if size < wanted || bytes.len() < size || whole_batches(&bytes) > 0 {
                return Err(ReadError::Damaged {
                    physical_offset: self.physical(position),
                    reason: "no batch begins there, or not as it was sealed".to_owned(),
                    next: None,
                });
            }
            // One batch is longer than all that was asked for.
            wanted = wanted.saturating_mul(4);
        }
    }

    fn unreadable(&self, position: u64, size: usize, error: &io::Error) -> ReadError {
        ReadError::Io {
            physical_offset: self.physical(position),
            size,
            path: self.log.directory().to_owned(),
            reason: error.to_string(),
        }
    }

    async fn chain_at(&self, position: u64) -> Result<Option<u32>, ReadError> {
        let end = self.positions.confirmed.get();
        if position == end {
            return Ok(Some(self.confirmed_crc.get()));
        }
        if position > end || position < self.positions.min.get() {
            return Ok(None);
        }
        let parts = match self.batches_from(position, 1).await {
            // The batch there says nothing any more, but the one before it may.
            Err(ReadError::Damaged { .. }) => return self.seal_that_ends_at(position).await,
            parts => parts?,
        };
        let first = parts.first().map_or(&[][..], |(bytes, _next)| &bytes[..]);
        Ok(first_seal(first)
            .filter(|seal| seal.start == position)
            .map(|seal| seal.previous))
    }

    /// The checksum of the seal of the batch that ends at a position, unless that batch is corrupt.
    async fn seal_that_ends_at(&self, position: u64) -> Result<Option<u32>, ReadError> {
        let Some(before) = position.checked_sub(1) else {
            return Ok(None);
        };
        let base = self.log.base_of(before).max(self.positions.min.get());
        let mut at = self.boundary_below(before).map_or(base, |(start, _)| start.max(base));
        let mut found = None;
        while at < position && found.is_none() {
            let parts = match self.batches_from(at, LOOK_SIZE).await {
                Err(ReadError::Damaged { .. }) => return Ok(None),
                parts => parts?,
            };
            for (batches, next) in parts {
                for_each_seal(&batches, |seal| {
                    let end = if seal.ends_segment {
                        self.log.end_of(seal.start)
                    } else {
                        seal.end()
                    };
                    if end == position {
                        found = Some(seal.crc);
                    }
                });
                at = next;
            }
        }
        Ok(found)
    }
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
fn sound_batches(bytes: &[u8]) -> usize {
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
fn whole_batches(bytes: &[u8]) -> usize {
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
