//! Apache's classes decode the bytes that RingMQ encodes; see `tests/fixtures/golden/README.md`.

use serde_json::Value;
use std::process::Command;
use std::time::Duration;
use tests::harness::{Process, build_maven, workspace};

/// A build of one small example, or a JVM's start, on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);
/// Covers both header formats, bodies, records, batches and IDs. A lower count means that checks were skipped.
const CHECKS_MIN: u32 = 300;

#[test]
fn apaches_classes_decode_our_encodings() {
    let ours = tempfile::tempdir().expect("a temporary directory");
    // With the features of the whole workspace, `cargo test` has already built the example.
    let mut cargo = Command::new(env!("CARGO"));
    let build = [
        "build",
        "--quiet",
        "--workspace",
        "--example",
        "golden_out",
        "--message-format=json",
    ];
    let (status, lines) = Process::start("cargo", cargo.current_dir(workspace()).args(build)).finish(LIMIT);
    let executable = lines.iter().rev().find_map(|line| {
        let artifact: Value = serde_json::from_str(line).ok()?;
        artifact["executable"].as_str().map(str::to_owned)
    });
    let executable = executable.unwrap_or_else(|| panic!("cargo exited with {status}:\n{}", lines.join("\n")));
    let (status, lines) = Process::start("golden_out", Command::new(executable).arg(ours.path())).finish(LIMIT);
    assert!(
        status.success(),
        "golden_out exited with {status}:\n{}",
        lines.join("\n")
    );

    let built = build_maven("golden data", "tests/fixtures/golden/java", "golden", "golden.jar");
    let mut java = Command::new("java");
    java.arg("-cp")
        .arg(format!("{0}/golden.jar:{0}/lib/*", built.display()))
        .args(["golden.Golden", "check"])
        .arg(workspace().join("tests/fixtures/golden/data"))
        .arg(ours.path());
    let (status, lines) = Process::start("golden check", &mut java).finish(LIMIT);
    assert!(status.success(), "{status}:\n{}", lines.join("\n"));
    let passed: Option<u32> = lines
        .iter()
        .rev()
        .find_map(|line| line.strip_prefix("golden check: ")?.split(' ').next()?.parse().ok());
    assert!(
        passed.is_some_and(|passed| passed >= CHECKS_MIN),
        "{passed:?} checks:\n{}",
        lines.join("\n")
    );
}
