//! Builds the release programs and runs the long fault, chaos and soak tests against real servers.

use crate::nextest::Nextest;
use crate::programs;
use crate::tally::Tally;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these faults, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Run the same faults against another broker. Its results are printed, but not checked.
    #[arg(long, value_enum, requires = "apache_lib")]
    against: Option<Peer>,
    /// The directory with Apache RocketMQ's jars.
    #[arg(long, env = "RINGMQ_TEST_APACHE_LIB")]
    apache_lib: Option<String>,
    /// Approximate length of each loop of kills, pauses, power cuts and replays. The other faults have a fixed length.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    Apache,
}

pub(crate) fn run(options: &Options) -> Result<Tally, String> {
    let names: Vec<String> = options.only.iter().map(|name| name.replace('-', "_")).collect();
    let is_word = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if let Some(name) = names.iter().find(|name| !is_word(name)) {
        return Err(format!(
            "there is no fault {name:?}; fix: name one of tests/faults/broker.rs"
        ));
    }
    let tests = match names.as_slice() {
        [] => "broker::".to_owned(),
        names => format!("broker::({})$", names.join("|")),
    };
    // The variable may be set for other commands. Without --against, RingMQ must be tested.
    let library = options.against.and(options.apache_lib.as_ref());
    let nextest = long_run(&tests, options.minutes)?;
    let mut tally = nextest.variable("RINGMQ_TEST_APACHE_LIB", library).run()?;
    if tally.passed + tally.failed.len() + tally.skipped.len() < names.len() {
        let option = format!("--only {}", options.only.join(","));
        tally.add(Tally::one_failed(
            &option,
            "a name is unknown or repeated; see tests/faults/broker.rs",
        ));
    }
    Ok(tally)
}

#[derive(Debug, Args)]
pub(crate) struct ChaosOptions {
    /// How long to inject faults [default: a few seconds].
    #[arg(long)]
    minutes: Option<u64>,
    /// Seed of the random fault schedule. A failed run prints its seed.
    #[arg(long)]
    seed: Option<u64>,
}

pub(crate) fn chaos(options: &ChaosOptions) -> Result<Tally, String> {
    let seed = options.seed.map(|seed| seed.to_string());
    let nextest = long_run("chaos::", options.minutes.unwrap_or(0))?;
    nextest.variable("RINGMQ_TEST_SEED", seed).run()
}

#[derive(Debug, Args)]
pub(crate) struct SoakOptions {
    /// Length of the test.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
}

pub(crate) fn soak(options: &SoakOptions) -> Result<Tally, String> {
    long_run("soak::", options.minutes)?.run()
}

/// `tests` is a regular expression for the start of their names.
fn long_run(tests: &str, minutes: u64) -> Result<Nextest, String> {
    let filter = format!("--filterset=test(/^{tests}/)");
    Ok(Nextest::long_run("faults", minutes, &[&filter])?
        .variable("RINGMQ_BIN_DIR", Some(programs::optimized()?))
        .variable("RINGMQ_TEST_MINUTES", Some(minutes.to_string())))
}
