//! Collects the values of all rounds, and formats their medians and ranges as Markdown tables.

use super::Broker;
use std::collections::BTreeSet;

/// In the order in which they are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Throughput,
    Cpu,
    DiskReads,
    Delivery,
    Latency,
    Mix,
    Grpc,
    CloudDisk,
    Sustained,
    JavaClient,
    Cores,
    Quota,
}

/// One line of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Metric {
    table: Table,
    pub(super) label: String,
    pub(super) unit: &'static str,
}

impl Metric {
    pub(super) fn new(table: Table, label: &str, unit: &'static str) -> Metric {
        Metric {
            table,
            label: label.to_owned(),
            unit,
        }
    }
}

/// The values of one broker in one line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spread {
    pub(super) min: f64,
    pub(super) median: f64,
    pub(super) max: f64,
}

impl Spread {
    pub(super) fn of(mut values: Vec<f64>) -> Option<Spread> {
        values.sort_by(f64::total_cmp);
        Some(Spread {
            min: *values.first()?,
            median: f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]),
            max: *values.last()?,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Results {
    /// In the order of their first value.
    metrics: Vec<Metric>,
    values: Vec<(Metric, Broker, Option<f64>)>,
}

impl Results {
    /// Adds the result of one round. `None` means that the round had no result.
    pub(super) fn add(&mut self, metric: Metric, broker: Broker, value: Option<f64>) {
        if !self.metrics.contains(&metric) {
            self.metrics.push(metric.clone());
        }
        self.values.push((metric, broker, value));
    }

    pub(super) fn tables(&self) -> BTreeSet<Table> {
        self.metrics.iter().map(|metric| metric.table).collect()
    }

    pub(super) fn metrics(&self, table: Table) -> Vec<&Metric> {
        self.metrics.iter().filter(|metric| metric.table == table).collect()
    }

    pub(super) fn brokers(&self, table: Table) -> BTreeSet<Broker> {
        let entries = self.values.iter().filter(|entry| entry.0.table == table);
        entries.map(|entry| entry.1).collect()
    }

    pub(super) fn spread(&self, metric: &Metric, broker: Broker) -> Option<Spread> {
        Spread::of(self.rounds(metric, broker).into_iter().flatten().collect())
    }

    /// A unit that all lines share heads the first column, instead of having its own.
    pub(super) fn markdown(&self, table: Table) -> String {
        let (metrics, brokers) = (self.metrics(table), self.brokers(table));
        let units: BTreeSet<&str> = metrics.iter().map(|metric| metric.unit).collect();
        let shared_unit = units.first().filter(|_unit| units.len() == 1);
        let has_ratio = brokers.contains(&Broker::Ringmq) && brokers.contains(&Broker::Apache);
        let mut text = match shared_unit {
            Some(unit) => format!("| In {unit} |"),
            None => "| Workload | Unit |".to_owned(),
        };
        let titles = brokers.iter().map(|broker| broker.title());
        let titles: Vec<&str> = titles.chain(has_ratio.then_some("RingMQ / Apache")).collect();
        let label_columns = "---|".repeat(if shared_unit.is_some() { 1 } else { 2 });
        text += &format!(
            " {} |\n|{label_columns}{}\n",
            titles.join(" | "),
            "---:|".repeat(titles.len())
        );
        for metric in metrics {
            let mut cells = vec![metric.label.clone()];
            cells.extend(shared_unit.is_none().then(|| metric.unit.to_owned()));
            cells.extend(brokers.iter().map(|broker| self.cell(metric, *broker)));
            cells.extend(has_ratio.then(|| format_value(self.ratio(metric))));
            text += &format!("| {} |\n", cells.join(" | "));
        }
        text
    }

    /// The text shows if some rounds had no result, because the median then favors the broker.
    fn cell(&self, metric: &Metric, broker: Broker) -> String {
        let rounds = self.rounds(metric, broker);
        let (results, spread) = (rounds.iter().flatten().count(), self.spread(metric, broker));
        let mut text = format_value(spread.map(|spread| spread.median));
        if let Some(Spread { min, max, .. }) = spread.filter(|_spread| results > 1) {
            text += &format!(" ({} to {})", format_value(Some(min)), format_value(Some(max)));
        }
        if results < rounds.len() {
            text += &format!(" ({results} of {} rounds)", rounds.len());
        }
        text
    }

    fn ratio(&self, metric: &Metric) -> Option<f64> {
        let ratio = self.spread(metric, Broker::Ringmq)?.median / self.spread(metric, Broker::Apache)?.median;
        ratio.is_finite().then_some(ratio)
    }

    fn rounds(&self, metric: &Metric, broker: Broker) -> Vec<Option<f64>> {
        let entries = self.values.iter();
        let entries = entries.filter(|entry| entry.0 == *metric && entry.1 == broker);
        entries.map(|entry| entry.2).collect()
    }
}

/// About three significant digits.
pub(super) fn format_value(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value) if value >= 100.0 => format!("{value:.0}"),
        Some(value) if value >= 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(results: &mut Results, unit: &'static str, broker: Broker, values: &[Option<f64>]) {
        for value in values {
            results.add(Metric::new(Table::Mix, "Sends", unit), broker, *value);
        }
    }

    #[test]
    fn a_line_has_the_medians_their_ranges_and_their_ratio() {
        let mut results = Results::default();
        add(&mut results, "ms", Broker::Apache, &[50.0, 30.0].map(Some));
        add(&mut results, "ms", Broker::Ringmq, &[900.0, 100.0, 120.0].map(Some));
        assert_eq!(
            results.markdown(Table::Mix),
            "| In ms | RingMQ | Apache | RingMQ / Apache |\n|---|---:|---:|---:|\n\
             | Sends | 120 (100 to 900) | 40.0 (30.0 to 50.0) | 3.00 |\n"
        );
    }

    #[test]
    fn rounds_without_a_result_are_shown() {
        let mut results = Results::default();
        add(&mut results, "ms", Broker::Ringmq, &[Some(2.0), None]);
        add(&mut results, "s", Broker::Nats, &[Some(1.0)]);
        assert_eq!(
            results.markdown(Table::Mix),
            "| Workload | Unit | RingMQ | NATS |\n|---|---|---:|---:|\n\
             | Sends | ms | 2.00 (1 of 2 rounds) | - |\n| Sends | s | - | 1.00 |\n"
        );
    }
}
