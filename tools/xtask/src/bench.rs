//! `cargo xtask bench`: measures RingMQ, Apache RocketMQ, Kafka and NATS in alternating rounds, and writes the tables
//! of docs/benchmarks.md.
//!
//! Every row gets new servers and an empty store, except that related rows share a JVM, which is slow to start and to
//! warm. Only the tables go to standard output.

mod cloud_disk;
mod cluster;
mod jit;
mod load;
mod memory;
mod programs;
mod report;
mod rows;
mod sandbox;
mod servers;
mod table;

use clap::ValueEnum;
use cluster::Cluster;
use load::Load;
use programs::Programs;
use report::Report;
use rows::{Case, Row};
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Rows to measure [default: all except `quota` and `sustained`].
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Brokers to measure. Each is measured in the rows that apply to it.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "ringmq,apache,kafka,nats")]
    brokers: Vec<Broker>,
    /// How often each broker is measured. The tables show the median and the range.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each measurement. The rows `latency`, `pop-filtered` and `quota` measure four times as long.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=3600))]
    seconds: u32,
    /// Seconds of load before each measurement.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(..=3600))]
    warmup: u32,
    /// Additional seconds of load if the broker or the client is a JVM, while it compiles its code. Apache gets twice as
    /// many with a slave, a proxy or the Java client.
    #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(..=3600))]
    jvm_warmup: u32,
    /// Heap of Apache's broker and of Kafka. A master and a slave get half each.
    #[arg(long, default_value_t = 4096, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1024..))]
    jvm_heap: u32,
    /// Messages in each backlog row and in `pop`, over all cycles.
    #[arg(long, default_value_t = 400_000, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1000..=1_000_000_000))]
    backlog: u64,
    /// Cycles of filling and reading into which --backlog is divided. `backlog-large` repeats them three times.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    cycles: u16,
    /// Messages per second for the fixed-rate run of the mix. The search starts at four times this rate.
    #[arg(long, default_value_t = 1000, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    mix_rate: u32,
    /// Time limit of the search for the highest rate of the mix.
    #[arg(long, default_value_t = 64, value_name = "SECONDS")]
    search_seconds: u32,
    /// Messages per second in the rows `latency` and `quota`.
    #[arg(long, default_value_t = 2000, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    latency_rate: u32,
    /// Messages per second in the row `pop-filtered`.
    #[arg(long, default_value_t = 500, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    filter_rate: u32,
    /// Memory to touch and free before each measurement of the minimal client, up to half of the free memory.
    #[arg(long, default_value_t = 4096, value_name = "MIB")]
    touch: u32,
    /// Values of `cores` in the rows `cores` and `cores-batch` [default: the powers of two below the number of CPUs, and that number].
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1024))]
    cores: Vec<u16>,
    /// Length of the row `sustained`. RingMQ begins to scrub ten minutes after its start.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1440))]
    minutes: u16,
    /// Size of the store above which the brokers delete segments in the row `sustained`.
    #[arg(long, default_value_t = 8192, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1024..=24_576))]
    retained: u32,
    /// Write results.md to this directory, which must have no results yet [default: a new one in target/bench].
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Use the programs in this directory instead of building them.
    #[arg(long, env = "RINGMQ_BIN_DIR", value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Use this minimal client instead of building it.
    #[arg(long, value_name = "FILE")]
    minimal_client: Option<PathBuf>,
    /// Use Apache's jars in this directory instead of downloading them with Maven.
    #[arg(long, env = "RINGMQ_APACHE_LIB", value_name = "DIR")]
    apache_lib: Option<PathBuf>,
    /// Create the temporary stores in this directory [default: target/bench].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Keep the clients' JSON reports in this directory.
    #[arg(long, value_name = "DIR")]
    reports: Option<PathBuf>,
    /// Use the first free ports from this one.
    #[arg(long, default_value_t = 27_000, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=64_000))]
    first_port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Broker {
    Ringmq,
    Apache,
    Kafka,
    Nats,
}

impl Broker {
    fn title(self) -> &'static str {
        match self {
            Broker::Ringmq => "RingMQ",
            Broker::Apache => "Apache",
            Broker::Kafka => "Kafka",
            Broker::Nats => "NATS",
        }
    }

    fn is_jvm(self) -> bool {
        matches!(self, Broker::Apache | Broker::Kafka)
    }
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let mut cases = Case::selected(options, 1);
    if cases.is_empty() {
        return Err("none of these --rows applies to these --brokers; see cargo xtask bench --help".to_owned());
    }
    // Otherwise an unusable --data would fail every measurement, after the builds.
    drop(cluster::create_sandbox(options)?);
    let mut report = Report::create(options)?;
    let has_cloud_disk =
        !cases.iter().any(|case| case.row.needs_cloud_disk()) || check_cloud_disk(options, &mut report);
    let can_run = |case: &Case| has_cloud_disk || !case.row.needs_cloud_disk();
    cases.retain(can_run);
    if cases.iter().any(|case| case.jvm_warmup_s(options) > 0) && !jit::can_prioritize() {
        let note = "Failed to raise the priority of the JVMs' compilers. On few CPUs, a JVM then needs minutes to reach \
                    its full speed; run as root, or increase --jvm-warmup.";
        eprintln!("{note}");
        report.add_note(note.to_owned());
    }
    let round_s: u64 = cases.iter().map(|case| case.estimate_s(options)).sum();
    eprintln!(
        "{} measurements per round; about {} min in all, after downloads and builds; results go to {}",
        cases.len(),
        (round_s * u64::from(options.rounds)).div_ceil(60),
        report.directory().display()
    );
    let programs = Programs::prepare(options, &cases)?;
    report.add_versions(programs.versions());
    let mut failures = 0;
    report.save()?;
    for round in 1..=options.rounds {
        for case in Case::selected(options, round).into_iter().filter(can_run) {
            eprintln!("round {round} of {}: {case}", options.rounds);
            // One failure must not cost the other results of an hour.
            if let Err(error) = measure(options, &programs, case, round, &mut report) {
                eprintln!("  failed: {error}");
                report.add_note(format!(
                    "`{case}-{round}` failed: {}",
                    error.lines().next().unwrap_or_default()
                ));
                failures += 1;
            }
            report.save()?;
        }
    }
    report.finish()?;
    print!("{}", report.markdown());
    match failures {
        0 => Ok(()),
        _ => Err(format!("{failures} measurements failed; their errors are above")),
    }
}

/// Tries to create the disk, because root in a container may still lack loop devices or cgroups.
fn check_cloud_disk(options: &Options, report: &mut Report) -> bool {
    let outcome = cluster::create_sandbox(options).and_then(|sandbox| cloud_disk::CloudDisk::create(&sandbox));
    if let Err(reason) = &outcome {
        eprintln!("skipping the cloud disk: {reason}");
        report.add_note(format!("The cloud disk was skipped: {reason}"));
    }
    outcome.is_ok()
}

fn measure(options: &Options, programs: &Programs, case: Case, round: u32, report: &mut Report) -> Result<(), String> {
    let mut load = Load::new(options, Cluster::start(options, programs, case)?, round);
    for row in case.rows(options) {
        for (metric, value) in load.measure(row)? {
            eprintln!("  {}: {} {}", metric.label, table::format_value(value), metric.unit);
            report.add_value(metric, case.broker, value);
        }
        for warning in load.warnings.drain(..) {
            report.add_note(format!("`{}-{round}`: {warning}", Case { row, ..case }));
        }
    }
    Ok(())
}

/// The name of a value on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}

fn cpus() -> u16 {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cpus).unwrap_or(u16::MAX)
}
