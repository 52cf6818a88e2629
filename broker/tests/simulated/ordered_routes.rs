//! The route of an ordered topic keeps its write queues while a master is absent. The topic `F` is on three groups.

use crate::admin::{create_topic, delete_topic, max_offset, ok};
use crate::grpc_client::{Cluster, NAME_SERVER, OK, Proto};
use crate::world::{LIMIT, World};
use protocol::body::from_slice;
use protocol::body::route::TopicRouteData;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use runtime::sim::NodeId;
use std::path::Path;

const FIFO: &str = "+message.type=FIFO";
const B: &str = "10.0.0.5:10911";
const C: &str = "10.0.0.6:10911";
const ALL: Option<&str> = Some("broker-a:1;broker-b:2;broker-c:3");
const FILE: &str = "/9876-ordered-topics.json";

fn lines(name: &str) -> String {
    format!("namesrvAddr={NAME_SERVER}\nbrokerName={name}\n")
}

/// Also returns the machines of `broker-b` and `broker-c`.
fn cluster(proxy_file: &str) -> (Cluster, [NodeId; 2]) {
    let cluster = Cluster::with_proxy_file("", proxy_file);
    let world = &cluster.world;
    create_topic(world, "F", 1, FIFO);
    let nodes = [(5, "broker-b", B, 2), (6, "broker-c", C, 3)].map(|(host, name, address, queues)| {
        let node = world.add_master(host, &lines(name));
        world.use_broker(address);
        create_topic(world, "F", queues, FIFO);
        create_topic(world, "T", queues, "");
        node
    });
    world.run_for(2);
    (cluster, nodes)
}

fn admin(world: &World, line: &str) -> Result<(), String> {
    let words = line.split(' ').chain(["-n", NAME_SERVER]).map(str::to_owned);
    let run = mqadmin::run_embedded(words.collect(), None);
    let result = world.simulation.block_on(world.client, run, LIMIT * 5).unwrap();
    result.map(drop).map_err(|error| format!("{error:?}"))
}

fn route_with(world: &World, fields: &[(&str, &str)]) -> TopicRouteData {
    world.use_broker(NAME_SERVER);
    from_slice(ok(world.request(Code::GET_ROUTEINFO_BY_TOPIC, fields, b"")).0.body()).unwrap()
}

#[track_caller]
fn assert_list(world: &World, topic: &str, expected: Option<&str>) {
    let route = route_with(world, &[("topic", topic)]);
    assert_eq!(route.order_topic_conf.as_deref(), expected, "{route:?}");
}

fn kill(world: &World, node: NodeId) {
    world.simulation.kill(node);
    world.run_for(6);
}

fn restart(world: &World, node: NodeId) {
    world.simulation.crash(node);
    world.simulation.restart(node);
    world.run_for(40);
}

#[test]
fn the_list_is_present_only_for_an_ordered_topic_while_a_master_is_absent() {
    let (Cluster { world, .. }, [b, _c]) = &cluster("{}");
    assert_list(world, "F", None);
    kill(world, *b);
    assert_list(world, "F", ALL);
    assert_list(world, "T", None);
    restart(world, *b);
    assert_list(world, "F", None);
}

#[test]
fn a_slave_and_a_master_that_awaits_its_slaves_do_not_end_the_absence() {
    let (Cluster { world, .. }, [b, _c]) = &cluster("{}");
    world.simulation.stop(*b);
    world.run_for(5);
    let b = world.start_master(*b, 5, &(lines("broker-b") + "brokerRole=SYNC_MASTER\n"));
    let slave = world.add_master(7, &(lines("broker-b") + "brokerId=1\nbrokerRole=SLAVE\n"));
    world.run_for(40);
    world.use_broker(B);
    ok(world.send("T", 0, b"replicated"));
    kill(world, b);
    assert_eq!(route_with(world, &[("topic", "F")]).broker_datas.len(), 3);
    assert_list(world, "F", ALL);

    kill(world, slave);
    world.simulation.crash(b);
    world.simulation.restart(b);
    world.await_that("the master registers read-only", |world| {
        let queues = route_with(world, &[("topic", "F")]).queue_datas;
        queues.iter().map(|queues| queues.perm).eq([6, 4, 6])
    });
    assert_list(world, "F", ALL);
}

