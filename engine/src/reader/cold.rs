//! Reads the log in blocks, which are cached, and verifies records by the seal of their batch.
//!
//! This serves records that [`crate::reader`] cannot verify alone. The first access to a batch verifies all of it, and
//! the following batches in the same block. The block records the verified range. If the log bypasses the page cache,
//! the blocks also hold its read-ahead.
//!
//! Concurrent readers of a block share one read.

pub(crate) mod size;

use crate::error::ReadError;
use crate::log::batches::first_seal;
use crate::log::control_record::{RecordKind, SEAL_SIZE, Seal, kind_and_size};
use crate::log::health::Activity;
use crate::position::Position;
use crate::reader::Reader;
use bytes::{Bytes, BytesMut};
use runtime::Instant;
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The size of a block. Blocks are aligned to the start of their segment.
pub(super) const BLOCK_SIZE: u64 = 128 << 10;
/// Every group fails at every message of a damaged range. The broker logs each message that it skips, once.
const DAMAGE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A part of the log in memory.
#[derive(Clone, Debug)]
pub(crate) struct Block(Rc<Loaded>);

#[derive(Debug)]
struct Loaded {
    start: Position,
    bytes: Bytes,
    /// The range that has been verified against its seals.
    checked: Cell<(Position, Position)>,
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl Block {
    fn new(start: Position, bytes: Bytes) -> Block {
        Block(Rc::new(Loaded {
            start,
            bytes,
            checked: Cell::default(),
        }))
    }

    fn end(&self) -> Position {
        self.0.start + self.0.bytes.len() as u64
    }

    /// The intersection of a range of the log with this block.
    fn part(&self, from: Position, to: Position) -> Bytes {
        let within = |position: Position| {
            let position = position.clamp(self.0.start, self.end());
            usize::try_from(position - self.0.start).expect("a block is small")
        };
        self.0.bytes.slice(within(from)..within(to.max(from)))
    }

    /// Whether the intersection of a range with this block has been verified.
    fn is_checked(&self, from: Position, to: Position) -> bool {
        let (checked_from, checked_to) = self.0.checked.get();
        checked_from <= from.max(self.0.start) && to.min(self.end()) <= checked_to
    }

    /// Records a verified range, replacing the previous one if the two are disjoint. Verification continues to the end
    /// of the block, so disjoint ranges result only from random reads.
    fn note_checked(&self, from: Position, to: Position) {
        let (from, to) = (from.max(self.0.start), to.min(self.end()));
        let (begin, end) = self.0.checked.get();
        if from < to {
            let touch = from <= end && begin <= to;
            self.0.checked.set(if touch {
                (from.min(begin), to.max(end))
            } else {
                (from, to)
            });
        }
    }
}

/// Assembles a log range from the consecutive blocks that contain it.
fn joined(blocks: &[Block], from: Position, to: Position) -> Bytes {
    let mut whole = BytesMut::new();
    let mut at = from;
    for block in blocks {
        let part = block.part(at, to);
        at += part.len() as u64;
        if at == to && whole.is_empty() {
            return part;
        }
        whole.extend_from_slice(&part);
    }
    whole.freeze()
}

/// Marks blocks as being read, so that other readers wait. Dropping it wakes them, even if the read is cancelled.
pub(super) struct InFlight {
    reader: Rc<Reader>,
    blocks: Vec<Position>,
}

impl InFlight {
    pub(super) fn begin(reader: Rc<Reader>, blocks: Vec<Position>) -> Self {
        reader.reading.borrow_mut().extend(&blocks);
        InFlight { reader, blocks }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        for start in &self.blocks {
            self.reader.reading.borrow_mut().remove(start);
        }
        self.reader.block_read.notify_waiters();
    }
}

impl Reader {
    /// Reads the `size` bytes of a record and verifies its batch. Returns a buffer and the record's range in it; `None`
    /// if the position was deleted or is beyond the end of the log.
    pub(crate) async fn checked_on_disk(
        &self,
        position: Position,
        size: usize,
    ) -> Result<Option<(Bytes, Range<usize>)>, ReadError> {
        self.budget.spend(&[(position, size)]).await;
        let end = position.saturating_add(size as u64);
        let Some(mut blocks) = self.readable_blocks(position, end).await? else {
            return Ok(None);
        };
        let is_checked = blocks.iter().all(|block| block.is_checked(position, end));
        if !is_checked {
            let Some(checked) = self.check_batch(position, end).await? else {
                return Ok(None);
            };
            blocks = checked;
        }
        let whole = blocks
            .iter()
            .find(|block| block.0.start <= position && end <= block.end());
        Ok(Some(match whole {
            Some(block) => {
                let start = usize::try_from(position - block.0.start).expect("a block is small");
                (block.0.bytes.clone(), start..start + size)
            }
            None => (joined(&blocks, position, end), 0..size),
        }))
    }

