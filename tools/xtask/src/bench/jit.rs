//! The CPU priority of a JVM's just-in-time compiler.
//!
//! A broker needs about 20 CPU seconds to compile its code. Under a load that saturates a few CPUs, its many threads
//! leave the compiler so little time that it still runs at half its speed when the warm-up ends.

use super::cluster::output_of;
use crate::run::{self, failed_to};
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

const HIGHEST_PRIORITY: &str = "-20";
/// Parts of the names of the threads that get the compiler's priority.
const THREAD_NAMES: [&str; 2] = ["Compiler", "Sweeper"];

/// Whether this user may raise a thread's priority.
pub(super) fn can_prioritize() -> bool {
    static IS_ALLOWED: LazyLock<bool> =
        LazyLock::new(|| run::succeeds("sh", &["-c", &format!("renice {HIGHEST_PRIORITY} -p $$")]));
    *IS_ALLOWED
}

/// The flags that let a JVM's compiler run before its other threads, if that is allowed.
pub(super) fn priority_flags() -> Vec<String> {
    if !can_prioritize() {
        return Vec::new();
    }
    let compiler = [
        "-XX:ThreadPriorityPolicy=1".to_owned(),
        format!("-XX:CompilerThreadPriority={HIGHEST_PRIORITY}"),
    ];
    // The policy would also apply the priorities of all other threads, which a JVM ignores by default.
    let others = (1..=10).map(|priority| format!("-XX:JavaPriority{priority}_To_OSPriority=0"));
    compiler.into_iter().chain(others).collect()
}

/// Gives the compiler the default priority, so that a late compilation adds no more latency than in production.
pub(super) fn reset_priority(pid: u32) -> Result<(), String> {
    if !can_prioritize() {
        return Ok(());
    }
    let threads = PathBuf::from(format!("/proc/{pid}/task"));
    for thread in threads.read_dir().map_err(failed_to("list", &threads))? {
        let thread = thread.map_err(failed_to("list", &threads))?;
        let is_compiler = || {
            std::fs::read_to_string(thread.path().join("comm"))
                .is_ok_and(|name| THREAD_NAMES.iter().any(|part| name.contains(part)))
        };
        if is_compiler() {
            let output = Command::new("renice")
                .args(["0", "-p"])
                .arg(thread.file_name())
                .output();
            // On a large machine, idle compiler threads exit.
            if is_compiler() {
                output_of("renice", output)?;
            }
        }
    }
    Ok(())
}
