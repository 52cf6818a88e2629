//! Minimizes a failing seed by disabling unneeded fault kinds and shortening the run.

use crate::arguments::Arguments;
use clap::ValueEnum;
use simulation::operator::plan::Action;
use std::process::{Command, Stdio};

/// Prints the smallest options with which the seed still fails.
///
/// # Errors
/// If the seed does not fail.
pub(crate) fn shrink(arguments: &Arguments, seed: u64) -> Result<(), String> {
    let mut smallest = arguments.clone();
    if !fails(&smallest, seed)? {
        return Err(format!(
            "seed {seed} does not fail with these options, so it cannot be shrunk"
        ));
    }
    let has_actions = arguments.operator || arguments.transient;
    for action in Action::value_variants().iter().filter(|_action| has_actions) {
        let mut smaller = smallest.clone();
        smaller.without.push(*action);
        if !smallest.without.contains(action) && fails(&smaller, seed)? {
            println!("{action:?} is not needed");
            smallest = smaller;
        }
    }
    for kind in simulation::plan::kinds() {
        if smallest.off.contains(&kind) {
            continue;
        }
        let mut smaller = smallest.clone();
        smaller.off.push(kind);
        if fails(&smaller, seed)? {
            println!("{kind} is not needed");
            smallest = smaller;
        }
    }
    while smallest.length_percent > 5 {
        let mut shorter = smallest.clone();
        shorter.length_percent = smallest.length_percent * 3 / 4;
        if !fails(&shorter, seed)? {
            break;
        }
        smallest = shorter;
    }
    let needed: Vec<String> = simulation::plan::kinds()
        .iter()
        .filter(|kind| !smallest.off.contains(kind))
        .map(ToString::to_string)
        .collect();
    println!(
        "needed: {} at {} % of the length",
        needed.join(", "),
        smallest.length_percent
    );
    println!(
        "cargo xtask sim --from {seed} --seeds 1 {}",
        smallest.option_words().join(" ")
    );
    Ok(())
}

/// Runs the seed in a separate process, because it may panic.
fn fails(arguments: &Arguments, seed: u64) -> Result<bool, String> {
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let status = Command::new(program)
        .args(["--worker", "1", "--seeds", "1", "--from", &seed.to_string()])
        .args(arguments.option_words())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .map_err(|error| format!("cannot run seed {seed}: {error}"))?;
    Ok(!status.success())
}
