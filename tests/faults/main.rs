//! Fault injection with real processes on a real kernel: kills, power cuts, failing, full and stalled disks, and clock
//! jumps.
//!
//! `cargo xtask faults` does the long runs, and `cargo test --package tests --test faults` the short ones. A fault that
//! the machine cannot inject is reported as skipped. The last line of output has the format of Rust's test runner.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a test program prints its results"
)]

mod clock;
mod disk_full;
mod kill;
mod pause;
mod power_cut;
mod replay;
mod stall;
mod start;
mod sync_error;

use clap::Parser;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tests::disks::{self, Requirement};

#[derive(Debug, Parser)]
#[command(about = "Injects disk, clock and process faults into real servers, and counts lost messages")]
pub(crate) struct Plan {
    /// Run only these faults (comma-separated).
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Run each fault for about this many minutes (default: a short run).
    #[arg(long)]
    minutes: Option<u64>,
    /// List all faults and exit.
    #[arg(long)]
    list: bool,
    /// Ignored; accepted because callers pass it to every test program.
    #[arg(long, short, hide = true)]
    quiet: bool,
    /// This suite has no ignored tests.
    #[arg(long, hide = true)]
    ignored: bool,
}

impl Plan {
    /// Selects the value for a short or a long run.
    pub(crate) fn choose<T>(&self, short: T, long: T) -> T {
        if self.minutes.is_some() { long } else { short }
    }

    /// The deadline of a long run.
    pub(crate) fn end(&self) -> Option<Instant> {
        let minutes = self.minutes?;
        Some(Instant::now() + Duration::from_secs(minutes * 60))
    }
}

/// Whether the run tests Apache's broker. Counts are then printed but not asserted.
pub(crate) fn against_apache() -> bool {
    std::env::var_os("RINGMQ_TEST_APACHE_LIB").is_some()
}

struct Fault {
    name: &'static str,
    what: &'static str,
    requirements: &'static [Requirement],
    run: fn(&Plan),
}

const FAULTS: [Fault; 12] = [
    Fault {
        name: "kill-async",
        what: "kill -9 under load, async flush",
        requirements: &[],
        run: kill::in_async_flush,
    },
    Fault {
        name: "kill-sync",
        what: "kill -9 under load, sync flush",
        requirements: &[],
        run: kill::in_sync_flush,
    },
    Fault {
        name: "power-cut",
        what: "ext4 is cut off from its device under load",
        requirements: &[Requirement::LoopExt4],
        run: power_cut::run,
    },
    Fault {
        name: "sync-error-fuse",
        what: "the device of a sync flush broker fails every write",
        requirements: &[Requirement::LoopExt4, Requirement::Fuse],
        run: sync_error::on_fuse,
    },
    Fault {
        name: "sync-error-zram",
        what: "the device of a sync flush broker fails: zram at its limit",
        requirements: &[Requirement::LoopExt4, Requirement::Zram],
        run: sync_error::on_zram,
    },
    Fault {
        name: "disk-full",
        what: "the disk fills and is emptied again",
        requirements: &[Requirement::LoopExt4],
        run: disk_full::run,
    },
    Fault {
        name: "stall",
        what: "the file system is frozen for a while",
        requirements: &[Requirement::LoopExt4, Requirement::Freeze],
        run: stall::run,
    },
    Fault {
        name: "replay",
        what: "power cuts at random points of a recording of the disk's writes",
        requirements: &[Requirement::LoopExt4, Requirement::Fuse],
        run: replay::run,
    },
    Fault {
        name: "clock",
        what: "the broker's wall clock jumps by hours",
        requirements: &[Requirement::FakeTime],
        run: clock::run,
    },
    Fault {
        name: "cold-start",
        what: "no fault: time to the first message, memory when idle and under load",
        requirements: &[],
        run: start::cold,
    },
    Fault {
        name: "large-log",
        what: "kill -9 on a large log, time to the next message",
        requirements: &[],
        run: start::large_log,
    },
    Fault {
        name: "pause",
        what: "the broker is paused (SIGSTOP) for a while",
        requirements: &[],
        run: pause::run,
    },
];

fn main() -> ExitCode {
    let plan = Plan::parse();
    if plan.ignored {
        return ExitCode::SUCCESS;
    }
    if plan.list {
        for fault in &FAULTS {
            println!("{:18} {}", fault.name, fault.what);
        }
        return ExitCode::SUCCESS;
    }
    if let Some(unknown) = plan.only.iter().find(|name| FAULTS.iter().all(|f| f.name != **name)) {
        let names: Vec<&str> = FAULTS.iter().map(|fault| fault.name).collect();
        println!("unknown fault {unknown}; expected one of: {}", names.join(", "));
        return ExitCode::FAILURE;
    }
    let (mut passed, mut failed, mut skipped) = (0, 0, 0);
    let start = Instant::now();
    // Many hosts forbid new zram devices, and the FUSE disk injects the same error, so the short form leaves zram out.
    let by_default = |fault: &Fault| plan.minutes.is_some() || !fault.requirements.contains(&Requirement::Zram);
    let wanted = |fault: &&Fault| match plan.only.as_slice() {
        [] => by_default(fault),
        names => names.iter().any(|name| name == fault.name),
    };
    for fault in FAULTS.iter().filter(wanted) {
        let begin = Instant::now();
        if let Some(lack) = disks::missing(fault.requirements) {
            println!("fault {} ... skipped: {lack}", fault.name);
            skipped += 1;
            continue;
        }
        // Drop guards undo each fault, so the next one starts from a clean state.
        match catch_unwind(AssertUnwindSafe(|| (fault.run)(&plan))) {
            Ok(()) => {
                println!("fault {} ... ok ({:.1} s)", fault.name, begin.elapsed().as_secs_f64());
                passed += 1;
            }
            Err(_) => {
                println!(
                    "fault {} ... FAILED ({:.1} s)",
                    fault.name,
                    begin.elapsed().as_secs_f64()
                );
                failed += 1;
            }
        }
    }
    println!(
        "test result: {}. {passed} passed; {failed} failed; {skipped} ignored; finished in {:.1}s",
        if failed == 0 { "ok" } else { "FAILED" },
        start.elapsed().as_secs_f64()
    );
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