    /// Reads `size` bytes at `position` through the block cache, without verification. Returns `None` if the position
    /// was deleted or is beyond the end of the log.
    pub(crate) async fn on_disk(&self, position: Position, size: usize) -> Result<Option<Bytes>, ReadError> {
        let end = position.saturating_add(size as u64);
        let blocks = self.readable_blocks(position, end).await?;
        Ok(blocks.map(|blocks| joined(&blocks, position, end)))
    }

    async fn readable_blocks(&self, from: Position, to: Position) -> Result<Option<Vec<Block>>, ReadError> {
        if to > self.log.confirmed() || from < self.log.min() {
            return Ok(None);
        }
        self.check_damage(from)?;
        self.blocks(from, to).await
    }

    /// Verifies the batch of the record at `position..end`. Returns the blocks that were verified, even if the cache
    /// cannot hold them all, or `None` if the segment was deleted.
    async fn check_batch(&self, position: Position, end: Position) -> Result<Option<Vec<Block>>, ReadError> {
        let damaged = |to: Position, reason: String| Err(self.damaged(position, position..to, reason));
        let segment_end = self.log.end_of(position).min(self.log.confirmed());
        let mut at = position;
        loop {
            if at + 8 > segment_end {
                return damaged(segment_end, format!("its batch has no seal up to {segment_end}"));
            }
            let Some(blocks) = self.blocks(at, at + 8).await? else {
                return Ok(None);
            };
            match kind_and_size(&joined(&blocks, at, at + 8)) {
                None => return damaged(at, format!("no record begins at {at}, in the same batch")),
                Some((RecordKind::Seal, _)) => break,
                Some((_, size)) => at += size as u64,
            }
            // Most headers lie in the same block.
            if let [block] = &blocks[..] {
                at += size_of_records(&block.part(at, segment_end));
            }
        }
        let Some(blocks) = self.blocks(at, at + SEAL_SIZE as u64).await? else {
            return Ok(None);
        };
        let seal = Seal::decode(&joined(&blocks, at, at + SEAL_SIZE as u64));
        let Some(seal) = seal.filter(|seal| self.is_own(seal, at) && seal.start <= position) else {
            return damaged(at, format!("the seal of its batch, at {at}, is corrupt"));
        };
        if end > at {
            let size = end - position;
            return damaged(
                at,
                format!("its {size} bytes extend past its batch, which ends at {at}"),
            );
        }
        let Some(blocks) = self.blocks(seal.start, at).await? else {
            return Ok(None);
        };
        let mut crc = crc32fast::Hasher::new();
        let mut from = seal.start;
        for block in &blocks {
            let part = block.part(from, at);
            crc.update(&part);
            from += part.len() as u64;
        }
        if crc.finalize() != seal.batch_crc {
            let reason = format!("the checksum of its batch, {}..{at}, does not match", seal.start);
            return Err(self.damaged(position, seal.start..at, reason));
        }
        for block in &blocks {
            block.note_checked(seal.start, seal.end());
        }
        if let Some(last) = blocks.last() {
            self.verify_following_batches(last, seal.end());
        }
        Ok(Some(blocks))
    }

