//! Finds the knee: the highest rate at which a broker still meets the objectives.
//!
//! The rate doubles until a run misses them, and the search then bisects. Every run is an open loop, because a closed
//! loop slows down with the server and never reaches the knee.

use super::{Mode, one};
use crate::error::Error;
use crate::measure::percentile_ms;
use crate::options::Options;
use crate::options::slo::{Metric, Slo};
use crate::report::Entry;
use crate::report::summary::{LAG_MAX_MS, LatencyMs, value};
use crate::report::sweep::{Step, Sweep};
use std::time::{Duration, Instant};

const DEFAULT_OBJECTIVE: &str = "p99<10ms";
/// A run passes only if the broker acknowledges at least this fraction of the scheduled rate.
const KEPT_UP: f64 = 0.98;
/// Maximum number of runs.
const STEPS_MAX: usize = 40;

/// The parameters of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub(super) mode: Mode,
    /// The first rate.
    pub(super) from: f64,
    pub(super) precision: f64,
    /// Time limit of the search. Except for the first run, a run is not started if it would exceed the limit.
    pub(super) time_limit: Option<Duration>,
}

/// Chooses the next rate to try.
#[derive(Clone, Copy, Debug)]
struct Search {
    /// The highest rate that passed.
    good: Option<f64>,
    /// The lowest rate that failed.
    bad: Option<f64>,
    precision: f64,
}

impl Search {
    fn note(&mut self, rate: f64, good: bool) {
        if good {
            self.good = Some(self.good.map_or(rate, |known| known.max(rate)));
        } else {
            self.bad = Some(self.bad.map_or(rate, |known| known.min(rate)));
        }
    }

    fn next(&self, first: f64) -> Option<f64> {
        match (self.good, self.bad) {
            (None, None) => Some(first),
            (Some(good), None) => Some(good * 2.0),
            // No rate has passed yet: reduce it sharply, down to a thousandth of the first.
            (None, Some(bad)) => (bad > first / 1000.0).then_some(bad / 4.0),
            (Some(good), Some(bad)) => (bad / good > 1.0 + self.precision).then(|| f64::midpoint(good, bad)),
        }
    }
}

pub(super) fn find_knee(options: &Options, goal: Goal) -> Result<(Vec<Entry>, Sweep), Error> {
    if !options.output.against.is_empty() {
        let text = "a rate search does not support --against; run it once per broker".to_owned();
        return Err(Error::Arguments(text));
    }
    let mut options = options.clone();
    if options.checks.slo.is_empty() {
        options
            .checks
            .slo
            .push(DEFAULT_OBJECTIVE.parse().map_err(Error::Arguments)?);
    }
    options.pace.open_loop = true;
    let mut search = Search {
        good: None,
        bad: None,
        precision: goal.precision,
    };
    let (mut entries, mut steps) = (Vec::new(), Vec::new());
    let (started, run_time) = (Instant::now(), options.warmup(false) + options.measured(false));
    // The runs of a limited search are short, so one pause of the machine could otherwise end it far below the knee.
    let mut may_repeat = goal.time_limit.is_some();
    while let Some(rate) = search.next(goal.from).filter(|_rate| steps.len() < STEPS_MAX) {
        options.pace.rate = rate;
        let entry = one(goal.mode, &options, &format!("{rate:.0}/s"))?;
        let step = step(&entry, &options.checks.slo);
        if may_repeat && search.bad.is_none() && missed_only_in_the_tail(&step, &options.checks.slo) {
            may_repeat = false;
        } else {
            search.note(rate, step.good);
        }
        steps.push(step);
        entries.push(entry);
        if goal
            .time_limit
            .is_some_and(|limit| started.elapsed() + run_time > limit)
        {
            break;
        }
    }
    let sweep = Sweep {
        objectives: options.checks.slo.iter().map(Slo::to_string).collect(),
        steps,
        knee: search.good,
        knee_is_certain: search.bad.is_some(),
    };
    entries.sort_by(|a, b| a.options.pace.rate.total_cmp(&b.options.pace.rate));
    Ok((entries, sweep))
}

/// Whether a run missed only its tail latency objectives, which suggests a short pause. Under overload, the median also
/// misses the latency objectives.
fn missed_only_in_the_tail(step: &Step, objectives: &[Slo]) -> bool {
    let mut latencies = objectives
        .iter()
        .filter(|slo| matches!(slo.metric, Metric::Percentile(_)));
    !step.good && step.answered >= KEPT_UP * step.rate && latencies.all(|slo| slo.is_met_by(step.p50_ms))
}

fn step(entry: &Entry, objectives: &[Slo]) -> Step {
    let measured = &entry.measured;
    let total = &measured.total;
    let (rate, answered) = (entry.options.pace.rate, measured.rate());
    let missed = objectives.iter().find(|slo| !slo.is_met_by(value(slo, measured)));
    let late = percentile_ms(&total.lag, 99.0) > LAG_MAX_MS;
    let why = if let Some(slo) = missed {
        // Do not mistake the generator's limit for the broker's.
        let whose = if late {
            ", but the generator fell behind its schedule"
        } else {
            ""
        };
        Some(format!("misses {slo}{whose}"))
    } else if total.errors() > 0 {
        Some(format!("{} errors", total.errors()))
    } else if answered < KEPT_UP * rate {
        Some(format!(
            "acknowledged only {:.0} % of the rate",
            100.0 * answered / rate
        ))
    } else {
        measured.excess_lag()
    };
    let latency = LatencyMs::of(measured.primary_latency(total));
    Step {
        rate,
        answered,
        p50_ms: latency.p50,
        p99_ms: latency.p99,
        generator_lag_p99_ms: LatencyMs::of(&total.lag).p99,
        server_cpu_us_per_message: measured.server_cpu_us_per_message(),
        errors: total.errors(),
        good: why.is_none(),
        why,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn knee(first: f64, true_knee: f64) -> (Option<f64>, usize) {
        let mut search = Search {
            good: None,
            bad: None,
            precision: 0.05,
        };
        let mut steps = 0;
        while let Some(rate) = search.next(first).filter(|_rate| steps < STEPS_MAX) {
            search.note(rate, rate <= true_knee);
            steps += 1;
        }
        (search.good, steps)
    }

    #[test]
    fn the_search_ends_within_its_precision_from_below_and_from_above() {
        for first in [100.0, 7_777.0, 1_000_000.0] {
            let (found, steps) = knee(first, 123_456.0);
            let found = found.unwrap();
            assert!(found <= 123_456.0 && found > 123_456.0 / 1.05, "{found} from {first}");
            assert!(steps < 25, "{steps} steps from {first}");
        }
    }

    #[test]
    fn a_broker_that_is_never_good_enough_ends_the_search() {
        let (found, steps) = knee(1000.0, 0.0);
        assert_eq!(found, None);
        assert!(steps < 10);
    }
}
