//! The metrics of a controller or name server, exported with the broker's exporters. A controller's have RocketMQ's
//! names and labels.

use crate::exporter::{Monitored, health_of, write_process};
use broker::config::parse_labels;
use broker::metrics::MetricFilter;
use broker::metrics::page::{Encoder, Kind, Label, Page, Series};
use broker::metrics::source::Source;
use console::Health;
use controller::state::metrics::{GroupMetrics, LATENCY_BOUNDS, Metrics, Outcomes};
use namesrv::status::{NameServerStatus, Status};
use proxy::config::Exporter;
use remoting::config_table::Settings;
use remoting::published::Published;
use runtime::background::BackgroundService;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

/// Maximum number of series per metric.
const SERIES_MAX: usize = 50_000;

/// Starts the configured exporter. A failure is logged, and does not prevent the controller from starting.
#[must_use]
pub fn start_in_background(settings: &Settings, published: Published<Status>) -> Option<BackgroundService> {
    let started = options(settings).and_then(|options| match options {
        Some(Options { exporter, labels }) => crate::exporter::start(exporter, ControllerMetrics { published, labels }),
        None => Ok(None),
    });
    started.unwrap_or_else(|error| {
        tracing::error!(
            error,
            "failed to start the controller's metrics exporter; continuing without metrics"
        );
        None
    })
}

#[derive(Debug, PartialEq, Eq)]
struct Options {
    exporter: Exporter,
    labels: Vec<(String, String)>,
}

fn options(settings: &Settings) -> Result<Option<Options>, String> {
    let millis = |key| {
        let millis: NonZeroU32 = parsed(settings, key, "a positive number")?;
        Ok::<_, String>(Duration::from_millis(millis.get().into()))
    };
    let exporter = match settings.text("metricsExporterType").to_ascii_uppercase().as_str() {
        "DISABLE" | "" => return Ok(None),
        "PROM" => {
            let host_key = match settings.text("metricsPromExporterHost") {
                "" => "bindAddress",
                _ => "metricsPromExporterHost",
            };
            let host = parsed(settings, host_key, "an IP address")?;
            let listen = SocketAddr::new(host, parsed(settings, "metricsPromExporterPort", "a port")?);
            Exporter::Prometheus { listen }
        }
        "OTLP_GRPC" => Exporter::Collector {
            target: settings.text("metricsGrpcExporterTarget").to_owned(),
            headers: settings.text("metricsGrpcExporterHeader").to_owned(),
            interval: millis("metricGrpcExporterIntervalInMills")?,
            request_timeout: millis("metricGrpcExporterTimeOutInMills")?,
            in_delta: parsed(settings, "metricsInDelta", "true or false")?,
        },
        "LOG" => Exporter::Log {
            interval: millis("metricLoggingExporterIntervalInMills")?,
        },
        other => {
            return Err(format!(
                "metricsExporterType={other} is not DISABLE, PROM, OTLP_GRPC or LOG"
            ));
        }
    };
    let labels = parse_labels(settings.text("metricsLabel")).map_err(|problem| format!("metricsLabel {problem}"))?;
    Ok(Some(Options { exporter, labels }))
}

fn parsed<T: FromStr>(settings: &Settings, key: &str, expected: &str) -> Result<T, String> {
    let text = settings.text(key);
    let value = text.to_ascii_lowercase().parse();
    value.map_err(|_error| format!("{key}={text} is not {expected}"))
}

struct ControllerMetrics {
    published: Published<Status>,
    /// `metricsLabel`.
    labels: Vec<(String, String)>,
}

impl Monitored for ControllerMetrics {
    fn health(&self) -> Health {
        health_of(&self.published, |status| &status.unready)
    }
}

impl Source for ControllerMetrics {
    async fn encode<E: Encoder>(
        &self,
        filter: &MetricFilter,
        create: impl FnOnce(&[(String, String)]) -> E,
    ) -> Option<E> {
        let status = self.published.latest()?;
        let metrics = status.controller.as_ref();
        // A configured label replaces a built-in one, since a series cannot have a label twice.
        let mut labels = metrics.map(|metrics| metrics.labels.clone()).unwrap_or_default();
        labels.retain(|(name, _value)| self.labels.iter().all(|(other, _value)| other != name));
        labels.extend_from_slice(&self.labels);
        let mut encoder = create(&labels);
        let mut page = Page::new(&mut encoder, SERIES_MAX, filter);
        write_process(&mut page, &self.health());
        if let Some(names) = &status.names {
            write_name_server(&mut page, names);
        }
        if let Some(has_majority) = status.has_majority {
            let help = "1 while the controller leads or follows a leader";
            page.gauge("ringmq_controller_has_majority", help, i64::from(has_majority));
        }
        if let Some(metrics) = metrics {
            write_state(&mut page, metrics);
            write_operations(&mut page, metrics);
        }
        Some(encoder)
    }
}

