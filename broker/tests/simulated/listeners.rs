//! Messages and offset message IDs have the advertised address on a listener's port, and only there.

use crate::admin::{create_group, create_topic, ok};
use crate::lite;
use crate::world::{ADDRESS, Response, World};
use bytes::Bytes;
use metadata::story::Story;
use protocol::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData};
use protocol::body::stats::KvTable;
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header::query::{HAS_ID_HOST, ID_HOST};
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, RpcClient};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const LISTENER: &str = "10.0.0.1:10910";
const EXTERNAL: &str = "192.0.2.1:30911";
const LINES: &str = "listeners=external:10910\nadvertisedListeners=external:192.0.2.1:30911\n";

fn field(frame: &Frame, name: &str) -> String {
    frame.ext().get(name).unwrap().into_cow().into_owned()
}

/// The distinct store hosts in a body. Every record must still be intact.
pub(crate) fn store_hosts(frame: &Frame) -> Vec<String> {
    let records = Records::new(frame.body()).map(|record| record.unwrap().store_host.to_string());
    let mut hosts: Vec<String> = records.collect();
    hosts.dedup();
    hosts
}

pub(crate) fn id_of(sent: &Response) -> OffsetMessageId {
    OffsetMessageId::decode(&field(&sent.0, "msgId")).unwrap()
}

fn pulled_hosts(world: &World) -> Vec<String> {
    store_hosts(&ok(world.pull("g", "T", 0, 0)).0)
}

fn with_topic(world: World) -> World {
    create_topic(&world, "T", 4, "");
    create_group(&world, "g");
    world
}

fn reported(world: &World, key: &str) -> Option<String> {
    let response = ok(world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b""));
    from_slice::<KvTable>(response.0.body()).unwrap().table.remove(key)
}

fn story(world: &World, id: OffsetMessageId) -> Option<String> {
    let fields = [("topic", "T"), ("msgId", &id.to_string())];
    let response = ok(world.request(RequestCode::GET_MESSAGE_STORY, &fields, b""));
    let story: Story = from_slice(response.0.body()).unwrap();
    story.message.map(|subject| subject.offset_message_id)
}

fn view(world: &World, id: OffsetMessageId) -> Response {
    let (offset, host) = (id.physical_offset.to_wire().to_string(), id.store_host.to_string());
    let fields = [("topic", "T"), ("offset", &offset), (ID_HOST, &host)];
    ok(world.request(RequestCode::VIEW_MESSAGE_BY_ID, &fields, b""))
}

fn at(host: &str, id: OffsetMessageId) -> OffsetMessageId {
    let store_host = host.parse().unwrap();
    OffsetMessageId { store_host, ..id }
}

#[test]
fn every_read_has_the_address_of_its_port() {
    let world = lite::with_topic_and_group(World::on_cores(2, LINES, &[]), "", "");
    create_topic(&world, "T", 4, "");
    // The second round reads what the first has read, from the same caches.
    for (round, (port, host)) in [(LISTENER, EXTERNAL), (ADDRESS, ADDRESS)].into_iter().enumerate() {
        world.use_broker(port);
        let group = format!("round{round}");
        create_group(&world, &group);
        for queue in 0..4 {
            let send = |size| ok(world.send_with("T", queue, "KEYS\u{1}k\u{2}", &vec![b'x'; size]));
            let id = [1, 100_000, 1].map(|size| id_of(&send(size)))[0];
            assert_eq!(id.store_host.to_string(), host);
            assert_eq!(store_hosts(&view(&world, id).0), [host]);
            assert_eq!(store_hosts(&ok(world.pull(&group, "T", queue, 0)).0), [host]);
            assert_eq!(story(&world, at(ADDRESS, id)), Some(id.to_string()));
        }
        let query = [
            ("key", "k"),
            ("maxNum", "32"),
            ("beginTimestamp", "0"),
            ("endTimestamp", "9000000000000"),
        ];
        let pop = [
            ("queueId", "-1"),
            ("maxMsgNums", "32"),
            ("invisibleTime", "60000"),
            ("pollTime", "0"),
            ("bornTime", "1"),
            ("initMode", "0"),
        ];
        let lite_pop = [
            ("topic", "P"),
            ("consumerGroup", "g"),
            ("clientId", "c"),
            ("maxMsgNum", "1"),
            ("invisibleTime", "60000"),
            ("pollTime", "0"),
            ("bornTime", "1"),
        ];
        ok(lite::subscribe(&world, "c", "PARTIAL_ADD", &format!("\"{group}\"")));
        ok(lite::send(&world, &group, "body"));
        let names = [("topic", "T"), ("consumerGroup", &group)];
        for (code, fields) in [
            (RequestCode::QUERY_MESSAGE, [&names[..], &query].concat()),
            (RequestCode::PEEK_MESSAGE, [&names[..], &pop].concat()),
            (RequestCode::POP_MESSAGE, [&names[..], &pop].concat()),
            (RequestCode::POP_LITE_MESSAGE, lite_pop.to_vec()),
        ] {
            assert_eq!(store_hosts(&ok(world.request(code, &fields, b"")).0), [host], "{code}");
        }
    }
}

