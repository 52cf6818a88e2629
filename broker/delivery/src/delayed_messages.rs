//! Delay levels: messages that wait in `SCHEDULE_TOPIC_XXXX` until they are due, one queue a level.
//!
//! A delayed message is stored with `REAL_TOPIC` and `REAL_QID`, and its consume queue entry carries, in place of the tag
//! hash, the time at which it is due. All messages of a level wait equally long, so its queue is in the order of delivery:
//! one task a level looks at the next message, sleeps until it is due, and stores it again where it belongs.
//!
//! Delivered records still carry DELAY, REAL_TOPIC and REAL_QID, as RocketMQ's do. How far a level is lasts as a metadata
//! record in the shard of the level's queue, written after the delivery has been committed: a crash in between delivers
//! again, never not at all.
//!
//! When retention wants the segment of a pending message, the message becomes a timer with the same due time. Appended to its level
//! again, it would wait behind younger messages.

mod due;

use crate::light_queues;
use crate::timers::Timers;
use config::settings::Settings;
use due::{DueTimes, millis};
use engine::{Entry, QueueSlot};
use metadata::error::Error;
use metadata::meta::{DelayProgress, Meta};
use protocol::message::properties::names;
use protocol::model::{QueueId, names as topics};
use runtime::Instant;
use runtime::sync::{Notify, Semaphore};
use shard::core_shard::CoreShard;
use shard::feature::{BoxFuture, Deleted, Feature, LiveRecords, Source, Visible, Watermark};
use shard::message::OwnedMessage;
use shard::retry::Retry;
use shard::store::MessageStore;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

pub(crate) const HOLDER: &str = "delayed messages";
/// Messages of a level that are stored again at the same time.
const DELIVERED_AT_ONCE: usize = 64;

/// The levels whose queues are at home in one shard.
#[derive(Debug)]
pub struct DelayedMessages {
    shard: Rc<CoreShard>,
    store: Rc<MessageStore>,
    /// Carried messages become timers, because a delay level must stay in order of due time.
    timers: Rc<Timers>,
    watermark: Watermark,
    /// Next queue offset to deliver, by level.
    progress: RefCell<BTreeMap<i32, i64>>,
    /// Levels whose progress the log has refused.
    unsaved: RefCell<BTreeSet<i32>>,
    /// The levels that are being delivered, by the engine's handle of their queue.
    levels: RefCell<BTreeMap<usize, Rc<Level>>>,
}

/// One level on a master.
#[derive(Debug)]
struct Level {
    number: i32,
    queue: QueueSlot,
    arrived: Notify,
    /// Held while messages are taken from the queue, by delivery or by a carry.
    lock: Semaphore,
}

impl Feature for DelayedMessages {
    fn apply(&self, record: &Meta, _source: Source) {
        if let Meta::DelayProgress(progress) = record {
            self.apply_progress(progress);
        }
    }

    fn snapshot(&self, records: &mut Vec<Meta>) {
        records.push(Meta::DelayProgress(self.progress()));
    }

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        Some(self)
    }

    fn on_master(self: Rc<Self>) {
        self.repair_progress();
        for level in self.levels_of() {
            runtime::spawn(Rc::clone(&self).deliver_level(level));
        }
    }

    /// A message of a deleted topic is still delivered, and its queue is then removed as an orphan.
    fn on_deleted(&self, _deleted: Deleted<'_>) {}

    fn on_visible(&self, _shard: &engine::Shard, visible: Visible<'_>) {
        let levels = self.levels.borrow();
        for level in visible.queues().filter_map(|queue| levels.get(&queue.index())) {
            level.arrived.notify_one();
        }
    }
}

impl LiveRecords for DelayedMessages {
    fn watermark(&self) -> &Watermark {
        &self.watermark
    }

    fn low_watermark(&self) -> BoxFuture<'_, Result<Option<u64>, Error>> {
        Box::pin(self.oldest_live_position())
    }

    fn carry(&self, below: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.carry_below(below))
    }
}

