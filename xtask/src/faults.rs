//! Builds the release programs and runs the long fault, chaos and soak tests against real servers.

use crate::run;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these faults, separated by commas.
    #[arg(long)]
    only: Option<String>,
    /// Run the same faults against another broker. Its results are printed, but not checked.
    #[arg(long, value_enum, requires = "apache_lib")]
    against: Option<Peer>,
    /// The directory with Apache RocketMQ's jars.
    #[arg(long, env = "RINGMQ_TEST_APACHE_LIB")]
    apache_lib: Option<String>,
    /// Approximate time limit for each fault.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    Apache,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    run::check("cargo", &["build", "--release", "--workspace", "--bins"])?;
    let minutes = options.minutes.to_string();
    let library = match (options.against, &options.apache_lib) {
        (Some(Peer::Apache), Some(library)) => format!("RINGMQ_TEST_APACHE_LIB={library}"),
        // The variable may be set for other commands. Without --against, RingMQ must be tested.
        _ => "--unset=RINGMQ_TEST_APACHE_LIB".to_owned(),
    };
    let mut arguments = vec![
        library.as_str(),
        "cargo",
        "test",
        "--release",
        "--package",
        "tests",
        "--test",
        "faults",
    ];
    arguments.extend(["--", "--minutes", &minutes]);
    if let Some(only) = &options.only {
        arguments.extend(["--only", only]);
    }
    run::check("env", &arguments)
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

pub(crate) fn chaos(options: &ChaosOptions) -> Result<(), String> {
    run::check("cargo", &["build", "--release", "--workspace", "--bins"])?;
    let numbers = [("--minutes", options.minutes), ("--seed", options.seed)];
    let given = numbers
        .iter()
        .filter_map(|(name, number)| Some([(*name).to_owned(), number.as_ref()?.to_string()]));
    let given: Vec<String> = given.flatten().collect();
    let mut arguments = vec!["test", "--release", "--package", "tests", "--test", "chaos", "--"];
    arguments.extend(given.iter().map(String::as_str));
    run::check("cargo", &arguments)
}

#[derive(Debug, Args)]
pub(crate) struct SoakOptions {
    /// Length of the test.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
}

pub(crate) fn soak(options: &SoakOptions) -> Result<(), String> {
    run::check("cargo", &["build", "--release", "--workspace", "--bins"])?;
    let arguments = [
        "test",
        "--release",
        "--package",
        "tests",
        "--test",
        "soak",
        "--",
        "--nocapture",
    ];
    run::check_with(
        "cargo",
        &arguments,
        &[("RINGMQ_SOAK_MINUTES", &options.minutes.to_string())],
    )
}
