//! Passes the changes of a queue from its home core to the cores whose pops have an interest in it.

use crate::pop::Pops;
use crate::pop::interests::Waiters;
use crate::pop::requests::wake_one;
use engine::Arrival;
use runtime::TimeSlice;
use shard::checked_engine::CheckedEngine;
use shard::context::PerCore;
use shard::map::QueueKey;
use std::rc::Rc;
use std::time::Duration;

/// The shortest and longest time for which a waiting group ignores a message, which counts as its lag until then.
const IGNORED_TIME: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// That time for each group and queue, which bounds the share of the core and the log that skipping takes.
const TIME_PER_WAKEUP: Duration = Duration::from_millis(2);

/// Wakes the held pops that can take one of the messages of a group commit.
pub(super) fn on_messages(pops: &Rc<Pops>, engine: &CheckedEngine, arrivals: &[Arrival]) {
    let record_of = |arrival: &Arrival| engine.unchecked().record_of(arrival);
    let mut interests = pops.interests.borrow_mut();
    let was_ignoring = interests.has_ignoring();
    let woken = interests.on_messages(engine.id(), arrivals, record_of);
    if !was_ignoring && interests.has_ignoring() {
        runtime::spawn(pass_ignored(Rc::clone(pops)));
    }
    drop(interests);
    for (queue, waiters) in woken {
        wake(pops, queue, waiters);
    }
}

/// Waits, and then wakes the groups that have ignored messages since this task began.
async fn pass_ignored(pops: Rc<Pops>) {
    let pause = TIME_PER_WAKEUP * u32::try_from(pops.last_ignoring.get()).unwrap_or(u32::MAX);
    runtime::sleep(pause.clamp(IGNORED_TIME.0, IGNORED_TIME.1)).await;
    let (queues, mut slice, mut wakeups) = (pops.interests.borrow_mut().take_ignoring(), TimeSlice::start(), 0);
    for queue in queues {
        let waiters = pops.interests.borrow_mut().on_ignored_due(queue);
        wakeups += waiters.len();
        wake(&pops, queue, waiters);
        slice.step().await;
    }
    pops.last_ignoring.set(wakeups);
}

/// Wakes the held pops of a group, after its progress in a queue of this core has changed.
pub fn wake_group(pops: &Rc<Pops>, queue: QueueKey, group: &str) {
    let mut reading = pops.reading.borrow_mut();
    // The pop that is reading the queue may have no interest yet.
    if !reading.is_empty()
        && let Some(is_outdated) = reading.get_mut(&(queue, group.into()))
    {
        *is_outdated = true;
    }
    drop(reading);
    let waiters = pops.interests.borrow_mut().on_change(queue, Some(group));
    wake(pops, queue, waiters);
}

/// Wakes the held pops of all groups that wait for a queue of this core.
pub(super) fn wake_all(pops: &Rc<Pops>, queue: QueueKey) {
    let waiters = pops.interests.borrow_mut().on_change(queue, None);
    wake(pops, queue, waiters);
}

fn wake(pops: &Rc<Pops>, queue: QueueKey, waiters: Waiters) {
    let here = pops.index;
    for (home, key) in waiters {
        if home == here {
            if !wake_one(pops, &key) {
                pops.interests.borrow_mut().note_absent(queue, &key);
            }
            continue;
        }
        pops.run_on(home, move |pops| {
            if !wake_one(pops, &key) {
                // A pop that arrives later also registers its interest later, so this cannot end it.
                pops.run_on(here, move |pops| pops.interests.borrow_mut().note_absent(queue, &key));
            }
        });
    }
}

/// Wakes the held pops whose interests were removed. After a deletion, they would otherwise wait out their polling time,
/// even if the topic or group were created again.
pub(super) fn wake_later(pops: &Pops, waiters: Waiters) {
    for (home, key) in waiters {
        pops.run_on(home, move |pops| {
            wake_one(pops, &key);
        });
    }
}
