//! Broker-wide statistics, on core 0: totals, rates over 10, 60 and 600 seconds, latencies and daily counts.
//!
//! Keys and formats are those of RocketMQ's `StoreStatsService` and `BrokerStats`, which mqadmin's `clusterList` and
//! `brokerStatus` parse. A rate has three space-separated values, for 10, 60 and 600 s. Until a window is full, its
//! rate is computed from the available samples. (Apache leaves it empty, which its own tools treat as an error.)

use crate::counters::Counters;
use crate::expiry::Sweep;
use crate::items::{ItemRules, Rates, StatItems, StatName, Windows, group_of};
use crate::latency::{Latencies, as_float};
use crate::stages::Stages;
use crate::{Amount, Count, SCHEDULE_CONSUMER, StatsDelta, shared_name};
use protocol::model::names::{LMQ_PREFIX, is_system_topic};
use runtime::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// Number of samples kept: one per second for the longest window.
const SAMPLES_MAX: usize = 601;
/// Latencies are reported for the last complete period of this length.
const LATENCY_PERIOD: Duration = Duration::from_secs(60);
/// The memory of an item, with its part of the counters. Its history grows with its traffic, so this is an average.
const ITEM_BYTES: usize = 512;
const DAY_MS: i64 = 24 * 3600 * 1000;

/// The statistics of all cores combined.
#[derive(Debug, Default)]
pub struct BrokerStats {
    cluster: String,
    boot_ms: i64,
    totals: Totals,
    put_time_max_ms: u64,
    get_time_max_ms: u64,
    samples: VecDeque<(Instant, Totals)>,
    latency_now: Latencies,
    latency_shown: Option<Latencies>,
    stages_now: Stages,
    stages_shown: Option<Stages>,
    /// Send latencies by stage, since startup.
    pub stages: Stages,
    latency_since: Option<Instant>,
    days: Days,
    items: StatItems,
    /// Counters by topic and group, since startup.
    pub counters: Counters,
}

/// Totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Messages accepted.
    pub puts: u64,
    /// Total record size of the accepted messages.
    pub put_bytes: u64,
    /// Messages that could not be stored.
    pub puts_failed: u64,
    /// Pulls that returned messages.
    pub gets_found: u64,
    /// Pulls that returned no messages.
    pub gets_missed: u64,
    /// Messages returned by pulls.
    pub messages_read: u64,
}

/// Messages sent and consumed, excluding system topics: the current totals and those at the last two midnights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Days {
    /// The current day, counted from the Unix epoch in the broker's time zone.
    day: Option<i64>,
    put: Day,
    got: Day,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Day {
    yesterday_morning: u64,
    today_morning: u64,
    now: u64,
}

impl BrokerStats {
    /// Creates the statistics of a broker started at `boot_ms` (milliseconds since the Unix epoch).
    #[must_use]
    pub fn new(cluster: &str, boot_ms: i64) -> BrokerStats {
        BrokerStats {
            cluster: cluster.to_owned(),
            boot_ms,
            ..BrokerStats::default()
        }
    }

    /// Adds one core's totals and latencies. Its [`StatsDelta::counts`] go to [`BrokerStats::add_count`].
    pub fn add_totals(&mut self, delta: &StatsDelta) {
        let totals = &mut self.totals;
        totals.puts += delta.puts;
        totals.put_bytes += delta.put_bytes;
        totals.puts_failed += delta.puts_failed;
        totals.gets_found += delta.gets_found;
        totals.gets_missed += delta.gets_missed;
        totals.messages_read += delta.messages_read;
        self.put_time_max_ms = self.put_time_max_ms.max(delta.put_latency.max_ms());
        self.get_time_max_ms = self.get_time_max_ms.max(delta.get_time_max_ms);
        self.latency_now.merge(&delta.put_latency);
        self.stages_now.merge(&delta.stages);
        self.stages.merge(&delta.stages);
    }

    pub fn set_rules(&mut self, rules: ItemRules) {
        self.items.rules = rules;
    }

