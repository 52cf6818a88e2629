//! Refuses the takeover while the group still has a running master.
//!
//! A registration outlives a host that has failed, and a running master may use other name servers than this broker.
//! So the name servers and the last connection only provide addresses, and a request to each address decides.

use crate::apache::commitlog::Bounds;
use crate::apache::{Error, catch_up, config_path, fetch, fetch_json, is_apache, record};
use crate::peer::{Peer, other_group};
use crate::replica::Replica;
use crate::state_files;
use protocol::body::route::ClusterInfo;
use protocol::request_code::RequestCode;
use remoting::{NoRequests, RequestError, RpcClient};
use runtime::sync::join_all;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Holds the address of the master at the last connection.
pub(super) const FILE: &str = "apacheMaster.json";
/// How long a host that is down delays the takeover, during which the group has no master.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

pub(super) async fn remember(replica: &Replica, master: &str) -> Result<(), Error> {
    record(replica, FILE, serde_json::Value::from(master).to_string().into_bytes()).await
}

/// Fails if a master of this group can be reached. This broker does not listen yet, so it cannot find itself.
pub(super) async fn check_stopped(replica: &Replica) -> Result<(), Error> {
    let (settings, path) = (replica.settings(), config_path(replica, FILE));
    let (name, name_servers) = (&settings.config.broker_name, settings.config.name_servers());
    let last = match state_files::read::<String>(&path).await {
        Ok(last) => last,
        Err(source) => return Err(Error::File { path, source }),
    };
    let rpc = RpcClient::new(replica.connections.for_large_responses(), Rc::new(NoRequests));
    let registered = join_all(
        name_servers
            .iter()
            .map(|address| registered_master(&rpc, address, name)),
    )
    .await;
    let addresses: BTreeSet<String> = registered.into_iter().flatten().chain(last).collect();
    for master in addresses {
        match is_master(&rpc, &master, name).await.map_err(Box::new) {
            Ok(false) => {}
            Ok(true) => {
                // Stopping the master must not be enough if it has messages that this copy lacks.
                let peer = Peer::in_group(&rpc, &master, name);
                if is_apache(&peer).await? {
                    catch_up::expect(replica, Bounds::of(&peer).await?.max).await?;
                }
                return Err(Error::MasterRunning { master });
            }
            Err(source) => return Err(Error::MasterUnidentified { path, source }),
        }
    }
    Ok(())
}

async fn registered_master(rpc: &RpcClient, name_server: &str, broker_name: &str) -> Option<String> {
    let name_server = Peer::unverified(rpc, name_server);
    let fetched = fetch_json::<ClusterInfo>(&name_server, RequestCode::GET_BROKER_CLUSTER_INFO);
    let cluster = runtime::timeout(UNREACHABLE_AFTER, fetched).await.ok()?.ok()?;
    cluster
        .broker_addr_table
        .get(broker_name)?
        .broker_addrs
        .get(&0)
        .cloned()
}

async fn is_master(rpc: &RpcClient, address: &str, broker_name: &str) -> Result<bool, Error> {
    if !matches!(
        runtime::timeout(UNREACHABLE_AFTER, rpc.connection(address)).await,
        Ok(Ok(_))
    ) {
        return Ok(false);
    }
    let config = match fetch(&Peer::unverified(rpc, address), RequestCode::GET_BROKER_CONFIG).await {
        // A port forwarder without a server accepts the connection and closes it. A paused broker leaves it open.
        Err(Error::NoResponse { source, .. }) if !matches!(source, RequestError::TimedOut { .. }) => return Ok(false),
        fetched => fetched?,
    };
    let config = String::from_utf8_lossy(&config);
    let role = config.lines().find_map(|line| line.trim().strip_prefix("brokerRole="));
    Ok(role.is_some_and(|role| role != "SLAVE") && other_group(&config, broker_name).is_none())
}
