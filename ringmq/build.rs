//! Embeds the Git commit in the programs, for `--version`.

use std::path::Path;
use std::process::Command;

fn main() {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    // A source archive has no Git history, so the commit can be passed in the environment.
    println!("cargo:rerun-if-env-changed=RINGMQ_COMMIT");
    let from_environment = std::env::var("RINGMQ_COMMIT").ok();
    let commit = from_environment.or_else(|| git(&["rev-parse", "--short=10", "HEAD"]));
    println!("cargo:rustc-env=RINGMQ_COMMIT={}", commit.unwrap_or_default());
    // This file changes with every commit, checkout and rebase.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo:rerun-if-changed={log}");
    }
    println!("cargo:rerun-if-changed=build.rs");
}
