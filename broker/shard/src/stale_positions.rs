//! The state with which a shard recognizes the positions of consumers that predate a loss or a reset.
//!
//! After a master has lost the end of its log, new messages get the offsets of the lost ones. A consumer that kept
//! running would skip them, because its position looks valid again once the queue has grown. [`readers`] has the rules.

mod readers;

pub use readers::{ReaderId, Situation, Verdict};

use engine::Position;
use metadata::by_queue::ByQueue;
use metadata::meta::{LossPoint, OffsetsRemoved, Redirects};
use metadata::pair_map::{Pair, PairMap};
use protocol::model::QueueId;
use readers::Readers;
use runtime::Instant;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A topic, a consumer group and a queue.
pub type GroupQueue<'a> = (&'a str, &'a str, QueueId);

/// The loss point of one shard, and the readers that are being checked.
#[derive(Debug, Default)]
pub struct StalePositions {
    point: Option<LossPoint>,
    /// How long the shard has served clients in the current window.
    served_for: Duration,
    pairs: PairMap<ByQueue<Readers>>,
    /// The pairs that have had logged positions in this window, so that a snapshot need not visit the others.
    redirected: PairMap<()>,
    /// The memory that the values of `pairs` own.
    reader_bytes: usize,
}

impl StalePositions {
    #[must_use]
    pub fn point(&self) -> Option<LossPoint> {
        self.point
    }

    #[must_use]
    pub fn in_window(&self) -> bool {
        self.point.is_some_and(|point| point.in_window)
    }

