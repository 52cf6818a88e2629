//! Clients of the remoting protocol, for which the proxy is name server and broker at once.
//!
//! The routes that they are told lead back here. A client's connection has connections of its own to the brokers, over which its frames go as they
//! came and the answers come back: so brokers know each client, its signatures hold, and what they ask of it finds it. What is held for it, who it is and
//! what it may do is the brokers' business; the proxy only knows which broker a request is for ([`destination`]).

pub(crate) mod destination;

use crate::brokers::Brokers;
use crate::service::Proxy;
use auth::{Credentials, relay_announcement};
use bytes::Bytes;
use destination::{Destination, Known};
use protocol::body::from_slice;
use protocol::body::route::TopicRouteData;
use protocol::frame::Frame;
use protocol::header::Header as _;
use protocol::header::name_server::GetRouteInfoRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{CloseReason, Connection, ConnectionId, Connections, Handler, Limits, RpcClient};
use runtime::collections::{HashMap, hash_map};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long a client may take to answer a broker.
const CLIENT_LIMIT: Duration = Duration::from_secs(10);
/// Bytes that wait for a broker that does not read; beyond it the connection to it ends.
const WAITING_MAX: usize = 64 * 1024 * 1024;

/// The clients of this port.
pub(crate) struct RemotingPort {
    proxy: Weak<Proxy>,
    /// Host, or host and port, by which clients are told to come back; without it, the address that they have come to.
    name: Option<String>,
    peers: RefCell<HashMap<ConnectionId, Rc<Peer>>>,
    /// What the routes say that clients were told, by whichever connection.
    known: Rc<RefCell<Known>>,
    to_brokers: Connections,
    credentials: Option<Credentials>,
}

impl RemotingPort {
    pub(crate) fn new(proxy: &Rc<Proxy>, name: Option<String>) -> RemotingPort {
        RemotingPort {
            proxy: Rc::downgrade(proxy),
            name,
            peers: RefCell::new(hash_map()),
            known: Rc::default(),
            credentials: proxy.options.credentials.clone(),
            to_brokers: Connections::new(Limits {
                output_max: WAITING_MAX,
                ..Limits::default()
            }),
        }
    }
}

impl Handler for RemotingPort {
    fn on_open(&self, client: &Rc<Connection>) {
        let peer = Peer::new(client, &self.known, &self.to_brokers, self.credentials.as_ref());
        self.peers.borrow_mut().insert(client.id(), peer);
    }

    fn on_request(&self, client: &Rc<Connection>, request: Frame) {
        let peer = self.peers.borrow().get(&client.id()).cloned();
        let (Some(peer), Some(proxy)) = (peer, self.proxy.upgrade()) else {
            return client.finish_request();
        };
        let address = own_address(self.name.as_deref(), client);
        let destination = destination::of(&request, &self.known.borrow());
        match destination {
            Destination::Route => drop(runtime::spawn(answer_route(proxy, peer, request, address))),
            Destination::Broker(name) => peer.pass_on(&proxy, name, request),
            Destination::Everywhere => peer.pass_on_everywhere(&proxy, request),
            Destination::Nowhere(code, remark) => refuse(client, &request, code, &remark),
        }
    }

    fn on_close(&self, client: &Rc<Connection>, _reason: &CloseReason) {
        if let Some(peer) = self.peers.borrow_mut().remove(&client.id()) {
            peer.hang_up();
        }
    }
}

/// Where clients that have come to this port are to send their requests.
fn own_address(name: Option<&str>, client: &Connection) -> String {
    let local = client.local();
    match name {
        None => local.to_string(),
        Some(name) if name.contains(':') => name.to_owned(),
        Some(name) => format!("{name}:{}", local.port()),
    }
}

fn refuse(client: &Rc<Connection>, request: &Frame, code: ResponseCode, remark: &str) {
    if request.is_oneway() {
        return;
    }
    client.reply(|out| {
        let answer = HeaderWriter::response(out, request.serialize(), code, request.opaque());
        let _fits = answer.remark(remark).finish(0);
    });
}

