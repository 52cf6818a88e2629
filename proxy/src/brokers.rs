//! The cluster behind the proxy: routes, settings of topics and groups, and requests to the broker that has a queue.

use crate::refusal::{Outcome, Refusal};
use crate::wire::{Code, Resource};
use auth::Credentials;
use bytes::Bytes;
use client::{Admin, Client, Route};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfig;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::group::GetSubscriptionGroupConfigRequest;
use protocol::header::topic::GetTopicConfigRequest;
use protocol::model::names::is_system_topic;
use protocol::model::{check_new_group, check_new_topic};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::Handler;
use remoting::RpcClient;
use remoting::access::UserSource;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long settings of topics and groups are used before they are asked for again.
const SETTINGS_AGE_MAX: Duration = Duration::from_secs(20);
/// Settings that are kept of each kind.
const SETTINGS_MAX: usize = 10_000;
/// How long a broker may take for what it does not hold.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// A table whose entries are asked for again now and then.
type Aging<T> = RefCell<HashMap<String, (Instant, Rc<T>)>>;

/// Addresses of masters by the names of their brokers.
type Masters = BTreeMap<String, String>;

pub(crate) struct Brokers {
    /// For the requests of clients.
    client: Client,
    /// For the proxy's own requests: the list of brokers, and accounts.
    own: Client,
    topics: Aging<TopicConfig>,
    groups: Aging<SubscriptionGroupConfig>,
    masters: RefCell<Option<(Instant, Rc<Masters>)>>,
}

