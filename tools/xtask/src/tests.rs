//! `cargo xtask test`: runs the suites of one tier.

mod all;
mod default_tier;
mod progress;
mod runner;
mod suites;
mod test_programs;

use crate::requirements;
use crate::tally::Tally;
use suites::{Selection, Suite};
use test_programs::TestProgram;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Leave out the package `tests`, which has the Java clients.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Test only this package and those that depend on it.
    #[arg(long, short, value_name = "NAME", conflicts_with_all = ["ci", "all"])]
    package: Option<String>,
    /// Run only the tests that CI adds: all simulations, real faults, more clients, Apache, S3 and earlier releases.
    #[arg(long, group = "tier")]
    ci: bool,
    /// Run every test and every long suite. After an interruption or a failure, it continues where it stopped.
    #[arg(long, group = "tier")]
    all: bool,
    /// With --all: multiply the number of fresh seeds and the length of the soaks.
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1000))]
    #[arg(requires = "all", conflicts_with_all = ["quick", "ci", "package"])]
    longer: u64,
    /// With --all: the first of the fresh seeds [default: random].
    #[arg(long, requires = "all", conflicts_with_all = ["quick", "ci", "package"])]
    seed: Option<u32>,
}

pub(crate) fn run(options: &Options) -> Result<Tally, String> {
    requirements::disk_space()?;
    if !options.ci && !options.all {
        return run_default_tier(options);
    }
    requirements::ci_tier()?;
    if options.all {
        requirements::emulator()?;
        requirements::containers()?;
        requirements::kubernetes();
        return all::run(options.seed, options.longer);
    }
    let mut total = Tally::default();
    for suite in [
        Suite::Tests(Selection::Remainder),
        Suite::DocTests,
        Suite::Tests(Selection::Ci),
    ] {
        total.add(suite.run(None)?);
    }
    println!("`cargo xtask test --all` also runs the tests of the other tiers; see docs/internals/testing.md");
    Ok(total)
}

fn run_default_tier(options: &Options) -> Result<Tally, String> {
    let packages = options.package.as_deref().map(test_programs::dependents).transpose()?;
    let mut programs = TestProgram::build_all()?;
    if let Some(packages) = packages {
        programs.retain(|program| packages.contains(&program.package));
    }
    if options.quick {
        programs.retain(|program| program.package != "tests");
    }
    let tally = runner::run(programs)?;
    println!(
        "Left out: most simulations and system tests, disk and network faults, other clients, the browser and earlier \
         releases; `cargo xtask test --ci` runs them."
    );
    Ok(tally)
}
