//! The cases of the proxy's gRPC calls. Many calls share a connection, as those of a real client do.

use super::meter::{Bounds, MIB, Meter};
use crate::admin::{create_topic, ok};
use crate::grpc_client::{Cluster, MESSAGE_NOT_FOUND, OK, Proto, TOO_MANY_REQUESTS};
use crate::world::LIMIT;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use protocol::request_code::RequestCode;
use remoting::{HttpStream, HttpTasks};
use runtime::task::JoinHandle;
use std::cell::RefCell;
use std::rc::Rc;

const PROXY: &str = "10.0.2.1:8081";
const CONNECTIONS: usize = 4;
const CALLS: usize = 400;
/// The connections to the broker have buffers too. A request reserves for its decoded form before that is known.
const BOUNDS: Bounds = Bounds { fixed: MIB, ratio: 3 };

/// The method, the status code of a served call, and the request with a number. It also gets the response to the
/// call with that number in the previous case.
type Case = (&'static str, u64, fn(usize, &Proto) -> Proto);

fn named(kind: &str, number: usize) -> Proto {
    Proto::resource(&format!("{kind}{number}"))
}

fn queue(topic: &str) -> Proto {
    Proto::new()
        .with(1, Proto::resource(topic))
        .with(4, Proto::new().with(1, "broker-a"))
}

fn seconds(seconds: u64) -> Proto {
    Proto::new().with_number(1, seconds)
}

fn endpoints() -> Proto {
    Proto::new()
        .with_number(1, 1)
        .with(2, Proto::new().with(1, "10.0.2.1").with_number(2, 8081))
}

fn message(topic: Proto, number: usize, properties: Proto, size: usize) -> Proto {
    let message = Proto::new()
        .with(1, topic)
        .with(3, properties.with(3, format!("{number:034}")));
    Proto::new().with(1, message.with(4, vec![b'x'; size]))
}

fn typed(message_type: u64) -> Proto {
    Proto::new().with_number(6, message_type)
}

fn receive(group: Proto, topic: &str, batch_size: u64) -> Proto {
    let request = Proto::new()
        .with(1, group)
        .with(2, queue(topic))
        .with_number(4, batch_size);
    request
        .with(3, Proto::new().with_number(1, 1).with(2, "*"))
        .with(5, seconds(600))
        .with(7, seconds(5))
}

/// A request of the group `g` about the topic `T`.
fn of_group() -> Proto {
    Proto::new().with(1, Proto::resource("g")).with(2, Proto::resource("T"))
}

fn of_queue(number: usize) -> Proto {
    Proto::new().with(1, named("g", number)).with(2, queue("T"))
}

fn handle(received: &Proto) -> String {
    received.text(&[2, 3, 12])
}

fn settings(number: usize) -> Proto {
    let entry = |topic| {
        Proto::new()
            .with(1, named("t", topic))
            .with(2, Proto::new().with_number(1, 1).with(2, "*"))
    };
    let subscription = (0..20).fold(Proto::new().with(1, named("g", number)), |all, topic| {
        all.with(2, entry(topic))
    });
    Proto::new().with(2, Proto::new().with_number(1, 2).with(6, subscription))
}

const RECEIVE_ONE: Case = ("ReceiveMessage", OK, |_, _| receive(Proto::resource("g"), "T", 1));

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("QueryRoute", OK, |n, _| Proto::new().with(1, named("t", n)).with(2, endpoints())),
    ("QueryRoute", OK, |_, _| Proto::new().with(1, Proto::resource("Wide")).with(2, endpoints())),
    ("QueryAssignment", OK, |n, _| Proto::new().with(1, named("t", n)).with(2, named("g", n)).with(3, endpoints())),
    ("Telemetry", OK, |n, _| settings(n)),
    ("Heartbeat", OK, |n, _| Proto::new().with(1, named("g", n)).with_number(2, 2)),
    ("SendMessage", OK, |n, _| message(named("t", n), n, typed(1), 1)),
    ("SendMessage", OK, |n, _| message(Proto::resource("Large"), n, typed(1), 20_000)),
    ("SendMessage", OK, |n, _| message(Proto::resource("Timers"), n, typed(3).with(11, seconds(1_767_235_600)), 1)),
    ("RecallMessage", OK, |_, sent| Proto::new().with(1, Proto::resource("Timers")).with(2, sent.text(&[2, 5]))),
    ("SendMessage", OK, |n, _| message(Proto::resource("Halves"), n, typed(4), 1)),
    ("EndTransaction", OK, |_, sent| Proto::new().with(1, Proto::resource("Halves")).with(2, sent.text(&[2, 2])).with(3, sent.text(&[2, 3])).with_number(4, 1)),
    ("ReceiveMessage", MESSAGE_NOT_FOUND, |n, _| receive(named("g", n), "Empty", 32)),
    ("ReceiveMessage", OK, |n, _| receive(named("g", n), "Large", 4).with_number(6, 1)),
    RECEIVE_ONE,
    ("AckMessage", OK, |_, received| of_group().with(3, Proto::new().with(2, handle(received)))),
    RECEIVE_ONE,
    ("ChangeInvisibleDuration", OK, |_, received| of_group().with(3, handle(received)).with(4, seconds(600))),
    RECEIVE_ONE,
    ("ForwardMessageToDeadLetterQueue", OK, |_, received| of_group().with(3, handle(received)).with(4, received.text(&[2, 3, 3]))),
    ("PullMessage", OK, |n, _| Proto::new().with(1, named("g", n)).with(2, queue("Large")).with_number(4, 4).with(6, seconds(5))),
    ("UpdateOffset", OK, |n, _| of_queue(n).with_number(3, 1)),
    ("GetOffset", OK, |n, _| of_queue(n)),
    ("QueryOffset", OK, |_, _| Proto::new().with(1, queue("T")).with_number(2, 1)),
    ("SyncLiteSubscription", OK, |n, _| (0..20).fold(Proto::new().with_number(1, 2).with(2, Proto::resource("P")).with(3, Proto::resource("lite")), |all, index| all.with(4, format!("l{n}-{index}")))),
    ("NotifyClientTermination", OK, |n, _| Proto::new().with(1, named("g", n))),
];

