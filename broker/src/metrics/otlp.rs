//! The subset of the OpenTelemetry protocol (OTLP 1.x) that is needed to export metrics.
//!
//! Instruments have the same names as in RocketMQ's OTLP export. The unit is a separate field, and collectors that
//! export to Prometheus append it to the name.

use crate::metrics::page::{Buckets, Encoder, Kind, Label, Number};
use bytes::Bytes;
use proxy::transport::grpc::framed;
use std::collections::BTreeMap;

/// The instrumentation scope that RocketMQ uses.
const SCOPE: &str = "broker-meter";
/// Cumulative temporality: a counter reports its total since the start.
const CUMULATIVE: i32 = 2;
/// Delta temporality: a counter reports its change since the previous export.
const DELTA: i32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceMetrics>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) partial: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(super) rejected: i64,
    #[prost(string, tag = "2")]
    pub(super) error_message: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResourceMetrics {
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeMetrics>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ScopeMetrics {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    metrics: Vec<Metric>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    description: String,
    #[prost(string, tag = "3")]
    unit: String,
    #[prost(oneof = "Data", tags = "5, 7, 9")]
    data: Option<Data>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Data {
    #[prost(message, tag = "5")]
    Gauge(Gauge),
    #[prost(message, tag = "7")]
    Sum(Sum),
    #[prost(message, tag = "9")]
    Histogram(Histogram),
}

#[derive(Clone, PartialEq, prost::Message)]
struct Gauge {
    #[prost(message, repeated, tag = "1")]
    points: Vec<Point>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Sum {
    #[prost(message, repeated, tag = "1")]
    points: Vec<Point>,
    #[prost(int32, tag = "2")]
    temporality: i32,
    #[prost(bool, tag = "3")]
    is_monotonic: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Histogram {
    #[prost(message, repeated, tag = "1")]
    points: Vec<HistogramPoint>,
    #[prost(int32, tag = "2")]
    temporality: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Point {
    #[prost(fixed64, tag = "2")]
    start_ns: u64,
    #[prost(fixed64, tag = "3")]
    time_ns: u64,
    #[prost(oneof = "Value", tags = "4, 6")]
    value: Option<Value>,
    #[prost(message, repeated, tag = "7")]
    labels: Vec<Attribute>,
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
enum Value {
    #[prost(double, tag = "4")]
    Real(f64),
    #[prost(sfixed64, tag = "6")]
    Whole(i64),
}

#[derive(Clone, PartialEq, prost::Message)]
struct HistogramPoint {
    #[prost(fixed64, tag = "2")]
    start_ns: u64,
    #[prost(fixed64, tag = "3")]
    time_ns: u64,
    #[prost(fixed64, tag = "4")]
    count: u64,
    #[prost(double, optional, tag = "5")]
    sum: Option<f64>,
    /// Non-cumulative bucket counts: one per bound, plus the overflow bucket.
    #[prost(fixed64, repeated, tag = "6")]
    counts: Vec<u64>,
    #[prost(double, repeated, tag = "7")]
    bounds: Vec<f64>,
    #[prost(message, repeated, tag = "9")]
    labels: Vec<Attribute>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AnyValue {
    #[prost(oneof = "Any", tags = "1, 2")]
    any: Option<Any>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Any {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Flag(bool),
}

/// The counter totals from one export, keyed by metric name and labels. The next export subtracts them to compute
/// deltas.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    counters: BTreeMap<String, Value>,
    histograms: BTreeMap<String, HistogramPoint>,
}

/// Converts totals to deltas. A decrease means that the counter was reset, so its whole value is the delta.
#[derive(Debug)]
struct Deltas {
    previous: Totals,
    current: Totals,
}

impl Deltas {
    fn counter(&mut self, series: String, total: Value) -> Value {
        let previous = self.previous.counters.get(&series).copied();
        self.current.counters.insert(series, total);
        match (total, previous) {
            (Value::Whole(now), Some(Value::Whole(before))) if now >= before => {
                Value::Whole(now.saturating_sub(before))
            }
            (Value::Real(now), Some(Value::Real(before))) if now >= before => Value::Real(now - before),
            _ => total,
        }
    }

    fn histogram(&mut self, series: String, point: &mut HistogramPoint) {
        let total = HistogramPoint {
            labels: Vec::new(),
            ..point.clone()
        };
        if let Some(before) = self.previous.histograms.get(&series) {
            let counts = point.counts.iter().zip(&before.counts);
            if let Some(counts) = counts
                .map(|(now, before)| now.checked_sub(*before))
                .collect::<Option<Vec<u64>>>()
            {
                point.count = counts.iter().sum();
                point.counts = counts;
                point.sum = point.sum.zip(before.sum).map(|(now, before)| now - before);
            }
        }
        self.current.histograms.insert(series, total);
    }
}

/// Encodes metrics as gRPC-framed export requests.
#[derive(Debug)]
pub(super) struct Requests {
    common: Vec<Attribute>,
    start_ns: u64,
    time_ns: u64,
    /// The maximum number of series per request.
    points_max: usize,
    done: Vec<Bytes>,
    points: usize,
    metrics: Vec<Metric>,
    deltas: Option<Deltas>,
}

impl Requests {
    /// Creates an empty encoder. Counters start at `start_ms`, in Unix milliseconds.
    pub(super) fn new(common: &[(String, String)], (start_ms, now_ms): (i64, i64), points_max: usize) -> Requests {
        let ns = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
        Requests {
            common: common.iter().map(|(key, value)| attribute(key, value)).collect(),
            start_ns: ns(start_ms),
            time_ns: ns(now_ms),
            points_max: points_max.max(1),
            done: Vec::new(),
            points: 0,
            metrics: Vec::new(),
            deltas: None,
        }
    }

    /// Switches to delta reporting for counters and histograms. `previous` holds their totals at `start_ms`.
    pub(super) fn subtract(&mut self, previous: Totals) {
        self.common.push(attribute("aggregation", "delta"));
        self.deltas = Some(Deltas {
            previous,
            current: Totals::default(),
        });
    }

    /// Returns the totals for the next [`Requests::subtract`], if deltas were reported.
    pub(super) fn take_totals(&mut self) -> Option<Totals> {
        self.deltas.take().map(|deltas| deltas.current)
    }

    /// Returns all encoded requests.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.close();
        self.done
    }

    fn close(&mut self) {
        self.points = 0;
        let metrics = std::mem::take(&mut self.metrics);
        if metrics.is_empty() {
            return;
        }
        let scope = Some(Scope { name: SCOPE.to_owned() });
        let scopes = vec![ScopeMetrics { scope, metrics }];
        let resources = vec![ResourceMetrics { scopes }];
        self.done.push(framed(&ExportRequest { resources }));
    }

    fn labels(&self, labels: &[Label<'_>]) -> Vec<Attribute> {
        let own = labels.iter().map(|(key, value)| attribute(key, value));
        own.chain(self.common.iter().cloned()).collect()
    }

    /// Reserves room for one series. If the current request is full, continues the metric in a new request.
    fn reserve_series(&mut self) {
        if self.points == self.points_max {
            let next = self.metrics.last().map(|metric| Metric {
                name: metric.name.clone(),
                description: metric.description.clone(),
                unit: metric.unit.clone(),
                data: metric.data.as_ref().map(Data::emptied),
            });
            self.metrics.pop_if(|metric| metric.is_empty());
            self.close();
            self.metrics.extend(next);
        }
        self.points += 1;
    }
}

impl Encoder for Requests {
    fn begin(&mut self, name: &str, kind: Kind, help: &str) {
        let (name, unit) = match name.strip_suffix("_milliseconds") {
            Some(name) => (name, "milliseconds"),
            None if name == "rocketmq_storage_size_bytes" => ("rocketmq_storage_size", "bytes"),
            None if name == "dledger_disk_usage_bytes" => ("dledger_disk_usage", "bytes"),
            None if name == "request_latency_microseconds" => ("request_latency", "us"),
            None if name == "dledger_op_latency_microseconds" => ("dledger_op_latency", "us"),
            None if name.ends_with("_bytes") => (name, "bytes"),
            None => (name, ""),
        };
        let temporality = if self.deltas.is_some() { DELTA } else { CUMULATIVE };
        let data = match kind {
            Kind::Gauge => Data::Gauge(Gauge::default()),
            Kind::Counter => Data::Sum(Sum {
                temporality,
                is_monotonic: true,
                ..Sum::default()
            }),
            Kind::Histogram => Data::Histogram(Histogram {
                temporality,
                ..Histogram::default()
            }),
        };
        self.metrics.push(Metric {
            name: name.to_owned(),
            description: help.to_owned(),
            unit: unit.to_owned(),
            data: Some(data),
        });
    }

    fn value(&mut self, labels: &[Label<'_>], value: Number) {
        self.reserve_series();
        let mut value = match value {
            Number::Whole(number) => Value::Whole(number),
            Number::Real(number) => Value::Real(number),
        };
        if let (Some(deltas), Some(metric)) = (&mut self.deltas, self.metrics.last())
            && matches!(metric.data, Some(Data::Sum(_)))
        {
            value = deltas.counter(metric.series(labels), value);
        }
        let point = Point {
            start_ns: self.start_ns,
            time_ns: self.time_ns,
            value: Some(value),
            labels: self.labels(labels),
        };
        match self.metrics.last_mut().and_then(|metric| metric.data.as_mut()) {
            Some(Data::Gauge(gauge)) => gauge.points.push(point),
            Some(Data::Sum(sum)) => sum.points.push(point),
            _ => {}
        }
    }

    fn buckets(&mut self, labels: &[Label<'_>], buckets: Buckets<'_>) {
        self.reserve_series();
        let below = std::iter::once(&0).chain(buckets.up_to);
        let up_to = buckets.up_to.iter().chain([&buckets.count]);
        let mut point = HistogramPoint {
            start_ns: self.start_ns,
            time_ns: self.time_ns,
            count: buckets.count,
            sum: Some(buckets.sum),
            counts: up_to.zip(below).map(|(up_to, below)| up_to - below).collect(),
            bounds: buckets.bounds.to_vec(),
            labels: self.labels(labels),
        };
        if let (Some(deltas), Some(metric)) = (&mut self.deltas, self.metrics.last()) {
            deltas.histogram(metric.series(labels), &mut point);
        }
        if let Some(Data::Histogram(histogram)) = self.metrics.last_mut().and_then(|metric| metric.data.as_mut()) {
            histogram.points.push(point);
        }
    }

    /// Omits a metric that has no series.
    fn end(&mut self) {
        self.metrics.pop_if(|metric| metric.is_empty());
    }
}

impl Metric {
    /// Returns the key that identifies this metric's series with the given labels.
    fn series(&self, labels: &[Label<'_>]) -> String {
        format!("{}{labels:?}", self.name)
    }

    fn is_empty(&self) -> bool {
        match &self.data {
            Some(Data::Gauge(gauge)) => gauge.points.is_empty(),
            Some(Data::Sum(sum)) => sum.points.is_empty(),
            Some(Data::Histogram(histogram)) => histogram.points.is_empty(),
            None => true,
        }
    }
}

impl Data {
    /// A copy without data points.
    fn emptied(&self) -> Data {
        match self {
            Data::Gauge(_) => Data::Gauge(Gauge::default()),
            Data::Sum(sum) => Data::Sum(Sum {
                points: Vec::new(),
                ..*sum
            }),
            Data::Histogram(histogram) => Data::Histogram(Histogram {
                points: Vec::new(),
                ..*histogram
            }),
        }
    }
}

/// Builds an attribute. As in RocketMQ, `is_*` labels are booleans.
fn attribute(key: &str, value: &str) -> Attribute {
    let any = match (key.starts_with("is_"), value) {
        (true, "true") => Any::Flag(true),
        (true, "false") => Any::Flag(false),
        _ => Any::Text(value.to_owned()),
    };
    Attribute {
        key: key.to_owned(),
        value: Some(AnyValue { any: Some(any) }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::page::{MetricFilter, Page};
    use super::*;
    use prost::Message as _;
    use runtime::histogram::Histogram as Counted;

    fn decoded(request: &Bytes) -> Vec<Metric> {
        let request = ExportRequest::decode(&request[5..]).unwrap();
        let mut scopes = request.resources.into_iter().flat_map(|resource| resource.scopes);
        scopes.next().unwrap().metrics
    }

    #[test]
    fn series_are_split_over_requests_without_loss() {
        let (filter, common) = (MetricFilter::default(), [("cluster".to_owned(), "c".to_owned())]);
        let mut requests = Requests::new(&common, (1_000, 2_000), 2);
        let mut page = Page::new(&mut requests, 100, &filter);
        page.gauge("one_bytes", "", 1_i64);
        page.metric("none", Kind::Gauge, "", |_series| {});
        page.metric("m_total", Kind::Counter, "", |series| {
            for value in [1_i64, 2, 3, 4] {
                series.put(&[("is_system", "true")], value);
            }
        });
        let requests: Vec<Vec<Metric>> = requests.finish().iter().map(decoded).collect();
        let names =
            |metrics: &Vec<Metric>| -> Vec<String> { metrics.iter().map(|metric| metric.name.clone()).collect() };
        let names: Vec<Vec<String>> = requests.iter().map(names).collect();
        assert_eq!(names, [vec!["one_bytes", "m_total"], vec!["m_total"], vec!["m_total"]]);
        let values = requests.iter().flatten().filter_map(|metric| match &metric.data {
            Some(Data::Sum(sum)) => {
                assert!(sum.is_monotonic && sum.temporality == CUMULATIVE);
                Some(sum.points.iter().map(|point| point.value))
            }
            _ => None,
        });
        let values: Vec<_> = values.flatten().flatten().collect();
        assert_eq!(values, [1, 2, 3, 4].map(Value::Whole));
    }

    #[test]
    fn deltas_are_the_change_since_the_previous_export() {
        let (filter, mut totals, mut histogram) = (MetricFilter::default(), Totals::default(), Counted::default());
        // The last total is lower, as after a restart.
        for (total, delta) in [(5_i64, 5), (12, 7), (3, 3)] {
            histogram.record(&[50], 20);
            let mut requests = Requests::new(&[], (0, 0), 10);
            requests.subtract(totals);
            let mut page = Page::new(&mut requests, 9, &filter);
            page.metric("m_total", Kind::Counter, "", |series| series.put(&[], total));
            page.gauge("g", "", total);
            page.metric("h", Kind::Histogram, "", |series| {
                series.histogram(&[], &[50], 1.0, &histogram)
            });
            totals = requests.take_totals().unwrap();
            let data: Vec<_> = decoded(&requests.finish()[0])
                .into_iter()
                .filter_map(|metric| metric.data)
                .collect();
            let [Data::Sum(sum), Data::Gauge(gauge), Data::Histogram(sent)] = &data[..] else {
                panic!("{data:?}")
            };
            assert_eq!(
                (sum.temporality, sum.points[0].value),
                (DELTA, Some(Value::Whole(delta)))
            );
            assert_eq!(gauge.points[0].value, Some(Value::Whole(total)));
            let point = &sent.points[0];
            assert_eq!((sent.temporality, point.count, point.sum), (DELTA, 1, Some(20.0)));
        }
    }

    #[test]
    fn a_histogram_has_a_separate_unit_and_non_cumulative_counts() {
        let mut histogram = Counted::default();
        for value in [20, 600, 700, 9_999] {
            histogram.record(&[50, 1_000], value);
        }
        let filter = MetricFilter::default();
        let mut requests = Requests::new(&[], (0, 0), 10);
        Page::new(&mut requests, 9, &filter).metric("h_milliseconds", Kind::Histogram, "", |series| {
            series.histogram(&[], &[50, 1_000], 1_000.0, &histogram);
        });
        let metrics = decoded(&requests.finish()[0]);
        assert_eq!(
            (metrics[0].name.as_str(), metrics[0].unit.as_str()),
            ("h", "milliseconds")
        );
        let Some(Data::Histogram(sent)) = &metrics[0].data else {
            panic!("{metrics:?}")
        };
        let point = &sent.points[0];
        assert_eq!(
            (point.counts.as_slice(), point.bounds.as_slice()),
            (&[1, 2, 1][..], &[0.05, 1.0][..])
        );
        assert_eq!((point.count, point.sum), (4, Some(11.319)));
    }
}
