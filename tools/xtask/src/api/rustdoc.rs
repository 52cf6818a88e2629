//! Describes the public crates of the workspace or of a commit, as rustdoc's JSON.

use crate::run;
use std::fs;
use std::path::{Path, PathBuf};

pub(super) const CRATES: [&str; 3] = ["client", "protocol", "engine"];
/// The crate of the type `Credentials`, which `client` re-exports. 0.1.0 has neither.
pub(super) const AUTH: &str = "auth";

#[derive(Clone, Copy, Debug)]
pub(super) enum Items {
    Public,
    /// Private items can break programs too: a struct with a private field cannot be constructed.
    All,
}

/// A directory with one file for each crate and each choice of items.
#[derive(Debug)]
pub(super) struct Description(PathBuf);

impl Description {
    pub(super) fn of_workspace() -> Result<Description, String> {
        let description = Description(directory("current"));
        description.write(run::workspace())?;
        Ok(description)
    }

    /// The result is kept for later runs.
    pub(super) fn of_commit(commit: &str) -> Result<Description, String> {
        let description = Description(directory(commit));
        if CRATES.iter().all(|name| description.has(name)) {
            return Ok(description);
        }
        let sources = description.0.join("sources");
        fs::create_dir_all(&sources).map_err(run::failed_to("create", &sources))?;
        let archive = format!("{}/archive.tar", sources.display());
        run::output("git", &["archive", commit, "--output", &archive])?;
        // Two releases have the same version, so Cargo tells them apart only by the times of their files.
        run::output("tar", &["-xf", &archive, "--touch", "-C", &sources.to_string_lossy()])?;
        description.write(&sources)?;
        fs::remove_dir_all(&sources).map_err(run::failed_to("remove", &sources))?;
        Ok(description)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        Path::new(&self.file(name, Items::All)).exists()
    }

    pub(super) fn file(&self, name: &str, items: Items) -> String {
        format!("{}/{name}-{items:?}.json", self.0.display())
    }

    fn write(&self, sources: &Path) -> Result<(), String> {
        fs::create_dir_all(&self.0).map_err(run::failed_to("create", &self.0))?;
        // RUSTC_BOOTSTRAP enables the JSON output of a stable rustdoc, and would invalidate the regular build.
        let build = directory("build");
        let manifest = format!("--manifest-path={}/Cargo.toml", sources.display());
        let lock_file = sources.join("Cargo.lock");
        let packages = fs::read_to_string(&lock_file).map_err(run::failed_to("read", &lock_file))?;
        let auth = packages.contains(&format!("name = \"{AUTH}\"")).then_some(AUTH);
        let names: Vec<&str> = auth.into_iter().chain(CRATES).collect();
        let mut arguments = vec!["doc", "--quiet", "--locked", "--no-deps", "--lib", &manifest];
        arguments.extend(names.iter().flat_map(|name| ["--package", name]));
        for (items, flags) in [
            (Items::Public, ""),
            (Items::All, "--document-private-items --document-hidden-items"),
        ] {
            let flags = format!("-Zunstable-options --output-format=json --cap-lints=allow {flags}");
            let variables = [
                ("RUSTC_BOOTSTRAP", "1"),
                ("RUSTDOCFLAGS", &flags),
                ("RUSTC_WORKSPACE_WRAPPER", ""),
                ("CARGO_TARGET_DIR", &build.to_string_lossy()),
                // With equal settings, the releases share their compiled dependencies.
                ("CARGO_PROFILE_DEV_DEBUG", "false"),
                ("CARGO_INCREMENTAL", "0"),
            ];
            run::check_with("cargo", &arguments, &variables)?;
            for name in &names {
                let written = build.join(format!("doc/{name}.json"));
                fs::rename(&written, self.file(name, items)).map_err(run::failed_to("move", &written))?;
            }
        }
        Ok(())
    }
}

/// The format of the files changes with the version of Rust.
fn directory(name: &str) -> PathBuf {
    run::target()
        .join("api")
        .join(env!("CARGO_PKG_RUST_VERSION"))
        .join(name)
}
