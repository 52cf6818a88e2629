//! A group's lag in one queue, for admin responses and metrics.
//!
//! A pop group's stored offset stays at its first unacknowledged message, while the group consumes later ones. The
//! distance from that offset to the end of the queue is therefore not its lag.

use crate::pop::PopShard;
use crate::pop::pop_ledger::QueueLedger;
use engine::QueueSlot;
use engine::archive::Backlog;
use metadata::pair_map::Pair;
use metadata::walk::walk;
use protocol::model::QueueId;
use runtime::TimeSlice;

/// The unconsumed messages of a pull or pop group in a queue.
#[derive(Clone, Copy, Debug)]
pub struct QueueLag {
    pub count: i64,
    /// The unconsumed messages that were pulled, or were popped and are still invisible.
    pub in_flight: i64,
    /// The queue offset of the oldest unconsumed message. A relocated message is below the start of the queue.
    pub oldest: Option<i64>,
    /// The messages that have never been delivered.
    pub undelivered: Backlog,
    pub popped: Option<PopProgress>,
}

/// The progress of a group that has unacknowledged messages in a queue.
#[derive(Clone, Copy, Debug)]
pub struct PopProgress {
    /// The offset of the first message that has never been delivered.
    pub next: i64,
    /// The messages before `next` that the group must still consume. An orderly group repeats those after its head.
    pub unfinished: i64,
    pub invisible: i64,
    pub is_orderly: bool,
    /// When the first unacknowledged message was first delivered, in Unix milliseconds.
    pub first_popped_at_ms: Option<i64>,
    /// Since when a redelivery has been due, in Unix milliseconds.
    pub due_since_ms: Option<i64>,
}

impl PopShard {
    /// The groups that have offsets in a topic, except deleted ones.
    #[must_use]
    pub fn existing_groups(&self, topic: &str) -> Vec<String> {
        let offsets = self.consumer_offsets.borrow();
        let groups = offsets.groups_of(topic);
        let existing = groups.filter(|group| !self.is_deleted_group(topic, group));
        existing.map(str::to_owned).collect()
    }

    /// The number of unacknowledged messages, except those of deleted groups.
    pub async fn awaited_in_flight(&self) -> usize {
        let counts = walk(|last: Option<&Pair>| {
            let ledger = self.pop_ledger.borrow();
            let (pair, queues) = ledger.queues_after(last)?;
            let count: usize = queues.values().map(QueueLedger::in_flight_count).sum();
            let is_awaited = count > 0 && !self.is_deleted_group(&pair.0, &pair.1);
            Some((pair.clone(), [if is_awaited { count } else { 0 }]))
        });
        let (mut sum, mut slice) = (0, TimeSlice::start());
        for count in counts {
            sum += count;
            slice.step().await;
        }
        sum
    }

    /// Returns `None` if the stored offset alone describes the group's progress.
    #[must_use]
    pub fn pop_progress(&self, (topic, group): (&str, &str), queue_id: QueueId) -> Option<PopProgress> {
        let (ledger, offsets) = (self.pop_ledger.borrow(), self.consumer_offsets.borrow());
        let queue = ledger.queue(topic, group, queue_id)?;
        // The ledger learns of a reset, or of a pull consumer's commit, only with the next pop.
        let is_current = queue.in_flight_count() > 0
            && offsets.offset(topic, group, queue_id) == Some(queue.first_unacked())
            && !offsets.is_reset_pending(topic, group, queue_id);
        let now_ms = runtime::wall_clock_ms();
        is_current.then(|| PopProgress {
            next: queue.next(),
            unfinished: i64::try_from(queue.unfinished_count()).unwrap_or(i64::MAX),
            invisible: i64::try_from(queue.invisible_count(now_ms)).unwrap_or(i64::MAX),
            is_orderly: queue.is_orderly(),
            first_popped_at_ms: queue.first_popped_at_ms(queue.first_unacked()),
            // A delivery that was restored after a crash has no time.
            due_since_ms: queue.first_deadline_ms().filter(|at_ms| (1..=now_ms).contains(at_ms)),
        })
    }

    /// A group without an offset has the whole queue as lag.
    pub async fn queue_lag(&self, (topic, group): (&str, &str), (queue_id, slot): (QueueId, QueueSlot)) -> QueueLag {
        let (min, max) = self.engine.bounds(slot);
        let stored = self.consumer_offsets.borrow().offset(topic, group, queue_id);
        if let Some(popped) = self.pop_progress((topic, group), queue_id) {
            let undelivered = self.engine.backlog(slot, popped.next.clamp(min.0, max.0)..max.0).await;
            return QueueLag {
                count: popped.unfinished + undelivered.count,
                in_flight: popped.invisible,
                oldest: stored,
                undelivered,
                popped: Some(popped),
            };
        }
        let next = stored.unwrap_or(0).clamp(min.0, max.0);
        let pulled = self.pull_offsets.borrow().get(group, slot.index()).clamp(next, max.0);
        let unconsumed = self.engine.backlog(slot, next..max.0).await;
        QueueLag {
            count: unconsumed.count,
            in_flight: self.engine.backlog(slot, next..pulled).await.count,
            oldest: (unconsumed.count > 0).then_some(unconsumed.first),
            undelivered: self.engine.backlog(slot, pulled..max.0).await,
            popped: None,
        }
    }
}
