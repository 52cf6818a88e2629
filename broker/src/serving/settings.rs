//! What handlers need of the configuration, worked out once. Replaced as a whole when the configuration changes.

use crate::config::{BrokerConfig, BrokerRole, access};
use crate::replication::slave_waits::SlaveRule;
use crate::storing::incoming::AddedProperties;
use crate::storing::replies::SendReplyFields;
use crate::tables::copies::{PERM_READ, PERM_WRITE};
use auth::{Account, Credentials, Guard};
use protocol::message::delay_levels::DelayLevels;
use std::net::SocketAddr;
use std::time::Duration;

/// What handlers need of the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Who is let in.
    pub guard: Guard,
    /// Accounts that the configuration names; the first is the broker's own among its like.
    pub operators: Vec<Account>,
    /// With which the broker signs what it asks others.
    pub credentials: Option<Credentials>,
    /// The configuration itself.
    pub config: BrokerConfig,
    /// brokerIP1 and listenPort as written: where clients reach this broker.
    pub broker_address: String,
    /// brokerIP2 and haListenPort as written: where slaves do.
    pub ha_address: String,
    /// The same as an address: part of every message id.
    pub store_host: SocketAddr,
    /// brokerPermission.
    pub permission: i32,
    /// maxMessageSize, in bytes.
    pub max_message_size: usize,
    /// What every stored message gets.
    pub added_properties: AddedProperties,
    /// What every answer to a send has.
    pub send_reply: SendReplyFields,
    /// syncFlushTimeout.
    pub sync_flush_timeout: Duration,
    /// What sends to a SYNC_MASTER wait for, beside its own disk.
    pub slave_rule: Option<SlaveRule>,
    /// shortPollingTimeMills.
    pub short_polling_time: Duration,
    /// messageDelayLevel.
    pub delay_levels: DelayLevels,
    /// defaultQueryMaxNum: most messages that a query by unique key gives.
    pub query_max: usize,
    /// maxMsgsNumBatch: most messages that a query by key gives.
    pub query_max_by_key: usize,
    /// channelExpiredTimeout: a client that is silent for this long is gone.
    pub client_expiry: Duration,
    /// The identity assigned by the controllers (enableControllerMode). Not configuration: it is fixed at the start and
    /// survives [`Settings::reconfigured`].
    pub enlisted: Option<Enlisted>,
}

/// The identity under which a broker is registered with its controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enlisted {
    /// The id that the controllers assigned; unrelated to the `brokerId` key.
    pub broker_id: i64,
    /// Distinguishes this start from every other start on this store or a copy of it.
    pub incarnation: i64,
    /// By which its id is known to be its own.
    pub check_code: String,
    /// Without a store, it can be the first master of its group.
    pub first_with_new_store: bool,
    /// With the store that it has, it can be the first master of its group.
    pub first_with_messages: bool,
}

impl Settings {
    /// Works a configuration out.
    ///
    /// # Errors
    /// An address or a list of delay levels that is none; the configuration's own checks find that earlier.
    pub fn new(config: BrokerConfig) -> Result<Settings, String> {
        let ip = config.named_ip.or_else(|| config.broker_ip1.parse().ok());
        let ip = ip.ok_or_else(|| format!("brokerIP1={} stands for no address", config.broker_ip1))?;
        let ms = Duration::from_millis;
        let count = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        let own = access::operators(&config)?;
        let guard = access::guard(&config)?;
        Ok(Settings {
            operators: own.iter().map(Credentials::operator).collect(),
            credentials: guard.server.clone(),
            guard,
            broker_address: config.broker_address(),
            ha_address: config.ha_server_address(),
            store_host: SocketAddr::new(ip, config.listen_port),
            permission: i32::try_from(config.broker_permission).unwrap_or(0),
            max_message_size: count(config.max_message_size),
            added_properties: AddedProperties::new(&config.region_id, config.trace_on, &config.broker_cluster_name),
            send_reply: SendReplyFields {
                region: config.region_id.clone(),
                trace_on: config.trace_on,
            },
            sync_flush_timeout: ms(config.sync_flush_timeout_ms),
            slave_rule: slave_rule(&config),
            short_polling_time: ms(config.short_polling_time_ms),
            delay_levels: DelayLevels::parse(&config.message_delay_level)
                .map_err(|error| format!("messageDelayLevel={}: {error}", config.message_delay_level))?,
            query_max: count(config.default_query_max_num),
            query_max_by_key: count(config.max_msgs_num_batch),
            client_expiry: ms(config.channel_expired_timeout_ms),
            enlisted: None,
            config,
        })
    }

    /// The settings of the same running broker after a configuration change.
    ///
    /// # Errors
    /// As [`Settings::new`].
    pub fn reconfigured(&self, config: BrokerConfig) -> Result<Settings, String> {
        Ok(Settings {
            enlisted: self.enlisted.clone(),
            ..Settings::new(config)?
        })
    }

    /// This broker's id within its group: assigned by the controllers, or else configured.
    #[must_use]
    pub fn broker_id(&self) -> i64 {
        self.enlisted
            .as_ref()
            .map_or(self.config.broker_id, |enlisted| enlisted.broker_id)
    }

    /// Whether this broker replicates without ever joining the SyncStateSet.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.config.enable_controller_mode && self.config.async_learner
    }

    /// Whether this broker starts as a slave, as every broker with controllers does. Its cores know its current role.
    #[must_use]
    pub fn starts_as_slave(&self) -> bool {
        self.enlisted.is_some() || self.config.broker_role == BrokerRole::Slave
    }

    /// Whether this broker takes messages (brokerPermission).
    #[must_use]
    pub fn writable(&self) -> bool {
        self.permission & PERM_WRITE != 0
    }

    /// Whether this broker gives messages (brokerPermission).
    #[must_use]
    pub fn readable(&self) -> bool {
        self.permission & PERM_READ != 0
    }
}

/// inSyncReplicas and its kin. RocketMQ's own default waits for no slave, whatever the role is called; here SYNC_MASTER waits for one.
/// With controllers the whole SyncStateSet is waited for, and the keys say how small it may be.
fn slave_rule(config: &BrokerConfig) -> Option<SlaveRule> {
    if config.enable_controller_mode {
        return Some(SlaveRule {
            copies: 1,
            required: sync_state_set_min(config),
            timeout: Duration::from_millis(config.slave_timeout_ms),
            refuses: false,
            copies_min: None,
            gap: config.ha_max_gap_not_in_sync,
        });
    }
    if config.broker_role != BrokerRole::SyncMaster {
        return None;
    }
    let copies = match config.in_sync_replicas {
        0 => 2,
        copies => copies,
    };
    Some(SlaveRule {
        copies,
        required: config.min_in_sync_replicas,
        timeout: Duration::from_millis(config.slave_timeout_ms),
        refuses: config.enable_slave_acting_master,
        copies_min: config
            .enable_auto_in_sync_replicas
            .then_some(config.min_in_sync_replicas),
        gap: config.ha_max_gap_not_in_sync,
    })
}

/// The smallest SyncStateSet that may acknowledge. As in RocketMQ, allAckInSyncStateSet overrides inSyncReplicas.
fn sync_state_set_min(config: &BrokerConfig) -> usize {
    let peers = config.dledger_peers.split(';').filter(|peer| !peer.trim().is_empty());
    let majority = if config.enable_dledger_commit_log {
        peers.count() / 2 + 1
    } else {
        1
    };
    let copies = if config.all_ack_in_sync_state_set {
        1
    } else {
        config.in_sync_replicas
    };
    config.min_in_sync_replicas.max(majority).max(copies)
}
