//! The summary of one run, as shown in tables and JSON.

use crate::load::mix::group_names;
use crate::measure::account::Usage;
use crate::measure::lag::LAGGING;
use crate::measure::verdict::Verdict;
use crate::measure::{GroupTally, Measured, number, percentile_ms};
use crate::options::sizes::Sizes;
use crate::options::slo::{Metric, Slo};
use crate::report::Entry;
use crate::report::machine::Machine;
use crate::self_test::Ceilings;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The generator counts as behind schedule when the p99 of its own delay exceeds this.
pub const LAG_MAX_MS: f64 = 1.0;
/// The generator counts as saturated when its CPU usage per event loop exceeds this fraction.
const BUSY_MAX: f64 = 0.9;

/// The environment in which the results were measured.
#[derive(Clone, Debug, Serialize)]
pub struct Origin {
    /// The generator's machine.
    pub machine: Machine,
    /// The generator's commit.
    pub commit: &'static str,
    /// Versions of the brokers by address.
    pub brokers: BTreeMap<String, String>,
    /// The command line.
    pub command: Vec<String>,
    /// The measured disk and loopback limits. Set with `--self-test`.
    pub ceilings: Option<Ceilings>,
}

/// A latency distribution, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LatencyMs {
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    #[serde(rename = "p99.9")]
    pub p99_9: f64,
    #[serde(rename = "p99.99")]
    pub p99_99: f64,
    pub max: f64,
}

impl LatencyMs {
    /// Summarizes a histogram of microseconds. An empty one yields zeros, because JSON has no NaN.
    #[must_use]
    pub fn of(histogram: &Histogram<u64>) -> LatencyMs {
        let at = |percentile| {
            let value = percentile_ms(histogram, percentile);
            if value.is_nan() { 0.0 } else { value }
        };
        LatencyMs {
            mean: histogram.mean() / 1000.0,
            p50: at(50.0),
            p90: at(90.0),
            p99: at(99.0),
            p99_9: at(99.9),
            p99_99: at(99.99),
            max: number(histogram.max()) / 1000.0,
        }
    }

    fn of_any(histogram: &Histogram<u64>) -> Option<LatencyMs> {
        (!histogram.is_empty()).then(|| LatencyMs::of(histogram))
    }
}

/// Resource usage of the server or the generator.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    /// CPU time per message, in microseconds.
    pub cpu_us_per_message: Option<f64>,
    /// Average number of busy CPUs.
    pub cpus_busy: Option<f64>,
    /// Messages per second of CPU time.
    pub messages_per_second_per_core: Option<f64>,
    /// Read and write system calls per message. io_uring operations are not counted.
    pub io_calls_per_message: Option<f64>,
    pub context_switches_per_message: Option<f64>,
    /// Bytes written to disk per message byte.
    pub write_amplification: Option<f64>,
    /// Flushes of all disks of the machine per message, including those caused by other processes.
    pub disk_flushes_per_message: Option<f64>,
}

impl Cost {
    fn of(usage: Usage, measured: &Measured) -> Cost {
        let messages = number(measured.messages());
        let bytes = number(measured.bytes());
        let per = |count: Option<u64>, of: f64| count.filter(|_count| of > 0.0).map(|count| number(count) / of);
        let cpu = usage.cpu.filter(|_cpu| messages > 0.0).map(|cpu| cpu.as_secs_f64());
        Cost {
            cpu_us_per_message: cpu.map(|cpu| cpu * 1e6 / messages),
            cpus_busy: usage
                .cpu
                .map(|cpu| cpu.as_secs_f64() / measured.time.as_secs_f64().max(1e-9)),
            messages_per_second_per_core: cpu.filter(|cpu| *cpu > 0.0).map(|cpu| messages / cpu),
            io_calls_per_message: per(usage.io_calls, messages),
            context_switches_per_message: per(usage.context_switches, messages),
            write_amplification: per(usage.written_bytes, bytes),
            disk_flushes_per_message: per(usage.disk_flushes, messages),
        }
    }
}

/// An objective and its outcome.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Objective {
    /// The objective in `--slo` syntax.
    pub objective: String,
    /// The measured value.
    pub value: f64,
    pub met: bool,
}

/// A size in the JSON output: either a number, or a string that describes a range or histogram.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum SizeText {
    Bytes(usize),
    Text(String),
}

/// The throughput of a run as a percentage of the machine's limits.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct CeilingPercent {
    /// Body bytes per second relative to sequential disk writes.
    pub disk_write: f64,
    /// Body bytes per second relative to one loopback stream.
    pub loopback: f64,
}

