//! What handlers need of the configuration, worked out once. Replaced as a whole when the configuration changes.

use crate::{BrokerConfig, BrokerRole, access};
use auth::{Account, Credentials, Guard};
use protocol::message::delay_levels::DelayLevels;
use protocol::message::properties::{self, names};
use std::net::SocketAddr;
use std::time::Duration;

/// May be read: a bit of a topic's or broker's permission (RocketMQ's `PermName`).
pub const PERM_READ: i32 = 4;

/// May be written.
pub const PERM_WRITE: i32 = 2;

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

    /// haMasterAddress, if it is set. With controllers only they name the master.
    pub fn configured_master(&self) -> Option<String> {
        let address = self.config.ha_master_address.clone();
        address.filter(|address| !address.is_empty() && !self.config.enable_controller_mode)
    }

    /// `fileReservedTime` in milliseconds.
    #[must_use]
    pub fn retention_ms(&self) -> i64 {
        let hours = i64::try_from(self.config.file_reserved_time_hours).unwrap_or(i64::MAX);
        hours.saturating_mul(3_600_000)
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

/// The rule of SYNC_MASTER, as Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlaveRule {
    /// Copies that are to be there, this broker's included.
    pub copies: usize,
    /// Nothing is acknowledged with fewer copies than this, whatever happens to the slaves while it waits.
    pub required: usize,
    /// slaveTimeout.
    pub timeout: Duration,
    /// With enableSlaveActingMaster: sends are refused while fewer slaves keep up than are needed.
    pub refuses: bool,
    /// With enableAutoInSyncReplicas: fewer copies will do while slaves are behind, but not fewer than this.
    pub copies_min: Option<usize>,
    /// haMaxGapNotInSync: a slave that is so many bytes behind does not keep up.
    pub gap: u64,
}

impl SlaveRule {
    /// How long a send may wait, from when it came. Clients give up after the same time unless they are told otherwise, and send again what is
    /// stored: the answer must be there before that.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.timeout - self.timeout / 6
    }

    /// How many slaves a send waits for while so many keep up; `None` if it is to be refused.
    #[must_use]
    pub fn slaves(&self, in_sync: usize) -> Option<usize> {
        if !self.refuses {
            return Some(self.copies.saturating_sub(1));
        }
        let there = in_sync + 1;
        let copies = self
            .copies_min
            .map_or(self.copies, |min| self.copies.min(there).max(min));
        (copies <= there).then(|| copies.saturating_sub(1))
    }
}

/// What all answers to sends of one broker share.
#[derive(Clone, Debug)]
pub struct SendReplyFields {
    /// `regionId`: Java's client wants `MSG_REGION` in every answer.
    pub region: String,
    /// `traceOn`.
    pub trace_on: bool,
}

/// What is added to every message of one broker.
#[derive(Clone, Debug)]
pub struct AddedProperties(String);

impl AddedProperties {
    /// The properties of a broker with this region, trace switch and cluster.
    #[must_use]
    pub fn new(region: &str, trace_on: bool, cluster: &str) -> AddedProperties {
        let mut text = String::new();
        properties::push(&mut text, names::MSG_REGION, region);
        properties::push(&mut text, names::TRACE_ON, if trace_on { "true" } else { "false" });
        properties::push(&mut text, names::CLUSTER, cluster);
        AddedProperties(text)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_is_apaches() {
        let plain = SlaveRule {
            copies: 3,
            required: 1,
            timeout: Duration::from_secs(3),
            refuses: false,
            copies_min: None,
            gap: 1,
        };
        assert_eq!(plain.slaves(0), Some(2), "it waits, and its time runs out");
        let refusing = SlaveRule { refuses: true, ..plain };
        assert_eq!(refusing.slaves(1), None);
        assert_eq!(refusing.slaves(2), Some(2));
        let fewer = SlaveRule {
            copies_min: Some(2),
            ..refusing
        };
        assert_eq!(
            (fewer.slaves(2), fewer.slaves(1), fewer.slaves(0)),
            (Some(2), Some(1), None)
        );
        let alone = SlaveRule {
            copies_min: Some(1),
            ..refusing
        };
        assert_eq!(alone.slaves(0), Some(0), "nobody is waited for");
    }
}
