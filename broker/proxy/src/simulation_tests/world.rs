//! Two proxies in the simulator, between a gRPC client and a scripted cluster.
//!
//! Broker group `a` consists of brokers 0 and 1, group `b` of broker 2. Topic `T` has 4 queues in each group.

use crate::api::wire::{Code, Message, Resource, SendMessageRequest, SendMessageResponse, SystemProperties};
use crate::config::File;
use crate::transport::grpc::{PREFIX, framed};
use crate::{Options, Proxy};
use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::lite::{LiteSubscription, LiteSubscriptionCtlRequestBody};
use protocol::body::proxied_clients::ProxyHeartbeat;
use protocol::body::route::{BrokerData, QueueData, TopicRouteData};
use protocol::body::topic::TopicConfig;
use protocol::body::{from_slice, to_standard_json};
use protocol::frame::{Frame, Serialize};
use protocol::header::send::{SendHeader, SendResponse};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, ConnectionId, Connections, Handler, HttpStream, HttpTasks, Limits};
use runtime::sim::{self, NodeId, Simulation};
use runtime::{Instant, TcpListener, TcpStream};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The threads of each proxy. Successive connections go to different ones.
pub(super) const THREADS: usize = 3;
pub(super) const BODY_MAX: usize = 100_000;
/// The queue offset whose acknowledgement fails.
pub(super) const UNKNOWN_OFFSET: usize = 7;
/// How long a response waits behind popped messages on the same connection.
const POPPED_BYTES_TIME: Duration = Duration::from_secs(10);

/// The state that determines the mock servers' responses.
#[derive(Default)]
pub(super) struct Script {
    /// The registered groups: their permission, and their brokers by ID.
    pub(super) groups: BTreeMap<&'static str, (i32, BTreeMap<i64, u8>)>,
    /// The group whose drain moves keys.
    pub(super) retiring: Option<&'static str>,
    /// The broker on which the topic was deleted.
    pub(super) deleted_on: Option<u8>,
    pub(super) send_time: Duration,
    /// When the topic was last deleted from the name server.
    pub(super) deleted_at: Option<Instant>,
    /// Whether groups consume the lite topics of `T`. Their pops then fail, and subscribing takes a second.
    pub(super) is_lite: bool,
    /// Replaces the addresses of all brokers, for a test with real sockets.
    pub(super) real_address: Option<SocketAddr>,
    /// If set, a proxy that starts publishes its status here.
    pub(super) status: Option<remoting::published::Published<crate::server::status::Status>>,
    /// If set, a proxy that starts has this much memory.
    pub(super) proxy_memory: Option<usize>,
    /// The shares of the proxies that have started.
    pub(super) budgets: Vec<std::sync::Arc<crate::config::memory::Budget>>,
    pub(super) received: Received,
}

/// The requests that the mock servers have received.
#[derive(Default)]
pub(super) struct Received {
    pub(super) route_queries: usize,
    pub(super) reported_clients: usize,
    /// The number of `ACK_RECEIPTS` requests, which the brokers do not support.
    pub(super) ack_lists: usize,
    /// The sender of each send request.
    pub(super) senders: Vec<SocketAddr>,
    /// The broker and attempt ID of each pop.
    pub(super) pops: Vec<(u8, Option<String>)>,
    /// The subscription changes that broker 0 has received.
    pub(super) lite_subscriptions: Vec<LiteSubscription>,
}

impl Script {
    fn address_of(&self, broker: u8) -> SocketAddr {
        self.real_address.unwrap_or(([10, 0, 1, broker], 1000).into())
    }

    pub(super) fn take_received(&mut self) -> Received {
        std::mem::take(&mut self.received)
    }
}

pub(super) struct World {
    pub(super) simulation: Simulation,
    pub(super) script: Rc<RefCell<Script>>,
    pub(super) name_server: NodeId,
    pub(super) brokers: [NodeId; 3],
    pub(super) proxies: [NodeId; 2],
    pub(super) client: NodeId,
}

pub(super) fn proxy_address(proxy: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 2, proxy], port))
}

impl World {
    pub(super) fn new() -> World {
        World::with_file("{namesrvAddr: '10.0.1.9:1000'}")
    }

    /// `file` is the proxies' `rmq-proxy.json`.
    pub(super) fn with_file(file: &'static str) -> World {
        World::with_own_broker(file, None)
    }

