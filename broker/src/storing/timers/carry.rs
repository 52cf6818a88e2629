//! Copies pending timers to the end of their lane: for retention, and to reopen a lane after the wall clock stepped back.
//!
//! The copies and the lane's new base are one group commit, so a crash leaves each timer pending exactly once.

use super::{DELIVERED_AT_ONCE, ENTRIES_AT_ONCE, LANES, key_of_entry, progress_of, queue_of};
use crate::requests::error::Error;
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::storing::OwnedMessage;
use crate::tables::meta::Meta;
use engine::{Entry, QueueSlot};
use protocol::message::waiting::{Done, Turn};

/// The position of the oldest pending timer.
///
/// # Errors
/// When a lane cannot be read.
pub async fn low_watermark(core: &Core, shard: &CoreShard) -> Result<Option<u64>, Error> {
    let mut positions = Vec::new();
    for (number, lane) in shard.timers.lanes.iter().enumerate() {
        if let Some(queue) = queue_of(core, shard, number) {
            let done = lane.borrow().done();
            positions.extend(first_pending(shard, queue, done).await?);
        }
    }
    Ok(positions.into_iter().min())
}

async fn first_pending(shard: &CoreShard, queue: QueueSlot, done: Done) -> Result<Option<u64>, Error> {
    let mut next = done.base;
    loop {
        let (first, entries) = shard.entries_from(queue, next, ENTRIES_AT_ONCE).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        for (queue_offset, entry) in (first..).zip(&entries) {
            let key = key_of_entry(shard, entry).await?;
            if done.leaves(Turn { key, queue_offset }) {
                return Ok(Some(entry.position));
            }
            next = queue_offset + 1;
        }
        runtime::yield_now().await;
    }
}

/// Carries the pending timers below a log position.
///
/// # Errors
/// When a timer cannot be read or appended.
pub async fn carry(core: &Core, shard: &CoreShard, below: u64) -> Result<(), Error> {
    for number in 0..LANES {
        loop {
            // Released after each batch, so that due timers are not held up.
            let _lock = shard.timers.lock.acquire().await;
            if !carry_batch(core, shard, number, |_queue_offset, entry| entry.position < below).await? {
                break;
            }
        }
    }
    Ok(())
}

/// Makes sure that a lane accepts a timer due at `due_ms`.
///
/// A lane accepts only times after its last delivery. If the clock has stepped back past that in every lane, the shortest lane is
/// rewritten so that it contains only pending timers, and its last delivery can then be forgotten.
///
/// # Errors
/// When a timer cannot be read or appended.
pub async fn open_lane(core: &Core, shard: &CoreShard, due_ms: i64) -> Result<(), Error> {
    let timers = &shard.timers;
    if timers.accepts(due_ms) {
        return Ok(());
    }
    let _lock = timers.lock.acquire().await;
    if timers.accepts(due_ms) {
        return Ok(());
    }
    let own_lanes = timers.lanes.iter().enumerate().skip(1);
    let shortest = own_lanes.min_by_key(|(_number, lane)| (lane.borrow().has_far(), lane.borrow().count()));
    let (number, lane) = shortest.expect("there are several lanes");
    let end = queue_of(core, shard, number).map_or(0, |queue| shard.engine.next_queue_offset(queue).0);
    shard.await_commit(timers.newest.get()).await?;
    while carry_batch(core, shard, number, |queue_offset, _entry| queue_offset < end).await? {}
    let done = Done {
        last: Turn::default(),
        base: lane.borrow().done().base,
    };
    assert!(
        done.base >= end,
        "lane {number} was rewritten only up to {done:?} of {end}"
    );
    shard.append_together(core, &[], &[Meta::DelayProgress(progress_of(number, done).to_vec())])?;
    lane.borrow_mut().reopen(done);
    tracing::warn!(
        shard = shard.id.get(),
        lane = number,
        "the wall clock stepped back; reopened a timer lane for earlier times"
    );
    Ok(())
}

/// Carries the first timers of a lane while `is_wanted` holds. Returns whether the lane's base moved. The caller holds the lock.
async fn carry_batch(
    core: &Core,
    shard: &CoreShard,
    number: usize,
    is_wanted: impl Fn(i64, &Entry) -> bool,
) -> Result<bool, Error> {
    let (Some(lane), Some(queue)) = (shard.timers.lanes.get(number), queue_of(core, shard, number)) else {
        return Ok(false);
    };
    let before = lane.borrow().done();
    let (base, entries) = shard.entries_from(queue, before.base, DELIVERED_AT_ONCE).await?;
    let mut done = Done { base, ..before };
    let (mut messages, mut carried, mut room) = (Vec::new(), Vec::new(), shard.batch_room());
    for entry in &entries {
        if !is_wanted(done.base, entry) {
            break;
        }
        let turn = Turn {
            key: key_of_entry(shard, entry).await?,
            queue_offset: done.base,
        };
        if done.leaves(turn) {
            let message = shard.read_pending_message(entry.position).await?;
            if !room.take(message.as_ref().map_or(0, OwnedMessage::size)) {
                break;
            }
            messages.extend(message.map(|message| OwnedMessage {
                tag_hash: turn.key,
                ..message
            }));
            carried.push(turn);
        }
        done.base += 1;
    }
    if done.base == before.base {
        return Ok(false);
    }
    if !messages.is_empty() {
        runtime::mark!("timers carried forward");
    }
    let progress = Meta::DelayProgress(progress_of(number, done).to_vec());
    let batch = shard.append_carried(core, &messages, &[progress])?;
    lane.borrow_mut().remove(carried, done);
    shard.await_commit(batch).await?;
    Ok(true)
}
