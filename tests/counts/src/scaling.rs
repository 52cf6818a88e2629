//! `cargo xtask counts --scaling`: how the work of a broker with default settings grows with its cores.

mod counters;
mod disk;

use crate::process::ServerProcess;
use counters::Counts;
use counts::{PRODUCERS, Traffic};
use disk::Disk;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fs, io};

/// The duration of a row. It is the checkpoint interval, so that a row includes one checkpoint of each shard.
const ROW_DURATION: Duration = Duration::from_secs(10);
/// The time for the work that follows a start, such as a slave's connection.
const SETTLING: Duration = Duration::from_secs(2);
/// A broker writes its table files once, this long after its start.
const FIRST_EXPORT: Duration = Duration::from_secs(5);
/// The interval between the messages of a quiet broker.
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between the steps of all producers. A fixed rate keeps the share of periodic work the same in all runs.
const BUSY_INTERVAL: Duration = Duration::from_millis(40);
/// The stored bytes per core. The scrubber must not reach their end within [`SCRUB_DURATION`].
const BACKLOG_BYTES_PER_CORE: usize = 16 << 20;
const BACKLOG_BYTES_MIN: usize = 64 << 20;
const SCRUB_DURATION: Duration = Duration::from_secs(2);
/// The jump of the clocks in seconds, which must pass the start of the scrubber's first round.
const SKIPPED_SECONDS: u32 = 610;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    AsyncFlush,
    SyncFlush,
    /// `SYNC_MASTER` with one slave. Only the master's work is counted.
    SyncSlave,
}

pub(crate) fn print_table(program: &Path, cores: &[u8]) -> io::Result<()> {
    disk::enter_mount_namespace()?;
    // A missing perf should be reported before the first backlog is written.
    counters::system_calls(std::process::id(), || Ok(()))?;
    let faketime = find_faketime();
    if faketime.is_none() {
        eprintln!("counts: skipping the workload `scrubbing`, which needs libfaketime");
    }
    println!(
        "| Mode | Cores | Workload | Messages per second | Unit | Disk requests | Disk bytes | System calls \
         | CPU time of cores, µs | Busiest core |\n|---|---:|---|---:|---|---:|---:|---:|---:|---:|"
    );
    for mode in [Mode::AsyncFlush, Mode::SyncFlush, Mode::SyncSlave] {
        for &cores in cores {
            let setup = Setup {
                program,
                mode,
                cores: cores.into(),
                address: loopback::private_address(),
                disk: Disk::create()?,
                slave_disk: (mode == Mode::SyncSlave).then(Disk::create).transpose()?,
            };
            setup.write_backlog()?;
            if let Some(library) = &faketime {
                setup.print_scrubbing(library)?;
            }
            setup.print_idle_and_traffic()?;
        }
    }
    Ok(())
}

/// The broker of some rows. Its store outlives its restarts.
struct Setup<'a> {
    program: &'a Path,
    mode: Mode,
    cores: usize,
    address: SocketAddr,
    disk: Disk,
    slave_disk: Option<Disk>,
}

