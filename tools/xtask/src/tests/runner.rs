//! Runs the default tier without cargo-nextest, which takes minutes to compile. As under nextest, each test has its own
//! process and a time limit.

use super::default_tier;
use super::test_programs::TestProgram;
use crate::run;
use crate::tally::Tally;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Instant;

const TIME_LIMIT: &str = "10m";
/// The exit code of `timeout` when the limit is reached.
const TIMED_OUT: i32 = 124;
/// `skip::because` prints this before its reason.
const SKIPPED: &str = "this test cannot run here: ";
/// The tests of these programs mostly wait for servers. They have a queue of their own, in this order.
const REAL_TIME: [&str; 2] = ["tests::system", "ringmq::programs"];
/// More of those tests at once could miss their deadlines.
const REAL_TIME_WORKERS: usize = 3;

type Queue<'a> = Mutex<std::vec::IntoIter<(&'a TestProgram, String)>>;

/// Failed tests are in the tally; an error means that the tests could not be run.
pub(super) fn run(mut programs: Vec<TestProgram>) -> Result<Tally, String> {
    let position = |program: &TestProgram| REAL_TIME.iter().position(|id| *id == program.id);
    programs.sort_by_key(|program| (position(program), program.id.clone()));
    let (mut real_time, mut others) = (Vec::new(), Vec::new());
    for program in &programs {
        let queue = if position(program).is_some() {
            &mut real_time
        } else {
            &mut others
        };
        let names = default_tier::select(&program.id, program.tests()?)?;
        queue.extend(names.into_iter().map(|name| (program, name)));
    }
    println!("running {} tests", real_time.len() + others.len());

    let logs = run::target().join("test-output");
    fs::create_dir_all(&logs).map_err(run::failed_to("create", &logs))?;
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let [real_time, others] = [real_time, others].map(|tests| Mutex::new(tests.into_iter()));
    let mut plans = vec![vec![&others]; cpus];
    plans.extend(vec![vec![&real_time, &others]; cpus.min(REAL_TIME_WORKERS)]);
    std::thread::scope(|threads| {
        let start = |(number, queues): (usize, Vec<_>)| {
            let log = logs.join(format!("{}-{number}", std::process::id()));
            threads.spawn(move || drain(&queues, &log))
        };
        let workers: Vec<_> = plans.into_iter().enumerate().map(start).collect();
        let mut total = Tally::default();
        for worker in workers {
            total.add(worker.join().expect("running a test does not panic")?);
        }
        Ok(total)
    })
}

fn drain(queues: &[&Queue<'_>], log: &Path) -> Result<Tally, String> {
    let mut total = Tally::default();
    let next = || {
        queues
            .iter()
            .find_map(|queue| queue.lock().expect("taking a test does not panic").next())
    };
    while let Some((program, name)) = next() {
        let (started, test) = (Instant::now(), format!("{} {name}", program.id));
        let (failure, output) =
            execute(program, &name, log).map_err(|error| format!("failed to run {test}: {error}"))?;
        let skip = output.lines().find_map(|line| Some(line.split_once(SKIPPED)?.1));
        let tally = Tally::of_test(&test, failure.as_deref(), skip, &output);
        let label = match (tally.passed, tally.skipped.len()) {
            (0, 0) => "FAIL",
            (0, _) => "SKIP",
            _ => "PASS",
        };
        println!("{label} [{:7.2} s] {test}", started.elapsed().as_secs_f64());
        total.add(tally);
    }
    Ok(total)
}

/// Returns how the test has failed, if it has, and its output.
///
/// `timeout` gives the test a process group, so after Ctrl-C it finishes and stops its servers. The output goes to a file,
/// because a server that outlives its test would keep a pipe open.
fn execute(program: &TestProgram, name: &str, log: &Path) -> std::io::Result<(Option<String>, String)> {
    let file = File::create(log)?;
    let status = run::command("timeout")
        .args([
            "--kill-after=10s",
            TIME_LIMIT,
            &program.executable,
            "--exact",
            name,
            "--no-capture",
        ])
        .current_dir(&program.directory)
        .env_remove("RINGMQ_BIN_DIR")
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .status()?;
    let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    fs::remove_file(log)?;
    let failure = match status.code() {
        Some(0) => None,
        Some(TIMED_OUT) => Some(format!("timeout after {TIME_LIMIT}")),
        Some(code) => Some(format!("exit code {code}")),
        None => Some(status.to_string()),
    };
    Ok((failure, output))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    const PROGRAM: &str = r#"#!/bin/sh
case "$1 $2" in
    "--list ") printf '%s: test\n' passes fails skips dies ignored ;;
    "--list --ignored") echo 'ignored: test' ;;
    "--exact passes") test -f program ;;
    "--exact skips") echo 'test skips ... this test cannot run here: needs root' >&2; exit 101 ;;
    "--exact dies") kill -9 $$ ;;
    *) exit 101 ;;
esac
"#;

    #[test]
    fn each_test_that_is_not_ignored_is_counted_by_its_outcome() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program");
        fs::write(&path, PROGRAM).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        let program = TestProgram {
            package: "p".to_owned(),
            id: "p".to_owned(),
            executable: path.display().to_string(),
            directory: directory.path().to_owned(),
        };
        let tally = run(vec![program]).unwrap();
        assert_eq!((tally.passed, tally.failed.len()), (1, 2), "{tally:?}");
        assert_eq!(tally.skipped, ["p skips: needs root"]);
    }
}