/// A request of a client that a broker has not answered yet.
struct UnderWay {
    line: ConnectionId,
    /// It is held by the broker for long, and counts no more against what its client may have under way.
    held: bool,
}

/// One client, and its connections to brokers.
struct Peer {
    client: Rc<Connection>,
    /// Tells a broker the client's address, so that the client cannot use the permissions of the proxy's.
    announcement: Vec<(&'static str, String)>,
    brokers: RpcClient,
    known: Rc<RefCell<Known>>,
    /// Its last heartbeat: a broker that it comes to later is told at once.
    heartbeat: RefCell<Option<Frame>>,
    /// Connections to brokers that have had it.
    lines: RefCell<Vec<Rc<Connection>>>,
    /// By the client's own opaque.
    under_way: RefCell<HashMap<i32, UnderWay>>,
}

impl Peer {
    fn new(
        client: &Rc<Connection>,
        known: &Rc<RefCell<Known>>,
        to_brokers: &Connections,
        relay: Option<&Credentials>,
    ) -> Rc<Peer> {
        Rc::new_cyclic(|peer| Peer {
            client: Rc::clone(client),
            announcement: relay_announcement(client.peer().ip(), relay),
            brokers: RpcClient::new(to_brokers.clone(), Rc::new(FromBroker(Weak::clone(peer)))),
            known: Rc::clone(known),
            heartbeat: RefCell::default(),
            lines: RefCell::default(),
            under_way: RefCell::new(hash_map()),
        })
    }

    /// Sends a request to the broker of that name, and its answer back when it comes.
    fn pass_on(self: &Rc<Self>, proxy: &Rc<Proxy>, broker_name: String, request: Frame) {
        let address = self.known.borrow().masters.get(&broker_name).cloned();
        if let Some(line) = address
            .as_deref()
            .and_then(|address| self.brokers.open_connection(address))
            && self.has_greeted(&line)
        {
            return self.send(&line, &request, true);
        }
        let (peer, proxy) = (Rc::clone(self), Rc::clone(proxy));
        runtime::spawn(async move {
            let line = peer.line_to(&proxy.brokers, &broker_name, address).await;
            match line {
                Ok(line) => peer.send(&line, &request, true),
                Err(problem) => refuse(&peer.client, &request, ResponseCode::SYSTEM_ERROR, &problem),
            }
        });
    }

    async fn line_to(
        &self,
        brokers: &Brokers,
        broker_name: &str,
        known: Option<String>,
    ) -> Result<Rc<Connection>, String> {
        let address = match known {
            Some(address) => address,
            // The client has its routes from before this connection.
            None => brokers.named(broker_name).await.map_err(|refusal| refusal.text)?,
        };
        self.line(&address).await
    }

    /// The connection to a broker, which knows the client from its last heartbeat.
    async fn line(&self, address: &str) -> Result<Rc<Connection>, String> {
        let line = self.brokers.connection(address).await;
        let line = line.map_err(|error| error.to_string())?;
        if self.client.is_closed() {
            line.close(CloseReason::Ours("its client has gone"));
        } else if !self.has_greeted(&line) {
            let fields =
                |out: &mut HeaderWriter<'_>| self.announcement.iter().for_each(|(name, value)| out.put(name, value));
            let announced = line.notify(RequestCode::RELAY_CLIENT, fields, Bytes::new());
            announced.map_err(|error| error.to_string())?;
            self.lines.borrow_mut().retain(|line| !line.is_closed());
            self.lines.borrow_mut().push(Rc::clone(&line));
            if let Some(heartbeat) = &*self.heartbeat.borrow() {
                self.send(&line, heartbeat, false);
            }
        }
        Ok(line)
    }

    fn has_greeted(&self, line: &Connection) -> bool {
        self.lines.borrow().iter().any(|known| known.id() == line.id())
    }

