//! Test fixture: a simulated broker behind two proxies, and a minimal gRPC client with its own protobuf encoding.

use crate::admin::create_topic;
use crate::world::{LIMIT, World};
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame};
use hyper::client::conn::http2;
use prost::encoding::{decode_varint, encode_varint};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{HttpStream, HttpTasks};
use runtime::sim::NodeId;
use runtime::sync::mpsc;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

pub(crate) const NAME_SERVER: &str = "10.0.1.1:9876";
pub(crate) const OK: u64 = 20_000;
pub(crate) const MESSAGE_NOT_FOUND: u64 = 40_401;
pub(crate) const TOO_MANY_REQUESTS: u64 = 42_900;

/// An encoded protobuf message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proto(pub(crate) Vec<u8>);

impl Proto {
    pub(crate) fn new() -> Proto {
        Proto::default()
    }

    /// A topic or group.
    pub(crate) fn resource(name: &str) -> Proto {
        Proto::new().with(2, name)
    }

    pub(crate) fn with(mut self, tag: u64, value: impl AsRef<[u8]>) -> Proto {
        encode_varint(tag << 3 | 2, &mut self.0);
        encode_varint(value.as_ref().len().try_into().unwrap(), &mut self.0);
        self.0.extend_from_slice(value.as_ref());
        self
    }

    pub(crate) fn with_number(mut self, tag: u64, value: u64) -> Proto {
        encode_varint(tag << 3, &mut self.0);
        encode_varint(value, &mut self.0);
        self
    }

    /// The values of a field. A number stays encoded.
    pub(crate) fn all(&self, tag: u64) -> Vec<Proto> {
        let (mut rest, mut found) = (&self.0[..], Vec::new());
        while !rest.is_empty() {
            let key = decode_varint(&mut rest).unwrap();
            let size = match key & 7 {
                0 => rest.iter().position(|byte| byte & 0x80 == 0).unwrap() + 1,
                2 => decode_varint(&mut rest).unwrap().try_into().unwrap(),
                5 => 4,
                other => panic!("unexpected wire type {other}"),
            };
            found.extend((key >> 3 == tag).then(|| Proto(rest[..size].to_vec())));
            rest.advance(size);
        }
        found
    }

    /// The value at a path of field numbers.
    pub(crate) fn get(&self, path: &[u64]) -> Option<Proto> {
        path.iter().try_fold(self.clone(), |outer, &tag| outer.all(tag).pop())
    }

    pub(crate) fn text(&self, path: &[u64]) -> String {
        String::from_utf8(self.get(path).unwrap().0).unwrap()
    }

    pub(crate) fn number(&self, path: &[u64]) -> u64 {
        self.get(path)
            .map_or(0, |value| decode_varint(&mut &value.0[..]).unwrap())
    }
}

impl AsRef<[u8]> for Proto {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) name_server: NodeId,
    pub(crate) proxies: [NodeId; 2],
    pub(crate) first_proxy: Rc<RefCell<Weak<proxy::Proxy>>>,
}

impl Cluster {
    /// Starts the servers, with the topic `T` of one queue.
    pub(crate) fn new(lines: &str) -> Cluster {
        Cluster::with_proxy_file(lines, "{}")
    }

    /// Like [`Cluster::new`], with the text of `rmq-proxy.json`.
    pub(crate) fn with_proxy_file(lines: &str, file: &str) -> Cluster {
        Cluster::on_cores(1, lines, file)
    }

    /// Like [`Cluster::with_proxy_file`], with a broker that has `cores` cores.
    pub(crate) fn on_cores(cores: usize, lines: &str, file: &str) -> Cluster {
        Cluster::with_proxy_memory(cores, lines, file, proxy::Limits::default().memory)
    }

