//! Detects a mutation with a program that searches through seeds: the storage checks or the simulator.

use super::VARIABLE;
use std::path::Path;
use std::process::Command;

/// Runs a check with one mutation enabled, and returns the first failure that it reports.
pub(super) fn detect(program: &Path, check: &str, mutation: &str) -> Result<Option<String>, String> {
    let output = Command::new(program)
        .args(check.split(' '))
        .env(VARIABLE, mutation)
        .output();
    let output = output.map_err(|error| format!("failed to run {}: {error}", program.display()))?;
    let report = String::from_utf8_lossy(&output.stdout);
    let mut lines = report.lines().skip_while(|line| !line.contains("FAILED "));
    match lines.next() {
        // The simulator prints the seed on this line, and the reason on the next.
        Some(line) => Ok(Some(match line.split_once(" FAILED at ") {
            Some((seed, command)) => {
                verify_passes_without_mutation(program, command)?;
                format!("{seed}: {}", lines.next().unwrap_or_default())
            }
            None => line.replace("FAILED ", ""),
        })),
        None if output.status.success() => Ok(None),
        None => Err(format!(
            "{check} failed with {} and reported no finding: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )),
    }
}

/// A seed that also fails without the mutation has found a real bug, and would count as detecting every mutation.
fn verify_passes_without_mutation(program: &Path, command: &str) -> Result<(), String> {
    let (_commit, arguments) = command
        .split_once("cargo xtask sim ")
        .ok_or_else(|| format!("the simulator reported a failure without its command: {command}"))?;
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.map_err(|error| format!("failed to run {}: {error}", program.display()))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("`cargo xtask sim {arguments}` also fails without a mutation")),
    }
}
