//! The core of the client: name servers, connections and the route cache.

use crate::error::Error;
use crate::route::Route;
use auth::Credentials;
use bytes::Bytes;
use protocol::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData};
use protocol::body::route::TopicRouteData;
use protocol::body::{from_slice, to_java_json};
use protocol::ext::ExtFields;
use protocol::frame::Frame;
use protocol::header::name_server::{GetRouteInfoRequest, RouteState};
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::message::id::UniqueIdMaker;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::address::split_addresses;
use remoting::{Connections, Handler, Limits, NoRequests, RequestError, RpcClient};
use runtime::collections::{HashMap, hash_map};
use runtime::{Instant, JoinHandle};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// Default request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a cached route is used before it is refreshed: `pollNameServerInterval`.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(30);
/// Time between heartbeats: `heartbeatBrokerInterval`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of cached routes.
const ROUTES_MAX: usize = 10_000;

/// The header of a request without ext fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NoFields;

impl Header for NoFields {
    fn decode(_ext: ExtFields<'_>) -> Result<Self, HeaderError> {
        Ok(NoFields)
    }

    fn encode(&self, _writer: &mut HeaderWriter<'_>) {}
}

/// A client of a cluster. Clones share all state.
#[derive(Clone)]
pub struct Client(Rc<Inner>);

struct Inner {
    rpc: RpcClient,
    name_servers: Vec<String>,
    /// Index of the name server that responded last.
    current: Cell<Option<usize>>,
    routes: RefCell<HashMap<String, (Instant, Rc<Route>)>>,
    /// Static topics. Their brokers treat queue IDs as logical if a request carries a broker name.
    static_topics: RefCell<BTreeSet<String>>,
    limit: Cell<Duration>,
    unique_ids: RefCell<UniqueIdMaker>,
    client_id: String,
}

impl Client {
    /// Creates a client from name server addresses (`host:port`, separated by `;`). Must be called on the core that
    /// will use the client.
    ///
    /// # Errors
    /// [`Error::NoNameServer`] if the list is empty.
    pub fn new(namesrv_addr: &str) -> Result<Client, Error> {
        Client::with_handler(namesrv_addr, Rc::new(NoRequests))
    }

    /// Like [`Client::new`], with a handler for requests sent by brokers.
    ///
    /// # Errors
    /// Same as [`Client::new`].
    pub fn with_handler(namesrv_addr: &str, handler: Rc<dyn Handler>) -> Result<Client, Error> {
        let name_servers = split_addresses(namesrv_addr);
        if name_servers.is_empty() {
            return Err(Error::NoNameServer);
        }
        // Random numbers replace the process ID and class loader hash, so that clients in one process generate distinct
        // IDs.
        let [process, maker] = [runtime::rng::random_below(1 << 16), runtime::rng::random_below(1 << 32)]
            .map(|number| u32::try_from(number).unwrap_or(0));
        let ip = std::net::IpAddr::from([127, 0, 0, 1]);
        Ok(Client(Rc::new(Inner {
            rpc: RpcClient::new(Connections::new(Limits::default()), handler),
            name_servers,
            current: Cell::new(None),
            routes: RefCell::new(hash_map()),
            static_topics: RefCell::default(),
            limit: Cell::new(REQUEST_TIMEOUT),
            unique_ids: RefCell::new(UniqueIdMaker::new(ip, process, maker)),
            client_id: format!("{ip}@{process}#{maker}"),
        })))
    }

    /// Signs every request on connections opened after this call.
    pub fn sign_as(&self, credentials: Credentials) {
        self.0.rpc.connections().sign_as(credentials);
    }

    /// Sets the request timeout.
    pub fn set_request_limit(&self, limit: Duration) {
        self.0.limit.set(limit);
    }

    /// The request timeout.
    #[must_use]
    pub fn request_limit(&self) -> Duration {
        self.0.limit.get()
    }

    /// The client ID sent in heartbeats.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.0.client_id
    }

    /// The connections to servers.
    #[must_use]
    pub fn rpc(&self) -> &RpcClient {
        &self.0.rpc
    }

    /// Generates a unique message ID of 32 hexadecimal digits.
    #[must_use]
    pub fn unique_id(&self) -> String {
        self.0
            .unique_ids
            .borrow_mut()
            .make(runtime::wall_clock_ms())
            .to_string()
    }