    pub(super) fn with_own_broker(file: &'static str, own_broker: Option<&'static str>) -> World {
        let simulation = Simulation::new(1, sim::Options::default());
        let script = Rc::new(RefCell::new(Script {
            groups: [("a", (6, [(0, 0), (1, 1)].into())), ("b", (6, [(0, 2)].into()))].into(),
            ..Script::default()
        }));
        let server = |number: u8| {
            let node = simulation.node(&format!("server {number}"), IpAddr::from([10, 0, 1, number]));
            let script = Rc::clone(&script);
            simulation.start(node, move || {
                let listener = TcpListener::bind(([10, 0, 1, number], 1000).into(), false).unwrap();
                serve_script(listener, number, Rc::clone(&script))
            });
            node
        };
        let (name_server, brokers) = (server(9), [0, 1, 2].map(server));
        let proxies = [0, 1].map(|number| {
            let node = simulation.node(&format!("proxy {number}"), proxy_address(number, 0).ip());
            let script = Rc::clone(&script);
            simulation.start(node, move || {
                let (status, memory) = (script.borrow().status.clone(), script.borrow().proxy_memory);
                let script = Rc::clone(&script);
                async move {
                    let mut options = Options::read(&File::parse(file).unwrap(), None).unwrap();
                    options.max_message_size = BODY_MAX;
                    options.limits.memory = memory.unwrap_or(options.limits.memory);
                    options.own_broker = own_broker.map(str::to_owned);
                    let stopped = async { drop(runtime::signal::terminated().await) };
                    let (proxy, workers) = Proxy::start(options, THREADS).unwrap();
                    script.borrow_mut().budgets.push(proxy.shared.memory.clone());
                    for worker in workers {
                        runtime::spawn(worker.serve());
                    }
                    match status {
                        Some(status) => {
                            runtime::sync::race(proxy.serve(stopped), crate::server::status::publish(&proxy, &status))
                                .await;
                        }
                        None => proxy.serve(stopped).await,
                    }
                }
            });
            node
        });
        let client = simulation.node("client", IpAddr::from([10, 0, 3, 1]));
        simulation.start(client, std::future::pending::<()>);
        simulation.run_for(Duration::from_millis(100));
        World {
            simulation,
            script,
            name_server,
            brokers,
            proxies,
            client,
        }
    }

    pub(super) fn run<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> T {
        self.simulation
            .block_on(self.client, task, Duration::from_secs(60))
            .unwrap()
    }

    pub(super) fn wait(&self, seconds: u64) {
        self.simulation.run_for(Duration::from_secs(seconds));
    }

    /// Changes the brokers that the name server lists for a group.
    pub(super) fn register(&self, group: &'static str, permission: i32, brokers: &[(i64, u8)]) {
        let brokers = brokers.iter().copied().collect();
        self.script.borrow_mut().groups.insert(group, (permission, brokers));
    }

    /// Sends one message for each key at the same time. An empty key sends a message without a message group.
    pub(super) fn send(&self, proxy: u8, keys: &[String]) -> Vec<Result<Stored, Code>> {
        self.run(send_all(proxy, keys.to_vec()))
    }
}

/// The broker group and queue of a message.
pub(super) type Stored = (char, i64);

pub(super) async fn send_all(proxy: u8, keys: Vec<String>) -> Vec<Result<Stored, Code>> {
    let channel = Channel::open(proxy).await;
    let sends = keys.iter().map(|key| channel.send(framed(&send_request(key, 1))));
    runtime::sync::join_all(sends).await
}

pub(super) fn topic() -> Resource {
    Resource {
        name: "T".to_owned(),
        ..Resource::default()
    }
}

pub(super) fn send_request(key: &str, size: usize) -> SendMessageRequest {
    let message = Message {
        topic: Some(topic()),
        system_properties: Some(Box::new(SystemProperties {
            message_id: "01AB".to_owned(),
            message_group: Some(key.to_owned()),
            ..SystemProperties::default()
        })),
        body: vec![0; size].into(),
        ..Message::default()
    };
    SendMessageRequest {
        messages: vec![message],
    }
}

/// Runs the mock server with this number.
pub(super) async fn serve_script(listener: TcpListener, number: u8, script: Rc<RefCell<Script>>) {
    let server = Server {
        number,
        script,
        with_pops: RefCell::default(),
    };
    remoting::serve(listener, Connections::new(Limits::default()), Rc::new(server)).await;
}

