//! Keys that change what consumers receive.

use super::{records, set};
use crate::admin::{create_group, create_topic, ok};
use crate::pop::pop;
use crate::world::{Response, World};
use protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use protocol::body::subscription::SubscriptionData;
use protocol::body::to_java_json;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

pub(super) fn consumer(group: &str, topic: &str, tags: &str) -> ConsumerData {
    ConsumerData {
        group_name: group.to_owned(),
        subscription_data_set: vec![SubscriptionData::of_tags(topic, tags).unwrap()],
        ..ConsumerData::default()
    }
}

fn body(response: &Response) -> String {
    String::from_utf8_lossy(response.0.body()).into_owned()
}

#[test]
fn a_group_that_stays_far_behind_is_disabled() {
    let world = World::new(
        "consumerFallbehindThreshold=2000\nmaxTransferCountOnMessageInMemory=1",
        &[],
    );
    for _message in 0..5 {
        ok(world.send("T", 0, &[7; 1000]));
    }
    let may_pull = |group| world.pull(group, "T", 0, 5).code() != ResponseCode::NO_PERMISSION;
    world.pull("unwatched", "T", 0, 0);
    set(&world, "disableConsumeIfConsumerReadSlowly=true");
    for group in ["slow", "recovers"] {
        world.pull(group, "T", 0, 0);
    }
    assert_eq!(pop(&world, &[("maxMsgNums", "1")]).1.len(), 1);
    world.run_for(170);
    assert!(may_pull("slow"));
    world.pull("recovers", "T", 0, 4);
    world.run_for(20);
    assert_eq!(
        ["slow", "g", "recovers", "unwatched"].map(may_pull),
        [false, false, true, true]
    );
}

fn pull_broadcast(world: &World, client: &str, offset: i64) -> Response {
    let more = [
        ("sysFlag", "4"),
        ("subscription", "*"),
        ("requestSource", "1"),
        ("proxyFrowardClientId", client),
    ];
    world.pull_with("g", "T", (0, offset), &more)
}

#[test]
fn broadcasting_consumers_behind_a_proxy_resume_at_their_stored_offsets() {
    let world = World::new("broadcastOffsetExpireSecond=20\nbroadcastOffsetExpireMaxSecond=40", &[]);
    for _message in 0..9 {
        ok(world.send("T", 0, b"body"));
    }
    let start = |client| {
        let response = pull_broadcast(&world, client, -1);
        assert_eq!(
            response.code(),
            ResponseCode::PULL_OFFSET_MOVED,
            "{}",
            response.remark()
        );
        response.number("nextBeginOffset")
    };
    let slowest = || world.committed("g", "T", 0).number("offset");
    assert_eq!(start("offline"), 0);
    let online = "10.0.0.2@1";
    ok(world.heartbeat(consumer("g", "T", "*")));
    assert_eq!(records(&pull_broadcast(&world, "offline", 3)), 6);
    pull_broadcast(&world, online, 5);
    assert_eq!((start("offline"), start(online)), (3, 5));
    for expected in [3, 5, 8] {
        pull_broadcast(&world, "active", 8);
        world.run_for(if expected == 8 { 19 } else { 15 });
        assert_eq!(slowest(), expected);
    }
    assert_eq!(start("new"), 8);
    set(&world, "enableBroadcastOffsetStore=false");
    assert_eq!(
        start("new"),
        0,
        "the offset is corrected like any other below the queue"
    );
}

#[test]
fn a_client_side_reset_is_sent_to_the_members_and_needs_one() {
    let world = World::new("useServerSideResetOffset=false", &[]);
    create_topic(&world, "T", 1, "");
    create_group(&world, "g");
    for _message in 0..3 {
        ok(world.send("T", 0, b"body"));
    }
    ok(world.commit("g", "T", 0, 1));
    let reset = |force| {
        let fields = [("topic", "T"), ("group", "g"), ("timestamp", "-1"), ("isForce", force)];
        world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"")
    };
    assert_eq!(reset("true").code(), ResponseCode::CONSUMER_NOT_ONLINE);
    ok(world.heartbeat(consumer("g", "T", "*")));
    ok(reset("false"));
    ok(reset("true"));
    world.run_for(1);
    let sent = world.checks();
    assert!(sent[0].ends_with(":1}}") && sent[1].ends_with(":3}}"), "{sent:?}");
    assert_eq!(records(&world.pull("g", "T", 0, 1)), 2, "the broker stores no reset");
    for (target, expected) in [
        ([("timestamp", "-5"), ("isForce", "true"), ("offset", "-1")], ":0}}"),
        ([("timestamp", "0"), ("isForce", "false"), ("offset", "2")], ":2}}"),
    ] {
        let fields = [[("topic", "T"), ("group", "g"), ("queueId", "0")], target].concat();
        let response = world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"");
        let offsets = String::from_utf8_lossy(response.0.body());
        assert!(offsets.ends_with(expected), "{target:?}: {offsets}");
    }
}

#[test]
fn membership_changes_can_be_collected() {
    for (lines, at_once, later) in [("", 3, 3), ("realTimeNotifyConsumerChange=false", 0, 1)] {
        let world = World::new(lines, &[]);
        for topic in ["A", "B", "C"] {
            let beat = HeartbeatData {
                client_id: "c".to_owned(),
                consumer_data_set: vec![consumer("g", topic, "*")],
                ..HeartbeatData::default()
            };
            ok(world.request(RequestCode::HEART_BEAT, &[], &to_java_json(&beat)));
        }
        world.run_for(10);
        assert_eq!(world.membership_notices.get(), at_once, "{lines}");
        world.run_for(10);
        assert_eq!(world.membership_notices.get(), later, "{lines}");
    }
}

