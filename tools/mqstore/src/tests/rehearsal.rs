//! `mqstore tiered restore` on the bucket that 0.2.0 has written.

use crate::tiered::{self, TieredArgs};
use clap::Parser;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: TieredArgs,
}

fn files(path: PathBuf) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_file) => [(path.clone(), fs::read(path).unwrap())].into(),
    }
}

/// Returns whether it succeeded, and its output.
fn restore(home: &Path, options: &str) -> (bool, String) {
    let line = format!(
        "tiered restore --quiet -c {0}/broker.conf {0}/store {options}",
        home.display()
    );
    let mut out = Vec::new();
    let code = tiered::run(
        &CommandLine::try_parse_from(line.split(' ')).unwrap().arguments,
        &mut out,
    );
    (code == ExitCode::SUCCESS, String::from_utf8(out).unwrap())
}

#[test]
fn a_rehearsal_and_a_refusal_write_nothing_and_report_the_same_as_the_restore() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let sample = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/buckets/format-1.tar.gz"
    );
    assert!(
        Command::new("tar")
            .args(["xzf", sample, "-C"])
            .arg(home)
            .status()
            .unwrap()
            .success()
    );
    let lines = "brokerName=broker-a\ntieredStoreFileReservedTime=500\ntieredStoreEncryptionKey=the key of the sample";
    fs::write(
        home.join("broker.conf"),
        format!("tieredStoreUrl={}\n{lines}", home.display()),
    )
    .unwrap();
    let (is_intact, text) = restore(home, "--dry-run");
    assert!(
        is_intact && text.contains("500 hours") && text.contains("recorded none"),
        "{text}"
    );

    let has_group = |bytes: &[u8]| bytes.windows(8).any(|window| window == b"Visitors");
    let (path, _bytes) = files(home.into())
        .into_iter()
        .find(|(_path, bytes)| has_group(bytes))
        .unwrap();
    fs::write(path, "corrupt").unwrap();
    let report = |options: &str, succeeds: bool| {
        let (has_succeeded, text) = restore(home, &format!("-o json {options}"));
        let mut report: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            [has_succeeded, report["newStoreId"].take().is_string()],
            [succeeds; 2],
            "{options}"
        );
        report
    };
    let (before, rehearsed) = (files(home.into()), report("--dry-run", false));
    assert_eq!(rehearsed["damaged"][0]["loss"], json!("metadata"));
    for options in [
        "--dry-run --quick --take-over --accept-loss=metadata",
        "--take-over",
        "--take-over --accept-loss=messages",
    ] {
        assert_eq!(report(options, false), rehearsed);
    }
    assert!(files(home.into()) == before);
    assert_eq!(report("--take-over --accept-loss=metadata", true), rehearsed);
}