#[test]
fn the_hour_continues_through_a_restart_of_the_name_server_and_ignores_a_clock_step() {
    let (cluster, [b, _c]) = cluster("{}");
    let world = &cluster.world;
    kill(world, b);
    world.run_for(1800);
    restart(world, cluster.name_server);
    world.simulation.shift_wall_clock(cluster.name_server, 7_200_000);
    world.run_for(1700);
    assert_list(world, "F", ALL);
    world.run_for(100);
    assert_list(world, "F", None);
}

#[test]
fn a_send_does_not_create_a_topic_whose_groups_are_all_down() {
    let (Cluster { world, .. }, [b, _c]) = &cluster("{}");
    world.use_broker(B);
    create_topic(world, "OnB", 2, FIFO);
    world.run_for(2);
    kill(world, *b);
    world.use_master();
    assert_eq!(
        world.send("OnB", 0, b"body").code(),
        ResponseCode::SERVICE_NOT_AVAILABLE
    );
    ok(world.send("New", 0, b"body"));
    admin(world, "broker forget --brokerName broker-b").unwrap();
    ok(world.send("OnB", 0, b"body"));
}

#[test]
fn a_corrupt_file_is_rebuilt() {
    let (cluster, [b, _c]) = cluster("{}");
    let world = &cluster.world;
    let stored = || world.simulation.file(cluster.name_server, Path::new(FILE)).unwrap();
    let documented = r#""broker-b":{"cluster":"DefaultCluster","zone":null,"absentSinceMs":null,"topics":{"F":{"count":2,"writable":true}}}"#;
    assert!(String::from_utf8(stored()).unwrap().contains(documented));
    let corrupt = runtime::file::replace(Path::new(FILE), b"{".to_vec());
    world
        .simulation
        .block_on(cluster.name_server, corrupt, LIMIT)
        .unwrap()
        .unwrap();
    restart(world, cluster.name_server);
    kill(world, b);
    assert_list(world, "F", ALL);
}

#[test]
fn a_group_that_takes_no_keys_is_not_listed() {
    for command in [
        "wipeWritePerm -b broker-b",
        "updateBrokerConfig -b 10.0.0.5:10911 -k brokerPermission -v 4",
        "broker drain -b broker-b --move-ordered-keys",
    ] {
        let (Cluster { world, .. }, [b, c]) = &cluster("{}");
        admin(world, command).unwrap();
        world.run_for(2);
        assert_list(world, "F", None);
        kill(world, *b);
        assert_list(world, "F", None);
        kill(world, *c);
        assert_list(world, "F", Some("broker-a:1;broker-c:3"));
    }
}

#[test]
fn a_group_is_dropped_when_it_is_forgotten_or_loses_the_topic() {
    let (Cluster { world, .. }, [b, c]) = &cluster("{}");
    kill(world, *b);
    admin(world, "broker forget --brokerName broker-b").unwrap();
    assert_list(world, "F", None);

    kill(world, *c);
    world.use_master();
    delete_topic(world, "F");
    world.use_broker(NAME_SERVER);
    ok(world.request(Code::DELETE_TOPIC_IN_NAMESRV, &[("topic", "F")], b""));
    world.use_master();
    create_topic(world, "F", 1, FIFO);
    assert_list(world, "F", None);

    restart(world, *c);
    world.use_broker(C);
    delete_topic(world, "F");
    world.run_for(2);
    kill(world, *c);
    assert_list(world, "F", None);
}

