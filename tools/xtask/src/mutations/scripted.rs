//! Detects a mutation with the test that its `?` line names.

use super::VARIABLE;
use super::copy::MutatedCopy;
use super::lists::read_source;
use crate::run;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// A mutation can make a test loop. That is reported as an error, because a slow machine looks the same.
const TIME_LIMIT: &str = "10m";
/// The exit code of `timeout` when the limit is reached.
const TIMED_OUT: i32 = 124;

/// A unit test below a package's `src`, or an integration test below its `tests`.
#[derive(Debug)]
pub(super) struct ScriptedTest {
    package: PathBuf,
    pub(super) target: String,
    is_unit_test: bool,
    /// The path of the file's module, with `::` after each part.
    module: String,
    function: String,
}

impl ScriptedTest {
    pub(super) fn parse(reference: &str) -> Result<Self, String> {
        let invalid = || format!("{reference} is not PATH::FUNCTION with a file in a package's src or tests");
        let (file, function) = reference.split_once(".rs::").ok_or_else(invalid)?;
        let is_package = |directory: &&Path| run::workspace().join(directory).join("Cargo.toml").is_file();
        let package = Path::new(file).ancestors().find(is_package).ok_or_else(invalid)?;
        let parts: Vec<&str> = file.split('/').collect();
        let (directories, parts) = parts.split_at(package.components().count());
        let (target, modules) = match parts {
            ["src", modules @ ..] => (format!("unit_{}", directories.join("_")), modules),
            ["tests", target, modules @ ..] => ((*target).to_owned(), modules),
            _ => return Err(invalid()),
        };
        Ok(Self {
            package: package.to_owned(),
            target,
            is_unit_test: parts[0] == "src",
            module: match modules {
                [] | ["lib" | "main"] => String::new(),
                _ => modules.join("::") + "::",
            },
            function: function.to_owned(),
        })
    }

    /// Gives unit tests a named target. `--workspace --lib` would build those of every crate, and `--package` would
    /// build the dependencies again with other features.
    pub(super) fn declare_target(&self, changed: &mut BTreeMap<String, String>) -> Result<(), String> {
        if self.is_unit_test {
            let path = format!("{}/Cargo.toml", self.package.display());
            let section = format!("\n[[test]]\nname = {:?}\npath = \"src/lib.rs\"\n", self.target);
            let manifest = read_source(&path)? + &section;
            changed.insert(path, manifest);
        }
        Ok(())
    }

    /// Verifies that the test passes without the mutation, and returns its failure with the mutation.
    pub(super) fn detect(&self, copy: &MutatedCopy, mutation: &str) -> Result<Option<String>, String> {
        let listed = self.run(copy, &["--list"], "")?;
        let listed = String::from_utf8_lossy(&listed.stdout);
        let name = self.find_in(&listed)?;
        let arguments = ["--exact", name, "--include-ignored", "--no-capture"];
        if let Some(failure) = failure(&self.run(copy, &arguments, "")?) {
            return Err(format!("{name} also fails without a mutation: {failure}"));
        }
        Ok(failure(&self.run(copy, &arguments, mutation)?))
    }

    /// Returns the test's full name from the output of `--list`.
    fn find_in<'a>(&self, listed: &'a str) -> Result<&'a str, String> {
        let Self {
            module,
            function,
            target,
            ..
        } = self;
        let matches = |name: &&str| name.starts_with(module) && name.rsplit("::").next() == Some(function);
        let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        match names.filter(matches).collect::<Vec<_>>().as_slice() {
            [name] => Ok(name),
            names => Err(format!(
                "{module}{function} matches {} tests of {target}, but must match one",
                names.len()
            )),
        }
    }

    fn run(&self, copy: &MutatedCopy, arguments: &[&str], mutation: &str) -> Result<Output, String> {
        let output = Command::new("timeout")
            .args(["--foreground", TIME_LIMIT])
            .arg(copy.executable(&self.package, &self.target)?)
            .args(arguments)
            .current_dir(copy.directory(&self.package))
            .env(VARIABLE, mutation)
            .env("RUST_BACKTRACE", "0")
            .output()
            .map_err(|error| format!("failed to run timeout: {error}"))?;
        match output.status.code() {
            Some(TIMED_OUT) => Err(format!("{} did not finish within {TIME_LIMIT}", self.function)),
            _ => Ok(output),
        }
    }
}

/// Returns the first panic of a failed test, on one line.
fn failure(output: &Output) -> Option<String> {
    let report = String::from_utf8_lossy(&output.stderr);
    (!output.status.success()).then(|| match report.split_once(" panicked at ") {
        Some((_thread, panic)) => {
            let lines = panic.lines().take_while(|line| !line.starts_with("note: "));
            lines.map(str::trim).collect::<Vec<_>>().join(" ")
        }
        None => output.status.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_selects_its_target_and_module() {
        for (file, target, module) in [
            ("broker/tests/simulated/pop/orderly.rs", "simulated", "pop::orderly::"),
            ("broker/tests/simulated/main.rs", "simulated", ""),
            ("protocol/tests/golden.rs", "golden", ""),
            ("broker/shard/src/slaves.rs", "unit_broker_shard", "slaves::"),
        ] {
            let test = ScriptedTest::parse(&format!("{file}::f")).unwrap();
            assert_eq!((test.target.as_str(), test.module.as_str()), (target, module));
        }
        assert!(ScriptedTest::parse("engine/src/log.rs").is_err());
        assert!(ScriptedTest::parse("bench/build.rs::main").is_err());
    }

    #[test]
    fn exactly_one_test_must_match() {
        let test = ScriptedTest::parse("engine/src/log.rs::f").unwrap();
        assert_eq!(
            test.find_in("log::tests::f: test\nlogs::f: test\n"),
            Ok("log::tests::f")
        );
        assert!(test.find_in("log::tests::of: test\n").is_err());
        assert!(test.find_in("log::a::f: test\nlog::b::f: test\n").is_err());
    }
}
