//! Reads the keys of [`Limits`]. An invalid value is logged and leaves its default, so that a file with a leftover
//! setting still starts.

use super::File;
use crate::config::limits::Limits;
use std::ops::RangeInclusive;
use std::time::Duration;

const DELAY_LEVELS: &str = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";
const INT_MAX: i64 = 0x7FFF_FFFF;
/// Maximum configurable duration: ten years. Larger values could overflow time arithmetic.
const TIME_MAX_MS: i64 = 3650 * 86_400_000;
const COUNT: RangeInclusive<i64> = 1..=INT_MAX;

impl File {
    #[must_use]
    pub fn limits(&self) -> Limits {
        let mut limits = Limits::default();
        self.read_message_limits(&mut limits);
        self.read_consumer_limits(&mut limits);
        self.read_server_limits(&mut limits);
        limits
    }

    fn read_message_limits(&self, limits: &mut Limits) {
        self.set_flag("enableMessageBodyEmptyCheck", &mut limits.rejects_empty_body);
        self.set_flag("enableTopicMessageTypeCheck", &mut limits.checks_message_type);
        self.set_limit("maxUserPropertySize", &mut limits.user_properties_size_max);
        self.set_number("userPropertyMaxNum", 0..=INT_MAX, &mut limits.user_properties_max);
        self.set_limit("maxMessageGroupSize", &mut limits.message_group_size_max);
        // Brokers enforce the default, so the key can only lower it.
        let lite_topic_sizes = 1..=i64::try_from(limits.lite_topic_size_max).unwrap_or(INT_MAX);
        self.set_number("maxLiteTopicSize", lite_topic_sizes, &mut limits.lite_topic_size_max);
        self.set_limit("maxDelayTimeMills", &mut limits.delay_max_ms);
        self.set_limit("maxTransactionRecoverySecond", &mut limits.recovery_max_s);
        let mut uses_levels = false;
        self.set_flag("useDelayLevel", &mut uses_levels);
        if uses_levels {
            let levels = self.parsed("messageDelayLevel", "a list such as 1s 5m 2h 1d", delay_levels);
            limits.delay_levels_ms = levels.or_else(|| delay_levels(DELAY_LEVELS)).unwrap_or_default();
        }
        self.set_number("grpcClientProducerMaxAttempts", COUNT, &mut limits.send_attempts);
        self.set_number(
            "grpcClientProducerBackoffInitialMillis",
            0..=TIME_MAX_MS,
            &mut limits.send_backoff_initial_ms,
        );
        self.set_number(
            "grpcClientProducerBackoffMaxMillis",
            0..=TIME_MAX_MS,
            &mut limits.send_backoff_max_ms,
        );
        self.set_number(
            "grpcClientProducerBackoffMultiplier",
            1..=65_535,
            &mut limits.send_backoff_multiplier,
        );
    }

    fn read_consumer_limits(&self, limits: &mut Limits) {
        self.set_millis("defaultInvisibleTimeMills", 1, &mut limits.invisible_default);
        self.set_number(
            "minInvisibleTimeMillsForRecv",
            0..=TIME_MAX_MS,
            &mut limits.invisible_min_ms,
        );
        self.set_limit("maxInvisibleTimeMills", &mut limits.invisible_max_ms);
        self.set_number(
            "invisibleTimeMillisWhenClear",
            0..=TIME_MAX_MS,
            &mut limits.invisible_when_cleared_ms,
        );
        self.set_millis(
            "grpcClientConsumerMinLongPollingTimeoutMillis",
            0,
            &mut limits.polling_min,
        );
        self.set_millis(
            "grpcClientConsumerMaxLongPollingTimeoutMillis",
            0,
            &mut limits.polling_max,
        );
        limits.polling_min = limits.polling_min.min(limits.polling_max);
        self.set_millis("longPollingReserveTimeInMillis", 0, &mut limits.polling_reserve);
        self.set_number(
            "grpcClientConsumerLongPollingBatchSize",
            COUNT,
            &mut limits.receive_batch,
        );
        self.set_flag("enableFifoBatchDelivery", &mut limits.fifo_batches);
        self.set_millis("channelExpiredTimeout", 1, &mut limits.client_idle);
        self.set_flag("enableProxyAutoRenew", &mut limits.auto_renew);
        self.set_millis("renewAheadTimeMillis", 0, &mut limits.renew_ahead);
        self.set_millis("renewMaxTimeMillis", 0, &mut limits.renew_max);
    }

