//! Lists the registered brokers, for a broker that may not have registered yet.

use bytes::Bytes;
use config::settings::Settings;
use protocol::body::lenient::from_slice;
use protocol::body::route::ClusterInfo;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::sync::join_all;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Connections for a few requests, which close when this is dropped.
#[derive(Debug)]
pub struct Survey {
    pub rpc: RpcClient,
    name_servers: Vec<String>,
}

impl Survey {
    #[must_use]
    pub fn new(settings: &Settings) -> Survey {
        let connections = Connections::new(Limits::default()).signing(settings.credentials.clone());
        Survey {
            rpc: RpcClient::new(connections, Rc::new(NoRequests)),
            name_servers: settings.config.name_servers(),
        }
    }

    /// Returns the brokers of each name server that responds.
    #[runtime::boxed(?Send)]
    pub async fn registered(&self) -> Vec<ClusterInfo> {
        let queries = self
            .name_servers
            .iter()
            .map(|address| self.query(address, NAME_SERVER_TIMEOUT));
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// The addresses of a replica group's brokers, by id.
    pub(crate) async fn group(&self, name_server: &str, name: &str, limit: Duration) -> Option<BTreeMap<i64, String>> {
        let mut groups = self.query(name_server, limit).await?.broker_addr_table;
        Some(groups.remove(name)?.broker_addrs)
    }

    async fn query(&self, name_server: &str, limit: Duration) -> Option<ClusterInfo> {
        let code = RequestCode::GET_BROKER_CLUSTER_INFO;
        let response = self
            .rpc
            .invoke(name_server, code, |_none| {}, Bytes::new(), limit)
            .await
            .ok()?;
        let is_success = response.response_code() == ResponseCode::SUCCESS;
        from_slice(response.body()).ok().filter(|_info| is_success)
    }
}
