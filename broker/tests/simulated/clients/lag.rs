//! The lists, the diagnosis and the metrics report the same lag, and the diagnosis blames no client for other causes.

use super::consumer;
use crate::admin::{create_group, create_topic, ok};
use crate::group_failures::report;
use crate::grpc_client::{Cluster, OK, Proto};
use crate::suspension::set_paused;
use crate::world::World;
use metadata::backlog::RefusalKind;
use protocol::body::from_slice;
use protocol::body::heartbeat::{ConsumerData, MessageModel};
use protocol::body::offset::{ConsumeStats, ConsumeStatsList};
use protocol::request_code::RequestCode;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

/// A world whose topic T has five messages in each of two queues, and the group g.
fn with_messages() -> World {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 2, "");
    create_group(&world, "g");
    for number in 0..10 {
        ok(world.send("T", number % 2, b"x"));
    }
    world
}

#[track_caller]
fn assert_lag(world: &World, lag: i64) {
    let fields = [("consumerGroup", "g"), ("isOrder", "false"), ("asLag", "true")];
    let body = |code| ok(world.request(code, &fields, b"")).0.body().clone();
    let own: ConsumeStats = from_slice(&body(RequestCode::GET_CONSUME_STATS)).unwrap();
    let own = own
        .offset_table
        .values()
        .map(|one| one.broker_offset - one.consumer_offset);
    let listed: ConsumeStatsList = from_slice(&body(RequestCode::GET_BROKER_CONSUME_STATS)).unwrap();
    let page = world.metrics();
    let series = page
        .lines()
        .filter(|line| line.starts_with("rocketmq_consumer_lag_messages{"));
    let metric = series.map(|line| line.rsplit(' ').next().unwrap().parse::<i64>().unwrap());
    let views = [own.sum(), listed.total_diff, report(world, "g").lag(), metric.sum()];
    assert_eq!(
        views, [lag; 4],
        "the group's progress, the list, the diagnosis and the metric"
    );
}

#[test]
fn a_group_without_an_offset_lags_from_its_first_pull() {
    let world = with_messages();
    assert_lag(&world, 0);
    ok(world.heartbeat(consumer("g", "T", "*")));
    assert_lag(&world, 10);
    ok(world.pull_registered("g", "T", 0, 0));
    world.pull_registered("g", "T", 1, 5);
    assert_lag(&world, 5);
    ok(world.send("T", 1, b"x"));
    ok(world.pull_registered("g", "T", 1, 5));
    assert_lag(&world, 6);
}

#[test]
fn old_offsets_are_no_lag_of_a_group_that_broadcasts_or_has_unsubscribed() {
    let broadcaster = ConsumerData {
        message_model: MessageModel::Broadcasting,
        ..consumer("g", "T", "*")
    };
    for data in [broadcaster, consumer("g", "other", "*")] {
        let world = with_messages();
        ok(world.commit("g", "T", 0, 2));
        assert_lag(&world, 8);
        ok(world.heartbeat(data));
        assert_lag(&world, 0);
    }
}

#[test]
fn purged_messages_are_no_lag_in_a_queue_without_an_offset() {
    let world = with_messages();
    ok(world.commit("g", "T", 0, 2));
    ok(world.request(RequestCode::PURGE_TOPIC, &[("topic", "T")], b""));
    ok(world.send("T", 1, b"x"));
    assert_lag(&world, 1);
}

#[test]
fn the_rest_of_a_removed_queue_is_lag_that_the_group_may_not_read() {
    let world = with_messages();
    ok(world.commit("g", "T", 0, 5));
    ok(world.commit("g", "T", 1, 2));
    create_topic(&world, "T", 1, "");
    assert_lag(&world, 3);
    assert!(
        report(&world, "g")
            .queues
            .iter()
            .all(|queue| queue.is_disabled == (queue.queue_id == 1))
    );
}

#[test]
fn a_retry_delay_postpones_a_head_but_a_renewal_does_not() {
    let cluster = Cluster::new("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    let _stream = client.open_push_consumer("g", &["T"]);
    assert!(client.receive("g", 1).messages().is_empty());
    ok(world.send("T", 0, b"x"));
    let message = client.receive("g", 1).messages().remove(0);
    let head = || {
        report(world, "g")
            .queues
            .iter()
            .find_map(|queue| queue.popped_head)
            .unwrap()
    };
    client.stay_alive(150);
    assert_eq!((head().deliveries, head().is_postponed), (1, false));
    let request = Proto::new()
        .with(1, Proto::resource("g"))
        .with(2, Proto::resource("T"))
        .with(3, message.text(&[3, 12]))
        .with(4, Proto::new().with_number(1, 600));
    assert_eq!(client.call("ChangeInvisibleDuration", &request).code(), OK);
    assert!(head().is_postponed);
}

#[test]
fn a_pause_does_not_count_as_time_without_progress() {
    let world = with_messages();
    ok(world.pull("g", "T", 0, 0));
    let stalled_s = || {
        report(&world, "g")
            .queues
            .iter()
            .find_map(|queue| Some(queue.activity.as_ref()?.stalled_ms / 1000))
    };
    ok(world.commit("g", "T", 0, 1));
    ok(set_paused(&world, true));
    world.run_for(100);
    ok(set_paused(&world, false));
    assert!(stalled_s().unwrap() <= 5);
    world.run_for(40);
    assert!(stalled_s().unwrap() >= 40);
}

#[test]
fn reads_that_keep_failing_are_reported_as_the_brokers_refusals() {
    let world = World::new("mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\n", &[]);
    ok(world.send("T", 0, b"x"));
    crate::unavailable_reads::evict(&world);
    let simulation = &world.simulation;
    simulation.inject(world.broker, Transient::ReadError, MILLION, Duration::from_secs(15));
    for _attempt in 0..15 {
        world.pull("g", "T", 0, 0);
        world.run_for(1);
    }
    let kinds = Vec::from_iter(report(&world, "g").refusals.iter().map(|refusal| refusal.kind));
    assert_eq!(kinds, [RefusalKind::Read]);
}

#[test]
fn the_lock_of_a_departed_client_is_reported_until_its_successor_can_have_taken_it() {
    let world = with_messages();
    let lock = |client_id: &str, queue_id: i32| {
        let queue = format!(r#"{{"topic":"T","brokerName":"broker-a","queueId":{queue_id}}}"#);
        let body = format!(r#"{{"consumerGroup":"g","clientId":"{client_id}","mqSet":[{queue}]}}"#);
        ok(world.request(RequestCode::LOCK_BATCH_MQ, &[], body.as_bytes()));
    };
    let departed = || {
        ok(world.heartbeat(consumer("g", "T", "*")));
        let holders = report(&world, "g")
            .queues
            .into_iter()
            .flat_map(|queue| queue.departed_holder);
        Vec::from_iter(holders)
    };
    assert!(departed().is_empty());
    let successor = report(&world, "g").members.into_keys().next().unwrap();
    for queue_id in 0..2 {
        lock("dead", queue_id);
        lock(&successor, queue_id);
    }
    for seconds in [40, 39] {
        world.run_for(seconds);
        assert_eq!(departed(), ["dead", "dead"]);
    }
    lock(&successor, 0);
    assert_eq!(departed(), ["dead"]);
    world.run_for(15);
    assert!(departed().is_empty());
}
