//! The order in which a pop visits cores and queues.

use super::Pop;
use crate::pop::Pops;
use crate::pop::idle_queues::{PopQueues, attempt_hash};
use crate::pop::popping::PollRequest;
use auth::Need;
use protocol::access::Action;
use protocol::broadcast_member::owner_of;
use protocol::message::receipt::PopTopic;
use protocol::model::{QueueId, names};
use shard::admission;
use smallvec::SmallVec;
use std::ops::Range;

/// How many queues are listed at a time, per core. A full response counts only the listed ones in its `restNum`.
const QUEUES_PER_CORE: usize = 16;

/// A core, and the queues to poll there.
type Visit = (usize, PopQueues);

/// Lists the queues that a pop may read and that are not idle, a few at a time.
pub(super) struct QueueOrder {
    sources: SmallVec<Source, 3>,
    is_by_priority: bool,
    /// The queues that were removed by a reduction of the topic's queue count. Their in-flight messages are still
    /// redelivered. They come first, because they have few messages and a busy topic would otherwise starve them.
    retired: Range<u32>,
    /// The listed visits, last first.
    visits: SmallVec<Visit, 1>,
    /// The first time at which a skipped queue stops being idle.
    until_ms: i64,
}

/// The queues of one topic that have yet to be listed.
struct Source {
    kind: PopTopic,
    queues: u32,
    next: u32,
    left: u32,
    is_descending: bool,
}

impl Iterator for Source {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        self.left = self.left.checked_sub(1)?;
        let following = match self.is_descending {
            true => self.next.saturating_sub(1),
            false if self.next + 1 == self.queues => 0,
            false => self.next + 1,
        };
        Some(std::mem::replace(&mut self.next, following))
    }
}

impl QueueOrder {
    /// The first queue is random, so that none starves. Retry topics left by an Apache broker are read first in
    /// `popFromRetryProbability` percent of pops, as in Apache RocketMQ.
    pub(super) fn new(pops: &Pops, pop: &Pop, by_priority: Option<bool>) -> QueueOrder {
        let source = |kind, queues: u32| {
            let is_own = kind == PopTopic::Normal;
            let named = u32::try_from(pop.key.queue_id).ok().filter(|_queue_id| is_own);
            let highest_first = by_priority.filter(|_highest_first| is_own);
            let next = named.unwrap_or_else(|| match (highest_first, pop.first_queue) {
                (Some(true), _) => queues.saturating_sub(1),
                (Some(false), _) => 0,
                (None, Some(first)) => first.get() % queues.max(1),
                (None, None) => u32::try_from(runtime::rng::random_below(queues.max(1).into())).unwrap_or(0),
            });
            Source {
                kind,
                queues,
                next,
                left: if named.is_some() { 1 } else { queues },
                is_descending: highest_first == Some(true),
            }
        };
        let (tables, read_queues) = (pops.tables.borrow(), pop.topic.read_queues);
        let mut sources: SmallVec<_, 3> = [source(PopTopic::Normal, read_queues)].into();
        if pop.poll.attempt.is_none() {
            for kind in [PopTopic::RetryV1, PopTopic::RetryV2] {
                let name = kind.name_of(&pop.poll.topic, &pop.poll.consumer_group);
                let topic = tables
                    .topic(&name)
                    .filter(|_topic| kind != PopTopic::RetryV1 || may_read_v1(pops, pop, &name));
                sources.extend(topic.map(|topic| source(kind, topic.read_queues)));
            }
            if sources.len() > 1 && runtime::rng::random_below(100) < retry_percent(pops, by_priority.is_some()) {
                sources.reverse();
            }
        }
        let is_bound_to_queue = pop.poll.attempt.is_some() && pop.key.queue_id >= 0;
        let former = if is_bound_to_queue {
            0
        } else {
            tables.former_queues(&pop.topic.name)
        };
        QueueOrder {
            sources,
            is_by_priority: by_priority.is_some(),
            retired: read_queues..former,
            visits: SmallVec::new(),
            until_ms: i64::MAX,
        }
    }

    pub(super) fn next_visit(&mut self, pops: &Pops, poll: &PollRequest) -> Option<Visit> {
        if self.visits.is_empty() {
            self.list_queues(pops, poll);
            self.list_retired_queues(pops, poll);
            self.visits.reverse();
        }
        self.visits.pop()
    }

