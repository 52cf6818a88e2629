//! Decides why each queue of a group lags, from the reports of all its brokers. It does no I/O.

use metadata::backlog::{Activity, GroupBacklog, Member, Period, QueueBacklog, RefusalKind};
use protocol::lite_topic;
use protocol::model::names::RETRY_PREFIX;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Longer than a rebalance (20 s), and than the interval between a healthy client's commits (up to 10 s).
pub(in crate::doctor) const STUCK_AFTER_S: u64 = 30;
/// A client that works on other backlogs may neglect a queue this many times longer.
const BUSY_FACTOR: u64 = 10;
/// A running gRPC push consumer pops at least this often.
const POLL_INTERVAL_MAX_MS: u64 = 30_000;
/// Fewer deliveries can result from the restart of a client.
const FAILING_DELIVERIES: u32 = 3;
/// Fewer failed messages in a topic can be faulty themselves, in a group that works.
const FAILING_MESSAGES_MIN: i64 = 10;

/// What one broker knows about a group.
#[derive(Clone, Debug, Default)]
pub(in crate::doctor) struct Report {
    pub(in crate::doctor) broker_name: String,
    pub(in crate::doctor) address: String,
    pub(in crate::doctor) backlog: GroupBacklog,
    /// The broker is Apache's, which keeps no history of progress.
    pub(in crate::doctor) is_limited: bool,
    /// For a limited report: whether the group received messages in the last minute. Consumers behind Apache's proxy do
    /// not register with any broker.
    pub(in crate::doctor) is_receiving: bool,
    /// The topic and ID of the queues whose orderly client reports that it is retrying their head.
    pub(in crate::doctor) failing: BTreeSet<(String, i32)>,
}

impl Report {
    pub(in crate::doctor) fn is_paused(&self) -> bool {
        self.backlog.suspension.as_ref().is_some_and(|one| one.is_paused)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::doctor) enum Cause {
    Disabled,
    /// See [`crate::doctor::suspensions`].
    Paused,
    /// See [`super::failures`].
    Refused,
    NoMaster,
    NoConsumer,
    AwaitingLock,
    StuckClient,
    FailingFifoHead,
    FailingMessages,
    SubscriptionsDiffer,
    Quota,
    BrokerMemory,
    SlowConsumption,
    AwaitingRetry,
}

#[derive(Debug)]
pub(in crate::doctor) struct Diagnosis<'a> {
    /// Sorted by lag, highest first.
    pub(super) queues: Vec<Verdict<'a>>,
    pub(super) members: BTreeMap<&'a str, &'a Member>,
    /// The topics on which the members' subscriptions disagree.
    pub(super) disputed: BTreeSet<&'a str>,
}

#[derive(Debug)]
pub(super) struct Verdict<'a> {
    pub(super) report: &'a Report,
    pub(super) queue: &'a QueueBacklog,
    pub(super) client: Option<&'a str>,
    pub(super) cause: Option<Cause>,
    /// How long the queue has made no progress.
    pub(super) stalled_ms: u64,
}

/// The queues that share consumers: those of one pull client, or with `None` all that are popped.
type Pool<'a> = Option<&'a str>;

/// The members that may consume a topic.
#[derive(Default)]
struct Subscribers<'a> {
    /// The time since the newest one joined; `None` if there is none.
    joined_ms: Option<u64>,
    /// One that reads no queue of the topic, although it is not excluded.
    idle: Option<&'a str>,
    is_popped: bool,
}

/// The facts about the whole group on which the verdict for one queue depends.
struct Group<'a> {
    stuck_ms: u64,
    members: BTreeMap<&'a str, &'a Member>,
    disputed: BTreeSet<&'a str>,
    subscribers: BTreeMap<&'a str, Subscribers<'a>>,
    is_receiving: bool,
    /// The pools that make progress in a backlog.
    busy: BTreeSet<Pool<'a>>,
}

