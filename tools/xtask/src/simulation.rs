//! Runs the cluster simulator in `tests/simulation`.

use crate::run;

/// Builds `simulate` with optimizations and runs it.
pub(crate) fn run(arguments: &[String]) -> Result<(), String> {
    // With `--workspace`, it shares its compiled crates with the programs of the other long suites.
    run::check(
        "cargo",
        &["build", "--quiet", "--release", "--workspace", "--bin", "simulate"],
    )?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run::check(&run::target().join("release/simulate").to_string_lossy(), &arguments)
}