    /// Adds one entry of a core's counts.
    pub fn add_count(&mut self, count: Count<'_>, now: Instant) {
        self.counters.add(count);
        let (topic, sum, names, day) = match count {
            Count::Topic(topic, delta) => {
                self.items.add(StatName::TOPIC_PUT_NUMS, topic, delta.put_nums, now);
                self.items.add(StatName::TOPIC_PUT_SIZE, topic, delta.put_size, now);
                let names = (
                    StatName::BROKER_PUT_NUMS,
                    StatName::BROKER_PUT_NUMS_WITHOUT_SYSTEM_TOPIC,
                );
                (topic, delta.put_nums.sum, names, &mut self.days.put)
            }
            Count::Group(topic, group, delta) => {
                let key = match self.items.rules.names_lmqs {
                    true => [topic, "@", group].concat(),
                    false => [shared_name(topic), "@", shared_name(group)].concat(),
                };
                self.items.add(StatName::GROUP_GET_NUMS, &key, delta.get_nums, now);
                self.items.add(StatName::GROUP_GET_SIZE, &key, delta.get_size, now);
                let names = (
                    StatName::BROKER_GET_NUMS,
                    StatName::BROKER_GET_NUMS_WITHOUT_SYSTEM_TOPIC,
                );
                (topic, delta.get_nums.sum, names, &mut self.days.got)
            }
            Count::Other(name, key, amount) => return self.items.add(name, key, amount, now),
        };
        // As in Apache's broker, the broker-wide items count messages only, not calls.
        let (amount, (of_all, of_users)) = (Amount { sum, times: 0 }, names);
        self.items.add(of_all, &self.cluster, amount, now);
        if !is_system_topic(topic) {
            self.items.add(of_users, &self.cluster, amount, now);
            day.now += sum;
        }
    }

    /// Limits the items to about this much memory.
    #[must_use]
    pub fn within(mut self, bytes: usize) -> BrokerStats {
        self.items.count_max = self.items.count_max.min(bytes / ITEM_BYTES);
        self
    }

    #[must_use]
    pub fn items_max(&self) -> usize {
        self.items.count_max
    }

    #[must_use]
    pub fn item_count(&self) -> usize {
        self.items.len()
    }

