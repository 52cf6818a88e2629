//! Metrics sent to an OpenTelemetry collector: `metricsExporterType=OTLP_GRPC`.
//!
//! A thread of its own asks the broker now and then and sends what it hears, by gRPC, a part at a time. What a collector does not take is not
//! kept: the next round has the same counters, further on.

use crate::metrics::otlp::{ExportResponse, Requests};
use crate::metrics::{Questions, Wanted};
use bytes::Bytes;
use config::collector::{Target, parse_headers};
use config::{BrokerConfig, ExporterType};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2::{self, SendRequest};
use prost::Message as _;
use proxy::grpc::PREFIX;
use remoting::{HttpStream, HttpTasks};
use runtime::TcpStream;
use runtime::beside::BackgroundService;
use runtime::sync::{Either, race};
use runtime::tls::Outgoing;
use std::time::Duration;

/// Bytes of an answer; it says what was wrong, if anything.
const ANSWER_MAX: usize = 64 * 1024;

/// Sends them again and again on a thread of its own, if the configuration says so.
#[must_use]
pub fn beside(config: &BrokerConfig, questions: &Questions) -> Option<BackgroundService> {
    if config.metrics_exporter_type != ExporterType::OtlpGrpc {
        return None;
    }
    // Both were checked when the configuration was read; without an address nothing is sent, as in RocketMQ.
    let target = Target::parse(config.metrics_grpc_exporter_target.as_deref()?).ok()?;
    let headers = parse_headers(&config.metrics_grpc_exporter_header).ok()?;
    let mut sender = Sender {
        target,
        headers,
        questions: questions.clone(),
        interval: Duration::from_millis(config.metric_grpc_interval_ms),
        patience: Duration::from_millis(config.metric_grpc_timeout_ms),
        points_max: config.metrics_batch_max,
        start_ms: runtime::wall_clock_ms(),
        connection: None,
    };
    let started = BackgroundService::start("metrics", move |life| async move {
        match race(life.started(), sender.send_for_ever()).await {
            Either::First(()) | Either::Second(()) => Ok(()),
        }
    });
    started
        .inspect_err(|problem| tracing::error!(%problem, "no metrics are sent"))
        .ok()
}

struct Sender {
    target: Target,
    headers: HeaderMap,
    questions: Questions,
    interval: Duration,
    /// How long a request may take.
    patience: Duration,
    points_max: usize,
    start_ms: i64,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl Sender {
    async fn send_for_ever(&mut self) {
        let mut told = None;
        loop {
            runtime::sleep(self.interval).await;
            let outcome = self.send_all().await;
            let collector = format_args!("{}:{}", self.target.host, self.target.port).to_string();
            match &outcome {
                Ok(()) if told.is_some() => tracing::info!(collector, "metrics are sent again"),
                Err(problem) if told.as_ref() != Some(problem) => {
                    tracing::warn!(collector, %problem, "the collector has not taken the metrics; the next round has all of them");
                }
                _ => {}
            }
            told = outcome.err();
        }
    }

    async fn send_all(&mut self) -> Result<(), String> {
        let wanted = Wanted::default();
        // Nothing is known while the broker starts or stops.
        let Some(figures) = self.questions.figures(wanted.clone()).await else {
            return Ok(());
        };
        let mut requests = Requests::new(
            &figures.common_labels(),
            (self.start_ms, figures.now_ms),
            self.points_max,
        );
        figures.write(&mut requests, &wanted);
        drop(figures);
        for request in requests.finish() {
            let sent = runtime::timeout(self.patience, self.send(request)).await;
            let late = |_late| Err(format!("no answer within {} ms", self.patience.as_millis()));
            if let Err(problem) = sent.unwrap_or_else(late) {
                // Whatever it was, the next round begins with a connection that works.
                self.connection = None;
                return Err(problem);
            }
        }
        Ok(())
    }

    async fn send(&mut self, message: Bytes) -> Result<(), String> {
        let mut connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let mut request = Request::post(self.target.uri.clone())
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(message))
            .map_err(|error| error.to_string())?;
        request.headers_mut().extend(self.headers.clone());
        let answer = connection.send_request(request).await.map_err(told)?;
        self.connection = Some(connection);
        let (head, body) = answer.into_parts();
        if !head.status.is_success() {
            return Err(format!(
                "it answers HTTP {}; is it a collector's gRPC port?",
                head.status
            ));
        }
        let body = Limited::new(body, ANSWER_MAX)
            .collect()
            .await
            .map_err(|error| error.to_string())?;
        // An answer without message has its status in its header.
        judge(body.trailers().unwrap_or(&head.headers))?;
        let message = body.to_bytes();
        let said =
            ExportResponse::decode(message.get(PREFIX..).unwrap_or_default()).map_err(|error| error.to_string())?;
        match said.partial.filter(|partial| partial.rejected > 0) {
            Some(partial) => Err(format!("it refuses {} values: {}", partial.rejected, partial.why)),
            None => Ok(()),
        }
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let Target {
            host, port, is_secure, ..
        } = &self.target;
        let address = remoting::address::resolve(&format!("{host}:{port}")).await;
        let address = address.map_err(|error| error.to_string())?;
        let outgoing = if *is_secure {
            remoting::tls::for_external_server(host, "h2")?
        } else {
            Outgoing::Plain
        };
        let stream = TcpStream::connect_with(address, outgoing)
            .await
            .map_err(|error| error.to_string())?;
        let (connection, work) = http2::handshake(HttpTasks, HttpStream::new(stream))
            .await
            .map_err(told)?;
        // Its end is told to whoever sends next.
        drop(runtime::spawn(work));
        Ok(connection)
    }
}

/// gRPC's status, from the last lines of an answer.
fn judge(trailers: &HeaderMap) -> Result<(), String> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        Some(status) => Err(format!(
            "it answers gRPC status {status}: {}",
            text("grpc-message").unwrap_or_default()
        )),
        None => Err("it answers without a gRPC status; is it a collector's gRPC port?".to_owned()),
    }
}

/// An error of hyper with its cause, which it keeps to itself.
fn told(error: hyper::Error) -> String {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    format!("{error}{}", cause.unwrap_or_default())
}
