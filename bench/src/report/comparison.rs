//! The result of a comparison of brokers.

use serde::Serialize;
use std::fmt::Write;

/// The results of one broker, with one value per round.
#[derive(Clone, Debug, Serialize)]
pub struct Contender {
    pub name: String,
    pub messages_per_second: Vec<f64>,
    pub p99_ms: Vec<f64>,
    /// Empty if no PID was given.
    pub server_cpu_us_per_message: Vec<f64>,
    /// Failed requests.
    pub errors: Vec<u64>,
    /// Ratios to the baseline; `None` for the baseline itself.
    pub ratio: Option<Ratios>,
}

/// Ratios of a broker's results to those of the baseline, which is the first broker.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ratios {
    /// Higher is better.
    pub messages_per_second: Ratio,
    /// Lower is better.
    pub p99: Ratio,
}

/// The median and range of the per-round ratios.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Ratio {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Ratio {
    /// Divides `these` by `those`, round by round. Returns `None` if no round has a finite ratio.
    #[must_use]
    pub fn of(these: &[f64], those: &[f64]) -> Option<Ratio> {
        let ratios = these.iter().zip(those).map(|(this, that)| this / that);
        let mut ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_finite()).collect();
        ratios.sort_by(f64::total_cmp);
        let (min, max) = (*ratios.first()?, *ratios.last()?);
        Some(Ratio {
            median: median(&ratios)?,
            min,
            max,
        })
    }
}

/// Returns the median of sorted numbers. For an even count, this is the mean of the middle two.
pub(crate) fn median(sorted: &[f64]) -> Option<f64> {
    let upper = *sorted.get(sorted.len() / 2)?;
    let lower = *sorted.get((sorted.len() - 1) / 2)?;
    Some(f64::midpoint(lower, upper))
}

/// The result of a comparison.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    pub rounds: usize,
    /// The brokers, baseline first.
    pub contenders: Vec<Contender>,
}

impl Comparison {
    /// Formats the comparison as a table.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _head = writeln!(
            text,
            "{:<16}{:>12}{:>12}{:>14}{:>8}   {:<26}ratio of p99",
            format!("{} rounds", self.rounds),
            "messages/s",
            "p99 ms",
            "server us/msg",
            "errors",
            "ratio of messages/s"
        );
        for one in &self.contenders {
            let cpu = median_of(&one.server_cpu_us_per_message);
            let cpu = if cpu.is_nan() {
                "-".to_owned()
            } else {
                format!("{cpu:.2}")
            };
            let ratios = one.ratio.map_or_else(
                || "1 (baseline)".to_owned(),
                |ratio| format!("{:<26}{}", show(ratio.messages_per_second), show(ratio.p99)),
            );
            let _row = writeln!(
                text,
                "{:<16}{:>12.0}{:>12.3}{:>14}{:>8}   {ratios}",
                one.name,
                median_of(&one.messages_per_second),
                median_of(&one.p99_ms),
                cpu,
                one.errors.iter().sum::<u64>(),
            );
        }
        text.push_str("medians of the rounds; ratios are calculated within each round: median (min to max)\n");
        text
    }
}

fn show(ratio: Ratio) -> String {
    format!("{:.3} ({:.3} to {:.3})", ratio.median, ratio.min, ratio.max)
}

pub(crate) fn median_of(numbers: &[f64]) -> f64 {
    let mut sorted = numbers.to_vec();
    sorted.sort_by(f64::total_cmp);
    median(&sorted).unwrap_or(f64::NAN)
}
