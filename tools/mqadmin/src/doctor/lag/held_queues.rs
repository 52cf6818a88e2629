//! Adds what only a pull consumer knows about a stalled queue. An orderly one retries without the broker. One with a
//! full cache does not pull, so a new master sees neither the client nor its in-flight messages.

use super::causes::Report;
use metadata::backlog::{Activity, GroupBacklog, QueueBacklog};
use protocol::body::queue::WireQueue;
use protocol::body::running_info::ConsumerRunningInfo;
use std::collections::BTreeSet;

/// An orderly client pauses for at most 30 s between two attempts.
const ATTEMPT_INTERVAL_MAX_MS: i64 = 31_000;
/// The most clients that are queried to find the owner of a queue that none has read.
const CANDIDATES_MAX: usize = 64;
const POOL_SIZE: &str = "PROP_THREADPOOL_CORE_SIZE";

fn is_stalled(queue: &QueueBacklog, stuck_ms: u64) -> bool {
    let has_stalled = |one: &Activity| !one.is_pop && one.stalled_ms >= stuck_ms;
    queue.head_age_ms >= Some(stuck_ms) && queue.activity.as_ref().is_none_or(has_stalled)
}

/// The clients that may hold a stalled queue.
pub(super) fn suspects(backlog: &GroupBacklog, stuck_ms: u64) -> BTreeSet<String> {
    let stalled = || backlog.queues.iter().filter(|queue| is_stalled(queue, stuck_ms));
    let reader = |queue: &QueueBacklog| {
        let client = queue.activity.as_ref().map(|one| one.client.clone());
        client.filter(|client| backlog.members.contains_key(client))
    };
    let mut clients: BTreeSet<String> = stalled().filter_map(reader).collect();
    if stalled().any(|queue| reader(queue).is_none()) {
        clients.extend(backlog.members.keys().take(CANDIDATES_MAX).cloned());
    }
    clients
}

/// Updates the stalled queues from the running info of the [`suspects`].
pub(super) fn add(report: &mut Report, infos: &[(String, ConsumerRunningInfo)], stuck_ms: u64) {
    for queue in report
        .backlog
        .queues
        .iter_mut()
        .filter(|queue| is_stalled(queue, stuck_ms))
    {
        let name = WireQueue {
            broker_name: report.broker_name.clone(),
            queue_id: queue.queue_id,
            topic: queue.topic.clone(),
        };
        let holder = infos.iter().find_map(|(client_id, info)| {
            let state = info
                .mq_table
                .get(&name)
                .filter(|state| !state.droped && (state.locked || state.cached_msg_count > 0))?;
            Some((client_id, info, state))
        });
        let Some((client_id, info, state)) = holder else {
            continue;
        };
        let activity = queue.activity.get_or_insert_with(|| Activity {
            read_ms: u64::MAX,
            stalled_ms: queue.head_age_ms.unwrap_or(0),
            ..Activity::default()
        });
        activity.client.clone_from(client_id);
        queue.in_flight = queue.in_flight.max(i64::from(state.cached_msg_count).min(queue.lag));
        let since_attempt_ms = state.last_pull_timestamp.saturating_sub(state.last_consume_timestamp);
        let status = info.status_table.get(&queue.topic);
        let has_failures =
            since_attempt_ms < ATTEMPT_INTERVAL_MAX_MS && status.is_some_and(|status| status.consume_failed_tps > 0.0);
        // The Go client counts no orderly failures. It has no thread pool to wait for, so a cached head that no listener
        // has is between two attempts.
        let has_no_pool = info.properties.get(POOL_SIZE).is_some_and(|size| size == "-1");
        let is_between_attempts =
            has_no_pool && state.cached_msg_count > 0 && queue.head_offset == Some(state.cached_msg_min_offset);
        if state.locked && (has_failures || is_between_attempts) {
            report.failing.insert((name.topic, name.queue_id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::lag::causes::{Cause, diagnose};
    use metadata::backlog::Member;
    use protocol::body::running_info::{ConsumeStatus, ProcessQueueInfo};

    #[test]
    fn a_new_master_learns_of_a_failing_head_from_the_client_that_holds_it() {
        let mut report = Report::default();
        let member = Member {
            joined_ms: 90_000,
            ..Member::default()
        };
        report.backlog.members.insert("one".to_owned(), member);
        report.backlog.queues.push(QueueBacklog {
            lag: 1500,
            head_age_ms: Some(200_000),
            ..QueueBacklog::default()
        });
        assert_eq!(Vec::from_iter(suspects(&report.backlog, 30_000)), ["one"]);

        let mut info = ConsumerRunningInfo::default();
        let state = ProcessQueueInfo {
            cached_msg_count: 1001,
            locked: true,
            ..ProcessQueueInfo::default()
        };
        let status = ConsumeStatus {
            consume_failed_tps: 1.0,
            ..ConsumeStatus::default()
        };
        info.mq_table.insert(WireQueue::default(), state);
        info.status_table.insert(String::new(), status);
        add(&mut report, &[("one".to_owned(), info)], 30_000);
        let verdict = &diagnose(&[&report], 30_000).queues[0];
        assert_eq!(
            (verdict.client, verdict.cause, verdict.queue.in_flight),
            (Some("one"), Some(Cause::FailingFifoHead), 1001)
        );
    }

    #[test]
    fn a_go_clients_head_is_failing_while_no_listener_has_it() {
        for (pool_size, in_listener, is_failing) in [("-1", 0, true), ("-1", 1, false), ("20", 0, false)] {
            let mut report = Report::default();
            report.backlog.queues.push(QueueBacklog {
                lag: 3,
                head_offset: Some(0),
                head_age_ms: Some(200_000),
                ..QueueBacklog::default()
            });
            let state = ProcessQueueInfo {
                cached_msg_count: 2,
                cached_msg_min_offset: in_listener,
                locked: true,
                ..ProcessQueueInfo::default()
            };
            let mut info = ConsumerRunningInfo::default();
            info.properties.insert(POOL_SIZE.to_owned(), pool_size.to_owned());
            info.mq_table.insert(WireQueue::default(), state);
            add(&mut report, &[("one".to_owned(), info)], 30_000);
            assert_eq!(!report.failing.is_empty(), is_failing, "{pool_size} {in_listener}");
        }
    }
}