impl DelayedMessages {
    pub(crate) fn new(store: &Rc<MessageStore>, shard: &Rc<CoreShard>, timers: &Rc<Timers>) -> Rc<DelayedMessages> {
        Rc::new(DelayedMessages {
            shard: Rc::clone(shard),
            store: Rc::clone(store),
            timers: Rc::clone(timers),
            watermark: Watermark::new(HOLDER),
            progress: RefCell::default(),
            unsaved: RefCell::default(),
            levels: RefCell::default(),
        })
    }

    /// The configured levels that have a queue in this shard: the level, its next offset to deliver, and the end of its queue.
    pub fn backlog(&self) -> impl Iterator<Item = (i32, i64, i64)> {
        (1..=self.store.settings().delay_levels.count()).filter_map(|level| {
            let is_here = self.store.map.home(topics::SCHEDULE_TOPIC, queue_of(level)) == self.shard.id;
            let queue = self
                .shard
                .engine
                .find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get());
            let end = self.shard.engine.bounds(queue.filter(|_queue| is_here)?).1;
            Some((level, self.next_offset(level), end.0))
        })
    }

    /// Adopts the progress of an Apache broker where it is ahead, but never beyond the end of a queue.
    pub(crate) fn advance(&self, levels: &BTreeMap<i32, i64>) {
        for (level, delivered, end) in self.backlog() {
            let next = levels.get(&level).copied().unwrap_or(0).min(end);
            if next > delivered
                && let Err(error) = self.save(level, next)
            {
                tracing::warn!(level, %error, "failed to save the progress of a delay level");
            }
        }
    }

    /// Takes over what a metadata record says; records come in order.
    fn apply_progress(&self, levels: &[DelayProgress]) {
        let mut progress = self.progress.borrow_mut();
        // Below 0 are figures of the timers.
        for level in levels.iter().filter(|level| level.delay_level > 0) {
            progress.insert(level.delay_level, level.queue_offset);
        }
    }

    /// How far every level is, for a snapshot and for the export.
    #[must_use]
    fn progress(&self) -> Vec<DelayProgress> {
        let progress = self.progress.borrow();
        progress
            .iter()
            .map(|(&delay_level, &queue_offset)| DelayProgress {
                delay_level,
                queue_offset,
            })
            .collect()
    }

    fn next_offset(&self, level: i32) -> i64 {
        self.progress.borrow().get(&level).copied().unwrap_or(0)
    }
}

/// The number of a level's queue.
fn queue_of(level: i32) -> QueueId {
    QueueId::from_wire(level.saturating_sub(1)).unwrap_or(QueueId::ZERO)
}

/// Turns a message into one that waits at a level until it goes to the topic and queue it now has.
pub fn delay(settings: &Settings, message: &mut OwnedMessage, level: i32) {
    let level = settings.delay_levels.clamp(level);
    let (topic, queue_id) = (std::mem::take(&mut message.topic), message.queue_id);
    message.set_property(names::REAL_TOPIC, &topic);
    message.set_property(names::REAL_QID, &queue_id.get().to_string());
    topics::SCHEDULE_TOPIC.clone_into(&mut message.topic);
    message.queue_id = queue_of(level);
    let delay_ms = millis(settings.delay_levels.delay(level));
    message.tag_hash = runtime::wall_clock_ms().saturating_add(delay_ms);
}

/// A delayed message with its real topic and queue; `None` if it can never be delivered.
async fn read(shard: &CoreShard, position: u64) -> Result<Option<OwnedMessage>, Error> {
    let Some(mut message) = shard.read_pending_message(position).await? else {
        return Ok(None);
    };
    if !message.go_home() {
        let physical_offset = shard.engine.physical_offset(position);
        tracing::error!(%physical_offset, "a delayed message names no real topic and queue, and is skipped");
        return Ok(None);
    }
    Ok(Some(message))
}

impl DelayedMessages {
    /// The levels at home in a shard: those configured, and any that an earlier, longer `messageDelayLevel` has left behind.
    fn levels_of(&self) -> Vec<i32> {
        let mut last = self.store.settings().delay_levels.count();
        self.shard.engine.for_each_queue(|_slot, topic, queue_id, _bounds| {
            if topic == topics::SCHEDULE_TOPIC {
                last = last.max(i32::try_from(queue_id).map_or(0, |queue_id| queue_id.saturating_add(1)));
            }
        });
        let is_here = |&level: &i32| self.store.map.home(topics::SCHEDULE_TOPIC, queue_of(level)) == self.shard.id;
        (1..=last).filter(is_here).collect()
    }

