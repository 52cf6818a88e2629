//! The [members](protocol::broadcast_member) of broadcasting groups: whether their clients are present, and their removal.
//!
//! A member exists only as its [starts], offsets and in-flight messages. Its activity is kept in memory, so a restart or a
//! promotion gives each member another full idle time.

pub(super) mod starts;

use crate::pop::changes::log_and_apply;
use crate::pop::held_pops::PopKey;
use crate::pop::{PopShard, Pops, wakeups};
use metadata::error::Error;
use metadata::meta::OffsetsRemoved;
use metadata::meta::pop::PopEvent;
use metadata::pair_map::{Pair, PairMap};
use metadata::walk::walk;
use protocol::broadcast_member::parent_of;
use runtime::memory::Reservation;
use runtime::{Instant, TimeSlice};
use shard::context::PerCore;
use shard::deletion::remove_progress;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A proxy reports its clients every 10 s. This also leaves a client the time to reach another proxy.
const ABSENT_AFTER: Duration = Duration::from_secs(120);
const IDLE_MAX: Duration = Duration::from_secs(3600);
const SCAN_INTERVAL: Duration = Duration::from_secs(120);

/// When this core last had a sign of each member in each topic: a pop, a proxy's report, or the first scan that found it.
#[derive(Debug)]
pub(super) struct Members {
    seen: PairMap<Instant>,
    memory: Reservation,
}

/// What the cores know about a member in a topic.
#[derive(Clone, Copy, Debug)]
struct Presence {
    seen: Instant,
    is_stored: bool,
}

type Census = BTreeMap<Pair, Presence>;

impl Members {
    pub(super) fn new(memory: Reservation) -> Members {
        let seen = PairMap::default();
        Members { seen, memory }
    }

    pub(super) fn note(&mut self, topic: &str, member: &str) {
        *self.seen.get_or_insert_with(topic, member, Instant::now) = Instant::now();
        self.memory.set(self.seen.bytes());
    }

    /// Whether a member that has popped on this core has been removed since.
    pub(super) fn has_left(&self, key: &PopKey) -> bool {
        self.seen.get(&key.topic, &key.consumer_group).is_none()
    }

    fn forget(&mut self, topic: Option<&str>, member: Option<&str>) {
        self.seen.remove_matching(topic, member);
        self.memory.set(self.seen.bytes());
    }
}

/// Records that a proxy lists a member's client, which stays present however rarely it receives.
pub fn note_connected(pops: &Pops, topic: &str, member: &str) {
    if !pops.is_slave() && pops.tables.borrow().topic(topic).is_some() {
        pops.members.borrow_mut().note(topic, member);
    }
}

/// The members whose clients are present, by topic.
pub async fn present(pops: &Pops) -> BTreeMap<Arc<str>, Vec<Arc<str>>> {
    let (mut by_topic, mut slice) = (BTreeMap::<_, Vec<_>>::new(), TimeSlice::start());
    for ((topic, member), presence) in census(pops).await {
        if presence.seen.elapsed() < ABSENT_AFTER {
            by_topic.entry(topic).or_default().push(member);
        }
        slice.step().await;
    }
    by_topic
}

/// Removes all members of a deleted group.
///
/// # Errors
/// A commitlog rejects the records.
pub async fn remove_all(pops: &Pops, parent: &str) -> Result<(), Error> {
    let parent: Arc<str> = parent.into();
    let of_cores = pops.call_all(move |pops| {
        let mut members = Vec::new();
        for shard in pops.pop_shards() {
            members.extend(shard.consumer_offsets.borrow().members_of(&parent).map(str::to_owned));
        }
        members.retain(|member| is_member(&pops, member));
        std::future::ready(members)
    });
    remove(pops, of_cores.await.into_iter().flatten().collect()).await
}

/// Removes members from all topics, and ends their held pops.
///
/// # Errors
/// A commitlog rejects the records. The members then expire later.
pub async fn remove(pops: &Pops, members: BTreeSet<String>) -> Result<(), Error> {
    if members.is_empty() {
        return Ok(());
    }
    let members = Arc::new(members);
    // This comes first on all cores, because a held pop that is woken would otherwise create the offsets again.
    let forgotten = Arc::clone(&members);
    let forget = move |pops: Rc<Pops>| {
        let members = Arc::clone(&forgotten);
        async move {
            let mut slice = TimeSlice::start();
            for member in members.iter() {
                pops.members.borrow_mut().forget(None, Some(member));
                slice.step().await;
            }
        }
    };
    pops.call_all(forget).await;
    let removed = pops.call_all(move |pops| remove_here(pops, Arc::clone(&members)));
    removed.await.into_iter().collect()
}

async fn remove_here(pops: Rc<Pops>, members: Arc<BTreeSet<String>>) -> Result<(), Error> {
    let (mut batches, mut slice) = (BTreeMap::new(), TimeSlice::start());
    for member in members.iter() {
        for shard in pops.pop_shards().filter(|shard| shard.stores(None, member)) {
            batches.insert(shard.id, (shard, shard.remove_member(None, member)?));
        }
        let waiting = pops.interests.borrow_mut().remove_group(member);
        wakeups::wake_later(&pops, waiting);
        slice.step().await;
    }
    for (shard, batch) in batches.into_values() {
        shard.await_commit(batch).await?;
    }
    Ok(())
}

