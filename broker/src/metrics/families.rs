//! The name, labels and help text of every metric. Runs on the thread that requested the metrics.
//!
//! Names match the Prometheus output of Apache RocketMQ 5.5.0, including unit suffixes. RingMQ's own metrics start with
//! `ringmq_`.

use crate::metrics::lag::Lag;
use crate::metrics::page::{Encoder, Kind, Label, Page, Series};
use crate::metrics::quotas;
use crate::metrics::snapshot::{Part, is_implicit};
use crate::metrics::text::Text;
use crate::metrics::{MetricFilter, Snapshot};
use metadata::limits::Usage;
use protocol::model::names::{
    DLQ_PREFIX, RETRY_PREFIX, SCHEDULE_TOPIC, SYSTEM_GROUP_PREFIX, TIMER_TOPIC, TRANS_HALF_TOPIC, is_system_topic,
};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::histogram::Histogram;
use stats::counters::{COMMIT_BOUNDS_S, GroupCounters, SIZE_BOUNDS};
use stats::responses::RESPONSE_BOUNDS_US;
use stats::stages::STAGE_BOUNDS_US;
use std::collections::BTreeMap;

const US_IN_MS: f64 = 1_000.0;
/// RocketMQ adds these labels to every store series.
const LOCAL: [Label<'static>; 2] = [("storage_medium", "disk"), ("storage_type", "local")];

/// A metric's name, its help text and the function that extracts its value.
type Family<T> = (&'static str, &'static str, T);
type GroupFamily = Family<fn(&GroupCounters) -> u64>;
type UsageFamily = Family<fn(&Usage) -> usize>;
type LagFamily<'a> = Family<(&'a dyn Fn(&Lag) -> i64, OfLiteTopics)>;

/// Whether some metrics are enabled, the parts of the snapshot that they read, and the function that writes them. That
/// function must begin each metric even while those parts are empty.
type Section = (bool, &'static [Part], fn(&Snapshot, &mut Page<'_>));

/// The value that a lag metric has for the groups of lite topics.
enum OfLiteTopics {
    Count,
    Age,
    Nothing,
}

impl Snapshot {
    /// Renders the selected metrics in the Prometheus text format.
    #[must_use]
    pub fn page(&self, filter: &MetricFilter) -> String {
        let mut text = Text::new(&self.common_labels());
        self.write(&mut text, filter);
        text.finish()
    }

    /// The labels that every series has.
    #[must_use]
    pub fn common_labels(&self) -> Vec<(String, String)> {
        let config = &self.settings.config;
        let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let mut common = vec![
            label("cluster", &config.broker_cluster_name),
            label("node_id", &config.broker_name),
            label("node_type", "broker"),
        ];
        // Validated when the configuration was loaded.
        common.extend(config::parse_labels(&config.metrics_label).unwrap_or_default());
        common
    }

    /// Writes the selected metrics to an encoder.
    pub fn write(&self, encoder: &mut dyn Encoder, filter: &MetricFilter) {
        let mut page = Page::new(encoder, self.settings.config.metrics_cardinality_max, filter);
        for (_is_enabled, _parts, write) in self.sections() {
            write(self, &mut page);
        }
    }

    /// The parts that must be gathered for the selected metrics.
    pub(super) fn needed_parts(&self, filter: &MetricFilter) -> Vec<Part> {
        let selected = self
            .sections()
            .filter(|(.., write)| filter.selects_any(|page| write(self, page)));
        selected
            .flat_map(|(_is_enabled, parts, _write)| parts)
            .copied()
            .collect()
    }

