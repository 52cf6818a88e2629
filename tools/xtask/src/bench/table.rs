//! Collects the values of all rounds, and formats their medians as a Markdown table.

use super::Broker;

/// One line of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Metric {
    pub(super) label: String,
    unit: &'static str,
}

impl Metric {
    pub(super) fn new(label: &str, unit: &'static str) -> Metric {
        Metric {
            label: label.to_owned(),
            unit,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Table {
    /// In the order of their first value.
    metrics: Vec<Metric>,
    values: Vec<(Metric, Broker, Option<f64>)>,
}

impl Table {
    /// Adds the result of one round. `None` means that the round had no result.
    pub(super) fn add(&mut self, metric: Metric, broker: Broker, value: Option<f64>) {
        if !self.metrics.contains(&metric) {
            self.metrics.push(metric.clone());
        }
        self.values.push((metric, broker, value));
    }

    /// Empty if nothing was measured.
    pub(super) fn markdown(&self) -> String {
        if self.metrics.is_empty() {
            return String::new();
        }
        let lines: String = self.metrics.iter().map(|metric| self.line(metric)).collect();
        format!("| Workload | Unit | RingMQ | Apache | RingMQ / Apache |\n|---|---|---:|---:|---:|\n{lines}")
    }

    fn line(&self, metric: &Metric) -> String {
        let [(ringmq, ringmq_text), (apache, apache_text)] =
            [Broker::Ringmq, Broker::Apache].map(|broker| self.cell(metric, broker));
        let ratio = ringmq.zip(apache).map(|(ringmq, apache)| ringmq / apache);
        let ratio = format_value(ratio.filter(|ratio| ratio.is_finite()));
        format!(
            "| {} | {} | {ringmq_text} | {apache_text} | {ratio} |\n",
            metric.label, metric.unit
        )
    }

    /// The median, and its text. The text shows if some rounds had no result, because the median then favors the
    /// broker.
    fn cell(&self, metric: &Metric, broker: Broker) -> (Option<f64>, String) {
        let rounds = self
            .values
            .iter()
            .filter(|entry| entry.0 == *metric && entry.1 == broker);
        let values: Vec<f64> = rounds.clone().filter_map(|entry| entry.2).collect();
        let (results, rounds) = (values.len(), rounds.count());
        let median = median(values);
        let mut text = format_value(median);
        if results < rounds {
            text += &format!(" ({results} of {rounds} rounds)");
        }
        (median, text)
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(f64::midpoint(values[(values.len() - 1) / 2], upper))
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

    fn line(ringmq: &[Option<f64>], apache: &[Option<f64>]) -> String {
        let (mut table, metric) = (Table::default(), Metric::new("Sends", "ms"));
        for (broker, values) in [(Broker::Ringmq, ringmq), (Broker::Apache, apache)] {
            values
                .iter()
                .for_each(|value| table.add(metric.clone(), broker, *value));
        }
        table.markdown().lines().nth(2).unwrap().to_owned()
    }

    #[test]
    fn a_line_has_the_medians_and_their_ratio() {
        let text = line(&[900.0, 100.0, 120.0].map(Some), &[50.0, 30.0].map(Some));
        assert_eq!(text, "| Sends | ms | 120 | 40.0 | 3.00 |");
    }

    #[test]
    fn rounds_without_a_result_are_shown() {
        assert_eq!(
            line(&[Some(2.0), None], &[]),
            "| Sends | ms | 2.00 (1 of 2 rounds) | - | - |"
        );
    }
}
