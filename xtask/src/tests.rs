//! `cargo xtask test`: runs the suites of one tier, and reports what passed, failed and was skipped.

mod progress;
mod suites;

use crate::tally::Tally;
use crate::{requirements, run};
use progress::Progress;
use std::time::Instant;
use suites::{Selection, Suite};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run only the tests that need nothing but Rust.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Run only the tests that CI adds: earlier releases, regression seeds, Apache, S3 and more clients.
    #[arg(long, group = "tier")]
    ci: bool,
    /// Run every test and every long suite. After an interruption or a failure, it continues where it stopped.
    #[arg(long, group = "tier")]
    all: bool,
    /// With --all: multiply the number of fresh seeds and the length of the soaks.
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1000))]
    #[arg(requires = "all", conflicts_with_all = ["quick", "ci"])]
    longer: u64,
    /// With --all: the first of the fresh seeds [default: random].
    #[arg(long, requires = "all", conflicts_with_all = ["quick", "ci"])]
    seed: Option<u32>,
}

/// Runs the tests; the last line of output has the totals.
pub(crate) fn run(options: &Options) -> Result<(), String> {
    if !options.quick {
        requirements::clients()?;
    }
    if options.ci || options.all {
        requirements::s3_server();
    }
    if options.all {
        requirements::kubernetes();
        return run_all(options);
    }
    let suites = match (options.quick, options.ci) {
        (true, _) => vec![Suite::Tests(Selection::Quick), Suite::DocTests],
        (_, true) => vec![Suite::Tests(Selection::Ci)],
        _ => vec![Suite::Tests(Selection::Default), Suite::DocTests],
    };
    let mut total = Tally::default();
    for suite in suites {
        total.add(suite.run(false)?);
    }
    println!("`cargo xtask test --all` also runs the tests of the other tiers; see docs/internals/testing.md");
    total.report()
}

fn run_all(options: &Options) -> Result<(), String> {
    let file = run::target().join("test-all.json");
    let mut progress = Progress::open(&file, progress::sources()?, options.seed)?;
    let (mut total, mut rows) = (Tally::default(), Vec::new());
    for suite in suites::all(progress.seed(), options.longer) {
        let name = suite.to_string();
        let (tally, seconds) = match progress.finished(&name) {
            Some(result) => {
                println!("==== {name}: passed earlier; delete {} to repeat it", file.display());
                result
            }
            None => {
                println!("==== {name}");
                let started = Instant::now();
                let tally = suite.run(true).unwrap_or_else(|cause| Tally::one_failed(&name, &cause));
                let result = (tally, started.elapsed().as_secs());
                progress.record(&file, &name, &result)?;
                result
            }
        };
        rows.push(format!("{seconds:6} s  {name}: {tally}"));
        total.add(tally);
    }
    println!("{}", rows.join("\n"));
    // The next run starts from the beginning, with other seeds.
    if total.failed.is_empty() {
        std::fs::remove_file(&file).map_err(run::failed_to("remove", &file))?;
    }
    total.report()
}
