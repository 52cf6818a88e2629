//! Reads exactly the records that a reader needs, and verifies each against the checksum in its consume queue entry.
//!
//! This path only ever returns verified records. If an entry has no checksum, or a read or a check fails, the caller
//! reads the record's batch instead ([`crate::reader::cold`]), which finds out what is wrong and reports it. Intact
//! records of a corrupt batch are still served.

use super::coverage::REGION_SIZE;
use crate::consume_queue::StoredEntry;
use crate::log::control_record::{RecordKind, SEAL_SIZE, kind_and_size};
use crate::log::health::Activity;
use crate::reader::Reader;
use bytes::Bytes;
use protocol::message::record::RecordView;
use std::ops::Range;
use std::pin::pin;
use std::task::Poll;

/// The number of regions to read ahead when a dense scan waits for the disk.
const REGIONS_AHEAD: u64 = 8;

/// Whether an exact (per-record) read may fall back to reading whole blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Read whole blocks if that is cheaper.
    Cheapest,
    /// Never read whole blocks: the neighbouring records are not wanted, or the batch is corrupt.
    Exact,
}

/// Records that were read together, in one buffer.
#[derive(Debug, Default)]
pub(super) struct Exact {
    bytes: Bytes,
    /// The log ranges in the buffer, in order, as (position, size) pairs.
    ranges: Vec<(u64, usize)>,
    /// The index of the range that contains the last returned record, and that range's offset in the buffer.
    cursor: (usize, usize),
}

impl Exact {
    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The record's range in the buffer, if it was read and is intact. Records must be requested in log order.
    pub(super) fn verified(&mut self, entry: &StoredEntry) -> Option<Range<usize>> {
        let (index, offset) = &mut self.cursor;
        let &(position, _size) = loop {
            let range @ &(position, size) = self.ranges.get(*index)?;
            if entry.end() <= position + size as u64 {
                break range;
            }
            (*index, *offset) = (*index + 1, *offset + size);
        };
        let start = *offset + usize::try_from(entry.position.checked_sub(position)?).ok()?;
        let within = start..start + entry.record_size as usize;
        is_intact(entry, self.bytes.get(within.clone())?).then_some(within)
    }
}

fn is_intact(entry: &StoredEntry, record: &[u8]) -> bool {
    entry.verifies(record)
}

impl Reader {
    /// Reads the records of these entries, which lie in one segment, in order.
    pub(super) async fn read_exactly(&self, entries: &[StoredEntry], route: Route) -> Exact {
        // A direct read fetches whole blocks anyway. Otherwise only the seal between two batches is worth reading
        // along.
        let gap_max = if self.log.segments().is_direct() {
            runtime::BLOCK_SIZE
        } else {
            SEAL_SIZE
        } as u64;
        let mut ranges: Vec<(u64, usize)> = Vec::with_capacity(entries.len());
        let mut end = 0;
        for entry in entries.iter().filter(|entry| entry.has_checksum()) {
            match (ranges.last_mut(), entry.position.checked_sub(end)) {
                (Some((_position, size)), Some(gap)) if gap <= gap_max => {
                    *size += usize::try_from(entry.end() - end).expect("a gap and a record fit into memory");
                }
                _ => ranges.push((entry.position, entry.record_size as usize)),
            }
            end = entry.end();
        }
        let bytes = self.read_ranges(&ranges, route).await;
        bytes.map_or_else(Exact::default, |bytes| Exact {
            bytes,
            ranges,
            cursor: (0, 0),
        })
    }

    /// Reads the message at a position supplied by a client or the key index. The record is verified against its
    /// consume queue entry, which is looked up by the queue and offset stored in the record.
    pub(super) async fn exact_record_at(&self, position: u64, route: Route) -> Option<Bytes> {
        let header = self
            .read_ranges(&[(position, protocol::message::record::PHYSICAL_OFFSET_AT + 8)], route)
            .await?;
        let (kind, size) = kind_and_size(&header)?;
        let own_offset = crate::log::control_record::own_offset(kind, &header);
        if kind != RecordKind::Message
            || own_offset != Some(self.log.physical(position))
            || size > crate::inspect::RECORD_SIZE_MAX
        {
            return None;
        }
        let record = self.read_ranges(&[(position, size)], route).await?;
        let view = RecordView::decode(&record).ok()?;
        let queue = self.indexes.queues().find(view.topic, view.queue_id.get())?;
        let mut entries = Vec::with_capacity(1);
        self.indexes
            .queues()
            .entries_stored(queue, view.queue_offset.0, 1, &mut entries)
            .await
            .ok()?;
        let entry = entries.first().filter(|entry| entry.position == position)?;
        is_intact(entry, &record).then_some(record)
    }

    /// Reads the ranges. Returns `None` if reading whole blocks is cheaper, or if the read fails.
    async fn read_ranges(&self, ranges: &[(u64, usize)], route: Route) -> Option<Bytes> {
        let (&(start, _), &(last, last_size)) = (ranges.first()?, ranges.last()?);
        let end = last + last_size as u64;
        let segment = self.log.segments().get(start)?;
        let is_readable = start >= self.log.min() && end <= self.log.confirmed().min(self.log.end_of(start));
        if !is_readable {
            return None;
        }
        if route == Route::Cheapest {
            for &(position, size) in ranges {
                self.coverage.borrow_mut().note(position..position + size as u64);
            }
            if self.log.segments().is_direct() && self.coverage.borrow().is_dense(start) {
                return None;
            }
        }
        let mut read = pin!(segment.read_ranges(ranges));
        let read = match std::future::poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await {
            Poll::Ready(cached) => cached,
            Poll::Pending => {
                if route == Route::Cheapest {
                    self.read_ahead_of_dense_scan(start);
                }
                read.await
            }
        };
        read.ok().inspect(|_bytes| self.log.note_success(Activity::Read))
    }

    fn read_ahead_of_dense_scan(&self, position: u64) {
        let mut coverage = self.coverage.borrow_mut();
        if self.log.segments().is_direct() || !coverage.is_dense(position) {
            return;
        }
        let first = position - position % REGION_SIZE;
        let mut regions = (0..REGIONS_AHEAD).map(|number| first + number * REGION_SIZE);
        if let Some(start) = regions.find(|start| coverage.claim_read_ahead(*start)) {
            let claimed = regions.take_while(|start| coverage.claim_read_ahead(*start)).count() as u64;
            self.read_ahead(start..start + (1 + claimed) * REGION_SIZE);
        }
    }
}