    /// Verifies the following whole batches in a block. Stops at a corrupt one, which is reported when it is read.
    fn verify_following_batches(&self, block: &Block, from: Position) {
        let mut at = from;
        while let Some(seal) = first_seal(&block.part(at, Position::MAX)) {
            let is_next = seal.start == at && self.is_own(&seal, seal.position()) && self.check_damage(at).is_ok();
            if !is_next || crc32fast::hash(&block.part(at, seal.position())) != seal.batch_crc {
                break;
            }
            at = seal.end();
        }
        block.note_checked(from, at);
    }

    fn is_own(&self, seal: &Seal, position: Position) -> bool {
        seal.belongs_to(self.log.layout().store_id(), self.log.id()) && seal.position() == position
    }

    /// Reports a corrupt batch and evicts its blocks, so that a bad read does not stay cached.
    fn damaged(&self, position: Position, batch: Range<Position>, reason: String) -> ReadError {
        if self
            .damage_logged_at
            .get()
            .is_none_or(|at| at.elapsed() >= DAMAGE_LOG_INTERVAL)
        {
            self.damage_logged_at.set(Some(Instant::now()));
            tracing::error!(shard = self.log.id().get(), position = position.get(), %reason, "a batch of the log is damaged; its corrupt messages are not served");
        }
        self.cold
            .borrow_mut()
            .remove_where(|start| start <= batch.end.get() && start + BLOCK_SIZE > batch.start.get());
        ReadError::Damaged {
            physical_offset: self.log.physical(position),
            reason,
            next: None,
        }
    }