/// An imported group can have the name of a member.
fn is_member(pops: &Pops, group: &str) -> bool {
    parent_of(group).is_some() && pops.tables.borrow().group(group).is_none()
}

async fn census(pops: &Pops) -> Census {
    let (mut all, mut slice) = (Census::new(), TimeSlice::start());
    for (pair, presence) in pops.call_all(census_here).await.into_iter().flatten() {
        let known = all.entry(pair).or_insert(presence);
        known.seen = known.seen.max(presence.seen);
        known.is_stored |= presence.is_stored;
        slice.step().await;
    }
    all
}

async fn census_here(pops: Rc<Pops>) -> Census {
    let (mut census, mut slice, now) = (Census::new(), TimeSlice::start(), Instant::now());
    for shard in pops.pop_shards() {
        let offsets = shard.shard.offset_records().flat_map(|record| record.groups);
        let offsets = offsets.map(|one| (one.topic, one.consumer_group));
        let starts = Rc::clone(shard).member_starts().map(|one| (one.topic, one.member));
        for (topic, member) in offsets.chain(starts) {
            // A step of the walk may have listed a member that has left since.
            if is_member(&pops, &member) && shard.stores(Some(&topic), &member) {
                let seen = *pops
                    .members
                    .borrow_mut()
                    .seen
                    .get_or_insert_with(&topic, &member, || now);
                census.insert((topic.into(), member.into()), Presence { seen, is_stored: true });
            }
            slice.step().await;
        }
    }
    let all_seen = walk(|last: Option<&Pair>| {
        let members = pops.members.borrow();
        let (pair, &seen) = members.seen.after(last).next()?;
        Some((pair.clone(), [(pair.clone(), seen)]))
    });
    for (pair, seen) in all_seen {
        census.entry(pair).or_insert(Presence { seen, is_stored: false });
        slice.step().await;
    }
    let members = &mut *pops.members.borrow_mut();
    members.memory.set(members.seen.bytes());
    census
}

/// Frees the memory of absent members on all cores. One task per broker; never returns.
pub(super) async fn run(pops: Rc<Pops>) {
    loop {
        runtime::sleep(SCAN_INTERVAL).await;
        if pops.is_slave() {
            let forget = |pops: Rc<Pops>| async move { pops.members.borrow_mut().forget(None, None) };
            pops.call_all(forget).await;
            continue;
        }
        let mut absent = census(&pops).await;
        absent.retain(|_pair, presence| presence.seen.elapsed() >= ABSENT_AFTER);
        if !absent.is_empty() {
            let absent = Arc::new(absent);
            pops.call_all(move |pops| free_here(pops, Arc::clone(&absent))).await;
        }
    }
}

async fn free_here(pops: Rc<Pops>, absent: Arc<Census>) {
    let mut slice = TimeSlice::start();
    for ((topic, member), presence) in absent.iter() {
        let is_expired = presence.seen.elapsed() >= IDLE_MAX;
        for shard in pops.pop_shards().filter(|shard| shard.stores(Some(topic), member)) {
            // The next scan repeats what the log rejects.
            let _rejected = match is_expired {
                true => shard.remove_member(Some(topic), member).map(drop),
                false => shard.rewind_member(topic, member),
            };
        }
        let seen_here = pops.members.borrow().seen.get(topic, member).copied();
        if !presence.is_stored && seen_here <= Some(presence.seen) {
            pops.members.borrow_mut().forget(Some(topic), Some(member));
        }
        slice.step().await;
    }
}

impl PopShard {
    /// Whether this shard has state of a member, in one topic or in any.
    fn stores(&self, topic: Option<&str>, member: &str) -> bool {
        let offsets = self.consumer_offsets.borrow();
        let has_offsets = match topic {
            Some(topic) => offsets.offsets_of(topic, member).next().is_some(),
            None => offsets.topics_of(member).next().is_some(),
        };
        has_offsets || self.member_starts.borrow().has(topic, member)
    }

    fn remove_member(&self, topic: Option<&str>, member: &str) -> Result<engine::BatchId, Error> {
        let removed = OffsetsRemoved {
            topic: topic.map(str::to_owned),
            consumer_group: Some(member.to_owned()),
        };
        remove_progress(self, removed)
    }

    /// Replaces a member's due messages with the offset of the first, which takes a fifteenth of the memory. If its client
    /// returns, it receives them again.
    fn rewind_member(&self, topic: &str, member: &str) -> Result<(), Error> {
        let offsets = Vec::from_iter(self.consumer_offsets.borrow().offsets_of(topic, member));
        for (queue_id, queue_offset) in offsets {
            let progress = self.pop_progress((topic, member), queue_id);
            // Only the ledger knows the copy of a message whose original has expired.
            if progress.is_some_and(|progress| progress.invisible == 0)
                && self.appended_offsets(topic, queue_id).contains(&queue_offset)
            {
                let (since_ms, queue_offsets) = (runtime::wall_clock_ms(), Vec::new());
                // The acknowledgement removes the entry, which a reset alone would keep.
                let events = [
                    PopEvent::Begin { queue_offset, since_ms },
                    PopEvent::Acked { queue_offsets },
                ];
                log_and_apply(self, (topic, member, queue_id), &events)?;
            }
        }
        Ok(())
    }
}
