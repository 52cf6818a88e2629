//! Runs the storage checks: crash states and bit flips.

use crate::run;

/// Builds the checks with optimizations and runs one of them.
pub(crate) fn check(name: &str, arguments: &[String]) -> Result<(), String> {
    let mut line = vec![
        "run",
        "--quiet",
        "--profile",
        "checks",
        "--package",
        "storage-checks",
        "--",
        name,
    ];
    line.extend(arguments.iter().map(String::as_str));
    run::check("cargo", &line)
}
