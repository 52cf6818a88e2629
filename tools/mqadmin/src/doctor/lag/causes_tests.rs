//! Tests the decision against constructed reports.

use super::Cause::*;
use super::*;
use metadata::backlog::{PoppedHead, Refusal};
use protocol::quota::{Direction, QuotaKind};

const LONG_MS: u64 = 100_000;

fn member(topic: &str, filter: &str) -> Member {
    Member {
        joined_ms: 10 * LONG_MS,
        subscriptions: Some([(topic.to_owned(), filter.to_owned())].into()),
        is_renewed: false,
    }
}

/// An old backlog. `growth` is the change of its lag in each half of the last minute.
fn moving(client: &str, growth: [i64; 2]) -> QueueBacklog {
    let activity = Activity {
        client: client.to_owned(),
        periods: growth.map(|growth| Period {
            length_ms: 30_000,
            produced: 300 + growth,
            consumed: 300,
        }),
        ..Activity::default()
    };
    QueueBacklog {
        topic: "T".to_owned(),
        lag: 500,
        in_flight: 10,
        head_age_ms: Some(10 * LONG_MS),
        activity: Some(activity),
        ..QueueBacklog::default()
    }
}

fn activity(queue: &mut QueueBacklog) -> &mut Activity {
    queue.activity.as_mut().unwrap()
}

fn stalled(client: &str) -> QueueBacklog {
    let mut queue = moving(client, [0, 0]);
    (activity(&mut queue).stalled_ms, activity(&mut queue).read_ms) = (LONG_MS, LONG_MS);
    queue
}

fn current(client: &str) -> QueueBacklog {
    QueueBacklog {
        head_age_ms: Some(5_000),
        ..moving(client, [9, 9])
    }
}

fn popped(deliveries: u32, is_orderly: bool, is_postponed: bool) -> QueueBacklog {
    let mut queue = stalled("x");
    activity(&mut queue).is_pop = true;
    queue.popped_head = Some(PoppedHead {
        deliveries,
        is_orderly,
        is_postponed,
    });
    queue
}

fn report(clients: &[&str], queues: impl IntoIterator<Item = QueueBacklog>) -> Report {
    let mut report = Report::default();
    report.backlog.members = clients.iter().map(|id| ((*id).to_owned(), member("T", "*"))).collect();
    let numbered = queues.into_iter().zip(0..);
    report.backlog.queues = numbered
        .map(|(queue, queue_id)| QueueBacklog { queue_id, ..queue })
        .collect();
    report
}

fn causes(report: &Report) -> Vec<Option<Cause>> {
    diagnose(&[report], 30_000).queues.iter().map(|one| one.cause).collect()
}

fn cause(queue: QueueBacklog) -> Option<Cause> {
    causes(&report(&["x"], [queue]))[0]
}

#[test]
fn a_busy_idle_or_recovering_group_has_no_cause() {
    let idle = QueueBacklog { lag: 0, ..stalled("x") };
    let first_message_after_a_pause = QueueBacklog {
        head_age_ms: Some(100),
        ..stalled("x")
    };
    let (catching_up, burst) = (moving("x", [-50, -50]), moving("x", [900, -50]));
    for queue in [current("x"), idle, first_message_after_a_pause, catching_up, burst] {
        assert_eq!(cause(queue.clone()), None, "{queue:?}");
    }
}

#[test]
fn a_growing_backlog_is_slow_unless_the_client_gains_more_elsewhere() {
    let with = |other| causes(&report(&["x", "y"], [moving("x", [30, 30]), moving(other, [-90, -90])]));
    assert_eq!(with("y"), [Some(SlowConsumption), None]);
    assert_eq!(with("x"), [None, None]);
}

#[test]
fn the_successor_of_a_dead_orderly_client_is_not_stuck_while_it_waits_for_the_lock() {
    let mut queue = stalled("dead");
    assert_eq!(cause(queue.clone()), Some(StuckClient));
    queue.departed_holder = Some("dead".to_owned());
    let report = report(&["x"], [queue]);
    let (cause, finding) = diagnose(&[&report], 30_000).findings("g").remove(0);
    assert_eq!(cause, AwaitingLock);
    assert_eq!(finding.fields["clients"], "dead");
}

