//! The id by which controllers know a broker: given once, and kept beside the store.

use crate::controllers::{Controllers, Failure};
use crate::state_files;
use bytes::Bytes;
use config::BrokerRole;
use config::settings::{Enlisted, Settings};
use protocol::header::Header;
use protocol::header::controller::{ApplyBrokerIdRequest, GroupRequest, NextBrokerIdResponse};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::file;
use serde::{Deserialize, Serialize};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Pause before the next try.
const PAUSE: Duration = Duration::from_millis(300);
/// How long a refused broker keeps running. In a DLedger group the others need its vote to get their own verdicts.
const REFUSED_LINGER: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    broker_name: String,
    broker_id: i64,
    register_check_code: String,
}

/// A broker with a controller starts as a slave that has its id; who is master comes later. Changes nothing without enableControllerMode.
/// Waits for the controllers when it has no id yet.
///
/// # Errors
/// A folder that cannot be used; controllers that refuse the configuration.
pub async fn enlist(settings: &mut Settings) -> Result<(), String> {
    if !settings.config.enable_controller_mode {
        return Ok(());
    }
    let root = settings.config.store_path_root_dir.clone();
    let path = root.join("brokerIdentity.json");
    let cannot = |error: io::Error| format!("{}: {error}", path.display());
    let kept: Option<Identity> = state_files::read(&path).await.map_err(cannot)?;
    let identity = match kept {
        Some(identity) if identity.broker_name == settings.config.broker_name => identity,
        _ => {
            state_files::retry(|| file::create_directory(&root))
                .await
                .map_err(cannot)?;
            let identity = ask(settings).await?;
            let text = serde_json::to_vec(&identity).map_err(|error| cannot(io::Error::other(error)))?;
            state_files::retry(|| file::replace(&path, text.clone()))
                .await
                .map_err(cannot)?;
            identity
        }
    };
    let configured_as_master = settings.config.broker_role != BrokerRole::Slave;
    settings.enlisted = Some(Enlisted {
        broker_id: identity.broker_id,
        incarnation: (runtime::rng::random_u64() >> 1).cast_signed().max(1),
        check_code: identity.register_check_code,
        first_with_new_store: configured_as_master || settings.config.broker_id == -1,
        // Of several stores with messages nobody but the configuration says which one counts.
        first_with_messages: configured_as_master,
    });
    Ok(())
}

async fn ask(settings: &Settings) -> Result<Identity, String> {
    let connections = Connections::new(Limits::default()).signing(settings.credentials.clone());
    let rpc = RpcClient::new(connections, Rc::new(NoRequests));
    let controllers = Controllers::of(&settings.config, rpc).await;
    let register_check_code = format!(
        "{};{:016x}",
        settings.config.broker_address(),
        runtime::rng::random_u64()
    );
    let mut said = String::new();
    loop {
        match take_next(settings, &controllers, &register_check_code).await {
            Ok(broker_id) => {
                return Ok(Identity {
                    broker_name: settings.config.broker_name.clone(),
                    broker_id,
                    register_check_code,
                });
            }
            Err(Failure::Refused { code, remark }) if code == ResponseCode::CONTROLLER_INVALID_REQUEST => {
                tracing::error!("the controllers refuse this broker, which exits shortly: {remark}");
                runtime::sleep(REFUSED_LINGER).await;
                return Err(remark);
            }
            Err(failure) => {
                let problem = failure.to_string();
                // Told once, not at every try.
                if problem != said {
                    tracing::warn!(problem, "no controller gives this broker an id yet");
                    said = problem;
                }
            }
        }
        runtime::sleep(PAUSE).await;
    }
}

async fn take_next(settings: &Settings, controllers: &Controllers, check_code: &str) -> Result<i64, Failure> {
    let header = GroupRequest {
        cluster_name: settings.config.broker_cluster_name.clone(),
        broker_name: settings.config.broker_name.clone(),
    };
    let code = RequestCode::CONTROLLER_GET_NEXT_BROKER_ID;
    let next = controllers.ask(code, |out| header.encode(out), Bytes::new()).await?;
    let next = NextBrokerIdResponse::decode(next.ext()).map_err(|error| Failure::Nobody(error.to_string()))?;
    apply_for(settings, controllers, next.next_broker_id, check_code).await?;
    Ok(next.next_broker_id)
}

/// Asks the controllers for an id.
pub(crate) async fn apply_for(
    settings: &Settings,
    controllers: &Controllers,
    id: i64,
    check_code: &str,
) -> Result<(), Failure> {
    let config = &settings.config;
    let header = ApplyBrokerIdRequest {
        cluster_name: config.broker_cluster_name.clone(),
        broker_name: config.broker_name.clone(),
        applied_broker_id: id,
        register_check_code: check_code.to_owned(),
    };
    let fill = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        if config.enable_dledger_commit_log {
            out.put(controller::incarnation::DLEDGER_GROUP, &config.dledger_group);
        }
    };
    let code = RequestCode::CONTROLLER_APPLY_BROKER_ID;
    controllers.ask(code, fill, Bytes::new()).await.map(drop)
}
