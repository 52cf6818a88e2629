//! Runs the test targets side by side. Cargo runs one at a time, and most of them spend half of their time waiting.

use super::cargo::{self, failed_to_run};
use crate::run;
use crate::tally::Tally;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Mutex, mpsc};
use std::time::Instant;

/// Targets that use only simulated time, so that they may be starved of CPU without failing.
const SIMULATED: [&str; 6] = ["operator", "storage", "seeds", "simulated", "simulation", "smoke"];
/// These start first, so that no long target runs alone at the end.
const LONGEST: [&str; 7] = ["grpc", "failover", "clients", "docs", "faults", "access", "scene"];
/// The first port of each worker for real-time targets (`RINGMQ_TEST_PORTS`).
const PORTS: [&str; 2] = ["22200", "22900"];

/// Runs every target with the arguments `test`, and prints the output of each when it ends.
pub(super) fn run(
    test: &[&str],
    variables: &[(&str, &str)],
    tally: &mut Tally,
) -> Result<Vec<Result<(), String>>, String> {
    let targets = test_targets()?;
    let others = targets
        .iter()
        .map(String::as_str)
        .filter(|name| !SIMULATED.contains(name) && !LONGEST.contains(name));
    let select = |name| vec!["--test", name];
    let mut selections: Vec<Vec<&str>> = LONGEST.map(select).into();
    selections.insert(LONGEST.len() / 2, vec!["--lib", "--bins"]);
    selections.extend(others.map(select).chain([vec!["--doc"]]));
    let real_time = Mutex::new(selections.into_iter());
    let simulated = Mutex::new(Vec::from(SIMULATED.map(select)).into_iter());
    let workers = [
        (&real_time, "0", PORTS[0]),
        (&real_time, "0", PORTS[1]),
        (&simulated, "19", PORTS[0]),
    ];

    let (sender, results) = mpsc::channel();
    Ok(std::thread::scope(|threads| {
        for (queue, niceness, ports) in workers {
            let sender = sender.clone();
            // A worker that has run out of real-time targets helps with the simulated ones.
            let next = || take(queue).or_else(|| take(&simulated));
            threads.spawn(move || {
                for selection in std::iter::from_fn(next) {
                    let (arguments, started) = ([test, &selection].concat(), Instant::now());
                    let mut command = Command::new("nice");
                    command.args(["-n", niceness, "cargo"]).args(&arguments);
                    command.env("RINGMQ_TEST_PORTS", ports).envs(variables.iter().copied());
                    let result = cargo::capture(&mut command);
                    sender
                        .send((arguments, started.elapsed(), result))
                        .expect("results are received until every worker ends");
                }
            });
        }
        drop(sender);
        results
            .iter()
            .map(|(arguments, elapsed, result)| {
                println!("+ cargo {} ({} s)", arguments.join(" "), elapsed.as_secs());
                let (output, status) = result?;
                cargo::report(&arguments, output.as_slice(), || Ok(status), tally)
            })
            .collect()
    }))
}

fn take<I: Iterator>(queue: &Mutex<I>) -> Option<I::Item> {
    queue.lock().expect("an iterator over a vector does not panic").next()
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
    match SIMULATED.iter().chain(&LONGEST).find(|name| !names.contains(**name)) {
        Some(name) => Err(format!("there is no test target {name}; fix: update {}", file!())),
        None => Ok(names),
    }
}
