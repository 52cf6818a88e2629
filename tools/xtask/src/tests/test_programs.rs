//! Builds the test programs of the workspace, and lists their tests.

use crate::run;
use serde_json::Value;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct TestProgram {
    pub(super) package: String,
    /// The name that nextest gives it, such as `engine`, `broker::simulated` or `xtask::bin/xtask`.
    pub(super) id: String,
    pub(super) executable: String,
    /// The package's directory, in which Cargo runs its tests.
    pub(super) directory: PathBuf,
}

impl TestProgram {
    /// Also builds the servers and tools that the tests start.
    pub(super) fn build_all() -> Result<Vec<TestProgram>, String> {
        println!("+ cargo test --workspace --tests --no-run");
        let messages = run::cargo_messages(run::command("cargo").args(["test", "--workspace", "--tests", "--no-run"]))?;
        let tests = messages.iter().filter(|message| message["profile"]["test"] == true);
        let parse = |message| TestProgram::parse(message).ok_or_else(|| format!("failed to parse Cargo's {message}"));
        tests.map(parse).collect()
    }

    fn parse(message: &Value) -> Option<TestProgram> {
        // The id is `URL#NAME@VERSION`, or `URL#VERSION` if the URL ends with the name.
        let (url, fragment) = message["package_id"].as_str()?.rsplit_once('#')?;
        let package = match fragment.split_once('@') {
            Some((name, _version)) => name,
            None => url.rsplit('/').next()?,
        };
        let target = message["target"]["name"].as_str()?;
        Some(TestProgram {
            package: package.to_owned(),
            id: match message["target"]["kind"][0].as_str()? {
                "lib" => package.to_owned(),
                "test" => format!("{package}::{target}"),
                kind => format!("{package}::{kind}/{target}"),
            },
            executable: message["executable"].as_str()?.to_owned(),
            directory: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        })
    }

    /// The names of its tests that are not ignored.
    pub(super) fn tests(&self) -> Result<Vec<String>, String> {
        let all = run::output(&self.executable, &["--list"])?;
        let ignored = run::output(&self.executable, &["--list", "--ignored"])?;
        let lines = all.lines().filter(|line| !ignored.lines().any(|other| other == *line));
        Ok(lines
            .filter_map(|line| line.strip_suffix(": test"))
            .map(str::to_owned)
            .collect())
    }
}

/// The names of a package and of all packages whose code or tests depend on it.
pub(super) fn dependents(package: &str) -> Result<Vec<String>, String> {
    let names = |option: &str| -> Result<Vec<String>, String> {
        let tree = run::output("cargo", &["tree", "--workspace", "--prefix=none", option])?;
        Ok(tree
            .lines()
            .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()))
            .collect())
    };
    let members = names("--depth=0")?;
    if !members.iter().any(|member| member == package) {
        return Err(format!(
            "there is no package {package:?}; fix: name one of {}",
            members.join(", ")
        ));
    }
    let mut packages = names(&format!("--invert={package}@{}", env!("CARGO_PKG_VERSION")))?;
    // Cargo does not know that the system tests start these programs.
    if packages.iter().any(|name| name == "ringmq") {
        packages.push("tests".to_owned());
    }
    Ok(packages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_name_that_nextest_gives_it() {
        for (package, kind, id) in [
            ("path+file:///a@b/engine#0.4.0", "lib", "engine"),
            (
                "path+file:///a/storage#storage-checks@0.4.0",
                "test",
                "storage-checks::t",
            ),
            ("path+file:///a/xtask#0.4.0", "bin", "xtask::bin/t"),
        ] {
            let message = serde_json::json!({
                "package_id": package, "target": {"name": "t", "kind": [kind]},
                "executable": "/t", "manifest_path": "/a/Cargo.toml",
            });
            assert_eq!(TestProgram::parse(&message).unwrap().id, id);
        }
    }
}