/// The results of one consumer group of the production mix.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GroupSummary {
    pub name: String,
    /// The planned lag; 0 for a group that reads new messages.
    pub planned_lag_ms: f64,
    /// Received messages whose scheduled send time is within the measurement period.
    pub received_messages: u64,
    /// Latency from the scheduled send time to arrival. For the lagging group, this is its lag.
    pub delivery_ms: Option<LatencyMs>,
}

impl GroupSummary {
    fn all(entry: &Entry) -> Vec<GroupSummary> {
        let measured = &entry.measured;
        let Some(lag) = measured.lag else { return Vec::new() };
        let summary = |(index, name)| {
            let tally: Option<&GroupTally> = measured.total.groups.get(index);
            GroupSummary {
                name,
                planned_lag_ms: if index == LAGGING {
                    lag.0.as_secs_f64() * 1000.0
                } else {
                    0.0
                },
                received_messages: tally.map_or(0, |tally| tally.received),
                delivery_ms: tally.and_then(|tally| LatencyMs::of_any(&tally.latency)),
            }
        };
        group_names(&entry.options)
            .into_iter()
            .enumerate()
            .map(summary)
            .collect()
    }
}

/// The results of one run. See docs/reference/mqbench.md for the definitions.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub name: String,
    pub label: String,
    pub mode: &'static str,
    pub protocol: &'static str,
    pub topic: String,
    pub topics: usize,
    pub size: SizeText,
    pub batch: usize,
    pub connections: usize,
    pub depth: usize,
    pub rate: f64,
    pub open_loop: bool,
    pub began_ms: i64,
    pub seconds: f64,
    pub messages: u64,
    pub messages_per_second: f64,
    pub megabytes_per_second: f64,
    pub received_messages: u64,
    pub received_per_second: f64,
    pub caught_up_after_seconds: Option<f64>,
    /// The response time, or the delivery time if nothing was sent.
    pub latency_ms: LatencyMs,
    pub response_ms: Option<LatencyMs>,
    pub service_ms: Option<LatencyMs>,
    pub delivery_ms: Option<LatencyMs>,
    pub acknowledgement_ms: Option<LatencyMs>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupSummary>,
    pub generator_lag_ms: Option<LatencyMs>,
    pub generator_fell_behind: bool,
    pub held_back_requests: u64,
    pub errors: u64,
    pub errors_by_cause: BTreeMap<String, u64>,
    pub statuses: BTreeMap<String, u64>,
    pub server_cpu_seconds_per_million: Option<f64>,
    pub generator_cpu_seconds_per_million: Option<f64>,
    pub server: Option<Cost>,
    pub generator: Option<Cost>,
    pub percent_of_ceiling: Option<CeilingPercent>,
    pub objectives: Vec<Objective>,
    pub verify: Option<Verdict>,
    pub warnings: Vec<String>,
}

impl Summary {
    #[must_use]
    pub fn of(entry: &Entry, ceilings: Option<&Ceilings>) -> Summary {
        let (options, measured) = (&entry.options, &entry.measured);
        let total = &measured.total;
        let seconds = measured.time.as_secs_f64().max(1e-9);
        let [server, generator] =
            [measured.server, measured.own].map(|usage| usage.map(|usage| Cost::of(usage, measured)));
        let megabytes = number(measured.bytes()) / seconds / 1e6;
        let lag = LatencyMs::of_any(&total.lag);
        let warnings = warnings(entry, lag.as_ref(), generator.as_ref());
        Summary {
            name: entry.name.clone(),
            label: options.output.label.clone(),
            mode: entry.mode,
            protocol: options.grpc.proxy.as_ref().map_or("remoting", |_proxy| "grpc"),
            topic: options.topic.clone(),
            topics: options.topics,
            size: match &options.messages.size {
                Sizes::Constant(size) => SizeText::Bytes(*size),
                other => SizeText::Text(other.to_string()),
            },
            batch: options.messages.batch,
            connections: options.connections,
            depth: options.depth,
            rate: options.pace.rate,
            open_loop: options.pace.open_loop,
            began_ms: measured.began_ms,
            seconds,
            messages: measured.messages(),
            messages_per_second: measured.rate(),
            megabytes_per_second: megabytes,
            received_messages: total.received,
            received_per_second: number(total.received) / seconds,
            caught_up_after_seconds: measured.caught_up_after,
            latency_ms: LatencyMs::of(measured.primary_latency(total)),
            response_ms: LatencyMs::of_any(&total.response),
            // In a closed loop, the service time equals the response time.
            service_ms: LatencyMs::of_any(&total.service).filter(|_service| options.pace.rate > 0.0),
            delivery_ms: LatencyMs::of_any(&total.delivery),
            acknowledgement_ms: LatencyMs::of_any(&total.acknowledgement),
            groups: GroupSummary::all(entry),
            generator_fell_behind: lag.is_some_and(|lag| lag.p99 > LAG_MAX_MS),
            generator_lag_ms: lag,
            held_back_requests: total.held_back,
            errors: total.errors(),
            errors_by_cause: total.causes().map(|(cause, count)| (cause.to_owned(), count)).collect(),
            statuses: total.statuses.clone(),
            server_cpu_seconds_per_million: server.and_then(|cost| cost.cpu_us_per_message),
            generator_cpu_seconds_per_million: generator.and_then(|cost| cost.cpu_us_per_message),
            server,
            generator,
            percent_of_ceiling: ceilings.map(|ceilings| CeilingPercent {
                disk_write: 100.0 * megabytes / ceilings.disk_write_mb_per_second,
                loopback: 100.0 * megabytes / ceilings.loopback_mb_per_second,
            }),
            objectives: options.checks.slo.iter().map(|slo| objective(slo, measured)).collect(),
            verify: measured.verdict.clone(),
            warnings,
        }
    }

