//! Lists the other replica groups of the cluster, and reads their consumer groups without creating any there.
//!
//! An error is the text of its cause, because callers only log it and ask again.

use super::shared::Shared;
use crate::other_brokers::first_success;
use bytes::Bytes;
use config::settings::Settings;
use metadata::subscription_groups::is_default;
use protocol::body::from_slice;
use protocol::body::group::{SubscriptionGroupConfig, SubscriptionGroupWrapper};
use protocol::body::route::{AbsentGroup, ClusterInfo, TopicRouteData};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::GetRouteInfoResponse;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, NoRequests, RpcClient};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Stands for the name servers among the names of replica groups, which have no spaces.
pub(super) const NAME_SERVERS: &str = "(name servers)";
/// How long a client waits for a server that has missed its last request.
const SILENT_TIMEOUT: Duration = Duration::from_millis(100);
/// The callers' own limits are shorter.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

type Groups = BTreeMap<String, SubscriptionGroupConfig>;

#[derive(Debug)]
pub(super) struct Peers {
    rpc: RpcClient,
    members: Shared<Rc<[Peer]>>,
    /// The names of those whose last request has timed out.
    silent: RefCell<BTreeSet<String>>,
}

/// Another replica group.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) name: String,
    /// Its master, or else a slave. `None` if no broker is registered.
    address: Option<String>,
    /// Its groups that differ from the defaults.
    listed: Shared<Rc<Groups>>,
}

impl Peer {
    fn address(&self) -> Result<&str, String> {
        let absent = || "no broker of the replica group is registered".to_owned();
        self.address.as_deref().ok_or_else(absent)
    }
}

/// The part of a RingMQ name server's response that includes the replica groups that are down.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Expected {
    /// By broker name.
    clusters: BTreeMap<String, String>,
}

impl Peers {
    pub(super) fn new(connections: &Connections) -> Peers {
        Peers {
            rpc: RpcClient::new(connections.clone(), Rc::new(NoRequests)),
            members: Shared::default(),
            silent: RefCell::default(),
        }
    }

    /// Shortens the wait for a stalled server, which would otherwise delay every new group.
    pub(super) fn limit_for(&self, name: &str, remaining: Duration) -> Duration {
        if self.silent.borrow().contains(name) {
            remaining.min(SILENT_TIMEOUT)
        } else {
            remaining
        }
    }

    /// The other replica groups, sorted by name.
    pub(super) async fn members(&self, settings: &Settings, limit: Duration) -> Result<Rc<[Peer]>, String> {
        let fetch = async || {
            let name_servers = settings.config.name_servers();
            let queries = name_servers.iter().map(|address| self.members_at(address, settings));
            first_success(queries).await.map_err(|causes| causes.join("; "))
        };
        self.within(NAME_SERVERS, limit, self.members.get(fetch)).await
    }

    async fn members_at(&self, name_server: &str, settings: &Settings) -> Result<Rc<[Peer]>, String> {
        let code = RequestCode::GET_BROKER_CLUSTER_INFO;
        let response = self
            .request(name_server, code, |out| out.put_bool("withExpected", true))
            .await?;
        let (info, expected): (ClusterInfo, Expected) = (body_of(&response)?, body_of(&response)?);
        let expected = expected
            .clusters
            .into_iter()
            .map(|(name, cluster)| (name, (cluster, None)));
        let registered = info.broker_addr_table.into_iter();
        let registered = registered.map(|(name, data)| (name, (data.cluster, data.broker_addrs.into_values().next())));
        let groups: BTreeMap<_, _> = expected.chain(registered).collect();
        let config = &settings.config;
        let peers = groups.into_iter().filter(|(name, (cluster, _address))| {
            *cluster == config.broker_cluster_name && *name != config.broker_name
        });
        let peers = peers.map(|(name, (_cluster, address))| Peer {
            name,
            address,
            listed: Shared::default(),
        });
        Ok(peers.collect())
    }

