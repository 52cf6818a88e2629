//! Finds another address for an HA port that is unreachable.
//!
//! brokerIP2 defaults to brokerIP1, which may be a public address that forwards only the client ports. In Apache
//! RocketMQ it defaults to the host's own address. A broker therefore reports that one on its client port.

use crate::survey::Survey;
use bytes::Bytes;
use config::settings::Settings;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use remoting::config_table::Origin;
use runtime::sync::join_all;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Fields in the response to GET_BROKER_HA_STATUS.
const ADVERTISED: &str = "haServerAddr";
const LOCAL: &str = "localBrokerAddr";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports this broker's fallback, unless the operator has chosen brokerIP2.
pub fn put(settings: &Settings, out: &mut HeaderWriter<'_>) {
    let config = &settings.config;
    let bound = config
        .bind_address
        .parse::<IpAddr>()
        .ok()
        .filter(|ip| !ip.is_unspecified());
    if *config.settings.origin("brokerIP2") == Origin::Default
        && let Some(ip) = bound.or_else(runtime::machine::default_address)
        && ip != settings.store_host.ip()
    {
        out.put(ADVERTISED, &settings.ha_address);
        out.put(LOCAL, &SocketAddr::new(ip, config.listen_port).to_string());
    }
}

/// Returns the fallback of the replica that advertises this HA address.
#[runtime::boxed(?Send)]
pub(crate) async fn find(settings: &Settings, advertised: &str) -> Option<SocketAddr> {
    // A host without a network cannot reach the local address of another.
    runtime::machine::default_address()?;
    let (host, port) = advertised.rsplit_once(':')?;
    let survey = Survey::new(settings);
    let reported = async |broker: &str| {
        let code = RequestCode::GET_BROKER_HA_STATUS;
        let response = survey
            .rpc
            .invoke(broker, code, |_no_fields| {}, Bytes::new(), REQUEST_TIMEOUT)
            .await
            .ok()?;
        response
            .ext()
            .get(ADVERTISED)
            .filter(|address| address.to_cow() == advertised)?;
        response.ext().get(LOCAL)?.to_cow().parse::<SocketAddr>().ok()
    };
    let groups = survey.registered().await.into_iter();
    let groups = groups.filter_map(|mut info| info.broker_addr_table.remove(&settings.config.broker_name));
    let mut replicas: BTreeSet<String> = groups.flat_map(|group| group.broker_addrs.into_values()).collect();
    replicas.retain(|address| {
        *address != settings.broker_address && address.rsplit_once(':').is_some_and(|(other, _port)| other == host)
    });
    let local = join_all(replicas.iter().map(|address| reported(address)))
        .await
        .into_iter()
        .flatten()
        .next()?;
    // In this host's network, the same private address may belong to another broker.
    reported(&local.to_string()).await?;
    Some(SocketAddr::new(local.ip(), port.parse().ok()?))
}