    /// Sends a frame as it came. The client gets the answer if it `waits` for this one.
    fn send(&self, line: &Rc<Connection>, request: &Frame, waits: bool) {
        if waits && !request.is_oneway() {
            let held = destination::is_held(request.request_code());
            if held {
                self.client.finish_request();
            }
            let entry = UnderWay { line: line.id(), held };
            let before = self.under_way.borrow_mut().insert(request.opaque(), entry);
            if before.is_some_and(|before| !before.held) {
                self.client.finish_request();
            }
        }
        line.send_parts(|out| request.put_head(out), [request.body().clone()]);
    }

    /// Tells every broker that the client has to do with; it gets the answer of one.
    fn pass_on_everywhere(self: &Rc<Self>, proxy: &Rc<Proxy>, request: Frame) {
        let is_heartbeat = request.request_code() == RequestCode::HEART_BEAT;
        *self.heartbeat.borrow_mut() = is_heartbeat.then(|| request.clone());
        let (peer, proxy) = (Rc::clone(self), Rc::clone(proxy));
        runtime::spawn(async move {
            if is_heartbeat {
                peer.come_to_brokers_of(&proxy.brokers, request.body()).await;
            }
            // Those that it has just come to have had the heartbeat; what they answered nobody waited for.
            let lines = peer.lines.borrow().clone();
            let mut waits = true;
            for line in lines.iter().filter(|line| !line.is_closed()) {
                peer.send(line, &request, waits);
                waits = false;
            }
            if waits {
                // Others hear of it when the client first comes to them.
                refuse(&peer.client, &request, ResponseCode::SUCCESS, "");
            }
        });
    }

    /// A consumer must be known to every broker that has its topics, also to those whose queues others read: they are asked who the members are.
    async fn come_to_brokers_of(&self, brokers: &Brokers, heartbeat: &[u8]) {
        let topics = self.known.borrow_mut().learn_groups(heartbeat);
        for topic in topics {
            let has_route = self.known.borrow().has_route(&topic);
            if !has_route && let Ok(route) = route_of(brokers, &topic).await {
                self.known.borrow_mut().learn_route(&topic, &route);
            }
            let addresses = self.known.borrow().masters_of(&topic);
            for address in addresses {
                if let Err(problem) = self.line(&address).await {
                    tracing::debug!(address, problem, "a broker hears of a client later");
                }
            }
        }
    }

    fn answer(&self, answer: &Frame) {
        // The answer to a heartbeat that the client had sent before.
        let Some(under_way) = self.under_way.borrow_mut().remove(&answer.opaque()) else {
            return;
        };
        if !under_way.held {
            self.client.finish_request();
        }
        self.client
            .send_parts(|out| answer.put_head(out), [answer.body().clone()]);
    }

    /// A connection to a broker has ended: what it has not answered will not be.
    fn line_ended(&self, line: &Connection, reason: &CloseReason) {
        self.lines.borrow_mut().retain(|known| known.id() != line.id());
        let lost: Vec<i32> = self
            .under_way
            .borrow()
            .iter()
            .filter(|(_opaque, under_way)| under_way.line == line.id())
            .map(|(opaque, _under_way)| *opaque)
            .collect();
        for opaque in lost {
            let under_way = self.under_way.borrow_mut().remove(&opaque);
            if under_way.is_some_and(|under_way| !under_way.held) {
                self.client.finish_request();
            }
            let remark = format!(
                "the connection to broker {} ended before its answer: {reason}",
                line.peer()
            );
            self.client.send(|out| {
                let code = ResponseCode::SYSTEM_ERROR;
                let answer = HeaderWriter::response(out, protocol::frame::Serialize::Json, code, opaque);
                let _fits = answer.remark(&remark).finish(0);
            });
        }
    }