    /// False for a shard that has had no recent loss or reset.
    #[must_use]
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.point.is_some() || !self.pairs.is_empty()
    }

    /// Whether anything will expire.
    pub(crate) fn has_deadline(&self) -> bool {
        self.in_window() || !self.pairs.is_empty()
    }

    pub(crate) fn is_tracked(&self, key: GroupQueue<'_>) -> bool {
        self.get(key).is_some()
    }

    /// A point that is in its window begins the window again. No reader is trusted then, because it may mark a new loss.
    pub(crate) fn set_point(&mut self, point: LossPoint) {
        if point.in_window {
            let continues = self.in_window();
            if !continues {
                self.redirected = PairMap::default();
            }
            (self.served_for, self.reader_bytes) = (Duration::ZERO, 0);
            for readers in self.pairs.values_mut().flat_map(ByQueue::values_mut) {
                readers.distrust();
                if !continues {
                    readers.redirected_from.clear();
                }
                self.reader_bytes += readers.bytes();
            }
        }
        self.point = Some(point);
    }

    /// Adds to the time of service, and returns the point if its window ends with that.
    pub(crate) fn serve_for(&mut self, time: Duration, window: Duration) -> Option<LossPoint> {
        let point = self.point.as_mut().filter(|point| point.in_window)?;
        self.served_for += time;
        point.in_window = self.served_for < window;
        (!point.in_window).then_some(*point)
    }

    /// Forgets a point whose window has ended and whose messages are deleted.
    pub(crate) fn forget_point_below(&mut self, log_start: Position) {
        self.point
            .take_if(|point| !point.in_window && point.position < log_start);
    }

    /// The cached [`Situation::start`].
    pub(crate) fn start(&self, key: GroupQueue<'_>) -> Option<i64> {
        self.get(key)?.start
    }

    /// Also returns a record if the pull has added a position that must be logged.
    pub(crate) fn check_pull(
        &mut self,
        key: GroupQueue<'_>,
        reader: ReaderId,
        (from, consumed): (i64, Option<i64>),
        at: &Situation,
    ) -> (Verdict, Option<Redirects>) {
        let (verdict, changed) = self.update(key, at.has_room, |readers| {
            readers.start = readers.start.or(at.start);
            let known = readers.redirected_from.len();
            let verdict = readers.check_pull(reader, from, consumed, at);
            let is_changed = readers.redirected_from.len() > known;
            (verdict, is_changed.then(|| record(key, readers)))
        });
        if changed.is_some() {
            self.redirected.get_or_default(key.0, key.1);
        }
        (verdict, changed)
    }

    /// Whether a commit may take effect.
    pub(crate) fn check_commit(&mut self, key: GroupQueue<'_>, reader: ReaderId, offset: i64, at: &Situation) -> bool {
        self.update(key, at.has_room, |readers| {
            readers.start = readers.start.or(at.start);
            readers.check_commit(reader, offset, at)
        })
    }

    /// Records the `nextBeginOffset` of a response.
    pub fn note_response(&mut self, key: GroupQueue<'_>, reader: ReaderId, next: i64) {
        self.update(key, false, |readers| readers.note_response(reader, next));
    }

    /// Trusts the target of an operator's reset. Returns a record if that has cleared logged positions.
    pub(crate) fn trust_reset(&mut self, key: GroupQueue<'_>, target: i64, has_room: bool) -> Option<Redirects> {
        self.update(key, has_room && self.in_window(), |readers| {
            readers.start = Some(target);
            let cleared = std::mem::take(&mut readers.redirected_from);
            (!cleared.is_empty()).then(|| record(key, readers))
        })
    }

    /// Ignores commits of the positions `old` until the group pulls from `target`, for a limited time.
    pub(crate) fn guard_reset(&mut self, key: GroupQueue<'_>, old: RangeInclusive<i64>, target: i64, has_room: bool) {
        self.update(key, has_room, |readers| {
            readers.guard_reset(old, target, Instant::now())
        });
    }

    pub(crate) fn apply(&mut self, record: &Redirects) {
        if self.in_window() {
            let key = (&*record.topic, &*record.consumer_group, record.queue_id);
            self.update(key, true, |readers| readers.redirected_from.clone_from(&record.from));
            self.redirected.get_or_default(key.0, key.1);
        }
    }

    pub(crate) fn remove(&mut self, removed: &OffsetsRemoved) {
        let (topic, group) = (removed.topic.as_deref(), removed.consumer_group.as_deref());
        for queues in self.pairs.remove_matching(topic, group) {
            self.reader_bytes -= bytes_of(&queues);
        }
        self.redirected.remove_matching(topic, group);
    }

    /// One step of a [`metadata::walk`] over the logged positions.
    pub(crate) fn records_after(&self, last: Option<&Pair>) -> Option<(Pair, Vec<Redirects>)> {
        let (pair, ()) = self.redirected.after(last).next().filter(|_pair| self.in_window())?;
        let queues = self.pairs.get(&pair.0, &pair.1).into_iter().flat_map(ByQueue::entries);
        let listed = queues.filter(|(_queue_id, readers)| !readers.redirected_from.is_empty());
        let records = listed.map(|(queue_id, readers)| record((&pair.0, &pair.1, *queue_id), readers));
        Some((pair.clone(), records.collect()))
    }

    /// After the window, removes the expired state of the pair that follows `last`, and returns that pair.
    pub(crate) fn expire_after(&mut self, last: Option<&Pair>, window: Duration) -> Option<Pair> {
        let (pair, _queues) = self.pairs.after(last).next().filter(|_entry| !self.in_window())?;
        let (pair, now) = (pair.clone(), Instant::now());
        self.redirected.remove(&pair.0, &pair.1);
        let queues = self.pairs.get_mut(&pair.0, &pair.1)?;
        self.reader_bytes -= bytes_of(queues);
        queues.retain(|readers| readers.expire(window, now));
        self.reader_bytes += bytes_of(queues);
        if queues.entries().is_empty() {
            self.pairs.remove(&pair.0, &pair.1);
        }
        Some(pair)
    }

    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.pairs.bytes() + self.reader_bytes + self.redirected.bytes()
    }

    fn get(&self, (topic, group, queue_id): GroupQueue<'_>) -> Option<&Readers> {
        self.pairs.get(topic, group)?.get(queue_id)
    }

    /// Unless `may_add` is set, a queue without an entry is decided with an empty one that is not kept.
    fn update<T>(&mut self, key: GroupQueue<'_>, may_add: bool, change: impl FnOnce(&mut Readers) -> T) -> T {
        if !may_add && !self.is_tracked(key) {
            return change(&mut Readers::default());
        }
        let (readers, is_new) = self.pairs.get_or_default(key.0, key.1).get_or_default(key.2);
        self.reader_bytes -= if is_new { 0 } else { readers.bytes() };
        let result = change(readers);
        self.reader_bytes += readers.bytes();
        result
    }
}

fn bytes_of(queues: &ByQueue<Readers>) -> usize {
    queues
        .entries()
        .iter()
        .map(|(_queue_id, readers)| readers.bytes())
        .sum()
}

fn record((topic, group, queue_id): GroupQueue<'_>, readers: &Readers) -> Redirects {
    Redirects {
        topic: topic.to_owned(),
        consumer_group: group.to_owned(),
        queue_id,
        from: readers.redirected_from.clone(),
    }
}
