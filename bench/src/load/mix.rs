//! The production mix: many topics with skewed rates and mixed sizes, read by three consumer groups of which one lags.
//!
//! This file has the workload's options and the rule for keeping up. [`groups`] reads the messages.

pub mod added;
pub mod groups;
mod history;

use crate::error::Error;
use crate::measure::lag::{GROUPS, LAGGING, Lag};
use crate::measure::{Tally, percentile_ms};
use crate::options::{Options, seconds};
use clap::Args;
use std::time::Duration;

/// Sizes in bytes with their weights. The mean is 1.4 KB.
const SIZES: &str = "256:50,1024:35,4096:14,32768:1";
/// The default objective of a rate search, used without `--slo`.
const SEARCH_OBJECTIVE: &str = "p99<50ms";
/// The default measurement time of each run in a rate search, used without `--duration`.
const SEARCH_DURATION_S: f64 = 4.0;
/// How far the lagging group may exceed its planned lag and still count as keeping up.
const LAG_TOLERANCE: Duration = Duration::from_secs(1);

/// Options of `mqbench mix`.
#[derive(Args, Clone, Debug)]
#[command(
    mut_arg("topic", |arg| arg.default_value("BenchmarkMix")),
    mut_arg("topics", |arg| arg.default_value("200")),
    mut_arg("queues", |arg| arg.default_value("2")),
    mut_arg("zipf", |arg| arg.default_value("1")),
    mut_arg("size", |arg| arg.default_value(SIZES)),
    mut_arg("connections", |arg| arg.default_value("4").help("Connections of the producers, and of each consumer group")),
    mut_arg("group", |arg| arg.help("Prefix of the consumer groups GROUP-1, GROUP-2 and GROUP-lagging")),
    mut_arg("cores", |arg| arg.help("Event loops of the generator; 0 uses half of the CPUs")),
    mut_arg("rate", |arg| arg.default_value("4000").help("Messages per second, in an open loop; with --search, the first rate")),
    mut_arg("duration", |arg| arg.help("Seconds to measure [default: 10, or 4 for each rate of --search]")),
    mut_arg("warmup", |arg| arg.help("Seconds before the measurement [default: until the lagging group has started]")),
)]
pub struct MixOptions {
    #[command(flatten)]
    options: Options,
    /// The lagging group reads each message this many seconds after the other groups.
    #[arg(long, default_value_t = 3.0, value_parser = seconds, value_name = "SECONDS", help_heading = "Mix")]
    lag: f64,
    /// Find the highest rate at which all groups keep up and every --slo is met [default objective: p99<50ms].
    #[arg(long, help_heading = "Mix")]
    pub search: bool,
    /// The search starts no run that would end after this time.
    #[arg(long, default_value_t = 64.0, value_parser = seconds, value_name = "SECONDS", requires = "search", help_heading = "Mix")]
    time_limit: f64,
}

impl MixOptions {
    /// The planned lag of the lagging group.
    #[must_use]
    pub fn lag(&self) -> Lag {
        Lag(Duration::from_secs_f64(self.lag))
    }

    /// The time limit of a search.
    #[must_use]
    pub fn time_limit(&self) -> Duration {
        Duration::from_secs_f64(self.time_limit)
    }

    /// Returns the run options, filling in the defaults that depend on other options.
    ///
    /// # Errors
    /// When an option does not apply to the mix.
    pub fn run_options(&self) -> Result<Options, Error> {
        self.check().map_err(Error::Arguments)?;
        let mut options = self.options.clone();
        options.pace.open_loop = true;
        options.warmup.get_or_insert(self.lag().planned_max().as_secs_f64());
        if options.cores == 0 {
            // The brokers often share the machine, and every additional event loop costs wake-ups.
            options.cores = (runtime::core::allowed_cpus().len() / 2).max(1);
        }
        if self.search {
            options.duration.get_or_insert(SEARCH_DURATION_S);
            if options.checks.slo.is_empty() {
                let objective = SEARCH_OBJECTIVE.parse().map_err(Error::Arguments)?;
                options.checks.slo.push(objective);
            }
        }
        Ok(options)
    }