    /// Sends a request and returns the response, regardless of its code.
    ///
    /// # Errors
    /// [`Error::NoAnswer`].
    pub async fn invoke_unchecked(
        &self,
        address: &str,
        request: RequestCode,
        header: &dyn Header,
        body: Bytes,
    ) -> Result<Frame, Error> {
        self.invoke_with_timeout(address, request, header, body, self.request_limit())
            .await
    }

    pub(crate) async fn invoke_with_timeout(
        &self,
        address: &str,
        request: RequestCode,
        header: &dyn Header,
        body: Bytes,
        limit: Duration,
    ) -> Result<Frame, Error> {
        let response = self
            .0
            .rpc
            .invoke(address, request, |writer| header.encode(writer), body, limit)
            .await;
        response.map_err(|error| no_response(request, address, error))
    }

    /// Sends a request and returns the response if it succeeded.
    ///
    /// # Errors
    /// [`Error::NoAnswer`], and [`Error::Refused`] for any code but SUCCESS.
    pub async fn invoke(
        &self,
        address: &str,
        request: RequestCode,
        header: &dyn Header,
        body: Bytes,
    ) -> Result<Frame, Error> {
        success(
            request,
            address,
            self.invoke_unchecked(address, request, header, body).await?,
        )
    }

    /// Like [`Client::invoke`], but decodes the response header.
    ///
    /// # Errors
    /// The errors of [`Client::invoke`], and [`Error::BadHeader`].
    pub async fn invoke_for_header<A: Header>(
        &self,
        address: &str,
        request: RequestCode,
        header: &dyn Header,
    ) -> Result<A, Error> {
        let response = self.invoke(address, request, header, Bytes::new()).await?;
        header_of(request, address, &response)
    }

    /// Like [`Client::invoke`], but decodes the JSON response body.
    ///
    /// # Errors
    /// The errors of [`Client::invoke`], and [`Error::BadBody`].
    pub async fn invoke_for_body<A: DeserializeOwned>(
        &self,
        address: &str,
        request: RequestCode,
        header: &dyn Header,
    ) -> Result<A, Error> {
        let response = self.invoke(address, request, header, Bytes::new()).await?;
        body_of(request, address, &response)
    }

    /// Tries the name servers in order until one responds, and keeps using that server while its connection stays open.
    /// A name server closes the connection when it is partitioned from the brokers. The response of one that awaits its
    /// brokers after a start is used only if no other has a better one.
    ///
    /// # Errors
    /// [`Error::Refused`] from the server that responded, or the last [`Error::NoAnswer`] if none did.
    pub async fn invoke_name_server(
        &self,
        request: RequestCode,
        header: &dyn Header,
        body: Bytes,
    ) -> Result<(String, Frame), Error> {
        let servers = &self.0.name_servers;
        let first = match self.0.current.get() {
            Some(last) if self.0.rpc.open_connection(&servers[last]).is_none() => last + 1,
            last => last.unwrap_or(0),
        };
        let mut result = Err(Error::NoNameServer);
        for (place, address) in servers.iter().enumerate().cycle().skip(first).take(servers.len()) {
            match self.invoke_unchecked(address, request, header, body.clone()).await {
                Ok(response) => {
                    let state = RouteState::decode(response.ext());
                    if !state.is_ok_and(|state| state.awaits_brokers == Some(true)) {
                        result = Ok((place, response));
                        break;
                    }
                    result = result.or(Ok((place, response)));
                }
                Err(error) => result = result.or(Err(error)),
            }
        }
        let (place, response) = result?;
        self.0.current.set(Some(place));
        Ok((servers[place].clone(), success(request, &servers[place], response)?))
    }

    /// The addresses of all name servers.
    #[must_use]
    pub fn name_servers(&self) -> &[String] {
        &self.0.name_servers
    }

    /// Returns the route of a topic, cached for at most 30 s.
    ///
    /// # Errors
    /// Same as [`Client::fresh_route`].
    pub async fn route(&self, topic: &str) -> Result<Rc<Route>, Error> {
        let known = self.0.routes.borrow().get(topic).cloned();
        match known {
            Some((when, route)) if when.elapsed() < ROUTE_AGE_MAX => Ok(route),
            _ => self.fresh_route(topic).await,
        }
    }