#[test]
fn the_subscription_of_a_pull_or_pop_is_reported_until_it_expires() {
    let world = World::on_cores(2, "subscriptionExpiredTimeout=30000", &[]);
    ok(world.send("T", 0, b"body"));
    let reported = || {
        let fields = [("group", "g"), ("topic", "T")];
        body(&world.request(RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER, &fields, b""))
    };
    world.pull_tags("g", "T", 0, 0, "pulled");
    assert!(reported().contains(r#""subString":"pulled""#), "{}", reported());
    world.run_for(20);
    pop(&world, &[("expType", "TAG"), ("exp", "popped")]);
    world.run_for(20);
    assert!(reported().contains(r#""subString":"popped""#), "{}", reported());
    world.run_for(20);
    assert!(!reported().contains("subString"));
}

#[test]
fn a_slave_corrects_offsets_only_with_offset_check_in_slave() {
    let world = World::with_slave("", "");
    ok(world.send("T", 0, b"body"));
    create_group(&world, "g");
    world.use_slave();
    world.await_that("the slave replicates", |world| {
        records(&world.pull("g", "T", 0, 0)) == 1
    });
    let beyond = || {
        let response = world.pull("g", "T", 0, 9);
        (response.code(), response.number("nextBeginOffset"))
    };
    assert_eq!(beyond(), (ResponseCode::PULL_RETRY_IMMEDIATELY, 9));
    set(&world, "offsetCheckInSlave=true");
    assert_eq!(beyond(), (ResponseCode::PULL_OFFSET_MOVED, 1));
}

#[test]
fn a_new_pop_group_receives_a_queue_in_memory_unless_that_is_disabled() {
    let world = World::new("", &[]);
    for _message in 0..3 {
        ok(world.send("T", 0, b"body"));
    }
    let first_pop = |group| pop(&world, &[("consumerGroup", group), ("initMode", "1")]).1.len();
    assert_eq!(first_pop("a"), 3);
    set(&world, "initPopOffsetByCheckMsgInMem=false");
    assert_eq!(first_pop("b"), 1);
}

#[test]
fn a_notification_applies_its_filter_to_a_short_backlog() {
    let world = World::new("", &[]);
    for _message in 0..3 {
        ok(world.send_tagged("T", 0, "a"));
    }
    let has_message = |tags| {
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "-1"),
            ("pollTime", "0"),
            ("bornTime", "1"),
            ("expType", "TAG"),
            ("exp", tags),
        ];
        let response = world.request(RequestCode::NOTIFICATION, &fields, b"");
        response.0.ext().get("hasMsg").unwrap().to_cow() == "true"
    };
    assert!(has_message("a") && !has_message("b"));
    set(&world, "maxMessageFilterNumForNotification=3");
    assert!(has_message("b"));
    set(&world, "maxMessageFilterNumForNotification=4");
    assert!(!has_message("b"));
    set(&world, "useMessageFilterForNotification=false");
    assert!(has_message("b"));
}

#[test]
fn a_priority_topic_has_its_own_probability_for_migrated_retry_topics() {
    let world = World::new("popFromRetryProbability=100\nshards=1", &[]);
    create_topic(&world, "T", 1, "+message.type=PRIORITY");
    create_topic(&world, "%RETRY%g_T", 1, "");
    create_group(&world, "g_T");
    for _message in 0..2 {
        ok(world.send("T", 0, b"new"));
    }
    ok(world.send("%RETRY%g_T", 0, b"retried"));
    let next = || pop(&world, &[("maxMsgNums", "1")]).1.remove(0).body;
    assert_eq!(next(), "new");
    set(&world, "popFromRetryProbabilityForPriority=100");
    assert_eq!(next(), "retried");
}

#[test]
fn an_adaptive_cold_read_limit_lets_a_group_use_the_global_one() {
    let lines = "coldDataFlowControlEnable=true\ncgColdReadThreshold=60000\nmaxTransferCountOnMessageInDisk=1";
    let world = World::new(lines, &[]);
    for _message in 0..4 {
        ok(world.send("T", 0, &[7; 60_000]));
    }
    world.stop();
    world.restart();
    let seconds_to_read = |group| {
        ok(world.pull(group, "T", 0, 0));
        let began = world.simulation.now();
        ok(world.pull(group, "T", 0, 1));
        (world.simulation.now() - began).as_secs()
    };
    assert!(seconds_to_read("a") >= 4);
    set(&world, "coldCtrStrategyEnable=true");
    assert_eq!(seconds_to_read("b"), 0);
}

#[test]
fn cloning_an_online_group_skips_the_topics_that_it_has_left_unless_offline_is_set() {
    let world = World::new("", &[]);
    ok(world.heartbeat(consumer("g", "kept", "*")));
    for topic in ["kept", "left"] {
        ok(world.send(topic, 0, b"body"));
        ok(world.commit("g", topic, 0, 1));
    }
    for (offline, expected) in [("false", [true, false]), ("true", [true, true])] {
        create_group(&world, offline);
        let fields = [("srcGroup", "g"), ("destGroup", offline), ("offline", offline)];
        ok(world.request(RequestCode::CLONE_GROUP_OFFSET, &fields, b""));
        let cloned = ["kept", "left"].map(|topic| world.committed(offline, topic, 0).code() == ResponseCode::SUCCESS);
        assert_eq!(cloned, expected, "offline={offline}");
    }
}
