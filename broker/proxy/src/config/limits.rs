//! The limits and timings that `rmq-proxy.json` can change. The defaults are those of RocketMQ's proxy.

use crate::api::wire::{self, Address, Endpoints, ExponentialBackoff, Metric, RetryPolicy, Strategy};
use std::net::IpAddr;
use std::time::Duration;

/// The default bound of a cache. It exceeds the topics that a broker supports plus one retry topic per group.
pub(crate) const ENTRIES_MAX: usize = 250_000;
/// Memory size assumed when it cannot be detected.
pub(crate) const UNKNOWN_MEMORY: usize = 1 << 30;
const HOUR_MS: i64 = 3_600_000;

/// Configurable proxy limits. Each field's comment names its configuration key. A disabled limit is stored as the
/// maximum value of its type.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// `grpcThreads`. With 0, the number follows from the host.
    pub(crate) threads: usize,
    /// The memory of all shares, in bytes. It has no key: [`crate::Plan`] sets it.
    pub memory: usize,
    /// `grpcMaxInboundMessageSize`.
    pub(crate) request_size_max: usize,
    /// `grpcMaxConcurrentCallsPerConnection`. With 0, the limit grows with the long polls.
    pub(crate) calls_per_connection_max: u32,
    /// `grpcShutdownTimeSeconds`.
    pub(crate) shutdown_time: Duration,
    /// `enableMessageBodyEmptyCheck`.
    pub(crate) rejects_empty_body: bool,
    /// `enableTopicMessageTypeCheck`.
    pub(crate) checks_message_type: bool,
    /// `maxUserPropertySize`.
    pub(crate) user_properties_size_max: usize,
    /// `userPropertyMaxNum`.
    pub(crate) user_properties_max: usize,
    /// `maxMessageGroupSize`.
    pub(crate) message_group_size_max: usize,
    /// `maxLiteTopicSize`.
    pub(crate) lite_topic_size_max: usize,
    /// `maxDelayTimeMills`.
    pub(crate) delay_max_ms: i64,
    /// `maxTransactionRecoverySecond`.
    pub(crate) recovery_max_s: i64,
    /// `messageDelayLevel`, if `useDelayLevel` is set.
    pub(crate) delay_levels_ms: Vec<i64>,
    /// `grpcClientProducerMaxAttempts`.
    pub(crate) send_attempts: i32,
    /// `grpcClientProducerBackoffInitialMillis`.
    pub(crate) send_backoff_initial_ms: i64,
    /// `grpcClientProducerBackoffMaxMillis`.
    pub(crate) send_backoff_max_ms: i64,
    /// `grpcClientProducerBackoffMultiplier`.
    pub(crate) send_backoff_multiplier: u16,
    /// `defaultInvisibleTimeMills`.
    pub(crate) invisible_default: Duration,
    /// `minInvisibleTimeMillsForRecv`.
    pub(crate) invisible_min_ms: i64,
    /// `maxInvisibleTimeMills`.
    pub(crate) invisible_max_ms: i64,
    /// `invisibleTimeMillisWhenClear`.
    pub(crate) invisible_when_cleared_ms: i64,
    /// `grpcClientConsumerMinLongPollingTimeoutMillis`. Never above `polling_max`.
    pub(crate) polling_min: Duration,
    /// `grpcClientConsumerMaxLongPollingTimeoutMillis`.
    pub(crate) polling_max: Duration,
    /// `longPollingReserveTimeInMillis`.
    pub(crate) polling_reserve: Duration,
    /// `grpcClientConsumerLongPollingBatchSize`.
    pub(crate) receive_batch: i32,
    /// `enableFifoBatchDelivery`.
    pub(crate) fifo_batches: bool,
    /// `channelExpiredTimeout`.
    pub(crate) client_idle: Duration,
    /// `enableProxyAutoRenew`.
    pub(crate) auto_renew: bool,
    /// `renewAheadTimeMillis`.
    pub(crate) renew_ahead: Duration,
    /// `renewMaxTimeMillis`.
    pub(crate) renew_max: Duration,
    /// `metricCollectorAddress`, if `metricCollectorMode` is `on`.
    pub(crate) metric_collector: Option<(String, u16)>,
    /// `topicRouteServiceCache...`.
    pub(crate) routes: CacheLimits,
    /// `topicConfigCache...`.
    pub(crate) topics: CacheLimits,
    /// `subscriptionGroupConfigCache...`.
    pub(crate) groups: CacheLimits,
    /// `absentBrokerExpiredSeconds`.
    pub(crate) broker_absence_max: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheLimits {
    /// `...RefreshSeconds`.
    pub(crate) age_max: Duration,
    /// `...MaxNum`. At least 1.
    pub(crate) entries_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        let cache = CacheLimits {
            age_max: Duration::from_secs(20),
            entries_max: ENTRIES_MAX,
        };
        Limits {
            threads: 0,
            memory: UNKNOWN_MEMORY,
            request_size_max: 130 << 20,
            calls_per_connection_max: 0,
            shutdown_time: Duration::from_secs(30),
            rejects_empty_body: true,
            checks_message_type: true,
            user_properties_size_max: 16 << 10,
            user_properties_max: 128,
            message_group_size_max: 64,
            lite_topic_size_max: protocol::lite_topic::LENGTH_MAX,
            delay_max_ms: 24 * HOUR_MS,
            recovery_max_s: 3600,
            delay_levels_ms: Vec::new(),
            send_attempts: 3,
            send_backoff_initial_ms: 10,
            send_backoff_max_ms: 1000,
            send_backoff_multiplier: 2,
            invisible_default: Duration::from_secs(60),
            invisible_min_ms: 10_000,
            invisible_max_ms: 12 * HOUR_MS,
            invisible_when_cleared_ms: 1000,
            polling_min: Duration::from_secs(5),
            polling_max: Duration::from_secs(20),
            polling_reserve: Duration::from_millis(100),
            receive_batch: 32,
            fifo_batches: false,
            client_idle: Duration::from_secs(120),
            auto_renew: true,
            renew_ahead: Duration::from_secs(10),
            renew_max: Duration::from_secs(3 * 3600),
            metric_collector: None,
            routes: cache,
            topics: cache,
            groups: cache,
            broker_absence_max: Duration::from_secs(3600),
        }
    }
}