    /// The estimated memory of the items and counters. A pair of a topic and a group has two items, if there was room.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let without_items = self.counters.pairs().saturating_sub(self.items.len() / 2);
        self.items.len() * ITEM_BYTES + without_items * ITEM_BYTES / 2
    }

    /// Removes some statistics of groups without members and of deleted topics. Call it after each sample.
    pub fn expire_departed(&mut self, now: Instant, is_topic: impl Fn(&str) -> bool, is_online: impl Fn(&str) -> bool) {
        let has_left = |group: &str| ![LMQ_PREFIX, SCHEDULE_CONSUMER].contains(&group) && !is_online(group);
        let is_deleted = |topic: &str| topic != self.cluster && topic != LMQ_PREFIX && !is_topic(topic);
        self.items
            .evict(now, |key| group_of(key).map_or_else(|| is_deleted(key), has_left));
        let sweep = Sweep::early(2 * self.counters.pairs(), self.items.count_max);
        self.counters.expire(now, sweep.unwrap_or(Sweep::NORMAL), has_left);
    }

    /// Takes the samples that are due. Call it after adding the cores' counts: every second, or less often while idle.
    /// Days begin at local midnight, so `local_ms` is the Unix time plus the time zone's offset.
    pub fn sample(&mut self, now: Instant, local_ms: i64) {
        self.samples.push_back((now, self.totals));
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        let since = *self.latency_since.get_or_insert(now);
        if now - since >= LATENCY_PERIOD {
            self.latency_shown = Some(std::mem::take(&mut self.latency_now));
            self.stages_shown = Some(std::mem::take(&mut self.stages_now));
            self.latency_since = Some(now);
        }
        self.days.roll_over(local_ms);
        self.items.sample(now);
    }

    /// Returns an item's minute, hour and day windows, or `None` if the item does not exist.
    #[must_use]
    pub fn windows(&self, name: StatName, key: &str) -> Option<Windows> {
        self.items.windows(name, key)
    }

    /// See [`StatItems::rates`].
    #[must_use]
    pub fn rates(&self, name: StatName, key: &str, now: Instant) -> Option<[Rates; 2]> {
        self.items.rates(name, key, now)
    }

    /// Messages per second sent to a topic, over the last minute.
    #[must_use]
    pub fn topic_put_tps(&self, topic: &str) -> f64 {
        self.windows(StatName::TOPIC_PUT_NUMS, topic)
            .map_or(0.0, |windows| windows.minute.tps)
    }

    /// Messages per second that a group read from a topic, over the last minute.
    #[must_use]
    pub fn group_get_tps(&self, consumer_group: &str, topic: &str) -> f64 {
        let key = [topic, "@", consumer_group].concat();
        self.windows(StatName::GROUP_GET_NUMS, &key)
            .map_or(0.0, |windows| windows.minute.tps)
    }

    /// Removes the statistics of a deleted topic.
    pub fn forget_topic(&mut self, topic: &str) {
        if !self.items.rules.keeps_deleted {
            self.items.forget_topic(topic);
        }
        self.counters.forget_topic(topic);
    }

    /// Removes the statistics of a deleted consumer group.
    pub fn forget_group(&mut self, consumer_group: &str) {
        if !self.items.rules.keeps_deleted {
            self.items.forget_group(consumer_group);
        }
        self.counters.forget_group(consumer_group);
    }

    /// Returns the statistics entries of the broker's runtime info.
    #[must_use]
    pub fn runtime_info(&self, wall_ms: i64) -> Vec<(&'static str, String)> {
        let totals = &self.totals;
        let latency = self.latency_shown.as_ref().unwrap_or(&self.latency_now);
        let stages = self.stages_shown.as_ref().unwrap_or(&self.stages_now);
        let waits = stages
            .iter()
            .map(|(stage, waits)| format!("{}:{:.2}", stage.name(), waits.percentile_ms(0.99)));
        let average_size = as_float(totals.put_bytes) / as_float(totals.puts.max(1));
        let found = |totals: &Totals| totals.gets_found;
        let missed = |totals: &Totals| totals.gets_missed;
        let days = &self.days;
        vec![
            ("bootTimestamp", self.boot_ms.to_string()),
            ("runtime", uptime(wall_ms.saturating_sub(self.boot_ms))),
            ("putMessageTimesTotal", totals.puts.to_string()),
            ("putMessageFailedTimes", totals.puts_failed.to_string()),
            ("putMessageSizeTotal", totals.put_bytes.to_string()),
            ("putMessageAverageSize", format!("{average_size:?}")),
            ("putMessageEntireTimeMax", self.put_time_max_ms.to_string()),
            ("putMessageDistributeTime", latency.distribution()),
            ("getMessageEntireTimeMax", self.get_time_max_ms.to_string()),
            ("putTps", self.rates_text(|totals| totals.puts)),
            ("getFoundTps", self.rates_text(found)),
            ("getMissTps", self.rates_text(missed)),
            ("getTotalTps", self.rates_text(|totals| found(totals) + missed(totals))),
            ("getTransferredTps", self.rates_text(|totals| totals.messages_read)),
            ("putLatency99", format!("{:.2}", latency.percentile_ms(0.99))),
            ("putLatency999", format!("{:.2}", latency.percentile_ms(0.999))),
            ("putWaits99", waits.collect::<Vec<_>>().join(" ")),
            ("msgPutTotalYesterdayMorning", days.put.yesterday_morning.to_string()),
            ("msgPutTotalTodayMorning", days.put.today_morning.to_string()),
            ("msgPutTotalTodayNow", days.put.now.to_string()),
            ("msgGetTotalYesterdayMorning", days.got.yesterday_morning.to_string()),
            ("msgGetTotalTodayMorning", days.got.today_morning.to_string()),
            ("msgGetTotalTodayNow", days.got.now.to_string()),
        ]
    }

    fn rates_text(&self, of: impl Fn(&Totals) -> u64) -> String {
        let [ten, sixty, six_hundred] = [10, 60, 600].map(|seconds| self.rate(Duration::from_secs(seconds), &of));
        format!("{ten:?} {sixty:?} {six_hundred:?}")
    }

    /// Returns the rate over the last `span`, measured from the newest sample that is at least that old. Falls back to
    /// the oldest sample.
    fn rate(&self, span: Duration, of: impl Fn(&Totals) -> u64) -> f64 {
        let Some((to, last)) = self.samples.back() else {
            return 0.0;
        };
        let old_enough = self.samples.partition_point(|(at, _totals)| *to - *at >= span);
        let Some((from, first)) = self.samples.get(old_enough.saturating_sub(1)) else {
            return 0.0;
        };
        let seconds = (*to - *from).as_secs_f64();
        if seconds > 0.0 {
            as_float(of(last) - of(first)) / seconds
        } else {
            0.0
        }
    }
}