/// Accepts and keeps the broker's requests.
struct Recorder(Rc<RefCell<Vec<Frame>>>);

impl Handler for Recorder {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if !request.is_oneway() {
            let (format, opaque) = (request.serialize(), request.opaque());
            connection.reply(|out| {
                HeaderWriter::response(out, format, ResponseCode::SUCCESS, opaque)
                    .finish(0)
                    .unwrap()
            });
        }
        self.0.borrow_mut().push(request);
    }
}

/// Connects a member of the producer group `p` and of the consumer group `g`.
fn connect(world: &World, port: &'static str) -> Rc<RefCell<Vec<Frame>>> {
    let received = Rc::<RefCell<Vec<Frame>>>::default();
    let recorder = Rc::new(Recorder(Rc::clone(&received)));
    world.simulation.spawn(world.client, async move {
        let rpc = RpcClient::new(Connections::new(Limits::default()), recorder);
        let consumer = ConsumerData {
            group_name: "g".to_owned(),
            ..ConsumerData::default()
        };
        let beat = HeartbeatData {
            client_id: "c".to_owned(),
            producer_data_set: vec![ProducerData {
                group_name: "p".to_owned(),
            }],
            consumer_data_set: [consumer].into_iter().collect(),
            ..HeartbeatData::default()
        };
        let (body, limit) = (Bytes::from(to_java_json(&beat)), Duration::from_secs(5));
        rpc.invoke(port, RequestCode::HEART_BEAT, |_no_fields| {}, body, limit)
            .await
            .unwrap();
        std::future::pending::<()>().await;
    });
    world.run_for(1);
    received
}

#[test]
fn a_request_to_a_client_has_the_address_of_that_clients_port() {
    for (of_client, of_sender, host) in [(LISTENER, ADDRESS, EXTERNAL), (ADDRESS, LISTENER, ADDRESS)] {
        let lines = format!("{LINES}transactionTimeOut=1000\ntransactionCheckInterval=1000\n");
        let world = with_topic(World::on_cores(2, &lines, &[]));
        let received = connect(&world, of_client);
        world.use_broker(of_sender);
        let id = id_of(&ok(world.send("T", 0, b"body"))).to_string();
        let fields = [
            ("consumerGroup", "g"),
            ("clientId", "c"),
            ("topic", "T"),
            ("msgId", &id),
        ];
        ok(world.request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &fields, b""));
        ok(world.send_as(
            RequestCode::SEND_REPLY_MESSAGE,
            "T",
            0,
            "REPLY_TO_CLIENT\u{1}c\u{2}",
            b"reply",
        ));
        ok(world.send_with("T", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}", b"half"));
        world.run_for(5);
        let received = received.borrow();
        let first = |code| received.iter().find(|frame| frame.request_code() == code).unwrap();
        assert_eq!(store_hosts(first(RequestCode::CONSUME_MESSAGE_DIRECTLY)), [host]);
        assert_eq!(
            field(first(RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT), "storeHost"),
            host
        );
        let check = first(RequestCode::CHECK_TRANSACTION_STATE);
        assert_eq!(store_hosts(check), [host]);
        let id = OffsetMessageId::decode(&field(check, "offsetMsgId")).unwrap();
        assert_eq!(id.store_host.to_string(), host);
    }
}

