//! What pop consumers have in hand: a table a shard, for the queues that call the shard home.
//!
//! The table decides nothing that is not an event ([`PopEvent`]), and changes by events alone. The events go to the shard's log; a
//! start and a slave take them back in their order and have the same table.
//!
//! A queue stands here only while a group has something of it in hand. Otherwise all there is to know is the group's consumer
//! offset, which is always the first message that is not done: pull consumers can go on from there, and the other way round.

mod queue;
#[cfg(test)]
mod tests;

pub use queue::{Claim, QueueLedger};

use metadata::meta::pop::{PopChange, PopEvent};
use protocol::model::QueueId;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::collections::BTreeMap;

/// Most messages in one record of a snapshot.
const SNAPSHOT_MESSAGES: usize = 2048;
/// Smaller differences between the wall clock and the monotonic clock are not taken for a step.
const CLOCK_STEP_MIN_MS: i64 = 100;

type Queues = BTreeMap<QueueId, QueueLedger>;

/// What groups have in hand of the queues of one shard.
#[derive(Debug)]
pub struct PopLedger {
    /// Topic, then consumer group.
    topics: HashMap<String, HashMap<String, Queues>>,
    in_hand: usize,
    known_since_ms: i64,
    /// Both clocks at the last [`PopLedger::observe_clock`].
    clock: Option<(i64, Instant)>,
    /// The latest pop time applied since the last clock step.
    latest_pop_ms: i64,
    removals: u64,
}

impl Default for PopLedger {
    fn default() -> Self {
        PopLedger {
            topics: hash_map(),
            in_hand: 0,
            known_since_ms: 0,
            clock: None,
            latest_pop_ms: 0,
            removals: 0,
        }
    }
}

impl PopLedger {
    /// What a group has in hand of a queue; `None` if nothing.
    #[must_use]
    pub fn queue(&self, topic: &str, consumer_group: &str, queue_id: QueueId) -> Option<&QueueLedger> {
        self.topics.get(topic)?.get(consumer_group)?.get(&queue_id)
    }

    /// Topics of which any group has something in hand.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Topic, group and queue of every entry.
    pub fn queues(&self) -> impl Iterator<Item = (&str, &str, QueueId, &QueueLedger)> {
        self.topics.iter().flat_map(|(topic, groups)| {
            groups.iter().flat_map(move |(group, queues)| {
                let entry = move |(&queue_id, queue)| (topic.as_str(), group.as_str(), queue_id, queue);
                queues.iter().map(entry)
            })
        })
    }

    /// Whether any group has a message of the topic in flight.
    #[must_use]
    pub fn has_in_flight(&self, topic: &str) -> bool {
        let groups = self.topics.get(topic).into_iter().flat_map(|groups| groups.values());
        groups.flat_map(Queues::values).any(|queue| queue.in_hand() > 0)
    }

    /// How many topics and groups have been removed. A task compares it across a read, so that it does not bring one back.
    #[must_use]
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Detects that the wall clock has stepped back, here or against the clock that logged the pops, and moves the deadlines with it.
    pub fn observe_clock(&mut self, now_ms: i64, now: Instant) {
        let step_ms = self.clock.replace((now_ms, now)).map_or(0, |(before_ms, before)| {
            let elapsed_ms = i64::try_from((now - before).as_millis()).unwrap_or(i64::MAX);
            before_ms.saturating_add(elapsed_ms).saturating_sub(now_ms).max(0)
        });
        if step_ms.max(self.latest_pop_ms.saturating_sub(now_ms)) < CLOCK_STEP_MIN_MS {
            return;
        }
        self.latest_pop_ms = now_ms;
        let groups = self.topics.values_mut().flat_map(|groups| groups.values_mut());
        for queue in groups.flat_map(Queues::values_mut) {
            queue.follow_clock(step_ms, now_ms);
        }
    }

    /// Messages that all groups have in hand.
    #[must_use]
    pub fn in_hand(&self) -> usize {
        self.in_hand
    }

    /// Since when nothing can have been handed out that is not here, milliseconds since 1970.
    #[must_use]
    pub fn known_since_ms(&self) -> i64 {
        self.known_since_ms
    }

    /// The shard's log has just been taken back, or a master's record has come: what was handed out before may have been lost with
    /// the end of a log.
    pub fn know_since(&mut self, now_ms: i64) {
        self.known_since_ms = now_ms;
    }

    /// Takes a change over: one that was decided just now, or a record of one. Gives the first message that is not done, if the change
    /// says where that is.
    pub fn apply(&mut self, change: &PopChange) -> Option<i64> {
        let queues = self
            .topics
            .entry_ref(change.topic.as_str())
            .or_insert_with(hash_map)
            .entry_ref(change.consumer_group.as_str())
            .or_default();
        let mut first_not_done = None;
        for event in &change.events {
            if let PopEvent::Out(out) = event {
                self.latest_pop_ms = self.latest_pop_ms.max(out.popped_at_ms);
            }
            if matches!(event, PopEvent::Done { .. } | PopEvent::Carried { .. })
                && !queues.contains_key(&change.queue_id)
            {
                // All of the queue was done before.
                continue;
            }
            let queue = queues.entry(change.queue_id).or_default();
            self.in_hand = self.in_hand.saturating_sub(queue.in_hand());
            queue.apply(event);
            self.in_hand += queue.in_hand();
            first_not_done = Some(queue.first_not_done());
            // One that has just been sent elsewhere must know since when.
            if queue.in_hand() == 0 && !matches!(event, PopEvent::Begin { .. }) {
                queues.remove(&change.queue_id);
            }
        }
        if queues.is_empty() {
            self.forget_empty(&change.topic, &change.consumer_group);
        }
        first_not_done
    }

    fn forget_empty(&mut self, topic: &str, consumer_group: &str) {
        if let Some(groups) = self.topics.get_mut(topic) {
            groups.remove(consumer_group);
            if groups.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// Forgets what was in hand of a topic, of a group, or of a group in a topic; `None` stands for each. Their consumer offsets are gone too.
    pub fn remove(&mut self, topic: Option<&str>, consumer_group: Option<&str>) {
        let is_meant = |asked: Option<&str>, name: &str| asked.is_none_or(|asked| asked == name);
        self.removals += 1;
        let mut removed = 0;
        self.topics.retain(|name, groups| {
            if is_meant(topic, name) {
                for (_group, queues) in groups.extract_if(|group, _queues| is_meant(consumer_group, group)) {
                    removed += queues.values().map(QueueLedger::in_hand).sum::<usize>();
                }
            }
            !groups.is_empty()
        });
        self.in_hand = self.in_hand.saturating_sub(removed);
    }

    /// Everything, as changes that make the same table of an empty one; for a checkpoint.
    #[must_use]
    pub fn snapshot(&self) -> Vec<PopChange> {
        let mut changes = Vec::new();
        for (topic, groups) in &self.topics {
            for (consumer_group, queues) in groups {
                for (&queue_id, queue) in queues {
                    changes.extend(queue.snapshot(SNAPSHOT_MESSAGES).into_iter().map(|events| PopChange {
                        topic: topic.clone(),
                        consumer_group: consumer_group.clone(),
                        queue_id,
                        events,
                    }));
                }
            }
        }
        changes
    }
}
