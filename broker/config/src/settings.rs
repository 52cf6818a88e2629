//! Values that handlers need, derived once from the configuration. They are replaced as a whole when it changes.

use crate::error::Error;
use crate::{BrokerConfig, BrokerRole, access};
use auth::{Account, Credentials, Guard};
use protocol::message::delay_levels::DelayLevels;
use protocol::message::properties::{self, names};
use protocol::message::sys_flag::perm;
use std::net::SocketAddr;
use std::time::Duration;

/// Values derived from the configuration, for request handlers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Authenticates and authorizes requests.
    pub guard: Guard,
    /// The super users defined in the configuration. The broker uses the first for requests to other servers.
    pub operators: Vec<Account>,
    /// The credentials that sign the broker's outgoing requests.
    pub credentials: Option<Credentials>,
    pub config: BrokerConfig,
    /// The address advertised to clients: brokerIP1, unresolved, and listenPort.
    pub broker_address: String,
    /// The address advertised to slaves: brokerIP2, unresolved, and haListenPort.
    pub ha_address: String,
    /// The resolved `broker_address`, which is part of every offset message ID.
    pub store_host: SocketAddr,
    /// brokerPermission.
    pub permission: i32,
    /// maxMessageSize, in bytes.
    pub max_message_size: usize,
    pub added_properties: AddedProperties,
    pub send_reply: SendReplyFields,
    /// syncFlushTimeout.
    pub sync_flush_timeout: Duration,
    /// The replication that a send must wait for, in addition to the local commit.
    pub slave_rule: Option<SlaveRule>,
    /// shortPollingTimeMills.
    pub short_polling_time: Duration,
    /// messageDelayLevel.
    pub delay_levels: DelayLevels,
    /// defaultQueryMaxNum: maximum number of messages returned by a query by unique ID.
    pub query_max: usize,
    /// maxMsgsNumBatch: maximum number of messages returned by a query by key.
    pub query_max_by_key: usize,
    /// channelExpiredTimeout: a client expires after this time without a heartbeat.
    pub client_expiry: Duration,
    /// The bucket of tiered storage, if it is configured.
    pub bucket: Option<objects::Location>,
    /// The identity assigned by the controllers (enableControllerMode). It is not configuration: it is fixed at startup
    /// and survives [`Settings::reconfigured`].
    pub assigned_identity: Option<AssignedIdentity>,
}

/// The identity under which a broker is registered with its controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedIdentity {
    /// The ID that the controllers assigned; unrelated to the `brokerId` key.
    pub broker_id: i64,
    /// Uniquely identifies this broker start among all starts on this store or on a copy of it.
    pub incarnation: i64,
    /// The code that proves to the controllers that this broker owns its ID.
    pub check_code: String,
    /// Whether the broker can become its group's first master if it has no store yet.
    pub first_with_new_store: bool,
    /// Whether the broker can become its group's first master with its existing store.
    pub first_with_messages: bool,
}

