//! The suites that `cargo xtask test` runs, and their sizes.

use crate::nextest::Nextest;
use crate::tally::Tally;
use crate::{conformance, faults, options, programs, run};
use std::fmt;

/// The modes of the simulator, each with its number of fresh seeds.
const SIMULATIONS: [(&str, u64); 8] = [
    // With fewer seeds, the simulator does not verify that it has reached every fault and mark.
    ("sim", 2000),
    ("sim --operator", 300),
    ("sim --operator --tiered", 150),
    ("sim --transient", 150),
    ("sim --elected", 100),
    ("sim --replicated --waiting", 100),
    ("sim --elected --waiting", 100),
    ("sim --twice", 20),
];

#[derive(Debug)]
pub(super) enum Suite {
    Tests(Selection),
    /// nextest does not run the examples in doc comments.
    DocTests,
    /// The arguments of `cargo xtask`.
    Task(String),
}

/// Every test is in exactly one of the selections after `Quick`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    /// The part of `Default` that needs only Rust.
    Quick,
    /// The tests that are not ignored.
    Default,
    /// The ignored tests that the profile `ci` selects.
    Ci,
    /// The ignored tests of the engine, which need optimization.
    Engine,
    /// All other ignored tests, with optimized programs.
    Long,
}

/// The suites of `--all`. `longer` multiplies the fresh seeds, which start at `seed`, and the soaks.
pub(super) fn all(seed: u32, longer: u64) -> Vec<Suite> {
    let tests = [Selection::Default, Selection::Ci, Selection::Long, Selection::Engine].map(Suite::Tests);
    let simulations = SIMULATIONS.map(|(mode, seeds)| format!("{mode} --from {seed} --seeds {}", seeds * longer));
    let others = [
        // Half of its seeds must detect a loss, which fresh seeds would sometimes miss by chance.
        "sim --canary --seeds 40".to_owned(),
        format!("crash-states --from {seed} --states {}", 50_000 * longer),
        format!("bit-flips --from {seed} --flips {}", 20_000 * longer),
        "mutations".to_owned(),
        "mutations --scripted".to_owned(),
        "mutations --clusters".to_owned(),
        format!("conformance --seed {seed} --operations {}", 10_000 * longer),
        format!("fuzz --seconds {}", 60 * longer),
        format!("faults --minutes {longer}"),
        format!("chaos --seed {seed} --minutes {}", 2 * longer),
        format!("soak --minutes {}", 3 * longer),
    ];
    let tasks = simulations.into_iter().chain(others).map(Suite::Task);
    tests.into_iter().chain([Suite::DocTests]).chain(tasks).collect()
}

impl Suite {
    /// `in_full` selects the full size of sampled tests (`skip::sample_or_full`).
    pub(super) fn run(&self, in_full: bool) -> Result<Tally, String> {
        match self {
            Suite::Tests(selection) if in_full => selection.nextest()?.variable("RINGMQ_TEST_FULL", Some("1")).run(),
            Suite::Tests(selection) => selection.nextest()?.run(),
            Suite::DocTests => Ok(match run::output("cargo", &["test", "--workspace", "--doc"]) {
                Ok(_output) => Tally::one_passed(),
                Err(cause) => Tally::one_failed("doc tests", &cause),
            }),
            Suite::Task(line) => match line.split_once(' ') {
                Some(("conformance", rest)) => conformance::run(&options(rest)),
                Some(("faults", rest)) => faults::run(&options(rest)),
                Some(("chaos", rest)) => faults::chaos(&options(rest)),
                Some(("soak", rest)) => faults::soak(&options(rest)),
                _ => options::<crate::Arguments>(line)
                    .task
                    .run()
                    .map(|()| Tally::one_passed()),
            },
        }
    }
}

impl Selection {
    fn nextest(self) -> Result<Nextest, String> {
        const IGNORED: &str = "--run-ignored=only";
        let nextest = match self {
            Selection::Quick => Nextest::new("default", &["--workspace", "-E", "not package(tests)"])?,
            Selection::Default => Nextest::new("default", &["--workspace"])?,
            Selection::Ci => Nextest::new("ci", &["--workspace", IGNORED])?,
            Selection::Engine => {
                let target = ["--package=engine", "--lib", "--cargo-profile=checks"];
                Nextest::new(
                    "ci",
                    &[&target[..], &[IGNORED, "--ignore-default-filter", "--no-capture"]].concat(),
                )?
            }
            Selection::Long => {
                let others = "not default() and not package(engine)";
                Nextest::new("ci", &["--workspace", IGNORED, "--ignore-default-filter", "-E", others])?
            }
        };
        let programs = matches!(self, Selection::Long).then(programs::optimized).transpose()?;
        Ok(nextest.variable("RINGMQ_BIN_DIR", programs))
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Suite::Tests(selection) => write!(f, "{} tests", format!("{selection:?}").to_lowercase()),
            Suite::DocTests => write!(f, "doc tests"),
            Suite::Task(line) => write!(f, "cargo xtask {line}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[test]
    fn every_task_of_the_longest_run_has_valid_arguments() {
        for suite in all(u32::MAX, 1000) {
            if let Suite::Task(line) = suite {
                crate::Arguments::try_parse_from(["xtask"].into_iter().chain(line.split(' '))).unwrap();
            }
        }
    }
}
