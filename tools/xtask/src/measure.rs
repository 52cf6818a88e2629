//! `cargo xtask scale` and `cargo xtask counts`: build the servers with optimization, and run a measuring program on
//! them.

use crate::run;
use std::path::PathBuf;
use std::process::Command;

const PROGRAMS: &str = "--programs";

pub(crate) fn run(package: &str, program: &str, mut arguments: Vec<String>) -> Result<(), String> {
    let given = take_programs(&mut arguments)?.or_else(|| std::env::var_os("RINGMQ_BIN_DIR").map(PathBuf::from));
    if given.is_none()
        && !arguments
            .iter()
            .any(|argument| argument == "--help" || argument == "-h")
    {
        cargo(run::command("cargo").args(["build", "--release", "--package", "ringmq", "--bins"]))?;
    }
    let directory = given.unwrap_or_else(|| run::target().join("release"));
    let directory = std::path::absolute(&directory).map_err(|error| format!("{PROGRAMS} {directory:?}: {error}"))?;
    let mut measure = run::command("cargo");
    measure.args(["run", "--package", package, "--bin", program]);
    // The wide table sends millions of requests, which an unoptimized client would take too long to encode.
    measure.args((package == "counts").then_some("--release")).arg("--");
    cargo(measure.args(arguments).env("RINGMQ_BIN_DIR", directory))
}

/// Removes `--programs DIR` from the arguments, which are otherwise those of the measuring program.
fn take_programs(arguments: &mut Vec<String>) -> Result<Option<PathBuf>, String> {
    let is_option = |argument: &String| argument.split('=').next() == Some(PROGRAMS);
    let Some(place) = arguments.iter().position(is_option) else {
        return Ok(None);
    };
    match arguments.remove(place).split_once('=') {
        Some((_name, directory)) => Ok(Some(directory.into())),
        None if place < arguments.len() => Ok(Some(arguments.remove(place).into())),
        None => Err(format!("{PROGRAMS} needs a directory, such as target/release")),
    }
}

/// Unlike [`run::check`], this prints nothing to standard output, which has only the tables.
fn cargo(command: &mut Command) -> Result<(), String> {
    let status = command.status();
    match status.map_err(|error| format!("cannot run cargo: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("cargo failed with {status}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_is_taken_from_any_position() {
        for line in [
            "--programs dir --full",
            "--full --programs dir",
            "--full --programs=dir",
        ] {
            let mut arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(take_programs(&mut arguments), Ok(Some("dir".into())));
            assert_eq!(arguments, ["--full"]);
        }
        assert!(take_programs(&mut vec![PROGRAMS.to_owned()]).is_err());
    }
}
