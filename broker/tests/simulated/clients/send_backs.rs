//! Send-backs of clients with special habits. The Go client drops a failed message after any response, and repeats the
//! send-back for ever without one.

use crate::admin::{create_group, create_topic, delete_group, max_offset, ok};
use crate::corruption::find;
use crate::group_failures::report;
use crate::live_records::fill;
use crate::slave_retention::{hourly_retention, skip_retention_period};
use crate::world::{ADDRESS, LIMIT, Response, World};
use bytes::BytesMut;
use protocol::frame::{Frame, Serialize};
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::message::record::PROPERTIES_LENGTH_MAX;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, RpcClient};
use runtime::sim::{MILLION, NodeId, Simulation, Transient};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const GO_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
struct GoClient(Cell<Option<Frame>>);

impl Handler for GoClient {
    fn on_request(&self, _connection: &Rc<Connection>, request: Frame) {
        panic!("unexpected request {}", request.request_code());
    }

    fn on_answer(&self, _connection: &Rc<Connection>, response: Frame) {
        self.0.set(Some(response));
    }
}

/// Requests a dead letter for group g, as the Go client does. `None` if there is no response.
pub(crate) fn go_send_back_to(
    (simulation, client): (&Simulation, NodeId),
    address: &str,
    offset: &str,
    id: &str,
) -> Option<ResponseCode> {
    let mut frame = json_request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields(offset, id));
    replace(&mut frame, "\"JAVA\"", "\"GO\"  ");
    send_frame((simulation, client), address, frame)
}

pub(super) fn json_request(code: RequestCode, fields: &[(&str, &str)]) -> BytesMut {
    let mut frame = BytesMut::new();
    let mut header = HeaderWriter::request(&mut frame, Serialize::Json, code, 1, 0);
    fields.iter().for_each(|(name, value)| header.put(name, value));
    header.finish(0).unwrap();
    frame
}

/// Replaces text in a header with text of the same length.
pub(super) fn replace(frame: &mut BytesMut, old: &str, new: &str) {
    let start = frame.windows(old.len()).position(|window| window == old.as_bytes());
    frame[start.unwrap()..][..old.len()].copy_from_slice(new.as_bytes());
}

/// Sends a frame, and returns the code of a response within the Go client's timeout.
pub(super) fn send_frame(sender: (&Simulation, NodeId), address: &str, frame: BytesMut) -> Option<ResponseCode> {
    response_to(sender, address, frame).map(|response| response.response_code())
}

fn response_to((simulation, client): (&Simulation, NodeId), address: &str, frame: BytesMut) -> Option<Frame> {
    let address = address.to_owned();
    let request = async move {
        let go = Rc::new(GoClient::default());
        let rpc = RpcClient::new(Connections::new(Limits::default()), go.clone());
        let connection = rpc.connection(&address).await.unwrap();
        connection.send(|out| out.extend_from_slice(&frame));
        runtime::sleep(GO_TIMEOUT).await;
        assert!(!connection.is_closed());
        rpc.disconnect(&address);
        go.0.take()
    };
    simulation.block_on(client, request, LIMIT).unwrap()
}

fn fields<'a>(offset: &'a str, id: &'a str) -> [(&'static str, &'a str); 5] {
    [
        ("group", "g"),
        ("offset", offset),
        ("delayLevel", "-1"),
        ("originTopic", "T"),
        ("originMsgId", id),
    ]
}

fn go(world: &World, offset: &str, id: &str) -> Option<ResponseCode> {
    go_send_back_to((&world.simulation, world.client), ADDRESS, offset, id)
}

fn java(world: &World, offset: &str, id: &str) -> ResponseCode {
    let response = world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields(offset, id), b"");
    response.code()
}

fn message_id(sent: &Response) -> String {
    sent.0.ext().get("msgId").unwrap().to_cow().into_owned()
}

