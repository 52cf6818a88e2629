//! A paused group gets empty responses on every way to read, and later all its messages. The queues and messages of an
//! excluded client move to the other clients.

use crate::admin::{create_group, create_topic, ok};
use crate::grpc_client::{Client, Cluster, MESSAGE_NOT_FOUND};
use crate::lite;
use crate::pop::{acknowledge, bodies, pop};
use crate::replication::await_slave;
use crate::world::{LIMIT, Response, World};
use bytes::Bytes;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;

const NONE: [&str; 0] = [];
/// A pop group then starts at the last message of a queue, as it does when the first one has left the memory.
const COLD_START: &str = "initPopOffsetByCheckMsgInMem=false\n";

pub(crate) fn set_paused(world: &World, is_paused: bool) -> Response {
    let fields = [("group", "g"), ("paused", &is_paused.to_string())];
    world.request(Code::SUSPEND_CONSUMPTION, &fields, b"")
}

fn set_excluded(world: &World, client_id: &str, is_excluded: bool) -> Response {
    let excluded = is_excluded.to_string();
    let fields = [("group", "g"), ("clientId", client_id), ("excluded", &excluded)];
    world.request(Code::SUSPEND_CONSUMPTION, &fields, b"")
}

fn with_group(world: World, queues: u32) -> World {
    create_topic(&world, "T", queues, "");
    create_group(&world, "g");
    world
}

fn send(world: &World, texts: &[&str]) {
    for text in texts {
        ok(world.send("T", 0, text.as_bytes()));
    }
}

fn json_of(response: Response) -> Value {
    serde_json::from_slice(ok(response).0.body()).unwrap()
}

#[track_caller]
fn assert_empty(pulled: &Response, offset: i64) {
    let found = (pulled.code(), pulled.number("nextBeginOffset"), pulled.0.body().len());
    assert_eq!(found, (ResponseCode::PULL_RETRY_IMMEDIATELY, offset, 0));
}

#[test]
fn pulls_of_a_paused_group_are_empty_on_the_master_on_a_slave_and_after_a_power_cut() {
    let world = with_group(World::with_slave("", ""), 1);
    send(&world, &["0"]);
    ok(world.heartbeat(serde_json::from_value(consumer("CLUSTERING")).unwrap()));
    let held = world.hold_registered("g", "T", 1);
    ok(set_paused(&world, true));
    send(&world, &["1"]);
    await_slave(&world);
    world.run_for(2);
    assert_empty(&held.take().unwrap(), 1);
    for select in [World::use_slave, World::use_master] {
        select(&world);
        assert_empty(&world.pull("g", "T", 0, 0), 0);
        assert_empty(&world.pull_held("g", "T", 0, 1), 1);
        assert_eq!(world.pull("g", "T", 0, 2).code(), ResponseCode::PULL_NOT_FOUND);
        assert_eq!(ok(world.pull("other", "T", 0, 0)).number("nextBeginOffset"), 2);
    }
    // The clients finish what they have fetched.
    ok(world.commit("g", "T", 0, 1));

    let waiting = world.hold_registered("g", "T", 1);
    ok(set_paused(&world, false));
    world.run_for(2);
    assert_empty(&waiting.take().unwrap(), 1);
    assert_eq!(ok(world.pull("g", "T", 0, 1)).number("nextBeginOffset"), 2);

    ok(set_paused(&world, true));
    world.simulation.crash(world.broker);
    world.restart();
    assert_empty(&world.pull("g", "T", 0, 0), 0);
}

#[test]
fn a_pause_ends_a_wait_for_a_quota_without_messages_and_keeps_the_quota() {
    let world = with_group(World::new("", &[]), 1);
    send(&world, &["0", "1", "2"]);
    ok(world.heartbeat(serde_json::from_value(consumer("CLUSTERING")).unwrap()));
    crate::quotas::set(&world, "group g consume", "bytes", 30);
    ok(world.pull("g", "T", 0, 0));
    let waiting = world.hold_registered("g", "T", 1);
    assert!(waiting.borrow().is_none());
    ok(set_paused(&world, true));
    world.run_for(10);
    assert_empty(&waiting.take().unwrap(), 1);
    ok(set_paused(&world, false));
    assert_eq!(ok(world.pull("g", "T", 0, 1)).number("nextBeginOffset"), 2);
}