impl Limits {
    /// The retry policy that producers receive.
    pub(crate) fn send_backoff(&self) -> RetryPolicy {
        RetryPolicy {
            max_attempts: self.send_attempts,
            strategy: Some(Strategy::Exponential(ExponentialBackoff {
                initial: Some(wire::Duration::of_millis(self.send_backoff_initial_ms)),
                max: Some(wire::Duration::of_millis(self.send_backoff_max_ms)),
                multiplier: f32::from(self.send_backoff_multiplier),
            })),
        }
    }

    /// The setting that tells clients where to export their metrics.
    pub(crate) fn metric(&self) -> Metric {
        let endpoints = self.metric_collector.as_ref().map(|(host, port)| Endpoints {
            // The values of the protocol's `AddressScheme`.
            scheme: match host.parse() {
                Ok(IpAddr::V4(_)) => 1,
                Ok(IpAddr::V6(_)) => 2,
                Err(_name) => 3,
            },
            addresses: vec![Address {
                host: host.clone(),
                port: i32::from(*port),
            }],
        });
        Metric {
            on: endpoints.is_some(),
            endpoints,
        }
    }

    /// Returns the shortest delay level that is longer than `delay_ms`, or else the longest. Levels count from 1.
    pub(crate) fn delay_level(&self, delay_ms: i64) -> Option<usize> {
        let levels = self.delay_levels_ms.iter().copied().zip(1..);
        let longer = levels.clone().filter(|(level_ms, _level)| *level_ms > delay_ms).min();
        longer.or_else(|| levels.max()).map(|(_level_ms, level)| level)
    }
}
