//! Metrics as lines of the log: `metricsExporterType=LOG`.

use crate::metrics::{Questions, Wanted};
use config::{BrokerConfig, ExporterType};
use runtime::beside::BackgroundService;
use runtime::sync::{Either, race};
use std::time::Duration;

/// Writes them again and again on a thread of its own, if the configuration says so.
#[must_use]
pub fn beside(config: &BrokerConfig, questions: &Questions) -> Option<BackgroundService> {
    if config.metrics_exporter_type != ExporterType::Log {
        return None;
    }
    let interval = Duration::from_millis(config.metric_logging_interval_ms);
    let questions = questions.clone();
    let started = BackgroundService::start("metrics", move |life| async move {
        match race(life.started(), write_for_ever(&questions, interval)).await {
            Either::First(()) | Either::Second(()) => Ok(()),
        }
    });
    started
        .inspect_err(|problem| tracing::error!(%problem, "no metrics are written into the log"))
        .ok()
}

async fn write_for_ever(questions: &Questions, interval: Duration) {
    loop {
        runtime::sleep(interval).await;
        write(questions).await;
    }
}

/// A line for each series, without the lines that explain them.
async fn write(questions: &Questions) {
    let wanted = Wanted::default();
    if let Some(figures) = questions.figures(wanted.clone()).await {
        let page = figures.page(&wanted);
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            tracing::info!(target: "metrics", "{line}");
        }
    }
}
