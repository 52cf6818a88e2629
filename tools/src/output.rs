//! Output formats and exit codes.

use std::io::{self, Write};
use std::process::ExitCode;

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// A human-readable table.
    #[default]
    Table,
    /// JSON: one document, or one per line for long results.
    Json,
}

/// Exit code for a failure or detected corruption.
pub const FAILED: u8 = 1;
/// Exit code for an invalid command line.
pub const USAGE: u8 = 2;

/// Prints a command line error and returns its exit code. `--help` and `--version` succeed.
#[must_use]
pub fn usage(error: &clap::Error) -> ExitCode {
    let shown = error.print();
    match error.exit_code() {
        0 if shown.is_ok() => ExitCode::SUCCESS,
        _ => ExitCode::from(USAGE),
    }
}

/// Writes one line of JSON.
///
/// # Errors
/// The write fails.
pub fn json_line(out: &mut dyn Write, value: &impl serde::Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Writes a pretty-printed JSON document.
///
/// # Errors
/// The write fails.
pub fn json_document(out: &mut dyn Write, value: &impl serde::Serialize) -> io::Result<()> {
    serde_json::to_writer_pretty(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Prints an error to standard error and returns its exit code. A broken pipe counts as success.
#[must_use]
pub fn failure(error: &(dyn std::error::Error + 'static)) -> ExitCode {
    let mut source = Some(error);
    while let Some(found) = source {
        let kind = found.downcast_ref::<io::Error>().map(io::Error::kind);
        if kind == Some(io::ErrorKind::BrokenPipe) {
            return ExitCode::SUCCESS;
        }
        source = found.source();
    }
    let _closed = writeln!(crate::terminal::guarded(io::stderr().lock()), "error: {error}");
    ExitCode::from(FAILED)
}
