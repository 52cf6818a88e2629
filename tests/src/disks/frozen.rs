//! A frozen file system, on which all writes block.

use super::{must, run, text};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Thaws the file system on drop, including after a panic. A watchdog process thaws it if the test is killed.
#[derive(Debug)]
pub struct Frozen {
    at: PathBuf,
    watchdog: Child,
}

impl Frozen {
    /// Freezes the file system for at most `limit`.
    pub fn freeze(at: &Path, limit: Duration) -> Frozen {
        let script = format!("sleep {}; exec fsfreeze -u \"$1\"", limit.as_secs());
        let watchdog = Command::new("sh")
            .args(["-c", &script, "thaw", text(at)])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell can be started");
        let frozen = Frozen {
            at: at.to_owned(),
            watchdog,
        };
        must("fsfreeze", &["-f", text(at)]);
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        if let Err(problem) = run("fsfreeze", &["-u", text(&self.at)]) {
            eprintln!("{problem}");
        }
        // The watchdog is sleeping or has finished, so it is safe to kill.
        drop(self.watchdog.kill());
        drop(self.watchdog.wait());
    }
}
