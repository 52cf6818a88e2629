//! The survey of one shard: its checkpoint, then its consume queues, then its log.

use super::index::{Deletions, Index, unusable_index};
use crate::files::StoreFiles;
use crate::reshard::Error;
use crate::reshard::placement::{Layout, home_of};
use crate::reshard::queues::{Queue, Queues};
use crate::reshard::tables::{self, ShardTables};
use crate::walk::{LogWalk, Step};
use engine::Position;
use engine::inspect::{Checkpoint, Deletion, Metadata, RecordKind, deletion_of};
use metadata::intervals::Intervals;
use protocol::message::record::RecordView;
use protocol::message::waiting::{TRANSACTIONS_GROUP, Turn, ended_halves, key_of, queue_at_home};
use protocol::model::{QueueId, QueueOffset, ShardCount, ShardId, names as topics};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug)]
pub(in crate::reshard) struct ShardSurvey {
    id: ShardId,
    shards: ShardCount,
    /// The retained positions.
    log: Range<Position>,
    pub(in crate::reshard) checkpoint: Checkpoint,
    pub(in crate::reshard) queues: Queues,
    /// Records of old Apache versions that belong to no queue: half messages and rolled-back messages.
    pub(in crate::reshard) outside_of_queues: u64,
    pub(in crate::reshard) tables: ShardTables,
    deletions: Deletions,
    /// The due time and the store time of the last message of each delay level, by queue id.
    last_due_ms: BTreeMap<u32, i64>,
    last_stored_ms: BTreeMap<u32, i64>,
    /// Pending timer messages, without recalls.
    pub(super) timers: u64,
    pub(super) half_queue: QueueId,
    /// The offsets from which a broker would load the half queue, the op queue and the imported op queue.
    halves_from: i64,
    ops_from: i64,
    imported_ops_from: i64,
    /// The half messages from `halves_from` on, and those that the shard's own op records end. Both merge into few
    /// ranges, which only open transactions separate.
    pub(super) halves: Intervals,
    pub(super) ended: Intervals,
    pub(super) corrupt_ranges: u64,
}

impl ShardSurvey {
    /// Reads everything but the log.
    pub(super) fn begin(files: &StoreFiles, id: ShardId) -> Result<ShardSurvey, Error> {
        let shards = files.description.shards;
        let checkpoint = files.checkpoint(id)?.filter(|checkpoint| checkpoint.clean);
        let checkpoint = checkpoint.ok_or_else(|| Error::NotClosed {
            directory: files.root().to_owned(),
            reason: format!("shard {id} was not shut down cleanly"),
        })?;
        crate::reshard::check_not_tiered(&checkpoint.metadata)?;
        let log = files.log(id)?.min().unwrap_or_default().min(checkpoint.end)..checkpoint.end;
        let index = Index::read(files, id, &log)?;
        let tables = ShardTables::read(&checkpoint.metadata, id, shards);
        let tables = tables.map_err(|cause| Error::Unrecognized { shard: id, cause })?;
        let loaded_from = |topic, queue_id| {
            tables
                .committed(topic, TRANSACTIONS_GROUP, queue_id)
                .unwrap_or_default()
                .0
        };
        let half_queue = queue_at_home(topics::TRANS_HALF_TOPIC, id, 0, shards);
        let op_queue = queue_at_home(topics::TRANS_OP_HALF_TOPIC, id, 1, shards);
        let mut survey = ShardSurvey {
            id,
            shards,
            log,
            checkpoint,
            queues: index.queues,
            outside_of_queues: 0,
            deletions: index.deletions,
            last_due_ms: index.last_due_ms,
            last_stored_ms: BTreeMap::new(),
            timers: 0,
            half_queue,
            halves_from: loaded_from(topics::TRANS_HALF_TOPIC, half_queue),
            ops_from: loaded_from(topics::TRANS_OP_HALF_TOPIC, op_queue),
            imported_ops_from: loaded_from(topics::TRANS_OP_HALF_TOPIC, QueueId::ZERO),
            tables,
            halves: Intervals::default(),
            ended: Intervals::default(),
            corrupt_ranges: 0,
        };
        // A broker rewinds progress that is beyond the end of its queue in the same way.
        if survey.halves_from > survey.end_of(topics::TRANS_HALF_TOPIC, half_queue) {
            (survey.halves_from, survey.ops_from) = (0, 0);
        }
        if survey.ops_from > survey.end_of(topics::TRANS_OP_HALF_TOPIC, op_queue) {
            survey.ops_from = 0;
        }
        Ok(survey)
    }

    /// Reads the log. `progress` receives the number of bytes read.
    pub(super) fn scan(
        &mut self,
        files: &StoreFiles,
        ended_by_apache: &mut Intervals,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let (shard, mut walk) = (self.id, self.walk(files)?);
        loop {
            match walk.step()? {
                Step::Batch(batch) => walk.records(&batch, |kind, position, bytes| match kind {
                    RecordKind::Message => self
                        .add_message(position, bytes, ended_by_apache)
                        .map_err(|cause| Error::Record { shard, position, cause }),
                    RecordKind::Metadata => self
                        .add_metadata(position, bytes)
                        .map_err(|cause| Error::Unrecognized { shard, cause }),
                    RecordKind::Seal => Ok(()),
                })?,
                Step::Corrupt(_) => self.corrupt_ranges += 1,
                Step::End(end) if end.position == self.log.end => break,
                Step::End(end) => {
                    let (found, expected) = (end.position, self.log.end);
                    return Err(Error::NotClosed {
                        directory: files.root().to_owned(),
                        reason: format!("the log of shard {shard} ends at {found}, but its checkpoint at {expected}"),
                    });
                }
            }
            progress(walk.position().bytes_after(self.log.start));
        }
        match self.queues.iter().find(|(.., queue)| queue.end < queue.next) {
            None => Ok(()),
            Some(_unlisted) => Err(unusable_index(files, shard)),
        }
    }

