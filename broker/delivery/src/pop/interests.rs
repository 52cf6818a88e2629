//! The pops that a core must notify when one of its queues may have a message for them.
//!
//! A new message wakes only the groups that can take it. Others ignore it, and advance their consumer offset later, past
//! many messages at once.

use crate::filters::match_arrival;
#[cfg(test)]
use crate::pop::counted_map::SplitMap;
use crate::pop::held_pops::PopKey;
use crate::pop::idle_queues::{QueueState, Watch};
use bytes::Bytes;
use engine::Arrival;
use filter::Filter;
use metadata::name_index::NameIndex;
#[cfg(not(test))]
use metadata::split_map::SplitMap;
use protocol::lite_topic;
use protocol::model::ShardId;
use runtime::TimeSlice;
use runtime::collections::{HashMap, hash_map};
use shard::map::QueueKey;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

/// The most messages of a queue that a group ignores without a wakeup.
pub(super) const IGNORED_MAX: u16 = 128;

/// The number of messages after which the interest of an absent group is removed.
const ABSENT_MAX: u16 = 8;

/// The cores to notify, each with the key of its pops.
pub(super) type Waiters = Vec<(usize, PopKey)>;

/// The registration of the pops with one key for one queue.
#[derive(Debug)]
pub(super) struct Interest {
    /// The core that holds the pops.
    core: usize,
    /// The watch of the pops, and the index of the queue's state in it.
    watch: Option<(Weak<Watch>, usize)>,
    filter: Option<Arc<Filter>>,
    mode: Mode,
    /// The number of further messages that may be ignored.
    patience: u16,
    has_ignored: bool,
    /// The [`Interests::commits`] of the last wakeup.
    woken_in: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A message that matches the filter causes a wakeup.
    Waiting,
    /// The group cannot take a new message before it has acknowledged earlier ones.
    Blocked,
    /// The last wakeup found no pop, and the queue is ready. The entry stays for a while, because most groups return.
    Absent,
}

impl Interest {
    pub(super) fn new(core: usize, watch: Option<(&Arc<Watch>, usize)>, mode: Mode, patience: u16) -> Interest {
        Interest {
            core,
            filter: watch.and_then(|(watch, _index)| watch.filter.clone()),
            watch: watch.map(|(watch, index)| (Arc::downgrade(watch), index)),
            mode,
            patience,
            has_ignored: false,
            woken_in: 0,
        }
    }

    /// Returns `None` if the pops have no watch, or have replaced it.
    fn with_state<T>(&self, work: impl FnOnce(&QueueState) -> T) -> Option<T> {
        let (watch, index) = self.watch.as_ref()?;
        Some(work(watch.upgrade()?.state(*index)))
    }

    fn wake(&mut self, key: &PopKey, waiters: &mut Waiters) {
        if self.mode != Mode::Absent {
            self.mode = Mode::Waiting;
            self.with_state(QueueState::set_ready);
            waiters.push((self.core, key.clone()));
        }
    }

    /// Counts a message that the pops do not take. Returns false if there are too many.
    fn ignore(&mut self) -> bool {
        if !std::mem::replace(&mut self.has_ignored, true) {
            self.with_state(QueueState::note_ignored);
        }
        self.patience = self.patience.saturating_sub(1);
        self.patience > 0
    }
}

/// The interests in the queues of one core.
#[derive(Debug, Default)]
pub(super) struct Interests {
    queues: SplitMap<QueueKey, HashMap<PopKey, Interest>>,
    /// The shard and slot of each interest, by topic or parent topic.
    by_topic: NameIndex<(ShardId, usize)>,
    by_group: NameIndex<(ShardId, usize)>,
    /// The shard and slot of the queues in which a waiting group has begun to ignore messages.
    ignoring: BTreeSet<(ShardId, usize)>,
    /// Numbers the calls of [`Interests::on_messages`]; never 0 during one.
    commits: u32,
}

impl Interests {
    /// Registers an interest. Returns true if it replaces that of another watch that is still in use, whose pops must
    /// then poll again.
    pub(super) fn note(&mut self, queue: QueueKey, key: &PopKey, interest: Interest) -> bool {
        let interested = self.queues.get_or_insert_with(&queue, || (queue, hash_map()));
        let Some(known) = interested.get_mut(key) else {
            interested.insert(key.clone(), interest);
            self.by_topic.add(owning_topic(key), (queue.shard, queue.slot));
            self.by_group.add(&key.consumer_group, (queue.shard, queue.slot));
            return false;
        };
        let address = |interest: &Interest| interest.watch.as_ref().map(|(watch, _index)| watch.as_ptr());
        let is_displaced = address(known) != address(&interest) && known.with_state(QueueState::set_ready).is_some();
        *known = interest;
        is_displaced
    }