    /// The enabled sections, in the order of the page.
    fn sections(&self) -> impl Iterator<Item = Section> {
        let config = &self.settings.config;
        let sections: [Section; _] = [
            (config.enable_stats_metrics, &[], Self::stats),
            (config.enable_request_metrics, &[Part::Counters], Self::requests),
            (config.enable_connection_metrics, &[Part::Clients], Self::connections),
            (true, &[Part::Losses], Self::unread_losses),
            (config.enable_lag_and_dlq_metrics, &[Part::Lag], Self::lag),
            (config.enable_lag_and_dlq_metrics, &[Part::Counters], Self::unconsumed),
            (config.enable_transaction_metrics, &[Part::Counters], Self::transactions),
            (config.enable_remoting_metrics, &[], Self::rpc_latency),
            (config.enable_remoting_metrics, &[], Self::stages),
            (config.enable_message_store_metrics, &[], Self::store),
            (
                config.enable_message_store_metrics,
                &[Part::Counters],
                Self::received_timers,
            ),
            (true, &[], Self::ringmq_metrics),
            (true, &[Part::Quotas], |all, page| quotas::write(page, &all.quotas)),
            (true, &[Part::Tiered], Self::tiered),
            (true, &[], |all, page| super::memory::write(page, &all.memory)),
            (true, &[Part::Limits], Self::limits),
        ];
        sections.into_iter().filter(|(is_enabled, ..)| *is_enabled)
    }

    fn tiered(&self, page: &mut Page<'_>) {
        if let Some((report, requests)) = &self.tiered {
            super::tiered::write(page, report, requests);
        }
    }

    /// Written last, so that it covers the truncation of all other metrics.
    fn limits(&self, page: &mut Page<'_>) {
        let metrics: [UsageFamily; 2] = [
            ("ringmq_limit_used", "Objects that count against a limit", |usage| {
                usage.used
            }),
            ("ringmq_limit_max", "Number of objects that a limit allows", |usage| {
                usage.max
            }),
        ];
        for (name, help, value) in metrics {
            page.metric(name, Kind::Gauge, help, |series| {
                for usage in &self.limits {
                    series.put(&[("limit", usage.limit.name())], value(usage));
                }
            });
        }
        let truncated = page.take_truncated();
        let help = "Series of a metric that are not exported because of metricsOtelCardinalityLimit";
        page.metric("ringmq_metric_series_dropped", Kind::Gauge, help, |series| {
            for (metric, count) in &truncated {
                series.put(&[("metric", metric)], *count);
            }
        });
    }

    fn stats(&self, page: &mut Page<'_>) {
        let permission = self.settings.permission;
        page.gauge("rocketmq_broker_permission", "Broker permission", i64::from(permission));
        page.gauge("rocketmq_topic_number", "Number of topics", self.topics);
        page.gauge(
            "rocketmq_consumer_group_number",
            "Number of consumer groups",
            self.groups,
        );
    }

    fn message_type(&self, topic: &str) -> &str {
        match topic {
            SCHEDULE_TOPIC | TIMER_TOPIC => "delay",
            TRANS_HALF_TOPIC => "transaction",
            _ => self.message_types.get(topic).map_or("normal", String::as_str),
        }
    }

