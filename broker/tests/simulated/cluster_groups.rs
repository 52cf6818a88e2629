//! A broker that lacks a consumer group takes its configuration from the other brokers of the cluster.

use crate::admin::{create_topic, lists, ok};
use crate::grpc_client::{Cluster, NAME_SERVER};
use crate::world::{ADDRESS, LIMIT, World};
use auth::Credentials;
use bytes::{Bytes, BytesMut};
use protocol::body::from_slice;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::heartbeat::ConsumerData;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::sim::NodeId;
use runtime::sync::join_all;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const OTHER: &str = "10.0.0.5:10911";

/// The broker under test has two cores. Also returns the machine of the other master.
fn cluster(lines: &str) -> (Cluster, NodeId) {
    let cluster = Cluster::on_cores(2, "", "{}");
    let lines = format!("namesrvAddr={NAME_SERVER}\nbrokerName=other\n{lines}");
    let other = cluster.world.add_master(5, &lines);
    create_topic(&cluster.world, "T", 4, "");
    cluster.world.run_for(2);
    (cluster, other)
}

fn create_on_other(world: &World, group: &str, fields: &str) {
    world.use_broker(OTHER);
    let body = format!(r#"{{"groupName":"{group}",{fields}}}"#);
    ok(world.request(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], body.as_bytes()));
    world.use_master();
}

fn config(world: &World, code: Code, group: &str) -> SubscriptionGroupConfig {
    from_slice(ok(world.request(code, &[("group", group)], b"")).0.body()).unwrap()
}

fn stored(world: &World, group: &str) -> SubscriptionGroupConfig {
    config(world, Code::FIND_SUBSCRIPTION_GROUP, group)
}

fn timed(world: &World, work: impl FnOnce()) -> Duration {
    let began = world.simulation.now();
    work();
    world.simulation.now() - began
}

/// The fields of all requests that name a group in their header.
fn fields(group: &str) -> Vec<(&str, &str)> {
    let numbers = "queueId queueOffset commitOffset subVersion suspendTimeoutMillis pollTime bornTime initMode offset \
                   delayLevel bornTimestamp flag";
    let counts = "maxMsgNums maxMsgNum invisibleTime sysFlag defaultTopicQueueNums";
    let names = [
        ("group", group),
        ("consumerGroup", group),
        ("producerGroup", "p"),
        ("clientId", "c"),
    ];
    let others = [
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("subscription", "*"),
        ("unitMode", "false"),
    ];
    let numbers = numbers.split_whitespace().map(|name| (name, "0"));
    let counts = counts.split(' ').map(|name| (name, "4"));
    numbers.chain(counts).chain(names).chain(others).collect()
}

