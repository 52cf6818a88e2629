//! Shell commands with the programs under test on the `PATH`.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tests::harness::{Process, binary};

/// Allows for an example that first downloads its dependencies.
pub(crate) const LIMIT: Duration = Duration::from_secs(600);

/// New user, network and process namespaces. All processes in them end with `unshare`.
const UNSHARE: [&str; 6] = [
    "--map-root-user",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];

/// Runs `script` in `dir` and stops at the first command that fails.
pub(crate) fn shell(dir: &Path, script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-ec", script]);
    prepare(command, dir)
}

/// Like [`shell`], but with a private loopback interface and no other network. Default ports are free there.
pub(crate) fn isolated_shell(dir: &Path, script: &str) -> Command {
    skip::unless_installed("unshare");
    skip::unless_installed("ip");
    let probe = Command::new("unshare").args(UNSHARE).arg("true").output();
    let probe = probe.expect("unshare is installed");
    if !probe.status.success() {
        let error = String::from_utf8_lossy(&probe.stderr);
        skip::because(&format!("failed to create a network namespace: {error}"));
    }
    let mut command = Command::new("unshare");
    command
        .args(UNSHARE)
        .args(["bash", "-ec", &format!("ip link set lo up\n{script}")]);
    prepare(command, dir)
}

fn prepare(mut command: Command, dir: &Path) -> Command {
    let mut programs = binary("ringmq");
    programs.pop();
    let programs = std::path::absolute(programs).expect("the directory of the programs is not empty");
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([programs].into_iter().chain(env::split_paths(&inherited)));
    command.current_dir(dir).env("PATH", path.expect("a valid PATH"));
    for name in [
        "NAMESRV_ADDR",
        "ROCKETMQ_HOME",
        "RINGMQ_ACCESS_KEY",
        "RINGMQ_SECRET_KEY",
    ] {
        command.env_remove(name);
    }
    command
}

/// Waits for the process to exit. Returns its output, as an error if it failed.
pub(crate) fn outcome(process: Process) -> Result<String, String> {
    let (status, lines) = process.finish(LIMIT);
    let output = lines.join("\n");
    if status.success() {
        Ok(output)
    } else {
        Err(format!("{status}\n{output}"))
    }
}
