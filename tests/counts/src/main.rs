//! `cargo xtask counts`: runs the workloads against a broker under Valgrind, and prints its work per message.
//! With `--scaling` or `--wide`, it prints the table of [`scaling`] or [`wide`] instead.

mod process;
mod scaling;
mod valgrind;
mod wide;

use clap::{Parser, ValueEnum};
use counts::{Session, Workload};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};
use valgrind::{Broker, Tool};

/// The messages before the count starts, while the broker's buffers and tables grow.
const WARMUP: usize = 256;

/// Count the broker's instructions, allocations and copied bytes per message, without the kernel's. Needs Valgrind.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask counts")]
struct Options {
    /// Workloads to count [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Workload>,
    /// Values of the broker's `cores`. With 2, half of the requests cross to the other core.
    #[arg(long, value_delimiter = ',', default_value = "1,2", value_parser = clap::value_parser!(u8).range(1..=2))]
    cores: Vec<u8>,
    /// Whether requests are signed and authorized.
    #[arg(long, value_delimiter = ',', default_value = "false,true")]
    signed: Vec<bool>,
    /// Also count copied bytes, which takes two more starts of the broker for each row.
    #[arg(long)]
    copies: bool,
    /// Keep Callgrind's profiles in this directory.
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
    /// Instead, count disk requests, disk bytes and system calls for these values of `cores` [default: 1,8,32]. Needs
    /// root and perf, but not Valgrind.
    #[arg(long, value_name = "CORES", exclusive = true, num_args = 0..=1, value_delimiter = ',')]
    #[arg(default_missing_values = ["1", "8", "32"], value_parser = clap::value_parser!(u8).range(1..=64))]
    scaling: Option<Vec<u8>>,
    /// Instead, measure the CPU time of each feature through each interface, with the first value of --cores. ROWS selects
    /// the rows whose name INTERFACE/FEATURE/SHAPE contains one of these texts [default: all]. Needs no Valgrind.
    #[arg(long, value_name = "ROWS", num_args = 0..=1, value_delimiter = ',', default_missing_value = "/")]
    #[arg(conflicts_with_all = ["only", "signed", "copies", "profiles"])]
    wide: Option<Vec<String>>,
    /// Runs of each measurement of --wide, of which the cheapest is reported. Use more for a profile.
    #[arg(long, default_value_t = 3, requires = "wide", value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

/// The broker of some rows.
#[derive(Clone, Copy)]
struct Setup<'a> {
    program: &'a Path,
    cores: u8,
    signed: bool,
}

impl Setup<'_> {
    fn start(self, tool: Tool) -> io::Result<Broker> {
        Broker::start(self.program, tool, self.cores.into(), self.signed)
    }

    fn warm_session(self, broker: &Broker, workload: Workload) -> io::Result<Session> {
        let mut session = Session::open(broker.address, &name_of(workload), self.signed)?;
        workload.prepare(&mut session, WARMUP + run_count(workload) * counted(workload))?;
        workload.run(&mut session, WARMUP)?;
        Ok(session)
    }

    /// DHAT reports only a total, so this subtracts that of a run without the counted messages.
    fn copied_bytes(self, workload: Workload) -> io::Result<u64> {
        let total = |messages| {
            let broker = self.start(Tool::Dhat)?;
            workload.run(&mut self.warm_session(&broker, workload)?, messages)?;
            broker.copied_bytes()
        };
        Ok(total(counted(workload))?.saturating_sub(total(0)?))
    }

    fn print_row(self, options: &Options, broker: &mut Broker, workload: Workload) -> io::Result<()> {
        let (Setup { cores, signed, .. }, name) = (self, name_of(workload));
        let mut session = self.warm_session(broker, workload)?;
        let mut runs = Vec::new();
        for _run in 0..run_count(workload) {
            let profile = fs::read_to_string(broker.profile(|| workload.run(&mut session, counted(workload)))?)?;
            let totals =
                valgrind::totals(&profile).ok_or_else(|| io::Error::other("Callgrind's profile has no summary"));
            runs.push((totals?, profile));
        }
        let (totals, profile) = runs.into_iter().min().expect("there is a run");
        if let Some(directory) = &options.profiles {
            fs::create_dir_all(directory)?;
            fs::write(directory.join(format!("{name}-{cores}-{signed}.out")), &profile)?;
        }
        let per_message = |total: u64| total as f64 / counted(workload) as f64;
        let [instructions, allocations] = <[u64; 2]>::from(totals).map(per_message);
        let copied = options.copies.then(|| self.copied_bytes(workload)).transpose()?;
        let copied = copied.map_or("-".to_owned(), |bytes| format!("{:.0}", per_message(bytes)));
        println!("| {name} | {cores} | {signed} | {instructions:.0} | {allocations:.2} | {copied} |");
        Ok(())
    }
}

/// The messages in a run. 512 would be only four batches, which do not reach every queue.
fn counted(workload: Workload) -> usize {
    (16 * workload.messages_per_step()).max(512)
}

/// The run with the fewest instructions is reported. It has the least work of periodic tasks, whose share Valgrind
/// inflates.
fn run_count(workload: Workload) -> usize {
    match workload {
        // These runs are so short that one checkpoint can overlap three of them.
        Workload::BacklogPull => 10,
        _ => 3,
    }
}

fn name_of(workload: Workload) -> String {
    let value = workload.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}

/// The broker inherits the CPU. With several, the kernel's choice of a CPU for its write worker decides whether a write
/// needs another iteration of the event loop, which adds about 3,000 instructions.
fn stay_on_one_cpu() -> io::Result<()> {
    let mut cpus = CpuSet::new();
    cpus.set(sched_getcpu());
    Ok(sched_setaffinity(None, &cpus)?)
}

fn run(options: &Options) -> io::Result<()> {
    let directory = std::env::var_os("RINGMQ_BIN_DIR").unwrap_or_else(|| "target/release".into());
    let directory = std::path::absolute(directory)?;
    let program = &directory.join("mqbroker");
    if let Some(cores) = &options.scaling {
        return scaling::print_table(program, cores);
    }
    stay_on_one_cpu()?;
    if let Some(patterns) = &options.wide {
        return wide::print_table(&directory, patterns, options.cores[0].into(), options.runs.into());
    }
    let mut workloads = Workload::value_variants().to_vec();
    workloads.retain(|workload| options.only.is_empty() || options.only.contains(workload));
    println!(
        "| Workload | Cores | Signed | Instructions | Allocations | Copied bytes |\n|---|---:|---|---:|---:|---:|"
    );
    for &cores in &options.cores {
        for &signed in &options.signed {
            let setup = Setup { program, cores, signed };
            let mut broker = setup.start(Tool::Callgrind)?;
            for &workload in &workloads {
                setup.print_row(options, &mut broker, workload)?;
            }
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("counts: {error}");
            ExitCode::FAILURE
        }
    }
}
