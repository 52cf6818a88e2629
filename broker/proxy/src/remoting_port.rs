//! The port for remoting clients, to which the proxy acts as both name server and broker.
//!
//! Routes returned to these clients point to the proxy. Each client connection has its own broker connections, over
//! which requests are relayed unchanged. Brokers therefore see each client separately, signatures stay valid, and a
//! broker's requests reach the right client. Long polling, authentication and authorization are left to the brokers
//! ([`announcement`]); the proxy only selects the broker for each request ([`destination`]).

mod announcement;
pub(crate) mod destination;
mod key_lookups;
mod store_host;

use crate::api::refusal::Refusal;
use crate::cluster::brokers::Brokers;
use crate::cluster::scope::Scope;
use crate::service::Proxy;
use bytes::Bytes;
use destination::{Destination, RouteCache, Subject};
use key_lookups::KeyLookups;
use protocol::body::route::TopicRouteData;
use protocol::frame::Frame;
use protocol::header::Header as _;
use protocol::header::name_server::GetRouteInfoRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use protocol::version::Version;
use remoting::{
    CloseReason, Connection, ConnectionId, Connections, GrpcService, Handler, Limits, RequestError, RpcClient,
};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::sync::join_all;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use store_host::StoreHost;

/// Timeout for a client's response to a broker's request.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum bytes queued for a broker that is not reading. Beyond this, the connection is closed.
const OUTPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum time that a heartbeat waits for broker connections, so that a dead broker does not block it.
const REGISTER_WAIT: Duration = Duration::from_secs(1);
/// Longer than the Go client waits for the response to a send-back.
const SEND_BACK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a shutdown waits for responses. The default request timeout of clients is 3 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a route query waits for the name servers if a cached route is available.
const STALE_ROUTE_WAIT: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// Why a request cannot be relayed to a broker.
#[derive(Debug, thiserror::Error)]
enum UpstreamError {
    /// The address of the broker's master, or its configuration, is unknown.
    #[error(transparent)]
    Lookup(#[from] Refusal),
    #[error(transparent)]
    Connection(#[from] RequestError),
    #[error(
        "the proxy requires {required}, which broker {address} does not apply; fix: enable it on that broker too, or \
         upgrade that broker to RingMQ 0.3 or later"
    )]
    Unchecked { address: String, required: &'static str },
}

/// Handles the client connections of the remoting port.
pub(crate) struct RemotingPort {
    proxy: Weak<Proxy>,
    peers: RefCell<HashMap<ConnectionId, Rc<Peer>>>,
    /// Routes and groups, shared by all connections.
    known: Rc<RefCell<RouteCache>>,
    to_brokers: Connections,
    grpc: Option<Box<GrpcService>>,
}

impl RemotingPort {
    pub(crate) fn new(proxy: &Rc<Proxy>, grpc: Option<Box<GrpcService>>) -> RemotingPort {
        RemotingPort {
            proxy: Rc::downgrade(proxy),
            grpc,
            peers: RefCell::new(hash_map()),
            known: Rc::default(),
            to_brokers: Connections::new(Limits {
                output_max: OUTPUT_BYTES_MAX,
                memory: Arc::clone(&proxy.shared.memory.relay),
                ..Limits::default()
            }),
        }
    }

    /// Creates a client's state at its first request, when any PROXY header has been read.
    fn peer_of(&self, client: &Rc<Connection>) -> Rc<Peer> {
        let create = || Peer::new(client, &self.known, &self.to_brokers);
        Rc::clone(self.peers.borrow_mut().entry(client.id()).or_insert_with(create))
    }
}

impl Handler for RemotingPort {
    fn grpc_service(&self) -> Option<&GrpcService> {
        self.grpc.as_deref()
    }

    fn on_request(&self, client: &Rc<Connection>, request: Frame) {
        let peer = self.peer_of(client);
        let Some(proxy) = self.proxy.upgrade() else {
            return client.finish_request();
        };
        if proxy.shutdown.has_begun() && !request.is_oneway() {
            // Newer clients reconnect and repeat the request.
            let code = match request.version() > Version::V5_3_1 {
                true => ResponseCode::GO_AWAY,
                false => ResponseCode::SERVICE_NOT_AVAILABLE,
            };
            return refuse(client, &request, code, "the proxy is stopping");
        }
        let address = own_address(proxy.options.remoting_name.as_deref(), client);
        peer.store_host.prepare(&request, &address);
        let destination = destination::of(&request, &self.known.borrow(), &peer.groups.borrow());
        match destination {
            Destination::Route => drop(runtime::spawn(serve_route(proxy, peer, request, address))),
            Destination::Broker(name) => peer.forward(&proxy, name, request),
            Destination::BrokerOf(subject) => drop(runtime::spawn(peer.forward_by_route(proxy, subject, request))),
            Destination::Broadcast => peer.broadcast(&proxy, request),
            Destination::Rejected(code, remark) => refuse(client, &request, code, &remark),
        }
    }

