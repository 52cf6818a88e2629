//! Runs external programs.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A command in the workspace, without the variables with which `cargo run` describes xtask. If a build script watched
/// them, every change between `cargo` and `cargo xtask` would rebuild most crates.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for name in std::env::vars_os().filter_map(|(name, _value)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command.current_dir(workspace());
    command
}

/// Runs a program with inherited standard streams. An error includes the command and its exit status.
pub(crate) fn check(program: &str, arguments: &[&str]) -> Result<(), String> {
    check_with(program, arguments, &[])
}

/// Like [`check`], with additional environment variables.
pub(crate) fn check_with(program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Result<(), String> {
    println!("+ {program} {}", arguments.join(" "));
    let status = command(program)
        .args(arguments)
        .envs(variables.iter().copied())
        .status()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{program} {} failed with {status}", arguments.join(" ")))
    }
}

/// Creates or updates a Python environment with these arguments of `pip install`.
pub(crate) fn install_python(directory: &str, packages: &[&str]) -> Result<(), String> {
    check("python3", &["-m", "venv", directory])?;
    let install = ["install", "--quiet", "--no-compile", "--disable-pip-version-check"];
    check(&format!("{directory}/bin/pip"), &[&install, packages].concat())
}

/// Runs a program and returns its standard output. An error includes all its output.
pub(crate) fn output(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = command(program).args(arguments).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.success() {
        Ok(text.into_owned())
    } else {
        let (arguments, status) = (arguments.join(" "), output.status);
        Err(format!("{program} {arguments} failed with {status}:\n{errors}{text}"))
    }
}

/// Runs a build with its progress on standard error, and returns Cargo's JSON messages about it.
pub(crate) fn cargo_messages(cargo: &mut Command) -> Result<Vec<serde_json::Value>, String> {
    let output = cargo
        .arg("--message-format=json-render-diagnostics")
        .stderr(Stdio::inherit())
        .output();
    let output = output.map_err(|error| format!("failed to run cargo: {error}"))?;
    if !output.status.success() {
        return Err(format!("the build failed with {}", output.status));
    }
    let report = String::from_utf8_lossy(&output.stdout);
    Ok(report
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect())
}

/// Describes the error of an operation on a file.
pub(crate) fn failed_to(verb: &str, path: &Path) -> impl FnOnce(std::io::Error) -> String {
    move |error| format!("failed to {verb} {}: {error}", path.display())
}

/// Runs a program silently, and returns whether it exists and exits successfully.
pub(crate) fn succeeds(program: &str, arguments: &[&str]) -> bool {
    command(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Returns the root directory of the workspace.
pub(crate) fn workspace() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is in tools/xtask")
}

/// Returns Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    workspace().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