    pub(crate) fn with_proxy_memory(cores: usize, lines: &str, file: &str, memory: usize) -> Cluster {
        let mut options =
            proxy::Options::read(&proxy::config::File::parse(file).unwrap(), Some(NAME_SERVER.to_owned())).unwrap();
        options.limits.memory = memory;
        let world = World::on_cores(cores, &format!("namesrvAddr={NAME_SERVER}\n{lines}"), &[]);
        let name_server = world.simulation.node("namesrv", [10, 0, 1, 1].into());
        world.simulation.start(name_server, || async {
            let mut settings = namesrv::config::TABLE.defaults();
            let text = "kvConfigPath=/kv.json\nconfigStorePath=/n.properties";
            settings.read_file("n.conf", text).unwrap();
            let _server = namesrv::NameServer::start(settings, None, |_name| None).await.unwrap();
            std::future::pending::<()>().await;
        });
        let first_proxy = Rc::new(RefCell::new(Weak::new()));
        let proxies = [0, 1].map(|number| {
            let listen = proxy_address(number);
            let node = world.simulation.node(&format!("proxy{number}"), listen.ip());
            let mut options = options.clone();
            (options.listen, options.remoting) = (listen, None);
            let first_proxy = Rc::clone(&first_proxy);
            world.simulation.start(node, move || {
                let (options, first_proxy) = (options.clone(), Rc::clone(&first_proxy));
                async move {
                    // Each call has its own connection, so the calls of a client reach all threads.
                    let (proxy, workers) = proxy::Proxy::start(options, 3).unwrap();
                    if number == 0 {
                        first_proxy.replace(Rc::downgrade(&proxy));
                    }
                    for worker in workers {
                        runtime::spawn(worker.serve());
                    }
                    proxy.serve(async { drop(runtime::signal::terminated().await) }).await;
                }
            });
            node
        });
        create_topic(&world, "T", 1, "");
        world.run_for(2);
        Cluster {
            world,
            name_server,
            proxies,
            first_proxy,
        }
    }

    pub(crate) fn set_group(&self, group: &str, is_fifo: bool, retries: u32) {
        let body = format!(r#"{{"groupName":"{group}","consumeMessageOrderly":{is_fifo},"retryMaxTimes":{retries}}}"#);
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        assert_eq!(
            self.world.request(code, &[], body.as_bytes()).code(),
            ResponseCode::SUCCESS
        );
    }

    pub(crate) fn restart_proxy(&self, number: u8) {
        let node = self.proxies[usize::from(number)];
        self.world.simulation.kill(node);
        self.world.simulation.restart(node);
        self.world.run_for(1);
    }

    pub(crate) fn client(&self, id: &'static str, proxy: u8) -> Client<'_> {
        let (world, address) = (&self.world, proxy_address(proxy));
        Client {
            world,
            id,
            address,
            credentials: None,
            library: ("GOLANG", "5.1.2"),
            connection: None,
        }
    }
}

fn proxy_address(number: u8) -> SocketAddr {
    ([10, 0, 2, 1 + number], 8081).into()
}

/// A call in progress. Dropping it ends the request stream.
pub(crate) struct Call {
    _requests: mpsc::Sender<Bytes>,
    pub(crate) responses: Rc<RefCell<Vec<Proto>>>,
    /// The `grpc-status`, once the call has ended.
    pub(crate) status: Rc<Cell<Option<u32>>>,
}

impl Call {
    /// The messages of a `ReceiveMessage` call.
    pub(crate) fn messages(&self) -> Vec<Proto> {
        self.responses
            .borrow()
            .iter()
            .filter_map(|part| part.get(&[2]))
            .collect()
    }

    pub(crate) fn bodies(&self) -> Vec<String> {
        self.messages().iter().map(|message| message.text(&[4])).collect()
    }

    /// The status code in the first response.
    pub(crate) fn code(&self) -> u64 {
        self.responses.borrow()[0].number(&[1, 1])
    }
}

struct Requests(mpsc::Receiver<Bytes>);

impl Body for Requests {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|data| data.map(|data| Ok(Frame::data(data))))
    }
}

pub(crate) struct Client<'a> {
    world: &'a World,
    id: &'static str,
    address: SocketAddr,
    pub(crate) credentials: Option<auth::Credentials>,
    /// The language and version that it reports.
    pub(crate) library: (&'static str, &'static str),
    /// If set, all calls share one connection, which closes once the client and its calls are dropped.
    connection: Option<Rc<RefCell<Option<http2::SendRequest<Requests>>>>>,
}

