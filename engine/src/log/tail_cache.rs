//! Caches the newest batches of a log for readers. It shares the buffers that were written, without copying.

use crate::position::Position;
use bytes::{Bytes, BytesMut};
use std::cell::Cell;
use std::collections::VecDeque;

/// Batches by position, oldest first. There may be a gap between two batches at the end of a segment.
#[derive(Debug)]
pub(crate) struct TailCache {
    batches: VecDeque<(Position, Bytes)>,
    /// The index of the batch that the last search found.
    found: Cell<usize>,
    bytes: usize,
    bytes_max: usize,
    block_size: usize,
    /// Blocks whose batches have all been evicted. They are reused, because a fresh block costs one page fault per 4
    /// KiB.
    free: Vec<BytesMut>,
    /// The evicted bytes of the oldest block, which its remaining batches keep in memory.
    evicted: usize,
    /// The rest of the newest block, if that is a reused one. A fresh one has no pages there yet.
    unfilled: usize,
}

/// The maximum number of blocks kept for reuse. Batches are evicted in order, so more blocks than this become free only
/// after an idle period.
const FREE_BLOCKS_MAX: usize = 2;

impl TailCache {
    /// Creates a cache of at most `bytes_max` bytes. The newest batch is always kept, regardless of its size.
    pub(crate) fn new(bytes_max: usize, block_size: usize) -> TailCache {
        TailCache {
            batches: VecDeque::new(),
            found: Cell::new(0),
            bytes: 0,
            bytes_max,
            block_size,
            free: Vec::new(),
            evicted: 0,
            unfilled: 0,
        }
    }

    /// Appends the batch that starts at `start`. Returns whether the cache is nearly full.
    pub(crate) fn push(&mut self, start: Position, batch: Bytes) -> bool {
        let last_end = self
            .batches
            .back()
            .map_or(Position::ZERO, |(start, bytes)| *start + bytes.len() as u64);
        assert!(
            start >= last_end,
            "a batch at {start} was added after one that ends at {last_end}"
        );
        self.bytes += batch.len();
        self.unfilled = self.unfilled.saturating_sub(batch.len());
        self.batches.push_back((start, batch));
        self.evict_to(self.bytes_max);
        self.is_full()
    }

