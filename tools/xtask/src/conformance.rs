//! The differential tests against Apache RocketMQ, which are in `tests/apache/conformance`.

use crate::nextest::Nextest;
use crate::run;
use crate::tally::Tally;
use clap::Args;

/// A low estimate, for the time limit.
const OPERATIONS_PER_MINUTE: u32 = 1000;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Seed of the operations.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Compare at least this many operations.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(..=20_000_000))]
    operations: u32,
    /// Run only this episode of the seed, and print each step with both responses.
    #[arg(long, conflicts_with = "operations")]
    episode: Option<u32>,
    /// Compare the two mqadmin programs instead: all subcommands, or those that match a regular expression.
    #[arg(long, value_name = "REGEX", num_args = 0..=1, default_missing_value = ".*", conflicts_with_all = ["operations", "episode"])]
    mqadmin: Option<String>,
    /// Compare nothing; write the accepted differences into docs/reference/differences.md.
    #[arg(long, conflicts_with_all = ["seed", "operations", "episode", "mqadmin"])]
    update_manual: bool,
}

pub(crate) fn run(options: &Options) -> Result<Tally, String> {
    let minutes = options.operations / OPERATIONS_PER_MINUTE;
    let test = |name| Nextest::long_run("conformance", minutes.into(), &[name]);
    if options.update_manual {
        return test("the_manual")?
            .variable("RINGMQ_CONFORMANCE_UPDATE_MANUAL", Some("1"))
            .run();
    }
    // Unlike `cargo build`, this builds the programs with the features of the tests, so nothing is compiled twice.
    run::check("cargo", &["test", "--workspace", "--no-run", "--test", "programs"])?;
    let episode = options.episode.map(|number| number.to_string());
    let name = options
        .mqadmin
        .as_ref()
        .map_or("every_difference", |_commands| "mqadmin::");
    test(name)?
        .variable("RINGMQ_CONFORMANCE_COMMANDS", options.mqadmin.as_ref())
        .variable("RINGMQ_CONFORMANCE_SEED", Some(options.seed.to_string()))
        .variable("RINGMQ_CONFORMANCE_OPERATIONS", Some(options.operations.to_string()))
        .variable("RINGMQ_CONFORMANCE_EPISODE", episode)
        .run()
}
