//! Tests against the real kernel, with both file I/O paths.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]
#![expect(clippy::print_stdout, reason = "tests print their measurements")]

mod busy_loop;
mod files;
mod loops;

use runtime::probe::{IoPath, Refusal, probe};
use std::future::Future;

/// The I/O paths available on this machine.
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

/// Runs `work` once per I/O path, each time in a new empty directory.
fn on_each_io_path<F: Future<Output = ()>>(work: impl Fn(std::path::PathBuf) -> F) {
    for path in paths() {
        println!("{path}");
        let directory = tempfile::tempdir().unwrap();
        runtime::core::run_here(&path, work(directory.path().to_owned())).unwrap();
    }
}