impl Brokers {
    pub(crate) fn new(
        name_servers: &str,
        credentials: Option<Credentials>,
        handler: Rc<dyn Handler>,
    ) -> Result<Brokers, client::Error> {
        let own = Client::new(name_servers)?;
        if let Some(credentials) = credentials {
            own.sign_as(credentials);
        }
        Ok(Brokers {
            own,
            client: Client::with_handler(name_servers, handler)?,
            topics: RefCell::new(hash_map()),
            groups: RefCell::new(hash_map()),
            masters: RefCell::new(None),
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The route of a topic.
    pub(crate) async fn route(&self, topic: &str) -> Outcome<Rc<Route>> {
        Ok(self.client.route(topic).await?)
    }

    /// The master that a queue belongs to.
    pub(crate) async fn master(&self, topic: &str, broker_name: &str) -> Outcome<String> {
        let route = self.route(topic).await?;
        if !route.brokers.contains_key(broker_name) {
            let text = format!("topic {topic} is on no broker called {broker_name:?}");
            return Err(Refusal::new(Code::BadRequest, text));
        }
        let address = route.master(broker_name).map(str::to_owned);
        address.ok_or_else(|| {
            self.client.forget_route(topic);
            let text = format!("broker {broker_name} has no master for topic {topic} now");
            Refusal::new(Code::InternalServerError, text)
        })
    }

    /// The name of the broker at an address that has the topic.
    pub(crate) async fn name_of(&self, topic: &str, address: &str) -> Outcome<String> {
        let route = self.route(topic).await?;
        let known = route
            .brokers
            .iter()
            .find(|(_name, addresses)| addresses.values().any(|known| known == address));
        known.map(|(name, _addresses)| name.clone()).ok_or_else(|| {
            let text = format!("no broker of topic {topic} is at {address}");
            Refusal::new(Code::InternalServerError, text)
        })
    }

    /// Asks a broker, whatever its answer.
    pub(crate) async fn ask(
        &self,
        address: &str,
        code: RequestCode,
        header: &dyn Header,
        body: Bytes,
        limit: Duration,
    ) -> Outcome<Frame> {
        self.ask_with(address, code, |out| header.encode(out), body, limit)
            .await
    }

    /// The same for a header that is written otherwise.
    pub(crate) async fn ask_with(
        &self,
        address: &str,
        code: RequestCode,
        header: impl FnOnce(&mut protocol::header_writer::HeaderWriter<'_>),
        body: Bytes,
        limit: Duration,
    ) -> Outcome<Frame> {
        let answered = self.client.rpc().invoke(address, code, header, body, limit).await;
        answered.map_err(|error| {
            let code = match error {
                remoting::RequestError::TimedOut { .. } => Code::ProxyTimeout,
                _ => Code::InternalServerError,
            };
            Refusal::new(code, format!("broker {address}: {error}"))
        })
    }

    /// Asks a broker for something that it must agree to.
    pub(crate) async fn do_at(&self, address: &str, code: RequestCode, header: &dyn Header) -> Outcome<Frame> {
        agreed(self.ask(address, code, header, Bytes::new(), ANSWER_LIMIT).await?)
    }

    /// The settings of a topic, from one of its brokers.
    pub(crate) async fn topic(&self, topic: &str) -> Outcome<Rc<TopicConfig>> {
        if let Some(known) = young(&self.topics, topic) {
            return Ok(known);
        }
        let request = GetTopicConfigRequest {
            topic: topic.to_owned(),
            logical: None,
        };
        let address = self.any_master(topic).await?;
        let asked = self
            .client
            .ask_for_body(&address, RequestCode::GET_TOPIC_CONFIG, &request);
        Ok(keep(&self.topics, topic, asked.await?))
    }

    /// The settings of a consumer group, from a broker that has the topic it consumes; the group is made there if groups may be
    /// made by use.
    pub(crate) async fn group(&self, group: &str, topic: &str) -> Outcome<Rc<SubscriptionGroupConfig>> {
        if let Some(known) = young(&self.groups, group) {
            return Ok(known);
        }
        let request = GetSubscriptionGroupConfigRequest {
            group: group.to_owned(),
        };
        let address = self.any_master(topic).await?;
        let code = RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG;
        let asked = self.client.ask_for_body(&address, code, &request);
        Ok(keep(&self.groups, group, asked.await?))
    }

    /// The masters of the cluster, by broker name.
    async fn masters(&self) -> Outcome<Rc<Masters>> {
        if let Some((when, masters)) = &*self.masters.borrow()
            && when.elapsed() < SETTINGS_AGE_MAX
        {
            return Ok(Rc::clone(masters));
        }
        let info = Admin::new(&self.own).cluster_info().await?;
        let masters = info.broker_addr_table.into_iter();
        let masters = masters.filter_map(|(name, group)| Some((name, group.broker_addrs.get(&0)?.clone())));
        let masters = Rc::new(masters.collect::<BTreeMap<String, String>>());
        *self.masters.borrow_mut() = Some((Instant::now(), Rc::clone(&masters)));
        Ok(masters)
    }

    /// The master of the broker group with this name.
    pub(crate) async fn named(&self, broker_name: &str) -> Outcome<String> {
        let master = self.masters().await?.get(broker_name).cloned();
        master.ok_or_else(|| {
            self.forget_any();
            let text = format!("there is no broker {broker_name} now, or it has no master");
            Refusal::new(Code::BadRequest, text)
        })
    }

    /// Has [`Brokers::any`] choose again.
    fn forget_any(&self) {
        *self.masters.borrow_mut() = None;
    }

    async fn any_master(&self, topic: &str) -> Outcome<String> {
        let route = self.route(topic).await?;
        let master = route.brokers.keys().find_map(|name| route.master(name));
        master.map(str::to_owned).ok_or_else(|| {
            let text = format!("no broker that has topic {topic} has a master now");
            Refusal::new(Code::InternalServerError, text)
        })
    }
}

impl UserSource for Brokers {
    fn rpc(&self) -> &RpcClient {
        self.own.rpc()
    }

    async fn brokers(&self) -> Result<Vec<(String, String)>, String> {
        let masters = self.masters().await.map_err(|refusal| refusal.text)?;
        let is_reachable = |address: &String| self.own.rpc().open_connection(address).is_some();
        if !masters.values().any(is_reachable) {
            // The masters may have changed.
            self.forget_any();
        }
        // A proxy serves one cluster.
        Ok(masters
            .values()
            .map(|address| (String::new(), address.clone()))
            .collect())
    }
}

fn young<T>(table: &Aging<T>, name: &str) -> Option<Rc<T>> {
    let table = table.borrow();
    let (when, known) = table.get(name)?;
    (when.elapsed() < SETTINGS_AGE_MAX).then(|| Rc::clone(known))
}

fn keep<T>(table: &Aging<T>, name: &str, settings: T) -> Rc<T> {
    let settings = Rc::new(settings);
    let mut table = table.borrow_mut();
    if table.len() >= SETTINGS_MAX {
        table.clear();
    }
    table.insert(name.to_owned(), (Instant::now(), Rc::clone(&settings)));
    settings
}

/// The answer of a broker that agrees.
pub(crate) fn agreed(answer: Frame) -> Outcome<Frame> {
    match answer.response_code() {
        ResponseCode::SUCCESS => Ok(answer),
        code => Err(Refusal::of_broker(code, &answer.remark().unwrap_or_default())),
    }
}

/// The topic that a call names.
pub(crate) fn topic_of(resource: Option<&Resource>) -> Outcome<&str> {
    let name = resource.map(|resource| resource.name.as_str()).unwrap_or_default();
    match check_new_topic(name) {
        Ok(()) if is_system_topic(name) => Err(Refusal::new(Code::IllegalTopic, "cannot access system topic")),
        Ok(()) => Ok(name),
        Err(error) => Err(Refusal::new(Code::IllegalTopic, error.to_string())),
    }
}

/// The consumer group that a call names.
pub(crate) fn group_of(resource: Option<&Resource>) -> Outcome<&str> {
    let name = resource.map(|resource| resource.name.as_str()).unwrap_or_default();
    match check_new_group(name) {
        Ok(()) => Ok(name),
        Err(error) => Err(Refusal::new(Code::IllegalConsumerGroup, error.to_string())),
    }
}
