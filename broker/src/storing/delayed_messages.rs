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

use crate::consuming::progress_repair::rewound;
use crate::requests::error::Error;
use crate::serving::core::Core;
use crate::serving::settings::Settings;
use crate::serving::shard::CoreShard;
use crate::storing::retry::Retry;
use crate::storing::{OwnedMessage, light_queues, timers, transactions};
use crate::tables::meta::{DelayProgress, Meta};
use due::{DueTimes, millis};
use engine::{Entry, QueueSlot};
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::waiting;
use protocol::model::{QueueId, names as topics};
use runtime::Instant;
use runtime::sync::{Notify, Semaphore};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Messages of a level that are stored again at the same time.
const DELIVERED_AT_ONCE: usize = 64;

/// The levels whose queues are at home in one shard.
#[derive(Debug, Default)]
pub struct DelayedMessages {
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

impl DelayedMessages {
    /// Takes over what a metadata record says; records come in order.
    pub fn apply(&self, levels: &[DelayProgress]) {
        let mut progress = self.progress.borrow_mut();
        // Below 0 are figures of the timers.
        for level in levels.iter().filter(|level| level.delay_level > 0) {
            progress.insert(level.delay_level, level.queue_offset);
        }
    }

    /// How far every level is, for a snapshot and for the export.
    #[must_use]
    pub fn progress(&self) -> Vec<DelayProgress> {
        let progress = self.progress.borrow();
        progress
            .iter()
            .map(|(&delay_level, &queue_offset)| DelayProgress {
                delay_level,
                queue_offset,
            })
            .collect()
    }

