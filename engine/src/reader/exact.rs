//! Reads exactly the records that a reader needs, and verifies each against the checksum in its consume queue entry.
//!
//! This path only ever returns verified records. If an entry has no checksum, or a read or a check fails, the caller
//! reads the record's batch instead ([`crate::reader::cold`]), which finds out what is wrong and reports it. Intact
//! records of a corrupt batch are still served.

use super::ranges::Route;
use crate::admission::reads::REQUEST_COST;
use crate::consume_queue::StoredEntry;
use crate::log::control_record::SEAL_SIZE;
use crate::reader::Reader;
use bytes::Bytes;
use protocol::message::record::{PHYSICAL_OFFSET_AT, RecordView};
use std::ops::Range;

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
    #[inline(always)]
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
        let record = self.unverified_record_at(position, route).await?;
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

    /// Reads the message at `position`, with one request unless it is larger than recent ones.
    async fn unverified_record_at(&self, position: u64, route: Route) -> Option<Bytes> {
        let readable = self
            .log
            .confirmed()
            .min(self.log.end_of(position))
            .checked_sub(position)?;
        let guess = self
            .lookup_size
            .get()
            .min(usize::try_from(readable.min(REQUEST_COST)).ok()?);
        let first = self
            .read_ranges(&[(position, guess.max(PHYSICAL_OFFSET_AT + 8))], route)
            .await?;
        let size = self.message_size(position, &first)?;
        if size > crate::inspect::RECORD_SIZE_MAX {
            return None;
        }
        self.lookup_size.set((size + size / 16).max(guess - guess / 16));
        match first.get(..size) {
            // The caller may keep the record, which must not hold a much larger buffer.
            Some(record) if first.len() > 2 * size => Some(Bytes::copy_from_slice(record)),
            Some(record) => Some(first.slice_ref(record)),
            None => self.read_ranges(&[(position, size)], route).await,
        }
    }
}
