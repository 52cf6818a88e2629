//! The keys of Apache's DLedger groups: `enableDLegerCommitLog`, `dLegerGroup`, `dLegerPeers`, `dLegerSelfId`. The brokers of such a group are
//! their own controllers, each on its port of dLegerPeers, and elect one of themselves without anything beside them.

use config::dledger::peers;
use config::{BrokerConfig, access};
use controller::{Options, PeerAuthentication, Service};
use remoting::PersistedSettings;
use remoting::access::Gate;
use remoting::config_file::OVERRIDES_FILE;
use remoting::config_table::{ConfigTable, Key, Kind, Origin, Settings};
use runtime::beside::BackgroundService;
use std::rc::Rc;

/// What mqadmin getControllerConfig shows of such a controller.
const TABLE: ConfigTable = ConfigTable {
    program: "mqbroker",
    keys: &[
        Key::used("dLegerGroup", Kind::Text, "", "The group."),
        Key::used("dLegerPeers", Kind::Text, "", "Its brokers."),
        Key::used("dLegerSelfId", Kind::Text, "", "This one."),
    ],
    obsolete: &[],
};

/// Starts the controller of this broker, if it is to have one, on a thread of its own: a core that is busy with messages must not keep it from
/// voting, and it goes on when the broker starts again as a slave.
///
/// # Errors
/// A port that is taken, a folder that cannot be used.
pub(super) fn controller_beside(config: &BrokerConfig) -> Result<Option<BackgroundService>, String> {
    if !config.enable_dledger_commit_log {
        return Ok(None);
    }
    let (config, peers) = (config.clone(), peers(config)?);
    let started = BackgroundService::start("controller", |life| async move {
        let settings = settings(&config).map_err(|error| error.to_string())?;
        let bind_address = config.bind_address.parse();
        let file = config.broker_config_path.clone();
        let file = file.unwrap_or_else(|| config.store_path_root_dir.join("controller/settings"));
        let options = Options {
            group: config.dledger_group.clone(),
            peers: Rc::new(peers.into()),
            peers_key: "dLegerPeers",
            gate: Rc::new(gate(&config)?),
            peer_authentication: PeerAuthentication::named(&config.controller_peer_authentication),
            bind_address: bind_address.map_err(|error| format!("bindAddress={}: {error}", config.bind_address))?,
            directory: config.store_path_root_dir.join("controller"),
            settings: Rc::new(
                PersistedSettings::new(settings, file).with_overrides(config.store_path_root_dir.join(OVERRIDES_FILE)),
            ),
        };
        let controller = Service::start(options).await;
        let controller = controller.map_err(|error| error.to_string().replace("controllerDLeger", "dLeger"))?;
        life.started().await;
        controller.stop().await;
        Ok(())
    });
    started.map(Some)
}

fn gate(config: &BrokerConfig) -> Result<Gate, String> {
    let accounts = access::operators(config)?;
    let is_secured = !access::guard(config)?.is_open();
    if is_secured && accounts.is_empty() {
        tracing::warn!("the port of dLegerPeers is not authenticated; fix: set innerClientAuthenticationCredentials");
    }
    Ok(Gate::new(is_secured && !accounts.is_empty(), &accounts))
}

fn settings(config: &BrokerConfig) -> Result<Settings, remoting::config_table::ConfigError> {
    let mut settings = TABLE.defaults();
    for (key, value) in [
        ("dLegerGroup", &config.dledger_group),
        ("dLegerPeers", &config.dledger_peers),
        ("dLegerSelfId", &config.dledger_self_id),
    ] {
        let _notice = settings.set(key, value, Origin::Default)?;
    }
    Ok(settings)
}
