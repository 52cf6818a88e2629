//! Runs the test suites and reports what passed, failed and was skipped.

use crate::tally::Tally;
use crate::{faults, fuzz, mutations, requirements, run, simulation, storage};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, PipeReader, Read};
use std::process::{Child, Command, Stdio};

/// Test targets that use only simulated time, so that they may be starved of CPU without failing.
const SIMULATED: [&str; 6] = ["operator", "seeds", "simulated", "simulation", "smoke", "storage"];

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
        return cargo(&test(&["--exclude", "tests", "--", "--quiet"]), &[], tally).map(|()| Vec::new());
    }
    requirements::clients()?;
    // The tests of `ringmq` also build the programs, with debug assertions.
    run::check("cargo", &test(&["--no-run"]))?;
    let mut outcomes = default_suites(&test(&[]), tally)?;
    if scope == Scope::All {
        outcomes.push(cargo(
            &test(&["--exclude", "engine", "--", "--ignored"]),
            &[("RUST_TEST_THREADS", "1")],
            tally,
        ));
        outcomes.extend([ignored_engine_tests(tally)].into_iter().chain(long_suites()));
    }
    Ok(outcomes.into_iter().filter_map(Result::err).collect())
}

/// Runs the simulated targets at the lowest priority beside the others, which spend much of their time waiting.
fn default_suites(test: &[&str], tally: &mut Tally) -> Result<Vec<Result<(), String>>, String> {
    let targets = test_targets()?;
    let select = |simulated: bool| {
        let names = targets
            .iter()
            .filter(|name| SIMULATED.contains(&name.as_str()) == simulated);
        test.iter()
            .copied()
            .chain(names.flat_map(|name| ["--test", name]))
            .collect::<Vec<&str>>()
    };
    let simulated = select(true);
    let (child, mut pipe) = start(Command::new("nice").args(["-n", "19", "cargo"]).args(&simulated))?;
    let collector = std::thread::spawn(move || {
        let mut output = Vec::new();
        pipe.read_to_end(&mut output).map(|_length| output)
    });
    let mut outcomes = vec![
        cargo(&[select(false).as_slice(), &["--lib", "--bins"]].concat(), &[], tally),
        cargo(&[test, &["--doc"]].concat(), &[], tally),
    ];
    let output = collector
        .join()
        .expect("reading a pipe does not panic")
        .map_err(failed_to_run)?;
    outcomes.push(finish(&simulated, child, output.as_slice(), tally));
    Ok(outcomes)
}

/// The names of all integration test targets of the workspace.
fn test_targets() -> Result<BTreeSet<String>, String> {
    let mut command = Command::new("cargo");
    command.args(["metadata", "--no-deps", "--format-version", "1"]);
    let output = command.current_dir(run::workspace()).output().map_err(failed_to_run)?;
    let metadata: Value = serde_json::from_slice(&output.stdout)
        .map_err(|error| format!("failed to parse the output of cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let names: BTreeSet<String> = packages
        .flat_map(|package| package["targets"].as_array().into_iter().flatten())
        .filter(|target| target["kind"][0] == "test")
        .filter_map(|target| target["name"].as_str().map(str::to_owned))
        .collect();
    match SIMULATED.iter().find(|name| !names.contains(**name)) {
        Some(name) => Err(format!(
            "there is no test target {name}; fix: update SIMULATED in {}",
            file!()
        )),
        None => Ok(names),
    }
}

/// These are benchmarks and the generator of a sample store; they need a release build and a scratch directory.
fn ignored_engine_tests(tally: &mut Tally) -> Result<(), String> {
    let store = run::target().join("sample-store");
    if store.exists() {
        std::fs::remove_dir_all(&store).map_err(|error| format!("cannot remove {}: {error}", store.display()))?;
    }
    let arguments = ["test", "--release", "--package", "engine", "--lib", "--", "--ignored"];
    cargo(&arguments, &[("RINGMQ_NEW_STORE", &store.to_string_lossy())], tally)
}

fn long_suites() -> Vec<Result<(), String>> {
    vec![
        storage::check("crash-states", &words("--states 50000")),
        storage::check("bit-flips", &words("--flips 20000")),
        mutations::run(&crate::options("")),
        simulation::run(&words("--seeds 10000")),
        simulation::run(&words("--operator --seeds 10000")),
        simulation::run(&words("--transient --seeds 5000")),
        simulation::run(&words("--elected --seeds 1000")),
        simulation::run(&words("--waiting --replicated --seeds 1000")),
        simulation::run(&words("--twice --seeds 20")),
        simulation::run(&words("--canary --seeds 40")),
        mutations::run(&crate::options("--clusters")),
        fuzz::run(&crate::options("")),
        faults::run(&crate::options("--minutes 1")),
        faults::chaos(&crate::options("--minutes 5")),
        faults::soak(&crate::options("")),
    ]
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Runs `cargo test`. Failed suites go into the tally; an error is a failure that no suite accounts for.
fn cargo(arguments: &[&str], variables: &[(&str, &str)], tally: &mut Tally) -> Result<(), String> {
    let (child, output) = start(Command::new("cargo").args(arguments).envs(variables.iter().copied()))?;
    finish(arguments, child, output, tally)
}

fn failed_to_run(error: impl std::fmt::Display) -> String {
    format!("failed to run cargo: {error}")
}

fn start(command: &mut Command) -> Result<(Child, PipeReader), String> {
    // One pipe for both streams keeps cargo's verdict on a suite after that suite's output.
    let (output, input) = std::io::pipe().map_err(failed_to_run)?;
    let child = command
        .current_dir(run::workspace())
        .env("CARGO_TERM_COLOR", "never")
        // Where the system tests look for the programs.
        .env("RINGMQ_BIN_DIR", run::target().join("debug"))
        .stdout(input.try_clone().map_err(failed_to_run)?)
        .stderr(input)
        .spawn();
    // The command holds the write end of the pipe, which must be closed for the reader to see its end.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    Ok((child.map_err(failed_to_run)?, output))
}

/// Prints and counts the output of `cargo test`, and waits for it to exit.
fn finish(arguments: &[&str], mut child: Child, output: impl Read, tally: &mut Tally) -> Result<(), String> {
    println!("+ cargo {}", arguments.join(" "));
    let accounted = |tally: &Tally| tally.failed_suites.len() + tally.excused_suites;
    let before = accounted(tally);
    for line in BufReader::new(output).split(b'\n') {
        if let Some(text) = tally.read(&String::from_utf8_lossy(&line.map_err(failed_to_run)?)) {
            println!("{text}");
        }
    }
    let status = child.wait().map_err(failed_to_run)?;
    // Cargo exits with 101 after failed suites; anything else means that it was interrupted.
    if status.success() || (status.code() == Some(101) && accounted(tally) > before) {
        Ok(())
    } else {
        Err(format!("cargo {} ended with {status}", arguments.join(" ")))
    }
}