    /// The name and latency of each group of the production mix, for tables.
    pub fn group_latencies(&self) -> impl Iterator<Item = (&'static str, &Option<LatencyMs>)> {
        let names = ["delivery to group 1", "delivery to group 2", "lag of the lagging group"];
        names
            .into_iter()
            .zip(self.groups.iter().map(|group| &group.delivery_ms))
    }

    /// Whether every objective is met.
    #[must_use]
    pub fn meets_objectives(&self) -> bool {
        self.objectives.iter().all(|objective| objective.met)
    }

    /// Whether verification passed or was not requested.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.verify.as_ref().is_none_or(Verdict::is_good)
    }
}

fn objective(slo: &Slo, measured: &Measured) -> Objective {
    let value = value(slo, measured);
    Objective {
        objective: slo.to_string(),
        value: if value.is_nan() { 0.0 } else { value },
        met: slo.is_met_by(value),
    }
}

/// Returns the measured value that an objective applies to.
#[must_use]
pub fn value(slo: &Slo, measured: &Measured) -> f64 {
    match slo.metric {
        Metric::Percentile(percentile) => percentile_ms(measured.primary_latency(&measured.total), percentile),
        Metric::Rate => measured.rate(),
        Metric::Errors => number(measured.total.errors()),
    }
}

/// Describes conditions that make the results less reliable.
fn warnings(entry: &Entry, lag: Option<&LatencyMs>, generator: Option<&Cost>) -> Vec<String> {
    let mut warnings = Vec::from_iter(entry.measured.excess_lag());
    let (options, total) = (&entry.options, &entry.measured.total);
    if let Some(lag) = lag.filter(|lag| lag.p99 > LAG_MAX_MS) {
        warnings.push(format!(
            "the generator fell behind its schedule: p99 of its own delay is {:.3} ms, and response times include it; \
             run it on idle CPUs or lower --rate",
            lag.p99
        ));
    }
    if total.held_back > 0 {
        warnings.push(if options.pace.open_loop {
            format!(
                "{} requests were delayed because {} were in flight (--in-flight-max), so the loop was not fully open",
                total.held_back, options.pace.in_flight_max
            )
        } else {
            format!(
                "{} requests were delayed because {} were in flight (--connections x --depth); their response times start at \
                 the scheduled send time",
                total.held_back,
                options.connections.max(1) * options.depth.max(1)
            )
        });
    }
    let loops = number(options.loops() as u64);
    if let Some(busy) = generator
        .and_then(|cost| cost.cpus_busy)
        .filter(|busy| *busy > BUSY_MAX * loops)
    {
        warnings.push(format!(
            "the generator was saturated: {busy:.2} CPUs busy with {loops} event loops; the server may be faster \
             than this shows"
        ));
    }
    if total.delivery.is_empty() && total.response.is_empty() {
        warnings.push("nothing was measured".to_owned());
    }
    if entry.measured.time < Duration::from_secs(1) {
        warnings.push("the measurement lasted less than one second".to_owned());
    }
    warnings
}