    fn on_close(&self, client: &Rc<Connection>, _reason: &CloseReason) {
        if let Some(peer) = self.peers.borrow_mut().remove(&client.id()) {
            peer.close_upstreams();
        }
    }
}

/// Waits for the responses to requests other than long polls, then closes the connections of all clients.
pub(crate) async fn drain(clients: &Connections) {
    let responded = async {
        while clients.all().iter().any(|client| client.in_flight() > 0) {
            runtime::sleep(DRAIN_POLL).await;
        }
    };
    let _overdue = runtime::timeout(DRAIN_TIMEOUT, responded).await;
    clients.close_all("the proxy is stopping", DRAIN_TIMEOUT).await;
}

/// Returns the address to advertise to this client. `name` is a host, or a host and port.
fn own_address(name: Option<&str>, client: &Connection) -> String {
    match name {
        None => client.frontend().to_string(),
        Some(name) if name.contains(':') => name.to_owned(),
        Some(name) => format!("{name}:{}", client.local().port()),
    }
}

fn refuse(client: &Rc<Connection>, request: &Frame, code: ResponseCode, remark: &str) {
    if request.is_oneway() {
        return;
    }
    if request.takes_errors_for_success() {
        return client.finish_request();
    }
    client.reply(|out| {
        let header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
        let _fits = header.remark(remark).finish(0);
    });
}

/// A client request that is waiting for a broker's response.
struct PendingRequest {
    upstream: ConnectionId,
    /// A long-polling request, which does not count toward the client's limit of in-flight requests.
    held: bool,
    /// See [`Frame::takes_errors_for_success`]. The client has stopped waiting by this time.
    times_out_at: Option<Instant>,
    /// See [`store_host`].
    names_proxy: bool,
}

/// One client, and its connections to brokers.
struct Peer {
    client: Rc<Connection>,
    brokers: RpcClient,
    known: Rc<RefCell<RouteCache>>,
    groups: RefCell<destination::Groups>,
    /// The client's last heartbeat, replayed on each new broker connection.
    heartbeat: RefCell<Option<Frame>>,
    /// Broker connections on which the client's address announcement and heartbeat have been sent.
    upstreams: RefCell<Vec<Rc<Connection>>>,
    /// Pending requests, keyed by the client's `opaque` (request ID).
    in_flight: RefCell<HashMap<i32, PendingRequest>>,
    key_lookups: RefCell<KeyLookups>,
    store_host: StoreHost,
}

impl Peer {
    fn new(client: &Rc<Connection>, known: &Rc<RefCell<RouteCache>>, to_brokers: &Connections) -> Rc<Peer> {
        Rc::new_cyclic(|peer| Peer {
            client: Rc::clone(client),
            brokers: RpcClient::new(to_brokers.clone(), Rc::new(FromBroker(Weak::clone(peer)))),
            known: Rc::clone(known),
            groups: RefCell::default(),
            heartbeat: RefCell::default(),
            upstreams: RefCell::default(),
            in_flight: RefCell::new(hash_map()),
            key_lookups: RefCell::default(),
            store_host: StoreHost::default(),
        })
    }

    /// Forwards a request to the named broker. The response is relayed when it arrives.
    fn forward(self: &Rc<Self>, proxy: &Rc<Proxy>, broker_name: String, request: Frame) {
        let cluster = proxy.brokers.cluster();
        cluster.note_use(Duration::ZERO);
        if let Some(master) = cluster.master_address(&broker_name) {
            self.known.borrow_mut().learn_master(&broker_name, master);
        }
        let address = self.known.borrow().address_of(&broker_name).map(str::to_owned);
        if let Some(upstream) = address
            .as_deref()
            .and_then(|address| self.brokers.open_connection(address))
            && self.is_announced(&upstream)
        {
            return self.send(&upstream, &request, true);
        }
        let (peer, proxy) = (Rc::clone(self), Rc::clone(proxy));
        runtime::spawn(async move {
            let upstream = peer.upstream_for(&proxy, &broker_name, address).await;
            match upstream {
                Ok(upstream) => peer.send(&upstream, &request, true),
                Err(error) => refuse(&peer.client, &request, ResponseCode::SYSTEM_ERROR, &error.to_string()),
            }
        });
    }