    /// Rewinds the levels whose progress lies beyond the end of their queue.
    pub fn repair_progress(&self) {
        for progress in self.progress() {
            let level = progress.delay_level;
            if let Some(first) = self
                .shard
                .rewound(topics::SCHEDULE_TOPIC, queue_of(level), progress.queue_offset)
                && let Err(error) = self.save(level, first)
            {
                tracing::warn!(level, %error, "failed to save the progress of a delay level");
            }
        }
    }

    /// Delivers the messages of one level, for ever.
    async fn deliver_level(self: Rc<Self>, number: i32) {
        let mut retry = Retry::new(&self.shard, format!("delivery of delay level {number}"));
        let queue = loop {
            match self.shard.queue(topics::SCHEDULE_TOPIC, queue_of(number)) {
                Ok(queue) => break queue,
                Err(error) => retry.back_off(&error).await,
            }
        };
        let level = Rc::new(Level {
            number,
            queue,
            arrived: Notify::new(),
            lock: Semaphore::new(1),
        });
        let levels = &self.levels;
        levels.borrow_mut().insert(queue.index(), Rc::clone(&level));
        let mut due_times = DueTimes::new(self.shard.engine.committed_bounds(queue).1.0);
        loop {
            let arrived = level.arrived.notified();
            match self.deliver_due(&level, &mut due_times).await {
                Ok(wait) => {
                    retry.reset();
                    match wait {
                        Some(Duration::ZERO) => {}
                        Some(wait) => runtime::sleep(wait).await,
                        None => arrived.await,
                    }
                }
                Err(error) => retry.back_off(&error).await,
            }
        }
    }

    /// Delivers the next due messages. Returns how long to wait before the next call; `None` if nothing is pending.
    async fn deliver_due(&self, level: &Level, due_times: &mut DueTimes) -> Result<Option<Duration>, Error> {
        let _lock = level.lock.acquire().await;
        let delay = self.store.settings().delay_levels.delay(level.number);
        due_times.observe(
            self.shard.engine.committed_bounds(level.queue).1.0,
            delay,
            Instant::now(),
        );
        let next = self.next_offset(level.number);
        if self.unsaved.borrow().contains(&level.number) {
            self.save(level.number, next)?;
        }
        let (first, mut entries) = self.shard.entries_from(level.queue, next, DELIVERED_AT_ONCE).await?;
        let Some(head_due_ms) = entries.first().map(|entry| entry.tag_hash) else {
            return Ok(None);
        };
        let now_ms = runtime::wall_clock_ms();
        let is_due =
            |&(queue_offset, entry): &(i64, &Entry)| due_times.is_due(queue_offset, entry.tag_hash, delay, now_ms);
        let due = (first..).zip(&entries).take_while(is_due).count();
        if due == 0 {
            let wait = Duration::from_millis(head_due_ms.saturating_sub(now_ms).unsigned_abs());
            return Ok(Some(wait.min(DueTimes::interval(delay))));
        }
        entries.truncate(due);
        let (delivered, outcome) = self.deliver(&entries).await;
        if delivered > 0 {
            self.save(level.number, first.saturating_add_unsigned(delivered as u64))?;
        }
        outcome.map(|()| Some(Duration::ZERO))
    }

