//! What the programs of this package share, their version, and `mqshutdown`, which is in no other package.

pub mod http;
pub mod shutdown;

use std::ffi::OsStr;
use std::io::Write as _;

const COMMIT: &str = env!("RINGMQ_COMMIT");

/// Version and commit, as `--version` prints them behind the program's name.
#[must_use]
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    if COMMIT.is_empty() {
        version.to_owned()
    } else {
        format!("{version} ({COMMIT})")
    }
}

/// Lets SIGTERM and SIGINT end a tool that runs as process 1 of a container, which receives only signals that it handles. The exit
/// code is the one that a shell reports for the signal.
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

/// Answers `PROGRAM --version` and `PROGRAM -V`; says whether that was asked.
#[must_use]
pub fn told_version(program: &str) -> bool {
    let mut arguments = std::env::args_os().skip(1);
    let asked = arguments
        .next()
        .is_some_and(|word| word == OsStr::new("--version") || word == OsStr::new("-V"));
    if asked {
        // Nobody may be reading.
        let _closed_pipe = writeln!(std::io::stdout(), "{program} {}", version());
    }
    asked
}
