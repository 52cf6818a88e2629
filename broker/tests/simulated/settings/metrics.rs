//! Keys that change metrics and statistics.

use super::consumers::consumer;
use super::set;
use crate::admin::{create_group, create_topic, ok};
use crate::pop::pop;
use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

/// The value of a `rocketmq_consumer_` metric for a topic and a group.
fn metric(world: &World, name: &str, topic: &str, group: &str) -> Option<i64> {
    let text = world.metrics();
    let labels = [format!("topic=\"{topic}\""), format!("consumer_group=\"{group}\"")];
    let mut lines = text
        .lines()
        .filter(|line| line.starts_with(&format!("rocketmq_consumer_{name}{{")));
    let line = lines.find(|line| labels.iter().all(|label| line.contains(label)))?;
    Some(line.rsplit(' ').next().unwrap().parse().unwrap())
}

#[test]
fn lag_counts_the_messages_that_match_a_groups_tags() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 2, "");
    for tag in ["a", "a", "b", "b", "b", "c"] {
        ok(world.send_tagged("T", 0, tag));
        ok(world.send_tagged("T", 1, tag));
    }
    ok(world.heartbeat(consumer("push", "T", "a")));
    create_group(&world, "offline");
    for (group, queue_id) in [("push", 0), ("push", 1), ("offline", 0)] {
        ok(world.commit(group, "T", queue_id, 0));
    }
    let lag = |group| metric(&world, "lag_messages", "T", group);
    assert_eq!(
        pop(&world, &[("expType", "TAG"), ("exp", "b"), ("maxMsgNums", "1")])
            .1
            .len(),
        1
    );
    assert_eq!(["push", "g", "offline"].map(lag), [Some(4), Some(6), Some(12)]);
    assert_eq!(metric(&world, "ready_messages", "T", "g"), Some(5));
    set(&world, "maxConsumeQueueScan=4");
    assert_eq!(lag("push"), Some(6), "half of the sample matches");
    set(&world, "estimateAccumulation=false");
    assert_eq!(lag("push"), Some(12));

    set(
        &world,
        "estimateAccumulation=true\nmaxConsumeQueueScan=100\nuseStaticSubscription=true",
    );
    let group =
        br#"{"groupName":"offline","subscriptionDataSet":[{"topic":"T","expressionType":"TAG","expression":"c"}]}"#;
    ok(world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group));
    assert_eq!(["push", "offline"].map(lag), [None, Some(2)]);
}

#[test]
fn the_lag_of_lite_topics_is_exported_on_request() {
    let world = World::new("", &[]);
    create_topic(&world, "P", 1, "+message.type=LITE");
    create_group(&world, "g");
    for lite_topic in ["a", "a", "b"] {
        ok(world.send_with("P", 0, &format!("__LITE_TOPIC\u{1}{lite_topic}\u{2}"), b"body"));
        ok(world.commit("g", &format!("%LMQ%$P${lite_topic}"), 0, 0));
        world.run_for(10);
    }
    let lag = || ["lag_messages", "lag_latency_milliseconds"].map(|name| metric(&world, name, "P", "g"));
    assert_eq!(lag(), [None, None]);
    set(&world, "liteLagCountMetricsEnable=true");
    assert_eq!(lag(), [Some(3), None]);
    set(
        &world,
        "liteLagCountMetricsEnable=false\nliteLagLatencyMetricsEnable=true",
    );
    assert_eq!(lag().map(|value| value.map(|age_ms| age_ms / 10_000)), [None, Some(3)]);
}

fn has_reads(world: &World, key: &str) -> bool {
    let fields = [("statsName", "GROUP_GET_NUMS"), ("statsKey", key)];
    world.request(RequestCode::VIEW_BROKER_STATS_DATA, &fields, b"").code() == ResponseCode::SUCCESS
}

#[test]
fn statistics_are_kept_as_configured() {
    let world = World::new("autoDeleteUnusedStats=false\nmaxStatsIdleTimeInMinutes=11", &[]);
    ok(world.send("T", 0, b"body"));
    ok(world.pull("g", "T", 0, 0));
    assert!(has_reads(&world, "T@g"));
    ok(world.request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "T")], b""));
    world.run_for(600);
    assert!(has_reads(&world, "T@g"));
    world.run_for(120);
    assert!(!has_reads(&world, "T@g"));
}

#[test]
fn lmqs_share_their_read_statistics_by_default() {
    let world = World::new("enableLmq=true\nenableMultiDispatch=true", &[]);
    ok(world.send_with("T", 0, "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}", b"body"));
    ok(world.pull("g", "%LMQ%a", 0, 0));
    assert!(has_reads(&world, "%LMQ%@g") && !has_reads(&world, "%LMQ%a@g"));
    set(&world, "enableLmqStats=true");
    ok(world.pull("g", "%LMQ%a", 0, 0));
    assert!(has_reads(&world, "%LMQ%a@g"));
}

#[test]
fn deliveries_of_delay_levels_count_as_reads() {
    let world = World::new("enableScheduleMessageStats=false", &[]);
    for expected in [false, true] {
        ok(world.send_delayed("T", 0, 1));
        world.run_for(3);
        assert_eq!(has_reads(&world, "SCHEDULE_TOPIC_XXXX@SCHEDULE_CONSUMER"), expected);
        set(&world, "enableScheduleMessageStats=true");
    }
}

#[test]
fn detail_statistics_count_the_messages_of_each_queue() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 2, "");
    ok(world.send_tagged("T", 0, "a"));
    world.run_for(90);
    for queue_id in [0, 0, 1] {
        ok(world.send_tagged("T", queue_id, "a"));
    }
    let sums = |key| {
        let fields = [("statsName", "QUEUE_PUT_NUMS"), ("statsKey", key)];
        let response = world.request(RequestCode::VIEW_BROKER_STATS_DATA, &fields, b"");
        (response.code() == ResponseCode::SUCCESS).then(|| {
            let data: protocol::body::stats::BrokerStatsData = protocol::body::from_slice(response.0.body()).unwrap();
            (data.stats_minute.sum, data.stats_hour.sum)
        })
    };
    assert_eq!(
        ["T@0", "T@1", "T@2", "T"].map(sums),
        [Some((2, 3)), Some((1, 1)), None, None]
    );
    world.run_for(90);
    assert_eq!(sums("T@0"), Some((0, 3)));
    set(&world, "enableDetailStat=false");
    assert_eq!(sums("T@0"), None);
}
