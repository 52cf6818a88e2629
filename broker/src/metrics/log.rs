//! Exports metrics to the log: `metricsExporterType=LOG`.

use crate::metrics::{MetricFilter, Monitor};
use config::{BrokerConfig, ExporterType};
use runtime::background::BackgroundService;
use runtime::sync::{Either, race};
use std::convert::Infallible;
use std::time::Duration;

/// Starts a thread that logs the metrics periodically, if this exporter is configured.
#[must_use]
pub fn start_in_background(config: &BrokerConfig, monitor: &Monitor) -> Option<BackgroundService> {
    if config.metrics_exporter_type != ExporterType::Log {
        return None;
    }
    let interval = Duration::from_millis(config.metric_logging_interval_ms);
    let monitor = monitor.clone();
    let started = BackgroundService::start("metrics", move |control| async move {
        match race(control.started(), write_periodically(&monitor, interval)).await {
            Either::First(()) | Either::Second(()) => Ok::<(), Infallible>(()),
        }
    });
    started
        .inspect_err(
            |problem| tracing::error!(error = %problem, "failed to start the log exporter; metrics will not be logged"),
        )
        .ok()
}

async fn write_periodically(monitor: &Monitor, interval: Duration) {
    loop {
        runtime::sleep(interval).await;
        write(monitor).await;
    }
}

/// Logs one line per series, without the HELP and TYPE lines.
async fn write(monitor: &Monitor) {
    let filter = MetricFilter::default();
    if let Some(snapshot) = monitor.snapshot(filter.clone()).await {
        let page = snapshot.page(&filter);
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            tracing::info!(target: "metrics", "{line}");
        }
    }
}
