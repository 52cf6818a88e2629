//! Split and incremental registration, with our name server and with a model of Apache's.

use crate::world::{LIMIT, World};
use bytes::{Bytes, BytesMut};
use metadata::pending_registration::WAIT_LIMIT;
use protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use protocol::body::register::RegisterBrokerBody;
use protocol::body::route::TopicRouteData;
use protocol::body::stats::KvTable;
use protocol::body::topic::{CreateTopicListRequestBody, DataVersion, TopicConfig, TopicList};
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, NoRequests, RpcClient};
use runtime::TcpListener;
use runtime::sim::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

const NAME_SERVER: &str = "10.0.1.1:9876";
const LINES: &str = "namesrvAddr=10.0.1.1:9876\nsplitRegistrationSize=5\n";

/// The rules of Apache's name server with deleteTopicWithBrokerRegistration=true, for one broker.
#[derive(Default)]
struct Apache {
    /// The permission of each topic.
    topics: RefCell<BTreeMap<String, i32>>,
    version: Cell<Option<DataVersion>>,
    /// The number of topics in each registration.
    registrations: RefCell<Vec<usize>>,
    /// Drops the broker after this many registrations in all.
    drops_after: Cell<Option<usize>>,
    rejects: Cell<bool>,
    /// Responds to nothing, but keeps its connections open.
    is_stalled: Cell<bool>,
}

impl Apache {
    fn register(&self, request: &Frame) {
        let body = RegisterBrokerBody::decode(request.body(), false, request.version()).unwrap();
        let table = body.topic_config_serialize_wrapper;
        self.registrations.borrow_mut().push(table.topic_config_table.len());
        let changed = self.version.replace(Some(table.data_version)) != Some(table.data_version);
        if table.topic_queue_mapping_info_map.is_empty() {
            self.topics
                .borrow_mut()
                .retain(|name, _perm| table.topic_config_table.contains_key(name));
        }
        for (name, config) in table.topic_config_table {
            if changed || !self.topics.borrow().contains_key(&name) {
                self.topics.borrow_mut().insert(name, config.perm);
            }
        }
        if self.drops_after.get() == Some(self.registrations.borrow().len()) {
            self.drop_broker();
        }
    }

    /// Expires the registration without closing its connection.
    fn drop_broker(&self) {
        self.version.set(None);
        self.topics.take();
    }

    /// The number of the test's topics that have this permission.
    fn count(&self, perm: i32) -> usize {
        let topics = self.topics.borrow();
        topics
            .iter()
            .filter(|(name, found)| name.starts_with("topic-") && **found == perm)
            .count()
    }
}

impl Handler for Apache {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if self.is_stalled.get() {
            return;
        }
        let (mut code, mut changed) = (ResponseCode::SUCCESS, false);
        match request.request_code() {
            RequestCode::REGISTER_BROKER if self.rejects.get() => code = ResponseCode::SYSTEM_ERROR,
            RequestCode::REGISTER_BROKER => self.register(&request),
            RequestCode::QUERY_DATA_VERSION => changed = self.version.get() != from_slice(request.body()).ok(),
            _ => {}
        }
        connection.reply(|out: &mut BytesMut| {
            let header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            header.ext_bool("changed", changed).finish(0).unwrap();
        });
    }
}

fn with_apache(lines: &str, topics: usize) -> (World, Rc<Apache>) {
    let world = World::new(lines, &[]);
    let apache = start_apache(&world, 1);
    create(&world, 0..topics);
    world.await_that("all topics have routes", |_world| apache.count(6) == topics);
    (world, apache)
}

fn start_apache(world: &World, host: u8) -> Rc<Apache> {
    let (address, apache) = (IpAddr::from([10, 0, 1, host]), Rc::<Apache>::default());
    let node = world.simulation.node(&format!("namesrv-{host}"), address);
    let handler = Rc::clone(&apache);
    world.simulation.start(node, move || {
        let listener = TcpListener::bind((address, 9876).into(), false).unwrap();
        let serving = remoting::serve(
            listener,
            Connections::new(Limits::default()),
            Rc::<Apache>::clone(&handler),
        );
        async move {
            serving.await;
        }
    });
    apache
}

/// Starts our name server, with deleteTopicWithBrokerRegistration=true.
pub(crate) fn start_name_server(world: &World) -> NodeId {
    let node = world.simulation.node("namesrv", IpAddr::from([10, 0, 1, 1]));
    world.simulation.start(node, || async {
        let mut settings = namesrv::config::TABLE.defaults();
        let text = "kvConfigPath=/kv.json\nconfigStorePath=/n.properties\ndeleteTopicWithBrokerRegistration=true\n";
        settings.read_file("namesrv.conf", text).unwrap();
        let _server = namesrv::NameServer::start(settings, None, |_name| None).await.unwrap();
        std::future::pending::<()>().await;
    });
    node
}

