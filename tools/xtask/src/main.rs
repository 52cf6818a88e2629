//! Development tasks: tests, linters, long test suites, benchmarks and packages.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints its results"
)]

mod arm64;
mod bench;
mod conformance;
mod dist;
mod faults;
mod fuzz;
mod lint;
mod measure;
mod mutations;
mod nextest;
mod programs;
mod requirements;
mod run;
mod simulation;
mod storage;
mod tally;
mod tests;

use clap::{Parser, Subcommand};
use std::process::ExitCode;
use tally::Tally;

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", about = "Development tasks of the RingMQ workspace")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the tests; the last line has the totals. As root, --ci and --all install missing system packages.
    #[command(
        after_help = "Examples:\n  cargo xtask test                      unit tests, some simulations, a failover and the Java clients\n  cargo xtask test -p proxy             those that depend on the package proxy\n  cargo xtask test --all                everything; takes several hours\n  cargo xtask test --all --longer 10    ten times as many fresh seeds"
    )]
    Test(tests::Options),
    /// Install the tools that the tests of CI need. System packages are installed only as root, and otherwise listed.
    Setup,
    /// Recover a store from the disk states that a kill or a power failure can leave.
    #[command(
        after_help = "Examples:\n  cargo xtask crash-states --states 50000\n  cargo xtask crash-states --replay 7:1:345   one state from a failure report"
    )]
    CrashStates {
        /// Passed to the check: --states N, --from SEED, --replay SEED:INCARNATION:NUMBER, --jobs N.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Corrupt random bits and sectors of a store, then read all of it.
    #[command(
        after_help = "Examples:\n  cargo xtask bit-flips --flips 20000\n  cargo xtask bit-flips --replay 7:45         one flip from a failure report"
    )]
    BitFlips {
        /// Passed to the check: --flips N, --from SEED, --replay SEED:NUMBER, --jobs N.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Patch known bugs into a copy of the sources, and verify that the checks detect each one.
    Mutations(mutations::Options),
    /// Run a whole cluster in the deterministic simulator, with injected faults.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:\n  cargo xtask sim --seeds 2000    two thousand seeds\n  cargo xtask sim --shrink 77     minimize the failure of seed 77\n  cargo xtask sim --help          all options"
    )]
    Sim {
        /// Arguments of `simulate`: --seeds N, --from S, --minutes M, --shrink SEED, --canary, --twice, --log, --off KIND.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Inject disk, clock and process faults into real servers, and count lost messages. Needs root.
    #[command(
        after_help = "Examples:\n  cargo xtask faults --minutes 10\n  cargo xtask faults --only sync-error-zram,sync-error-fuse --against apache --apache-lib DIR\n\nA fault is reported as skipped if this machine lacks its prerequisite: FUSE, loop devices, zram, fsfreeze, libfaketime (Debian's\npackage libfaketime). `cargo test --workspace --test faults broker:: -- --list` lists every fault."
    )]
    Faults(faults::Options),
    /// Kill, pause and partition real masters, slaves and name servers on three hosts, and count lost messages. Needs root.
    #[command(
        after_help = "Examples:\n  cargo xtask chaos --minutes 10\n  cargo xtask chaos --seed 7     a short run with the faults of seed 7"
    )]
    Chaos(faults::ChaosOptions),
    /// Create and delete topics, groups, connections and messages of every type; check that resource use levels off.
    Soak(faults::SoakOptions),
    /// Send the same seeded operations to RingMQ and Apache RocketMQ, and compare the responses. Needs Java and Maven.
    #[command(
        after_help = "Examples:\n  cargo xtask conformance --seed 7 --operations 20000\n  cargo xtask conformance --seed 7 --episode 31    one episode from a failure report\n  cargo xtask conformance --mqadmin                every subcommand of mqadmin"
    )]
    Conformance(conformance::Options),
    /// Run libFuzzer on each target of the `fuzz` crate, for 60 seconds in total by default.
    #[command(
        after_help = "Examples:\n  cargo xtask fuzz --runs 20000000\n  cargo xtask fuzz --target recovery --seconds 600\n  cargo xtask fuzz --target frame --replay FILE"
    )]
    Fuzz(fuzz::Options),
    /// Build the release archive with profile-guided optimization: `target/dist/ringmq-VERSION-TARGET.tar.gz`.
    #[command(
        after_help = "Examples:\n  cargo xtask dist                           two builds, with a training run in between\n  cargo xtask dist --only mqbroker --no-archive\n  cargo xtask dist --target aarch64-unknown-linux-gnu"
    )]
    Dist(dist::Options),
    /// Build the files for the test on arm64: those of `dist`, and the storage checks. Installs the standard library.
    Arm64,
    /// Measure RingMQ, Apache RocketMQ, Kafka and NATS, and write Markdown tables. Needs Java, Maven and Go.
    #[command(
        after_help = "Examples:\n  cargo xtask bench                          all rows, 3 rounds\n  cargo xtask bench --rows mix --rounds 1    the production mix, in about 5 minutes\n  cargo xtask bench --brokers ringmq --rows single,batch"
    )]
    Bench(bench::Options),
    /// Measure CPU, memory, writes and stalls with N and 10 N topics, groups, queues, clients and other objects.
    #[command(disable_help_flag = true)]
    Scale {
        /// --programs DIR, --only NAMES, --factor F, --full, --cores N, --seconds S; --help describes them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Count the broker's instructions, allocations and copied bytes per send, pull, pop and acknowledgement. Needs Valgrind.
    #[command(disable_help_flag = true)]
    Counts {
        /// --programs DIR, --only NAMES, --cores N, --signed BOOL, --copies, --profiles DIR, --scaling, --wide; --help describes them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run rustfmt, ESLint, Ruff, ty, clippy with warnings denied, and cargo-deny.
    Lint,
}

impl Task {
    /// Returns a tally if the task is a selection of named tests.
    fn run(self) -> Result<Option<Tally>, String> {
        match self {
            Task::Test(options) => return tests::run(&options).map(Some),
            Task::Faults(options) => return faults::run(&options).map(Some),
            Task::Chaos(options) => return faults::chaos(&options).map(Some),
            Task::Soak(options) => return faults::soak(&options).map(Some),
            Task::Conformance(options) => return conformance::run(&options).map(Some),
            Task::CrashStates { arguments } => storage::check("crash-states", &arguments)?,
            Task::BitFlips { arguments } => storage::check("bit-flips", &arguments)?,
            Task::Mutations(options) => mutations::run(&options)?,
            Task::Sim { arguments } => simulation::run(&arguments)?,
            Task::Fuzz(options) => fuzz::run(&options)?,
            Task::Dist(options) => dist::run(&options)?,
            Task::Arm64 => arm64::run()?,
            Task::Bench(options) => bench::run(&options)?,
            Task::Scale { arguments } => measure::run("tests", "scale", arguments)?,
            Task::Counts { arguments } => measure::run("counts", "counts", arguments)?,
            Task::Setup => requirements::ci_tier()?,
            Task::Lint => lint::run()?,
        }
        Ok(None)
    }
}

fn main() -> ExitCode {
    let outcome = Arguments::parse().task.run();
    match outcome.and_then(|tally| tally.map_or(Ok(()), Tally::report)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("xtask: {problem}");
            ExitCode::FAILURE
        }
    }
}
