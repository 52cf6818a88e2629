//! Code shared by the programs of this package, their version, and the implementation of `mqshutdown`.

pub mod controller_metrics;
mod exporter;
mod health_metrics;
pub mod http;
mod proxy_metrics;
pub mod proxy_program;
pub mod shutdown;

use std::ffi::OsStr;
use std::io::Write as _;

const COMMIT: &str = env!("RINGMQ_COMMIT");

/// The version and commit, as `--version` prints them after the program name.
#[must_use]
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    if COMMIT.is_empty() {
        version.to_owned()
    } else {
        format!("{version} ({COMMIT})")
    }
}

/// Lets SIGTERM and SIGINT terminate a tool that runs as PID 1 of a container, where only handled signals are
/// delivered. The exit code is the one that a shell reports for the signal.
pub fn exit_on_signal_as_process_1() {
    use runtime::probe::{IoPath, Refusal};
    if std::process::id() != 1 {
        return;
    }
    std::thread::spawn(|| {
        let blocking = IoPath::Blocking(Refusal::Configured);
        match runtime::core::run_here(&blocking, runtime::signal::terminated()).flatten() {
            Ok("SIGINT") => std::process::exit(130),
            Ok(_terminate) => std::process::exit(143),
            Err(error) => runtime::output::print_error(&format!("failed to install signal handlers: {error}\n")),
        }
    });
}

/// Prints the version if the first argument is `--version` or `-V`. Returns whether it did.
#[must_use]
pub fn print_version_if_requested(program: &str) -> bool {
    let mut arguments = std::env::args_os().skip(1);
    let requested = arguments
        .next()
        .is_some_and(|word| word == OsStr::new("--version") || word == OsStr::new("-V"));
    if requested {
        // Standard output may be a closed pipe.
        let _closed_pipe = writeln!(std::io::stdout(), "{program} {}", version());
    }
    requested
}