    /// Forwards a request that has no broker name. The broker is chosen from the route of the request's topic or
    /// consumer group.
    async fn forward_by_route(self: Rc<Self>, proxy: Rc<Proxy>, subject: Subject, request: Frame) {
        let brokers = &proxy.brokers;
        let chosen = match &subject {
            Subject::Key { topic, query } => self.route_of(brokers, topic).await.map(|route| {
                let mut names: Vec<String> = route
                    .broker_datas
                    .into_iter()
                    .map(|broker| broker.broker_name)
                    .collect();
                names.sort();
                let place = self.key_lookups.borrow_mut().next(query, names.len());
                names.into_iter().nth(place)
            }),
            // The brokers that know a group have its retry topic.
            Subject::Group(group) => match self.route_of(brokers, &format!("%RETRY%{group}")).await {
                Ok(route) => Ok(route.broker_datas.into_iter().map(|broker| broker.broker_name).min()),
                Err(_no_route) => {
                    let known = self.known.borrow().any();
                    match known {
                        Some(name) => Ok(Some(name)),
                        None => Ok(brokers
                            .masters(&Scope::All)
                            .await
                            .ok()
                            .and_then(|masters| masters.into_keys().next())),
                    }
                }
            },
        };
        match chosen {
            Ok(Some(name)) => self.forward(&proxy, name, request),
            Ok(None) => refuse(
                &self.client,
                &request,
                ResponseCode::SYSTEM_ERROR,
                "no broker is available",
            ),
            Err((code, remark)) => refuse(&self.client, &request, code, &remark),
        }
    }

    /// Fetches a route. Falls back to the last cached route if no name server responds.
    async fn route_of(&self, brokers: &Brokers, topic: &str) -> Result<TopicRouteData, (ResponseCode, String)> {
        let stale = self.known.borrow().route(topic).cloned();
        let fetched = brokers.cluster().route_data(topic);
        let fetched = match stale {
            None => fetched.await,
            Some(stale) => match runtime::timeout(STALE_ROUTE_WAIT, fetched).await {
                Err(_) | Ok(Err(client::Error::NoAnswer { .. })) => return Ok(stale),
                Ok(fetched) => fetched,
            },
        };
        let route = fetched.map_err(|error| match error {
            client::Error::Refused { code, remark, .. } => (code, remark),
            error => (ResponseCode::SYSTEM_ERROR, error.to_string()),
        })?;
        self.known.borrow_mut().learn_route(topic, &route);
        Ok(route)
    }

    /// Returns the name of the broker at the other end of a connection. Routes may list the broker's address as a host
    /// name.
    fn name_of(&self, broker: &Connection) -> Option<String> {
        let is_it = |address: &str| {
            self.brokers
                .open_connection(address)
                .is_some_and(|open| open.id() == broker.id())
        };
        self.known.borrow().name_where(is_it)
    }

    async fn upstream_for(
        &self,
        proxy: &Proxy,
        broker_name: &str,
        known: Option<String>,
    ) -> Result<Rc<Connection>, UpstreamError> {
        let address = match known {
            Some(address) => address,
            // The client fetched its routes before this connection existed.
            None => proxy.brokers.master_by_name(broker_name).await?,
        };
        self.upstream(proxy, &address).await
    }

    /// Returns the connection to a broker. On a new connection, first sends the client's address announcement and last
    /// heartbeat.
    async fn upstream(&self, proxy: &Proxy, address: &str) -> Result<Rc<Connection>, UpstreamError> {
        let upstream = self.brokers.connection(address).await?;
        if !self.is_announced(&upstream) {
            let announced = announcement::announce(proxy, (&upstream, address), self.client.peer().ip()).await;
            announced
                .inspect_err(|_error| upstream.close(CloseReason::Ours("failed to announce the relayed client")))?;
        }
        if self.client.is_closed() {
            upstream.close(CloseReason::Ours("the relayed client disconnected"));
        } else if !self.is_announced(&upstream) {
            self.upstreams.borrow_mut().retain(|upstream| !upstream.is_closed());
            self.upstreams.borrow_mut().push(Rc::clone(&upstream));
            if let Some(heartbeat) = &*self.heartbeat.borrow() {
                self.send(&upstream, heartbeat, false);
            }
        }
        Ok(upstream)
    }