pub(crate) fn offset_of(sent: &Response) -> String {
    let id = OffsetMessageId::decode(&message_id(sent)).unwrap();
    id.physical_offset.to_wire().to_string()
}

/// Creates group g, and stores a message with the unique ID A. Returns its physical offset.
fn store(world: &World, queue_id: i32) -> String {
    create_group(world, "g");
    offset_of(&ok(world.send_with("T", queue_id, "UNIQ_KEY\u{1}A\u{2}", b"poison")))
}

fn lost(world: &World) -> i64 {
    let losses = report(world, "g").losses;
    losses.values().map(|loss| loss.messages).sum()
}

#[track_caller]
fn assert_refused(code: Option<ResponseCode>) {
    assert!(code.is_some_and(|code| code != ResponseCode::SUCCESS), "{code:?}");
}

#[test]
fn an_id_with_only_the_low_half_of_the_offset_identifies_its_message() {
    let world = World::new("shards=4\n", &[]);
    let mut shortened = 0;
    for queue_id in 0..4 {
        let sent = ok(world.send("T", queue_id, b"poison"));
        let id = message_id(&sent);
        let short = format!("{}00000000{}", &id[..16], &id[24..]);
        shortened += usize::from(short != id);
        assert_eq!(java(&world, &offset_of(&sent), &short), ResponseCode::SUCCESS);
    }
    assert!(shortened > 0);
}

#[test]
fn go_gets_a_response_for_an_expired_message_which_is_counted_once() {
    for has_offset in [false, true] {
        let world = World::new(&hourly_retention(), &[]);
        let offset = store(&world, 1);
        if has_offset {
            ok(world.commit("g", "T", 1, 0));
        }
        fill(&world);
        fill(&world);
        skip_retention_period(&world);
        assert_eq!(java(&world, &offset, "A"), ResponseCode::SYSTEM_ERROR);
        assert_eq!(lost(&world), i64::from(has_offset), "Java sends its own copy");
        assert_refused(go(&world, &offset, "A"));
        assert_eq!(lost(&world), 1);
    }
}

#[test]
fn a_message_without_room_for_further_properties_becomes_a_dead_letter() {
    let world = World::on_cores(2, "", &[]);
    create_group(&world, "g");
    // A copy repeats the name of its topic in its properties.
    let topic = "t".repeat(127);
    let sent = (1..).map(|step| {
        let value = "v".repeat(PROPERTIES_LENGTH_MAX - 16 * step);
        world.send_with(&topic, 0, &format!("UNIQ_KEY\u{1}A\u{2}k\u{1}{value}\u{2}"), b"x")
    });
    let largest = sent.take(200).find(|sent| sent.code() == ResponseCode::SUCCESS);
    let oversized = offset_of(&largest.unwrap());
    assert_eq!(go(&world, &oversized, "A"), Some(ResponseCode::SUCCESS));
    assert_eq!((max_offset(&world, "%DLQ%g", 0), lost(&world)), (1, 0));
    for (count, language) in (2..).zip(["\"GO\"  ", "\"CPP\" "]) {
        let mut retry = json_request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields(&oversized, "A"));
        replace(&mut retry, "\"-1\"", "\"1\" ");
        replace(&mut retry, "\"JAVA\"", language);
        let code = send_frame((&world.simulation, world.client), ADDRESS, retry);
        assert_eq!(code, Some(ResponseCode::SUCCESS), "{language}");
        assert_eq!((max_offset(&world, "%DLQ%g", 0), lost(&world)), (count, 0));
    }
}

