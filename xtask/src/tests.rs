//! Runs the test suites and reports what passed, failed and was skipped.

mod cargo;
mod schedule;

use crate::tally::Tally;
use crate::{conformance, faults, fuzz, mutations, requirements, run, simulation, storage};

/// Makes sampled tests run in full (`skip::sample_or_full`).
const FULL: (&str, &str) = ("RINGMQ_TEST_FULL", "1");

/// How much a run covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The tests that need only Rust.
    Quick,
    /// What CI runs.
    Default,
    /// Also the ignored tests and the long form of every suite.
    All,
}

/// Runs the tests; the last line of output has the totals.
pub(crate) fn run(scope: Scope) -> Result<(), String> {
    let mut tally = Tally::default();
    let mut problems = run_suites(scope, &mut tally).unwrap_or_else(|problem| vec![problem]);
    problems.extend(tally.failed_suites.iter().map(|suite| format!("failed: {suite}")));
    // CI services often keep only the end of a long log.
    for panic in &tally.panics {
        println!("{panic}");
    }
    for skip in &tally.skips {
        println!("skipped {skip}");
    }
    if !tally.skips.is_empty() && std::env::var_os("CI").is_some() {
        problems.push(format!(
            "{} tests were skipped, which CI does not allow",
            tally.skips.len()
        ));
    }
    if scope != Scope::All && tally.ignored() > 0 {
        println!("{} long tests run only with `cargo xtask test --all`", tally.ignored());
    }
    println!("{tally}");
    if problems.is_empty() {
        Ok(())
    } else {
        Err(problems.join("\n"))
    }
}

/// Returns the suites' failures; an error means that they could not be run.
fn run_suites(scope: Scope, tally: &mut Tally) -> Result<Vec<String>, String> {
    // One call for all packages: cargo unifies features per selection, so another selection rebuilds nearly everything.
    let test = |more: &[&'static str]| [&["test", "--workspace", "--no-fail-fast"], more].concat();
    if scope == Scope::Quick {
        return cargo::run(&test(&["--exclude", "tests", "--", "--quiet"]), &[], tally).map(|()| Vec::new());
    }
    requirements::clients()?;
    // The tests of `ringmq` also build the programs, with debug assertions.
    run::check("cargo", &test(&["--no-run"]))?;
    let variables: &[_] = if scope == Scope::All { &[FULL] } else { &[] };
    let mut outcomes = schedule::run(&test(&[]), variables, tally)?;
    if scope == Scope::All {
        requirements::long_suites();
        outcomes.push(cargo::run(
            &test(&["--exclude", "engine", "--", "--ignored"]),
            &[("RUST_TEST_THREADS", "1"), FULL],
            tally,
        ));
        outcomes.extend([ignored_engine_tests(tally)].into_iter().chain(long_suites()));
    }
    Ok(outcomes.into_iter().filter_map(Result::err).collect())
}

/// These are benchmarks and the generator of a sample store; they need a release build and a scratch directory.
fn ignored_engine_tests(tally: &mut Tally) -> Result<(), String> {
    let store = run::target().join("sample-store");
    if store.exists() {
        std::fs::remove_dir_all(&store).map_err(|error| format!("cannot remove {}: {error}", store.display()))?;
    }
    let arguments = ["test", "--release", "--package", "engine", "--lib", "--", "--ignored"];
    cargo::run(&arguments, &[("RINGMQ_NEW_STORE", &store.to_string_lossy())], tally)
}

fn long_suites() -> Vec<Result<(), String>> {
    vec![
        storage::check("crash-states", &words("--states 50000")),
        storage::check("bit-flips", &words("--flips 20000")),
        mutations::run(&crate::options("")),
        simulation::run(&words("--seeds 10000")),
        simulation::run(&words("--operator --seeds 10000")),
        simulation::run(&words("--operator --tiered --seeds 5000")),
        simulation::run(&words("--transient --seeds 5000")),
        simulation::run(&words("--elected --seeds 1000")),
        simulation::run(&words("--waiting --replicated --seeds 1000")),
        simulation::run(&words("--elected --waiting --seeds 1000")),
        simulation::run(&words("--twice --seeds 20")),
        simulation::run(&words("--canary --seeds 40")),
        mutations::run(&crate::options("--clusters")),
        conformance::run(&crate::options("")),
        fuzz::run(&crate::options("")),
        faults::run(&crate::options("--minutes 1")),
        faults::chaos(&crate::options("--minutes 5")),
        faults::soak(&crate::options("")),
    ]
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}