impl Days {
    fn roll_over(&mut self, local_ms: i64) {
        let today = local_ms.div_euclid(DAY_MS);
        // If the clock is set back, the day must not roll over twice.
        if self.day.is_some_and(|day| day < today) {
            self.put.roll_over();
            self.got.roll_over();
        }
        self.day = Some(self.day.map_or(today, |day| day.max(today)));
    }
}

impl Day {
    fn roll_over(&mut self) {
        self.yesterday_morning = self.today_morning;
        self.today_morning = self.now;
    }
}

/// Formats an uptime as Apache's broker does.
fn uptime(uptime_ms: i64) -> String {
    let seconds = uptime_ms.max(0) / 1000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    format!(
        "[ {days} days, {hours} hours, {minutes} minutes, {} seconds ]",
        seconds % 60
    )
}

#[cfg(test)]
mod tests {
    use super::super::CoreStats;
    use super::*;

    const NOON: i64 = 1_700_000_000_000 / DAY_MS * DAY_MS + DAY_MS / 2;

    fn second(start: Instant, second: u64) -> Instant {
        start + Duration::from_secs(second)
    }

    fn info(stats: &BrokerStats, key: &str) -> String {
        let all = stats.runtime_info(NOON);
        all.into_iter().find(|(other, _value)| *other == key).unwrap().1
    }

    /// Simulates, per second, 5 sends of 100 bytes, a pull of 2 messages, an empty pull and a send to a system topic.
    fn run(stats: &mut BrokerStats, start: Instant, seconds: std::ops::Range<u64>) {
        let core = CoreStats::default();
        for at in seconds {
            for _ in 0..5 {
                core.put_accepted("t", 100);
                core.put_finished(Duration::from_millis(4), true);
            }
            core.record_get("t", "g", 2, 200);
            core.record_get("t", "g", 0, 0);
            core.put_accepted("SCHEDULE_TOPIC_XXXX", 100);
            stats.add(&core.take(), second(start, at));
            stats.sample(second(start, at), NOON);
        }
    }