fn name(number: usize) -> String {
    format!("topic-{number:04}")
}

fn create(world: &World, numbers: std::ops::Range<usize>) {
    let topic = |number| TopicConfig {
        topic_name: name(number),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    let body = CreateTopicListRequestBody {
        topic_config_list: numbers.map(topic).collect(),
    };
    let response = world.request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, &[], &to_java_json(&body));
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
}

fn delete(world: &World, number: usize) {
    let response = world.request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", &name(number))], b"");
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
}

fn runtime_info(world: &World, key: &str) -> String {
    let response = world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
    from_slice::<KvTable>(response.0.body()).unwrap().table[key].clone()
}

/// Sends a request to the name server. Returns `None` unless it succeeds.
fn call(world: &World, code: RequestCode, fields: &[(&'static str, &str)]) -> Option<Frame> {
    let fields: Vec<_> = fields.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
    let call = async move {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let fill = |out: &mut HeaderWriter<'_>| fields.iter().for_each(|(key, value)| out.put(key, value));
        let response = rpc.invoke(NAME_SERVER, code, fill, Bytes::new(), LIMIT / 2).await;
        rpc.disconnect(NAME_SERVER);
        response
            .ok()
            .filter(|response| response.response_code() == ResponseCode::SUCCESS)
    };
    world.simulation.block_on(world.client, call, LIMIT).unwrap()
}

/// The number of the test's topics at our name server, read in pages.
fn routed(world: &World) -> usize {
    let (mut after, mut count) = (String::new(), 0);
    loop {
        let fields = [("topicsAfter", after.as_str()), ("maxTopicNum", "30")];
        let Some(response) = call(world, RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &fields) else {
            return 0;
        };
        let mut page = from_slice::<TopicList>(response.body()).unwrap().topic_list;
        assert!(page.len() <= 30);
        count += page.iter().filter(|topic| topic.starts_with("topic-")).count();
        if response.ext().get("hasMore").is_none() {
            return count;
        }
        after = page.pop_last().unwrap();
    }
}

fn perm(world: &World, number: usize) -> Option<i32> {
    let response = call(world, RequestCode::GET_ROUTEINFO_BY_TOPIC, &[("topic", &name(number))])?;
    Some(from_slice::<TopicRouteData>(response.body()).unwrap().queue_datas[0].perm)
}

#[test]
fn a_change_and_a_period_cost_the_same_among_ten_times_the_topics() {
    for topics in [50, 500] {
        let (world, apache) = with_apache(LINES, topics);
        assert!(apache.registrations.take().iter().all(|topics| *topics <= 5));
        create(&world, topics..topics + 1);
        assert_eq!(
            apache.count(6),
            topics + 1,
            "the route exists when the response arrives"
        );
        assert_eq!(apache.registrations.take(), [1]);

        let group = |number| ConsumerData {
            group_name: format!("g{number}"),
            ..ConsumerData::default()
        };
        let heartbeat = HeartbeatData {
            client_id: "10.0.0.2@1".to_owned(),
            consumer_data_set: (0..20).map(group).collect(),
            ..HeartbeatData::default()
        };
        world.request(RequestCode::HEART_BEAT, &[], &to_java_json(&heartbeat));
        world.await_that("the retry topics have routes", |_world| {
            apache.topics.borrow().contains_key("%RETRY%g19")
        });
        let registrations = apache.registrations.take();
        assert!(
            registrations.len() <= 20 && registrations.iter().sum::<usize>() == 20,
            "{registrations:?}"
        );

        world.run_for(35);
        assert_eq!(apache.registrations.take(), [5; 8]);
        assert_eq!(apache.count(6), topics + 1);
    }
}

#[test]
fn all_topics_return_to_a_name_server_that_has_dropped_the_broker() {
    let (world, apache) = with_apache(LINES, 60);
    apache.drop_broker();
    create(&world, 60..62);
    assert_eq!(apache.count(6), 62, "a change is not mistaken for the whole table");

    apache.registrations.take();
    apache.drop_broker();
    apache.drops_after.set(Some(3));
    world.run_for(45);
    assert_eq!(apache.count(6), 62, "a period finds the loss, and so does a page");
}

#[test]
fn the_broker_permission_reaches_every_page_and_other_settings_send_no_topics() {
    let (world, apache) = with_apache(LINES, 20);
    apache.registrations.take();
    world.request(
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"registerBrokerTimeoutMills=20000",
    );
    world.run_for(1);
    assert_eq!(apache.registrations.take(), [0]);
    for perm in [4, 6] {
        world.request(
            RequestCode::UPDATE_BROKER_CONFIG,
            &[],
            format!("brokerPermission={perm}").as_bytes(),
        );
        world.await_that("all routes have the permission", |_world| apache.count(perm) == 20);
    }
}

#[test]
fn apache_learns_of_a_deletion_from_a_table_that_fits_one_request() {
    let (world, apache) = with_apache("namesrvAddr=10.0.1.1:9876\n", 3);
    delete(&world, 1);
    world.run_for(1);
    assert_eq!(apache.count(6), 2);
}

#[test]
fn a_rejected_registration_is_reported_and_retried() {
    let (world, apache) = with_apache(LINES, 10);
    assert_eq!(runtime_info(&world, "nameServersUnregistered"), "0");
    apache.rejects.set(true);
    create(&world, 10..11);
    assert_eq!(runtime_info(&world, "nameServersUnregistered"), "1");
    assert!(runtime_info(&world, "registrationErrors").starts_with("10.0.1.1:9876: SYSTEM_ERROR"));
    apache.rejects.set(false);
    world.await_that("the broker has recovered", |world| {
        runtime_info(world, "nameServersUnregistered") == "0"
    });
    assert_eq!(apache.count(6), 11);
}

#[test]
fn a_stalled_name_server_delays_only_the_first_change_and_is_awaited_again_afterwards() {
    let (world, working) = with_apache("namesrvAddr=10.0.1.1:9876;10.0.1.2:9876\n", 1);
    let stalled = start_apache(&world, 2);
    world.await_that("both have the topic", |_world| stalled.count(6) == 1);
    stalled.is_stalled.set(true);
    create(&world, 1..2);
    let began = world.simulation.now();
    for number in 2..5 {
        create(&world, number..number + 1);
        assert_eq!(working.count(6), number + 1, "the response follows the registration");
    }
    let elapsed = world.simulation.now() - began;
    assert!(elapsed < WAIT_LIMIT, "{elapsed:?}");

    stalled.is_stalled.set(false);
    world.await_that("it has caught up", |_world| stalled.count(6) == 5);
    world.run_for(1);
    stalled.is_stalled.set(true);
    let began = world.simulation.now();
    create(&world, 5..6);
    assert!(world.simulation.now() - began >= WAIT_LIMIT);
}

#[test]
fn our_name_server_follows_deletions_keeps_a_drain_and_refills_after_a_restart() {
    let world = World::new(LINES, &[]);
    let name_server = start_name_server(&world);
    create(&world, 0..60);
    world.await_that("all topics have routes", |world| routed(world) == 60);
    delete(&world, 7);
    world.run_for(1);
    assert_eq!((routed(&world), perm(&world, 7)), (59, None));

    call(
        &world,
        RequestCode::WIPE_WRITE_PERM_OF_BROKER,
        &[("brokerName", "broker-a")],
    )
    .unwrap();
    call(&world, RequestCode::DELETE_TOPIC_IN_NAMESRV, &[("topic", &name(59))]).unwrap();
    create(&world, 60..61);
    world.run_for(65);
    assert_eq!(
        (routed(&world), perm(&world, 0)),
        (60, Some(4)),
        "periods restore only the missing topic"
    );

    world.simulation.kill(name_server);
    create(&world, 61..62);
    assert_eq!(runtime_info(&world, "nameServersUnregistered"), "1");
    world.simulation.restart(name_server);
    world.await_that("all topics have routes", |world| routed(world) == 61);
}

#[test]
fn a_slave_completes_the_routes_of_a_master_that_has_left_and_the_master_makes_them_writable_again() {
    let lines = format!("{LINES}enableSlaveActingMaster=true\n");
    let world = World::with_slave(&lines, &lines);
    start_name_server(&world);
    create(&world, 0..60);
    world.run_for(35);
    call(&world, RequestCode::DELETE_TOPIC_IN_NAMESRV, &[("topic", &name(59))]).unwrap();
    world.stop();
    assert_eq!((routed(&world), perm(&world, 58)), (59, Some(4)));
    world.await_that("the slave has added the topic", |world| perm(world, 59) == Some(4));
    world.restart();
    world.await_that("the last page is writable", |world| perm(world, 59) == Some(6));
    assert_eq!((routed(&world), perm(&world, 0)), (60, Some(6)));
}

#[test]
fn an_updated_address_replaces_the_route_at_once_and_for_good() {
    let world = World::new(LINES, &[]);
    start_name_server(&world);
    create(&world, 0..12);
    world.await_that("all topics have routes", |world| routed(world) == 12);
    for update in ["brokerIP1=mapped", "listenPort=32768"] {
        let response = world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], update.as_bytes());
        assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    }
    // The earlier registrations expire during this time.
    for _second in 0..150 {
        world.run_for(1);
        let response = call(&world, RequestCode::GET_ROUTEINFO_BY_TOPIC, &[("topic", &name(11))]).unwrap();
        let route = from_slice::<TopicRouteData>(response.body()).unwrap();
        assert_eq!(
            Vec::from_iter(route.broker_datas[0].broker_addrs.values()),
            ["mapped:32768"]
        );
    }
    assert_eq!(world.send(&name(0), 0, b"m").code(), ResponseCode::SUCCESS);
}