#[test]
fn pops_and_notifications_get_nothing_in_a_pause_and_a_new_group_skips_nothing() {
    for order in ["false", "true"] {
        let world = with_group(World::on_cores(2, &format!("shards=4\n{COLD_START}"), &[]), 4);
        let fields = [
            ("initMode", "1"),
            ("pollTime", "3000"),
            ("order", order),
            ("attemptId", "a"),
        ];
        let has_message = || {
            let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "-1")];
            let fields = [&fields[..], &[("pollTime", "2000"), ("bornTime", "1")]].concat();
            let response = ok(world.request(Code::NOTIFICATION, &fields, b""));
            response.0.ext().get("hasMsg").unwrap().to_cow() == "true"
        };
        ok(set_paused(&world, true));
        assert_eq!(pop(&world, &fields).0.code(), ResponseCode::POLLING_TIMEOUT);
        send(&world, &["0", "1", "2"]);
        let began = world.simulation.now();
        assert_eq!(pop(&world, &fields).0.code(), ResponseCode::POLLING_TIMEOUT);
        assert!(world.simulation.now() - began >= Duration::from_millis(2900));
        assert!(!has_message());
        ok(set_paused(&world, false));
        assert!(has_message());
        let popped = pop(&world, &fields).1;
        assert_eq!(bodies(&popped), ["0", "1", "2"]);

        // Neither a repeated attempt nor the end of the invisible time delivers.
        ok(set_paused(&world, true));
        assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
        assert_eq!(bodies(&pop(&world, &fields).1), NONE);
        world.run_for(70);
        assert_eq!(bodies(&pop(&world, &fields).1), NONE);
        ok(set_paused(&world, false));
        assert_eq!(bodies(&pop(&world, &fields).1), ["1", "2"]);
    }
}