#[test]
fn only_the_hung_one_of_two_clients_is_stuck_and_its_id_is_quoted() {
    let report = report(&["x';rm", "y"], [stalled("x';rm"), current("y")]);
    assert_eq!(causes(&report), [Some(StuckClient), None]);
    let (_cause, finding) = diagnose(&[&report], 30_000).findings("g").remove(0);
    assert_eq!(finding.fields["clients"], "x';rm");
    assert_eq!(
        finding.fields["command"],
        r"mqadmin consumerStatus -g g -i 'x'\'';rm' -s"
    );
}

#[test]
fn a_client_that_works_on_a_backlog_of_another_broker_gets_more_time() {
    let beside = |other, stalled_ms| {
        let mut queue = stalled("x");
        activity(&mut queue).stalled_ms = stalled_ms;
        diagnose(&[&report(&["x"], [queue]), &report(&["x"], [other])], 30_000).queues[0].cause
    };
    assert_eq!(beside(moving("x", [-9, -9]), LONG_MS), None);
    assert_eq!(beside(moving("x", [-9, -9]), 3 * LONG_MS), Some(StuckClient));
    assert_eq!(beside(current("x"), LONG_MS), Some(StuckClient));
}

#[test]
fn a_queue_without_a_reader_has_no_consumer_once_a_rebalance_is_over() {
    assert_eq!(causes(&report(&[], [current("gone")])), [Some(NoConsumer)]);
    let mut unassigned = report(&["x"], [stalled("gone"), current("x")]);
    assert_eq!(causes(&unassigned), [Some(NoConsumer), None]);
    unassigned.backlog.members.insert("y".to_owned(), member("T", "*"));
    assert_eq!(causes(&unassigned), [Some(StuckClient), None]);
    assert_eq!(diagnose(&[&unassigned], 30_000).queues[0].client, Some("y"));
    unassigned.backlog.members.get_mut("y").unwrap().joined_ms = 1_000;
    assert_eq!(causes(&unassigned), [None, None]);
}

#[test]
fn a_reader_without_heartbeats_is_a_consumer() {
    let mut queue = current("10.0.0.1:5000");
    activity(&mut queue).is_connected = true;
    assert_eq!(causes(&report(&[], [queue])), [None]);
}

#[test]
fn a_failing_fifo_head_differs_from_a_hung_client() {
    let mut orderly_pull = report(&["x"], [stalled("x"), stalled("x")]);
    orderly_pull.failing.insert(("T".to_owned(), 0));
    assert_eq!(causes(&orderly_pull), [Some(FailingFifoHead), Some(StuckClient)]);
    assert_eq!(cause(popped(2, true, false)), Some(FailingFifoHead));
    assert_eq!(cause(popped(1, true, true)), Some(FailingFifoHead));
    assert_eq!(cause(popped(1, true, false)), Some(StuckClient));
}

#[test]
fn a_push_consumer_is_stuck_if_its_head_is_renewed_but_not_if_it_awaits_a_retry() {
    let of_grpc_push = |is_orderly, is_postponed, polled_ms| {
        let mut report = report(&["x"], [popped(1, is_orderly, is_postponed)]);
        activity(&mut report.backlog.queues[0]).polled_ms = Some(polled_ms);
        report.backlog.members.get_mut("x").unwrap().is_renewed = true;
        causes(&report)[0]
    };
    assert_eq!(of_grpc_push(false, false, 1_000), Some(StuckClient));
    assert_eq!(of_grpc_push(false, true, 1_000), Some(AwaitingRetry));
    assert_eq!(of_grpc_push(true, false, LONG_MS), Some(StuckClient));
    assert_eq!(of_grpc_push(true, false, 1_000), Some(FailingFifoHead));
}

#[test]
fn a_message_that_awaits_a_retry_blames_no_client_that_takes_new_messages() {
    for mut queue in [popped(1, false, true), popped(4, false, false)] {
        assert_eq!(cause(queue.clone()), Some(AwaitingRetry));
        queue.ready_age_ms = Some(LONG_MS);
        assert_eq!(cause(queue), Some(StuckClient));
    }
}

