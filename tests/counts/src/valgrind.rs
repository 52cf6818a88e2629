//! A broker process under one of Valgrind's tools, and the totals in that tool's output.

use crate::process::{ServerProcess, run};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Whether this is a function of mimalloc that allocates, such as `mi_wmalloc_small` or `mi_realloc_aligned`.
fn is_allocating(function: &str) -> bool {
    function.starts_with("mi_") && function.contains("alloc")
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Tool {
    /// Counts instructions and calls, between two points in time.
    Callgrind,
    /// Counts the bytes that the C library copies, until the process exits.
    Dhat,
}

pub(crate) struct Broker {
    pub(crate) address: SocketAddr,
    process: ServerProcess,
    directory: TempDir,
    dumps: u32,
}

impl Broker {
    pub(crate) fn start(program: &Path, tool: Tool, cores: usize, signed: bool) -> io::Result<Broker> {
        let (directory, address) = (tempfile::tempdir()?, loopback::private_address());
        let config = counts::broker_config(address, &directory.path().join("store"), cores, signed);
        let arguments = match tool {
            Tool::Callgrind => "--tool=callgrind --callgrind-out-file=out --compress-strings=no --instr-atstart=no",
            Tool::Dhat => "--tool=dhat --dhat-out-file=out --mode=copy --num-callers=1",
        };
        let mut valgrind = Command::new("valgrind");
        valgrind.args(arguments.split(' ')).arg(program);
        Ok(Broker {
            address,
            process: ServerProcess::start(valgrind, directory.path(), &config)?,
            directory,
            dumps: 0,
        })
    }

    /// Returns the file with Callgrind's profile of the broker during `work`.
    pub(crate) fn profile(&mut self, work: impl FnOnce() -> io::Result<()>) -> io::Result<PathBuf> {
        self.command("instrumentation on")?;
        self.command("zero")?;
        work()?;
        self.command("dump")?;
        self.dumps += 1;
        Ok(self.directory.path().join(format!("out.{}", self.dumps)))
    }

    fn command(&self, command: &str) -> io::Result<()> {
        let mut vgdb = Command::new("vgdb");
        run(vgdb
            .arg(format!("--pid={}", self.process.id()))
            .args(command.split(' ')))
    }

    /// Stops the broker, and returns DHAT's count of copied bytes.
    pub(crate) fn copied_bytes(mut self) -> io::Result<u64> {
        self.process.stop()?;
        let log = self.process.log()?;
        let total = log
            .split_once("Total:")
            .and_then(|(_, rest)| rest.split_whitespace().next());
        let total = total.and_then(|total| total.replace(',', "").parse().ok());
        total.ok_or_else(|| io::Error::other(format!("DHAT reported no total:\n{log}")))
    }
}

/// Returns the instructions and the allocations in a profile.
pub(crate) fn totals(profile: &str) -> Option<(u64, u64)> {
    let (mut instructions, mut allocations, mut caller, mut callee) = (None, 0, "", "");
    let first_number = |text: &str| text.split_whitespace().next()?.parse::<u64>().ok();
    for (key, value) in profile.lines().filter_map(|line| line.split_once(['=', ':'])) {
        match key {
            "summary" => instructions = first_number(value),
            "fn" => caller = value,
            "cfn" => callee = value,
            // Those functions also call each other.
            "calls" if is_allocating(callee) && !caller.trim_prefix('_').starts_with("mi_") => {
                allocations += first_number(value)?
            }
            _ => {}
        }
    }
    Some((instructions?, allocations))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reallocation_counts_once() {
        let profile = "summary: 900\nfn=alloc::grow\ncfn=mi_realloc_aligned\ncalls=3 0\n12 40\ncfn=free\ncalls=7 0\n\
                       fn=mi_realloc_aligned\ncfn=mi_malloc_aligned\ncalls=3 0\nfn=main\ncfn=mi_wmalloc_small\ncalls=2 0\n";
        assert_eq!(totals(profile), Some((900, 5)));
        assert_eq!(totals("fn=main\n"), None);
    }
}
