//! A temporary directory and a process group that do not outlive this process.
//!
//! A shell waits for the end of a pipe from this process, then kills the group and deletes the directory. The pipe also
//! ends after Ctrl-C, a panic or `kill -9`, so every exit uses the same cleanup and no signal handler is needed.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// The mount point of a file system that the cleanup unmounts.
pub(super) const MOUNT_POINT: &str = "disk";
/// A symbolic link to a cgroup that the cleanup removes.
pub(super) const CGROUP_LINK: &str = "cgroup";
/// Reads the id of the process group, then waits. A dying server still belongs to its cgroup and can still create a
/// file, so the deletions are retried.
const CLEANUP: &str = r#"
read -r group && { read -r _; kill -s KILL -- "-$group"; } 2>/dev/null
[ -d "$1/$2" ] && umount --lazy "$1/$2" 2>/dev/null
for _ in 1 2 3 4 5 6 7 8 9 10; do
    [ -d "$1/$3" ] && ! rmdir -- "$(readlink "$1/$3")" 2>/dev/null && sleep 1
done
rm -rf -- "$1" 2>/dev/null || { sleep 2; rm -rf -- "$1"; }
"#;

pub(super) struct Sandbox {
    directory: PathBuf,
    cleaner: Child,
    /// The first process leads the group.
    processes: Vec<Child>,
}

impl Sandbox {
    /// Creates the directory. It must not exist, because it will be deleted.
    pub(super) fn create(directory: PathBuf) -> io::Result<Sandbox> {
        std::fs::create_dir(&directory)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEANUP, "cleanup"]).arg(&directory);
        shell.args([MOUNT_POINT, CGROUP_LINK]);
        // In its own process group, the shell does not receive the terminal's Ctrl-C.
        let cleaner = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Sandbox {
            directory,
            cleaner,
            processes: Vec::new(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts a process that runs until the cleanup.
    pub(super) fn spawn(&mut self, command: &mut Command) -> io::Result<&mut Child> {
        let child = command.stdin(Stdio::null()).process_group(self.group()).spawn()?;
        let index = self.processes.len();
        self.processes.push(child);
        if let (0, Some(pipe)) = (index, &mut self.cleaner.stdin) {
            writeln!(pipe, "{}", self.processes[0].id())?;
        }
        Ok(&mut self.processes[index])
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(Child::id)
    }

    /// Sends SIGTERM to a process that was spawned, and waits for its end.
    pub(super) fn terminate(&mut self, pid: u32) -> io::Result<()> {
        let process = self.processes.iter_mut().find(|process| process.id() == pid);
        let process = process.expect("the sandbox spawned this process");
        Command::new("sh").args(["-c", &format!("kill {pid}")]).status()?;
        process.wait().map(drop)
    }

    /// Runs a process to its end, in the group of those that were spawned.
    pub(super) fn output(&self, command: &mut Command) -> io::Result<Output> {
        command.process_group(self.group()).output()
    }

    /// 0 creates a new group.
    fn group(&self) -> i32 {
        let leader = self.processes.first().map_or(0, Child::id);
        i32::try_from(leader).expect("Linux process ids have 22 bits")
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        if !self.cleaner.wait().is_ok_and(|status| status.success()) {
            eprintln!(
                "xtask: failed to delete {}; delete it by hand",
                self.directory.display()
            );
        }
        for process in &mut self.processes {
            // An error means that the process has already exited.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_the_pipe_kills_the_processes_and_deletes_the_directory() {
        let directory = std::env::temp_dir().join(format!("xtask-sandbox-{}", std::process::id()));
        let mut sandbox = Sandbox::create(directory.clone()).unwrap();
        for _process in 0..2 {
            sandbox.spawn(Command::new("sleep").arg("120")).unwrap();
        }
        // This is all that happens when xtask is killed.
        assert!(sandbox.cleaner.wait().unwrap().success());
        assert!(!directory.exists());
        for process in &mut sandbox.processes {
            assert_eq!(process.wait().unwrap().code(), None, "a signal ended it");
        }
    }
}