    fn is_announced(&self, upstream: &Connection) -> bool {
        self.upstreams.borrow().iter().any(|known| known.id() == upstream.id())
    }

    /// Forwards a frame unchanged. The response is relayed to the client only if `relays_response` is set.
    fn send(&self, upstream: &Rc<Connection>, request: &Frame, relays_response: bool) {
        if relays_response && !request.is_oneway() {
            let times_out_at = request
                .takes_errors_for_success()
                .then(|| Instant::now() + SEND_BACK_TIMEOUT);
            if times_out_at.is_some() {
                // A broker does not respond to those that fail.
                let mut in_flight = self.in_flight.borrow_mut();
                in_flight.retain(|_opaque, pending| pending.times_out_at.is_none_or(|at| Instant::now() < at));
            }
            let held = request.request_code().kind().is_long_poll() || times_out_at.is_some();
            if held {
                self.client.finish_request();
            }
            let entry = PendingRequest {
                upstream: upstream.id(),
                held,
                times_out_at,
                names_proxy: store_host::is_needed_by(request),
            };
            let before = self.in_flight.borrow_mut().insert(request.opaque(), entry);
            if before.is_some_and(|before| !before.held) {
                self.client.finish_request();
            }
        }
        upstream.send_parts(|out| request.put_head(out), [request.body().clone()]);
        self.client.pace_by(upstream);
    }

    /// Forwards a request to every broker that the client is connected to, and relays one of the responses.
    fn broadcast(self: &Rc<Self>, proxy: &Rc<Proxy>, request: Frame) {
        let is_heartbeat = request.request_code() == RequestCode::HEART_BEAT;
        *self.heartbeat.borrow_mut() = is_heartbeat.then(|| request.clone());
        let (peer, proxy) = (Rc::clone(self), Rc::clone(proxy));
        runtime::spawn(async move {
            if is_heartbeat {
                peer.connect_to_brokers_of(&proxy, request.body()).await;
            }
            // Newly connected brokers have already received the heartbeat, but their responses were discarded.
            let upstreams = peer.upstreams.borrow().clone();
            let mut relays_response = true;
            for upstream in upstreams.iter().filter(|upstream| !upstream.is_closed()) {
                peer.send(upstream, &request, relays_response);
                relays_response = false;
            }
            if relays_response {
                // No broker is connected yet. Each one receives the heartbeat when the client first uses it.
                refuse(&peer.client, &request, ResponseCode::SUCCESS, "");
            }
        });
    }

    /// Connects to all brokers of the consumer's topics, because any of them may be queried for the group's member
    /// list. This includes brokers whose queues are assigned to other consumers.
    async fn connect_to_brokers_of(self: &Rc<Self>, proxy: &Rc<Proxy>, heartbeat: &[u8]) {
        let topics = self.groups.borrow_mut().learn(heartbeat);
        let mut addresses = BTreeSet::new();
        for topic in topics {
            if self.known.borrow().route(&topic).is_none() {
                let _no_route = self.route_of(&proxy.brokers, &topic).await;
            }
            addresses.extend(self.known.borrow().addresses_of(&topic));
        }
        let connect = |address: String| {
            let (peer, proxy) = (Rc::clone(self), Rc::clone(proxy));
            runtime::spawn(async move {
                if let Err(problem) = peer.upstream(&proxy, &address).await {
                    tracing::debug!(
                        address,
                        problem = problem.to_string(),
                        "failed to register a client with a broker; will retry on its next heartbeat"
                    );
                }
            })
        };
        let _still_connecting = runtime::timeout(REGISTER_WAIT, join_all(addresses.into_iter().map(connect))).await;
    }

    fn relay_response(&self, response: &Frame) {
        // Drop responses that the client is not waiting for, such as one to a replayed heartbeat.
        let Some(in_flight) = self.in_flight.borrow_mut().remove(&response.opaque()) else {
            return;
        };
        if !in_flight.held {
            self.client.finish_request();
        }
        let body = match in_flight.names_proxy {
            true => self.store_host.put_into(response.body()),
            false => response.body().clone(),
        };
        self.client.send_parts(|out| response.put_head(out), [body]);
    }