#[test]
fn retries_are_a_problem_only_if_most_messages_fail() {
    for (deliveries, in_flight, produced, consumed, is_lag_contiguous, expected) in [
        (5, 80, 30, 0, true, FailingMessages),
        (5, 80, 30, 5, false, FailingMessages),
        (5, 20, 0, 0, true, FailingMessages),
        // Some faulty messages in a busy, an idle and a nearly idle topic.
        (5, 80, 300, 290, false, AwaitingRetry),
        (5, 80, 0, 0, false, AwaitingRetry),
        (5, 3, 1, 0, true, AwaitingRetry),
        // The client extends the invisible time of long jobs.
        (1, 80, 30, 0, true, AwaitingRetry),
    ] {
        let mut queue = QueueBacklog {
            lag: in_flight,
            in_flight,
            is_lag_contiguous,
            ..popped(deliveries, false, true)
        };
        for period in &mut activity(&mut queue).periods {
            (period.produced, period.consumed) = (produced, consumed);
        }
        assert_eq!(cause(queue.clone()), Some(expected), "{queue:?}");
    }
}

#[test]
fn a_hung_client_stays_stuck_when_it_pops_its_expired_messages_again() {
    let mut queue = popped(2, false, false);
    for period in &mut activity(&mut queue).periods {
        period.consumed = 0;
    }
    assert_eq!(cause(queue), Some(StuckClient));
}

#[test]
fn a_client_that_its_broker_keeps_waiting_is_not_blamed() {
    for (queue, expected) in [
        (stalled("x"), Some(BrokerMemory)),
        (moving("x", [30, 30]), Some(BrokerMemory)),
        (current("x"), None),
    ] {
        let mut report = report(&["x"], [queue]);
        report.backlog.full_share = Some("responses".to_owned());
        assert_eq!(diagnose(&[&report], STUCK_AFTER_S * 1000).queues[0].cause, expected);
    }
}

#[test]
fn a_quota_explains_a_backlog_but_not_a_client_that_holds_messages() {
    let quota = protocol::quota::Quota::unlimited(QuotaKind::Group, "g", Direction::Consume);
    let limited = |queue, in_flight| {
        let quota = Some(quota.clone());
        cause(QueueBacklog {
            quota,
            in_flight,
            ..queue
        })
    };
    assert_eq!(limited(moving("x", [30, 30]), 5), Some(Quota));
    assert_eq!(limited(stalled("x"), 0), Some(Quota));
    assert_eq!(limited(stalled("x"), 5), Some(StuckClient));
    assert_eq!(limited(current("x"), 5), None);
}

#[test]
fn differing_topics_or_filters_are_found_even_without_lag() {
    for other in [member("T", "A"), member("U", "*")] {
        let unread = QueueBacklog {
            in_flight: 0,
            ..stalled("x")
        };
        let mut report = report(&["x"], [unread, QueueBacklog { lag: 0, ..current("x") }]);
        report.backlog.members.insert("y".to_owned(), other);
        assert_eq!(causes(&report), [Some(SubscriptionsDiffer); 2]);
    }
}

#[test]
fn a_client_that_receives_only_the_tags_of_another_is_not_stuck() {
    let mut report = report(&["x"], [stalled("x")]);
    assert!(report.backlog.queues[0].in_flight > 0);
    assert_eq!(causes(&report), [Some(StuckClient)]);
    report.backlog.members.insert("y".to_owned(), member("T", "A"));
    assert_eq!(causes(&report), [Some(SubscriptionsDiffer)]);
}

#[test]
fn no_client_is_blamed_for_the_state_of_a_broker() {
    let with = |change: fn(&mut Report)| {
        let mut report = report(&["x"], [stalled("gone")]);
        change(&mut report);
        causes(&report)[0]
    };
    assert_eq!(with(|report| report.backlog.is_slave = true), Some(NoMaster));
    assert_eq!(
        with(|report| report.backlog.queues[0].is_disabled = true),
        Some(Disabled)
    );
    assert_eq!(with(|report| report.backlog.awaits_clients = true), None);
    assert_eq!(with(|report| report.is_limited = true), None);
}

#[test]
fn a_client_is_not_stuck_while_its_broker_cannot_read_or_store_retries() {
    for kind in [RefusalKind::Read, RefusalKind::SendBack] {
        let mut report = report(&["x"], [stalled("x")]);
        let (count, remark) = (9, String::new());
        report.backlog.refusals.push(Refusal { kind, count, remark });
        assert_eq!(causes(&report), [Some(Refused)]);
    }
}

#[test]
fn an_excluded_client_is_not_blamed_for_an_unassigned_queue() {
    let mut report = report(&["x", "y"], [stalled("gone"), current("x")]);
    report
        .backlog
        .suspension
        .get_or_insert_default()
        .excluded
        .insert("y".to_owned());
    assert_eq!(causes(&report), [Some(NoConsumer), None]);
}
