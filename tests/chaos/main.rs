//! Kills, pauses and partitions real processes on testbed hosts while the simulator's producers and consumers use the
//! cluster over real sockets. After a fault-free period, all messages are read back and verified by the checker.
//!
//! The cluster has two masters with one slave each and three name servers, on three hosts. `cargo xtask chaos --minutes
//! 10` is a long run; without `--minutes` the test takes seconds. The seed determines the faults and their timing, but
//! not how the machine schedules the processes.
#![expect(clippy::print_stdout, reason = "a test program prints its results")]

mod nemesis;
mod traffic;

use clap::Parser;
use nemesis::Nemesis;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tests::servers_on_hosts::Testbed;
use traffic::Traffic;

/// Duration of fault injection in a short run.
const SHORT: Duration = Duration::from_secs(7);
/// Average time between two faults: 100 in ten minutes. A short run injects them more often.
const INTERVAL: Duration = Duration::from_secs(6);
const SHORT_INTERVAL: Duration = Duration::from_millis(700);

#[derive(Debug, Parser)]
#[command(about = "Kills, pauses and partitions real brokers and name servers, and counts lost messages")]
struct Arguments {
    /// Inject faults for this many minutes (default: a few seconds).
    #[arg(long)]
    minutes: Option<u64>,
    /// Seed for the choice and timing of faults (default: random).
    #[arg(long)]
    seed: Option<u64>,
    /// Ignored; accepted because callers pass it to every test program.
    #[arg(long, short, hide = true)]
    quiet: bool,
    /// This suite has no ignored tests.
    #[arg(long, hide = true)]
    ignored: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.ignored {
        return ExitCode::SUCCESS;
    }
    let begin = Instant::now();
    let servers = match Testbed::new(traffic::CLIENTS) {
        Ok(servers) => servers,
        Err(why) => {
            println!("chaos ... skipped: {why}\ntest result: ok. 0 passed; 0 failed; 1 ignored; finished in 0.0s");
            return ExitCode::SUCCESS;
        }
    };
    let seed = arguments.seed.unwrap_or_else(tests::harness::seed);
    let (length, interval) = match arguments.minutes {
        Some(minutes) => (Duration::from_secs(minutes * 60), INTERVAL),
        None => (SHORT, SHORT_INTERVAL),
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| run_chaos(&servers, seed, length, interval)));
    let failure = match outcome {
        Ok(Ok(())) => None,
        Ok(Err(failure)) => Some(failure),
        Err(_panic) => Some("the test panicked".to_owned()),
    };
    let took = begin.elapsed().as_secs_f64();
    match failure {
        None => {
            println!("test result: ok. 1 passed; 0 failed; 0 ignored; finished in {took:.1}s");
            ExitCode::SUCCESS
        }
        Some(failure) => {
            println!("chaos ... FAILED: {failure}\nto reproduce: cargo xtask chaos --seed {seed}");
            println!("test result: FAILED. 0 passed; 1 failed; 0 ignored; finished in {took:.1}s");
            ExitCode::FAILURE
        }
    }
}

fn run_chaos(servers: &Testbed, seed: u64, length: Duration, interval: Duration) -> Result<(), String> {
    println!("chaos with seed {seed} for {length:?}");
    let mut nemesis = Nemesis::new(servers, seed);
    let traffic = Traffic::start(servers)?;
    nemesis.inject_faults(length, interval);
    nemesis.repair_all();
    let verdict = traffic.verify();
    println!("{}", nemesis.summary());
    nemesis.check_processes()?;
    verdict
}
