//! Reading: messages of a queue, records by position, by time and by key.
//!
//! Newest records come from the tail cache, as slices of the bytes that were written. Older ones are read from the disk in
//! blocks that are kept within a bound; the block of a record usually holds its neighbours too. What comes from the disk is
//! checked before it is given away: its batch must match its seal, which covers every byte, and it must be a whole record, lie where it
//! says and belong to the queue it was asked from.

use crate::cold::Block;
use crate::error::ReadError;
use crate::health::Activity;
use crate::indexed::{MessageAdds, index_keys};
use crate::inner::{Inner, add};
use crate::key_index::KeyQuery;
use crate::log::log_walk::{LogWalk, Unsound};
use crate::message::Arrival;
use crate::read::{Boundary, KeyRequest, KeyResult, ReadRequest, ReadResult, ReadStatus};
use crate::read_failure::ReadFailure;
use crate::{Entry, IndexError, QueueSlot};
use bytes::Bytes;
use protocol::message::record::{self, RecordView};
use protocol::model::QueueOffset;
use std::sync::Arc;

/// Most consume queue entries that one read looks at, whatever the filter leaves of them (RocketMQ's 16,000 bytes of entries).
const ENTRIES_MAX: usize = 800;
/// Positions that one look into the key index gives.
const CANDIDATES_MAX: usize = 256;
/// Bytes read at once in search of the first seal of a segment.
const SEAL_SEARCH_SIZE: usize = 64 << 10;

/// A read under way: what it has found and may still take.
struct Gathering {
    result: ReadResult,
    bytes_max: usize,
    messages_max: usize,
    /// Where the last part begins and ends in the log.
    last: Option<(u64, u64)>,
    /// Where the last record lies that came from the disk, and its neighbours.
    block: Option<Block>,
}

/// Whether a read takes more.
#[derive(PartialEq, Eq)]
enum Step {
    More,
    Full,
    /// The message's segment was deleted after the queue was asked.
    Removed,
}

impl Inner {
    /// All from memory, or `None`.
    pub(crate) fn read_hot(&self, request: &ReadRequest) -> Option<ReadResult> {
        let mut gathering = match self.begin_read(request) {
            Ok(gathering) => gathering,
            Err(ended) => return Some(ended),
        };
        let mut entries = Vec::with_capacity(request.max_messages.min(ENTRIES_MAX));
        let mut looked_at = 0;
        while looked_at < ENTRIES_MAX {
            entries.clear();
            let from = gathering.result.next.0;
            if from >= gathering.result.max.0 {
                break;
            }
            let wanted = gathering.entries_wanted();
            let count = self.queues.entries_hot(request.queue, from, wanted, &mut entries);
            if count == 0 {
                // The rest is for a read that may wait; what is there is given at once.
                runtime::mark!("read that waits for the disk");
                return (gathering.result.count > 0).then(|| gathering.finish(self));
            }
            looked_at += count;
            for entry in &entries {
                if !request.wants(entry.tag_hash) {
                    gathering.skip();
                    continue;
                }
                if gathering.is_full(self, entry) {
                    return Some(gathering.finish(self));
                }
                let Some(record) = self.tail.borrow().get(entry.position, entry.record_size as usize) else {
                    return (gathering.result.count > 0).then(|| gathering.finish(self));
                };
                if request.wants_record(&record) {
                    gathering.take_hot(self, entry, record);
                } else {
                    gathering.skip();
                }
            }
        }
        Some(gathering.finish(self))
    }

