//! Runs the formatter, the linters and a type checker on the Rust, JavaScript and Python sources.

use crate::{requirements, run};

const PYTHON_TOOLS: [&str; 2] = ["ruff==0.17.9", "ty==1.6.0"];
/// The type checker needs the client that the example and the tests import.
const PYTHON_CLIENT: &str = "--requirement=examples/python/requirements.txt";

pub(crate) fn run() -> Result<(), String> {
    run::check("cargo", &["fmt", "--all", "--check"])?;
    requirements::linters()?;
    // The other linters mostly wait for their downloads.
    std::thread::scope(|threads| {
        let others = threads.spawn(|| javascript().and_then(|()| python()).and_then(|()| dependencies()));
        let rust = clippy();
        rust.and(others.join().expect("running a linter does not panic"))
    })
}

fn clippy() -> Result<(), String> {
    let is = |variable: &str, value: &str| std::env::var(variable).is_ok_and(|actual| actual == value);
    // `.ci/run` makes clippy the compiler, so that the tests can reuse this build.
    let arguments: &[&str] = if is("RUSTC_WORKSPACE_WRAPPER", "clippy-driver") && is("CLIPPY_ARGS", "-Dwarnings") {
        &["build", "--workspace", "--all-targets"]
    } else {
        &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]
    };
    run::check("cargo", arguments)?;
    // The tests enable the feature `sim` for the whole workspace, but a release is built without it.
    run::check("cargo", &["check", "--package", "runtime"])
}

fn dependencies() -> Result<(), String> {
    let arguments = ["--log-level", "error", "check", "bans", "licenses", "sources"];
    run::check(&requirements::cargo_deny()?, &arguments)
}

/// ESLint is installed in the target directory, with its configuration, which must be able to import from there.
fn javascript() -> Result<(), String> {
    let directory = run::target().join("eslint");
    std::fs::create_dir_all(&directory).map_err(run::failed_to("create", &directory))?;
    for name in ["package.json", "eslint.config.mjs"] {
        let from = run::workspace().join(".ci/eslint").join(name);
        std::fs::copy(&from, directory.join(name)).map_err(run::failed_to("copy", &from))?;
    }
    let directory = directory.to_string_lossy();
    run::check(
        "npm",
        &["install", "--silent", "--no-audit", "--no-fund", "--prefix", &directory],
    )?;
    let config = format!("{directory}/eslint.config.mjs");
    run::check(
        &format!("{directory}/node_modules/.bin/eslint"),
        &["--config", &config, "broker/console/page", "tests"],
    )
}

fn python() -> Result<(), String> {
    let directory = run::target().join("python");
    let directory = directory.to_string_lossy();
    run::install_python(&directory, &[&PYTHON_TOOLS[..], &[PYTHON_CLIENT]].concat())?;
    let check =
        |program: &str, arguments: &[&[&str]]| run::check(&format!("{directory}/bin/{program}"), &arguments.concat());
    let sources = ["tests", "examples"];
    check("ruff", &[&["check", "--no-cache"], &sources])?;
    check("ty", &[&["check", "--python", &directory], &sources])
}
