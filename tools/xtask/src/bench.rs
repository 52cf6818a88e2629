//! `cargo xtask bench`: measures RingMQ and Apache RocketMQ in alternating rounds, and prints a Markdown table.
//!
//! Every measurement gets new servers and an empty store, so a row has the same result alone as among the others. Only
//! the table goes to standard output.

mod cluster;
mod programs;
mod rows;
mod sandbox;
mod table;

use clap::ValueEnum;
use programs::Programs;
use rows::Row;
use std::path::PathBuf;
use table::Table;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Rows to measure [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Brokers to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "ringmq,apache")]
    brokers: Vec<Broker>,
    /// How often each broker is measured. The table shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each measurement.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=3600))]
    seconds: u32,
    /// Seconds of load before each measurement.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(..=3600))]
    warmup: u32,
    /// Additional seconds of load for Apache, while the JVM compiles its code.
    #[arg(long, default_value_t = 20, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(..=3600))]
    jvm_warmup: u32,
    /// Heap of Apache's broker. A master and a slave get half each.
    #[arg(long, default_value_t = 4096, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1024..))]
    jvm_heap: u32,
    /// Messages of 1 KiB in each backlog.
    #[arg(long, default_value_t = 1_000_000, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1000..))]
    backlog: u64,
    /// Messages per second for the fixed-rate run of the mix. The search starts at four times this rate.
    #[arg(long, default_value_t = 1000, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    mix_rate: u32,
    /// Time limit of the search for the highest rate of the mix.
    #[arg(long, default_value_t = 64, value_name = "SECONDS")]
    search_seconds: u32,
    /// Use the programs in this directory instead of building them.
    #[arg(long, env = "RINGMQ_BIN_DIR", value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Use Apache's jars in this directory instead of downloading them with Maven.
    #[arg(long, env = "RINGMQ_APACHE_LIB", value_name = "DIR")]
    apache_lib: Option<PathBuf>,
    /// Create the temporary stores in this directory [default: target/bench].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Keep mqbench's JSON reports in this directory.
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
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let programs = Programs::prepare(options)?;
    let mut rows = Row::value_variants().to_vec();
    rows.retain(|row| options.rows.is_empty() || options.rows.contains(row));
    let mut brokers = options.brokers.clone();
    let mut table = Table::default();
    let outcome = (1..=options.rounds).try_for_each(|round| {
        for &row in &rows {
            for &broker in &brokers {
                measure(options, &programs, (round, row, broker), &mut table)?;
            }
        }
        // The second broker inherits the disk activity of the first, so the order alternates.
        brokers.reverse();
        Ok(())
    });
    // A late failure must not discard half an hour of results.
    print!("{}", table.markdown());
    outcome
}

fn measure(options: &Options, programs: &Programs, turn: (u32, Row, Broker), table: &mut Table) -> Result<(), String> {
    let (round, row, broker) = turn;
    let name = format!("{}-{}-{round}", name_of(&row), name_of(&broker));
    eprintln!(
        "round {round} of {}: {}, {}",
        options.rounds,
        name_of(&row),
        name_of(&broker)
    );
    let values = cluster::Cluster::start(options, programs, broker, row.topology(), &name)
        .and_then(|cluster| row.measure(options, &cluster))
        .map_err(|error| format!("{name}: {error}"))?;
    for (metric, value) in values {
        eprintln!("  {}: {}", metric.label, table::format_value(value));
        table.add(metric, broker, value);
    }
    Ok(())
}

/// The name of a value on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}
