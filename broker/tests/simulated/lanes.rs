//! A lane takes the matching messages of its base, and gives back those that it fails or leaves.

use crate::admin::{create_group, create_topic, max_offset, ok};
use crate::group_failures::report;
use crate::grpc_client::{Cluster, NAME_SERVER};
use crate::replication::await_slave;
use crate::world::{Response, World};
use metadata::lanes::{Lane, LaneChange, LaneChanged, State, Step};
use metadata::story::{Note, Story, Verdict};
use protocol::body::heartbeat::{ConsumeType, ConsumerData, MessageModel};
use protocol::body::subscription::SubscriptionData;
use protocol::body::{from_slice, to_standard_json};
use protocol::message::record::Records;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;

const NONE: [&str; 0] = [];
const RETRIES: &str = "%RETRY%g";

/// A step for the lane `gray` of group `g` in topic `T`.
pub(crate) fn lane(step: Step) -> LaneChange {
    LaneChange {
        step,
        lane: "gray".to_owned(),
        base: "g".to_owned(),
        topics: ["T".to_owned()].into(),
        expression: "env = 'gray'".to_owned(),
    }
}

/// A push consumer of group `g`.
pub(crate) fn base(tags: &str) -> ConsumerData {
    ConsumerData {
        group_name: "g".to_owned(),
        consume_type: ConsumeType::Passively,
        subscription_data_set: vec![SubscriptionData::of_tags("T", tags).unwrap()],
        ..ConsumerData::default()
    }
}

fn request(world: &World, change: &LaneChange) -> Response {
    world.request(Code::CHANGE_LANE, &[], &to_standard_json(change))
}

/// Returns the number of copied messages.
#[track_caller]
pub(crate) fn change(world: &World, step: Step) -> u64 {
    from_slice::<LaneChanged>(ok(request(world, &lane(step))).0.body())
        .unwrap()
        .copied
}

#[track_caller]
fn assert_refused(response: &Response, cause: &str) {
    let remark = response.remark();
    assert!(
        response.code() != ResponseCode::SUCCESS && remark.contains(cause),
        "{remark}"
    );
}

fn state(world: &World) -> State {
    let found = ok(world.request(Code::FIND_SUBSCRIPTION_GROUP, &[("group", "gray")], b""));
    Lane::of(&from_slice(found.0.body()).unwrap()).unwrap().state
}

fn with_base(world: World) -> World {
    create_topic(&world, "T", 1, "");
    ok(world.heartbeat(base("*")));
    ok(world.commit("g", "T", 0, 0));
    world
}

fn opened() -> World {
    let world = with_base(World::on_cores(2, "shards=4\nmessageDelayLevel=1s\n", &[]));
    change(&world, Step::Open);
    world
}

/// A name is the message's body and ID. Its first part is the property `env`, if there are two, and the last its tag.
fn send(world: &World, names: &[&str]) {
    for name in names {
        let (env, tag) = name.split_once('-').unwrap_or(("", name));
        let env = if env.is_empty() {
            String::new()
        } else {
            format!("env\u{1}{env}\u{2}")
        };
        let properties = format!("{env}TAGS\u{1}{tag}\u{2}UNIQ_KEY\u{1}{name}\u{2}");
        ok(world.send_with("T", 0, &properties, name.as_bytes()));
    }
}

fn bodies(response: &Response) -> Vec<String> {
    let records = Records::new(response.0.body()).flatten();
    records
        .map(|record| String::from_utf8_lossy(record.body).into_owned())
        .collect()
}

/// Pulls queue 0 from the group's offset to its end, and commits that.
fn consume(world: &World, group: &str, topic: &str) -> Vec<String> {
    let offset = world.committed(group, topic, 0);
    let mut next = if offset.code() == ResponseCode::SUCCESS {
        offset.number("offset")
    } else {
        0
    };
    let mut all = Vec::new();
    loop {
        let pulled = world.pull(group, topic, 0, next);
        all.extend(bodies(&pulled));
        next = pulled.number("nextBeginOffset");
        if pulled.code() == ResponseCode::PULL_NOT_FOUND {
            ok(world.commit(group, topic, 0, next));
            return all;
        }
    }
}

