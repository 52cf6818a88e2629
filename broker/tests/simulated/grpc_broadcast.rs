//! In a group with `consume.model=BROADCASTING`, each gRPC client receives every message from its start on.

use crate::admin::{create_group, create_topic, delete_group, listing, max_offset, ok, runtime_info};
use crate::drain::remaining;
use crate::grpc_client::{Client, Cluster, OK, Proto};
use crate::pop::pop;
use crate::world::{Response, World};
use metadata::drain::Kind;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::time::Duration;

const NONE: [&str; 0] = [];
const BROADCASTING: &str = r#""attributes":{"+consume.model":"BROADCASTING"}"#;

fn set_group(world: &World, group: &str, fields: &str) -> Response {
    let body = format!(r#"{{"groupName":"{group}",{fields}}}"#);
    world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], body.as_bytes())
}

pub(crate) fn broadcasting(fields: &str) -> Cluster {
    let cluster = Cluster::on_cores(2, "shards=4\nflushDiskType=SYNC_FLUSH\n", "{}");
    create_topic(&cluster.world, "T", 4, "");
    ok(set_group(&cluster.world, "g", &format!("{fields}{BROADCASTING}")));
    cluster.world.run_for(1);
    cluster
}

pub(crate) fn send(world: &World, bodies: &[&str]) {
    for (queue_id, body) in (0..4).cycle().zip(bodies) {
        ok(world.send("T", queue_id, body.as_bytes()));
    }
}

/// Receives and acknowledges until a receive is empty. Returns the sorted bodies.
fn drain_at(client: &Client<'_>, broker: &str) -> Vec<String> {
    let mut bodies = Vec::new();
    loop {
        let received = client.finish(client.start_receive_at(broker, "g", "*", 8, Duration::from_secs(5)));
        if received.messages().is_empty() {
            assert_eq!(received.code(), crate::grpc_client::MESSAGE_NOT_FOUND);
            bodies.sort();
            return bodies;
        }
        client.acknowledge("g", &received);
        bodies.extend(received.bodies());
    }
}

pub(crate) fn drain(client: &Client<'_>) -> Vec<String> {
    drain_at(client, "broker-a")
}

/// The number of members with offsets in `T`.
pub(crate) fn members(world: &World) -> usize {
    listing(world, RequestCode::GET_ALL_CONSUMER_OFFSET)
        .matches("T@g#")
        .count()
}

pub(crate) fn terminate(client: &Client<'_>) -> u64 {
    client
        .call("NotifyClientTermination", &Proto::new().with(1, Proto::resource("g")))
        .code()
}

fn in_flight(world: &World) -> usize {
    let usage = runtime_info(world, "limit.in_flight_pops");
    usage.split('/').next().unwrap().parse().unwrap()
}

/// One receive of a simple consumer, which acknowledges nothing.
fn receive_from(client: &Client<'_>, topic: &str) -> Vec<String> {
    let seconds = |seconds| Proto::new().with_number(1, seconds);
    let queue = Proto::new()
        .with(1, Proto::resource(topic))
        .with(4, Proto::new().with(1, "broker-a"));
    let request = Proto::new().with(1, Proto::resource("g")).with(2, queue);
    let request = request
        .with(3, Proto::new().with_number(1, 1).with(2, "*"))
        .with_number(4, 32);
    let mut bodies = client
        .call("ReceiveMessage", &request.with(5, seconds(30)).with(7, seconds(5)))
        .bodies();
    bodies.sort();
    bodies
}

#[test]
fn each_client_gets_every_later_message_once_across_proxies_and_restarts() {
    for fields in ["", r#""consumeMessageOrderly":true,"#] {
        let cluster = broadcasting(fields);
        let world = &cluster.world;
        send(world, &["old", "old", "old"]);
        world.run_for(1);
        assert_eq!(drain(&cluster.client("first", 0)), NONE);
        send(world, &["0", "1", "2", "3", "4"]);
        world.run_for(1);
        assert_eq!(drain(&cluster.client("second", 1)), NONE);
        send(world, &["5", "6"]);
        assert_eq!(drain(&cluster.client("second", 0)), ["5", "6"]);
        world.simulation.crash(world.broker);
        world.restart();
        cluster.restart_proxy(1);
        send(world, &["7"]);
        world.run_for(100);
        assert_eq!(
            drain(&cluster.client("first", 1)),
            ["0", "1", "2", "3", "4", "5", "6", "7"]
        );
        assert_eq!(drain(&cluster.client("second", 1)), ["7"]);
    }
}

