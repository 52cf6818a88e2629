//! The requests by which a broker registers with its controllers and reports to them.

use crate::controller_client::{ControllerClient, ControllerError, GroupState};
use crate::persisted_sync_state::PersistedSyncState;
use crate::{Error, identity, known_controllers};
use bytes::Bytes;
use config::settings::{AssignedIdentity, Settings};
use controller::rules::incarnation::{INCARNATION, Report};
use controller::rules::succession::Ruling;
use protocol::header::Header;
use protocol::header::controller::{ControllerHeartbeat, RegisterBrokerToControllerRequest};
use protocol::header::name_server::BrokerHeartbeatRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::TooOld;

pub(crate) struct Heartbeat {
    /// The latest epoch that the broker knows.
    pub(crate) epoch: i32,
    /// The length of the broker's log, summed over all shards.
    pub(crate) end: u64,
    pub(crate) more: ControllerHeartbeat,
    pub(crate) report: Report,
}

impl Heartbeat {
    pub(crate) async fn send(
        &self,
        settings: &Settings,
        controllers: &ControllerClient,
    ) -> Result<(GroupState, Ruling), ControllerError> {
        let config = &settings.config;
        let header = BrokerHeartbeatRequest {
            cluster_name: config.broker_cluster_name.clone(),
            broker_addr: settings.store_host.to_string(),
            broker_name: config.broker_name.clone(),
            broker_id: Some(settings.broker_id()),
            heartbeat_timeout_mills: i64::try_from(config.controller_heartbeat_timeout_ms).ok(),
            epoch: Some(self.epoch),
            max_offset: i64::try_from(self.end).ok(),
            confirm_offset: None,
            election_priority: Some(if config.is_preferred_leader() {
                0
            } else {
                config.broker_election_priority
            }),
        };
        let fill = |out: &mut HeaderWriter<'_>| {
            header.encode(out);
            self.more.encode(out);
            self.report.encode(out);
        };
        let response = controllers
            .request(RequestCode::BROKER_HEARTBEAT, fill, Bytes::new())
            .await?;
        let ruling = Ruling::decode(&response).ok_or_else(TooOld::leading_controller)?;
        Ok((GroupState::read(&response)?, ruling))
    }
}

/// Returns a heartbeat report with this incarnation's identity and no log state.
pub(crate) fn report(settings: &Settings, identity: &AssignedIdentity) -> Report {
    Report {
        incarnation: identity.incarnation,
        address: settings.broker_address.clone(),
        ha_address: settings.ha_address.clone(),
        ..Report::default()
    }
}

/// Requests the group's state on behalf of a broker that has no store.
///
/// # Errors
/// The broker cannot create its store yet.
pub(crate) async fn group_without_store(
    settings: &Settings,
    controllers: &ControllerClient,
) -> Result<GroupState, Error> {
    let identity = settings
        .assigned_identity
        .as_ref()
        .ok_or(Error::ControllerModeDisabled)?;
    // An empty log must not replace one that was deleted.
    let had_store = !PersistedSyncState::read(settings).await?.in_sync.is_empty();
    let ineligible = had_store || settings.is_learner();
    let heartbeat = Heartbeat {
        epoch: 0,
        end: 0,
        more: ControllerHeartbeat {
            may_be_first: identity.first_with_new_store && !ineligible,
            hands_over: ineligible,
            lost_messages: had_store,
            last_in_sync: String::new(),
            last_master_epoch: 0,
            last_in_sync_epoch: 0,
        },
        report: Report {
            ineligible,
            ..report(settings, identity)
        },
    };
    let exchange = async {
        register(settings, identity, controllers).await?;
        heartbeat.send(settings, controllers).await
    };
    let (state, ruling) = exchange.await?;
    if had_store && state.master == Some(identity.broker_id) {
        let controller = known_controllers::current_controller(&settings.config).await;
        return Err(Error::LogLost {
            root: settings.config.store_path_root_dir.clone(),
            controller,
            broker_name: settings.config.broker_name.clone(),
        });
    }
    match ruling.obstacle {
        Some(obstacle) => Err(Error::ElectionBlocked { obstacle }),
        None if ruling.awaits_election => Err(Error::NoMasterElected),
        None => Ok(state),
    }
}

/// Registers the broker. If the controllers have lost its id, requests the same id again.
pub(crate) async fn register(
    settings: &Settings,
    identity: &AssignedIdentity,
    controllers: &ControllerClient,
) -> Result<(), ControllerError> {
    let header = RegisterBrokerToControllerRequest {
        cluster_name: settings.config.broker_cluster_name.clone(),
        broker_name: settings.config.broker_name.clone(),
        broker_id: identity.broker_id,
        broker_address: settings.broker_address.clone(),
        ha_address: Some(settings.ha_address.clone()),
    };
    let fill = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        out.put_i64(INCARNATION, identity.incarnation);
    };
    let code = RequestCode::CONTROLLER_REGISTER_BROKER;
    let forgotten = [
        ResponseCode::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
        ResponseCode::CONTROLLER_BROKER_METADATA_NOT_EXIST,
    ];
    match controllers.request(code, fill, Bytes::new()).await {
        Err(ControllerError::Rejected { code, .. }) if forgotten.contains(&code) => {}
        registered => return registered.map(drop),
    }
    identity::apply_for(settings, controllers, identity.broker_id, &identity.check_code).await?;
    controllers.request(code, fill, Bytes::new()).await.map(drop)
}