#[test]
fn the_first_read_of_a_group_already_has_its_configuration() {
    let (Cluster { world, .. }, _other) = &cluster("");
    let codes = [
        Code::PULL_MESSAGE,
        Code::LITE_PULL_MESSAGE,
        Code::POP_MESSAGE,
        Code::PEEK_MESSAGE,
        Code::NOTIFICATION,
        Code::POLLING_INFO,
        Code::POP_LITE_MESSAGE,
    ];
    for (code, queue_id) in codes.into_iter().flat_map(|code| [(code, "0"), (code, "1")]) {
        let group = format!("g{}-{queue_id}", code.0);
        create_on_other(world, &group, r#""consumeEnable":false"#);
        let mut fields = fields(&group);
        fields[0] = ("queueId", queue_id);
        let response = world.request(code, &fields, b"");
        assert_eq!(
            response.code(),
            ResponseCode::NO_PERMISSION,
            "{code}: {}",
            response.remark()
        );
    }
}

#[test]
fn every_other_request_that_creates_a_group_adopts_it_before_it_responds() {
    let (Cluster { world, .. }, _other) = &cluster("");
    let requests: [fn(&World, &str); 6] = [
        |world, group| drop(config(world, Code::GET_SUBSCRIPTIONGROUP_CONFIG, group)),
        |world, group| {
            let group_name = group.to_owned();
            ok(world.heartbeat(ConsumerData {
                group_name,
                ..ConsumerData::default()
            }));
        },
        |world, group| drop(world.request(Code::CONSUMER_SEND_MSG_BACK, &fields(group), b"")),
        |world, group| drop(ok(world.send(&format!("%RETRY%{group}"), 0, b"x"))),
        |world, group| {
            let body = format!(r#"{{"topic":"T","consumerGroup":"{group}","mode":"POP"}}"#);
            ok(world.request(Code::SET_MESSAGE_REQUEST_MODE, &[], body.as_bytes()));
        },
        |world, group| {
            let change = format!(r#""action":"PARTIAL_ADD","clientId":"c","group":"{group}","topic":"L""#);
            let body = format!(r#"{{"subscriptionSet":[{{{change},"liteTopicSet":["one"]}}]}}"#);
            ok(world.request(Code::LITE_SUBSCRIPTION_CTL, &[], body.as_bytes()));
        },
    ];
    create_topic(world, "L", 1, "+message.type=LITE");
    for (number, request) in requests.into_iter().enumerate() {
        let group = format!("g{number}");
        let kind = if number == 5 {
            r#""+lite.bind.topic":"L""#
        } else {
            r#""+consume.model":"BROADCASTING""#
        };
        create_on_other(world, &group, &format!(r#""retryMaxTimes":3,"attributes":{{{kind}}}"#));
        request(world, &group);
        let own = stored(world, &group);
        world.use_broker(OTHER);
        assert_eq!(own, stored(world, &group));
    }
    world.use_master();
    world.restart_with("");
    assert_eq!(stored(world, "g0").retry_max_times, 3);
}

#[test]
fn another_cluster_is_not_asked() {
    let (Cluster { world, .. }, _other) = &cluster("brokerClusterName=Analytics\n");
    create_on_other(world, "g", r#""consumeMessageOrderly":true"#);
    assert!(!config(world, Code::GET_SUBSCRIPTIONGROUP_CONFIG, "g").consume_message_orderly);
}

#[test]
fn an_ordinary_group_is_created_at_once_and_only_here() {
    let (Cluster { world, .. }, _other) = &cluster("");
    let pull = || assert_eq!(world.pull("g", "T", 0, 0).code(), ResponseCode::PULL_NOT_FOUND);
    assert!(timed(world, pull) < Duration::from_millis(50));
    assert!(stored(world, "g").consume_enable);
    world.use_broker(OTHER);
    assert!(!lists(world, Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "g"));
}

#[test]
fn the_defaults_last_only_as_long_as_the_fault() {
    for fault in ["stalled master", "stopped master", "stalled name server"] {
        let (cluster, other) = cluster("");
        let (world, simulation) = (&cluster.world, &cluster.world.simulation);
        for group in ["first", "second", "edited"] {
            create_on_other(world, group, r#""consumeMessageOrderly":true"#);
        }
        let node = if fault.ends_with("master") {
            other
        } else {
            cluster.name_server
        };
        if fault.starts_with("stalled") {
            simulation.pause(node);
        } else {
            simulation.kill(node);
        }
        world.run_for(2);
        for (group, limit_ms) in [("first", 1000), ("second", 200), ("edited", 200)] {
            let pull = || assert_eq!(world.pull(group, "T", 0, 0).code(), ResponseCode::PULL_NOT_FOUND);
            assert!(timed(world, pull) < Duration::from_millis(limit_ms), "{fault}: {group}");
        }
        cluster.set_group("edited", false, 5);
        world.run_for(20);
        if fault.starts_with("stalled") {
            simulation.resume(node);
        } else {
            simulation.restart(node);
        }
        let is_fifo = |group| stored(world, group).consume_message_orderly;
        world.await_that(fault, |_world| is_fifo("first") && is_fifo("second"));
        assert!(!is_fifo("edited"), "{fault}");
    }
}

#[test]
fn a_restart_during_the_fault_does_not_keep_the_defaults() {
    let (cluster, other) = cluster("");
    let (world, simulation) = (&cluster.world, &cluster.world.simulation);
    create_on_other(world, "fifo", r#""consumeMessageOrderly":true"#);
    assert_eq!(world.pull("local", "T", 0, 0).code(), ResponseCode::PULL_NOT_FOUND);
    create_on_other(world, "local", r#""consumeEnable":false"#);
    world.run_for(2);
    simulation.kill(other);
    assert_eq!(world.pull("fifo", "T", 0, 0).code(), ResponseCode::PULL_NOT_FOUND);
    world.run_for(2);
    world.restart();
    world.run_for(20);
    assert!(!stored(world, "fifo").consume_message_orderly);
    simulation.restart(other);
    world.await_that("the group is copied", |world| {
        stored(world, "fifo").consume_message_orderly
    });
    assert!(stored(world, "local").consume_enable);
}

#[test]
fn a_client_that_leaves_during_the_lookup_is_no_member() {
    let (Cluster { world, .. }, other) = &cluster("");
    world.simulation.pause(*other);
    let leave = async {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let body = Bytes::from_static(br#"{"clientID":"brief","consumerDataSet":[{"groupName":"g"}]}"#);
        let response = rpc.invoke(ADDRESS, Code::HEART_BEAT, |_none| {}, body, Duration::from_millis(200));
        assert!(response.await.is_err());
        rpc.disconnect(ADDRESS);
    };
    world.simulation.block_on(world.client, leave, LIMIT).unwrap();
    world.run_for(2);
    let members = world.request(Code::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b"");
    assert_eq!(members.remark(), "no consumer for this group, g");
}

#[test]
fn a_slave_answers_for_its_absent_master() {
    let (Cluster { world, .. }, other) = &cluster("");
    let slave = format!("namesrvAddr={NAME_SERVER}\nbrokerName=other\nbrokerId=1\nbrokerRole=SLAVE\n");
    world.add_master(6, &slave);
    create_on_other(world, "g", r#""consumeMessageOrderly":true"#);
    world.run_for(20);
    world.simulation.kill(*other);
    world.run_for(2);
    assert!(config(world, Code::GET_SUBSCRIPTIONGROUP_CONFIG, "g").consume_message_orderly);
}

/// Sends GET_SUBSCRIPTIONGROUP_CONFIG for all groups at once.
fn get_all(world: &World, groups: Vec<String>, credentials: Option<Credentials>) -> Vec<SubscriptionGroupConfig> {
    let requests = async move {
        let rpc = RpcClient::new(
            Connections::new(Limits::default()).signing(credentials),
            Rc::new(NoRequests),
        );
        let get = async |group: &String| {
            let code = Code::GET_SUBSCRIPTIONGROUP_CONFIG;
            let response = rpc.invoke(ADDRESS, code, |out| out.put("group", group), Bytes::new(), LIMIT);
            from_slice(response.await.unwrap().body()).unwrap()
        };
        join_all(groups.iter().map(get)).await
    };
    world.simulation.block_on(world.client, requests, LIMIT).unwrap()
}

#[test]
fn brokers_sign_the_lookup_with_their_own_account() {
    let (Cluster { world, .. }, other) = &cluster("");
    create_on_other(world, "g", r#""consumeMessageOrderly":true"#);
    let lines = format!(
        "namesrvAddr={NAME_SERVER}\nauthenticationEnabled=true\nauthorizationEnabled=true\n\
         initAuthenticationUser={{\"username\":\"admin\",\"password\":\"first\"}}\n\
         innerClientAuthenticationCredentials={{\"accessKey\":\"server\",\"secretKey\":\"secret\"}}\n"
    );
    world.simulation.stop(*other);
    world.restart_with(&lines);
    world.run_for(5);
    world.start_master(*other, 5, &(lines + "brokerName=other\n"));
    world.run_for(20);
    let admin = Some(Credentials::new("admin", "first"));
    assert!(get_all(world, vec!["g".to_owned()], admin)[0].consume_message_orderly);
}

/// Has the group `g0` with an attribute that RingMQ lacks, and records the codes of its requests.
struct ApacheBroker(Rc<RefCell<Vec<Code>>>);

impl Handler for ApacheBroker {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.0.borrow_mut().push(request.request_code());
        let table = r#"{"subscriptionGroupTable":{"g0":{"groupName":"g0","consumeMessageOrderly":true,"attributes":{"future":"1"}}}}"#;
        let (code, body) = match request.request_code() {
            Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => (ResponseCode::SUCCESS, table),
            _ => (ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ""),
        };
        let write = |out: &mut BytesMut| {
            let header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            header.finish(body.len()).unwrap();
        };
        connection.reply_parts(write, [Bytes::from_static(body.as_bytes())]);
    }
}

#[test]
fn many_new_groups_cost_apache_one_request_each_and_one_listing() {
    let Cluster { world, .. } = &Cluster::new("");
    let (apache, codes) = (world.simulation.node("apache", [10, 0, 0, 5].into()), Rc::default());
    let recorded = Rc::clone(&codes);
    world.simulation.start(apache, move || {
        let handler = Rc::new(ApacheBroker(Rc::clone(&recorded)));
        async move {
            let listener = runtime::TcpListener::bind(OTHER.parse().unwrap(), false).unwrap();
            remoting::serve(listener, Connections::new(Limits::default()), handler).await;
        }
    });
    world.use_broker(NAME_SERVER);
    let registration = [
        ("brokerName", "apache"),
        ("brokerAddr", OTHER),
        ("clusterName", "DefaultCluster"),
        ("haServerAddr", ""),
        ("brokerId", "0"),
    ];
    ok(world.request(Code::REGISTER_BROKER, &registration, b""));
    let groups = (0..900).map(|number| format!("g{}", number / 3)).collect();
    let found = get_all(world, groups, None);
    assert!(
        found
            .iter()
            .all(|group| group.consume_message_orderly == (group.group_name == "g0"))
    );
    world.run_for(30);
    let count = |code| codes.borrow().iter().filter(|&&one| one == code).count();
    let counts = [Code::FIND_SUBSCRIPTION_GROUP, Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG].map(count);
    assert_eq!((counts, codes.borrow().len()), ([300, 1], 301));
}