    fn hang_up(&self) {
        for line in self.lines.take() {
            line.close(CloseReason::Ours("its client has gone"));
        }
    }
}

/// What brokers answer and ask, for the client whose connection it is.
struct FromBroker(Weak<Peer>);

impl Handler for FromBroker {
    fn on_request(&self, broker: &Rc<Connection>, request: Frame) {
        let Some(peer) = self.0.upgrade() else {
            return broker.finish_request();
        };
        let name = peer.known.borrow().name_of(&broker.peer().to_string());
        let fields = move |request: &Frame, out: &mut HeaderWriter<'_>| {
            copy_fields(request, out);
            // By this the client's answer, a request of its own, finds its way back.
            if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE
                && request.ext().get(destination::BROKER_NAME).is_none()
                && let Some(name) = &name
            {
                out.put(destination::BROKER_NAME, name);
            }
        };
        if request.is_oneway() {
            let sent = peer.client.notify(
                request.request_code(),
                |out| fields(&request, out),
                request.body().clone(),
            );
            if let Err(error) = sent {
                tracing::debug!(%error, "a broker's notice does not reach its client");
            }
            return;
        }
        let broker = Rc::clone(broker);
        runtime::spawn(async move {
            let body = request.body().clone();
            let asked = peer
                .client
                .invoke(request.request_code(), |out| fields(&request, out), body, CLIENT_LIMIT);
            match asked.await {
                Ok(answer) => give_back(&broker, &request, &answer),
                Err(error) => refuse(&broker, &request, ResponseCode::SYSTEM_ERROR, &error.to_string()),
            }
        });
    }

    fn on_answer(&self, _broker: &Rc<Connection>, answer: Frame) {
        if let Some(peer) = self.0.upgrade() {
            peer.answer(&answer);
        }
    }

    fn on_close(&self, broker: &Rc<Connection>, reason: &CloseReason) {
        if let Some(peer) = self.0.upgrade() {
            peer.line_ended(broker, reason);
        }
    }
}

fn copy_fields(from: &Frame, out: &mut HeaderWriter<'_>) {
    for (name, value) in from.ext().raw() {
        out.put(&name.text().into_cow(), &value.text().into_cow());
    }
}

/// The client's answer, as one to the broker's request.
fn give_back(broker: &Rc<Connection>, request: &Frame, answer: &Frame) {
    let body = answer.body().clone();
    broker.reply_parts(
        |out| {
            let mut header = HeaderWriter::response(out, request.serialize(), answer.response_code(), request.opaque());
            if let Some(remark) = answer.remark() {
                header.set_remark(&remark);
            }
            copy_fields(answer, &mut header);
            let _fits = header.finish(body.len());
        },
        [body.clone()],
    );
}

/// Tells a client the route of a topic: its brokers are all here.
async fn answer_route(proxy: Rc<Proxy>, peer: Rc<Peer>, request: Frame, own_address: String) {
    let (client, brokers) = (&peer.client, &proxy.brokers);
    let header = match GetRouteInfoRequest::decode(request.ext()) {
        Ok(header) => header,
        Err(error) => return refuse(client, &request, ResponseCode::SYSTEM_ERROR, &error.to_string()),
    };
    let mut route = match route_of(brokers, &header.topic).await {
        Ok(route) => route,
        Err((code, remark)) => return refuse(client, &request, code, &remark),
    };
    peer.known.borrow_mut().learn_route(&header.topic, &route);
    for broker in &mut route.broker_datas {
        // Of a group without a master the slaves may be read.
        let first = broker.broker_addrs.keys().next().copied();
        broker.broker_addrs = first.map(|id| (id, own_address.clone())).into_iter().collect();
    }
    let standard = header.accept_standard_json_only.unwrap_or(false);
    let body = Bytes::from(route.encode_for(request.version(), standard));
    client.reply_parts(
        |out| {
            let header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
            let _fits = header.finish(body.len());
        },
        [body.clone()],
    );
}

async fn route_of(brokers: &Brokers, topic: &str) -> Result<TopicRouteData, (ResponseCode, String)> {
    let header = GetRouteInfoRequest {
        topic: topic.to_owned(),
        accept_standard_json_only: Some(true),
    };
    let code = RequestCode::GET_ROUTEINFO_BY_TOPIC;
    let asked = brokers.client().ask_name_server(code, &header, Bytes::new()).await;
    let (_name_server, answer) = asked.map_err(|error| match error {
        client::Error::Refused { code, remark, .. } => (code, remark),
        error => (ResponseCode::SYSTEM_ERROR, error.to_string()),
    })?;
    from_slice(answer.body()).map_err(|error| (ResponseCode::SYSTEM_ERROR, error.to_string()))
}