    pub(crate) async fn read(&self, request: &ReadRequest) -> Result<ReadResult, ReadError> {
        let mut gathering = match self.begin_read(request) {
            Ok(gathering) => gathering,
            Err(ended) => return Ok(ended),
        };
        let (topic, queue_id) = self.queues.name(request.queue);
        let mut looked_at = 0;
        while looked_at < ENTRIES_MAX && gathering.result.next < gathering.result.max {
            let wanted = gathering.entries_wanted();
            let entries = match self.entries(request.queue, gathering.result.next.0, wanted).await {
                Ok(entries) => entries,
                // What was found before the damage is given; the next read meets it first.
                Err(_) if gathering.result.count > 0 => break,
                Err(error) => return Err(error),
            };
            if entries.is_empty() {
                return Ok(self.vanished(request, gathering));
            }
            looked_at += entries.len();
            for entry in &entries {
                let at = gathering.result.next;
                match self.step(request, &mut gathering, entry, (&topic, queue_id, at)).await {
                    Ok(Step::More) => {}
                    Ok(Step::Full) => return Ok(gathering.finish(self)),
                    Ok(Step::Removed) | Err(_) if gathering.result.count > 0 => return Ok(gathering.finish(self)),
                    Ok(Step::Removed) => return Ok(self.behind_removed(request.queue, at).await),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(gathering.finish(self))
    }

    async fn step(
        &self,
        request: &ReadRequest,
        gathering: &mut Gathering,
        entry: &Entry,
        (topic, queue_id, queue_offset): (&Arc<str>, u32, QueueOffset),
    ) -> Result<Step, ReadError> {
        if !request.wants(entry.tag_hash) {
            gathering.skip();
            return Ok(Step::More);
        }
        if gathering.is_full(self, entry) {
            return Ok(Step::Full);
        }
        let size = entry.record_size as usize;
        let hot = self.tail.borrow().get(entry.position, size);
        if let Some(record) = hot {
            if request.wants_record(&record) {
                gathering.take_hot(self, entry, record);
            } else {
                gathering.skip();
            }
            return Ok(Step::More);
        }
        let neighbour = gathering
            .block
            .as_ref()
            .and_then(|block| block.checked(entry.position, size));
        let record = match neighbour {
            Some(record) => record,
            None => {
                let read = self.checked_on_disk(entry.position, size).await;
                let Some((record, block)) = read.map_err(|error| with_next(error, queue_offset))? else {
                    return Ok(Step::Removed);
                };
                gathering.block = Some(block);
                record
            }
        };
        let is_it = |view: &RecordView<'_>| {
            view.topic == &**topic && view.queue_id.get() == queue_id && view.queue_offset == queue_offset
        };
        self.check(entry.position, &record, is_it)
            .map_err(|error| with_next(error, queue_offset))?;
        add(&self.counters.read_cold, 1);
        if request.wants_record(&record) {
            gathering.take_cold(entry, record);
        } else {
            gathering.skip();
        }
        Ok(Step::More)
    }

    /// Status of what cannot be read at all, or a read that can begin.
    fn begin_read(&self, request: &ReadRequest) -> Result<Gathering, ReadResult> {
        let bounds = self.readable_bounds(request.queue);
        let (min, max, from) = (bounds.start, bounds.end, request.from.0);
        let none = |status, next| Err(ReadResult::none(status, next, min, max));
        if from > max && from <= self.queues.bounds(request.queue).end {
            // A group was told of these before the start that hides them. It waits, and is not sent back.
            return none(ReadStatus::OffsetOverflowOne, from);
        }
        if max == 0 {
            return none(ReadStatus::NoMessageInQueue, 0);
        }
        if from < min {
            return none(ReadStatus::OffsetTooSmall, min);
        }
        if from == max {
            return none(ReadStatus::OffsetOverflowOne, from);
        }
        if from > max {
            return none(ReadStatus::OffsetOverflowBadly, max);
        }
        Ok(Gathering {
            result: ReadResult::none(ReadStatus::NoMatchedMessage, from, min, max),
            bytes_max: request.max_bytes.unwrap_or(usize::MAX),
            messages_max: request.max_messages.max(1),
            last: None,
            block: None,
        })
    }

    /// Leads a reader on when the deletion is over. Until then the queue's bounds say that the message is there, and of a compacted topic the reader
    /// would be led past its copy as well.
    async fn behind_removed(&self, queue: QueueSlot, removed: QueueOffset) -> ReadResult {
        drop(self.wakes.checkpoint_turn.acquire().await);
        let bounds = self.readable_bounds(queue);
        let next = bounds.start.max(removed.0 + 1);
        ReadResult::none(ReadStatus::MessageWasRemoving, next, bounds.start, bounds.end)
    }

    /// The queue said that it has this message, and then had no entry for it.
    fn vanished(&self, request: &ReadRequest, gathering: Gathering) -> ReadResult {
        if gathering.result.count > 0 {
            return gathering.finish(self);
        }
        let bounds = self.queues.bounds(request.queue);
        let (status, next) = if request.from.0 < bounds.start {
            (ReadStatus::OffsetTooSmall, bounds.start)
        } else {
            (ReadStatus::OffsetFoundNull, request.from.0)
        };
        ReadResult::none(status, next, bounds.start, bounds.end)
    }

    /// Entries of a queue; where they are damaged they are made again from the log.
    pub(crate) async fn entries(&self, queue: QueueSlot, from: i64, count: usize) -> Result<Vec<Entry>, ReadError> {
        let mut entries = Vec::with_capacity(count.min(ENTRIES_MAX));
        match self.queues.entries(queue, from, count, &mut entries).await {
            Ok(_) => return Ok(entries),
            Err(IndexError::Hole(hole)) => self.fill(&hole).await?,
            Err(error) => {
                self.note_failure(Activity::Read, &error);
                return Err(error.into());
            }
        }
        entries.clear();
        match self.queues.entries(queue, from, count, &mut entries).await {
            Ok(_) => Ok(entries),
            Err(IndexError::Hole(hole)) => Err(ReadError::Lost {
                topic: hole.topic,
                queue_id: hole.queue_id,
                queue_offsets: hole.queue_offsets,
                reason: hole.reason,
            }),
            Err(error) => Err(error.into()),
        }
    }

    /// Puts the entries of a hole in place, from the records of the log.
    async fn fill(&self, hole: &crate::consume_queue::Hole) -> Result<(), ReadError> {
        tracing::warn!(shard = self.id.get(), %hole, "consume queue entries are made again from the log");
        let from = hole.positions.start.max(self.positions.min.get());
        let to = hole.positions.end.min(self.positions.confirmed.get());
        let mut entries: Vec<(i64, Entry)> = Vec::new();
        self.each_record(from, to, |position, view| {
            let is_it = view.topic == hole.topic && view.queue_id.get() == hole.queue_id;
            if is_it && let Some(entry) = MessageAdds::of_record(view, &self.hooks).entry(position, view.size()) {
                entries.push((view.queue_offset.0, entry));
            }
        })
        .await?;
        self.queues.fill(hole, &entries).await.map_err(ReadError::from)
    }

    /// Visits the records between two positions, except those in corrupt batches. Returns whether there were none of those.
    pub(crate) async fn each_record(
        &self,
        from: u64,
        to: u64,
        mut visit: impl FnMut(u64, &RecordView<'_>),
    ) -> Result<bool, ReadError> {
        let mut whole = true;
        let mut walk = LogWalk::new(&self.log, self.layout.log_identity(self.id));
        let boundary = self.boundary_below(from).map(|(start, _)| start);
        let mut position = boundary.unwrap_or(self.log.base_of(from)).max(self.positions.min.get());
        while position < to {
            let batch = match walk.batch(position, None).await {
                Ok(batch) => batch,
                Err(Unsound::Unreadable(error)) => return Err(error),
                Err(Unsound::Corrupt(_)) => {
                    position = walk.behind_damage(position).await?.map_or(to, |gap| gap.to);
                    whole &= position <= from;
                    continue;
                }
            };
            for (kind, at, bytes) in crate::log::log_walk::records(&batch) {
                if kind == crate::log::control_record::Kind::Message
                    && (from..to).contains(&at)
                    && let Ok(view) = RecordView::decode(&bytes)
                {
                    visit(at, &view);
                }
            }
            position = batch.next;
            // A long walk shares the core with everybody else.
            runtime::yield_now().await;
        }
        Ok(whole)
    }

    /// Checks what came from the disk, of a batch that matches its seal.
    fn check(
        &self,
        position: u64,
        bytes: &Bytes,
        is_it: impl FnOnce(&RecordView<'_>) -> bool,
    ) -> Result<(), ReadError> {
        let physical_offset = self.physical(position);
        let damaged = |reason: String| ReadError::Damaged {
            physical_offset,
            reason,
            next: None,
        };
        let view = RecordView::decode(bytes).map_err(|error| damaged(error.to_string()))?;
        if view.size() != bytes.len() || view.physical_offset != physical_offset {
            return Err(damaged("another record lies there".to_owned()));
        }
        if is_it(&view) {
            Ok(())
        } else {
            Err(damaged(format!(
                "it is message {} of queue {} of topic {}",
                view.queue_offset, view.queue_id, view.topic
            )))
        }
    }

    /// The record of a message that has just arrived, if it is still in memory.
    pub(crate) fn record_of(&self, arrival: &Arrival) -> Option<Bytes> {
        let position = self.position(arrival.physical_offset);
        self.tail.borrow().get(position, usize::try_from(arrival.size).ok()?)
    }

    /// The message that begins at `position`; `None` where none does.
    pub(crate) async fn record_at(&self, position: u64) -> Result<Option<Bytes>, ReadError> {
        let positions = &self.positions;
        if position < positions.min.get() || position >= positions.confirmed.get() {
            return Ok(None);
        }
        let hot = self.tail.borrow().rest_of_batch(position);
        if let Some(rest) = hot {
            let whole = RecordView::decode(&rest)
                .ok()
                .map(|view| (view.size(), view.physical_offset));
            let is_here = whole.filter(|(_, own)| *own == self.physical(position));
            return Ok(is_here.map(|(size, _)| rest.slice(..size)));
        }
        let Some(header) = self.on_disk(position, record::PHYSICAL_OFFSET_AT + 8).await? else {
            return Ok(None);
        };
        let Some((crate::log::control_record::Kind::Message, size)) =
            crate::log::control_record::kind_and_size(&header)
        else {
            return Ok(None);
        };
        // The asker may have made the position up: what does not say that it lies here is no record.
        let own = crate::log::control_record::own_offset(crate::log::control_record::Kind::Message, &header);
        if own != Some(self.physical(position)) || size > self.staging.borrow().size_max() {
            return Ok(None);
        }
        let Some((record, _block)) = self.checked_on_disk(position, size).await? else {
            return Ok(None);
        };
        self.check(position, &record, |_| true)?;
        Ok(Some(record))
    }

    pub(crate) async fn store_time_of(&self, queue: QueueSlot, queue_offset: i64) -> Result<Option<i64>, ReadError> {
        let bounds = self.queues.bounds(queue);
        if !bounds.contains(&queue_offset) {
            return Ok(None);
        }
        let entries = self.entries(queue, queue_offset, 1).await?;
        let Some(entry) = entries.first() else { return Ok(None) };
        let Some(record) = self.record_at(entry.position).await? else {
            return Ok(None);
        };
        Ok(RecordView::decode(&record).ok().map(|view| view.store_timestamp))
    }

    /// Binary search; store times of a queue grow as long as the wall clock does.
    pub(crate) async fn offset_by_time(
        &self,
        queue: QueueSlot,
        timestamp: i64,
        boundary: Boundary,
    ) -> Result<i64, ReadError> {
        let bounds = self.readable_bounds(queue);
        let (mut low, mut high) = (bounds.start, bounds.end);
        // `low` becomes the first message that is late enough: stored at `timestamp` or later, or, for `Upper`, after it.
        while low < high {
            let middle = low + (high - low) / 2;
            let is_before = match self.store_time_of(queue, middle).await? {
                Some(time) if boundary == Boundary::Lower => time < timestamp,
                Some(time) => time <= timestamp,
                // Deleted meanwhile: older than all that is kept.
                None => true,
            };
            if is_before {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        match boundary {
            Boundary::Lower => Ok(low),
            Boundary::Upper if low == bounds.start => Ok(0),
            Boundary::Upper => Ok(low - 1),
        }
    }

    pub(crate) async fn query(&self, request: &KeyRequest<'_>) -> Result<KeyResult, ReadError> {
        let mut result = KeyResult::default();
        let Some(keys) = &self.keys else { return Ok(result) };
        if let Some((timestamp, position)) = keys.last() {
            result.index_last_timestamp = timestamp;
            result.index_last_offset = self.physical(position).to_wire();
        }
        let mut below = self.positions.confirmed.get();
        while result.records.len() < request.max {
            let query = KeyQuery {
                topic: request.topic,
                key: request.key,
                store_time_ms: request.store_time_ms,
                below,
                max: CANDIDATES_MAX,
            };
            let candidates = keys.try_query(query).await?;
            if !keys.missing().is_empty() {
                // A partial result would make an older message look like the newest of its key.
                self.wakes.upkeep.notify_one();
                self.feed_missing_keys(keys).await?;
                continue;
            }
            let Some(&last) = candidates.last() else { break };
            below = last;
            for position in candidates {
                if result.records.len() < request.max
                    && let Some(record) = self.matching(position, request).await?
                {
                    result.records.push(record);
                }
            }
        }
        Ok(result)
    }

    /// The index compares hashes; the record says whether it has the key.
    async fn matching(&self, position: u64, request: &KeyRequest<'_>) -> Result<Option<Bytes>, ReadError> {
        let record = match self.record_at(position).await.map_err(ReadError::classify) {
            Ok(record) => record,
            Err(ReadFailure::Corrupt(error)) => {
                tracing::warn!(shard = self.id.get(), %error, "skipped a corrupt message in a query by key");
                None
            }
            Err(unavailable) => return Err(unavailable.into()),
        };
        let (begin, end) = request.store_time_ms;
        Ok(record.filter(|record| {
            RecordView::decode(record).is_ok_and(|view| {
                (begin..=end).contains(&view.store_timestamp)
                    && view.topic == request.topic
                    && index_keys(&view).any(|key| key == request.key)
            })
        }))
    }

    pub(crate) async fn earliest_store_time(&self) -> Result<Option<i64>, ReadError> {
        let position = self.positions.min.get();
        match self.log.get(position) {
            Some(segment) if position < self.positions.confirmed.get() => self.first_store_time(&segment).await,
            _ => Ok(None),
        }
    }

    /// When the first record of a segment was stored; `None` while there is none, or it cannot be made out.
    pub(crate) async fn first_store_time(
        &self,
        segment: &crate::log::segmented_log::Segment,
    ) -> Result<Option<i64>, ReadError> {
        if let Some(time) = segment.first_store_time.get() {
            return Ok(Some(time));
        }
        if segment.base >= self.positions.confirmed.get() {
            return Ok(None);
        }
        let mut walk = LogWalk::with_window(&self.log, self.layout.log_identity(self.id), SEAL_SEARCH_SIZE);
        // The seal's time is that of the batch, the same to the millisecond as its records'. Behind damage any later one will do.
        let time = walk.next_seal(segment.base).await?.map(|seal| seal.wall_clock_ms);
        segment.first_store_time.set(time);
        Ok(time)
    }
}

fn with_next(error: ReadError, queue_offset: QueueOffset) -> ReadError {
    match error {
        ReadError::Damaged {
            physical_offset,
            reason,
            ..
        } => ReadError::Damaged {
            physical_offset,
            reason,
            next: Some(QueueOffset(queue_offset.0 + 1)),
        },
        other => other,
    }
}

impl Gathering {
    /// RocketMQ's rule: the first message always fits; the limits depend on whether the next one counts as in memory.
    fn is_full(&self, inner: &Inner, next: &Entry) -> bool {
        if self.result.count == 0 {
            return false;
        }
        let (in_memory, on_disk) = inner.limits.get();
        let distance = inner.positions.confirmed.get().saturating_sub(next.position);
        let limit = if distance <= inner.options().in_memory_distance {
            in_memory
        } else {
            on_disk
        };
        self.result.count >= self.messages_max.min(limit.messages)
            || self.result.size + next.record_size as usize > self.bytes_max.min(limit.bytes)
    }

    /// How many entries are looked at next: none that readers do not see yet, though the queue has it.
    fn entries_wanted(&self) -> usize {
        let shown = usize::try_from(self.result.max.0 - self.result.next.0).unwrap_or(0);
        let wanted = self.messages_max.saturating_sub(self.result.count);
        wanted.clamp(1, ENTRIES_MAX).min(shown)
    }

    fn skip(&mut self) {
        self.result.next.0 += 1;
    }

    fn take_hot(&mut self, inner: &Inner, entry: &Entry, record: Bytes) {
        add(&inner.counters.read_hot, 1);
        let joined = self
            .with_last(entry)
            .and_then(|(start, size)| inner.tail.borrow().get(start, size));
        self.take(entry, record, joined);
    }

    fn take_cold(&mut self, entry: &Entry, record: Bytes) {
        let joined = self
            .with_last(entry)
            .and_then(|(start, size)| self.block.as_ref()?.checked(start, size));
        self.take(entry, record, joined);
    }

    /// Begin and size of the last part with this record, if it follows.
    fn with_last(&self, entry: &Entry) -> Option<(u64, usize)> {
        let (start, _) = self.last.filter(|(_, end)| *end == entry.position)?;
        let end = entry.position + u64::from(entry.record_size);
        Some((start, usize::try_from(end - start).ok()?))
    }

    /// Records that follow each other in memory become one part, `joined`: fewer parts, fewer writes to the socket.
    fn take(&mut self, entry: &Entry, record: Bytes, joined: Option<Bytes>) {
        let size = record.len();
        match (joined, self.result.records.last_mut(), self.last) {
            (Some(joined), Some(part), Some((start, _))) => {
                *part = joined;
                self.count(start, entry.position, size);
            }
            _ => {
                self.result.records.push(record);
                self.count(entry.position, entry.position, size);
            }
        }
    }

    fn count(&mut self, part_start: u64, position: u64, size: usize) {
        self.skip();
        self.result.status = ReadStatus::Found;
        self.result.count += 1;
        self.result.size += size;
        self.last = Some((part_start, position + size as u64));
    }

    fn finish(mut self, inner: &Inner) -> ReadResult {
        let confirmed = inner.positions.confirmed.get();
        self.result.behind = self.last.map_or(0, |(_, end)| confirmed.saturating_sub(end));
        self.result
    }
}