    /// Fetches the route of a topic from a name server and caches it.
    ///
    /// # Errors
    /// [`Error::Refused`] with TOPIC_NOT_EXIST if no broker has the topic, or the errors of
    /// [`Client::invoke_name_server`].
    pub async fn fresh_route(&self, topic: &str) -> Result<Rc<Route>, Error> {
        let data = self.route_data(topic).await?;
        let route = Rc::new(Route::new(topic, &data, i32::MAX));
        self.cache_route(topic, &route);
        Ok(route)
    }

    /// Removes a topic's stale route from the cache.
    pub fn forget_route(&self, topic: &str) {
        self.0.routes.borrow_mut().remove(topic);
    }

    pub(crate) fn cache_route(&self, topic: &str, route: &Rc<Route>) {
        let mut routes = self.0.routes.borrow_mut();
        if routes.len() >= ROUTES_MAX {
            routes.clear();
        }
        routes.insert(topic.to_owned(), (Instant::now(), Rc::clone(route)));
    }

    pub(crate) async fn route_data(&self, topic: &str) -> Result<TopicRouteData, Error> {
        let request = RequestCode::GET_ROUTEINFO_BY_TOPIC;
        let header = GetRouteInfoRequest {
            topic: topic.to_owned(),
            accept_standard_json_only: Some(true),
        };
        let (address, response) = self.invoke_name_server(request, &header, Bytes::new()).await?;
        let route: TopicRouteData = body_of(request, &address, &response)?;
        if route
            .topic_queue_mapping_by_broker
            .as_ref()
            .is_some_and(|queues| !queues.is_empty())
        {
            self.0.static_topics.borrow_mut().insert(topic.to_owned());
        }
        Ok(route)
    }

    /// Whether a topic is static. This client addresses the brokers' physical queues, not the logical queues.
    pub(crate) fn is_static(&self, topic: &str) -> bool {
        self.0.static_topics.borrow().contains(topic)
    }

    /// Sends a heartbeat with this client's producer and consumer groups to a broker.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn heartbeat(
        &self,
        address: &str,
        producer_groups: &[String],
        consumers: &[ConsumerData],
    ) -> Result<Frame, Error> {
        let data = HeartbeatData {
            client_id: self.0.client_id.clone(),
            producer_data_set: producer_groups
                .iter()
                .map(|name| ProducerData {
                    group_name: name.clone(),
                })
                .collect(),
            consumer_data_set: consumers.to_vec(),
            ..HeartbeatData::default()
        };
        self.invoke(address, RequestCode::HEART_BEAT, &NoFields, to_java_json(&data).into())
            .await
    }

    /// Sends heartbeats to the masters of a topic until the handle is aborted.
    #[must_use]
    pub fn keep_alive(
        &self,
        topic: &str,
        producer_groups: Vec<String>,
        consumers: Vec<ConsumerData>,
    ) -> JoinHandle<()> {
        let (client, topic) = (self.clone(), topic.to_owned());
        runtime::spawn(async move {
            loop {
                if let Ok(route) = client.route(&topic).await {
                    for broker_name in route.brokers.keys() {
                        let Some(address) = route.master(broker_name) else {
                            continue;
                        };
                        if let Err(error) = client.heartbeat(address, &producer_groups, &consumers).await {
                            tracing::warn!(address, %error, "heartbeat failed");
                        }
                    }
                }
                runtime::sleep(HEARTBEAT_INTERVAL).await;
            }
        })
    }
}

pub(crate) fn no_response(request: RequestCode, address: &str, error: RequestError) -> Error {
    Error::NoAnswer {
        request,
        address: address.to_owned(),
        error,
    }
}

pub(crate) fn success(request: RequestCode, address: &str, response: Frame) -> Result<Frame, Error> {
    match response.response_code() {
        ResponseCode::SUCCESS => Ok(response),
        _ => Err(Error::refused(request, address, &response)),
    }
}

/// Decodes the body of a response to `request`.
///
/// # Errors
/// [`Error::BadBody`].
pub fn body_of<A: DeserializeOwned>(request: RequestCode, address: &str, response: &Frame) -> Result<A, Error> {
    from_slice(response.body()).map_err(|error| Error::BadBody {
        request,
        address: address.to_owned(),
        error,
    })
}

pub(crate) fn header_of<A: Header>(request: RequestCode, address: &str, response: &Frame) -> Result<A, Error> {
    A::decode(response.ext()).map_err(|error| Error::BadHeader {
        request,
        address: address.to_owned(),
        error,
    })
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("name_servers", &self.0.name_servers)
            .finish_non_exhaustive()
    }
}
