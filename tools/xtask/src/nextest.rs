//! Runs tests with cargo-nextest, which `.config/nextest.toml` configures.

mod report;

use crate::tally::Tally;
use crate::{requirements, run};
use report::Skips;
use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

/// The exit code of nextest if tests have failed.
const TESTS_FAILED: i32 = 100;
/// The size of the test groups `real-time` and `clients`, which run beside one computing test per CPU.
const REAL_TIME_TESTS: usize = 4;

/// One `cargo nextest run`.
#[derive(Debug)]
pub(crate) struct Nextest {
    command: Command,
    /// Receives the report and the list of skipped tests.
    directory: PathBuf,
}

impl Nextest {
    /// Most callers pass `--workspace`: cargo unifies features per selection of packages, so another selection rebuilds
    /// nearly everything.
    pub(crate) fn new(profile: &str, arguments: &[&str]) -> Result<Nextest, String> {
        let mut command = run::command(&requirements::cargo_nextest()?);
        command.args(["nextest", "run", "--profile", profile]).args(arguments);
        // nextest does not use CARGO_TARGET_DIR for its reports.
        let directory = run::workspace().join("target/nextest").join(profile);
        std::fs::create_dir_all(&directory).map_err(run::failed_to("create", &directory))?;
        Ok(Nextest { command, directory })
    }

    /// Runs the tests of one target in turn and shows their output. Each may take 30 minutes plus 5 × `minutes`.
    pub(crate) fn long_run(target: &str, minutes: u64, arguments: &[&str]) -> Result<Nextest, String> {
        let selection = ["--workspace", "--test", target, "--run-ignored", "all", "--no-capture"];
        let mut nextest = Nextest::new(target, &[&selection, arguments].concat())?;
        let (file, limit) = (
            nextest.directory.join("limit.toml"),
            minutes.saturating_mul(5).saturating_add(30),
        );
        let text = format!("[profile.{target}]\nslow-timeout = {{ period = \"{limit}m\", terminate-after = 1 }}\n");
        std::fs::write(&file, text).map_err(run::failed_to("write", &file))?;
        let option = format!("--tool-config-file=xtask:{}", file.display());
        nextest.command.arg(option);
        Ok(nextest)
    }

    /// Sets an environment variable of the tests, or removes it.
    pub(crate) fn variable(mut self, name: &str, value: Option<impl AsRef<OsStr>>) -> Nextest {
        match value {
            Some(value) => self.command.env(name, value),
            None => self.command.env_remove(name),
        };
        self
    }

    /// Failed tests are in the tally; an error means that the tests could not be run.
    pub(crate) fn run(mut self) -> Result<Tally, String> {
        let (junit, skips) = (self.directory.join("junit.xml"), self.directory.join("skipped.txt"));
        for file in [&junit, &skips] {
            std::fs::write(file, "").map_err(run::failed_to("write", file))?;
        }
        let arguments: Vec<_> = self.command.get_args().map(OsStr::to_string_lossy).collect();
        println!("+ cargo {}", arguments.join(" "));
        let status = self.execute(&skips);
        let status = status.map_err(|error| format!("failed to run cargo-nextest: {error}"))?;
        if !matches!(status.code(), Some(0 | TESTS_FAILED)) {
            return Err(format!("cargo-nextest failed with {status}"));
        }
        let read = |file: &Path| std::fs::read_to_string(file).map_err(run::failed_to("read", file));
        let tally = report::count(&read(&junit)?, &Skips(read(&skips)?))?;
        if !status.success() && tally.failed.is_empty() && tally.skipped.is_empty() {
            return Err("cargo-nextest was interrupted".to_owned());
        }
        Ok(tally)
    }

    /// nextest takes a skipped test for a failed one, so its progress is relabelled, and its summary is left out.
    fn execute(&mut self, skips: &Path) -> io::Result<ExitStatus> {
        let threads = std::thread::available_parallelism()?.get() + REAL_TIME_TESTS;
        let command = self.command.env("RINGMQ_TEST_SKIPS", skips);
        command.args(["--color=never", "--final-status-level=none"]);
        if command.get_args().all(|argument| argument != "--no-capture") {
            command.args(["--failure-output=never", &format!("--test-threads={threads}")]);
        }
        let mut child = command.stderr(Stdio::piped()).spawn()?;
        for line in BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            match line.trim_start().split_once(" [") {
                Some(("FAIL", test)) if Skips(std::fs::read_to_string(skips)?).ends(test) => {
                    println!("{}", line.replacen("FAIL", "SKIP", 1));
                }
                Some(("Summary", _)) => {}
                _ if line == "error: test run failed" => {}
                _ => println!("{line}"),
            }
        }
        child.wait()
    }
}