    /// The replica groups of an ordered topic, if none of them is registered. Apache's name servers know none.
    pub(super) async fn absent_hosts(
        &self,
        settings: &Settings,
        topic: &str,
        limit: Duration,
    ) -> Result<Vec<AbsentGroup>, String> {
        let ask = async |name_server: &String| {
            let fields = |out: &mut HeaderWriter<'_>| {
                out.put("topic", topic);
                out.put_bool("withExpected", true);
            };
            let response = self
                .request(name_server, RequestCode::GET_ROUTEINFO_BY_TOPIC, fields)
                .await?;
            let header = GetRouteInfoResponse::decode(response.ext()).map_err(|error| error.to_string())?;
            match header.absent_groups {
                Some(groups) if body_of::<TopicRouteData>(&response)?.queue_datas.is_empty() => {
                    from_slice(groups.as_bytes()).map_err(|error| error.to_string())
                }
                _ => Ok(Vec::new()),
            }
        };
        let name_servers = settings.config.name_servers();
        let first = async {
            let answers = first_success(name_servers.iter().map(ask)).await;
            answers.map_err(|causes| causes.join("; "))
        };
        self.within(NAME_SERVERS, limit, first).await
    }

    /// All groups of a peer that differ from the defaults.
    pub(super) async fn configured(&self, peer: &Peer) -> Result<Rc<Groups>, String> {
        peer.listed.get(async || self.list(peer.address()?).await).await
    }

    /// Returns a group's configuration, unless the peer lacks the group or has the defaults.
    pub(super) async fn find(
        &self,
        peer: &Peer,
        group: &str,
        limit: Duration,
    ) -> Result<Option<SubscriptionGroupConfig>, String> {
        let address = peer.address()?;
        let find = async {
            let code = RequestCode::FIND_SUBSCRIPTION_GROUP;
            let response = self.request(address, code, |out| out.put("group", group)).await?;
            match response.response_code() {
                ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => Ok(None),
                // Apache's request for one group would create it.
                ResponseCode::REQUEST_CODE_NOT_SUPPORTED => Ok(self.configured(peer).await?.get(group).cloned()),
                _ => body_of(&response).map(Some),
            }
        };
        let found: Option<SubscriptionGroupConfig> = self.within(&peer.name, limit, find).await?;
        Ok(found.filter(|config| config.group_name == group && !is_default(config)))
    }

    async fn list(&self, address: &str) -> Result<Rc<Groups>, String> {
        let code = RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
        let response = self.request(address, code, |_none| {}).await?;
        let decode = move || {
            let mut groups = body_of::<SubscriptionGroupWrapper>(&response)?.subscription_group_table;
            groups.retain(|_name, config| !is_default(config));
            Ok(groups)
        };
        runtime::task::blocking(decode).await.map(Rc::new)
    }

    async fn request(
        &self,
        address: &str,
        code: RequestCode,
        fields: impl FnOnce(&mut HeaderWriter<'_>),
    ) -> Result<Frame, String> {
        let response = self
            .rpc
            .invoke(address, code, fields, Bytes::new(), REQUEST_TIMEOUT)
            .await;
        response.map_err(|error| format!("{address}: {error}"))
    }

    async fn within<T>(
        &self,
        name: &str,
        limit: Duration,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let Ok(result) = runtime::timeout(limit, work).await else {
            self.silent.borrow_mut().insert(name.to_owned());
            return Err(format!("no response within {} ms", limit.as_millis()));
        };
        self.silent.borrow_mut().remove(name);
        result
    }
}

fn body_of<T: DeserializeOwned>(response: &Frame) -> Result<T, String> {
    match response.response_code() {
        ResponseCode::SUCCESS => from_slice(response.body()).map_err(|error| error.to_string()),
        code => Err(format!("{code}: {}", response.remark().unwrap_or_default())),
    }
}