    fn add_message(&mut self, position: Position, bytes: &[u8], ended_by_apache: &mut Intervals) -> Result<(), String> {
        let record = RecordView::decode(bytes).map_err(|error| error.to_string())?;
        let (topic, queue_id, queue_offset) = (record.topic, record.queue_id.get(), record.queue_offset.0);
        if !engine::in_consume_queue(&record) {
            self.outside_of_queues += 1;
            return Ok(());
        }
        if self.is_deleted(&record, position) {
            return Ok(());
        }
        let queue = self.queues.entry(topic, queue_id);
        if queue_offset < queue.next {
            let next = queue.next;
            return Err(format!(
                "it has offset {queue_offset} of queue {queue_id} of topic {topic}, which has already reached {next}"
            ));
        }
        queue.add(&record);
        if !self.is_home(topic, queue_id) {
            return Ok(());
        }
        match topic {
            topics::SCHEDULE_TOPIC => drop(self.last_stored_ms.insert(queue_id, record.store_timestamp)),
            topics::TIMER_TOPIC => {
                let pending = self.pending_timer(&record);
                self.timers += u64::from(pending.is_some_and(|(_lane, turn)| !turn.is_recall()));
            }
            topics::TRANS_HALF_TOPIC if record.queue_id == self.half_queue && queue_offset >= self.halves_from => {
                self.halves.add(queue_offset, queue_offset.saturating_add(1));
            }
            topics::TRANS_OP_HALF_TOPIC => {
                let (from, ended) = match queue_id {
                    0 => (self.imported_ops_from, ended_by_apache),
                    _ => (self.ops_from, &mut self.ended),
                };
                for half in ended_halves(record.body).into_iter().filter(|_| queue_offset >= from) {
                    ended.add(half, half.saturating_add(1));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The checkpoint replaces the broker's records, but lacks those that the broker did not know either.
    fn add_metadata(&mut self, position: Position, bytes: &[u8]) -> Result<(), String> {
        let record = Metadata::decode(bytes).ok_or("its header is invalid")?;
        tables::recognize(record.kind, record.payload)?;
        if let Some(Deletion { topic, queue_id }) = deletion_of(&record) {
            self.deletions.add(&topic, queue_id, position);
            self.queues.matching(&topic, queue_id).for_each(Queue::forget_messages);
        }
        Ok(())
    }

    /// The number of messages and progress records whose queue has another home shard.
    pub(super) fn misplaced(&self) -> u64 {
        let queues = self
            .queues
            .iter()
            .filter(|(topic, queue_id, _)| !self.is_home(topic, *queue_id));
        queues.map(|(.., queue)| queue.messages).sum::<u64>() + self.tables.misplaced()
    }

    pub(in crate::reshard) fn walk(&self, files: &StoreFiles) -> Result<LogWalk, Error> {
        Ok(LogWalk::open(files, self.id)?)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.log.end - self.log.start
    }

    pub(super) fn end_of(&self, topic: &str, queue_id: QueueId) -> i64 {
        self.queues.get(topic, queue_id.get()).map_or(0, |queue| queue.end)
    }

    pub(in crate::reshard) fn is_home(&self, topic: &str, queue_id: u32) -> bool {
        home_of(topic, queue_id, self.shards) == self.id
    }

    /// Whether the queue of the record at this position was deleted later.
    pub(in crate::reshard) fn is_deleted(&self, record: &RecordView<'_>, position: Position) -> bool {
        self.deletions
            .cover(record.topic, Some(record.queue_id.get()), position)
    }

    /// The lane and turn of a timer record, unless it has been delivered.
    pub(in crate::reshard) fn pending_timer(&self, record: &RecordView<'_>) -> Option<(usize, Turn)> {
        let lane = record.queue_id.get() as usize / usize::from(self.shards.get());
        let turn = Turn {
            key: key_of(record),
            queue_offset: record.queue_offset,
        };
        let mut done = self.tables.progress.lane(lane);
        if done.base.0 > self.end_of(record.topic, record.queue_id) {
            done.base = QueueOffset::ZERO;
        }
        done.leaves(turn).then_some((lane, turn))
    }

    pub(super) fn kept_queues(&self) -> impl Iterator<Item = (&str, u32, &Queue)> {
        self.queues.iter().filter(|&(topic, queue_id, queue)| {
            queue.end > 0 && Layout::of(topic, queue_id) == Layout::Kept && self.is_home(topic, queue_id)
        })
    }

    /// The delay of each level, by queue id. A store does not record messageDelayLevel, but its consume queues hold the
    /// due times. Delays are whole seconds, and a due time is computed just before the store time.
    pub(super) fn delays_ms(&self) -> impl Iterator<Item = (u32, i64)> {
        self.last_stored_ms.iter().filter_map(|(&queue_id, &stored_ms)| {
            let delay_ms = self.last_due_ms.get(&queue_id)?.saturating_sub(stored_ms).max(0);
            Some((queue_id, delay_ms.saturating_add(999) / 1000 * 1000))
        })
    }
}