    fn read_server_limits(&self, limits: &mut Limits) {
        self.set_number("grpcThreads", 0..=64, &mut limits.threads);
        self.set_number("grpcMaxInboundMessageSize", COUNT, &mut limits.request_size_max);
        self.set_number(
            "grpcMaxConcurrentCallsPerConnection",
            COUNT,
            &mut limits.calls_per_connection_max,
        );
        self.set_seconds("grpcShutdownTimeSeconds", &mut limits.shutdown_time);
        self.set_seconds("absentBrokerExpiredSeconds", &mut limits.broker_absence_max);
        for (prefix, cache) in [
            ("topicRouteServiceCache", &mut limits.routes),
            ("topicConfigCache", &mut limits.topics),
            ("subscriptionGroupConfigCache", &mut limits.groups),
        ] {
            self.set_seconds(&format!("{prefix}RefreshSeconds"), &mut cache.age_max);
            self.set_number(&format!("{prefix}MaxNum"), COUNT, &mut cache.entries_max);
        }
        let is_on = |mode: &str| {
            mode.to_ascii_lowercase()
                .replace("off", "false")
                .replace("on", "true")
                .parse()
                .ok()
        };
        if self.parsed("metricCollectorMode", "on or off", is_on) == Some(true) {
            limits.metric_collector = self.parsed("metricCollectorAddress", "host:port", |address| {
                let (host, port) = address.rsplit_once(':')?;
                Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
            });
        }
    }

    pub(super) fn parsed<T>(&self, key: &str, expected: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = self.text(key)?;
        let parsed = parse(value.trim());
        if parsed.is_none() {
            tracing::warn!(
                key,
                value,
                expected,
                "invalid value in rmq-proxy.json; using the default"
            );
        }
        parsed
    }

    fn integer(&self, key: &str, range: RangeInclusive<i64>) -> Option<i64> {
        let expected = format!("an integer from {} to {}", range.start(), range.end());
        self.parsed(key, &expected, |text| {
            text.parse().ok().filter(|number| range.contains(number))
        })
    }

    pub(super) fn set_flag(&self, key: &str, field: &mut bool) {
        let flag = self.parsed(key, "true or false", |text| text.to_ascii_lowercase().parse().ok());
        *field = flag.unwrap_or(*field);
    }

    pub(super) fn set_number<T: Copy + TryFrom<i64>>(&self, key: &str, range: RangeInclusive<i64>, field: &mut T) {
        *field = self
            .integer(key, range)
            .and_then(|number| number.try_into().ok())
            .unwrap_or(*field);
    }

    /// Sets a limit from its configuration key. A value of 0 or less disables the limit.
    fn set_limit<T: Copy + TryFrom<i64>>(&self, key: &str, field: &mut T) {
        let limit = self.parsed(key, "an integer", |text| text.parse::<i64>().ok());
        let limit = limit.map(|limit| if limit > 0 { limit } else { i64::MAX });
        *field = limit.and_then(|limit| limit.try_into().ok()).unwrap_or(*field);
    }

    pub(super) fn set_millis(&self, key: &str, min: i64, field: &mut Duration) {
        *field = self
            .integer(key, min..=TIME_MAX_MS)
            .map_or(*field, |ms| Duration::from_millis(ms.unsigned_abs()));
    }

    fn set_seconds(&self, key: &str, field: &mut Duration) {
        *field = self
            .integer(key, 0..=INT_MAX)
            .map_or(*field, |seconds| Duration::from_secs(seconds.unsigned_abs()));
    }
}

fn delay_levels(text: &str) -> Option<Vec<i64>> {
    let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
    let level = |level: &str| {
        let (number, unit_ms) = units
            .iter()
            .find_map(|(unit, ms)| Some((level.strip_suffix(*unit)?, *ms)))?;
        Some(i64::from(number.parse::<u32>().ok()?) * unit_ms)
    };
    text.split_whitespace().map(level).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys::LIMITS;

    fn limits(entries: &str) -> Limits {
        File::parse(&format!("{{{entries}}}")).unwrap().limits()
    }

    #[test]
    fn every_key_has_an_effect() {
        let base = "useDelayLevel: true, metricCollectorMode: 'on', metricCollectorAddress: 'a:1'";
        for key in LIMITS.split(' ') {
            let matters = |value| limits(&format!("{base}, {key}: {value}")) != limits(base);
            assert!(
                ["7", "false", "true", "'1s'", "'b:2'"].into_iter().any(matters),
                "{key}"
            );
        }
    }

    #[test]
    fn zero_turns_a_limit_off_and_an_invalid_value_leaves_the_default() {
        assert_eq!(limits("maxDelayTimeMills: 0").delay_max_ms, i64::MAX);
        let invalid = "maxDelayTimeMills: '3d', topicConfigCacheMaxNum: 0, enableProxyAutoRenew: 2";
        assert_eq!(limits(invalid), Limits::default());
        let short = limits("grpcClientConsumerMaxLongPollingTimeoutMillis: 1000");
        assert_eq!(short.polling_min, short.polling_max);
    }

    #[test]
    fn a_delay_takes_the_next_longer_level() {
        let levels = limits("useDelayLevel: true, messageDelayLevel: '1m 1s 1h'");
        let chosen = [0, 1000, 60_000, i64::MAX].map(|delay_ms| levels.delay_level(delay_ms));
        assert_eq!(chosen, [2, 1, 3, 3].map(Some));
        assert_eq!(Limits::default().delay_level(0), None);
    }
}