fn write_name_server(page: &mut Page<'_>, names: &NameServerStatus) {
    page.gauge("ringmq_namesrv_brokers", "Registered brokers", names.brokers);
    page.gauge("ringmq_namesrv_connections", "Open connections", names.connections.open);
    let help = "Connections refused because of the limit";
    page.metric(
        "ringmq_namesrv_connections_refused_total",
        Kind::Counter,
        help,
        |series| {
            series.put(&[], names.connections.refused);
        },
    );
}

fn write_state(page: &mut Page<'_>, metrics: &Metrics) {
    page.gauge(
        "role",
        "Raft role: 1 candidate, 2 follower, 3 leader",
        metrics.role as i64,
    );
    if let Some(bytes) = metrics.disk_usage {
        page.gauge("dledger_disk_usage_bytes", "Size of the controller's store", bytes);
    }
    page.metric(
        "active_broker_num",
        Kind::Gauge,
        "Brokers that send heartbeats",
        |series| {
            for group in &metrics.groups {
                if let Some(active) = group.active_brokers {
                    series.put(&labels_of(group), active);
                }
            }
        },
    );
    page.metric("election_total", Kind::Counter, "Elections of a master", |series| {
        for group in &metrics.groups {
            let [cluster, set] = labels_of(group);
            let Outcomes { succeeded, failed } = group.elections;
            for (result, count) in [("new_master_elected", succeeded), ("no_master_elected", failed)] {
                series.put(&[cluster, set, ("election_result", result)], count);
            }
        }
    });
}

fn labels_of(group: &GroupMetrics) -> [Label<'_>; 2] {
    [("cluster", &group.cluster), ("broker_set", &group.broker_name)]
}

fn write_operations(page: &mut Page<'_>, metrics: &Metrics) {
    page.metric("request_total", Kind::Counter, "Requests", |series| {
        for (name, requests) in &metrics.requests {
            put_outcomes(
                series,
                ("request_type", name),
                "request_handle_status",
                requests.outcomes,
            );
        }
    });
    page.metric(
        "request_latency_microseconds",
        Kind::Histogram,
        "Request latency",
        |series| {
            for (name, requests) in &metrics.requests {
                series.histogram(&[("request_type", name)], &LATENCY_BOUNDS, 1.0, &requests.latency);
            }
        },
    );
    let append = ("dledger_operation", "append");
    page.metric("dledger_op_total", Kind::Counter, "Appends to the Raft log", |series| {
        put_outcomes(series, append, "dLedger_operation_status", metrics.appends.outcomes);
    });
    page.metric(
        "dledger_op_latency_microseconds",
        Kind::Histogram,
        "Commit latency",
        |series| {
            series.histogram(&[append], &LATENCY_BOUNDS, 1.0, &metrics.appends.latency);
        },
    );
}

fn put_outcomes(series: &mut Series<'_>, operation: Label<'_>, status_label: &str, outcomes: Outcomes) {
    series.put(&[operation, (status_label, "success")], outcomes.succeeded);
    series.put(&[operation, (status_label, "failed")], outcomes.failed);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options_of(exporter: &str, line: &str) -> Result<Option<Options>, String> {
        let mut settings = namesrv::config::CONTROLLER_TABLE.defaults();
        settings
            .read_file("c.conf", format!("metricsExporterType={exporter}\n{line}"))
            .unwrap();
        options(&settings)
    }

    #[test]
    fn every_controller_metrics_key_changes_the_exporter() {
        for (exporter, line) in [
            ("PROM", "metricsPromExporterPort=7"),
            ("PROM", "metricsPromExporterHost=::1"),
            ("PROM", "bindAddress=127.0.0.1"),
            ("LOG", "metricsLabel=zone:a"),
            ("LOG", "metricLoggingExporterIntervalInMills=7"),
            ("OTLP_GRPC", "metricsGrpcExporterTarget=http://127.0.0.1:7"),
            ("OTLP_GRPC", "metricsGrpcExporterHeader=a:b"),
            ("OTLP_GRPC", "metricGrpcExporterIntervalInMills=7"),
            ("OTLP_GRPC", "metricGrpcExporterTimeOutInMills=7"),
            ("OTLP_GRPC", "metricsInDelta=true"),
        ] {
            assert_ne!(
                options_of(exporter, line).unwrap(),
                options_of(exporter, "").unwrap(),
                "{line}"
            );
        }
        assert_eq!(options_of("DISABLE", ""), Ok(None));
    }

    #[test]
    fn an_invalid_controller_metrics_value_is_named() {
        let error = options_of("LOG", "metricLoggingExporterIntervalInMills=0").unwrap_err();
        assert_eq!(error, "metricLoggingExporterIntervalInMills=0 is not a positive number");
        assert!(options_of("other", "").is_err());
    }
}
