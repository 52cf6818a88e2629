//! The proxy's access to the cluster: routes, cached topic and group configuration, and requests to brokers.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{Code, Resource};
use crate::cluster::cache::{CONFIG_BYTES, Cache, is_absence};
use crate::cluster::routing::{Cluster, ClusterView, OtherThreads};
use crate::cluster::scope::Scope;
use crate::cluster::topic_route::{Member, TopicRoute};
use crate::config::memory::Budget;
use crate::config::options::Options;
use bytes::Bytes;
use client::Admin;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfig;
use protocol::frame::{Frame, Serialize};
use protocol::header::Header;
use protocol::header::group::GetSubscriptionGroupConfigRequest;
use protocol::header::topic::GetTopicConfigRequest;
use protocol::header_writer::HeaderWriter;
use protocol::model::names::{SYSTEM_GROUP_PREFIX, is_system_topic};
use protocol::model::{check_new_group, check_new_topic};
use protocol::quota::QUOTA_USER;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::access::{UserHost, UserSource};
use remoting::{Connection, Connections, Handler, Limits, NoRequests, RequestError, RpcClient};
use runtime::Instant;
use runtime::memory::Share;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long the master list is cached. Only lookups of users and requests without a route need it.
const MASTERS_AGE_MAX: Duration = Duration::from_secs(1);
/// Connect timeout for a suspect broker (one that recently failed to respond).
const SUSPECT_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of a lookup that can fall back to another broker. A request that times out with a shorter timeout than this
/// does not mark the broker as suspect.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a broker request, excluding any long-polling time.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Master addresses by broker name.
type Masters = BTreeMap<String, String>;

/// One thread's access to the brokers.
pub(crate) struct Brokers {
    /// Cluster state. Its connections carry the requests of clients.
    cluster: Rc<Cluster>,
    /// RPC client for the proxy's own requests, which look up users.
    own: RpcClient,
    caches: Arc<Caches>,
}

/// The cluster metadata that all threads share.
pub(crate) struct Caches {
    view: Arc<ClusterView>,
    topics: Cache<TopicConfig>,
    topic_age_max: Duration,
    groups: Cache<SubscriptionGroupConfig>,
    group_age_max: Duration,
    masters: Cache<Vec<UserHost>>,
}

impl Caches {
    pub(crate) fn new(limits: &crate::Limits, memory: &Arc<Share>) -> Caches {
        Caches {
            view: Arc::new(ClusterView::new(limits, memory)),
            topics: Cache::new(limits.topics.entries_max, memory, |_config| CONFIG_BYTES),
            topic_age_max: limits.topics.age_max,
            groups: Cache::new(limits.groups.entries_max, memory, |_config| CONFIG_BYTES),
            group_age_max: limits.groups.age_max,
            masters: Cache::new(1, memory, |_masters| CONFIG_BYTES),
        }
    }
}

impl Brokers {
    /// `handler` serves the requests that brokers send.
    pub(crate) fn new(
        options: &Options,
        caches: Arc<Caches>,
        threads: Box<dyn OtherThreads>,
        memory: &Budget,
        handler: Rc<dyn Handler>,
    ) -> Brokers {
        let own = Connections::new(Limits::default()).signing(options.credentials.clone());
        Brokers {
            own: RpcClient::new(own, Rc::new(NoRequests)),
            cluster: Cluster::new(options, Arc::clone(&caches.view), threads, memory, handler),
            caches,
        }
    }

    pub(crate) fn cluster(&self) -> &Rc<Cluster> {
        &self.cluster
    }

    /// Whether the broker at `address` failed to respond, and has not responded since.
    pub(crate) fn is_suspect(&self, address: &str) -> bool {
        self.cluster.is_suspect(address)
    }