impl Settings {
    /// Derives the settings from a configuration.
    ///
    /// # Errors
    /// brokerIP1 is unresolved, or the credentials, whitelists or delay levels are invalid. Loading and preflight
    /// normally report these first.
    pub fn new(config: BrokerConfig) -> Result<Settings, Error> {
        let ip = config.named_ip.or_else(|| config.broker_ip1.parse().ok());
        let ip = ip.ok_or_else(|| Error::UnresolvedBrokerIp {
            host: config.broker_ip1.clone(),
        })?;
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
            delay_levels: DelayLevels::parse(&config.message_delay_level).map_err(|reason| {
                Error::InvalidDelayLevels {
                    value: config.message_delay_level.clone(),
                    reason,
                }
            })?,
            query_max: count(config.default_query_max_num),
            query_max_by_key: count(config.max_msgs_num_batch),
            client_expiry: ms(config.channel_expired_timeout_ms),
            bucket: config.bucket()?,
            assigned_identity: None,
            config,
        })
    }

    /// Derives the running broker's settings after a configuration change.
    ///
    /// # Errors
    /// Same as [`Settings::new`].
    pub fn reconfigured(&self, config: BrokerConfig) -> Result<Settings, Error> {
        Ok(Settings {
            assigned_identity: self.assigned_identity.clone(),
            ..Settings::new(config)?
        })
    }

    /// This broker's ID within its group: assigned by the controllers, or else configured.
    #[must_use]
    pub fn broker_id(&self) -> i64 {
        self.assigned_identity
            .as_ref()
            .map_or(self.config.broker_id, |enlisted| enlisted.broker_id)
    }

    /// Whether this broker replicates without ever joining the SyncStateSet.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.config.enable_controller_mode && self.config.async_learner
    }

    /// Whether this broker starts as a slave, which is always the case in controller mode. The current role is tracked
    /// by each core.
    #[must_use]
    pub fn starts_as_slave(&self) -> bool {
        self.assigned_identity.is_some() || self.config.broker_role == BrokerRole::Slave
    }

    /// Whether brokerPermission allows sends.
    #[must_use]
    pub fn writable(&self) -> bool {
        self.permission & perm::WRITE != 0
    }

    /// Whether brokerPermission allows reads.
    #[must_use]
    pub fn readable(&self) -> bool {
        self.permission & perm::READ != 0
    }

    /// Returns haMasterAddress, if it is set. It is ignored with controllers, which choose the master.
    pub fn configured_master(&self) -> Option<String> {
        let address = self.config.ha_master_address.clone();
        address.filter(|address| !address.is_empty() && !self.config.enable_controller_mode)
    }

    /// haSendHeartbeatInterval, capped so that it is shorter than any peer's idle timeout.
    #[must_use]
    pub fn ha_heartbeat_interval(&self) -> Duration {
        at_least_ms(self.config.ha_send_heartbeat_interval_ms, 100).min(Duration::from_secs(5))
    }

    /// haHousekeepingInterval, raised if necessary so that it is longer than any peer's heartbeat interval.
    #[must_use]
    pub fn ha_idle_timeout(&self) -> Duration {
        at_least_ms(self.config.ha_housekeeping_interval_ms, 6_000)
    }

    #[must_use]
    pub fn loss_window(&self) -> Duration {
        at_least_ms(self.config.loss_window_ms, 0)
    }

    #[must_use]
    pub fn tail_recovery_timeout(&self) -> Duration {
        at_least_ms(self.config.tail_recovery_timeout_ms, 0)
    }

    /// haMaxTimeSlaveNotCatchup, raised if necessary so that it covers two checks of the slaves' progress.
    #[must_use]
    pub fn slave_lag_max(&self) -> Duration {
        at_least_ms(self.config.ha_max_time_slave_not_catchup_ms, 500)
    }

    /// The bytes per second that one slave may receive, if haFlowControlEnable is set.
    #[must_use]
    pub fn ha_transfer_limit(&self) -> Option<u64> {
        let limit = self.config.max_ha_transfer_bytes_per_second.max(1_024).unsigned_abs();
        self.config.ha_flow_control_enable.then_some(limit)
    }

    /// updateNameServerAddrPeriod.
    #[must_use]
    pub fn name_server_lookup_interval(&self) -> Duration {
        at_least_ms(self.config.update_name_server_addr_period_ms, 1_000)
    }

    /// connectTimeoutMillis.
    #[must_use]
    pub fn connect_timeout(&self) -> Duration {
        const UNLIMITED: Duration = Duration::from_secs(24 * 3600);
        match self.config.connect_timeout_ms {
            ..=0 => UNLIMITED,
            limit => at_least_ms(limit, 1),
        }
    }

    /// forwardTimeout, capped so that a deadline cannot overflow.
    #[must_use]
    pub fn forward_timeout(&self) -> Duration {
        at_least_ms(self.config.forward_timeout_ms, 1).min(Duration::from_secs(3600))
    }

    /// subscriptionExpiredTimeout.
    #[must_use]
    pub fn subscription_expiry(&self) -> Duration {
        at_least_ms(self.config.subscription_expired_timeout_ms, 0)
    }

    /// disappearTimeAfterStart.
    #[must_use]
    pub fn timer_start_delay(&self) -> Duration {
        at_least_ms(self.config.disappear_time_after_start_ms, 0)
    }

    /// maxStatsIdleTimeInMinutes, if it is set. As in RocketMQ, very short times are replaced by 30 minutes.
    #[must_use]
    pub fn stats_idle_limit(&self) -> Option<Duration> {
        let minutes = u64::try_from(self.config.max_stats_idle_time_minutes).ok()?;
        Some(Duration::from_secs(60 * if minutes <= 10 { 30 } else { minutes }))
    }

    /// The number of brokers that must grant a queue lock, if lockInStrictMode requires grants from other brokers.
    #[must_use]
    pub fn lock_quorum(&self) -> Option<usize> {
        let config = &self.config;
        let quorum = usize::try_from(config.total_replicas / 2 + 1).ok();
        quorum.filter(|quorum| *quorum > 1 && config.lock_in_strict_mode && !config.enable_controller_mode)
    }

    /// `fileReservedTime` in milliseconds.
    #[must_use]
    pub fn retention_ms(&self) -> i64 {
        let hours = i64::try_from(self.config.file_reserved_time_hours).unwrap_or(i64::MAX);
        hours.saturating_mul(3_600_000)
    }
}

