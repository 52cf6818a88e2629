//! Finds the master of a starting slave, through the controllers, haMasterAddress or the name servers.
//!
//! A running slave restarts to truncate or resynchronize its log, and does either only if it finds the master again.
//! This lookup must therefore tolerate the same faults as a running slave, or the restarts repeat while they last.

use crate::Error;
use crate::connection::{connect, exchange_handshake};
use crate::controller_client::{ControllerClient, GroupState};
use crate::dns_lookup::DnsLookup;
use crate::registration;
use crate::reported_masters::Master;
use crate::wire::{Handshake, HandshakeStatus, Purpose};
use config::settings::Settings;
use engine::{LogPosition, StoreIdentity};
use remoting::RpcClient;
use remoting::address::resolve;
use runtime::sync::{Either, join_all, mpsc, race};
use std::io;
use std::time::Duration;

/// A slave that has not found its master by then starts without it, and serves what it has.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before the next name server is queried too. A query registers a slave that does not listen yet.
const NAME_SERVER_DELAY: Duration = Duration::from_millis(100);
/// How long one name that is slow to resolve may delay the others.
const EXPANSION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterLocation {
    /// The address of the master's HA port.
    pub ha: String,
    /// Its replica group, in controller mode.
    pub group: Option<GroupState>,
}

/// Looks up the current master.
///
/// # Errors
/// No master is known, or the lookup fails or times out.
#[runtime::boxed(?Send)]
pub async fn find_master(settings: &Settings, rpc: &RpcClient) -> Result<MasterLocation, Error> {
    let lookup = async {
        if settings.assigned_identity.is_some() {
            return elected_master(settings, rpc).await;
        }
        // A name server may still report a master that has been replaced.
        let responds = async |Master { ha, .. }| {
            describe(&ha, settings).await.map_err(Error::Handshake)?;
            Ok(ha)
        };
        let ha = match settings.configured_master() {
            Some(configured) => configured,
            None => registered_master(settings, rpc, responds).await?,
        };
        Ok(MasterLocation { ha, group: None })
    };
    let found = runtime::timeout(TIMEOUT, lookup).await;
    found.unwrap_or(Err(Error::MasterLookupTimedOut { limit: TIMEOUT }))
}

async fn elected_master(settings: &Settings, rpc: &RpcClient) -> Result<MasterLocation, Error> {
    let config = &settings.config;
    let controllers = ControllerClient::new(config, rpc.clone()).await;
    await_dns(&controllers.addresses()).await;
    let group = controllers
        .group(&config.broker_cluster_name, &config.broker_name)
        .await?;
    match group.master {
        Some(id) if id != settings.broker_id() => Ok(MasterLocation {
            ha: group.master_ha_address.clone(),
            group: Some(group),
        }),
        _ => Err(Error::NoOtherMaster),
    }
}

/// Calls `contact` with each master that a name server reports, and returns its first success.
pub(crate) async fn registered_master<T>(
    settings: &Settings,
    rpc: &RpcClient,
    contact: impl AsyncFn(Master) -> Result<T, Error>,
) -> Result<T, Error> {
    let (names, dns) = (settings.config.name_servers(), DnsLookup::default());
    await_dns(&names).await;
    if settings.config.fetch_namesrv_addr_by_dns_lookup {
        let _elapsed = runtime::timeout(EXPANSION_TIMEOUT, dns.refresh(&names)).await;
    }
    let queries = (0..).zip(dns.expand(names)).map(async |(index, address)| {
        runtime::sleep(NAME_SERVER_DELAY * index).await;
        match registration::lookup_master(settings, rpc, &address).await {
            Ok(Some(master)) => contact(master).await,
            Ok(None) => Err(Error::MasterUnknown { name_server: address }),
            Err(source) => Err(Error::NameServer { address, source }),
        }
    });
    let without_name_servers = match settings.config.address_server() {
        Some(_) => Error::NameServersUnknown,
        None => Error::MasterNotConfigured,
    };
    // A name server without a master must not hide the failure of the master that another one reports.
    let is_from_master = |error: &Error| !matches!(error, Error::MasterUnknown { .. } | Error::NameServer { .. });
    let found = first_success(queries).await;
    found.map_err(|errors| {
        errors
            .into_iter()
            .max_by_key(is_from_master)
            .unwrap_or(without_name_servers)
    })
}

/// Waits until one of the addresses resolves. A process's first lookup of a name may outlast the timeout of a request.
async fn await_dns(addresses: &[String]) {
    let _reported_by_the_request = first_success(addresses.iter().map(|address| resolve(address))).await;
}

/// Runs the attempts concurrently. If all fail, returns their errors.
async fn first_success<T, E>(attempts: impl Iterator<Item: Future<Output = Result<T, E>>>) -> Result<T, Vec<E>> {
    let (sender, mut successes) = mpsc::channel(1);
    let errors = join_all(attempts.map(async |attempt| match attempt.await {
        Ok(value) => {
            let _not_the_first = sender.try_send(value);
            std::future::pending().await
        }
        Err(error) => error,
    }));
    match race(errors, successes.recv()).await {
        Either::First(errors) => Err(errors),
        Either::Second(value) => Ok(value.expect("the sender outlives the race")),
    }
}

/// Requests the identity of the store at this HA address.
pub(crate) async fn describe(address: &str, settings: &Settings) -> io::Result<StoreIdentity> {
    let mut conn = connect(address, settings).await?;
    let handshake = Handshake {
        store_format: StoreIdentity::FORMAT,
        purpose: Purpose::Describe,
        shard: 0,
        store_id: 0,
        end: LogPosition::default(),
        broker_id: 0,
        ha_port: 0,
        learner: false,
        accepts_unverified: false,
    };
    let response = exchange_handshake(&mut conn, &handshake).await?;
    match response.status {
        HandshakeStatus::Accepted => Ok(response.store),
        HandshakeStatus::Rejected | HandshakeStatus::Diverged | HandshakeStatus::AuthRequired => {
            Err(io::Error::other(response.remark))
        }
    }
}