    /// Whether the cache is nearly full.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max / 4 * 3
    }

    /// Evicts the oldest batches until at most `bytes` remain, or only the newest.
    pub(crate) fn evict_to(&mut self, bytes: usize) {
        while self.bytes > bytes && self.batches.len() > 1 {
            if let Some((_, oldest)) = self.batches.pop_front() {
                self.bytes -= oldest.len();
                let shares_block = self.batches[0].1.as_ptr() == oldest.as_ptr_range().end;
                self.evicted = if shares_block { self.evicted + oldest.len() } else { 0 };
                self.reclaim(oldest);
            }
        }
    }

    /// Like [`TailCache::evict_to`], but also frees the blocks that are kept for reuse. After large messages, they can
    /// exceed the cached batches.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.evict_to(bytes);
        self.free.clear();
    }

    /// Sets the size limit to `bytes_max` bytes.
    pub(crate) fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict_to(bytes_max);
        if self.batches.capacity() > 8 * self.batches.len() {
            self.batches.shrink_to_fit();
        }
    }

    /// Frees all but the newest batch.
    pub(crate) fn keep_newest(&mut self) {
        self.bytes -= self.older_bytes();
        self.batches = self.batches.pop_back().into_iter().collect();
        self.evicted = 0;
        self.free.clear();
    }

    /// Bytes of all but the newest batch.
    pub(crate) fn older_bytes(&self) -> usize {
        self.bytes - self.batches.back().map_or(0, |(_start, batch)| batch.len())
    }

    /// Reclaims a block when its last batch is evicted, unless a reader still holds part of it.
    fn reclaim(&mut self, batch: Bytes) {
        if self.free.len() >= FREE_BLOCKS_MAX {
            return;
        }
        if let Ok(mut block) = batch.try_into_mut() {
            block.clear();
            if block.try_reclaim(self.block_size) {
                self.free.push(block);
            }
        }
    }

    /// An empty block for at least `size` bytes.
    pub(crate) fn block(&mut self, size: usize) -> BytesMut {
        let reused = self.free.pop().filter(|block| block.capacity() >= size);
        self.unfilled = reused.as_ref().map_or(0, BytesMut::capacity);
        reused.unwrap_or_else(|| BytesMut::with_capacity(size.max(self.block_size)))
    }

    /// Returns `size` bytes at `position`, if one cached batch contains them.
    pub(crate) fn get(&self, position: Position, size: usize) -> Option<Bytes> {
        self.find(position, size).map(|(batch, within)| batch.slice(within))
    }

    /// The position of the oldest batch.
    pub(crate) fn start(&self) -> Option<Position> {
        self.batches.front().map(|(start, _batch)| *start)
    }

    /// Like [`TailCache::get`], but returns the batch and the range within it.
    pub(crate) fn find(&self, position: Position, size: usize) -> Option<(&Bytes, std::ops::Range<usize>)> {
        let (batch, from) = self.locate(position)?;
        let to = from.checked_add(size)?;
        (to <= batch.len()).then_some((batch, from..to))
    }

    /// The batch that begins at `start`.
    pub(crate) fn batch(&self, start: Position) -> Option<Bytes> {
        let found = self.batches.binary_search_by_key(&start, |(start, _)| *start).ok()?;
        self.batches.get(found).map(|(_, batch)| batch.clone())
    }

    /// Everything from `position` to the end of its batch.
    pub(crate) fn rest_of_batch(&self, position: Position) -> Option<Bytes> {
        self.locate(position).map(|(batch, from)| batch.slice(from..))
    }

    /// The batch that contains `position`, and the offset in it.
    #[inline]
    fn locate(&self, position: Position) -> Option<(&Bytes, usize)> {
        let in_batch = |index: usize| {
            let (start, batch) = self.batches.get(index)?;
            let from = usize::try_from(position.checked_bytes_after(*start)?).ok();
            let from = from.filter(|from| *from < batch.len())?;
            self.found.set(index);
            Some((batch, from))
        };
        // A read moves forward, and a search of a large cache misses the CPU's caches at most of its steps.
        let last = self.found.get();
        in_batch(last).or_else(|| in_batch(last + 1)).or_else(|| {
            self.start().filter(|start| *start <= position)?;
            in_batch(self.batches.partition_point(|(start, _)| *start <= position) - 1)
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of the blocks that holds no cached batch.
    pub(crate) fn spare_bytes(&self) -> usize {
        self.evicted + self.unfilled + self.free.iter().map(BytesMut::capacity).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(byte: u8, size: usize) -> Bytes {
        Bytes::from(vec![byte; size])
    }

    #[test]
    fn bytes_are_found_by_position_and_only_inside_one_batch() {
        let mut cache = TailCache::new(1_000, 64);
        cache.push(Position::new(100), batch(1, 50));
        cache.push(Position::new(150), batch(2, 50));
        cache.push(Position::new(300), batch(3, 50));
        assert_eq!(cache.get(Position::new(100), 50).unwrap(), batch(1, 50));
        assert_eq!(cache.get(Position::new(149), 1).unwrap(), batch(1, 1));
        assert_eq!(cache.get(Position::new(160), 40).unwrap(), batch(2, 40));
        assert_eq!(cache.get(Position::new(99), 1), None);
        assert_eq!(cache.get(Position::new(149), 2), None, "it crosses into the next batch");
        assert_eq!(cache.get(Position::new(200), 1), None, "a segment ended there");
        assert_eq!(cache.get(Position::new(350), 1), None);
        assert_eq!(cache.rest_of_batch(Position::new(340)).unwrap(), batch(3, 10));
    }

    #[test]
    fn the_oldest_batches_are_evicted_above_the_limit_and_the_newest_stays() {
        let mut cache = TailCache::new(100, 64);
        cache.push(Position::new(0), batch(1, 60));
        cache.push(Position::new(60), batch(2, 60));
        assert_eq!((cache.get(Position::new(0), 1), cache.bytes()), (None, 60));
        cache.push(Position::new(120), batch(3, 500));
        assert_eq!((cache.get(Position::new(60), 1), cache.bytes()), (None, 500));
        assert!(cache.get(Position::new(120), 500).is_some());
    }

    #[test]
    fn every_touched_byte_of_the_blocks_is_cached_or_spare() {
        let (mut cache, mut touched, mut block) = (TailCache::new(160, 64), 0, BytesMut::new());
        let mut fresh_blocks = 0;
        for number in 0..40 {
            if block.capacity() == 0 {
                fresh_blocks += usize::from(cache.free.is_empty());
                block = cache.block(64);
            }
            block.extend_from_slice(&[7; 16]);
            touched = (touched + 16).min(64 * fresh_blocks);
            cache.push(Position::new(16 * number), block.split().freeze());
            assert_eq!(cache.bytes() + cache.spare_bytes(), touched, "batch {number}");
        }
    }

    #[test]
    fn a_block_is_reclaimed_with_its_last_batch_unless_a_reader_holds_one() {
        let mut cache = TailCache::new(100, 64);
        let mut block = BytesMut::with_capacity(64);
        for position in [0, 20].map(Position::new) {
            block.extend_from_slice(&[7; 20]);
            cache.push(position, block.split().freeze());
        }
        drop(block);
        let held = cache.get(Position::new(20), 5);
        cache.push(Position::new(40), batch(8, 100));
        assert!(cache.free.is_empty(), "a reader holds a part of the block");
        drop(held);
        let mut block = BytesMut::with_capacity(64);
        let memory = block.as_ptr();
        block.extend_from_slice(&[7; 64]);
        cache.push(Position::new(140), block.freeze());
        cache.push(Position::new(204), batch(9, 100));
        assert!(cache.free.iter().any(|free| free.as_ptr() == memory && free.is_empty()));
    }
}