fn at_least_ms(milliseconds: i64, min: i64) -> Duration {
    Duration::from_millis(milliseconds.max(min).unsigned_abs())
}

/// Derives the replication rule from inSyncReplicas and related keys. By default, RocketMQ does not wait for slaves in
/// any role, but RingMQ's SYNC_MASTER waits for one. In controller mode, sends wait for the whole SyncStateSet, and the
/// keys set its minimum size.
fn slave_rule(config: &BrokerConfig) -> Option<SlaveRule> {
    if config.enable_controller_mode {
        return Some(SlaveRule {
            replicas: 1,
            required: sync_state_set_min(config),
            timeout: Duration::from_millis(config.slave_timeout_ms),
            rejects_out_of_sync: false,
            replicas_min: None,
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
        replicas: copies,
        required: config.min_in_sync_replicas,
        timeout: Duration::from_millis(config.slave_timeout_ms),
        rejects_out_of_sync: config.enable_slave_acting_master,
        replicas_min: config
            .enable_auto_in_sync_replicas
            .then_some(config.min_in_sync_replicas),
        gap: config.ha_max_gap_not_in_sync,
    })
}

/// The minimum SyncStateSet size required to acknowledge a send. As in RocketMQ, allAckInSyncStateSet overrides
/// inSyncReplicas.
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

/// How many replicas a send waits for. For SYNC_MASTER the rule matches Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlaveRule {
    /// Number of replicas to wait for, including this broker.
    pub replicas: usize,
    /// Minimum number of replicas for any acknowledgement, even if slaves fail while a send waits.
    pub required: usize,
    /// slaveTimeout.
    pub timeout: Duration,
    /// With enableSlaveActingMaster: sends are rejected while too few slaves are in sync.
    pub rejects_out_of_sync: bool,
    /// With enableAutoInSyncReplicas: the lowest replica count to fall back to while slaves lag.
    pub replicas_min: Option<usize>,
    /// haMaxGapNotInSync: the lag in bytes at which a slave is out of sync.
    pub gap: u64,
}

impl SlaveRule {
    /// Maximum time that a send may wait, measured from its arrival. By default, clients time out after slaveTimeout
    /// and resend the already stored message, so the response must arrive before then.
    #[must_use]
    pub fn max_wait(&self) -> Duration {
        self.timeout - self.timeout / 6
    }

    /// Returns how many slaves a send waits for while `in_sync` slaves are in sync, or `None` if it must be rejected.
    #[must_use]
    pub fn slaves(&self, in_sync: usize) -> Option<usize> {
        if !self.rejects_out_of_sync {
            return Some(self.replicas.saturating_sub(1));
        }
        let available = in_sync + 1;
        let copies = self
            .replicas_min
            .map_or(self.replicas, |min| self.replicas.min(available).max(min));
        (copies <= available).then(|| copies.saturating_sub(1))
    }
}

/// Fields that are the same in all send responses of a broker.
#[derive(Clone, Debug)]
pub struct SendReplyFields {
    /// `regionId`. The Java client requires `MSG_REGION` in every send response.
    pub region: String,
    /// `traceOn`.
    pub trace_on: bool,
}

/// The encoded properties that a broker appends to every message.
#[derive(Clone, Debug)]
pub struct AddedProperties(String);

impl AddedProperties {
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
            replicas: 3,
            required: 1,
            timeout: Duration::from_secs(3),
            rejects_out_of_sync: false,
            replicas_min: None,
            gap: 1,
        };
        assert_eq!(plain.slaves(0), Some(2), "the send waits and times out");
        let refusing = SlaveRule {
            rejects_out_of_sync: true,
            ..plain
        };
        assert_eq!(refusing.slaves(1), None);
        assert_eq!(refusing.slaves(2), Some(2));
        let fewer = SlaveRule {
            replicas_min: Some(2),
            ..refusing
        };
        assert_eq!(
            (fewer.slaves(2), fewer.slaves(1), fewer.slaves(0)),
            (Some(2), Some(1), None)
        );
        let alone = SlaveRule {
            replicas_min: Some(1),
            ..refusing
        };
        assert_eq!(alone.slaves(0), Some(0), "the send waits for no slave");
    }
}
