//! How a slave finds its master: by haMasterAddress, or by asking the name servers; and which store it is to copy.

use crate::connection::{connect, greet};
use crate::controllers::{Controllers, GroupState};
use crate::wire::{Hello, Purpose, Verdict};
use crate::{apache, heartbeat, registration};
use auth::Credentials;
use config::settings::Settings;
use engine::{LogPosition, StoreIdentity};
use remoting::{Connections, Limits, NoRequests, RpcClient};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Pause before the next try.
const PAUSE: Duration = Duration::from_millis(500);

/// What a new slave is to copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Original {
    /// The log of a RingMQ master.
    Store(StoreIdentity),
    /// The messages of an Apache master.
    Apache,
    /// Nothing: controllers have made it the first master.
    Nothing,
}

/// Waits for the master, and says what a new slave is to copy.
///
/// # Errors
/// A configuration without any way to a master.
pub async fn join(settings: &Settings) -> Result<Original, String> {
    let config = &settings.config;
    if settings.enlisted.is_none() && config.ha_master_address.is_none() && config.name_servers().is_empty() {
        return Err("brokerRole=SLAVE has no way to its master; fix: set namesrvAddr, or haMasterAddress".to_owned());
    }
    let rpc = RpcClient::new(
        Connections::new(Limits::default()).signing(settings.credentials.clone()),
        Rc::new(NoRequests),
    );
    let mut said = String::new();
    loop {
        match original(settings, &rpc).await {
            Ok(original) => return Ok(original),
            // Told once, not at every try.
            Err(problem) if problem != said => {
                tracing::warn!("waiting for the master of {}: {problem}", config.broker_name);
                said = problem;
            }
            Err(_same) => {}
        }
        runtime::sleep(PAUSE).await;
    }
}

async fn original(settings: &Settings, rpc: &RpcClient) -> Result<Original, String> {
    if settings.enlisted.is_some() {
        return elected(settings, rpc).await;
    }
    let found = find(settings, rpc).await?;
    if let Some(broker) = found.broker
        && apache::is_apache(rpc, &broker).await?
    {
        return Ok(Original::Apache);
    }
    let described = describe(&found.ha, settings.credentials.as_ref()).await;
    described.map(Original::Store).map_err(|error| error.to_string())
}

/// What the master is that controllers have elected, if it is not this broker.
async fn elected(settings: &Settings, rpc: &RpcClient) -> Result<Original, String> {
    let controllers = Controllers::of(&settings.config, rpc.clone()).await;
    let group = heartbeat::ask_without_store(settings, &controllers).await;
    let group = group?;
    match group.master {
        Some(id) if id == settings.broker_id() => Ok(Original::Nothing),
        Some(_other) => {
            let described = describe(&group.master_ha_address, settings.credentials.as_ref()).await;
            described.map(Original::Store).map_err(|error| error.to_string())
        }
        None => Err("the controllers have elected none yet".to_owned()),
    }
}

/// Where a master is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its HA port.
    pub ha: String,
    /// Its broker's port, if a name server has said it.
    pub broker: Option<String>,
    /// Its group, if controllers have elected it.
    pub group: Option<GroupState>,
}

/// Where the master is, by the configuration or by what name servers say now.
///
/// # Errors
/// Why nobody knows.
pub async fn find(settings: &Settings, rpc: &RpcClient) -> Result<Found, String> {
    if settings.enlisted.is_some() {
        let config = &settings.config;
        let controllers = Controllers::of(config, rpc.clone()).await;
        let group = controllers
            .group(&config.broker_cluster_name, &config.broker_name)
            .await;
        let group = group.map_err(|error| error.to_string())?;
        return match group.master {
            Some(id) if id != settings.broker_id() => Ok(Found {
                ha: group.master_ha_address.clone(),
                broker: Some(group.master_address.clone()),
                group: Some(group),
            }),
            _ => Err("the controllers know no other broker that is master".to_owned()),
        };
    }
    let configured = settings.configured_master();
    if let Some(ha) = &configured
        && settings.config.name_servers().is_empty()
    {
        return Ok(Found {
            ha: ha.clone(),
            broker: None,
            group: None,
        });
    }
    let mut problem = String::new();
    for address in settings.config.name_servers() {
        match registration::ask_for_master(settings, rpc, &address).await {
            Ok(Some(master)) => {
                return Ok(Found {
                    ha: configured.unwrap_or(master.ha),
                    broker: master.broker,
                    group: None,
                });
            }
            Ok(None) => problem = format!("name server {address} knows no master of this brokerName"),
            Err(error) => problem = format!("name server {address}: {error}"),
        }
    }
    match configured {
        Some(ha) => Ok(Found {
            ha,
            broker: None,
            group: None,
        }),
        None => Err(problem),
    }
}

async fn describe(address: &str, own: Option<&Credentials>) -> io::Result<StoreIdentity> {
    let mut line = connect(address, own).await?;
    let hello = Hello {
        store_format: StoreIdentity::FORMAT,
        purpose: Purpose::Describe,
        shard: 0,
        store_id: 0,
        end: LogPosition::default(),
        broker_id: 0,
        ha_port: 0,
        learner: false,
        takes_unverified: false,
    };
    let answer = greet(&mut line, &hello).await?;
    match answer.verdict {
        Verdict::Welcome => Ok(answer.store),
        Verdict::Refused | Verdict::Diverged | Verdict::Prove => Err(io::Error::other(answer.remark)),
    }
}