    /// Returns the address of the master of `broker_name`, from the topic's route.
    pub(crate) async fn master(&self, scope: &Scope, topic: &str, broker_name: &str) -> Outcome<String> {
        let mut route = self.cluster.route(topic).await?;
        let master = route.member(broker_name).and_then(Member::master);
        if master.is_none_or(|address| self.is_suspect(address)) {
            route = self.cluster.fresh_route(topic).await?;
        }
        let member = member_in(scope, &route, topic, broker_name)?;
        member.master().map(str::to_owned).ok_or_else(|| {
            let text = format!("broker {broker_name} currently has no master for topic {topic}");
            Refusal::internal(text)
        })
    }

    /// Checks that a replica group of the topic is in the scope, whether or not it has a master.
    #[runtime::boxed(?Send)]
    pub(crate) async fn check_scope(&self, scope: &Scope, topic: &str, broker_name: &str) -> Outcome<()> {
        if *scope == Scope::All {
            return Ok(());
        }
        let mut route = self.cluster.route(topic).await?;
        if route.member(broker_name).is_none() {
            route = self.cluster.fresh_route(topic).await?;
        }
        member_in(scope, &route, topic, broker_name).map(drop)
    }

    /// Sends a request to a broker and returns its response, whatever the response code.
    pub(crate) async fn invoke(
        &self,
        address: &str,
        code: RequestCode,
        header: &dyn Header,
        body: Bytes,
    ) -> Outcome<Box<Frame>> {
        self.invoke_with(address, code, |out| header.encode(out), body, REQUEST_TIMEOUT)
            .await
    }

    /// Like [`Brokers::invoke`], with a closure that writes the header.
    pub(crate) async fn invoke_with(
        &self,
        address: &str,
        code: RequestCode,
        header: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
        limit: Duration,
    ) -> Outcome<Box<Frame>> {
        let result = request(&self.cluster, address, code, header, body, limit).await;
        result.map_err(|error| no_response(address, &error))
    }

    /// Sends a request to a broker and fails unless the response code is `SUCCESS`.
    pub(crate) async fn invoke_checked(
        &self,
        address: &str,
        code: RequestCode,
        header: &dyn Header,
    ) -> Outcome<Box<Frame>> {
        check_success(self.invoke(address, code, header, Bytes::new()).await?)
    }

    /// Returns the configuration of a topic, from the cache or from one of its brokers.
    pub(crate) async fn topic(&self, topic: &str, scope: &Scope) -> Outcome<Arc<TopicConfig>> {
        // Another cluster may have a different topic of this name.
        let scoped = match scope {
            Scope::All => None,
            Scope::Only(clusters) => Some(format!("{} {topic}", clusters.join(" "))),
        };
        let fetch = |_previous| {
            let header = GetTopicConfigRequest {
                topic: topic.to_owned(),
                logical: None,
            };
            look_up(
                Rc::clone(&self.cluster),
                scope.clone(),
                topic.to_owned(),
                RequestCode::GET_TOPIC_CONFIG,
                header,
            )
        };
        self.caches
            .topics
            .get(
                scoped.as_deref().unwrap_or(topic),
                |_config| self.caches.topic_age_max,
                fetch,
            )
            .await
    }

    /// Returns the configuration of a consumer group, from the cache or from a broker in `route`. That broker
    /// creates the group if auto-creation is enabled.
    pub(crate) async fn group(
        &self,
        group: &str,
        topic: &str,
        route: &TopicRoute,
    ) -> Outcome<Arc<SubscriptionGroupConfig>> {
        // Another cluster may have a different group of this name.
        let clusters: BTreeSet<Arc<str>> = route.members.iter().map(|member| Arc::clone(&member.cluster)).collect();
        let key = format!("{clusters:?} {group}");
        let fetch = |_previous| {
            let header = GetSubscriptionGroupConfigRequest {
                group: group.to_owned(),
            };
            look_up(
                Rc::clone(&self.cluster),
                Scope::Only(clusters.into_iter().collect()),
                topic.to_owned(),
                RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG,
                header,
            )
        };
        self.caches
            .groups
            .get(&key, |_config| self.caches.group_age_max, fetch)
            .await
    }

    /// The masters in a scope, by broker name.
    pub(crate) async fn masters(&self, scope: &Scope) -> Outcome<Masters> {
        let masters = self
            .brokers()
            .await?
            .into_iter()
            .filter(|master| scope.allows(&master.cluster));
        Ok(masters.map(|master| (master.broker_name, master.address)).collect())
    }