fn send_back(world: &World, queue_offset: i64, level: &str) -> Response {
    let pulled = ok(world.pull("reader", "T", 0, queue_offset));
    let record = Records::new(pulled.0.body()).next().unwrap().unwrap();
    let offset = record.physical_offset.to_wire().to_string();
    let fields = [("group", "gray"), ("offset", &offset), ("delayLevel", level)];
    world.request(Code::CONSUMER_SEND_MSG_BACK, &fields, b"")
}

fn lag(world: &World, group: &str) -> i64 {
    report(world, group).queues.iter().map(|queue| queue.lag).sum()
}

fn update(world: &World, fields: &str) -> Response {
    world.request(
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        &[],
        format!("{{{fields}}}").as_bytes(),
    )
}

#[test]
fn a_lane_gets_only_the_matching_messages_that_its_base_has_not_consumed() {
    let world = with_base(World::new("", &[]));
    send(&world, &["gray-old"]);
    assert_eq!(consume(&world, "g", "T"), ["gray-old"]);
    send(&world, &["gray-1"]);
    change(&world, Step::Open);
    send(&world, &["blue-2", "plain", "gray-3"]);
    assert_eq!([lag(&world, "g"), lag(&world, "gray")], [2, 2]);
    assert_eq!(consume(&world, "g", "T"), ["blue-2", "plain"]);
    assert_eq!(bodies(&world.pull_tags("gray", "T", 0, 1, "3 || 2")), ["gray-3"]);
    assert_eq!(consume(&world, "gray", "T"), ["gray-1", "gray-3"]);
    ok(world.send_with("other", 0, "env\u{1}gray\u{2}", b"other"));
    assert_eq!(consume(&world, "gray", "other"), NONE);
    assert_eq!(consume(&world, "g", "other"), ["other"]);
    assert_eq!(change(&world, Step::Close), 0);
    send(&world, &["gray-4"]);
    assert_eq!(consume(&world, "g", "T"), ["gray-4"]);
    assert_eq!(world.pull("gray", "T", 0, 0).code(), ResponseCode::NO_PERMISSION);
    assert_eq!(lag(&world, "gray"), 0);
    assert!(
        !world
            .metrics()
            .lines()
            .any(|line| line.contains("lag") && line.contains("\"gray\""))
    );
}

#[test]
fn the_lag_of_a_long_backlog_is_estimated_from_all_its_parts() {
    let world = opened();
    send(&world, &["gray-1"; 300]);
    send(&world, &["blue-1"; 900]);
    assert_eq!([lag(&world, "g"), lag(&world, "gray")], [900, 300]);
}

#[test]
fn closing_copies_the_backlog_once_with_the_subscription_of_the_base() {
    let world = opened();
    let mut subscribed = base("A || B");
    subscribed.subscription_data_set[0].sub_version = i64::MAX;
    ok(world.heartbeat(subscribed));
    send(&world, &["gray-A", "blue-A", "gray-C", "gray-B"]);
    assert_eq!(consume(&world, "g", "T"), ["blue-A"]);
    assert_eq!([change(&world, Step::Close), change(&world, Step::Close)], [2, 0]);
    let retries = world.pull("g", RETRIES, 0, 0);
    assert_eq!(bodies(&retries), ["gray-A", "gray-B"]);
    let first = Records::new(retries.0.body()).next().unwrap().unwrap();
    assert_eq!((first.property("RETRY_TOPIC"), first.reconsume_times), (Some("T"), 0));
}

#[test]
fn a_message_that_could_not_return_to_the_base_stays_with_it() {
    let world = opened();
    send(&world, &["gray-1"]);
    let properties = format!("env\u{1}gray\u{2}large\u{1}{}\u{2}", "x".repeat(32_630));
    ok(world.send_with("T", 0, &properties, b"large"));
    assert_eq!(consume(&world, "g", "T"), ["large"]);
    assert_eq!(change(&world, Step::Close), 1);
    assert_eq!(consume(&world, "g", RETRIES), ["gray-1"]);
}

