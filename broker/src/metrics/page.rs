//! What a page of metrics holds, however it is written: the metrics that are asked for, and no more series of one than it may have.

use stats::histogram::Histogram;
use std::fmt;

/// Which metrics are asked for; all, if none is named.
#[derive(Clone, Debug, Default)]
pub struct Wanted(pub Vec<String>);

impl Wanted {
    /// Whether a metric is asked for whose name begins so. A histogram may be named by any of its series.
    #[must_use]
    pub fn has(&self, beginning: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|name| name.starts_with(beginning))
    }
}

/// A label: name and value.
pub type Label<'a> = (&'a str, &'a str);

/// What a metric's values are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// As they are now.
    Gauge,
    /// Counted from the start on.
    Counter,
    /// How many were of which size.
    Histogram,
}

/// A value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// A count.
    Whole(i64),
    /// A share.
    Real(f64),
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Whole(number) => number.fmt(f),
            Number::Real(number) => number.fmt(f),
        }
    }
}

impl From<i64> for Number {
    fn from(number: i64) -> Number {
        Number::Whole(number)
    }
}

impl From<u64> for Number {
    fn from(number: u64) -> Number {
        Number::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<usize> for Number {
    fn from(number: usize) -> Number {
        Number::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<f64> for Number {
    fn from(number: f64) -> Number {
        Number::Real(number)
    }
}

/// The values of a histogram.
#[derive(Clone, Copy, Debug)]
pub struct Sizes<'a> {
    /// Upper bounds, ascending.
    pub bounds: &'a [f64],
    /// How many values did not exceed each.
    pub up_to: &'a [u64],
    /// How many there were.
    pub count: u64,
    /// What they come to.
    pub sum: f64,
}

/// What a page is written as. Each metric is begun and ended, with its series in between.
pub trait Form {
    /// A metric.
    fn begin(&mut self, name: &str, kind: Kind, help: &str);
    /// A series of it that is one value.
    fn value(&mut self, labels: &[Label<'_>], value: Number);
    /// A series of it that is a histogram.
    fn sizes(&mut self, labels: &[Label<'_>], sizes: Sizes<'_>);
    /// That was all of it, and may have been nothing.
    fn end(&mut self);
}

/// A page that is being written.
pub struct Page<'a> {
    form: &'a mut dyn Form,
    series_max: usize,
    wanted: &'a Wanted,
}

impl fmt::Debug for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Page")
    }
}

/// The series of one metric.
pub struct Series<'a> {
    form: &'a mut dyn Form,
    left: usize,
    /// Sum of the series that are one too many.
    beyond: Option<Number>,
}

impl fmt::Debug for Series<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Series")
    }
}

impl<'a> Page<'a> {
    /// An empty page.
    pub fn new(form: &'a mut dyn Form, series_max: usize, wanted: &'a Wanted) -> Page<'a> {
        Page {
            form,
            series_max,
            wanted,
        }
    }

    /// A metric, unless it is not asked for.
    pub fn metric(&mut self, name: &str, kind: Kind, help: &str, fill: impl FnOnce(&mut Series<'_>)) {
        if !self.wanted.has(name) {
            return;
        }
        self.form.begin(name, kind, help);
        let mut series = Series {
            form: self.form,
            left: self.series_max,
            beyond: None,
        };
        fill(&mut series);
        if let Some(sum) = series.beyond {
            self.form.value(&[("otel_metric_overflow", "true")], sum);
        }
        self.form.end();
    }

    /// A gauge with one series.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<Number>) {
        self.metric(name, Kind::Gauge, help, |series| series.put(&[], value));
    }
}

impl Series<'_> {
    /// One value.
    pub fn put(&mut self, labels: &[Label<'_>], value: impl Into<Number>) {
        let value = value.into();
        if self.left == 0 {
            self.beyond = Some(match (self.beyond, value) {
                (None, value) => value,
                (Some(Number::Whole(sum)), Number::Whole(value)) => Number::Whole(sum.saturating_add(value)),
                (Some(sum), value) => Number::Real(as_real(sum) + as_real(value)),
            });
            return;
        }
        self.left -= 1;
        self.form.value(labels, value);
    }

    /// A histogram; its bounds are multiples of `unit`. Those beyond the most that a metric may have are left out: sums of them would lie.
    pub fn histogram<const N: usize>(&mut self, labels: &[Label<'_>], bounds: &[u64; N], unit: f64, of: &Histogram<N>) {
        let Some(left) = self.left.checked_sub(1) else { return };
        self.left = left;
        let mut up_to = [0; N];
        for (own, count) in up_to.iter_mut().zip(of.up_to()) {
            *own = count;
        }
        let sizes = Sizes {
            bounds: &bounds.map(|bound| as_float(bound) / unit),
            up_to: &up_to,
            count: of.count(),
            sum: as_float(of.sum()) / unit,
        };
        self.form.sizes(labels, sizes);
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "metrics are floating point numbers where they end up"
)]
fn as_float(number: u64) -> f64 {
    number as f64
}

#[expect(
    clippy::cast_precision_loss,
    reason = "metrics are floating point numbers where they end up"
)]
fn as_real(number: Number) -> f64 {
    match number {
        Number::Whole(number) => number as f64,
        Number::Real(number) => number,
    }
}
