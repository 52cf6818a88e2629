//! A worker process: runs its seeds in order and prints a line before each.

use crate::arguments::Arguments;
use simulation::totals::Totals;
use simulation::{Outcome, run};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The line before a seed.
pub(crate) const BEGIN: &str = "SEED";
/// The line after a failed seed. The reason follows, up to [`END`].
pub(crate) const FAILED: &str = "FAILED";
/// The last line of a failure.
pub(crate) const END: &str = "END";
/// A seed takes seconds of real time.
const SEED_LIMIT: Duration = Duration::from_secs(600);

/// Runs the seeds `from`, `from + stride` and so on, below `from + seeds`.
///
/// # Errors
/// If a seed failed.
pub(crate) fn work(arguments: &Arguments, stride: u64) -> Result<(), String> {
    if arguments.log {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_ansi(false)
            .with_timer(VirtualTime)
            .init();
    }
    let limit = arguments.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let (start, options) = (Instant::now(), arguments.options());
    let mut totals = Totals::default();
    let end = arguments.from.saturating_add(arguments.seeds);
    let mut seed = arguments.from;
    while seed < end && limit.is_none_or(|limit| start.elapsed() < limit) {
        println!("{BEGIN} {seed}");
        let _watchdog = watch(seed);
        let mut outcome = run(seed, &options);
        if arguments.twice {
            compare(&mut outcome, run(seed, &options).trace_hash);
        }
        if let Some(failure) = &outcome.failure {
            println!("{FAILED} {seed}\n{failure}\n{END}");
        }
        totals.add(&outcome);
        if arguments.first && outcome.failure.is_some() {
            break;
        }
        seed = seed.saturating_add(stride.max(1));
    }
    println!("{}", totals.to_line());
    if totals.get("failed") == 0 || arguments.canary {
        Ok(())
    } else {
        Err(format!("{} seeds failed", totals.get("failed")))
    }
}

/// Exits unless the result is dropped in time, so that the parent reports a seed that hangs.
fn watch(seed: u64) -> Sender<()> {
    let (running, ended) = mpsc::channel();
    std::thread::spawn(move || {
        if ended.recv_timeout(SEED_LIMIT) == Err(RecvTimeoutError::Timeout) {
            eprintln!("seed {seed} did not finish within {SEED_LIMIT:?}");
            std::process::exit(1);
        }
    });
    running
}

/// Formats log timestamps as seconds of virtual time.
struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let micros = runtime::Instant::now().as_nanos() / 1_000;
        write!(writer, "{:4}.{:06}", micros / 1_000_000, micros % 1_000_000)
    }
}

fn compare(outcome: &mut Outcome, again: u64) {
    if outcome.trace_hash != again {
        let hash = outcome.trace_hash;
        outcome.failure = Some(format!(
            "the run is not deterministic: trace hash {hash:016x}, then {again:016x}"
        ));
    }
}
