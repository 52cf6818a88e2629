//! Passes the changes of a queue from its home core to the cores whose pops have an interest in it.

use crate::pop::Pops;
use crate::pop::interests::Waiters;
use crate::pop::requests::wake_one;
use engine::Arrival;
use shard::checked_engine::CheckedEngine;
use shard::context::PerCore;
use shard::map::QueueKey;
use std::rc::Rc;

/// Wakes the held pops that can take one of the messages of a group commit.
pub(super) fn on_messages(pops: &Rc<Pops>, engine: &CheckedEngine, arrivals: &[Arrival]) {
    let record_of = |arrival: &Arrival| engine.unchecked().record_of(arrival);
    let woken = pops
        .interests
        .borrow_mut()
        .on_messages(engine.id(), arrivals, record_of);
    for (queue, waiters) in woken {
        wake(pops, queue, waiters);
    }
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