#[test]
fn a_name_is_followed_and_an_unusable_address_is_reported() {
    let lines = "listeners=external:10910\nadvertisedListeners=external:mq.example:30911\n";
    let world = with_topic(World::on_cores(2, lines, &[]));
    world.use_broker(LISTENER);
    ok(world.send("T", 0, b"body"));
    for (addresses, host, problem) in [
        (&[][..], ADDRESS, Some("unresolved")),
        (&["fd00::1"], ADDRESS, Some("otherIpVersion")),
        (&["fd00::1", "192.0.2.1"], EXTERNAL, None),
        // A failure of DNS keeps the last result.
        (&[], EXTERNAL, None),
        (&["192.0.2.2"], "192.0.2.2:30911", None),
    ] {
        let addresses: Vec<_> = addresses.iter().map(|ip| ip.parse().unwrap()).collect();
        world.simulation.set_host("mq.example", &addresses);
        world.run_for(20);
        assert_eq!(pulled_hosts(&world), [host], "{addresses:?}");
        assert_eq!(reported(&world, "listenerProblem.external").as_deref(), problem);
    }
    ok(world.request(
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"advertisedListeners=external:192.0.2.3:1",
    ));
    assert_eq!(pulled_hosts(&world), ["192.0.2.3:1"]);
}

#[test]
fn a_slave_names_its_master_and_replicas_accept_each_others_ids() {
    let common = "namesrvAddr=10.0.1.1:9876\nlisteners=external:10910\nadvertisedListeners=external:192.0.2.1";
    let world = World::with_slave(&format!("{common}:30911\n"), &format!("{common}:30915\n"));
    let name_server = world.simulation.node("namesrv", [10, 0, 1, 1].into());
    world.simulation.start(name_server, || async {
        let mut settings = namesrv::config::TABLE.defaults();
        let text = "kvConfigPath=/kv.json\nconfigStorePath=/n.properties\nlisteners=external:9877";
        settings.read_file("n.conf", text).unwrap();
        let _server = namesrv::NameServer::start(settings, None, |_name| None).await.unwrap();
        std::future::pending::<()>().await;
    });
    let world = with_topic(world);
    let id = id_of(&ok(world.send("T", 0, b"body")));
    world.run_for(60);
    world.simulation.kill(name_server);
    world.run_for(20);
    world.use_broker("10.0.0.3:10910");
    assert_eq!(pulled_hosts(&world), [EXTERNAL]);
    for broker in [ADDRESS, "10.0.0.3:10911", LISTENER, "10.0.0.3:10910"] {
        world.use_broker(broker);
        for (host, is_own) in [
            (ADDRESS, true),
            (EXTERNAL, true),
            ("192.0.2.1:30915", true),
            ("192.0.2.1:31011", false),
        ] {
            assert_eq!(story(&world, at(host, id)).is_some(), is_own, "{host} at {broker}");
            assert_eq!(view(&world, at(host, id)).0.ext().get(HAS_ID_HOST).is_some(), is_own);
        }
    }
}

#[test]
fn messages_follow_a_runtime_update_of_the_routes_on_new_connections() {
    let world = with_topic(World::new("", &[]));
    ok(world.send("T", 0, b"body"));
    for (update, before, after) in [
        ("listenPort=20911", ADDRESS, "10.0.0.1:20911"),
        ("listenPort=10911", ADDRESS, ADDRESS),
    ] {
        ok(world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], update.as_bytes()));
        assert_eq!(pulled_hosts(&world), [before]);
        world.reconnect();
        assert_eq!(pulled_hosts(&world), [after]);
    }
}