#[test]
fn go_gets_a_response_for_every_message_that_can_never_be_stored() {
    let world = World::on_cores(2, "", &[]);
    let corrupt = store(&world, 0);
    world.stop();
    let (path, at) = find(&world, b"poison");
    world.simulation.flip_bit(world.broker, &path, at as u64, 0).unwrap();
    world.restart();
    let intact = store(&world, 1);
    let (beyond_the_end, in_no_shard) = ((1_u64 << 30).to_string(), i64::MAX.to_string());
    let requests = [
        (&*corrupt, "A"),
        (&*intact, "another"),
        (&*beyond_the_end, "A"),
        (&*in_no_shard, "A"),
        ("-1", "A"),
    ];
    for (count, (offset, id)) in (1..).zip(requests) {
        assert_ne!(java(&world, offset, id), ResponseCode::SUCCESS, "request {count}");
        assert_refused(go(&world, offset, id));
        assert_eq!(lost(&world), count);
    }
    assert_refused(go(&world, "malformed", "A"));
    assert_eq!(max_offset(&world, "%DLQ%g", 0), 0);
}

#[test]
fn go_gets_a_response_for_a_deleted_group_which_loses_nothing() {
    let world = World::new("autoCreateSubscriptionGroup=false\n", &[]);
    let offset = store(&world, 0);
    delete_group(&world, "g");
    let code = go(&world, &offset, "A");
    assert_eq!(code, Some(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST));
    create_group(&world, "g");
    assert_eq!(lost(&world), 0);
}

#[test]
fn a_client_that_sends_back_to_the_store_host_gets_that_of_the_current_master() {
    let world = World::new("brokerIP1=10.0.0.9\n", &[]);
    ok(world.send("T", 0, b"stored by another host"));
    world.restart_with("");
    create_group(&world, "g");
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("queueOffset", "0"),
        ("maxMsgNums", "32"),
        ("sysFlag", "4"),
        ("commitOffset", "0"),
        ("subscription", "*"),
        ("subVersion", "0"),
        ("suspendTimeoutMillis", "0"),
    ];
    for (language, host) in [
        ("\"CPP\" ", ADDRESS),
        ("\"GO\"  ", ADDRESS),
        ("\"JAVA\"", "10.0.0.9:10911"),
    ] {
        let mut frame = json_request(RequestCode::PULL_MESSAGE, &fields);
        replace(&mut frame, "\"JAVA\"", language);
        let pulled = response_to((&world.simulation, world.client), ADDRESS, frame).unwrap();
        assert_eq!(crate::listeners::store_hosts(&pulled), [host], "{language}");
    }
}

#[test]
fn read_only_settings_refuse_a_send_back_except_from_go() {
    for is_broker in [true, false] {
        let world = World::new(if is_broker { "brokerPermission=4\n" } else { "" }, &[]);
        create_topic(&world, "T", 1, "");
        let offset = store(&world, 0);
        if !is_broker {
            super::sends::make_read_only(&world, "%RETRY%g");
        }
        assert_eq!(java(&world, &offset, "A"), ResponseCode::NO_PERMISSION);
        assert_eq!(go(&world, &offset, "A"), Some(ResponseCode::SUCCESS));
        assert_eq!(max_offset(&world, "%DLQ%g", 0), 1);
    }
}

#[test]
fn go_gets_no_response_while_reads_fail() {
    let world = World::new(&hourly_retention(), &[]);
    let offset = store(&world, 0);
    fill(&world);
    fill(&world);
    world.restart_with(&hourly_retention());
    assert_eq!(lost(&world), 0);
    let duration = Duration::from_secs(5);
    world
        .simulation
        .inject(world.broker, Transient::ReadError, MILLION, duration);
    assert_eq!(go(&world, &offset, "A"), None);
    world.run_for(5);
    assert_eq!(go(&world, &offset, "A"), Some(ResponseCode::SUCCESS));
    assert_eq!(lost(&world), 0);
}

#[test]
fn go_gets_no_response_from_a_slave_that_lacks_the_message() {
    let world = World::with_slave("", "");
    crate::replication::await_slave(&world);
    let (slave, beyond_the_end) = ("10.0.0.3:10911", (1_u64 << 30).to_string());
    let code = go_send_back_to((&world.simulation, world.client), slave, &beyond_the_end, "A");
    assert_eq!(code, None);
}
