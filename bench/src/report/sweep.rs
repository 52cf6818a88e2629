//! The result of a search over increasing rates.

use serde::Serialize;
use std::fmt::Write;

/// A run at one rate.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    /// Scheduled messages per second.
    pub rate: f64,
    /// Acknowledged messages per second.
    pub answered: f64,
    /// Median response time (delivery time in the production mix), in milliseconds.
    pub p50_ms: f64,
    /// p99 response time (delivery time in the production mix), in milliseconds.
    pub p99_ms: f64,
    /// p99 of the generator's own delay, milliseconds.
    pub generator_lag_p99_ms: f64,
    /// CPU time of the server per message, microseconds; `None` without `--pid`.
    pub server_cpu_us_per_message: Option<f64>,
    /// Requests that failed.
    pub errors: u64,
    /// Whether the run passed.
    pub good: bool,
    /// The reason, if the run did not pass.
    pub why: Option<String>,
}

/// The result of a sweep.
#[derive(Clone, Debug, Serialize)]
pub struct Sweep {
    pub objectives: Vec<String>,
    /// The runs in order of execution.
    pub steps: Vec<Step>,
    /// The highest rate that met the objectives, or `None` if no rate did.
    pub knee: Option<f64>,
    /// Whether a higher rate was tried and failed.
    pub knee_is_certain: bool,
}

impl Sweep {
    /// Formats the sweep as a table.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!(
            "{:>12}{:>12}{:>12}{:>12}{:>14}{:>15}\n",
            "rate", "answered", "p50 ms", "p99 ms", "own lag p99", "server us/msg"
        );
        for step in &self.steps {
            // Writing to a string cannot fail.
            let _row = writeln!(
                text,
                "{:>12.0}{:>12.0}{:>12.3}{:>12.3}{:>14.3}{:>15}   {}",
                step.rate,
                step.answered,
                step.p50_ms,
                step.p99_ms,
                step.generator_lag_p99_ms,
                step.server_cpu_us_per_message
                    .map_or("-".to_owned(), |cpu| format!("{cpu:.2}")),
                step.why.as_deref().unwrap_or("passed"),
            );
        }
        let objectives = self.objectives.join(" and ");
        text += &match self.knee {
            Some(knee) if self.knee_is_certain => format!("knee: {knee:.0} messages per second with {objectives}\n"),
            Some(knee) => format!("no knee up to {knee:.0} messages per second with {objectives}\n"),
            None => format!("no rate met {objectives}; start lower with --from (mix: --rate)\n"),
        };
        text
    }
}
