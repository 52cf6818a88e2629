//! The metrics of a standalone proxy, exported with the broker's exporters.

use crate::exporter::{Monitored, health_of, write_process};
use broker::config::parse_labels;
use broker::metrics::MetricFilter;
use broker::metrics::page::{Encoder, Kind, Page};
use broker::metrics::source::Source;
use console::Health;
use proxy::config::MetricsOptions;
use proxy::server::status::Status;
use remoting::published::Published;
use runtime::background::BackgroundService;

/// No metric has more than a few series.
const SERIES_MAX: usize = 16;

/// Starts the configured exporter. A failure is logged, and does not prevent the proxy from starting.
#[must_use]
pub(crate) fn start_in_background(options: MetricsOptions, published: Published<Status>) -> Option<BackgroundService> {
    start(options, published).unwrap_or_else(|error| {
        tracing::error!(
            error,
            "failed to start the proxy's metrics exporter; continuing without metrics"
        );
        None
    })
}

fn start(options: MetricsOptions, published: Published<Status>) -> Result<Option<BackgroundService>, String> {
    let label = |name: &str, value: String| (name.to_owned(), value);
    let mut labels = vec![
        label("cluster", options.cluster),
        label("node_id", options.name.unwrap_or_else(runtime::machine::host_name)),
        label("node_type", "proxy".to_owned()),
        label("proxy_mode", "cluster".to_owned()),
    ];
    labels.extend(parse_labels(&options.labels).map_err(|problem| format!("metricsLabel {problem}"))?);
    let source = ProxyMetrics { labels, published };
    crate::exporter::start(options.exporter, source)
}

struct ProxyMetrics {
    labels: Vec<(String, String)>,
    published: Published<Status>,
}

impl Monitored for ProxyMetrics {
    fn health(&self) -> Health {
        health_of(&self.published, |status| &status.unready)
    }
}

impl Source for ProxyMetrics {
    async fn encode<E: Encoder>(
        &self,
        filter: &MetricFilter,
        create: impl FnOnce(&[(String, String)]) -> E,
    ) -> Option<E> {
        let mut encoder = create(&self.labels);
        let mut page = Page::new(&mut encoder, SERIES_MAX, filter);
        page.gauge("rocketmq_proxy_up", "1 while the proxy runs", 1_i64);
        write_process(&mut page, &self.health());
        broker::metrics::memory::write(&mut page, &proxy::memory_usage());
        if let Some(status) = self.published.latest() {
            page.gauge("ringmq_proxy_clients", "Known gRPC clients", status.clients);
            page.gauge(
                "ringmq_proxy_calls_in_flight",
                "gRPC calls in flight",
                status.calls_in_flight,
            );
            page.metric("ringmq_proxy_calls_total", Kind::Counter, "gRPC calls", |series| {
                series.put(&[], status.calls);
            });
            let reachable = i64::from(status.reaches_name_server);
            page.gauge(
                "ringmq_proxy_name_server_reachable",
                "1 while a name server responds",
                reachable,
            );
        }
        Some(encoder)
    }
}