    fn requests(&self, page: &mut Page<'_>) {
        let each_topic = |put: &mut dyn FnMut(&[Label<'_>], &Histogram<6>)| {
            for (topic, counters) in self
                .counters
                .iter()
                .filter(|(_topic, counters)| counters.sizes.count() > 0)
            {
                let kind = self.message_type(topic);
                let labels = [
                    ("topic", &**topic),
                    ("message_type", kind),
                    ("is_system", bool_label(is_system_topic(topic))),
                ];
                put(&labels, &counters.sizes);
            }
        };
        page.metric(
            "rocketmq_messages_in_total",
            Kind::Counter,
            "Messages stored",
            |series| {
                each_topic(&mut |labels, sizes| series.put(labels, sizes.count()));
            },
        );
        page.metric(
            "rocketmq_throughput_in_total",
            Kind::Counter,
            "Bytes of messages stored",
            |series| {
                each_topic(&mut |labels, sizes| series.put(labels, sizes.sum()));
            },
        );
        page.metric(
            "rocketmq_message_size",
            Kind::Histogram,
            "Size of stored messages in bytes",
            |series| {
                each_topic(&mut |labels, sizes| series.histogram(labels, &SIZE_BOUNDS, 1.0, sizes));
            },
        );
        let delivered: [GroupFamily; 2] = [
            (
                "rocketmq_messages_out_total",
                "Messages delivered to consumers",
                |group| group.messages,
            ),
            (
                "rocketmq_throughput_out_total",
                "Bytes of messages delivered to consumers",
                |group| group.bytes,
            ),
        ];
        for (name, help, value) in delivered {
            page.metric(name, Kind::Counter, help, |series| self.by_group(series, value));
        }
        for (name, help, code) in [
            (
                "rocketmq_topic_create_execution_time_milliseconds",
                "Time to create or update a topic",
                RequestCode::UPDATE_AND_CREATE_TOPIC,
            ),
            (
                "rocketmq_consumer_group_create_execution_time_milliseconds",
                "Time to create or update a consumer group",
                RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            ),
        ] {
            page.metric(name, Kind::Histogram, help, |series| {
                let mut by_status: BTreeMap<&str, Histogram<16>> = BTreeMap::new();
                for (kind, latencies) in self
                    .response_times
                    .sorted()
                    .iter()
                    .filter(|(kind, _)| kind.request == code)
                {
                    let status = if kind.response == ResponseCode::SUCCESS {
                        "success"
                    } else {
                        "failure"
                    };
                    by_status.entry(status).or_default().merge(latencies);
                }
                for (status, latencies) in by_status {
                    let labels = [("invocation_status", status), ("is_system", "false")];
                    series.histogram(&labels, &RESPONSE_BOUNDS_US, US_IN_MS, &latencies);
                }
            });
        }
    }

    fn by_group(&self, series: &mut Series<'_>, value: fn(&GroupCounters) -> u64) {
        for (topic, counters) in &self.counters {
            for (group, counters) in &counters.groups {
                let value = value(counters);
                if value > 0 {
                    series.put(&group_labels(topic, group), value);
                }
            }
        }
    }

    fn connections(&self, page: &mut Page<'_>) {
        for (name, help, of_consumers) in [
            ("rocketmq_producer_connections", "Connected producers", false),
            ("rocketmq_consumer_connections", "Connected consumers", true),
        ] {
            page.metric(name, Kind::Gauge, help, |series| {
                for (kind, count) in self
                    .clients
                    .iter()
                    .filter(|(kind, _)| kind.group.is_some() == of_consumers)
                {
                    let (language, version) = (
                        kind.language.to_ascii_lowercase(),
                        kind.version.name().to_ascii_lowercase(),
                    );
                    let mut labels = vec![
                        ("language", language.as_str()),
                        ("version", version.as_str()),
                        ("protocol_type", kind.protocol),
                    ];
                    if let Some(group) = &kind.group {
                        labels.extend([
                            ("consumer_group", group.as_str()),
                            ("consume_mode", kind.mode),
                            ("is_system", bool_label(is_system_group(group))),
                        ]);
                    }
                    series.put(&labels, *count);
                }
            });
        }
    }

    fn unread_losses(&self, page: &mut Page<'_>) {
        let help = "Messages that were deleted or corrupt before the group consumed them";
        page.metric("ringmq_consumer_lost_messages_total", Kind::Counter, help, |series| {
            for ((group, topic), loss) in &self.losses {
                series.put(&group_labels(topic, group), loss.messages);
            }
        });
        // The counter appears with the first loss, which `increase` would miss.
        let help = "Time since the group last lost messages unread";
        page.metric("ringmq_consumer_loss_age_seconds", Kind::Gauge, help, |series| {
            for ((group, topic), loss) in &self.losses {
                series.put(&group_labels(topic, group), loss.age_ms / 1000);
            }
        });
    }

    fn lag(&self, page: &mut Page<'_>) {
        let mut all: BTreeMap<(bool, &str, &str), Lag> = BTreeMap::new();
        for lag in &self.lag {
            all.entry((is_implicit(&lag.topic), &lag.topic, &lag.group))
                .or_default()
                .merge(lag);
        }
        let age = |since: Option<i64>| since.map_or(0, |since| self.now_ms.saturating_sub(since).max(0));
        let metrics: [LagFamily; 5] = [
            (
                "rocketmq_consumer_lag_messages",
                "Messages not yet consumed",
                (&|lag| lag.behind, OfLiteTopics::Count),
            ),
            (
                "rocketmq_consumer_lag_latency_milliseconds",
                "Age of the oldest unconsumed message",
                (&|lag| age(lag.oldest_ms), OfLiteTopics::Age),
            ),
            (
                "rocketmq_consumer_inflight_messages",
                "Messages delivered but not yet acknowledged",
                (&|lag| lag.in_flight, OfLiteTopics::Nothing),
            ),
            (
                "rocketmq_consumer_queueing_latency_milliseconds",
                "Age of the oldest message not yet delivered",
                (&|lag| age(lag.oldest_ready_ms), OfLiteTopics::Nothing),
            ),
            (
                "rocketmq_consumer_ready_messages",
                "Messages not yet delivered",
                (&|lag| lag.behind - lag.in_flight, OfLiteTopics::Count),
            ),
        ];
        for (name, help, (value, of_lite_topics)) in metrics {
            page.metric(name, Kind::Gauge, help, |series| {
                for ((_is_implicit, topic, group), lag) in &all {
                    series.put(&group_labels(topic, group), value(lag));
                }
                match of_lite_topics {
                    OfLiteTopics::Count => {
                        for ((topic, group), count) in &self.lite_lag.counts {
                            series.put(&group_labels(topic, group), *count);
                        }
                    }
                    OfLiteTopics::Age => {
                        for ((topic, group), oldest_ms) in &self.lite_lag.oldest_ms {
                            series.put(&group_labels(topic, group), age(Some(*oldest_ms)));
                        }
                    }
                    OfLiteTopics::Nothing => {}
                }
            });
        }
    }

    /// The messages that became dead letters or expired.
    fn unconsumed(&self, page: &mut Page<'_>) {
        page.metric(
            "rocketmq_send_to_dlq_messages_total",
            Kind::Counter,
            "Messages sent to the dead-letter queue",
            |series| {
                // Export zeros too. Prometheus sees no increase in the first sample of a series, so it would miss the
                // first dead letter.
                for (topic, counters) in &self.counters {
                    for (group, counters) in &counters.groups {
                        series.put(&group_labels(topic, group), counters.dead_letters);
                    }
                }
            },
        );
        page.metric(
            "ringmq_consumer_expired_messages_total",
            Kind::Counter,
            "Messages that reached their topic's message.ttl, or were purged, before the group had consumed them",
            |series| {
                for (topic, counters) in &self.counters {
                    for (group, counters) in counters.groups.iter().filter(|(_group, one)| one.expired > 0) {
                        series.put(&group_labels(topic, group), counters.expired);
                    }
                }
            },
        );
    }

    fn transactions(&self, page: &mut Page<'_>) {
        let by_topic = || self.counters.iter().map(|(topic, all)| (&**topic, &all.transactions));
        let with_commits = || by_topic().filter(|(_topic, ended)| ended.committed.count() > 0);
        page.gauge(
            "rocketmq_half_messages",
            "Open transactions",
            self.store.open_transactions,
        );
        page.metric(
            "rocketmq_commit_messages_total",
            Kind::Counter,
            "Transactions committed",
            |series| {
                for (topic, ended) in with_commits() {
                    series.put(&[("topic", topic)], ended.committed.count());
                }
            },
        );
        page.metric(
            "rocketmq_rollback_messages_total",
            Kind::Counter,
            "Transactions rolled back",
            |series| {
                for (topic, ended) in by_topic().filter(|(_topic, ended)| ended.rolled_back > 0) {
                    series.put(&[("topic", topic)], ended.rolled_back);
                }
            },
        );
        // As in RocketMQ, the values are seconds although the name ends in milliseconds.
        let help = "Seconds from a half message to its commit";
        page.metric(
            "rocketmq_finish_message_latency_milliseconds",
            Kind::Histogram,
            help,
            |series| {
                for (topic, ended) in with_commits() {
                    series.histogram(&[("topic", topic)], &COMMIT_BOUNDS_S, 1.0, &ended.committed);
                }
            },
        );
    }

    fn rpc_latency(&self, page: &mut Page<'_>) {
        let help = "Time from request to response";
        page.metric("rocketmq_rpc_latency_milliseconds", Kind::Histogram, help, |series| {
            for (kind, latencies) in self.response_times.sorted() {
                let name =
                    |name: Option<&str>, code: i32| name.map_or_else(|| code.to_string(), str::to_ascii_lowercase);
                let request = name(kind.request.name(), kind.request.0);
                let response = name(kind.response.name(), kind.response.0);
                let labels = [
                    ("protocol_type", "remoting"),
                    ("request_code", request.as_str()),
                    ("response_code", response.as_str()),
                    ("is_long_polling", bool_label(kind.held)),
                    ("result", if kind.oneway { "oneway" } else { "success" }),
                ];
                series.histogram(&labels, &RESPONSE_BOUNDS_US, US_IN_MS, &latencies);
            }
        });
    }

    fn stages(&self, page: &mut Page<'_>) {
        let help = "Time that sends waited, by stage";
        page.metric("ringmq_send_wait_milliseconds", Kind::Histogram, help, |series| {
            for (stage, waits) in self.stages.iter() {
                let waits = waits.histogram(&STAGE_BOUNDS_US);
                series.histogram(&[("waits_for", stage.name())], &STAGE_BOUNDS_US, US_IN_MS, &waits);
            }
        });
    }

    fn store(&self, page: &mut Page<'_>) {
        let store = &self.store;
        let used = self.disk.map(|disk| disk.total.saturating_sub(disk.available));
        let age = store
            .earliest_ms
            .map(|earliest| u64::try_from(self.now_ms - earliest).unwrap_or(0));
        let late = store
            .next_due_ms
            .map_or(0, |due| self.now_ms.saturating_sub(due).max(0).unsigned_abs());
        for (name, help, value) in [
            ("rocketmq_storage_size_bytes", "Bytes used on the commitlog disk", used),
            (
                "rocketmq_storage_flush_behind_bytes",
                "Commitlog bytes not yet flushed to disk",
                Some(store.flush_behind),
            ),
            (
                "rocketmq_storage_dispatch_behind_bytes",
                "Commitlog bytes not yet indexed",
                Some(store.dispatch_behind),
            ),
            (
                "rocketmq_storage_message_reserve_time_milliseconds",
                "Age of the oldest message",
                age,
            ),
            (
                "rocketmq_timing_messages",
                "Pending timer messages that are loaded in memory",
                Some(store.timers as u64),
            ),
            (
                "rocketmq_timer_dequeue_latency_milliseconds",
                "Time by which the next timer message is overdue",
                Some(late),
            ),
        ] {
            page.metric(name, Kind::Gauge, help, |series| {
                if let Some(value) = value {
                    series.put(&LOCAL, value);
                }
            });
        }
    }

    fn received_timers(&self, page: &mut Page<'_>) {
        let received = self.counters.iter().find(|(topic, _)| &**topic == TIMER_TOPIC);
        page.metric(
            "rocketmq_timer_enqueue_total",
            Kind::Counter,
            "Timer messages received",
            |series| {
                series.put(&LOCAL, received.map_or(0, |(_topic, counters)| counters.sizes.count()));
            },
        );
    }

    fn replication_metrics(&self, page: &mut Page<'_>) {
        page.metric(
            "ringmq_slave_behind_bytes",
            Kind::Gauge,
            "Replication lag of a slave in bytes",
            |series| {
                for (broker_id, bytes) in &self.slave_lag {
                    series.put(&[("broker_id", &broker_id.to_string())], *bytes);
                }
            },
        );
        if let Some(time_ms) = self.recovery_point_ms {
            let behind_ms = u64::try_from(self.now_ms.saturating_sub(time_ms)).unwrap_or(0);
            page.gauge(
                "ringmq_slave_behind_seconds",
                "Time for which this slave may lack its master's writes, also without a connection",
                std::time::Duration::from_millis(behind_ms).as_secs_f64(),
            );
        }
        page.gauge(
            "ringmq_commitlog_end_bytes",
            "End position of the commitlog, summed over all shards",
            self.log_end,
        );
    }

    /// Metrics that alerts need and RocketMQ does not export.
    fn ringmq_metrics(&self, page: &mut Page<'_>) {
        let store = &self.store;
        if let Some(disk) = self.disk {
            page.gauge(
                "ringmq_disk_used_ratio",
                "Usage of the commitlog disk, from 0 to 1",
                disk.used_ratio(),
            );
        }
        page.gauge(
            "ringmq_shards_closed",
            "Shards that reject writes after a failed write or sync, or because the disk is full",
            store.closed_shards,
        );
        page.gauge(
            "ringmq_log_cache_bytes",
            "Memory of the broker's own caches of records, which grow into free memory",
            store.cache_bytes,
        );
        page.counter(
            "ringmq_messages_lost_total",
            "Requested messages that could not be read",
            store.lost,
        );
        if let Some((loss, age)) = self.possible_loss {
            let help = "Time since this broker became master with a log that may lack messages";
            page.metric("ringmq_possible_loss_age_seconds", Kind::Gauge, help, |series| {
                series.put(&[("cause", loss.cause.name())], age.as_secs());
            });
        }
        page.counter(
            "ringmq_pop_messages_expired_total",
            "Popped messages that were neither acknowledged nor fetched again within the retention period",
            store.expired_pops,
        );
        page.gauge(
            "ringmq_is_master",
            "1 on a master, 0 on a slave",
            i64::from(self.is_master),
        );
        page.gauge("ringmq_connections", "Open connections", store.connections);
        page.counter(
            "ringmq_connections_refused_total",
            "Connections closed to keep file descriptors for the store and replication",
            runtime::descriptors::refused_connections(),
        );
        page.counter(
            "ringmq_log_lines_dropped_total",
            "Log lines dropped because standard error was full or closed",
            runtime::output::dropped_log_lines(),
        );
        self.replication_metrics(page);
        page.gauge(
            "ringmq_name_servers_unregistered",
            "Number of name servers that lack this broker's complete registration",
            self.unregistered_name_servers,
        );
        let stalls = runtime::stalls::summary();
        let help = "Times that one task used a serving thread for more than 10 ms of CPU time";
        page.counter("ringmq_stalls_total", help, stalls.stalls);
        let help = "Duration of stalls: used by one task (cpu), or descheduled or blocked (off_cpu)";
        page.metric("ringmq_stall_seconds_total", Kind::Counter, help, |series| {
            series.put(&[("state", "cpu")], stalls.stalled.as_secs_f64());
            series.put(&[("state", "off_cpu")], stalls.paused.as_secs_f64());
        });
        page.metric("ringmq_build_info", Kind::Gauge, "RingMQ version", |series| {
            series.put(&[("version", env!("CARGO_PKG_VERSION"))], 1_i64);
        });
    }
}

fn bool_label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

fn is_system_group(group: &str) -> bool {
    let prefix = group.get(..SYSTEM_GROUP_PREFIX.len());
    prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(SYSTEM_GROUP_PREFIX))
}