#[test]
fn a_client_starts_at_its_first_receive_on_a_broker_that_it_polls_later() {
    for (is_reachable, proxy) in [(true, 1), (false, 0), (false, 1)] {
        let cluster = broadcasting("");
        let world = &cluster.world;
        let other = world.add_master(4, "brokerName=broker-b\nnamesrvAddr=10.0.1.1:9876\n");
        world.use_broker("10.0.0.4:10911");
        create_topic(world, "T", 4, "");
        ok(set_group(world, "g", BROADCASTING));
        send(world, &["old"]);
        world.run_for(5);
        if !is_reachable {
            world.simulation.partition(cluster.proxies[0], other);
        }
        assert_eq!(drain(&cluster.client("c", 0)), NONE);
        send(world, &["0", "1"]);
        world.simulation.heal_all();
        world.run_for(30);
        assert_eq!(
            drain_at(&cluster.client("c", proxy), "broker-b"),
            ["0", "1"],
            "{is_reachable} {proxy}"
        );
    }
}

#[test]
fn a_failed_message_returns_only_to_its_client_and_becomes_a_dead_letter_of_the_group() {
    let cluster = broadcasting(r#""retryMaxTimes":1,"#);
    let (world, failing, healthy) = (
        &cluster.world,
        cluster.client("failing", 0),
        cluster.client("healthy", 0),
    );
    assert_eq!([drain(&failing), drain(&healthy)], [NONE, NONE]);
    send(world, &["0"]);
    assert_eq!(drain(&healthy), ["0"]);
    for _attempt in 0..2 {
        let received = failing.receive("g", 8);
        assert_eq!(received.bodies(), ["0"]);
        let mut handle = received.messages()[0].text(&[3, 12]);
        for seconds in [30, 1] {
            let request = Proto::new().with(1, Proto::resource("g")).with(2, Proto::resource("T"));
            let request = request.with(3, &handle).with(4, Proto::new().with_number(1, seconds));
            let changed = failing.call("ChangeInvisibleDuration", &request);
            assert_eq!(changed.code(), OK);
            handle = changed.responses.borrow()[0].text(&[2]);
        }
    }
    assert_eq!([drain(&failing), drain(&healthy)], [NONE, NONE]);
    assert_eq!(max_offset(world, "%DLQ%g", 0), 1);
}

#[test]
fn members_are_no_groups_to_operators_and_expire_after_an_idle_hour() {
    let cluster = broadcasting("");
    let (world, idle, active) = (&cluster.world, cluster.client("idle", 0), cluster.client("active", 0));
    assert_eq!([drain(&idle), drain(&active)], [NONE, NONE]);
    send(world, &["0"]);
    assert_eq!(drain(&active), ["0"]);
    world.run_for(11);
    let by_who = ok(world.request(RequestCode::QUERY_TOPIC_CONSUME_BY_WHO, &[("topic", "T")], b""));
    let sent = ok(world.send("T", 0, b"1"));
    assert_eq!(drain(&active), ["1"]);
    let id = sent.0.ext().get("msgId").unwrap().into_cow();
    let fields = [("topic", "T"), ("msgId", &*id)];
    let story = ok(world.request(RequestCode::GET_MESSAGE_STORY, &fields, b""));
    let story = String::from_utf8_lossy(story.0.body()).into_owned();
    assert!(story.contains("BROADCASTING"), "{story}");
    let metrics = world.metrics();
    let samples: String = metrics.lines().filter(|line| !line.starts_with('#')).collect();
    for shown in [
        String::from_utf8_lossy(by_who.0.body()).into_owned(),
        listing(world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG),
        samples,
        story,
    ] {
        assert!(shown.contains(r#""g""#) && !shown.contains("g#"), "{shown}");
    }
    ok(world.commit("g", "T", 0, 0));
    let fields = [("consumerGroup", "g"), ("topic", "T")];
    let progress = ok(world.request(RequestCode::GET_CONSUME_STATS, &fields, b""));
    assert!(!String::from_utf8_lossy(progress.0.body()).contains("brokerOffset"));
    assert_eq!(
        remaining(world),
        [(Kind::Backlog, 2)],
        "the idle client is still present"
    );
    let reset = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true")];
    let refused = world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &reset, b"");
    assert!(refused.remark().contains("no offsets to reset"), "{}", refused.remark());
    for expected in [2, 2, 2, 1] {
        world.run_for(1100);
        assert_eq!((drain(&active), members(world)), (Vec::new(), expected));
    }
    assert!(!world.file("config/consumerOffset.json").unwrap().contains("g#"));
    assert_eq!(drain(&idle), NONE);
    send(world, &["1"]);
    assert_eq!([drain(&idle), drain(&active)], [["1"], ["1"]]);
}

#[test]
fn only_members_of_a_broadcasting_group_may_pop_and_its_model_is_fixed() {
    let cluster = broadcasting("");
    let world = &cluster.world;
    create_group(world, "plain");
    let refusal = |group| pop(world, &[("consumerGroup", group), ("memberAgeMs", "0")]).0.remark();
    assert!(refusal("g").contains("consume.model=BROADCASTING"));
    assert!(refusal("plain#0000000000000007").contains('#'));
    assert_eq!(refusal("g#0000000000000007"), "NO_MESSAGE_IN_QUEUE");
    ok(set_group(
        world,
        "g",
        &format!(r#""consumeEnable":false,{BROADCASTING}"#),
    ));
    assert!(refusal("g#0000000000000007").contains("no permission"));
    let lite = r#""attributes":{"+consume.model":"BROADCASTING","+lite.bind.topic":"T"}"#;
    for (group, fields, problem) in [
        (
            "g",
            r#""attributes":{"+consume.model":"CLUSTERING"}"#,
            "cannot be changed",
        ),
        ("g", r#""attributes":{"-consume.model":""}"#, "cannot be changed"),
        ("plain", BROADCASTING, "cannot be changed"),
        ("lite", lite, "lite topics"),
        (&"g".repeat(239), BROADCASTING, "longer than 238"),
    ] {
        let refused = set_group(world, group, fields);
        assert!(
            refused.code() != ResponseCode::SUCCESS && refused.remark().contains(problem),
            "{}",
            refused.remark()
        );
    }
}

#[test]
fn a_client_starts_all_its_topics_at_its_first_settings() {
    let cluster = broadcasting("");
    let (world, topics) = (&cluster.world, ["T", "U", "missing"]);
    create_topic(world, "U", 1, "");
    send(world, &["old"]);
    world.run_for(2);
    let _stream = cluster.client("c", 0).open_push_consumer("g", &topics);
    world.run_for(1);
    send(world, &["0"]);
    ok(world.send("U", 0, b"1"));
    create_topic(world, "missing", 1, "");
    ok(world.send("missing", 0, b"2"));
    world.run_for(20);
    let client = cluster.client("c", 0);
    let _repeated = client.open_push_consumer("g", &topics);
    assert_eq!(topics.map(|topic| receive_from(&client, topic)), [["0"], ["1"], ["2"]]);
}

#[test]
fn a_running_client_starts_an_added_topic_at_its_route_query() {
    let cluster = broadcasting("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    create_topic(world, "U", 1, "");
    let _stream = client.open_push_consumer("g", &[]);
    ok(world.send("U", 0, b"old"));
    world.run_for(2);
    assert_eq!(
        client
            .call("QueryRoute", &Proto::new().with(1, Proto::resource("U")))
            .code(),
        OK
    );
    ok(world.send("U", 0, b"0"));
    world.run_for(5);
    assert_eq!(receive_from(&client, "U"), ["0"]);
}

#[test]
fn topics_whose_routes_a_client_queries_just_before_its_settings_start_at_those_queries() {
    let cluster = broadcasting("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    create_topic(world, "U", 1, "");
    for topic in ["T", "U"] {
        assert_eq!(
            client
                .call("QueryRoute", &Proto::new().with(1, Proto::resource(topic)))
                .code(),
            OK
        );
        ok(world.send(topic, 0, b"0"));
    }
    world.run_for(1);
    let _stream = client.open_push_consumer("g", &["U"]);
    assert_eq!(["T", "U"].map(|topic| receive_from(&client, topic)), [["0"], ["0"]]);
}

#[test]
fn a_start_outlasts_all_servers_and_applies_to_a_new_broker_and_to_new_queues() {
    for is_graceful in [false, true] {
        let cluster = broadcasting("");
        let world = &cluster.world;
        drop(cluster.client("c", 0).open_push_consumer("g", &["T"]));
        cluster.restart_proxy(0);
        match is_graceful {
            true => world.stop(),
            false => world.simulation.crash(world.broker),
        }
        world.restart();
        create_topic(world, "T", 5, "");
        ok(world.send("T", 4, b"added queue"));
        world.add_master(4, "brokerName=broker-b\nnamesrvAddr=10.0.1.1:9876\n");
        world.use_broker("10.0.0.4:10911");
        create_topic(world, "T", 4, "");
        ok(set_group(world, "g", BROADCASTING));
        send(world, &["0", "1"]);
        world.run_for(60);
        let client = cluster.client("c", 1);
        let _stream = client.open_push_consumer("g", &["T"]);
        assert_eq!(drain_at(&client, "broker-b"), ["0", "1"]);
        assert_eq!(drain(&client), ["added queue"]);
    }
}

#[test]
fn a_slave_that_takes_over_knows_the_starts() {
    let world = World::with_slave("", "");
    create_topic(&world, "T", 4, "");
    ok(set_group(&world, "g", BROADCASTING));
    let join = |age: &[(&str, &str)]| {
        let fields = [("consumerGroup", "g#0000000000000007"), ("joinOnly", "true")];
        pop(&world, &[&fields, age].concat()).0
    };
    assert_eq!(join(&[("memberAgeMs", "500000")]).code(), ResponseCode::POLLING_TIMEOUT);
    assert_eq!(join(&[("memberAgeMs", "0")]).code(), ResponseCode::POLLING_TIMEOUT);
    world.run_for(10);
    world.simulation.kill(world.broker);
    world.simulation.kill(world.slave.unwrap());
    world.start_master(world.slave.unwrap(), 3, "");
    world.use_slave();
    let age_ms = join(&[]).number("memberAgeMs");
    assert!((510_000..600_000).contains(&age_ms), "{age_ms}");
}

#[test]
fn a_connected_client_keeps_its_place_and_delays_a_drain_however_rarely_it_receives() {
    let cluster = broadcasting("");
    let (world, slow, fast) = (&cluster.world, cluster.client("slow", 0), cluster.client("fast", 1));
    let _stream = slow.open_push_consumer("g", &["T"]);
    assert_eq!(drain(&fast), NONE);
    send(world, &["0", "1", "2"]);
    assert_eq!(drain(&fast), ["0", "1", "2"]);
    slow.stay_alive(4000);
    assert_eq!((remaining(world), members(world)), (vec![(Kind::Backlog, 3)], 1));
    assert_eq!(drain(&slow), ["0", "1", "2"]);
    assert_eq!(remaining(world), []);
}

#[test]
fn an_absent_client_delays_no_drain_and_holds_only_offsets_until_it_returns() {
    let cluster = broadcasting("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    assert_eq!(drain(&client), NONE);
    send(world, &["0", "1", "2"]);
    assert_eq!(receive_from(&client, "T"), ["0", "1", "2"]);
    assert_eq!(remaining(world), [(Kind::Backlog, 3)]);
    assert_ne!(in_flight(world), 0);
    world.run_for(400);
    assert_eq!((remaining(world), in_flight(world)), (Vec::new(), 0));
    world.simulation.crash(world.broker);
    world.restart();
    world.run_for(60);
    assert_eq!(drain(&client), ["0", "1", "2"]);
}

#[test]
fn a_termination_at_any_proxy_frees_the_member_although_its_pop_is_held() {
    for proxy in [0, 1] {
        let cluster = broadcasting("");
        let (world, client) = (&cluster.world, cluster.client("c", 0));
        assert_eq!(drain(&client), NONE);
        send(world, &["0"]);
        assert_eq!(receive_from(&client, "T"), ["0"]);
        let held = client.start_receive("g", "*", 8, Duration::from_secs(20));
        world.run_for(1);
        if proxy == 1 {
            cluster.restart_proxy(0);
        }
        terminate(&cluster.client("c", proxy));
        assert_eq!((members(world), in_flight(world)), (0, 0));
        send(world, &["1"]);
        world.run_for(2);
        assert_eq!((members(world), held.bodies()), (0, Vec::new()));
        world.simulation.crash(world.broker);
        world.restart();
        world.run_for(60);
        assert_eq!(drain(&client), NONE, "the next client with this ID is a new member");
    }
}

#[test]
fn the_deletion_of_a_group_frees_its_members() {
    let cluster = broadcasting("");
    let (world, clients) = (&cluster.world, ["a", "b"].map(|id| cluster.client(id, 0)));
    let used = || world.memory().tables.all.used();
    let before = used();
    assert_eq!(clients.each_ref().map(drain), [NONE, NONE]);
    send(world, &["0"]);
    assert_eq!(
        clients.each_ref().map(|client| receive_from(client, "T")),
        [["0"], ["0"]]
    );
    let held = used() - before;
    delete_group(world, "g");
    assert_eq!((members(world), in_flight(world)), (0, 0));
    assert!(used().saturating_sub(before) < held / 4, "{before} {held} {}", used());
}

#[test]
fn the_members_of_a_group_are_one_holder_of_memory() {
    let world = World::new("shards=1\n", &[]);
    world.adjust_memory(|plan| plan.tables = 4 << 20);
    ok(set_group(&world, "g", BROADCASTING));
    create_group(&world, "plain");
    create_topic(&world, "T", 16, "");
    (0..16).for_each(|queue_id| drop(ok(world.send("T", queue_id, b"refresh"))));
    let take = |group: &str| {
        let fields = [
            ("consumerGroup", group),
            ("memberAgeMs", "100000"),
            ("maxMsgNums", "32"),
            ("queueId", "-1"),
        ];
        pop(&world, &fields).1.len()
    };
    let counts = Vec::from_iter((0..100).map(|hash| take(&protocol::broadcast_member::name("g", hash))));
    assert_eq!((counts[0], counts[99]), (16, 1), "{counts:?}");
    assert_eq!(take("plain"), 16);
}