impl Client<'_> {
    /// Makes all calls on one connection, as the official clients do.
    pub(crate) fn on_one_connection(mut self) -> Self {
        self.connection = Some(Rc::default());
        self
    }

    /// Starts a call, by default on a new connection.
    pub(crate) fn start(&self, method: &str, message: &Proto) -> Call {
        let (requests, body) = mpsc::channel(1);
        let size = u32::try_from(message.0.len()).unwrap().to_be_bytes();
        requests
            .try_send([&[0][..], &size, &message.0].concat().into())
            .unwrap();
        let address = self.address;
        let mut request = http::Request::post(format!("http://{address}/apache.rocketmq.v2.MessagingService/{method}"))
            .header("x-mq-client-id", self.id)
            .header("x-mq-language", self.library.0)
            .header("x-mq-client-version", self.library.1);
        if let Some(credentials) = &self.credentials {
            let time = "20260101T000000Z";
            request = request
                .header("x-mq-date-time", time)
                .header("authorization", credentials.call_authorization(time));
        }
        let request = request.body(Requests(body)).unwrap();
        let call = Call {
            _requests: requests,
            responses: Rc::default(),
            status: Rc::default(),
        };
        let (responses, status) = (Rc::clone(&call.responses), Rc::clone(&call.status));
        let shared = self.connection.clone().unwrap_or_default();
        self.world.simulation.spawn(self.world.client, async move {
            if shared.borrow().is_none() {
                let stream = HttpStream::new(runtime::TcpStream::connect(address).await.unwrap());
                let (connection, driver) = http2::handshake(HttpTasks, stream).await.unwrap();
                runtime::spawn(driver);
                shared.replace(Some(connection));
            }
            let mut connection = shared.borrow().clone().unwrap();
            // The call never finishes if the connection is reset.
            let Ok(response) = connection.send_request(request).await else {
                return;
            };
            let mut body = response.into_body();
            let mut read = BytesMut::new();
            while let Some(Ok(frame)) = body.frame().await {
                if let Some(trailers) = frame.trailers_ref() {
                    status.set(trailers["grpc-status"].to_str().unwrap().parse().ok());
                }
                read.extend(frame.into_data());
                while let Some(size) = read.get(1..5).map(|mut size| usize::try_from(size.get_u32()).unwrap())
                    && read.len() >= 5 + size
                {
                    responses
                        .borrow_mut()
                        .push(Proto(read.split_to(5 + size)[5..].to_vec()));
                }
            }
        });
        call
    }

    pub(crate) fn finish(&self, call: Call) -> Call {
        let ended = self.world.simulation.run_until(|| call.status.get().is_some(), LIMIT);
        ended.unwrap();
        call
    }

    pub(crate) fn call(&self, method: &str, message: &Proto) -> Call {
        self.finish(self.start(method, message))
    }

    /// Opens the telemetry stream and waits for the response to the settings.
    fn open(&self, settings: Proto) -> Call {
        let call = self.start("Telemetry", &Proto::new().with(2, settings));
        let responded = self
            .world
            .simulation
            .run_until(|| !call.responses.borrow().is_empty(), LIMIT);
        responded.unwrap();
        call
    }

    pub(crate) fn open_producer(&self) -> Call {
        self.open_producer_of("T")
    }

    pub(crate) fn open_producer_of(&self, topic: &str) -> Call {
        let publishing = Proto::new().with(1, Proto::resource(topic));
        self.open(Proto::new().with_number(1, 1).with(5, publishing))
    }

    pub(crate) fn open_push_consumer(&self, group: &str, topics: &[&str]) -> Call {
        let mut subscription = Proto::new().with(1, Proto::resource(group));
        for topic in topics {
            subscription = subscription.with(2, Proto::new().with(1, Proto::resource(topic)).with(2, tags("*")));
        }
        self.open(Proto::new().with_number(1, 2).with(6, subscription))
    }

    /// Starts a push consumer's receive from `T`.
    pub(crate) fn start_receive(&self, group: &str, expression: &str, batch_size: u64, polling: Duration) -> Call {
        self.start_receive_at("broker-a", group, expression, batch_size, polling)
    }

    pub(crate) fn start_receive_at(
        &self,
        broker: &str,
        group: &str,
        expression: &str,
        batch_size: u64,
        polling: Duration,
    ) -> Call {
        let broker = Proto::new().with(1, broker);
        let request = Proto::new()
            .with(1, Proto::resource(group))
            .with(2, Proto::new().with(1, Proto::resource("T")).with(4, broker))
            .with(3, tags(expression))
            .with_number(4, batch_size)
            .with_number(6, 1)
            .with(7, Proto::new().with_number(1, polling.as_secs()));
        self.start("ReceiveMessage", &request)
    }

    pub(crate) fn receive(&self, group: &str, batch_size: u64) -> Call {
        self.finish(self.start_receive(group, "*", batch_size, Duration::from_secs(5)))
    }

    pub(crate) fn acknowledge(&self, group: &str, received: &Call) {
        let mut request = Proto::new()
            .with(1, Proto::resource(group))
            .with(2, Proto::resource("T"));
        for message in received.messages() {
            request = request.with(3, Proto::new().with(2, message.text(&[3, 12])));
        }
        assert_eq!(self.call("AckMessage", &request).code(), OK);
    }

    /// Sends a heartbeat every 10 s.
    pub(crate) fn stay_alive(&self, seconds: u64) {
        for _beat in 0..seconds / 10 {
            self.call("Heartbeat", &Proto::new());
            self.world.run_for(10);
        }
    }
}

fn tags(expression: &str) -> Proto {
    Proto::new().with_number(1, 1).with(2, expression)
}
