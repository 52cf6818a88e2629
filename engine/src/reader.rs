//! Reads the messages of a queue.
//!
//! The newest records come from the tail cache, as slices of the bytes that were written. Older ones are read from the page cache or
//! the disk and are verified first: by the checksum in their entry ([`exact`]), or else by the seal of their batch ([`crate::reader::cold`]).

pub(crate) mod cold;
pub(crate) mod coverage;
mod exact;
mod gathering;
mod lookup;
pub(crate) mod scrub;

use crate::consume_queue::StoredEntry;
use crate::error::ReadError;
use crate::indexed::MessageAdds;
use crate::inner::{Inner, add};
use crate::log::health::Activity;
use crate::log::log_walk::{LogWalk, Unsound};
use crate::read::{ReadRequest, ReadResult, ReadStatus};
use crate::{IndexError, QueueSlot};
use bytes::Bytes;
use exact::Exact;
use gathering::{ENTRIES_MAX, Gathering, Limits};
use protocol::message::record::RecordView;
use protocol::model::QueueOffset;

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
        let mut entries = Vec::with_capacity(gathering.entries_wanted());
        let mut inspected = 0;
        let is_complete = 'entries: loop {
            let (from, wanted) = (gathering.result.next.0, gathering.entries_wanted());
            if inspected >= ENTRIES_MAX || wanted == 0 {
                break true;
            }
            entries.clear();
            if self
                .queues
                .entries_hot_stored(request.queue, from, wanted, &mut entries)
                == 0
            {
                runtime::mark!("read that waits for the disk");
                break false;
            }
            inspected += entries.len();
            for entry in &entries {
                if !request.wants(entry.tag_hash) {
                    gathering.skip();
                } else if gathering.is_full(entry) {
                    break 'entries true;
                } else if !self.offer_from_tail(request, &mut gathering, entry) {
                    break 'entries false;
                }
            }
        };
        // What is in memory is returned at once; the rest is for a read that may wait.
        (is_complete || gathering.result.count > 0).then(|| self.finish(gathering))
    }

    pub(crate) async fn read(&self, request: &ReadRequest) -> Result<ReadResult, ReadError> {
        let mut gathering = match self.begin_read(request) {
            Ok(gathering) => gathering,
            Err(ended) => return Ok(ended),
        };
        let mut inspected = 0;
        while inspected < ENTRIES_MAX && gathering.entries_wanted() > 0 {
            let from = gathering.result.next.0;
            let step = match self
                .stored_entries(request.queue, from, gathering.entries_wanted())
                .await
            {
                Ok(entries) if entries.is_empty() => return Ok(self.vanished(request, gathering)),
                Ok(entries) => self.gather(request, &mut gathering, &entries).await,
                Err(error) => Err(error),
            };
            match step {
                Ok(Step::More) => inspected += usize::try_from(gathering.result.next.0 - from).unwrap_or(ENTRIES_MAX),
                Ok(Step::Full) => break,
                // What was found so far is returned; the next read meets the problem first.
                Ok(Step::Removed) | Err(_) if gathering.result.count > 0 => break,
                Ok(Step::Removed) => return Ok(self.behind_removed(request.queue, gathering.result.next).await),
                Err(error) => return Err(error),
            }
        }
        Ok(self.finish(gathering))
    }

    fn finish(&self, gathering: Gathering) -> ReadResult {
        gathering.finish(self.positions.confirmed.get())
    }

    /// Takes the records of the first entries: at least one, and as many as one submission to the kernel can read.
    async fn gather(
        &self,
        request: &ReadRequest,
        gathering: &mut Gathering,
        entries: &[StoredEntry],
    ) -> Result<Step, ReadError> {
        let (planned, old) = self.plan(request, gathering, entries);
        if planned == 0 {
            return Ok(Step::Full);
        }
        let mut exact: Exact = self.read_exactly(&old).await;
        for entry in &entries[..planned] {
            if !request.wants(entry.tag_hash) {
                gathering.skip();
            } else if let Some(within) = exact.verified(entry) {
                add(&self.counters.read_cold, 1);
                gathering.offer(request, entry, exact.bytes(), within);
            } else if !self.offer_from_tail(request, gathering, entry) {
                let queue_offset = gathering.result.next;
                let read = self.read_with_batch(entry, request.queue, queue_offset).await;
                let Some((buffer, within)) = read.map_err(|error| with_next(error, queue_offset))? else {
                    return Ok(Step::Removed);
                };
                add(&self.counters.read_cold, 1);
                gathering.offer(request, entry, &buffer, within);
            }
        }
        Ok(Step::More)
    }

    /// How many of the entries fit into the result, and those among them whose records must be read, all from one segment.
    fn plan(&self, request: &ReadRequest, gathering: &Gathering, entries: &[StoredEntry]) -> (usize, Vec<StoredEntry>) {
        let tail_start = self.tail.borrow().start().unwrap_or(u64::MAX);
        let (mut old, mut count, mut size) = (Vec::with_capacity(entries.len()), 0, 0);
        let mut segment_end = None;
        for (planned, entry) in entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| request.wants(entry.tag_hash))
        {
            let segment_end = *segment_end.get_or_insert_with(|| self.log.end_of(entry.position));
            if gathering.would_be_full((count, size), entry) || entry.position >= segment_end {
                return (planned, old);
            }
            (count, size) = (count + 1, size + entry.record_size as usize);
            if entry.position < tail_start {
                old.push(*entry);
            }
        }
        (entries.len(), old)
    }

    /// Returns false if the record is not in the tail cache.
    fn offer_from_tail(&self, request: &ReadRequest, gathering: &mut Gathering, entry: &StoredEntry) -> bool {
        let tail = self.tail.borrow();
        let Some((batch, within)) = tail.find(entry.position, entry.record_size as usize) else {
            return false;
        };
        add(&self.counters.read_hot, 1);
        gathering.offer(request, entry, batch, within);
        true
    }

    /// Reads a record and verifies its batch. Returns a buffer and where in it the record lies; `None` if it was deleted.
    async fn read_with_batch(
        &self,
        entry: &StoredEntry,
        queue: QueueSlot,
        queue_offset: QueueOffset,
    ) -> Result<Option<(Bytes, std::ops::Range<usize>)>, ReadError> {
        let Some((buffer, within)) = self.checked_on_disk(entry.position, entry.record_size as usize).await? else {
            return Ok(None);
        };
        let (topic, queue_id) = self.queues.name(queue);
        let is_it = |view: &RecordView<'_>| {
            view.topic == &*topic && view.queue_id.get() == queue_id && view.queue_offset == queue_offset
        };
        self.check(entry.position, &buffer[within.clone()], is_it)?;
        Ok(Some((buffer, within)))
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
        let (in_memory, on_disk) = self.limits.get();
        let in_memory_from = self
            .positions
            .confirmed
            .get()
            .saturating_sub(self.options().in_memory_distance);
        Ok(Gathering::new(
            request,
            bounds,
            Limits {
                in_memory,
                on_disk,
                in_memory_from,
            },
        ))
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
            return self.finish(gathering);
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
    pub(crate) async fn stored_entries(
        &self,
        queue: QueueSlot,
        from: i64,
        count: usize,
    ) -> Result<Vec<StoredEntry>, ReadError> {
        let mut entries = Vec::with_capacity(count.min(ENTRIES_MAX));
        match self.queues.entries_stored(queue, from, count, &mut entries).await {
            Ok(_) => return Ok(entries),
            Err(IndexError::Hole(hole)) => self.fill(&hole).await?,
            Err(error) => {
                self.note_failure(Activity::Read, &error);
                return Err(error.into());
            }
        }
        entries.clear();
        match self.queues.entries_stored(queue, from, count, &mut entries).await {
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
        let mut entries: Vec<(i64, StoredEntry)> = Vec::new();
        self.each_record(from, to, |position, view| {
            let is_it = view.topic == hole.topic && view.queue_id.get() == hole.queue_id;
            if is_it && let Some(entry) = MessageAdds::of_record(view, &self.hooks).entry(position, view.bytes) {
                entries.push((view.queue_offset.0, entry));
            }
        })
        .await?;
        self.queues.fill_stored(hole, &entries).await.map_err(ReadError::from)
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
    fn check(&self, position: u64, bytes: &[u8], is_it: impl FnOnce(&RecordView<'_>) -> bool) -> Result<(), ReadError> {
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
