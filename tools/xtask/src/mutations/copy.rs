//! Creates and builds a mutated copy of the workspace.
//!
//! The copy shares Cargo's build directory with the real workspace, so third-party crates are compiled once. Two rules
//! keep mutated code out of other builds. The copy's crates have another version, and so other file names in the build
//! directory. Its programs, whose names have no version, go to a target directory of its own.

use super::Suite;
use super::lists::read_source;
use crate::run;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug)]
pub(super) struct MutatedCopy {
    root: PathBuf,
    /// Cargo's JSON messages about the build.
    messages: Vec<Value>,
}

impl MutatedCopy {
    /// Copies the workspace with the `changed` files, and runs Cargo there.
    pub(super) fn build(
        suite: Suite,
        mut changed: BTreeMap<String, String>,
        arguments: &[&str],
    ) -> Result<Self, String> {
        let name = format!("{suite:?}").to_lowercase();
        let shared = run::target();
        let root = shared.join("mutated").join(&name);
        changed.extend(workspace_files(&format!("{VERSION}-mutated-{name}"))?);
        copy_sources(&root, &changed)?;
        println!("+ cargo {} (in {})", arguments.join(" "), root.display());
        let mut cargo = run::command("cargo");
        cargo
            .args(arguments)
            .arg("--locked")
            .current_dir(&root)
            .env("CARGO_BUILD_BUILD_DIR", shared)
            .env("CARGO_TARGET_DIR", root.join("target"))
            .env("RUSTC_WORKSPACE_WRAPPER", "");
        let messages = run::cargo_messages(&mut cargo)?;
        Ok(Self { root, messages })
    }

    /// Returns the copy of a directory of the workspace.
    pub(super) fn directory(&self, path: &Path) -> PathBuf {
        self.root.join(path)
    }

    /// Returns the executable of a target of the package in the directory `package`.
    pub(super) fn executable(&self, package: &Path, target: &str) -> Result<&Path, String> {
        let manifest = package.join("Cargo.toml");
        let is_manifest = |path: &str| Path::new(path).ends_with(&manifest);
        self.messages
            .iter()
            .filter(|message| message["target"]["name"] == target)
            .filter(|message| message["manifest_path"].as_str().is_some_and(is_manifest))
            .find_map(|message| message["executable"].as_str().map(Path::new))
            .ok_or_else(|| format!("cargo built no executable {target} in {}", package.display()))
    }
}

/// Returns the root manifest and the lock file with another workspace version, and without lints.
fn workspace_files(version: &str) -> Result<[(String, String); 2], String> {
    let [old, new] = [VERSION, version].map(|version| format!("\nversion = {version:?}\n"));
    let manifest = read_source("Cargo.toml")?
        .replacen(&old, &new, 1)
        .replace(r#"= "deny""#, r#"= "allow""#)
        .replace("[workspace.lints.rust]", "[workspace.lints.rust]\nwarnings = \"allow\"");
    let lock = read_source("Cargo.lock")?;
    let packages = lock.split_inclusive("[[package]]").map(|package| {
        let is_member = package.contains("\nname = ") && !package.contains("\nsource = ");
        match is_member {
            true if package.contains(&old) => Ok(package.replace(&old, &new)),
            true => Err(format!(
                "a crate has its own version; fix: set version.workspace in{package}"
            )),
            false => Ok(package.to_owned()),
        }
    });
    Ok([
        ("Cargo.toml".to_owned(), manifest),
        ("Cargo.lock".to_owned(), packages.collect::<Result<_, _>>()?),
    ])
}

/// Writes only files that differ, so that the next build is incremental.
fn copy_sources(copy: &Path, mutated: &BTreeMap<String, String>) -> Result<(), String> {
    let listed = run::output("git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
    for path in listed.split_terminator('\0') {
        let (from, to) = (run::workspace().join(path), copy.join(path));
        let write = || {
            let contents = match mutated.get(path) {
                Some(text) => text.clone().into_bytes(),
                None => std::fs::read(&from)?,
            };
            if std::fs::read(&to).is_ok_and(|current| current == contents) {
                return Ok(());
            }
            std::fs::create_dir_all(to.parent().unwrap_or(copy))?;
            std::fs::write(&to, contents)
        };
        if from.is_file() {
            write().map_err(run::failed_to("copy", &from))?;
        }
    }
    Ok(())
}
