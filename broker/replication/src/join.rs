//! Finds a slave's master, through haMasterAddress, the name servers or the controllers, and identifies its store.

use crate::connection::{connect, exchange_handshake};
use crate::controller_client::{ControllerClient, GroupState};
use crate::wire::{Handshake, HandshakeStatus, Purpose};
use crate::{Error, apache, heartbeat, registration};
use config::settings::Settings;
use engine::{LogPosition, StoreIdentity};
use remoting::{Connections, Limits, NoRequests, RpcClient};
use std::io;
use std::rc::Rc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The source from which a new slave replicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationSource {
    /// The log of a RingMQ master.
    Store(StoreIdentity),
    /// The messages of an Apache master.
    Apache,
    /// No source: the controllers have elected this broker as the first master.
    Elected,
}

/// Waits for the master, and returns the source from which a new slave replicates.
///
/// # Errors
/// The configuration has no way to find a master, or the master is an Apache broker with DLedger.
#[runtime::boxed(?Send)]
pub async fn join(settings: &Settings) -> Result<ReplicationSource, Error> {
    let config = &settings.config;
    if settings.assigned_identity.is_none() && config.ha_master_address.is_none() && !config.has_name_servers() {
        return Err(Error::MasterNotConfigured);
    }
    let rpc = RpcClient::new(
        Connections::new(Limits::default()).signing(settings.credentials.clone()),
        Rc::new(NoRequests),
    );
    let mut last_logged = String::new();
    loop {
        config.fetch_name_servers().await;
        let found = match find_source(settings, &rpc).await {
            Err(permanent @ Error::Apache(apache::Error::DLedger)) => return Err(permanent),
            found => found,
        };
        match found.map_err(|error| error.to_string()) {
            Ok(source) => return Ok(source),
            // Log a repeated error only once.
            Err(problem) if problem != last_logged => {
                tracing::warn!("waiting for the master of {}: {problem}", config.broker_name);
                last_logged = problem;
            }
            Err(_same) => {}
        }
        runtime::sleep(RETRY_DELAY).await;
    }
}

async fn find_source(settings: &Settings, rpc: &RpcClient) -> Result<ReplicationSource, Error> {
    if settings.assigned_identity.is_some() {
        return elected_source(settings, rpc).await;
    }
    let found = find_master(settings, rpc).await?;
    if let Some(broker) = found.broker
        && apache::is_apache(rpc, &broker).await?
    {
        apache::ha_mode(rpc, &broker).await?;
        return Ok(ReplicationSource::Apache);
    }
    let described = describe(&found.ha, settings).await;
    described.map(ReplicationSource::Store).map_err(Error::Handshake)
}

/// In controller mode: identifies the store of the elected master, unless that is this broker.
async fn elected_source(settings: &Settings, rpc: &RpcClient) -> Result<ReplicationSource, Error> {
    let controllers = ControllerClient::new(&settings.config, rpc.clone()).await;
    let group = heartbeat::group_without_store(settings, &controllers).await?;
    match group.master {
        Some(id) if id == settings.broker_id() => Ok(ReplicationSource::Elected),
        Some(_other) => {
            let described = describe(&group.master_ha_address, settings).await;
            described.map(ReplicationSource::Store).map_err(Error::Handshake)
        }
        None => Err(Error::NoMasterElected),
    }
}

/// The addresses of a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterLocation {
    /// The address of its HA port.
    pub ha: String,
    /// The address of its client port, if a name server or the controllers reported it.
    pub broker: Option<String>,
    /// Its replica group, in controller mode.
    pub group: Option<GroupState>,
}

/// Looks up the current master in the configuration, or queries the name servers or controllers.
///
/// # Errors
/// No master is known, or the lookup fails.
#[runtime::boxed(?Send)]
pub async fn find_master(settings: &Settings, rpc: &RpcClient) -> Result<MasterLocation, Error> {
    if settings.assigned_identity.is_some() {
        let config = &settings.config;
        let controllers = ControllerClient::new(config, rpc.clone()).await;
        let group = controllers
            .group(&config.broker_cluster_name, &config.broker_name)
            .await?;
        return match group.master {
            Some(id) if id != settings.broker_id() => Ok(MasterLocation {
                ha: group.master_ha_address.clone(),
                broker: Some(group.master_address.clone()),
                group: Some(group),
            }),
            _ => Err(Error::NoOtherMaster),
        };
    }
    let configured = settings.configured_master();
    if let Some(ha) = &configured
        && settings.config.name_servers().is_empty()
    {
        return Ok(MasterLocation {
            ha: ha.clone(),
            broker: None,
            group: None,
        });
    }
    let mut problem = match settings.config.address_server() {
        Some(_) => Error::NameServersUnknown,
        None => Error::MasterNotConfigured,
    };
    for address in settings.config.name_servers() {
        let registered = registration::lookup_master(settings, rpc, &address).await;
        match registered {
            Ok(Some(master)) => {
                return Ok(MasterLocation {
                    ha: configured.unwrap_or(master.ha),
                    broker: master.broker,
                    group: None,
                });
            }
            Ok(None) => problem = Error::MasterUnknown { name_server: address },
            Err(source) => problem = Error::NameServer { address, source },
        }
    }
    match configured {
        Some(ha) => Ok(MasterLocation {
            ha,
            broker: None,
            group: None,
        }),
        None => Err(problem),
    }
}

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