    /// The first end of an invisible time in the skipped queues.
    pub(super) fn first_deadline_ms(&self) -> Option<i64> {
        (self.until_ms < i64::MAX).then_some(self.until_ms)
    }

    fn list_queues(&mut self, pops: &Pops, poll: &PollRequest) {
        let (mut room, watch) = (QUEUES_PER_CORE * pops.map.cores(), poll.watch.as_deref());
        let attempt = poll.attempt.as_deref().map(attempt_hash);
        for source in self.sources.iter_mut().filter(|source| source.left > 0) {
            let (kind, name) = (source.kind, source.kind.name_of(&poll.topic, &poll.consumer_group));
            for queue_id in source.filter_map(QueueId::new) {
                let state = watch.and_then(|watch| Some(watch.state(watch.index_of((kind, queue_id))?)));
                if let Some(until_ms) = state
                    .map(|state| state.until_ms(attempt))
                    .filter(|&at| at > poll.now_ms)
                {
                    self.until_ms = self.until_ms.min(until_ms);
                    continue;
                }
                let home = pops.map.core_of(pops.map.home(&name, queue_id));
                // A higher priority on another core comes before lower priorities on this one.
                let open = if self.is_by_priority {
                    self.visits.len().saturating_sub(1)
                } else {
                    0
                };
                match self.visits.iter_mut().skip(open).find(|(known, _)| *known == home) {
                    Some((_, queues)) => queues.push((kind, queue_id)),
                    None => self.visits.push((home, [(kind, queue_id)].into())),
                }
                room -= 1;
                if room == 0 {
                    return;
                }
            }
        }
    }

    fn list_retired_queues(&mut self, pops: &Pops, poll: &PollRequest) {
        for queue_id in self.retired.by_ref().filter_map(QueueId::new) {
            let home = pops.map.core_of(pops.map.home(&poll.topic, queue_id));
            match self.visits.iter_mut().find(|(known, _)| *known == home) {
                Some((_, queues)) => queues.insert(0, (PopTopic::Normal, queue_id)),
                None => self.visits.insert(0, (home, [(PopTopic::Normal, queue_id)].into())),
            }
        }
    }
}

/// Whether the client may read a V1 retry topic. The name `%RETRY%group_topic` is ambiguous and can also be another
/// group's retry topic, in which case permission for that group is required too.
fn may_read_v1(pops: &Pops, pop: &Pop, retry_topic: &str) -> bool {
    let tables = pops.tables.borrow();
    let name = retry_topic.trim_prefix(names::RETRY_PREFIX);
    let splits = name.match_indices('_').map(|(at, _separator)| name.split_at(at));
    let splits = splits.filter(|(_group, rest)| rest.get(1..).is_some_and(|topic| tables.topic(topic).is_some()));
    let groups = splits.map(|(group, _rest)| group).chain([name]);
    let mut owners = groups.filter(|group| tables.group(group).is_some());
    owners.all(|group| admission::allows(pops, &pop.request.principal, Need::Group(Action::Sub, group)))
}

/// Returns `Some` if the pop polls a priority topic in priority order. The value is true if the highest queue ID comes
/// first. If the group's `priority.factor` is below 100, only that percentage of its pops use priority order, so that
/// low priorities do not starve.
pub(super) fn priority_order(pops: &Pops, pop: &Pop) -> Option<bool> {
    if !pop.topic.by_priority || pop.poll.attempt.is_some() || pop.key.queue_id >= 0 {
        return None;
    }
    let group = pops.tables.borrow().group(owner_of(&pop.poll.consumer_group));
    let factor = group.map_or(100, |group| u64::from(group.priority_factor));
    (runtime::rng::random_below(100) < factor).then(|| pops.settings().config.priority_order_asc)
}

/// The percentage of pops that take retries first.
pub(super) fn retry_percent(pops: &Pops, by_priority: bool) -> u64 {
    let config = &pops.settings().config;
    if by_priority {
        u64::try_from(config.pop_from_retry_probability_for_priority).unwrap_or(0)
    } else {
        u64::from(config.pop_from_retry_probability)
    }
}