    /// Stores due messages where they belong, in order. Returns how many entries are finished, and why the next one is not.
    async fn deliver(&self, entries: &[Entry]) -> (usize, Result<(), Error>) {
        let spawn_read = |entry: &Entry| {
            let (reader, position) = (Rc::clone(&self.shard), entry.position);
            runtime::spawn(async move { read(&reader, position).await })
        };
        let reads: Vec<_> = entries.iter().map(spawn_read).collect();
        let mut finished = (entries.len(), Ok(()));
        // An entry yields several messages if it names LMQs.
        let (mut numbers, mut messages) = (Vec::new(), Vec::new());
        for (number, reading) in reads.into_iter().enumerate() {
            match reading.await.unwrap_or_else(|| Err(Error::stopping())) {
                Ok(Some(message)) => {
                    messages.extend(light_queues::copies_of(&self.store.settings(), &message));
                    messages.push(message);
                    numbers.resize(messages.len(), number);
                }
                Ok(None) => {}
                Err(error) => {
                    finished = (number, Err(error));
                    break;
                }
            }
        }
        // Messages stored after one that failed are delivered again, so that none is skipped.
        let mut outcomes = numbers.into_iter().zip(self.store.store_each_at_home(messages).await);
        outcomes.find(|(_number, outcome)| outcome.is_err()).unwrap_or(finished)
    }

    /// Moves a level's progress. If the log refuses the record, the level's task retries it; a crash before that redelivers.
    fn save(&self, level: i32, next: i64) -> Result<(), Error> {
        let progress = DelayProgress {
            delay_level: level,
            queue_offset: next,
        };
        let queue = self
            .shard
            .engine
            .find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get());
        let end = queue.map_or(0, |queue| self.shard.engine.committed_bounds(queue).1.0);
        assert!(next <= end, "delay level {level} moves to {next}, beyond its end {end}");
        self.apply_progress(&[progress]);
        let appended = self.shard.append_carried(&[], &[Meta::DelayProgress(vec![progress])]);
        self.unsaved.borrow_mut().insert(level);
        appended?;
        self.unsaved.borrow_mut().remove(&level);
        Ok(())
    }

    /// The position of the oldest message that is not delivered yet.
    ///
    /// # Errors
    /// When a level's queue cannot be read.
    pub async fn oldest_live_position(&self) -> Result<Option<u64>, Error> {
        let mut positions = Vec::new();
        for level in self.levels_of() {
            if let Some(queue) = self
                .shard
                .engine
                .find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get())
            {
                positions.extend(self.shard.first_position(queue, self.next_offset(level)).await?);
            }
        }
        Ok(positions.into_iter().min())
    }

    /// Turns the pending messages below a log position into timers.
    ///
    /// # Errors
    /// When a message cannot be read or appended.
    pub async fn carry_below(&self, below: u64) -> Result<(), Error> {
        let levels: Vec<Rc<Level>> = self.levels.borrow().values().cloned().collect();
        for level in levels {
            while self.carry_batch(&level, below).await? {}
        }
        Ok(())
    }

    /// Returns whether the level's progress moved.
    async fn carry_batch(&self, level: &Level, below: u64) -> Result<bool, Error> {
        let _lock = level.lock.acquire().await;
        let before = self.next_offset(level.number);
        let (mut next, entries) = self.shard.entries_from(level.queue, before, DELIVERED_AT_ONCE).await?;
        let (mut pending, mut room) = (Vec::new(), self.shard.batch_room());
        for entry in entries.iter().take_while(|entry| entry.position < below) {
            if let Some(message) = read(&self.shard, entry.position).await? {
                if !room.take(message.size()) {
                    break;
                }
                pending.push((entry.tag_hash, message));
            }
            next += 1;
        }
        if next == before {
            return Ok(false);
        }
        let earliest_ms = runtime::wall_clock_ms().saturating_add(1);
        let latest_ms = earliest_ms.saturating_add(millis(self.store.settings().delay_levels.delay(level.number)));
        self.timers.open_lane(earliest_ms).await?;
        let to_timer = |(due_ms, mut message): (i64, OwnedMessage)| {
            self.timers
                .wait_until(&mut message, due_ms.clamp(earliest_ms, latest_ms));
            message
        };
        let messages: Vec<OwnedMessage> = pending.into_iter().map(to_timer).collect();
        let progress = DelayProgress {
            delay_level: level.number,
            queue_offset: next,
        };
        let batch = self
            .shard
            .append_carried(&messages, &[Meta::DelayProgress(vec![progress])])?;
        self.apply_progress(&[progress]);
        runtime::mark!("delayed messages carried forward");
        self.shard.await_commit(batch).await?;
        Ok(true)
    }
}