pub(in crate::doctor) fn diagnose<'a>(reports: &[&'a Report], stuck_ms: u64) -> Diagnosis<'a> {
    let group = Group::new(reports, stuck_ms);
    let mut queues = Vec::new();
    for report in reports {
        queues.extend(report.backlog.queues.iter().map(|queue| group.verdict(report, queue)));
    }
    group.mark_failing(&mut queues);
    group.mark_slow(&mut queues);
    // A client that waits for its broker looks stuck or slow, or absent if it was never served.
    for one in queues.iter_mut().filter(|one| one.report.backlog.full_share.is_some()) {
        let is_absent = one.cause == Some(Cause::NoConsumer) && group.has_subscriber(one.queue);
        if is_absent || matches!(one.cause, Some(Cause::StuckClient | Cause::SlowConsumption)) {
            one.cause = Some(Cause::BrokerMemory);
        }
    }
    queues.sort_by_key(|one| {
        (
            -one.queue.lag,
            &one.queue.topic,
            &one.report.broker_name,
            one.queue.queue_id,
        )
    });
    Diagnosis {
        queues,
        members: group.members,
        disputed: group.disputed,
    }
}

impl<'a> Group<'a> {
    fn new(reports: &[&'a Report], stuck_ms: u64) -> Group<'a> {
        let mut members: BTreeMap<&str, &Member> = BTreeMap::new();
        for (client_id, member) in reports.iter().flat_map(|report| &report.backlog.members) {
            let known = members.entry(client_id).or_insert(member);
            if known.subscriptions.is_none() {
                *known = member;
            }
        }
        let mut group = Group {
            stuck_ms,
            disputed: disputed_topics(&members),
            members,
            subscribers: BTreeMap::new(),
            is_receiving: reports.iter().any(|report| report.is_receiving),
            busy: BTreeSet::new(),
        };
        let mut readers: BTreeMap<&str, Vec<&Activity>> = BTreeMap::new();
        for queue in reports.iter().flat_map(|report| &report.backlog.queues) {
            readers
                .entry(subscribed_name(queue))
                .or_default()
                .extend(&queue.activity);
        }
        let suspensions = reports.iter().flat_map(|report| &report.backlog.suspension);
        let excluded = BTreeSet::from_iter(suspensions.flat_map(|one| &one.excluded).map(String::as_str));
        for (topic, readers) in readers {
            group
                .subscribers
                .insert(topic, group.subscribers_of(topic, &readers, &excluded));
        }
        for queue in reports.iter().flat_map(|report| &report.backlog.queues) {
            let is_moving = |one: &&Activity| one.periods.iter().any(|period| period.consumed > 0);
            if group.has_backlog(queue) && group.stalled_ms(queue) < stuck_ms {
                group.busy.extend(queue.activity.iter().filter(is_moving).map(pool_of));
            }
        }
        group
    }

    fn subscribers_of(&self, topic: &str, readers: &[&Activity], excluded: &BTreeSet<&str>) -> Subscribers<'a> {
        let reading: BTreeSet<&str> = readers.iter().map(|one| one.client.as_str()).collect();
        let mut found = Subscribers {
            is_popped: readers.iter().any(|one| one.is_pop),
            ..Subscribers::default()
        };
        for (client_id, member) in &self.members {
            let subscribes = member.subscriptions.as_ref().map(|all| all.contains_key(topic));
            if subscribes != Some(false) || topic.starts_with(RETRY_PREFIX) {
                found.joined_ms = Some(member.joined_ms.min(found.joined_ms.unwrap_or(u64::MAX)));
            }
            if subscribes == Some(true) && !reading.contains(client_id) && !excluded.contains(client_id) {
                found.idle.get_or_insert(client_id);
            }
        }
        found
    }

    /// The queue's activity, unless its client is gone. A client need not register, so recent reads count too.
    fn live_activity(&self, queue: &'a QueueBacklog) -> Option<&'a Activity> {
        queue.activity.as_ref().filter(|one| {
            let holds_messages = one.is_pop && one.polled_ms.is_none() && queue.in_flight > 0;
            self.members.contains_key(one.client.as_str())
                || one.is_connected && (one.read_ms < self.stuck_ms || holds_messages)
        })
    }

    fn is_renewed(&self, queue: &QueueBacklog) -> bool {
        let member = queue
            .activity
            .as_ref()
            .and_then(|one| self.members.get(one.client.as_str()));
        member.is_some_and(|member| member.is_renewed)
    }

    /// Whether the head waits for its next delivery without blocking later messages.
    fn awaits_retry(&self, queue: &'a QueueBacklog) -> bool {
        queue.popped_head.is_some_and(|head| !head.is_orderly)
            && (has_failed(queue) && !is_unanswered(queue) || self.live_activity(queue).is_none())
    }

    /// The age of the message that the group should consume next.
    fn waiting_ms(&self, queue: &'a QueueBacklog) -> u64 {
        let is_skipped = self.awaits_retry(queue);
        if is_skipped {
            queue.ready_age_ms
        } else {
            queue.head_age_ms
        }
        .unwrap_or(0)
    }

    /// Whether the lag is more than the delay of commits can explain.
    fn has_backlog(&self, queue: &'a QueueBacklog) -> bool {
        self.waiting_ms(queue) >= self.stuck_ms / 2
    }

    fn stalled_ms(&self, queue: &'a QueueBacklog) -> u64 {
        let read_ms = queue.activity.as_ref().map_or(u64::MAX, |one| one.read_ms);
        let stalled_ms = match self.live_activity(queue) {
            Some(_activity) if self.awaits_retry(queue) => read_ms,
            Some(activity) => {
                // A restarted client can have the same ID.
                let member = self.members.get(activity.client.as_str());
                activity
                    .stalled_ms
                    .min(member.map_or(u64::MAX, |member| member.joined_ms))
            }
            None => read_ms.min(self.subscribers[subscribed_name(queue)].joined_ms.unwrap_or(u64::MAX)),
        };
        stalled_ms.min(self.waiting_ms(queue))
    }

    fn has_subscriber(&self, queue: &QueueBacklog) -> bool {
        self.subscribers[subscribed_name(queue)].joined_ms.is_some() && !queue.is_unsubscribed
    }

    fn verdict(&self, report: &'a Report, queue: &'a QueueBacklog) -> Verdict<'a> {
        let (live, subscribers) = (self.live_activity(queue), &self.subscribers[subscribed_name(queue)]);
        let is_read = live.is_some() && !queue.is_unsubscribed;
        let is_disputed = self.disputed.contains(subscribed_name(queue));
        let cause = match is_read {
            _ if queue.lag <= 0 => None,
            // See [`super::lanes`].
            _ if (report.backlog.lane.as_ref()).is_some_and(|lane| lane.state != metadata::lanes::State::Open) => None,
            _ if queue.is_disabled => Some(Cause::Disabled),
            _ if report.is_paused() => Some(Cause::Paused),
            false if report.backlog.is_slave && !report.is_limited => Some(Cause::NoMaster),
            false if report.backlog.awaits_clients => None,
            false if !self.has_subscriber(queue) && !self.is_receiving => Some(Cause::NoConsumer),
            _ if report.is_limited => None,
            // Such a queue can be assigned to a client that does not subscribe to its topic.
            _ if is_disputed && queue.in_flight == 0 => None,
            // A client that discards the messages for another client's tags commits no offset, although it works.
            _ if is_disputed && live.is_some_and(|one| !one.is_pop) => self
                .obstacle(report, queue)
                .filter(|cause| !matches!(cause, Cause::StuckClient | Cause::SlowConsumption)),
            _ => self.obstacle(report, queue),
        };
        let refusals = &report.backlog.refusals;
        let cause = match cause {
            // A client cannot commit past a failed message that the broker does not take back.
            Some(Cause::StuckClient) if !refusals.is_empty() => Some(Cause::Refused),
            Some(Cause::NoConsumer) if refusals.iter().any(|one| one.kind != RefusalKind::SendBack) => {
                Some(Cause::Refused)
            }
            other => other,
        };
        let suspect = subscribers.idle.filter(|_client| cause == Some(Cause::StuckClient));
        Verdict {
            report,
            queue,
            client: live.map(|one| one.client.as_str()).or(suspect),
            cause: cause.or(is_disputed.then_some(Cause::SubscriptionsDiffer)),
            stalled_ms: self.stalled_ms(queue),
        }
    }

    /// Why a queue with consumers does not advance.
    fn obstacle(&self, report: &Report, queue: &'a QueueBacklog) -> Option<Cause> {
        let (live, subscribers) = (self.live_activity(queue), &self.subscribers[subscribed_name(queue)]);
        let pool = live.map(pool_of).or(subscribers.is_popped.then_some(None));
        let is_busy = pool.is_some_and(|pool| self.busy.contains(&pool));
        let stalled_ms = self.stalled_ms(queue);
        let is_stuck = stalled_ms >= self.stuck_ms * if is_busy { BUSY_FACTOR } else { 1 };
        let fifo_head = queue.popped_head.filter(|head| head.is_orderly && live.is_some());
        let is_failing =
            fifo_head.is_some() && has_failed(queue) || report.failing.contains(&(queue.topic.clone(), queue.queue_id));
        // A gRPC push consumer retries a FIFO message by itself. Only its pops show that it is still running.
        let polled_ms = live
            .and_then(|one| one.polled_ms)
            .filter(|_time| self.is_renewed(queue));
        let may_retry_locally = fifo_head.is_some() && polled_ms.is_some_and(|time| time < POLL_INTERVAL_MAX_MS);
        let is_held_by_client = is_stuck && queue.in_flight > 0 && !self.awaits_retry(queue);
        if fifo_head.is_some_and(|head| head.deliveries >= FAILING_DELIVERIES)
            || is_failing && stalled_ms >= self.stuck_ms
            || may_retry_locally && is_stuck
        {
            Some(Cause::FailingFifoHead)
        } else if queue.quota.is_some() && self.has_backlog(queue) && queue.lag > queue.in_flight && !is_held_by_client
        {
            Some(Cause::Quota)
        } else if live.is_none() && queue.popped_head.is_some_and(|head| head.is_orderly) && queue.in_flight > 0 {
            // The client that held the head is gone, and no other gets it before its invisible time ends.
            is_stuck.then_some(Cause::AwaitingRetry)
        } else if live.is_none() && queue.departed_holder.is_some() {
            is_stuck.then_some(Cause::AwaitingLock)
        } else if is_stuck && (live.is_some() || subscribers.idle.is_some()) {
            Some(Cause::StuckClient)
        } else if is_stuck && !is_busy {
            Some(Cause::NoConsumer)
        } else {
            (self.awaits_retry(queue) && queue.head_age_ms >= Some(self.stuck_ms)).then_some(Cause::AwaitingRetry)
        }
    }

    /// The queue's activity, if it has been observed long enough to show a trend.
    fn trend(&self, queue: &'a QueueBacklog) -> Option<&'a Activity> {
        self.live_activity(queue).filter(|activity| {
            let observed_ms: u64 = activity.periods.iter().map(|period| period.length_ms).sum();
            observed_ms >= self.stuck_ms.min(STUCK_AFTER_S * 1000)
        })
    }

    /// Marks the topics in which retries are the rule. Their consumers pop each new message, so they do not look slow.
    fn mark_failing(&self, queues: &mut [Verdict<'a>]) {
        let mut topics: BTreeMap<&str, Vec<&mut Verdict<'a>>> = BTreeMap::new();
        for one in queues {
            // A client that needs long for a message also postpones it, but does not receive it again.
            let is_redelivered = one.queue.popped_head.is_some_and(|head| head.deliveries > 1);
            if one.cause == Some(Cause::AwaitingRetry) && is_redelivered && self.trend(one.queue).is_some() {
                topics.entry(subscribed_name(one.queue)).or_default().push(one);
            }
        }
        for topic in topics.into_values() {
            let queues = || topic.iter().map(|one| one.queue);
            let most_fail = !queues().any(|queue| self.has_backlog(queue))
                && is_positive_in_both_halves(&topic, |period| period.produced - 2 * period.consumed);
            if queues().map(|queue| queue.in_flight).sum::<i64>() >= FAILING_MESSAGES_MIN
                && (most_fail || queues().all(|queue| queue.is_lag_contiguous))
            {
                for one in topic {
                    one.cause = Some(Cause::FailingMessages);
                }
            }
        }
    }

    /// Marks the backlogs that grew in both halves of the observed time, which a single burst does not cause. The queues
    /// of a pool are summed, because a client serves them in turn.
    fn mark_slow(&self, queues: &mut [Verdict<'a>]) {
        let mut pools: BTreeMap<Pool<'_>, Vec<&mut Verdict<'a>>> = BTreeMap::new();
        for one in queues {
            if let Some(activity) = self.trend(one.queue)
                && matches!(one.cause, None | Some(Cause::AwaitingRetry))
                && self.has_backlog(one.queue)
            {
                pools.entry(pool_of(activity)).or_default().push(one);
            }
        }
        for pool in pools.into_values() {
            if is_positive_in_both_halves(&pool, |period| period.produced - period.consumed) {
                for one in pool {
                    one.cause = Some(Cause::SlowConsumption);
                }
            }
        }
    }
}

/// Whether the sum of `value` over the queues is positive in each half of the observed time.
fn is_positive_in_both_halves(queues: &[&mut Verdict<'_>], value: fn(Period) -> i64) -> bool {
    let activities = || queues.iter().filter_map(|one| one.queue.activity.as_ref());
    (0..2).all(|half| activities().map(|one| value(one.periods[half])).sum::<i64>() > 0)
}

/// Whether a client has returned the head, or failed to acknowledge it in time.
fn has_failed(queue: &QueueBacklog) -> bool {
    (queue.popped_head).is_some_and(|head| head.deliveries > 1 || head.is_postponed)
}

/// Whether the clients neither acknowledge nor return messages. A hung client pops its own expired messages again.
fn is_unanswered(queue: &QueueBacklog) -> bool {
    let periods = queue.activity.as_ref().map(|one| one.periods);
    queue.popped_head.is_some_and(|head| !head.is_postponed)
        && periods.is_some_and(|[earlier, later]| earlier.produced > 0 && earlier.consumed + later.consumed == 0)
}

fn pool_of(activity: &Activity) -> Pool<'_> {
    (!activity.is_pop).then_some(activity.client.as_str())
}

/// Clients subscribe to a lite topic through its parent.
pub(super) fn subscribed_name(queue: &QueueBacklog) -> &str {
    lite_topic::of_light_queue(&queue.topic).map_or(&queue.topic, |(parent, _name)| parent)
}

fn disputed_topics<'a>(members: &BTreeMap<&'a str, &'a Member>) -> BTreeSet<&'a str> {
    let known = || members.values().filter_map(|member| member.subscriptions.as_ref());
    let mut counts: BTreeMap<(&String, &String), usize> = BTreeMap::new();
    for subscription in known().flatten() {
        *counts.entry(subscription).or_default() += 1;
    }
    let all = known().count();
    let disputed = counts.into_iter().filter(|(_subscription, count)| *count < all);
    disputed.map(|((topic, _expression), _count)| topic.as_str()).collect()
}

#[cfg(test)]
#[path = "causes_tests.rs"]
mod tests;