    fn check(&self) -> Result<(), String> {
        let options = &self.options;
        let unsupported = [
            ("--pop", options.popping.pop),
            ("--grpc", options.grpc.proxy.is_some()),
            ("--sql", options.sql.is_some()),
            ("--quantity", options.quantity > 0),
            ("--timer", options.messages.timer.is_some()),
            ("--delay-level", options.messages.delay_level > 0),
        ];
        if let Some((name, _given)) = unsupported.iter().find(|(_name, given)| *given) {
            return Err(format!(
                "mix does not support {name}, because its groups pull every message for a fixed time; remove the option"
            ));
        }
        if options.pace.rate <= 0.0 {
            let rate = options.pace.rate;
            return Err(format!("--rate {rate}: mix sends at a fixed rate; use a rate above 0"));
        }
        if self.lag < 0.1 {
            return Err(format!("--lag {} is too short; use at least 0.1 seconds", self.lag));
        }
        let run = options.warmup.map(|warmup| warmup + self.measured_s());
        match run.filter(|run| *run <= self.lag) {
            Some(run) => Err(format!(
                "--lag {}: the run ends after {run} s, before the lagging group starts; increase --warmup or --duration",
                self.lag
            )),
            None => Ok(()),
        }
    }

    fn measured_s(&self) -> f64 {
        match self.options.duration {
            None if self.search => SEARCH_DURATION_S,
            _ => self.options.measured(false).as_secs_f64(),
        }
    }
}

/// The names of the groups, by index.
#[must_use]
pub fn group_names(options: &Options) -> [String; GROUPS] {
    ["1", "2", "lagging"].map(|suffix| format!("{}-{suffix}", options.group))
}

impl Lag {
    /// Returns a description of the excess lag if the lagging group exceeded its planned lag.
    #[must_use]
    pub fn exceeded(self, tally: &Tally) -> Option<String> {
        let p99_s = percentile_ms(&tally.groups.get(LAGGING)?.latency, 99.0) / 1000.0;
        let limit_s = (self.planned_max() + LAG_TOLERANCE).as_secs_f64();
        (p99_s > limit_s)
            .then(|| format!("the lagging group fell behind: p99 of its lag is {p99_s:.1} s, above {limit_s:.1} s"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::GroupTally;
    use clap::FromArgMatches;

    fn run_options(line: &str) -> Result<Options, Error> {
        let command = MixOptions::augment_args(clap::Command::new("mix").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        MixOptions::from_arg_matches(&matches).unwrap().run_options()
    }

    #[test]
    fn the_defaults_are_the_production_mix_and_can_be_replaced() {
        let options = run_options("").unwrap();
        assert_eq!((options.topics, options.queues, options.warmup), (200, 2, Some(3.5)));
        assert!(options.pace.open_loop && options.zipf > 0.0 && options.checks.slo.is_empty());
        let options = run_options("--search --topics 5").unwrap();
        assert_eq!(options.topics, 5);
        assert_eq!(options.checks.slo[0].to_string(), "p99<50ms");
    }

    #[test]
    fn an_error_names_the_option_that_does_not_apply() {
        for line in ["--pop", "--quantity 5", "--rate 0", "--lag 0", "--lag 20 --warmup 1"] {
            let error = run_options(line).unwrap_err().to_string();
            assert!(error.contains(line.split(' ').next().unwrap()), "{line}: {error}");
        }
    }

    #[test]
    fn the_lagging_group_falls_behind_only_beyond_the_tolerance() {
        let exceeded = |age_ms: u64| {
            let mut tally = Tally::default();
            tally.groups.resize_with(GROUPS, GroupTally::default);
            tally.groups[LAGGING].latency.record(age_ms * 1000).unwrap();
            Lag(Duration::from_secs(3)).exceeded(&tally).is_some()
        };
        assert_eq!([3_000, 4_400, 4_600].map(exceeded), [false, false, true]);
    }
}