    /// The blocks that hold a range of the log; `None` if the range was deleted.
    async fn blocks(&self, from: Position, to: Position) -> Result<Option<Vec<Block>>, ReadError> {
        let mut blocks = Vec::with_capacity(1);
        let mut at = from;
        while at < to {
            match self.block(self.block_start(at)).await? {
                Some(block) if block.end() > at => {
                    at = block.end();
                    blocks.push(block);
                }
                Some(_short) if self.log.min() <= at && at < self.log.confirmed() => {
                    return Err(self.damaged(from, from..to, format!("its segment's file ends before {at}")));
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(blocks))
    }

    /// A range of the log from the block cache, without verification. Its blocks get no second chance, or they would
    /// displace those that were read ahead and are not used yet.
    pub(super) fn cached(&self, position: Position, size: usize) -> Option<Bytes> {
        let (cache, end) = (self.cold.borrow(), position + size as u64);
        let (mut blocks, mut at) = (Vec::new(), position);
        while at < end {
            let block = cache
                .peek(self.block_start(at).get())
                .filter(|block| block.end() > at)?;
            if at == position && end <= block.end() {
                return Some(block.part(position, end));
            }
            at = block.end();
            blocks.push(block.clone());
        }
        Some(joined(&blocks, position, end))
    }

    pub(super) fn block_start(&self, position: Position) -> Position {
        position - (position - self.log.base_of(position)) % BLOCK_SIZE
    }

    /// The number of committed bytes in a block.
    pub(super) fn block_size(&self, start: Position) -> usize {
        let end = (start + BLOCK_SIZE)
            .min(self.log.end_of(start))
            .min(self.log.confirmed());
        usize::try_from(end.bytes_after(start)).expect("a block is small")
    }

    async fn block(&self, start: Position) -> Result<Option<Block>, ReadError> {
        loop {
            let read = self.block_read.notified();
            let cached = self.cold.borrow_mut().get(start.get());
            // A block at the end of the log has grown since it was read.
            let cached = cached.filter(|block| block.as_ref().len() >= self.block_size(start));
            if cached.is_some() {
                return Ok(cached);
            }
            if !self.reading.borrow().contains(&start) {
                let _in_flight = InFlight::begin(self.shared(), vec![start]);
                if start > Position::ZERO && self.cold.borrow().contains(self.block_start(start - 1).get()) {
                    self.read_ahead(start..start, Instant::now());
                }
                let read = self.read_block(start).await;
                match &read {
                    Ok(None) => {}
                    Ok(Some(_)) => self.log.note_success(Activity::Read),
                    Err(error) => self.log.note_failure(Activity::Read, error),
                }
                return read;
            }
            read.await;
        }
    }

    /// Reads the block at `start` into the cache.
    pub(super) async fn read_block(&self, start: Position) -> Result<Option<Block>, ReadError> {
        let size = self.block_size(start);
        let read = self.log.segments().read(start, size).await;
        let Some(segment) = self.log.segments().get(start) else {
            // The segment was deleted in the meantime, so its file was missing or has been recycled.
            return Ok(None);
        };
        let bytes = read.map_err(|error| ReadError::Io {
            physical_offset: self.log.physical(start),
            size,
            path: segment.path().to_owned(),
            reason: error.to_string(),
        })?;
        if self.log.options().cold_cache_grows && !self.cold.borrow().contains(start.get()) {
            self.rereads.note(start.get(), bytes.len(), Instant::now());
        }
        let block = Block::new(start, bytes);
        self.cold.borrow_mut().insert(start.get(), block.clone());
        self.log.note_cached();
        Ok(Some(block))
    }

    fn check_damage(&self, position: Position) -> Result<(), ReadError> {
        let damage = self.log.damage();
        let found = damage
            .iter()
            .find(|range| (range.from..range.to).contains(&position) && !range.is_unproven());
        found.map_or(Ok(()), |range| {
            Err(ReadError::Damaged {
                physical_offset: self.log.physical(position),
                reason: range.reason.clone(),
                next: None,
            })
        })
    }
}

/// The total size of the leading records in `bytes`. Stops at the first seal, or at an invalid or incomplete header.
fn size_of_records(bytes: &[u8]) -> u64 {
    let mut at = 0;
    while let Some((RecordKind::Message | RecordKind::Metadata, size)) = bytes.get(at..).and_then(kind_and_size) {
        at += size;
    }
    at as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(position: u64) -> Position {
        Position::new(position)
    }

    #[test]
    fn only_verified_ranges_are_reported_as_verified() {
        let block = Block::new(at(1_000), Bytes::from((0..100).collect::<Vec<u8>>()));
        assert!(!block.is_checked(at(1_000), at(1_001)));
        block.note_checked(at(900), at(1_010));
        block.note_checked(at(1_010), at(1_010));
        assert!(block.is_checked(at(1_005), at(1_010)) && !block.is_checked(at(1_005), at(1_011)));
        block.note_checked(at(1_010), at(1_050));
        assert!(block.is_checked(at(0), at(1_050)) && !block.is_checked(at(0), at(1_051)));
        block.note_checked(at(1_060), at(5_000));
        assert!(!block.is_checked(at(1_000), at(1_001)));
        assert!(
            block.is_checked(at(1_060), at(9_000)),
            "only the part within this block counts"
        );
    }

    #[test]
    fn a_log_range_is_assembled_from_its_blocks() {
        let blocks = [
            Block::new(at(10), vec![1; 10].into()),
            Block::new(at(20), vec![2; 10].into()),
            // The last block was read again after the log had grown.
            Block::new(at(20), vec![2; 20].into()),
        ];
        assert_eq!(joined(&blocks, at(12), at(15)), vec![1; 3]);
        assert_eq!(joined(&blocks, at(18), at(33)), [&[1; 2][..], &[2; 13]].concat());
        assert_eq!(joined(&blocks, at(20), at(25)), vec![2; 5]);
    }
}