    #[test]
    fn rates_are_of_ten_sixty_and_six_hundred_seconds() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        run(&mut stats, start, 0..700);
        assert_eq!(info(&stats, "putTps"), "6.0 6.0 6.0");
        assert_eq!(info(&stats, "getFoundTps"), "1.0 1.0 1.0");
        assert_eq!(info(&stats, "getMissTps"), "1.0 1.0 1.0");
        assert_eq!(info(&stats, "getTotalTps"), "2.0 2.0 2.0");
        assert_eq!(info(&stats, "getTransferredTps"), "2.0 2.0 2.0");
        for at in 700..705 {
            stats.sample(second(start, at), NOON);
        }
        assert_eq!(info(&stats, "putTps"), "3.0 5.5 5.95");
    }

    #[test]
    fn rate_windows_are_independent_of_the_sampling_interval() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        run(&mut stats, start, 0..60);
        for at in [70, 80, 90, 100] {
            stats.sample(second(start, at), NOON);
        }
        assert_eq!(info(&stats, "putTps"), "0.0 1.9 3.54");
        run(&mut stats, start, 101..104);
        assert_eq!(
            info(&stats, "putTps").split(' ').next(),
            Some("1.3846153846153846"),
            "18 in 13 s"
        );
    }

    #[test]
    fn rates_are_reported_before_their_windows_are_full() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        assert_eq!(info(&stats, "putTps"), "0.0 0.0 0.0");
        run(&mut stats, start, 0..3);
        assert_eq!(info(&stats, "putTps"), "6.0 6.0 6.0");
    }

    #[test]
    fn totals_sizes_and_uptime_are_reported() {
        let mut stats = BrokerStats::new("C", NOON - 93_784_000);
        assert_eq!(info(&stats, "putMessageAverageSize"), "0.0");
        run(&mut stats, Instant::now(), 0..2);
        assert_eq!(info(&stats, "putMessageTimesTotal"), "12");
        assert_eq!(info(&stats, "putMessageSizeTotal"), "1200");
        assert_eq!(info(&stats, "putMessageAverageSize"), "100.0");
        assert_eq!(info(&stats, "runtime"), "[ 1 days, 2 hours, 3 minutes, 4 seconds ]");
    }

    #[test]
    fn latencies_shown_are_those_of_the_last_whole_minute() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        run(&mut stats, start, 0..61);
        assert!(info(&stats, "putMessageDistributeTime").contains("[0~10ms]:305 "));
        assert_eq!(info(&stats, "putLatency99"), "4.00");
        assert_eq!(info(&stats, "putMessageEntireTimeMax"), "4");
        for at in 61..122 {
            stats.sample(second(start, at), NOON);
        }
        assert!(info(&stats, "putMessageDistributeTime").contains("[0~10ms]:0 "));
    }

    #[test]
    fn daily_counts_roll_over_at_local_midnight_and_exclude_system_topics() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        run(&mut stats, start, 0..1);
        let midnight = NOON + DAY_MS / 2;
        stats.sample(second(start, 1), midnight - 1);
        assert_eq!(
            (
                info(&stats, "msgPutTotalTodayMorning"),
                info(&stats, "msgPutTotalTodayNow")
            ),
            ("0".into(), "5".into())
        );
        stats.sample(second(start, 2), midnight);
        assert_eq!(info(&stats, "msgPutTotalTodayMorning"), "5");
        assert_eq!(info(&stats, "msgGetTotalTodayMorning"), "2");
        stats.sample(second(start, 3), midnight - 1);
        stats.sample(second(start, 4), midnight);
        assert_eq!(
            info(&stats, "msgPutTotalYesterdayMorning"),
            "0",
            "setting the clock back does not roll the day over twice"
        );
        stats.sample(second(start, 5), midnight + DAY_MS);
        assert_eq!(info(&stats, "msgPutTotalYesterdayMorning"), "5");
    }

    #[test]
    fn items_have_apaches_keys() {
        let start = Instant::now();
        let mut stats = BrokerStats::new("C", NOON);
        run(&mut stats, start, 0..61);
        assert!((stats.topic_put_tps("t") - 5.0).abs() < 1e-9);
        assert!((stats.group_get_tps("g", "t") - 2.0).abs() < 1e-9);
        let minute = |name, key| stats.windows(name, key).unwrap().minute.sum;
        assert_eq!(minute(StatName::BROKER_PUT_NUMS, "C"), 360);
        assert_eq!(minute(StatName::BROKER_PUT_NUMS_WITHOUT_SYSTEM_TOPIC, "C"), 300);
        assert_eq!(minute(StatName::TOPIC_PUT_SIZE, "t"), 30_000);
        stats.forget_topic("t");
        assert_eq!(stats.windows(StatName::GROUP_GET_NUMS, "t@g"), None);
    }

    impl BrokerStats {
        fn add(&mut self, delta: &StatsDelta, now: Instant) {
            self.add_totals(delta);
            delta.counts().for_each(|count| self.add_count(count, now));
        }
    }
}
