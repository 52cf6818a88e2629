//! Runs the cluster simulator in `tests/simulation`.

use crate::run;

/// Builds `simulate` with optimizations and runs it.
pub(crate) fn run(arguments: &[String]) -> Result<(), String> {
    let mut line = vec!["run", "--quiet", "--release", "--package", "simulation", "--"];
    line.extend(arguments.iter().map(String::as_str));
    run::check("cargo", &line)
}