#[test]
fn the_base_gets_the_matching_messages_to_which_only_it_subscribes() {
    for pops in [false, true] {
        let world = opened();
        ok(world.heartbeat(base("A || B")));
        let read = || match pops {
            false => bodies(&world.pull_tags("gray", "T", 0, 0, "A")),
            true => {
                let fields = [("consumerGroup", "gray"), ("expType", "TAG"), ("exp", "A")];
                Vec::from_iter(crate::pop::pop(&world, &fields).1.into_iter().map(|popped| popped.body))
            }
        };
        send(&world, &["gray-A", "gray-B", "gray-C", "blue-B"]);
        assert_eq!(consume(&world, "g", "T"), ["blue-B"]);
        // Without a consumer of the base, its subscription is unknown.
        world.restart_with("shards=4\n");
        for _attempt in 0..12 {
            world.run_for(1);
            assert_eq!(read(), NONE, "{pops}");
        }
        let refusals = report(&world, "gray").refusals;
        assert!(refusals[0].remark.contains("no consumer of group g"), "{refusals:?}");
        ok(world.heartbeat(base("A || B")));
        assert_eq!(read(), ["gray-A"], "{pops}");
        assert_eq!(consume(&world, "g", RETRIES), ["gray-B"], "{pops}");
    }
}

#[test]
fn the_base_gets_a_tag_that_only_has_the_hash_of_the_canarys() {
    let world = opened();
    send(&world, &["gray-Aa", "gray-BB"]);
    ok(world.pull_tags("gray", "T", 0, 0, "Aa"));
    assert_eq!(consume(&world, "g", RETRIES), ["gray-BB"]);
}

#[test]
fn an_opening_keeps_the_pause_of_a_lane() {
    let world = opened();
    ok(world.request(Code::SUSPEND_CONSUMPTION, &[("group", "gray"), ("paused", "true")], b""));
    change(&world, Step::Close);
    change(&world, Step::Open);
    assert!(
        report(&world, "gray")
            .suspension
            .is_some_and(|suspension| suspension.is_paused)
    );
}

#[test]
fn a_lane_stays_unfinished_with_its_messages_while_its_base_is_offline() {
    let world = opened();
    send(&world, &["gray-1"]);
    assert_eq!(consume(&world, "g", "T"), NONE);
    world.restart_with("shards=4\n");
    assert_refused(&request(&world, &lane(Step::Close)), "no consumer of group g");
    assert_eq!(state(&world), State::Unfinished);
    assert_eq!(report(&world, "g").unfinished_lane.as_deref(), Some("gray"));
    let delete = |group| world.request(Code::DELETE_SUBSCRIPTIONGROUP, &[("groupName", group)], b"");
    for group in ["gray", "g"] {
        assert_refused(&delete(group), "lane close");
    }
    change(&world, Step::Open);
    assert_eq!(
        bodies(&world.pull("gray", "T", 0, 0)),
        ["gray-1"],
        "opening keeps its offset"
    );
    ok(world.heartbeat(base("*")));
    assert_eq!(change(&world, Step::Close), 1);
    for group in ["gray", "g"] {
        ok(delete(group));
    }
}

#[test]
fn a_running_canary_skips_what_the_base_consumed_while_the_lane_was_closed() {
    let world = opened();
    change(&world, Step::Close);
    send(&world, &["gray-1"]);
    assert_eq!(consume(&world, "g", "T"), ["gray-1"]);
    change(&world, Step::Open);
    ok(world.commit("gray", "T", 0, 0));
    let pulled = world.pull("gray", "T", 0, 0);
    assert_eq!(
        (pulled.code(), pulled.number("nextBeginOffset")),
        (ResponseCode::PULL_OFFSET_MOVED, 1)
    );
}

#[test]
fn a_held_pull_of_the_base_gets_a_matching_message_right_after_the_close() {
    let world = opened();
    let held = world.hold_registered("g", "T", 0);
    change(&world, Step::Close);
    send(&world, &["gray-1"]);
    world.run_for(1);
    assert_eq!(bodies(held.borrow().as_ref().unwrap()), ["gray-1"]);
}