#[test]
fn a_group_that_returns_without_the_topic_is_dropped() {
    let (cluster, [b, _c]) = cluster("{}");
    let world = &cluster.world;
    kill(world, b);
    world.add_master(8, &lines("broker-b"));
    world.run_for(5);
    assert_list(world, "F", None);
}

#[test]
fn other_zones_and_static_and_retry_topics_are_exempt() {
    let (Cluster { world, .. }, _others) = &cluster("{}");
    world.use_broker(NAME_SERVER);
    for (name, zone, id) in [
        ("x", "east", "0"),
        ("y", "east", "0"),
        ("z", "west", "0"),
        ("y", "east", "1"),
    ] {
        let fields = [
            ("brokerName", name),
            ("brokerAddr", name),
            ("clusterName", "Zones"),
            ("haServerAddr", ""),
            ("brokerId", id),
            ("__ZONE_NAME", zone),
        ];
        let body = r#"{"topicConfigSerializeWrapper":{
            "topicConfigTable":{"Z":{"order":true},"%RETRY%g":{"order":true},"static":{"order":true}},
            "topicQueueMappingInfoMap":{"static":{"topic":"static"}}}}"#;
        ok(world.request(Code::REGISTER_BROKER, &fields, body.as_bytes()));
    }
    let list =
        |zone| route_with(world, &[("topic", "Z"), ("__ZONE_MODE", "true"), ("__ZONE_NAME", zone)]).order_topic_conf;
    assert_eq!([list("east"), list("west")], [Some("x:16;y:16".to_owned()), None]);
    assert_list(world, "Z", Some("x:16;y:16;z:16"));
    assert_list(world, "%RETRY%g", None);
    assert_list(world, "static", None);
}

#[test]
fn an_operators_list_wins_and_is_the_only_one_that_blocks_a_drain() {
    let (Cluster { world, .. }, [b, _c]) = &cluster("{}");
    kill(world, *b);
    admin(world, "updateNamesrvConfig -k orderMessageEnable -v true").unwrap();
    assert_list(world, "F", ALL);
    admin(world, "updateOrderConf -m put -t F -v broker-c:1").unwrap();
    assert_list(world, "F", Some("broker-c:1"));
    let drain = || admin(world, "broker drain -b broker-c --move-ordered-keys");
    assert!(drain().unwrap_err().contains("ORDER_TOPIC_CONFIG"));
    admin(world, "updateOrderConf -m delete -t F").unwrap();
    drain().unwrap();
    assert_list(world, "F", Some("broker-a:1;broker-b:2"));
}

/// Sends one message for each of 16 message groups. Returns the groups that were accepted.
fn send_all(cluster: &Cluster) -> Vec<u32> {
    let is_accepted = |key: &u32| {
        let properties = Proto::new().with(3, "01AB").with_number(6, 2).with(17, key.to_string());
        let message = Proto::new()
            .with(1, Proto::resource("F"))
            .with(3, properties)
            .with(4, "x");
        let request = Proto::new().with(1, message);
        cluster.client("producer", 0).call("SendMessage", &request).code() == OK
    };
    (0..16).filter(is_accepted).collect()
}

#[test]
fn a_restarted_proxy_places_message_groups_as_a_running_one_does() {
    let (cluster, [b, _c]) = cluster(r#"{"absentBrokerExpiredSeconds": 900}"#);
    let world = &cluster.world;
    // A read-only group keeps its message groups, although the list for remoting producers lacks it.
    admin(world, "wipeWritePerm -b broker-c").unwrap();
    let healthy = send_all(&cluster);
    world.use_master();
    let on_a = usize::try_from(max_offset(world, "F", 0)).unwrap();
    kill(world, b);
    let running = send_all(&cluster);
    assert!(0 < on_a && on_a == running.len() && on_a < healthy.len());
    cluster.restart_proxy(0);
    assert_eq!(send_all(&cluster), running);
    world.run_for(900);
    assert_ne!(send_all(&cluster), running);
}