struct Server {
    number: u8,
    script: Rc<RefCell<Script>>,
    /// The connections that have carried a pop.
    with_pops: RefCell<Vec<ConnectionId>>,
}

impl Server {
    fn record(&self, connection: &Connection, request: &Frame) {
        let received = &mut self.script.borrow_mut().received;
        match request.request_code() {
            RequestCode::GET_ROUTEINFO_BY_TOPIC => received.route_queries += 1,
            RequestCode::ACK_RECEIPTS => received.ack_lists += 1,
            RequestCode::SEND_MESSAGE_V2 => received.senders.push(connection.peer()),
            RequestCode::HEART_BEAT => {
                received.reported_clients += from_slice::<ProxyHeartbeat>(request.body())
                    .unwrap()
                    .proxied_clients
                    .len();
            }
            RequestCode::POP_MESSAGE => {
                let attempt_id = request.ext().get("attemptId").map(|id| id.into_cow().into_owned());
                received.pops.push((self.number, attempt_id));
                self.with_pops.borrow_mut().push(connection.id());
            }
            RequestCode::LITE_SUBSCRIPTION_CTL if self.number == 0 => {
                let body: LiteSubscriptionCtlRequestBody = from_slice(request.body()).unwrap();
                received.lite_subscriptions.extend(body.subscription_set);
            }
            _ => {}
        }
    }

    fn route(&self) -> (ResponseCode, Vec<u8>) {
        let mut route = TopicRouteData::default();
        for (name, (perm, brokers)) in self
            .script
            .borrow()
            .groups
            .iter()
            .filter(|(_name, group)| !group.1.is_empty())
        {
            route.broker_datas.push(BrokerData {
                broker_name: (*name).to_owned(),
                broker_addrs: brokers
                    .iter()
                    .map(|(id, number)| (*id, self.script.borrow().address_of(*number).to_string()))
                    .collect(),
                ..BrokerData::default()
            });
            route.queue_datas.push(QueueData {
                broker_name: (*name).to_owned(),
                perm: *perm,
                read_queue_nums: 4,
                write_queue_nums: 4,
                topic_sys_flag: i32::from(self.script.borrow().retiring == Some(*name)) << 16,
            });
        }
        match route.queue_datas.is_empty() {
            true => (ResponseCode::TOPIC_NOT_EXIST, Vec::new()),
            false => (ResponseCode::SUCCESS, to_standard_json(&route)),
        }
    }

    fn group(&self) -> SubscriptionGroupConfig {
        let mut group = SubscriptionGroupConfig::default();
        if self.script.borrow().is_lite {
            group.attributes.insert("lite.bind.topic".to_owned(), topic().name);
        }
        group
    }

    /// Responds to a send request, encoding the broker number and queue ID in the returned queue offset.
    fn store(&self, connection: &Rc<Connection>, request: Frame) {
        let (connection, number, time) = (Rc::clone(connection), self.number, self.script.borrow().send_time);
        let is_congested = self.with_pops.borrow().contains(&connection.id());
        runtime::spawn(async move {
            runtime::sleep(if is_congested { POPPED_BYTES_TIME } else { time }).await;
            let queue_id = SendHeader::decode(request.ext()).unwrap().queue_id;
            let stored = SendResponse {
                msg_id: "ID".into(),
                queue_id,
                queue_offset: i64::from(number) * 10 + i64::from(queue_id),
                transaction_id: None,
                batch_uniq_id: None,
                recall_handle: None,
            };
            connection.reply(|out| {
                let mut writer = HeaderWriter::response(out, Serialize::Json, ResponseCode::SUCCESS, request.opaque());
                stored.encode(&mut writer);
                writer.finish(0).unwrap();
            });
        });
    }
}