#[test]
fn failed_messages_become_retries_and_dead_letters_of_the_base() {
    let world = opened();
    send(&world, &["gray-1", "gray-2"]);
    ok(send_back(&world, 0, "0"));
    ok(send_back(&world, 1, "-1"));
    let own_copy = |origin: &str| world.send_with("%RETRY%gray", 0, &format!("RETRY_TOPIC\u{1}{origin}\u{2}"), b"own");
    ok(own_copy("T"));
    assert_refused(&own_copy("other"), "not open for topic other");
    world.run_for(3);
    assert_eq!(consume(&world, "g", RETRIES), ["own", "gray-1"]);
    assert_eq!(consume(&world, "reader", "%DLQ%g"), ["gray-2"]);
    assert_eq!(max_offset(&world, "%RETRY%gray", 0), 0);
    assert_eq!(change(&world, Step::Close), 2);
    ok(send_back(&world, 0, "0"));
    assert_refused(&own_copy("T"), "not open");
    world.run_for(3);
    assert_eq!(consume(&world, "g", RETRIES), ["gray-1", "gray-2"]);
}

#[test]
fn grpc_consumers_of_the_base_get_the_retries_and_the_in_flight_messages_of_the_lane() {
    let cluster = Cluster::on_cores(2, "shards=4\n", "{}");
    let (world, stable, canary) = (&cluster.world, cluster.client("stable", 0), cluster.client("canary", 1));
    let _stream = stable.open_push_consumer("g", &["T"]);
    assert_eq!(stable.receive("g", 8).bodies(), NONE);
    stable.stay_alive(10);
    change(world, Step::Open);
    let take = || {
        let received = stable.receive("g", 8);
        stable.acknowledge("g", &received);
        received.bodies()
    };
    send(world, &["gray-1", "blue-2"]);
    assert_eq!(take(), ["blue-2"]);
    let pop = || crate::pop::pop(world, &[("consumerGroup", "gray"), ("invisibleTime", "5000")]).1;
    assert_eq!(crate::pop::bodies(&pop()), ["gray-1"]);
    stable.stay_alive(10);
    assert!(pop().is_empty());
    assert_eq!(take(), ["gray-1"]);

    send(world, &["gray-3", "gray-4", "blue-5", "gray-6"]);
    assert_eq!(canary.receive("gray", 1).bodies(), ["gray-3"]);
    canary.acknowledge("gray", &canary.receive("gray", 1));
    assert_eq!(take(), ["blue-5"]);
    assert_eq!(change(world, Step::Close), 2);
    assert_eq!(take(), ["gray-3", "gray-6"]);
    assert_eq!((canary.receive("gray", 8).bodies().len(), lag(world, "gray")), (0, 0));
}

#[test]
fn a_receipt_from_before_a_crash_does_not_give_the_lane_the_messages_of_its_base() {
    let world = opened();
    send(&world, &["blue-1", "gray-2", "gray-3"]);
    let last = ok(world.pull("other", "T", 0, 2));
    let popped_ms = Records::new(last.0.body()).next().unwrap().unwrap().store_timestamp + 1;
    world.run_for(2);
    world.restart_with("shards=4\n");
    let extra_info = format!("1 {popped_ms} 60000 0 0 broker-a 0 2");
    let receipt = [
        ("consumerGroup", "gray"),
        ("topic", "T"),
        ("queueId", "0"),
        ("offset", "2"),
        ("extraInfo", &extra_info),
    ];
    ok(world.request(Code::ACK_MESSAGE, &receipt, b""));
    assert_eq!(
        report(&world, "gray").queues[0].lag,
        2,
        "both earlier messages are restored"
    );
    let (_response, popped) = crate::pop::pop(&world, &[("consumerGroup", "gray")]);
    assert_eq!(crate::pop::bodies(&popped), ["gray-2"]);
}

#[test]
fn a_slave_divides_for_the_lane_but_never_skips_for_the_base() {
    let world = with_base(World::with_slave(
        "slaveReadEnable=true\n",
        "shards=2\nslaveReadEnable=true\n",
    ));
    change(&world, Step::Open);
    send(&world, &["gray-1", "blue-2"]);
    await_slave(&world);
    world.use_slave();
    assert_eq!(bodies(&world.pull("g", "T", 0, 0)), ["gray-1", "blue-2"]);
    assert_eq!(bodies(&world.pull("gray", "T", 0, 0)), ["gray-1"]);
}

