//! A memory limit for a server, with cgroup v1 or v2.

use super::{Process, Server, boot};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// A memory cgroup without swap. Drop its processes first.
#[derive(Debug)]
pub struct MemoryCgroup(PathBuf);

impl MemoryCgroup {
    /// Skips the test if this process may not create one.
    pub fn new(limit_bytes: u64) -> MemoryCgroup {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let path_after = |controller| Some(own.lines().find_map(|line| line.split_once(controller))?.1);
        let (parent, limit, swap) = match (path_after(":memory:"), path_after("0::")) {
            (Some(own), _) => (format!("memory{own}"), "limit_in_bytes", "swappiness"),
            // In v2, a group with processes cannot limit its children.
            (None, Some(own)) => (own[..own.rfind('/').unwrap_or(0)].to_owned(), "max", "swap.max"),
            (None, None) => skip::because("the kernel has no cgroups"),
        };
        let name = format!("ringmq-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let group = MemoryCgroup(format!("/sys/fs/cgroup/{parent}/{name}").into());
        let set = |key, value: u64| std::fs::write(group.0.join(format!("memory.{key}")), value.to_string());
        if let Err(error) = std::fs::create_dir(&group.0).and_then(|()| set(limit, limit_bytes)) {
            skip::because(&format!("memory cgroups need root: {}: {error}", group.0.display()));
        }
        let _absent_without_swap = set(swap, 0);
        group
    }

    /// Like [`Server::boot`], within this group.
    pub fn boot(&self, server: &Server) -> Process {
        let (plain, mut command) = (server.command(), Command::new("sh"));
        command.args(["-c", r#"echo 0 >"$0/cgroup.procs" && exec "$@""#]);
        command.arg(&self.0).arg(plain.get_program()).args(plain.get_args());
        for (name, value) in plain.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        boot(&server.name(), &mut command)
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir(&self.0)
            && self.0.exists()
        {
            eprintln!("failed to remove {}: {error}", self.0.display());
        }
    }
}
