//! The [members](protocol::broadcast_member) of broadcasting groups: where they start, and when they expire.
//!
//! A member exists only as its offsets and in-flight messages. Its activity is kept in memory, so a restart or a
//! promotion gives each member another full idle time.

use crate::pop::held_pops::PopKey;
use crate::pop::{PopShard, Pops};
use engine::{Boundary, QueueBounds, QueueSlot};
use metadata::error::Error;
use metadata::meta::OffsetsRemoved;
use protocol::broadcast_member::parent_of;
use protocol::model::QueueOffset;
use runtime::{Instant, TimeSlice};
use shard::context::PerCore;
use shard::deletion::remove_progress;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(3600);
const SCAN_INTERVAL: Duration = Duration::from_secs(120);

/// The activity of members. Only those with offsets are listed, so the budget of the offsets bounds it.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The members that pop on this core, by name and topic.
    polling: BTreeMap<(Arc<str>, Arc<str>), Polling>,
    /// When the members with offsets on this core were last known to pop, on any core.
    seen: BTreeMap<String, Instant>,
}

#[derive(Debug)]
struct Polling {
    /// The time of the first receive, which a proxy that restarts has lost.
    since_ms: i64,
    latest: Instant,
}

impl Members {
    pub(super) fn note_pop(&mut self, key: &PopKey, since_ms: i64) {
        let name = (Arc::clone(&key.consumer_group), Arc::clone(&key.topic));
        let latest = Instant::now();
        self.polling.entry(name).or_insert(Polling { since_ms, latest }).latest = latest;
    }

    pub(super) fn since_ms(&self, key: &PopKey) -> Option<i64> {
        let name = (Arc::clone(&key.consumer_group), Arc::clone(&key.topic));
        Some(self.polling.get(&name)?.since_ms)
    }

    /// Forgets the idle members, and returns those that have popped since a time.
    fn popped_since(&mut self, time: Instant) -> BTreeSet<Arc<str>> {
        self.polling
            .retain(|_name, polling| polling.latest.elapsed() < IDLE_MAX);
        let recent = self.polling.iter().filter(|(_name, polling)| polling.latest >= time);
        recent.map(|((member, _topic), _polling)| Arc::clone(member)).collect()
    }
}

impl PopShard {
    /// The offset of the first message that was stored at or after a member's first receive.
    pub(super) async fn first_offset_since(&self, queue: QueueSlot, since_ms: i64) -> Result<i64, Error> {
        let failed = |error| Error::store("finding the first offset by time", &error);
        let QueueBounds { min, max, .. } = self.engine.queue_bounds(queue);
        // Most members start after the last message, which saves a search through the whole queue.
        let last = self.engine.store_time_of(queue, QueueOffset(max.0 - 1));
        if min == max
            || last
                .await
                .map_err(failed)?
                .is_some_and(|stored_ms| stored_ms < since_ms)
        {
            return Ok(max.0);
        }
        let found = self.engine.offset_by_time(queue, since_ms, Boundary::Lower).await;
        Ok(found.map_err(failed)?.0)
    }
}

/// Removes the progress of idle members. One task per core; never returns.
pub(super) async fn run(pops: Rc<Pops>) {
    let mut scanned = Instant::now();
    loop {
        runtime::sleep(SCAN_INTERVAL).await;
        let previous = std::mem::replace(&mut scanned, Instant::now());
        let polling = Arc::new(pops.members.borrow_mut().popped_since(previous));
        for core in (0..pops.map.cores()).filter(|_core| !polling.is_empty()) {
            let polling = Arc::clone(&polling);
            pops.run_on(core, move |pops| {
                let (seen, now) = (&mut pops.members.borrow_mut().seen, Instant::now());
                for member in polling.iter() {
                    seen.get_mut(&**member).into_iter().for_each(|time| *time = now);
                }
            });
        }
        if pops.is_slave() {
            pops.members.borrow_mut().seen.clear();
        } else {
            expire(&pops).await;
        }
    }
}

async fn expire(pops: &Pops) {
    let (mut present, mut slice) = (BTreeSet::new(), TimeSlice::start());
    for shard in pops.pop_shards() {
        for offsets in shard.shard.offset_records().flat_map(|record| record.groups) {
            if parent_of(&offsets.consumer_group).is_some() {
                present.insert(offsets.consumer_group);
            }
            slice.step().await;
        }
    }
    pops.members
        .borrow_mut()
        .seen
        .retain(|member, _time| present.contains(member));
    for member in present {
        let seen = *pops
            .members
            .borrow_mut()
            .seen
            .entry(member.clone())
            .or_insert_with(Instant::now);
        // An imported group can have such a name.
        if seen.elapsed() >= IDLE_MAX + SCAN_INTERVAL && pops.tables.borrow().group(&member).is_none() {
            for shard in pops.pop_shards() {
                let removed = OffsetsRemoved {
                    topic: None,
                    consumer_group: Some(member.clone()),
                };
                // The next scan repeats what the log rejects.
                let _rejected = remove_progress(shard, removed);
            }
        }
        slice.step().await;
    }
}