impl Setup<'_> {
    /// Starts the master with these environment variables, and its slave. Returns the master first.
    fn start(&self, variables: &[(&str, &Path)]) -> io::Result<Vec<ServerProcess>> {
        let start = |address, disk: &Disk, keys: &str| {
            let config = counts::default_broker_config(address, &disk.store(), self.cores) + keys;
            let mut command = Command::new(self.program);
            command.envs(variables.iter().copied());
            ServerProcess::start(command, disk.directory(), &config)
        };
        let keys = match self.mode {
            Mode::AsyncFlush => "",
            Mode::SyncFlush => "flushDiskType=SYNC_FLUSH\n",
            Mode::SyncSlave => "brokerRole=SYNC_MASTER\n",
        };
        let mut brokers = vec![start(self.address, &self.disk, keys)?];
        if let Some(disk) = &self.slave_disk {
            let master = SocketAddr::new(self.address.ip(), self.address.port() + 1);
            let keys = format!("brokerRole=SLAVE\nbrokerId=1\nhaMasterAddress={master}\n");
            brokers.push(start(loopback::private_address(), disk, &keys)?);
        }
        sleep(SETTLING);
        Ok(brokers)
    }

    fn write_backlog(&self) -> io::Result<()> {
        let brokers = self.start(&[])?;
        let bytes = (self.cores * BACKLOG_BYTES_PER_CORE).max(BACKLOG_BYTES_MIN);
        counts::write_backlog(self.address, bytes)?;
        stop(brokers)
    }

    /// libfaketime makes system calls at every reading of the clock. This row therefore has its own start of the
    /// broker, and reports only the disk.
    fn print_scrubbing(&self, library: &Path) -> io::Result<()> {
        let clock = self.disk.directory().join("clock");
        set_clock(&clock, 0)?;
        let brokers = self.start(&[
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", &clock),
            ("FAKETIME_CACHE_DURATION", "1".as_ref()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "0".as_ref()),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0".as_ref()),
        ])?;
        self.disk.empty_page_cache()?;
        set_clock(&clock, SKIPPED_SECONDS)?;
        // libfaketime reads the file once per second, and a sleeping core does not notice the jump.
        sleep(Duration::from_millis(1500));
        counts::wake_cores(self.address)?;
        let counts = self.count(&brokers[0], || idle(SCRUB_DURATION))?;
        self.print_row("scrubbing", &counts.disk_cells(), "- | - | -");
        stop(brokers)
    }

    fn print_idle_and_traffic(&self) -> io::Result<()> {
        let brokers = self.start(&[])?;
        let print = |workload, counts: Counts| self.print_row(workload, &counts.disk_cells(), &counts.cpu_cells());
        sleep(FIRST_EXPORT);
        print("idle", self.count(&brokers[0], || idle(ROW_DURATION))?);
        let mut traffic = Traffic::open(self.address)?;
        // The first commit of an offset costs more than later ones.
        traffic.step(PRODUCERS)?;
        traffic.step(PRODUCERS)?;
        sleep(SETTLING);
        for (workload, producers, interval) in [("quiet", 1, QUIET_INTERVAL), ("busy", PRODUCERS, BUSY_INTERVAL)] {
            print(
                workload,
                self.count(&brokers[0], || send(&mut traffic, producers, interval))?,
            );
        }
        Ok(())
    }

    fn count(&self, master: &ServerProcess, work: impl FnOnce() -> io::Result<usize>) -> io::Result<Counts> {
        self.disk.sync()?;
        Counts::during(master.id(), &self.disk, work)
    }

    fn print_row(&self, workload: &str, disk_cells: &str, cpu_cells: &str) {
        let mode = match self.mode {
            Mode::AsyncFlush => "ASYNC_FLUSH",
            Mode::SyncFlush => "SYNC_FLUSH",
            Mode::SyncSlave => "SYNC_MASTER",
        };
        println!("| {mode} | {} | {workload} | {disk_cells} | {cpu_cells} |", self.cores);
    }
}

fn idle(duration: Duration) -> io::Result<usize> {
    sleep(duration);
    Ok(0)
}

/// Starts a step of this number of producers in every `interval`, and returns the number of messages.
fn send(traffic: &mut Traffic, producers: usize, interval: Duration) -> io::Result<usize> {
    let (start, mut messages) = (Instant::now(), 0);
    let mut next_step = start;
    while start.elapsed() < ROW_DURATION {
        traffic.step(producers)?;
        messages += producers;
        next_step += interval;
        sleep(next_step.saturating_duration_since(Instant::now()));
    }
    Ok(messages)
}

fn stop(mut brokers: Vec<ServerProcess>) -> io::Result<()> {
    brokers.iter_mut().try_for_each(ServerProcess::stop)
}

fn find_faketime() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    libraries.find(|library| library.exists())
}

/// The rename is atomic, so libfaketime never reads a partial number.
fn set_clock(file: &Path, seconds_ahead: u32) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, format!("+{seconds_ahead}\n"))?;
    fs::rename(new, file)
}