fn group_labels<'a>(topic: &'a str, group: &'a str) -> [Label<'a>; 4] {
    let is_retry = topic.starts_with(RETRY_PREFIX) || topic.starts_with(DLQ_PREFIX);
    [
        ("topic", topic),
        ("consumer_group", group),
        ("is_retry", bool_label(is_retry)),
        (
            "is_system",
            bool_label(is_system_topic(topic) || is_system_group(group)),
        ),
    ]
}

#[cfg(test)]
mod tests {
    /// The metric names in RocketMQ 5.5.0's source: broker, store, timers, RocksDB, pop, remoting, proxy, tiered store
    /// and controller.
    const ROCKETMQ: &str = "
        rocketmq_processor_watermark rocketmq_broker_permission rocketmq_topic_number rocketmq_consumer_group_number
        rocketmq_messages_in_total rocketmq_messages_out_total rocketmq_throughput_in_total rocketmq_throughput_out_total rocketmq_message_size
        rocketmq_topic_create_execution_time rocketmq_consumer_group_create_execution_time
        rocketmq_producer_connections rocketmq_consumer_connections
        rocketmq_consumer_lag_messages rocketmq_consumer_lag_latency rocketmq_consumer_inflight_messages rocketmq_consumer_queueing_latency
        rocketmq_consumer_ready_messages rocketmq_send_to_dlq_messages_total
        rocketmq_commit_messages_total rocketmq_rollback_messages_total rocketmq_finish_message_latency rocketmq_half_messages
        rocketmq_storage_size rocketmq_storage_flush_behind_bytes rocketmq_storage_dispatch_behind_bytes rocketmq_storage_message_reserve_time
        rocketmq_timer_enqueue_lag rocketmq_timer_enqueue_latency rocketmq_timer_dequeue_lag rocketmq_timer_dequeue_latency
        rocketmq_timing_messages rocketmq_timer_message_snapshot rocketmq_timer_enqueue_total rocketmq_timer_dequeue_total
        rocketmq_delay_message_latency rocketmq_rocksdb_ rocketmq_pop_ rocketmq_rpc_latency rocketmq_proxy_up rocketmq_tiered_store_
        role dledger_disk_usage active_broker_num request_total dledger_op_total election_total request_latency dledger_op_latency";