fn start_cluster() -> Cluster {
    let cluster = Cluster::new("recallMessageEnable=true\n");
    let world = &cluster.world;
    let topics = [("Wide", 64, "NORMAL"), ("Large", 1, "NORMAL"), ("Empty", 8, "NORMAL")];
    for (topic, queues, kind) in
        topics
            .into_iter()
            .chain([("Timers", 1, "DELAY"), ("Halves", 1, "TRANSACTION"), ("P", 1, "LITE")])
    {
        create_topic(world, topic, queues, &format!("+message.type={kind}"));
    }
    let topics = r#"{"topicConfigList":[<400,{"topicName":"t^","readQueueNums":8,"writeQueueNums":8,"perm":6}>]}"#;
    let groups =
        r#"{"groupConfigList":[<400,{"groupName":"g^"}>,{"groupName":"lite","attributes":{"+lite.bind.topic":"P"}}]}"#;
    for (code, body) in [
        (RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, topics),
        (RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, groups),
    ] {
        ok(world.request(code, &[], super::flood::expand(body, 0, None).as_bytes()));
    }
    for _message in 0..3 * CALLS {
        ok(world.send("T", 0, b"x"));
    }
    cluster
}

/// Makes each call as a client of its own. A response is the concatenation of its messages.
async fn call_all(method: &str, requests: Vec<(usize, Proto)>, responses: Rc<RefCell<Vec<(usize, Proto)>>>) {
    let stream = HttpStream::new(runtime::TcpStream::connect(PROXY.parse().unwrap()).await.unwrap());
    let (connection, driver) = http2::handshake(HttpTasks, stream).await.unwrap();
    for (number, message) in requests {
        let size = u32::try_from(message.as_ref().len()).unwrap().to_be_bytes();
        let request = http::Request::post(format!("http://{PROXY}/apache.rocketmq.v2.MessagingService/{method}"))
            .header("x-mq-client-id", format!("client{number}"))
            .header("x-mq-language", "GOLANG")
            .header("x-mq-client-version", "5.1.2")
            .body(Full::new(Bytes::from([&[0][..], &size, message.as_ref()].concat())));
        let (mut connection, responses) = (connection.clone(), Rc::clone(&responses));
        runtime::spawn(async move {
            let response = connection.send_request(request.unwrap()).await.unwrap();
            let mut body = response.into_body().collect().await.unwrap().to_bytes();
            let mut messages = Vec::new();
            while let Some(size) = body.get(1..5).map(|size| u32::from_be_bytes(size.try_into().unwrap())) {
                messages.extend_from_slice(&body.split_to(5 + size as usize)[5..]);
            }
            responses.borrow_mut().push((number, Proto(messages)));
        });
    }
    driver.await.unwrap();
    drop(connection);
}

#[test]
fn every_grpc_call_has_a_case() {
    let source = include_str!("../../../proxy/src/calls/dispatch.rs");
    let arms = source
        .lines()
        .filter_map(|line| line.trim().strip_prefix('"')?.split_once("\" =>"));
    let methods: Vec<&str> = arms.map(|(method, _handler)| method).collect();
    assert!(methods.contains(&"SendMessage"), "the methods have moved");
    for method in methods {
        assert!(CASES.iter().any(|case| case.0 == method), "add a case for {method}");
    }
}

#[test]
fn the_shares_of_a_proxy_count_its_calls() {
    let cluster = start_cluster();
    let (world, proxy) = (&cluster.world, cluster.first_proxy.borrow().clone());
    let usage = || proxy.upgrade().unwrap().memory_usage();
    let [mut meter, mut overall] = [(); 2].map(|()| Meter::new(&world.simulation, cluster.proxies[0], usage));
    overall.start("all calls".to_owned(), BOUNDS);
    let mut earlier = vec![Proto::new(); CALLS];
    for (index, &(method, served, request)) in CASES.iter().enumerate() {
        meter.start(format!("{CALLS} x {method} (case {index})"), BOUNDS);
        let responses = Rc::new(RefCell::new(Vec::new()));
        let connect = |first| {
            let numbers = (first..CALLS).step_by(CONNECTIONS);
            let requests = numbers
                .map(|number| (number, request(number, &earlier[number])))
                .collect();
            world
                .simulation
                .spawn(world.client, call_all(method, requests, Rc::clone(&responses)))
        };
        let clients: Vec<_> = (0..CONNECTIONS).map(connect).collect();
        meter.run_until(|| responses.borrow().len() == CALLS);
        clients.iter().for_each(JoinHandle::abort);
        meter.check_rest("left", MIB);
        let mut codes = Vec::new();
        for (number, response) in responses.take() {
            earlier[number] = response;
            codes.push(earlier[number].number(&[1, 1]));
        }
        let wrong = codes
            .iter()
            .position(|code| ![served, TOO_MANY_REQUESTS].contains(code));
        let wrong = wrong.or((!codes.contains(&served)).then_some(0));
        assert_eq!(wrong.map(|index| codes[index]), None, "{method}");
    }
    world.simulation.run_for(3 * LIMIT);
    overall.check_rest("expired", MIB);
    super::meter::finish([meter.into_results(), overall.into_results()]);
}