    /// Fails all requests in flight on a broker connection that has closed.
    fn on_upstream_closed(&self, upstream: &Connection, reason: &CloseReason) {
        self.upstreams.borrow_mut().retain(|known| known.id() != upstream.id());
        let lost: Vec<i32> = self
            .in_flight
            .borrow()
            .iter()
            .filter(|(_opaque, in_flight)| in_flight.upstream == upstream.id())
            .map(|(opaque, _in_flight)| *opaque)
            .collect();
        for opaque in lost {
            let in_flight = self.in_flight.borrow_mut().remove(&opaque);
            match in_flight {
                Some(pending) if pending.times_out_at.is_some() => continue,
                Some(pending) if !pending.held => self.client.finish_request(),
                _ => {}
            }
            let remark = format!(
                "the connection to broker {} closed before it responded: {reason}",
                upstream.peer()
            );
            self.client.send(|out| {
                let code = ResponseCode::SYSTEM_ERROR;
                let header = HeaderWriter::response(out, protocol::frame::Serialize::Json, code, opaque);
                let _fits = header.remark(&remark).finish(0);
            });
        }
    }

    fn close_upstreams(&self) {
        for upstream in self.upstreams.take() {
            upstream.close(CloseReason::Ours("the relayed client disconnected"));
        }
    }
}

/// Relays brokers' responses and requests to one client.
struct FromBroker(Weak<Peer>);

impl Handler for FromBroker {
    fn on_request(&self, broker: &Rc<Connection>, request: Frame) {
        let Some(peer) = self.0.upgrade() else {
            return broker.finish_request();
        };
        let name = peer.name_of(broker);
        let fields = move |request: &Frame, out: &mut HeaderWriter<'_>| {
            copy_fields(request, out);
            // The client replies with a separate request, which the proxy routes by this broker name.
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
                tracing::debug!(%error, "failed to relay a broker's notification to its client");
            }
            return;
        }
        let broker = Rc::clone(broker);
        runtime::spawn(async move {
            let body = request.body().clone();
            let pending = peer.client.invoke(
                request.request_code(),
                |out| fields(&request, out),
                body,
                CLIENT_TIMEOUT,
            );
            match pending.await {
                Ok(response) => respond_to_broker(&broker, &request, &response),
                Err(error) => refuse(&broker, &request, ResponseCode::SYSTEM_ERROR, &error.to_string()),
            }
        });
    }

    fn on_answer(&self, broker: &Rc<Connection>, response: Frame) {
        if let Some(peer) = self.0.upgrade() {
            peer.relay_response(&response);
            broker.pace_by(&peer.client);
        }
    }

    fn on_close(&self, broker: &Rc<Connection>, reason: &CloseReason) {
        if let Some(peer) = self.0.upgrade() {
            peer.on_upstream_closed(broker, reason);
        }
    }
}

fn copy_fields(from: &Frame, out: &mut HeaderWriter<'_>) {
    for (name, value) in from.ext().raw() {
        out.put(&name.text().into_cow(), &value.text().into_cow());
    }
}

/// Relays the client's response to a broker's request.
fn respond_to_broker(broker: &Rc<Connection>, request: &Frame, response: &Frame) {
    let body = response.body().clone();
    broker.reply_parts(
        |out| {
            let mut header =
                HeaderWriter::response(out, request.serialize(), response.response_code(), request.opaque());
            if let Some(remark) = response.remark() {
                header.set_remark(&remark);
            }
            copy_fields(response, &mut header);
            let _fits = header.finish(body.len());
        },
        [body.clone()],
    );
}

/// Responds with the topic's route, with every broker address replaced by the proxy's.
async fn serve_route(proxy: Rc<Proxy>, peer: Rc<Peer>, request: Frame, own_address: String) {
    let (client, brokers) = (&peer.client, &proxy.brokers);
    let header = match GetRouteInfoRequest::decode(request.ext()) {
        Ok(header) => header,
        Err(error) => return refuse(client, &request, ResponseCode::SYSTEM_ERROR, &error.to_string()),
    };
    let mut route = match peer.route_of(brokers, &header.topic).await {
        Ok(route) => route,
        Err((code, remark)) => return refuse(client, &request, code, &remark),
    };
    for broker in &mut route.broker_datas {
        // A replica group without a master can still be read from its slaves.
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
