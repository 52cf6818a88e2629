//! The real world, on the real kernel, in both ways to reach files.
#![expect(
    clippy::unwrap_used,
    reason = "a test that meets an error it does not expect has failed"
)]
#![expect(clippy::print_stdout, reason = "tests print their measurements")]

mod busy_loop;
mod files;
mod loops;

use runtime::probe::{IoPath, Refusal, probe};
use std::future::Future;

/// The ways to reach files that this machine has.
fn paths() -> Vec<IoPath> {
    let pool = IoPath::Blocking(Refusal::Configured);
    match probe() {
        IoPath::Ring => vec![IoPath::Ring, pool],
        IoPath::Blocking(_) => vec![pool],
    }
}

/// Without io_uring the other tests cover only the thread pool, which the run must report.
#[test]
fn the_tests_cover_io_uring() {
    if let refused @ IoPath::Blocking(_) = probe() {
        skip::because(&refused.to_string());
    }
    assert!(paths().contains(&IoPath::Ring));
}

/// Runs `work` once in each way, each time in an empty directory of its own.
fn in_each_way<F: Future<Output = ()>>(work: impl Fn(std::path::PathBuf) -> F) {
    for path in paths() {
        println!("{path}");
        let directory = tempfile::tempdir().unwrap();
        runtime::core::run_here(&path, work(directory.path().to_owned())).unwrap();
    }
}