#[test]
fn a_lane_starts_at_the_first_message_of_a_topic_that_is_new_on_the_broker() {
    let world = World::new("initPopOffsetByCheckMsgInMem=false\n", &[]);
    change(&world, Step::Open);
    create_topic(&world, "T", 1, "");
    send(&world, &["gray-1", "gray-2"]);
    assert_eq!(world.committed("gray", "T", 0).number("offset"), 0);
    let (_response, popped) = crate::pop::pop(&world, &[("consumerGroup", "gray"), ("initMode", "1")]);
    assert_eq!(crate::pop::bodies(&popped), ["gray-1", "gray-2"]);
}

#[test]
fn a_broker_copies_a_lane_as_closed() {
    let cluster = Cluster::new("");
    let world = &cluster.world;
    change(world, Step::Open);
    world.add_master(5, &format!("namesrvAddr={NAME_SERVER}\nbrokerName=other\n"));
    world.run_for(5);
    world.use_broker("10.0.0.5:10911");
    create_topic(world, "T", 1, "");
    send(world, &["gray-1", "blue-2"]);
    assert_eq!(world.pull("gray", "T", 0, 0).code(), ResponseCode::NO_PERMISSION);
    assert_eq!(bodies(&world.pull("g", "T", 0, 0)), ["gray-1", "blue-2"]);
    change(world, Step::Open);
    assert_eq!(consume(world, "gray", "T"), ["gray-1"]);
}

