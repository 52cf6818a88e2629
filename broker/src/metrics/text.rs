//! Prometheus' text format, version 0.0.4.

use crate::metrics::page::{Buckets, Encoder, Kind, Label, Number};
use std::fmt::{Display, Write as _};

/// Encodes a page as text.
#[derive(Debug, Default)]
pub struct Text {
    out: String,
    /// The formatted labels that every series has.
    common: String,
    /// The current metric's name, its start position in `out`, and the position of its first series.
    name: String,
    start: usize,
    first: usize,
    /// The previous histogram's bounds and their formatted text, cached for reuse.
    bounds: (Vec<f64>, Vec<String>),
}

impl Text {
    /// Creates an empty encoder that adds the `common` labels to every series.
    #[must_use]
    pub fn new(common: &[(String, String)]) -> Text {
        let mut text = Text::default();
        for (name, value) in common {
            push_label(&mut text.common, name, value);
        }
        text
    }

    #[must_use]
    pub fn finish(self) -> String {
        self.out
    }

    fn write(&mut self, suffix: &str, labels: &[Label<'_>], bound: Option<&str>, value: impl Display) {
        self.out.push_str(&self.name);
        self.out.push_str(suffix);
        let brace = self.out.len();
        self.out.push('{');
        self.out.push_str(&self.common);
        for (name, value) in labels {
            push_label(&mut self.out, name, value);
        }
        if let Some(bound) = bound {
            push_label(&mut self.out, "le", bound);
        }
        if self.out.ends_with(',') {
            self.out.pop();
            self.out.push('}');
        } else {
            self.out.truncate(brace);
        }
        // Writing to a string cannot fail, here and below.
        let _written = writeln!(self.out, " {value}");
    }
}

impl Encoder for Text {
    fn begin(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        name.clone_into(&mut self.name);
        self.start = self.out.len();
        let _written = write!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        self.first = self.out.len();
    }

    fn value(&mut self, labels: &[Label<'_>], value: Number) {
        self.write("", labels, None, value);
    }

    fn buckets(&mut self, labels: &[Label<'_>], buckets: Buckets<'_>) {
        let (known, mut written) = std::mem::take(&mut self.bounds);
        if known != buckets.bounds {
            written = buckets.bounds.iter().map(|bound| format!("{bound:?}")).collect();
        }
        for (bound, count) in written.iter().zip(buckets.up_to) {
            self.write("_bucket", labels, Some(bound), count);
        }
        self.bounds = (buckets.bounds.to_vec(), written);
        self.write("_bucket", labels, Some("+Inf"), buckets.count);
        self.write("_count", labels, None, buckets.count);
        self.write("_sum", labels, None, format_args!("{:?}", buckets.sum));
    }

    /// Omits a metric that has no series.
    fn end(&mut self) {
        if self.out.len() == self.first {
            self.out.truncate(self.start);
        }
    }
}

fn push_label(out: &mut String, name: &str, value: &str) {
    out.push_str(name);
    out.push_str("=\"");
    for c in value.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            c => out.push(c),
        }
    }
    out.push_str("\",");
}

#[cfg(test)]
mod tests {
    use super::super::page::{MetricFilter, Page};
    use super::*;
    use runtime::histogram::Histogram;

    fn page(series_max: usize, filter: &[&str], fill: impl FnOnce(&mut Page<'_>)) -> String {
        let filter = MetricFilter(filter.iter().map(|name| (*name).to_owned()).collect());
        let mut text = Text::new(&[("c".to_owned(), "a\"b\\\n".to_owned())]);
        fill(&mut Page::new(&mut text, series_max, &filter));
        text.finish()
    }

    #[test]
    fn a_page_has_help_type_and_escaped_labels_and_no_metric_without_series() {
        let text = page(10, &[], |page| {
            page.gauge("one", "One.", 1_i64);
            page.metric("none", Kind::Gauge, "None.", |_series| {});
        });
        assert_eq!(text, "# HELP one One.\n# TYPE one gauge\none{c=\"a\\\"b\\\\\\n\"} 1\n");
    }

    #[test]
    fn series_over_the_cardinality_limit_are_summed() {
        let text = page(1, &[], |page| {
            page.metric("m", Kind::Counter, "M.", |series| {
                for value in [1_i64, 2, 3] {
                    series.put(&[], value);
                }
            });
        });
        assert!(
            text.ends_with("} 1\nm{c=\"a\\\"b\\\\\\n\",otel_metric_overflow=\"true\"} 5\n"),
            "{text}"
        );
    }

    #[test]
    fn a_histogram_is_cumulative_in_its_unit_and_found_by_the_names_of_its_series() {
        let mut histogram = Histogram::default();
        for value in [20, 600, 9_999] {
            histogram.record(&[50, 1_000], value);
        }
        let text = page(9, &["h_bucket"], |page| {
            page.gauge("g", "G.", 1_i64);
            page.metric("h", Kind::Histogram, "H.", |series| {
                series.histogram(&[], &[50, 1_000], 1_000.0, &histogram);
            });
        });
        let values: Vec<&str> = text
            .lines()
            .skip(2)
            .map(|line| line.rsplit("\\n\"").next().unwrap())
            .collect();
        let expected = [
            ",le=\"0.05\"} 1",
            ",le=\"1.0\"} 2",
            ",le=\"+Inf\"} 3",
            "} 3",
            "} 10.619",
        ];
        assert_eq!(values, expected);
    }
}
