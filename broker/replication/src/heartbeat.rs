//! The requests by which a broker registers with its controllers and reports to them.

use crate::controllers::{Controllers, Failure, GroupState};
use crate::last_word::LastWord;
use crate::{identity, known_controllers};
use bytes::Bytes;
use config::settings::{Enlisted, Settings};
use controller::incarnation::{INCARNATION, Report, Ruling};
use protocol::header::Header;
use protocol::header::controller::{ControllerHeartbeat, RegisterBrokerToControllerRequest};
use protocol::header::name_server::BrokerHeartbeatRequest;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

/// One heartbeat.
pub(crate) struct Heartbeat {
    /// The latest epoch that the broker knows of.
    pub(crate) epoch: i32,
    /// The length of its log, summed over the shards.
    pub(crate) end: u64,
    pub(crate) more: ControllerHeartbeat,
    pub(crate) report: Report,
}

impl Heartbeat {
    pub(crate) async fn send(
        &self,
        settings: &Settings,
        controllers: &Controllers,
    ) -> Result<(GroupState, Ruling), Failure> {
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
            election_priority: Some(config.broker_election_priority),
        };
        let fill = |out: &mut HeaderWriter<'_>| {
            header.encode(out);
            self.more.encode(out);
            self.report.encode(out);
        };
        let response = controllers
            .ask(RequestCode::BROKER_HEARTBEAT, fill, Bytes::new())
            .await?;
        Ok((GroupState::read(&response)?, Ruling::decode(&response)))
    }
}

/// The report of an incarnation that claims nothing about its log.
pub(crate) fn report(settings: &Settings, enlisted: &Enlisted) -> Report {
    Report {
        incarnation: enlisted.incarnation,
        address: settings.broker_address.clone(),
        ha_address: settings.ha_address.clone(),
        ..Report::default()
    }
}

/// Asks who is master of a group in which this broker has no store.
///
/// # Errors
/// Why the broker cannot create its store yet.
pub(crate) async fn ask_without_store(settings: &Settings, controllers: &Controllers) -> Result<GroupState, String> {
    let enlisted = settings.enlisted.as_ref().ok_or("enableControllerMode is not set")?;
    // An empty log must not take the place of one that was deleted.
    let had_store = !LastWord::read(settings).await?.in_sync.is_empty();
    let ineligible = had_store || settings.is_learner();
    let heartbeat = Heartbeat {
        epoch: 0,
        end: 0,
        more: ControllerHeartbeat {
            may_be_first: enlisted.first_with_new_store && !ineligible,
            hands_over: ineligible,
            lost_messages: had_store,
            last_in_sync: String::new(),
            last_master_epoch: 0,
            last_in_sync_epoch: 0,
        },
        report: Report {
            ineligible,
            ..report(settings, enlisted)
        },
    };
    let exchange = async {
        register(settings, enlisted, controllers).await?;
        heartbeat.send(settings, controllers).await
    };
    let (state, ruling) = exchange.await.map_err(|failure| failure.to_string())?;
    if had_store && state.master == Some(enlisted.broker_id) {
        let controller = known_controllers::current_controller(&settings.config).await;
        return Err(format!(
            "the log in {} is gone and no other replica has it; fix: restore the store; or accept the loss by emptying the \
             directory and running mqadmin cleanBrokerMetadata -a {} -bn {} -l",
            settings.config.store_path_root_dir.display(),
            controller,
            settings.config.broker_name
        ));
    }
    match ruling.obstacle {
        Some(obstacle) => Err(format!("the controllers cannot elect a master: {obstacle}")),
        None if ruling.awaits_election => Err("the controllers have elected none yet".to_owned()),
        None => Ok(state),
    }
}

/// Registers the broker. One that the controllers have forgotten applies for its id again.
pub(crate) async fn register(
    settings: &Settings,
    enlisted: &Enlisted,
    controllers: &Controllers,
) -> Result<(), Failure> {
    let header = RegisterBrokerToControllerRequest {
        cluster_name: settings.config.broker_cluster_name.clone(),
        broker_name: settings.config.broker_name.clone(),
        broker_id: enlisted.broker_id,
        broker_address: settings.broker_address.clone(),
        ha_address: Some(settings.ha_address.clone()),
    };
    let fill = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        out.put_i64(INCARNATION, enlisted.incarnation);
    };
    let code = RequestCode::CONTROLLER_REGISTER_BROKER;
    let forgotten = [
        ResponseCode::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
        ResponseCode::CONTROLLER_BROKER_METADATA_NOT_EXIST,
    ];
    match controllers.ask(code, fill, Bytes::new()).await {
        Err(Failure::Refused { code, .. }) if forgotten.contains(&code) => {}
        registered => return registered.map(drop),
    }
    identity::apply_for(settings, controllers, enlisted.broker_id, &enlisted.check_code).await?;
    controllers.ask(code, fill, Bytes::new()).await.map(drop)
}