    /// Records that a wakeup has found no pop. If a poll has made the queue idle since, later pops rely on the interest.
    pub(super) fn note_absent(&mut self, queue: QueueKey, key: &PopKey) {
        let interest = self
            .queues
            .get_mut(&queue)
            .and_then(|interested| interested.get_mut(key));
        if let Some(interest) = interest.filter(|interest| interest.with_state(QueueState::is_ready) != Some(false)) {
            (interest.mode, interest.patience) = (Mode::Absent, ABSENT_MAX);
        }
    }

    /// Returns the pops to wake for the messages of one group commit, each at most once per queue. `record_of` reads a
    /// message from memory.
    ///
    /// Sends wait meanwhile, so filters by properties are evaluated only for one time slice. The remaining groups are
    /// woken, and their pops evaluate the filters in tasks of their own.
    pub(super) fn on_messages(
        &mut self,
        shard: ShardId,
        arrivals: &[Arrival],
        record_of: impl Fn(&Arrival) -> Option<Bytes>,
    ) -> Vec<(QueueKey, Waiters)> {
        let mut woken = Vec::new();
        if self.queues.is_empty() {
            return woken;
        }
        self.commits = self.commits.checked_add(1).unwrap_or(1);
        let mut slice = None;
        let mut is_late =
            |filter: &Filter| filter.reads_properties() && slice.get_or_insert_with(TimeSlice::start).is_over();
        for run in arrivals.chunk_by(|before, after| before.queue == after.queue) {
            let slot = run[0].queue.index();
            let waiters = self.on_run(QueueKey { shard, slot }, run, &record_of, &mut is_late);
            if !waiters.is_empty() {
                woken.push((QueueKey { shard, slot }, waiters));
            }
        }
        woken
    }

    fn on_run(
        &mut self,
        queue: QueueKey,
        run: &[Arrival],
        record_of: &impl Fn(&Arrival) -> Option<Bytes>,
        is_late: &mut impl FnMut(&Filter) -> bool,
    ) -> Waiters {
        let (mut waiters, mut departed, mut begins_to_ignore) = (Vec::new(), Vec::new(), false);
        let Some(interested) = self.queues.get_mut(&queue) else {
            return waiters;
        };
        for arrival in run {
            let mut is_settled = true;
            match_arrival(arrival, record_of, |matches| {
                for (key, interest) in interested.iter_mut().filter(|(_key, one)| one.woken_in != self.commits) {
                    let may_match = |filter: &Filter| is_late(filter) || matches(filter);
                    let is_wanted = interest.mode == Mode::Waiting && interest.filter.as_deref().is_none_or(may_match);
                    begins_to_ignore |= !is_wanted && interest.mode == Mode::Waiting && !interest.has_ignored;
                    if !is_wanted && interest.ignore() {
                        is_settled = false;
                        continue;
                    }
                    interest.woken_in = self.commits;
                    interest.wake(key, &mut waiters);
                    if interest.mode == Mode::Absent {
                        departed.push(key.clone());
                    }
                }
            });
            if is_settled {
                break;
            }
        }
        if begins_to_ignore {
            self.ignoring.insert((queue.shard, queue.slot));
        }
        for key in departed {
            self.remove(queue, &key);
        }
        waiters
    }

    pub(super) fn has_ignoring(&self) -> bool {
        !self.ignoring.is_empty()
    }

    /// Returns the queues in which groups have begun to ignore messages since the last call.
    pub(super) fn take_ignoring(&mut self) -> impl Iterator<Item = QueueKey> + use<> {
        let queues = std::mem::take(&mut self.ignoring).into_iter();
        queues.map(|(shard, slot)| QueueKey { shard, slot })
    }

    /// Returns the pops to wake so that their groups pass the ignored messages. A notification passes none.
    pub(super) fn on_ignored_due(&mut self, queue: QueueKey) -> Waiters {
        self.wake_if(queue, |key, one| {
            one.has_ignored && one.mode == Mode::Waiting && !key.is_notification
        })
    }

    /// Returns the pops to wake after any other change of a queue: those of one group, or of all.
    pub(super) fn on_change(&mut self, queue: QueueKey, group: Option<&str>) -> Waiters {
        self.wake_if(queue, |key, _interest| {
            group.is_none_or(|group| *key.consumer_group == *group)
        })
    }

    fn wake_if(&mut self, queue: QueueKey, is_affected: impl Fn(&PopKey, &Interest) -> bool) -> Waiters {
        let mut waiters = Vec::new();
        for (key, interest) in self.queues.get_mut(&queue).into_iter().flatten() {
            if is_affected(key, interest) {
                interest.wake(key, &mut waiters);
            }
        }
        waiters
    }

    /// Removes the interests in a deleted topic and its lite topics, and returns their pops.
    pub(super) fn remove_topic(&mut self, topic: &str) -> Waiters {
        let queues = self.by_topic.take(topic).collect();
        self.take_if(queues, |key| owning_topic(key) == topic)
    }