    /// A message has arrived in a queue of this shard.
    pub fn arrived(&self, queue: usize) {
        if let Some(level) = self.levels.borrow().get(&queue) {
            level.arrived.notify_one();
        }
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

/// What stands in place of the tag hash for a record of the log, when consume queues are made again: for what waits, until when.
#[must_use]
pub fn tag_hash_of(settings: &Settings, record: &RecordView<'_>) -> i64 {
    match record.topic {
        topics::TIMER_TOPIC => waiting::key_of(record),
        topics::TRANS_HALF_TOPIC | topics::TRANS_OP_HALF_TOPIC => transactions::number_of(record),
        _ => settings
            .delay_levels
            .due_ms(record)
            .unwrap_or_else(|| engine::tag_hash_of(record)),
    }
}

/// Level, next queue offset to deliver and end of the queue, of every level whose queue is on this core.
#[must_use]
pub fn figures(core: &Core) -> Vec<(i32, i64, i64)> {
    let mut figures = Vec::new();
    for level in 1..=core.settings().delay_levels.count() {
        let Some(shard) = core.shard(core.map.home(topics::SCHEDULE_TOPIC, queue_of(level))) else {
            continue;
        };
        let Some(queue) = shard.engine.find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get()) else {
            continue;
        };
        figures.push((level, shard.delayed.next_offset(level), shard.engine.bounds(queue).1.0));
    }
    figures
}

/// Another broker has delivered so far, level by level: those messages are not delivered here again. Levels only move forward, and no further
/// than the messages that are here.
pub async fn advance_everywhere(core: &Core, levels: BTreeMap<i32, i64>) {
    let advance = move |core: Rc<Core>| {
        let levels = levels.clone();
        async move {
            for (level, delivered, end) in figures(&core) {
                let told = levels.get(&level).copied().unwrap_or(0).min(end);
                let home = core.map.home(topics::SCHEDULE_TOPIC, queue_of(level));
                if let Some(shard) = core.shard(home).filter(|_shard| told > delivered)
                    && let Err(error) = save(&core, shard, level, told)
                {
                    tracing::warn!(level, %error, "failed to save the progress of a delay level");
                }
            }
        }
    };
    core.ask_all(advance).await;
}

/// The levels at home in a shard: those configured, and any that an earlier, longer `messageDelayLevel` has left behind.
fn levels_of(core: &Core, shard: &CoreShard) -> Vec<i32> {
    let mut last = core.settings().delay_levels.count();
    shard.engine.for_each_queue(|_slot, topic, queue_id, _bounds| {
        if topic == topics::SCHEDULE_TOPIC {
            last = last.max(i32::try_from(queue_id).map_or(0, |queue_id| queue_id.saturating_add(1)));
        }
    });
    let is_here = |&level: &i32| core.map.home(topics::SCHEDULE_TOPIC, queue_of(level)) == shard.id;
    (1..=last).filter(is_here).collect()
}

/// Rewinds the levels whose progress lies beyond the end of their queue.
pub fn repair_progress(core: &Core, shard: &CoreShard) {
    for progress in shard.delayed.progress() {
        let level = progress.delay_level;
        if let Some(first) = rewound(shard, topics::SCHEDULE_TOPIC, queue_of(level), progress.queue_offset)
            && let Err(error) = save(core, shard, level, first)
        {
            tracing::warn!(level, %error, "failed to save the progress of a delay level");
        }
    }
}

/// Starts the delivery of every level whose queue is at home in one of this core's shards.
pub fn start(core: &Rc<Core>) {
    for shard in core.own_shards() {
        for level in levels_of(core, shard) {
            runtime::spawn(deliver_level(Rc::clone(core), Rc::clone(shard), level));
        }
    }
}

/// Delivers the messages of one level, for ever.
async fn deliver_level(core: Rc<Core>, shard: Rc<CoreShard>, number: i32) {
    let mut retry = Retry::new(&shard, format!("delivery of delay level {number}"));
    let queue = loop {
        match shard.queue(topics::SCHEDULE_TOPIC, queue_of(number)) {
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
    let levels = &shard.delayed.levels;
    levels.borrow_mut().insert(queue.index(), Rc::clone(&level));
    let mut due_times = DueTimes::new(shard.engine.committed_bounds(queue).1.0);
    loop {
        let arrived = level.arrived.notified();
        match deliver_due(&core, &shard, &level, &mut due_times).await {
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
async fn deliver_due(
    core: &Rc<Core>,
    shard: &Rc<CoreShard>,
    level: &Level,
    due_times: &mut DueTimes,
) -> Result<Option<Duration>, Error> {
    let _lock = level.lock.acquire().await;
    let delay = core.settings().delay_levels.delay(level.number);
    due_times.observe(shard.engine.committed_bounds(level.queue).1.0, delay, Instant::now());
    let next = shard.delayed.next_offset(level.number);
    if shard.delayed.unsaved.borrow().contains(&level.number) {
        save(core, shard, level.number, next)?;
    }
    let (first, mut entries) = shard.entries_from(level.queue, next, DELIVERED_AT_ONCE).await?;
    let Some(head_due_ms) = entries.first().map(|entry| entry.tag_hash) else {
        return Ok(None);
    };
    let now_ms = runtime::wall_clock_ms();
    let is_due = |&(queue_offset, entry): &(i64, &Entry)| due_times.is_due(queue_offset, entry.tag_hash, delay, now_ms);
    let due = (first..).zip(&entries).take_while(is_due).count();
    if due == 0 {
        let wait = Duration::from_millis(head_due_ms.saturating_sub(now_ms).unsigned_abs());
        return Ok(Some(wait.min(DueTimes::interval(delay))));
    }
    entries.truncate(due);
    let (delivered, outcome) = deliver(core, shard, &entries).await;
    if delivered > 0 {
        save(
            core,
            shard,
            level.number,
            first.saturating_add_unsigned(delivered as u64),
        )?;
    }
    outcome.map(|()| Some(Duration::ZERO))
}

/// Stores due messages where they belong, in order. Returns how many entries are finished, and why the next one is not.
async fn deliver(core: &Rc<Core>, shard: &Rc<CoreShard>, entries: &[Entry]) -> (usize, Result<(), Error>) {
    let spawn_read = |entry: &Entry| {
        let (shard, position) = (Rc::clone(shard), entry.position);
        runtime::spawn(async move { read(&shard, position).await })
    };
    let reads: Vec<_> = entries.iter().map(spawn_read).collect();
    let mut finished = (entries.len(), Ok(()));
    // An entry yields several messages if it names LMQs.
    let (mut numbers, mut messages) = (Vec::new(), Vec::new());
    for (number, reading) in reads.into_iter().enumerate() {
        match reading.await.unwrap_or_else(|| Err(Error::stopping())) {
            Ok(Some(message)) => {
                messages.extend(light_queues::copies_of(&core.settings(), &message));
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
    let mut outcomes = numbers.into_iter().zip(core.store_each_at_home(messages).await);
    outcomes.find(|(_number, outcome)| outcome.is_err()).unwrap_or(finished)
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

/// Moves a level's progress. If the log refuses the record, the level's task retries it; a crash before that redelivers.
fn save(core: &Core, shard: &CoreShard, level: i32, next: i64) -> Result<(), Error> {
    let progress = DelayProgress {
        delay_level: level,
        queue_offset: next,
    };
    let queue = shard.engine.find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get());
    let end = queue.map_or(0, |queue| shard.engine.committed_bounds(queue).1.0);
    assert!(next <= end, "delay level {level} moves to {next}, beyond its end {end}");
    shard.delayed.apply(&[progress]);
    let appended = shard.append_carried(core, &[], &[Meta::DelayProgress(vec![progress])]);
    shard.delayed.unsaved.borrow_mut().insert(level);
    appended?;
    shard.delayed.unsaved.borrow_mut().remove(&level);
    Ok(())
}

/// The position of the oldest message that is not delivered yet.
///
/// # Errors
/// When a level's queue cannot be read.
pub async fn low_watermark(core: &Core, shard: &CoreShard) -> Result<Option<u64>, Error> {
    let mut positions = Vec::new();
    for level in levels_of(core, shard) {
        if let Some(queue) = shard.engine.find_queue(topics::SCHEDULE_TOPIC, queue_of(level).get()) {
            positions.extend(shard.first_position(queue, shard.delayed.next_offset(level)).await?);
        }
    }
    Ok(positions.into_iter().min())
}

/// Turns the pending messages below a log position into timers.
///
/// # Errors
/// When a message cannot be read or appended.
pub async fn carry(core: &Core, shard: &CoreShard, below: u64) -> Result<(), Error> {
    let levels: Vec<Rc<Level>> = shard.delayed.levels.borrow().values().cloned().collect();
    for level in levels {
        while carry_batch(core, shard, &level, below).await? {}
    }
    Ok(())
}

/// Returns whether the level's progress moved.
async fn carry_batch(core: &Core, shard: &CoreShard, level: &Level, below: u64) -> Result<bool, Error> {
    let _lock = level.lock.acquire().await;
    let before = shard.delayed.next_offset(level.number);
    let (mut next, entries) = shard.entries_from(level.queue, before, DELIVERED_AT_ONCE).await?;
    let (mut pending, mut room) = (Vec::new(), shard.batch_room());
    for entry in entries.iter().take_while(|entry| entry.position < below) {
        if let Some(message) = read(shard, entry.position).await? {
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
    let latest_ms = earliest_ms.saturating_add(millis(core.settings().delay_levels.delay(level.number)));
    timers::open_lane(core, shard, earliest_ms).await?;
    let to_timer = |(due_ms, mut message): (i64, OwnedMessage)| {
        shard.wait_until(core, &mut message, due_ms.clamp(earliest_ms, latest_ms));
        message
    };
    let messages: Vec<OwnedMessage> = pending.into_iter().map(to_timer).collect();
    let progress = DelayProgress {
        delay_level: level.number,
        queue_offset: next,
    };
    let batch = shard.append_carried(core, &messages, &[Meta::DelayProgress(vec![progress])])?;
    shard.delayed.apply(&[progress]);
    runtime::mark!("delayed messages carried forward");
    shard.await_commit(batch).await?;
    Ok(true)
}