    #[test]
    fn the_docs_cover_every_rocketmq_metric() {
        let docs = include_str!("../../../docs/reference/metrics.md");
        for name in ROCKETMQ.split_whitespace() {
            // Its Prometheus output appends the unit to the name.
            let forms = ["`", "_milliseconds`", "_bytes`", "_seconds`", "*`"].map(|end| format!("`{name}{end}"));
            assert!(forms.iter().any(|form| docs.contains(form)), "{name}");
        }
    }

    /// A panel or alert that queries a metric that is not exported would fail silently.
    #[test]
    fn the_dashboard_and_alerts_query_only_exported_metrics() {
        let exported = [
            include_str!("families.rs"),
            include_str!("memory.rs"),
            include_str!("quotas.rs"),
            include_str!("tiered.rs"),
            include_str!("../../../ringmq/src/health_metrics.rs"),
        ]
        .concat();
        let mut queried = 0;
        for text in [
            include_str!("../../../deploy/monitoring/grafana.json"),
            include_str!("../../../deploy/monitoring/alerts.yml"),
            include_str!("../../../docs/reference/metrics.md")
                .split("are not there")
                .next()
                .unwrap(),
        ] {
            let words = text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
            for word in words.filter(|word| word.starts_with("rocketmq_") || word.starts_with("ringmq_")) {
                let name = word.trim_end_matches("_bucket").trim_end_matches("_count");
                let is_exported = |name: &str| exported.contains(&format!("\"{name}\""));
                assert!(is_exported(name) || is_exported(word), "{word}");
                queried += 1;
            }
        }
        assert!(queried > 60, "{queried}");
    }
}