    /// Removes the interests of a deleted group, and returns their pops.
    pub(super) fn remove_group(&mut self, group: &str) -> Waiters {
        let queues = self.by_group.take(group).collect();
        self.take_if(queues, |key| *key.consumer_group == *group)
    }

    /// Removes the interests in a released queue, and returns their pops.
    pub(super) fn remove_queue(&mut self, queue: QueueKey) -> Waiters {
        self.take_if(vec![(queue.shard, queue.slot)], |_key| true)
    }

    fn take_if(&mut self, queues: Vec<(ShardId, usize)>, is_deleted: impl Fn(&PopKey) -> bool) -> Waiters {
        let mut waiters = Vec::new();
        for (shard, slot) in queues {
            let queue = QueueKey { shard, slot };
            let keys = self.queues.get(&queue).into_iter().flat_map(HashMap::keys);
            for key in keys.filter(|key| is_deleted(key)).cloned().collect::<Vec<_>>() {
                if let Some(mut interest) = self.remove(queue, &key) {
                    interest.wake(&key, &mut waiters);
                }
            }
        }
        waiters
    }

    fn remove(&mut self, queue: QueueKey, key: &PopKey) -> Option<Interest> {
        let interested = self.queues.get_mut(&queue)?;
        let interest = interested.remove(key)?;
        self.by_topic.remove(owning_topic(key), (queue.shard, queue.slot));
        self.by_group.remove(&key.consumer_group, (queue.shard, queue.slot));
        metadata::split_map::trim(interested);
        if interested.is_empty() {
            self.queues.remove(&queue);
        }
        Some(interest)
    }
}

/// The topic whose deletion ends an interest.
fn owning_topic(key: &PopKey) -> &str {
    lite_topic::of_light_queue(&key.topic).map_or(&key.topic, |(parent, _lite_topic)| parent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pop::counted_map::visits;

    fn queue(slot: usize) -> QueueKey {
        QueueKey {
            shard: ShardId::ZERO,
            slot,
        }
    }

    fn key(topic: &str, group: &str) -> PopKey {
        PopKey {
            topic: topic.into(),
            consumer_group: group.into(),
            queue_id: -1,
            is_notification: false,
            lite_client: None,
        }
    }

    fn waiting(core: usize) -> Interest {
        Interest::new(core, None, Mode::Waiting, IGNORED_MAX)
    }

    #[test]
    fn a_deletion_removes_only_the_interests_of_its_topic_or_group() {
        let mut interests = Interests::default();
        for (slot, topic, group) in [
            (0, "T", "g"),
            (0, "T", "g"),
            (0, "T", "h"),
            (1, "%LMQ%$T$a", "h"),
            (2, "U", "h"),
        ] {
            interests.note(queue(slot), &key(topic, group), waiting(3));
        }
        interests.remove_group("g");
        assert_eq!(interests.on_change(queue(0), None), [(3, key("T", "h"))]);
        interests.remove_topic("T");
        assert!(interests.queues.len() == 1 && interests.on_change(queue(2), None).len() == 1);
        interests.remove_queue(queue(2));
        assert!(interests.queues.is_empty() && interests.by_topic.is_empty() && interests.by_group.is_empty());
    }

    #[test]
    fn a_wakeup_or_deletion_visits_no_interests_of_other_topics() {
        let [few, many] = [100, 1_000].map(|count| {
            let mut interests = Interests::default();
            for slot in 0..count {
                interests.note(queue(slot), &key(&format!("T{slot}"), &format!("g{slot}")), waiting(0));
            }
            let visited = visits(|| {
                assert_eq!(interests.on_change(queue(0), None).len(), 1);
                interests.remove_topic("T1");
                interests.remove_group("g2");
            });
            assert_eq!(interests.queues.len(), count - 2);
            visited
        });
        assert_eq!(few, many);
    }

    #[test]
    fn a_wakeup_without_a_pop_ends_the_interest_only_in_its_queue_and_only_if_that_is_ready() {
        use crate::pop::idle_queues::{Idle, Watcher, Watches};
        let (key, now, mut interests) = (key("T", "g"), runtime::Instant::now(), Interests::default());
        let (watch, _is_first) = Watches::default().for_poll(&Watcher {
            core: 0,
            key: &key,
            filter: &None,
            read_queues: 3,
            rewinds: 0,
            deadline: now,
            now,
            now_ms: 0,
        });
        for slot in 0..3 {
            let interest = Interest::new(0, Some((&watch, slot)), Mode::Waiting, IGNORED_MAX);
            interests.note(queue(slot), &key, interest);
        }
        watch.state(1).set_idle(Idle {
            until_ms: i64::MAX,
            holder: 0,
            is_blocked: false,
        });
        (1..3).for_each(|slot| interests.note_absent(queue(slot), &key));
        assert_eq!(
            [0, 1, 2].map(|slot| interests.on_change(queue(slot), None).len()),
            [1, 1, 0]
        );
        assert!(watch.state(1).is_ready());
    }
}