    /// Returns the master address of the replica group with this name.
    pub(crate) async fn master_by_name(&self, broker_name: &str) -> Outcome<String> {
        self.masters(&Scope::All).await?.remove(broker_name).ok_or_else(|| {
            self.caches.masters.expire_all();
            let text = format!("broker {broker_name} is not registered or has no master");
            Refusal::new(Code::BadRequest, text)
        })
    }
}

fn member_in<'r>(scope: &Scope, route: &'r TopicRoute, topic: &str, broker_name: &str) -> Outcome<&'r Member> {
    let member = route.member(broker_name).ok_or_else(|| {
        let text = format!("topic {topic} does not exist on broker {broker_name:?}");
        Refusal::new(Code::BadRequest, text)
    })?;
    scope.check(&member.cluster).map(|()| member)
}

async fn fetch_masters(cluster: Rc<Cluster>) -> Outcome<Vec<UserHost>> {
    let info = cluster.query_name_server(|client| async move { Admin::new(&client).cluster_info().await });
    let mut masters = UserHost::all_of(info.await?);
    masters.retain(|broker| !broker.is_slave);
    if masters.is_empty() {
        // A name server that has just restarted knows no broker yet.
        return Err(Refusal::internal("no master is registered with the name server"));
    }
    Ok(masters)
}

