//! A broker process under one of Valgrind's tools, and the totals in that tool's output.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const START_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The functions of mimalloc that Rust's allocator calls. `mi_realloc_aligned` may call the others, which is not
/// counted.
const ALLOCATING: [&str; 3] = ["mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned"];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Tool {
    /// Counts instructions and calls, between two points in time.
    Callgrind,
    /// Counts the bytes that the C library copies, until the process exits.
    Dhat,
}

pub(crate) struct Broker {
    pub(crate) address: SocketAddr,
    process: Child,
    directory: TempDir,
    dumps: u32,
}

impl Broker {
    pub(crate) fn start(program: &Path, tool: Tool, cores: usize, signed: bool) -> io::Result<Broker> {
        let (directory, address) = (tempfile::tempdir()?, loopback::private_address());
        let path = |name| directory.path().join(name);
        fs::write(
            path("conf"),
            counts::broker_config(address, &path("store"), cores, signed),
        )?;
        let arguments = match tool {
            Tool::Callgrind => "--tool=callgrind --callgrind-out-file=out --compress-strings=no --instr-atstart=no",
            Tool::Dhat => "--tool=dhat --dhat-out-file=out --mode=copy --num-callers=1",
        };
        let mut valgrind = Command::new("valgrind");
        valgrind.args(arguments.split(' ')).arg(program).args(["-c", "conf"]);
        valgrind.current_dir(&directory).env_remove("NAMESRV_ADDR");
        let log = File::create(path("log"))?;
        let process = valgrind.stdout(log.try_clone()?).stderr(log).spawn();
        let process =
            process.map_err(|error| io::Error::other(format!("failed to run valgrind: {error}; install it")))?;
        let mut broker = Broker {
            address,
            process,
            directory,
            dumps: 0,
        };
        broker.await_start()?;
        Ok(broker)
    }

    fn await_start(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + START_LIMIT;
        while !self.log()?.contains("boot success") {
            if self.process.try_wait()?.is_some() || Instant::now() > deadline {
                return Err(io::Error::other(format!("the broker did not start:\n{}", self.log()?)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn log(&self) -> io::Result<String> {
        fs::read_to_string(self.directory.path().join("log"))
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
        run(Command::new("kill").arg(self.process.id().to_string()))?;
        self.process.wait()?;
        let log = self.log()?;
        let total = log
            .split_once("Total:")
            .and_then(|(_, rest)| rest.split_whitespace().next());
        let total = total.and_then(|total| total.replace(',', "").parse().ok());
        total.ok_or_else(|| io::Error::other(format!("DHAT reported no total:\n{log}")))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{command:?} failed: {message}")))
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
            "calls" if ALLOCATING.contains(&callee) && !caller.starts_with("mi_") => {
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
                       fn=mi_realloc_aligned\ncfn=mi_malloc_aligned\ncalls=3 0\nfn=main\ncfn=mi_malloc_aligned\ncalls=2 0\n";
        assert_eq!(totals(profile), Some((900, 5)));
        assert_eq!(totals("fn=main\n"), None);
    }
}
