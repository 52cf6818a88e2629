//! The simulation, built for speed and run: `tests/simulation` says what it does.

use crate::run;

/// What a run of all tests plays: two minutes at most, and never fewer checks than this.
const TEST: [&str; 4] = ["--seeds", "1000", "--minutes", "2"];
/// The same with masters that are elected: half a minute at most.
const ELECTED: [&str; 5] = ["--elected", "--seeds", "60", "--minutes", "0.4"];
/// With consumers that pop, timers and transactions too, and slaves: as long.
const WAITING: [&str; 6] = ["--waiting", "--replicated", "--seeds", "60", "--minutes", "0.4"];
/// Operator actions, and transient system errors: a short run of each.
const OPERATOR: [&str; 3] = ["--operator", "--seeds", "100"];
const TRANSIENT: [&str; 3] = ["--transient", "--seeds", "100"];
/// Succeeds only if the checker catches a planted bug.
const CANARY: [&str; 3] = ["--canary", "--seeds", "40"];
/// Seeds that are played twice, to see that a seed repeats.
const TWICE: [&str; 3] = ["--seeds", "20", "--twice"];
/// Seeds that may be played for one planted bug, if the arguments do not say otherwise.
const MUSEUM_SEEDS: &str = "4000";

/// Builds `simulate` and gives it these arguments.
pub(crate) fn run(arguments: &[String]) -> Result<(), String> {
    build()?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    simulate(&arguments)
}

/// Runs it with planted bugs of clusters.
pub(crate) fn museum(arguments: &[String]) -> Result<(), String> {
    let mut words = vec![
        "run",
        "--quiet",
        "--release",
        "--package",
        "simulation",
        "--features",
        "museum",
    ];
    words.extend(["--", "--museum"]);
    if arguments.is_empty() {
        words.extend(["--seeds", MUSEUM_SEEDS]);
    }
    words.extend(arguments.iter().map(String::as_str));
    run::check("cargo", &words)
}

/// What belongs to a run of all tests.
pub(crate) fn test() -> Result<(), String> {
    build()?;
    simulate(&TEST)?;
    simulate(&ELECTED)?;
    simulate(&WAITING)?;
    simulate(&OPERATOR)?;
    simulate(&TRANSIENT)?;
    simulate(&TWICE)?;
    simulate(&CANARY)
}

fn build() -> Result<(), String> {
    run::check("cargo", &["build", "--release", "--package", "simulation", "--bins"])
}

fn simulate(arguments: &[&str]) -> Result<(), String> {
    let mut words = vec!["run", "--quiet", "--release", "--package", "simulation", "--"];
    words.extend(arguments);
    run::check("cargo", &words)
}