#[test]
fn a_lite_topic_that_begins_in_a_pause_is_delivered_from_its_first_message() {
    let world = lite::with_topic_and_group(World::new(COLD_START, &[]), "", "");
    ok(set_paused(&world, true));
    ok(lite::subscribe(&world, "c", "PARTIAL_ADD", r#""a""#));
    for body in ["1", "2", "3"] {
        ok(lite::send(&world, "a", body));
        assert_eq!(lite::pop(&world, "c", &[]).0, ResponseCode::POLLING_TIMEOUT);
    }
    ok(set_paused(&world, false));
    assert_eq!(lite::texts(&lite::pop(&world, "c", &[]).1), ["a 1 0", "a 2 0", "a 3 0"]);
}

#[test]
fn a_broadcasting_client_keeps_its_place_through_a_long_pause_and_cannot_be_excluded() {
    let cluster = Cluster::new("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    let group = br#"{"groupName":"g","attributes":{"+consume.model":"BROADCASTING"}}"#;
    ok(world.request(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group));
    assert!(set_excluded(world, "c", true).remark().contains("broadcasts"));
    ok(set_paused(world, true));
    for _round in 0..8 {
        assert_eq!(client.receive("g", 32).code(), MESSAGE_NOT_FOUND);
        send(world, &["m"]);
        world.run_for(600);
    }
    ok(set_paused(world, false));
    assert_eq!(client.receive("g", 32).bodies(), ["m"; 8]);
}

fn consumer(model: &str) -> Value {
    let subscription = json!({"topic": "T", "subString": "*", "expressionType": "TAG", "subVersion": 1});
    json!({"groupName": "g", "messageModel": model, "subscriptionDataSet": [subscription]})
}

/// Registers the client `other` on its own connection, for this many seconds.
fn join_other(world: &World, seconds: u64) {
    let join = async move {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let beat = json!({"clientID": "other", "consumerDataSet": [consumer("CLUSTERING")]});
        let (body, limit) = (Bytes::from(beat.to_string()), Duration::from_secs(5));
        let joined = rpc.invoke("10.0.0.1:10911", Code::HEART_BEAT, |_out| {}, body, limit);
        ok(Response(joined.await.unwrap()));
        runtime::spawn(async move {
            runtime::sleep(Duration::from_secs(seconds)).await;
            rpc.disconnect("10.0.0.1:10911");
        });
    };
    world.simulation.block_on(world.client, join, LIMIT).unwrap();
}

#[test]
fn an_excluded_client_gets_no_queue_and_no_lock_while_another_is_connected() {
    const HUNG: &str = "10.0.0.2@1";
    let world = with_group(World::new("", &[]), 4);
    let request = |code, body: Value| json_of(world.request(code, &[], body.to_string().as_bytes()));
    let members = || {
        let response = world.request(Code::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b"");
        json_of(response)["consumerIdList"].clone()
    };
    let assigned = |client_id: &str| {
        let query = json!({"topic": "T", "consumerGroup": "g", "clientId": client_id, "strategyName": "AVG"});
        let response = request(Code::QUERY_ASSIGNMENT, query);
        response["messageQueueAssignments"].as_array().unwrap().len()
    };
    let locks = |client_id: &str| {
        let queue = json!({"topic": "T", "brokerName": "broker-a", "queueId": 0});
        let body = json!({"consumerGroup": "g", "clientId": client_id, "mqSet": [queue]});
        request(Code::LOCK_BATCH_MQ, body)["lockOKMQSet"]
            .as_array()
            .unwrap()
            .len()
            == 1
    };
    ok(world.heartbeat(serde_json::from_value(consumer("CLUSTERING")).unwrap()));
    join_other(&world, 100);
    assert!(locks(HUNG));
    assert_eq!([HUNG, "other"].map(assigned), [2, 2]);

    let notices = world.membership_notices.get();
    ok(set_excluded(&world, HUNG, true));
    assert_eq!(members(), json!(["other"]));
    assert_eq!(world.membership_notices.get(), notices + 1);
    assert_eq!([HUNG, "other"].map(assigned), [0, 4]);
    let mode = json!({"topic": "T", "consumerGroup": "g", "mode": "POP", "popShareQueueNum": 0});
    ok(world.request(Code::SET_MESSAGE_REQUEST_MODE, &[], mode.to_string().as_bytes()));
    assert_eq!([HUNG, "other"].map(assigned), [0, 1]);
    world.run_for(40);
    assert_eq!([HUNG, "other"].map(locks), [false, false]);
    world.run_for(21);
    assert_eq!([HUNG, "other"].map(locks), [false, true]);

    world.run_for(40);
    assert_eq!((members(), assigned(HUNG)), (json!([HUNG]), 1));
    join_other(&world, 100);
    assert_eq!(members(), json!(["other"]));
    ok(set_excluded(&world, HUNG, false));
    assert_eq!(members(), json!([HUNG, "other"]));
}

#[test]
fn an_excluded_grpc_client_returns_its_messages_and_waits_unless_it_is_alone() {
    for is_fifo in [false, true] {
        let cluster = Cluster::on_cores(2, "", "{}");
        // A counted attempt would make each message a dead letter.
        cluster.set_group("g", is_fifo, 0);
        let (world, hung, other) = (&cluster.world, cluster.client("hung", 0), cluster.client("other", 1));
        let start_receive = |client: &Client<'_>| client.start_receive("g", "*", 1, Duration::from_secs(20));
        let _stream = hung.open_push_consumer("g", &["T"]);
        hung.receive("g", 1);
        ok(set_excluded(world, "hung", true));
        send(world, &["0"]);
        assert_eq!(hung.receive("g", 1).bodies(), ["0"]);

        ok(set_excluded(world, "hung", false));
        let _other_stream = other.open_push_consumer("g", &["T"]);
        assert_eq!(other.receive("g", 1).bodies(), NONE);
        // The excluded client's pop is the first to be woken.
        let of_hung = start_receive(&hung);
        world.run_for(1);
        let (of_other, began) = (start_receive(&other), world.simulation.now());
        ok(set_excluded(world, "hung", true));
        let received = other.finish(of_other);
        assert_eq!(received.bodies(), ["0"]);
        assert!(world.simulation.now() - began < Duration::from_secs(2));
        other.acknowledge("g", &received);
        send(world, &["1"]);
        assert_eq!(hung.finish(of_hung).code(), MESSAGE_NOT_FOUND);
        assert_eq!(hung.receive("g", 1).code(), MESSAGE_NOT_FOUND);

        ok(set_excluded(world, "hung", false));
        assert_eq!(hung.receive("g", 1).bodies(), ["1"]);
    }
}

#[test]
fn a_request_that_cannot_work_is_refused() {
    let world = World::new("", &[]);
    assert_eq!(
        set_paused(&world, true).code(),
        ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
    );
    create_group(&world, "g");
    assert!(set_excluded(&world, "", true).remark().contains("without its ID"));
    let too_long = set_excluded(&world, &"x".repeat(9000), true).remark();
    assert!(too_long.contains("mqadmin group include"), "{too_long}");
    let fields = [("group", "TOOLS_CONSUMER"), ("paused", "true")];
    let of_tools = world.request(Code::SUSPEND_CONSUMPTION, &fields, b"").remark();
    assert!(of_tools.contains("cannot be paused"), "{of_tools}");
}