impl Handler for Server {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.record(connection, &request);
        let success = |body| (ResponseCode::SUCCESS, body);
        let (code, body) = match request.request_code() {
            _ if request.is_oneway() => return,
            _ if self.script.borrow().deleted_on == Some(self.number) => (ResponseCode::TOPIC_NOT_EXIST, Vec::new()),
            RequestCode::GET_ROUTEINFO_BY_TOPIC => self.route(),
            RequestCode::GET_TOPIC_CONFIG => success(to_standard_json(&TopicConfig::default())),
            RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG => success(to_standard_json(&self.group())),
            RequestCode::SEND_MESSAGE_V2 => return self.store(connection, request),
            RequestCode::POP_MESSAGE => return connection.finish_request(),
            RequestCode::ACK_RECEIPTS => (ResponseCode::REQUEST_CODE_NOT_SUPPORTED, Vec::new()),
            RequestCode::ACK_MESSAGE
                if request.ext().get("offset").unwrap().into_cow() == UNKNOWN_OFFSET.to_string() =>
            {
                (ResponseCode::NO_MESSAGE, Vec::new())
            }
            RequestCode::POP_LITE_MESSAGE => (ResponseCode::SYSTEM_ERROR, Vec::new()),
            RequestCode::LITE_SUBSCRIPTION_CTL => return succeed_later(connection, &request),
            _ => success(vec![self.number]),
        };
        connection.reply(|out| {
            let mut writer = HeaderWriter::response(out, Serialize::Json, code, request.opaque());
            if let Some(deleted_at) = self.script.borrow().deleted_at {
                writer.put("topicDeletedAgoMs", &deleted_at.elapsed().as_millis().to_string());
            }
            writer.finish(body.len()).unwrap();
            out.extend_from_slice(&body);
        });
    }
}

fn succeed_later(connection: &Rc<Connection>, request: &Frame) {
    let (connection, opaque) = (Rc::clone(connection), request.opaque());
    runtime::spawn(async move {
        runtime::sleep(Duration::from_secs(1)).await;
        connection.reply(|out| {
            let writer = HeaderWriter::response(out, Serialize::Json, ResponseCode::SUCCESS, opaque);
            writer.finish(0).unwrap();
        });
    });
}

/// A request body containing a single message. For a telemetry call, the body stays open afterwards.
struct RequestBody {
    message: Option<Bytes>,
    stays_open: bool,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        match self.message.take() {
            None if self.stays_open => Poll::Pending,
            message => Poll::Ready(message.map(|message| Ok(http_body::Frame::data(message)))),
        }
    }
}

/// A gRPC connection to a proxy.
pub(super) struct Channel(SendRequest<RequestBody>);

impl Channel {
    pub(super) async fn open(proxy: u8) -> Channel {
        Channel::connect(proxy_address(proxy, 8081)).await
    }

    pub(super) async fn connect(address: SocketAddr) -> Channel {
        let stream = TcpStream::connect(address).await.unwrap();
        let (sender, connection) = handshake(HttpTasks, HttpStream::new(stream)).await.unwrap();
        runtime::spawn(connection);
        Channel(sender)
    }

    /// Starts a call. Sends have the clients' default deadline of 3 s.
    pub(super) async fn start(&self, method: &str, message: Bytes) -> hyper::Result<http::Response<Incoming>> {
        let request = http::Request::post(format!("http://proxy/apache.rocketmq.v2.MessagingService/{method}"))
            .header("x-mq-client-id", "client")
            .header("grpc-timeout", if method == "SendMessage" { "3S" } else { "30S" });
        let body = RequestBody {
            message: Some(message),
            stays_open: method == "Telemetry",
        };
        self.0.clone().send_request(request.body(body).unwrap()).await
    }

    /// Returns the first message of the response, if any, and its `grpc-status`.
    pub(super) async fn call<A: prost::Message + Default>(&self, method: &str, message: Bytes) -> (Option<A>, String) {
        let mut body = self.start(method, message).await.unwrap().into_body();
        let mut read = Vec::new();
        loop {
            let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.unwrap().unwrap();
            match frame.into_trailers() {
                Ok(trailers) => {
                    return (
                        first_message(&read),
                        trailers["grpc-status"].to_str().unwrap().to_owned(),
                    );
                }
                Err(data) => read.extend(data.into_data().unwrap()),
            }
        }
    }

    pub(super) async fn send(&self, request: Bytes) -> Result<Stored, Code> {
        let response = self
            .call::<SendMessageResponse>("SendMessage", request)
            .await
            .0
            .unwrap();
        match (response.status.unwrap().code(), response.entries.first()) {
            (Code::Ok, Some(entry)) => Ok((if entry.offset < 20 { 'a' } else { 'b' }, entry.offset % 10)),
            (code, _entry) => Err(code),
        }
    }
}

fn first_message<A: prost::Message + Default>(body: &[u8]) -> Option<A> {
    let ([_compressed, size @ ..], rest) = body.split_first_chunk::<PREFIX>()?;
    A::decode(&rest[..usize::try_from(u32::from_be_bytes(*size)).unwrap()]).ok()
}