/// Sends a request to a broker, and records whether the broker responds. The response is boxed, because each
/// future that returns it would otherwise copy 500 bytes.
pub(crate) async fn request(
    cluster: &Cluster,
    address: &str,
    code: RequestCode,
    header: impl FnOnce(&mut HeaderWriter<'_>),
    body: Bytes,
    limit: Duration,
) -> Result<Box<Frame>, RequestError> {
    // The proxy's own heartbeats continue while its clients are idle.
    if code != RequestCode::HEART_BEAT {
        cluster.note_use(limit);
    }
    let failed = |error: &RequestError| match error {
        RequestError::Connect { .. } | RequestError::Closed { .. } => cluster.note_response(address, false),
        RequestError::TimedOut { limit } if *limit >= LOOKUP_TIMEOUT => cluster.note_response(address, false),
        _not_the_brokers_fault => {}
    };
    let (connection, remaining) = match cluster.rpc_for(code).open_connection(address) {
        Some(connection) if !cluster.is_suspect(address) => (connection, limit),
        _ => connect(cluster, address, code, limit).await.inspect_err(failed)?,
    };
    // JSON would escape each separator in the properties of a message.
    let serialize = if code == RequestCode::SEND_MESSAGE_V2 {
        Serialize::Binary
    } else {
        Serialize::Json
    };
    let mut pending = connection
        .request_as(serialize, code, header, body)
        .inspect_err(failed)?;
    let response = poll_fn(|cx| Pin::new(&mut pending).poll(cx).map_ok(Box::new));
    let result = runtime::timeout(remaining, response).await;
    let response = result
        .unwrap_or(Err(RequestError::TimedOut { limit }))
        .inspect_err(failed)?;
    cluster.note_response(address, true);
    Ok(response)
}

/// Returns the connection for requests with this code, and the time that remains of `limit`.
#[runtime::boxed(?Send)]
async fn connect(
    cluster: &Cluster,
    address: &str,
    code: RequestCode,
    limit: Duration,
) -> Result<(Rc<Connection>, Duration), RequestError> {
    if cluster.is_suspect(address) {
        // Connecting to a host that is off takes until a timeout, by which time the group may have a new master.
        let limit = limit.min(SUSPECT_CONNECT_TIMEOUT);
        let connected = runtime::timeout(limit, cluster.rpc.connection(address)).await;
        connected.map_err(|_elapsed| RequestError::TimedOut { limit })??;
    }
    let began = Instant::now();
    let connected = runtime::timeout(limit, cluster.rpc_for(code).connection(address)).await;
    let connection = connected.map_err(|_elapsed| RequestError::TimedOut { limit })??;
    Ok((connection, limit.saturating_sub(began.elapsed())))
}

/// Names the user of a call in its request to a broker, which sees only the proxy's signature.
pub(crate) fn put_quota_user(out: &mut HeaderWriter<'_>, user: Option<&str>) {
    if let Some(user) = user {
        out.put(QUOTA_USER, user);
    }
}

pub(crate) fn no_response(address: &str, error: &RequestError) -> Refusal {
    let code = match error {
        RequestError::TimedOut { .. } => Code::ProxyTimeout,
        _ => Code::InternalServerError,
    };
    Refusal::new(code, format!("broker {address}: {error}"))
}

/// Fetches the configuration of a topic or group from one broker.
pub(crate) async fn fetch_config<T: DeserializeOwned>(
    cluster: &Cluster,
    address: &str,
    code: RequestCode,
    header: &impl Header,
    limit: Duration,
) -> Outcome<T> {
    let response = request(cluster, address, code, |out| header.encode(out), Bytes::new(), limit).await;
    let response = check_success(response.map_err(|error| no_response(address, &error))?)?;
    protocol::body::from_slice(response.body()).map_err(|error| Refusal::internal(format!("broker {address}: {error}")))
}

/// Fetches configuration from the first master of `topic` that has it, trying suspect brokers last.
async fn look_up<T: DeserializeOwned>(
    cluster: Rc<Cluster>,
    scope: Scope,
    topic: String,
    code: RequestCode,
    header: impl Header,
) -> Outcome<T> {
    let masters = cluster.masters_of(&scope, &topic).await?;
    let mut failures = Vec::new();
    for (tried, address) in masters.iter().enumerate() {
        let limit = if tried + 1 < masters.len() {
            LOOKUP_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        match fetch_config(&cluster, address, code, &header, limit).await {
            Ok(config) => return Ok(config),
            Err(refusal) => failures.push(refusal),
        }
    }
    // The object is known to be absent only if every master reported that.
    let failure = failures.into_iter().min_by_key(is_absence);
    Err(failure.unwrap_or_else(|| Refusal::internal(format!("no master is available for topic {topic}"))))
}

impl UserSource for Brokers {
    type Error = Refusal;

    fn rpc(&self) -> &RpcClient {
        &self.own
    }

    async fn brokers(&self) -> Outcome<Vec<UserHost>> {
        let fetch = |_previous| fetch_masters(Rc::clone(&self.cluster));
        let masters = self.caches.masters.get("", |_masters| MASTERS_AGE_MAX, fetch).await?;
        Ok(masters.to_vec())
    }
}

/// Converts any response code other than `SUCCESS` to an error.
pub(crate) fn check_success(response: Box<Frame>) -> Outcome<Box<Frame>> {
    match response.response_code() {
        ResponseCode::SUCCESS => Ok(response),
        code => Err(Refusal::of_broker(code, &response.remark().unwrap_or_default())),
    }
}

/// Validates and returns the topic name of a request.
pub(crate) fn topic_of(resource: Option<&Resource>) -> Outcome<&str> {
    let name = resource.map(|resource| resource.name.as_str()).unwrap_or_default();
    match check_new_topic(name) {
        Ok(()) if is_system_topic(name) => Err(Refusal::new(Code::IllegalTopic, "cannot access system topic")),
        Ok(()) => Ok(name),
        Err(error) => Err(Refusal::new(Code::IllegalTopic, error.to_string())),
    }
}

/// Validates and returns the consumer group name of a request.
pub(crate) fn group_of(resource: Option<&Resource>) -> Outcome<&str> {
    let name = resource.map(|resource| resource.name.as_str()).unwrap_or_default();
    match check_new_group(name) {
        Ok(()) if name.starts_with(SYSTEM_GROUP_PREFIX) => Err(Refusal::new(
            Code::IllegalConsumerGroup,
            "cannot use system consumer group",
        )),
        Ok(()) => Ok(name),
        Err(error) => Err(Refusal::new(Code::IllegalConsumerGroup, error.to_string())),
    }
}