#[test]
fn no_update_of_a_group_switches_or_changes_a_lane() {
    let world = opened();
    for (fields, cause) in [
        (r#""groupName":"gray","consumeEnable":false"#, "is a lane"),
        (r#""groupName":"gray","attributes":{"+lane.where":"TRUE"}"#, "lane open"),
        (r#""groupName":"gray","attributes":{"+lane.closed":"1"}"#, "lane open"),
        (r#""groupName":"gray","attributes":{"-lane.base":""}"#, "lane open"),
        (r#""groupName":"g","attributes":{"+lane.base":"x"}"#, "lane open"),
        (r#""groupName":"new","attributes":{"+lane.base":"g"}"#, "lane open"),
        (r#""groupName":"g","consumeMessageOrderly":true"#, "lane close"),
    ] {
        assert_refused(&update(&world, fields), cause);
    }
    ok(update(&world, r#""groupName":"gray","retryMaxTimes":3"#));
    ok(update(&world, r#""groupName":"g","retryMaxTimes":3"#));
    let all = r#""+lane.base":"g","+lane.topics":"T","+lane.where":"TRUE","+lane.opened":"1""#;
    ok(update(
        &world,
        &format!(r#""groupName":"thief","attributes":{{{all}}}"#),
    ));
    send(&world, &["gray-1", "blue-2"]);
    assert_eq!(consume(&world, "g", "T"), ["blue-2"]);
    assert_eq!(world.pull("thief", "T", 0, 0).code(), ResponseCode::NO_PERMISSION);
    change(&world, Step::Close);
    assert_refused(&update(&world, r#""groupName":"gray""#), "is a lane");
}

#[test]
fn opening_refuses_what_a_lane_cannot_divide() {
    let world = opened();
    create_group(&world, "existing");
    create_topic(&world, "compacted", 1, "+cleanup.policy=COMPACTION");
    create_topic(&world, "lite", 1, "+message.type=LITE");
    ok(update(&world, r#""groupName":"fifo","consumeMessageOrderly":true"#));
    let join = |name: &str, change: fn(&mut ConsumerData)| {
        let mut data = base("*");
        name.clone_into(&mut data.group_name);
        change(&mut data);
        ok(world.heartbeat(data));
    };
    join("pulling", |data| data.consume_type = ConsumeType::Actively);
    join("all", |data| data.message_model = MessageModel::Broadcasting);
    let lock =
        br#"{"consumerGroup":"orderly","clientId":"c","mqSet":[{"topic":"T","brokerName":"broker-a","queueId":0}]}"#;
    ok(world.request(Code::LOCK_BATCH_MQ, &[], lock));
    for (base, name, topic, expression, cause) in [
        ("g", "second", "T", "a = 1", "open another lane"),
        ("g", "gray", "T", "a = 1", "change its topics or condition"),
        ("x", "gray", "T", "a = 1", "belongs to another group"),
        ("x", "existing", "T", "a = 1", "is not a lane"),
        ("x", "x", "T", "a = 1", "name of its base"),
        ("x", "new", "T", "a =", "invalid condition"),
        ("x", "new", "compacted", "a = 1", "is compacted"),
        ("x", "new", "lite", "a = 1", "lite topics"),
        ("x", "new", RETRIES, "a = 1", "retry"),
        ("gray", "new", "T", "a = 1", "lane itself"),
        ("fifo", "new", "T", "a = 1", "FIFO"),
        ("orderly", "new", "T", "a = 1", "are orderly"),
        ("pulling", "new", "T", "a = 1", "lite pull"),
        ("all", "new", "T", "a = 1", "broadcasts"),
        ("TOOLS_CONSUMER", "new", "T", "a = 1", "system"),
    ] {
        for step in [Step::Check, Step::Open] {
            let change = LaneChange {
                step,
                lane: name.to_owned(),
                base: base.to_owned(),
                topics: [topic.to_owned()].into(),
                expression: expression.to_owned(),
            };
            assert_refused(&request(&world, &change), cause);
        }
    }
}

#[test]
fn a_lane_rewinds_with_its_base_but_does_not_skip_with_it() {
    let world = opened();
    let reset = |timestamp| {
        let fields = [
            ("topic", "T"),
            ("group", "g"),
            ("timestamp", timestamp),
            ("isForce", "true"),
        ];
        ok(world.request(Code::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b""));
    };
    send(&world, &["gray-1", "blue-2"]);
    reset("-1");
    assert_eq!(
        [consume(&world, "g", "T").len(), consume(&world, "gray", "T").len()],
        [0, 1]
    );
    reset("0");
    assert_eq!(
        [consume(&world, "g", "T"), consume(&world, "gray", "T")],
        [["blue-2"], ["gray-1"]]
    );
}

#[test]
fn the_story_names_the_group_that_owns_a_message() {
    let world = with_base(World::new("messageDelayLevel=1s\n", &[]));
    let story = |id| {
        let response = ok(world.request(Code::GET_MESSAGE_STORY, &[("topic", "T"), ("msgId", id)], b""));
        let groups = from_slice::<Story>(response.0.body()).unwrap().groups.into_iter();
        Vec::from_iter(groups.map(|group| (group.verdict, group.note.filter(|note| *note == Note::StartedLater))))
    };
    let of_both = |base, lane| [(base, None), (lane, None)];
    send(&world, &["gray-0"]);
    consume(&world, "g", "T");
    world.run_for(1);
    change(&world, Step::Open);
    send(&world, &["gray-1", "blue-2"]);
    assert_eq!(
        story("gray-0"),
        [(Verdict::Consumed, None), (Verdict::Skipped, Some(Note::StartedLater))]
    );
    assert_eq!(story("gray-1"), of_both(Verdict::InLane, Verdict::Waiting));
    consume(&world, "g", "T");
    assert_eq!(story("gray-1"), of_both(Verdict::InLane, Verdict::Waiting));
    consume(&world, "gray", "T");
    assert_eq!(story("blue-2"), of_both(Verdict::Consumed, Verdict::FilteredOut));
    send(&world, &["gray-3"]);
    consume(&world, "g", "T");
    world.run_for(1);
    change(&world, Step::Close);
    send(&world, &["gray-4"]);
    assert_eq!(story("gray-1"), of_both(Verdict::InLane, Verdict::Consumed));
    assert_eq!(story("gray-3"), of_both(Verdict::Retrying, Verdict::Returned));
    assert_eq!(story("gray-4"), [(Verdict::Waiting, None)]);
}
