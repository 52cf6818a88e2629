//! Fetches ranges of the log in the way that takes the disk the least time.
//!
//! Data in the page cache and sparse data on the disk are read exactly. Dense data is read ahead, gaps included. If a
//! block is evicted before a reader reaches it, that reader is too far from the others to share their reads. The
//! density is then measured again without them, so that each queue does not read the whole log by itself.

use super::coverage::REGION_SIZE;
use crate::admission::reads::noting_wait;
use crate::log::health::Activity;
use crate::log::segmented_log::Segment;
use crate::position::Position;
use crate::reader::Reader;
use bytes::{Bytes, BytesMut};
use runtime::Instant;
use std::io;

/// Whether a read may share the blocks of other reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Read whole blocks if that is cheaper.
    Cheapest,
    /// One of many reads in no order. Only the page cache keeps blocks for long enough to serve those.
    Scattered,
    /// Never use blocks, because the batch is corrupt.
    Exact,
}

impl Reader {
    /// Reads ascending (position, size) ranges of one segment into one buffer. Returns `None` if that fails.
    pub(super) async fn read_ranges(&self, ranges: &[(Position, usize)], route: Route) -> Option<Bytes> {
        let (&(start, _), &(last, last_size)) = (ranges.first()?, ranges.last()?);
        let end = last + last_size as u64;
        self.budget.spend(ranges).await;
        let segment = self.log.segments().get(start)?;
        let is_readable = start >= self.log.min() && end <= self.log.confirmed().min(self.log.end_of(start));
        if !is_readable {
            return None;
        }
        let (is_direct, now) = (self.log.segments().is_direct(), Instant::now());
        let read = if route == Route::Exact {
            self.read_segment(&segment, ranges).await
        } else if !is_direct && !self.coverage.borrow().has_missed(start, now) {
            self.read_buffered(&segment, ranges, || ()).await
        } else if is_direct && route == Route::Scattered {
            Box::pin(self.admit(ranges, self.read_segment(&segment, ranges))).await
        } else {
            self.coverage.borrow_mut().note(ranges, now);
            let request_cost = self.log.layout().read_admission().request_cost();
            if route == Route::Scattered {
                self.read_region_if_dense(start, request_cost, now);
            } else if self.coverage.borrow().is_dense(start, request_cost, now) {
                self.read_ahead(start..end, now);
            }
            Box::pin(self.read_backlog(&segment, ranges)).await
        };
        read.ok()
    }

    /// Reads ranges that are on the disk unless they were read ahead.
    async fn read_backlog(&self, segment: &Segment, ranges: &[(Position, usize)]) -> io::Result<Bytes> {
        let mut has_waited = false;
        noting_wait(self.await_read_ahead(ranges), || has_waited = true).await;
        // All readers of a block resume in the same iteration.
        if has_waited {
            self.budget.spend(ranges).await;
        }
        if self.log.segments().is_direct() {
            return self.read_direct(segment, ranges).await;
        }
        let now = Instant::now();
        if ranges.iter().all(|range| self.is_read_ahead(range.0, now)) {
            return self.read_buffered(segment, ranges, || self.note_evicted(ranges)).await;
        }
        self.admit(ranges, self.read_buffered(segment, ranges, || ())).await
    }

    /// Copies from a mapping or reads through the page cache, and records a miss.
    async fn read_buffered(
        &self,
        segment: &Segment,
        ranges: &[(Position, usize)],
        on_miss: impl FnOnce(),
    ) -> io::Result<Bytes> {
        // Waiting for a descriptor is not a miss.
        let file = segment.file().await?;
        // A segment that has expired in the meantime must not be mapped again. For one range, a copy saves no request.
        if ranges.len() > 1 && segment.base >= self.log.min() {
            let end = self.log.confirmed().min(self.log.end_of(segment.base));
            if let Some(copied) = segment.copy_ranges(&file, ranges, end) {
                return Ok(copied);
            }
        }
        let missed = || {
            #[cfg(test)]
            crate::log::segmented_log::faults::MISSES.with(|misses| misses.update(|count| count + ranges.len()));
            on_miss();
            let (mut coverage, now) = (self.coverage.borrow_mut(), Instant::now());
            coverage.note(ranges, now);
            for &(position, _size) in ranges {
                coverage.note_miss(position, now);
            }
        };
        noting_wait(self.read_segment(segment, ranges), missed).await
    }

    /// Copies ranges from the block cache, and reads the others from the disk.
    async fn read_direct(&self, segment: &Segment, ranges: &[(Position, usize)]) -> io::Result<Bytes> {
        let cached: Vec<Option<Bytes>> = ranges
            .iter()
            .map(|&(position, size)| self.cached(position, size))
            .collect();
        let missing = ranges.iter().zip(&cached).filter(|(_range, cached)| cached.is_none());
        let missing: Vec<(Position, usize)> = missing.map(|(range, _cached)| *range).collect();
        let mut read = Bytes::new();
        if !missing.is_empty() {
            self.note_evicted(&missing);
            read = self.admit(&missing, self.read_segment(segment, &missing)).await?;
        }
        if missing.len() == ranges.len() {
            return Ok(read);
        }
        // A response that referred to the blocks would keep them in memory after their eviction.
        let mut all = BytesMut::with_capacity(ranges.iter().map(|(_position, size)| size).sum());
        for (&(_position, size), cached) in ranges.iter().zip(cached) {
            all.extend_from_slice(&cached.unwrap_or_else(|| read.split_to(size)));
        }
        Ok(all.freeze())
    }

    async fn read_segment(&self, segment: &Segment, ranges: &[(Position, usize)]) -> io::Result<Bytes> {
        let read = segment.read_ranges(ranges).await;
        read.inspect(|_bytes| self.log.note_success(Activity::Read))
    }

    async fn admit<T>(&self, ranges: &[(Position, usize)], read: impl Future<Output = T>) -> T {
        let sizes = ranges.iter().map(|&(_position, size)| size);
        self.log.layout().read_admission().run(sizes, read).await
    }

    fn is_read_ahead(&self, position: Position, now: Instant) -> bool {
        self.coverage.borrow().is_read_ahead(self.block_start(position), now)
    }

    /// Handles those of the missing ranges that had been read ahead.
    fn note_evicted(&self, missing: &[(Position, usize)]) {
        let now = Instant::now();
        for &(position, size) in missing {
            if self.is_read_ahead(position, now) && self.is_read_ahead(position + size as u64 - 1, now) {
                self.coverage.borrow_mut().forget(position, now);
                if self.log.segments().is_direct() {
                    self.rereads.want(REGION_SIZE);
                }
            }
        }
    }
}
