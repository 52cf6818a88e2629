//! Starts one of the broker's metrics exporters for a program that has no console.

use auth::Credentials;
use broker::config::collector::{Target, parse_headers};
use broker::metrics::page::{Kind, Page};
use broker::metrics::source::Source;
use broker::metrics::text::Text;
use broker::metrics::{MetricFilter, collector, log};
use console::{Access, BoxFuture, CommandError, Health, Rejection, Rules, StillStarting};
use proxy::config::Exporter;
use remoting::published::Published;
use runtime::background::BackgroundService;
use std::net::IpAddr;

/// Maximum number of series in one request to a collector.
const POINTS_MAX: usize = 1000;
const NO_CONSOLE: &str = "only brokers have a console; fix: use the HTTP port of a broker";

/// A source of metrics that also knows the health of its process.
pub(crate) trait Monitored: Source {
    fn health(&self) -> Health;
}

/// The health of a process that publishes its state. `unready` returns why it should receive no new clients.
pub(crate) fn health_of<T>(published: &Published<T>, unready: fn(&T) -> &Vec<String>) -> Health {
    match (published.latest(), published.stuck_for()) {
        (None, _) => Health::Starting,
        (_, Some(age)) => Health::Stalled(format!("the event loop has not responded for {} s", age.as_secs())),
        (Some(status), None) => Health::Serving(unready(&status).clone()),
    }
}

/// Writes the metrics that every process has.
pub(crate) fn write_process(page: &mut Page<'_>, health: &Health) {
    let is_ready = matches!(health, Health::Serving(problems) if problems.is_empty());
    page.gauge("ringmq_ready", "1 while /readyz succeeds", i64::from(is_ready));
    let help = "Tasks that ran for more than 10 ms without yielding";
    page.metric("ringmq_stalls_total", Kind::Counter, help, |series| {
        series.put(&[], runtime::stalls::summary().stalls);
    });
}

pub(crate) fn start(exporter: Exporter, source: impl Monitored) -> Result<Option<BackgroundService>, String> {
    Ok(match exporter {
        Exporter::Prometheus { listen } => {
            let options = console::Options {
                listen: vec![listen],
                retry_bind: true,
            };
            Some(
                console::start_in_background(options, move || MetricsOnly(source))
                    .map_err(|error| error.to_string())?,
            )
        }
        Exporter::Log { interval } => log::start(interval, source),
        Exporter::Collector {
            target,
            headers,
            interval,
            request_timeout,
            in_delta,
        } => {
            let options = collector::Options {
                target: Target::parse(&target)
                    .map_err(|problem| format!("metricsGrpcExporterTarget={target} {problem}"))?,
                headers: parse_headers(&headers).map_err(|problem| format!("metricsGrpcExporterHeader {problem}"))?,
                interval,
                request_timeout,
                points_max: POINTS_MAX,
                in_delta,
            };
            collector::start(options, source)
        }
    })
}

/// Serves only metrics and the health check over HTTP.
struct MetricsOnly<S>(S);

impl<S: Monitored> console::Source for MetricsOnly<S> {
    fn rules(&self) -> Rules {
        Rules {
            access: Access::Off,
            requires_sign_in: false,
            metrics_require_auth: false,
            names: Vec::new(),
        }
    }

    fn metrics(&self, names: Vec<String>) -> BoxFuture<'_, Result<String, StillStarting>> {
        Box::pin(async move {
            let text = self.0.encode(&MetricFilter(names), Text::new).await;
            text.map(Text::finish).ok_or(StillStarting)
        })
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(async { self.0.health() })
    }

    fn sign_in(
        &self,
        _credentials: Credentials,
        _peer: IpAddr,
    ) -> BoxFuture<'_, Result<auth::PasswordWatch, Rejection>> {
        Box::pin(async { Err(NO_CONSOLE.into()) })
    }

    fn may_read_metrics(&self, _credentials: Credentials, _peer: IpAddr) -> BoxFuture<'_, Result<(), Rejection>> {
        Box::pin(async { Err(NO_CONSOLE.into()) })
    }

    fn run_command(
        &self,
        _arguments: Vec<String>,
        _credentials: Option<Credentials>,
        _peer: IpAddr,
    ) -> BoxFuture<'_, Result<console::CommandOutput, CommandError>> {
        let (cause, fix) = (
            "only brokers run commands".to_owned(),
            "use the console of a broker".to_owned(),
        );
        Box::pin(async {
            Err(CommandError {
                cause,
                fix,
                ..CommandError::default()
            })
        })
    }
}
