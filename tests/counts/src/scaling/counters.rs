//! The kernel's counts of a broker's work during one workload.

use super::disk::Disk;
use crate::process::spawn;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Unlike `strace`, a count at this tracepoint does not stop the threads, so their batches stay the same.
const TRACEPOINT: &str = "raw_syscalls:sys_enter";

pub(super) struct Counts {
    messages: usize,
    seconds: f64,
    disk_requests: u64,
    disk_bytes: u64,
    system_calls: u64,
    /// The CPU time of each core, in nanoseconds.
    core_times_ns: Vec<u64>,
}

impl Counts {
    /// Counts during `work`, which returns its number of messages.
    pub(super) fn during(pid: u32, disk: &Disk, work: impl FnOnce() -> io::Result<usize>) -> io::Result<Counts> {
        let (counts, system_calls) = system_calls(pid, || {
            let (start, disk_before, times_before) = (Instant::now(), disk.totals()?, core_times_ns(pid)?);
            let messages = work()?;
            let (disk_after, times_after) = (disk.totals()?, core_times_ns(pid)?);
            let time_ns = |(thread, after): (&OsString, &u64)| after - times_before.get(thread).unwrap_or(&0);
            Ok(Counts {
                messages,
                seconds: start.elapsed().as_secs_f64(),
                disk_requests: disk_after.0 - disk_before.0,
                disk_bytes: disk_after.1 - disk_before.1,
                system_calls: 0,
                core_times_ns: times_after.iter().map(time_ns).collect(),
            })
        })?;
        Ok(Counts { system_calls, ..counts })
    }

    /// The table's cells from the rate to the disk's bytes.
    pub(super) fn disk_cells(&self) -> String {
        let rate = self.messages as f64 / self.seconds;
        let unit = if self.messages == 0 { "second" } else { "message" };
        let (requests, bytes) = (self.per_unit(self.disk_requests), self.per_unit(self.disk_bytes));
        format!("{rate:.0} | {unit} | {requests:.3} | {bytes:.0}")
    }

    /// The table's remaining cells.
    pub(super) fn cpu_cells(&self) -> String {
        let total_ns: u64 = self.core_times_ns.iter().sum();
        let busiest_ns = self.core_times_ns.iter().copied().max().unwrap_or(0);
        let percent = 100.0 * busiest_ns as f64 / total_ns.max(1) as f64;
        let (calls, cpu_us) = (self.per_unit(self.system_calls), self.per_unit(total_ns) / 1000.0);
        format!("{calls:.2} | {cpu_us:.0} | {percent:.0}%")
    }

    /// Per message, or per second if there was no message.
    fn per_unit(&self, count: u64) -> f64 {
        match self.messages {
            0 => count as f64 / self.seconds,
            messages => count as f64 / messages as f64,
        }
    }
}

/// Returns the result of `work`, and the system calls of all threads of a process meanwhile.
pub(super) fn system_calls<T>(pid: u32, work: impl FnOnce() -> io::Result<T>) -> io::Result<(T, u64)> {
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x,", "-e", TRACEPOINT, "-p", &pid.to_string()]);
    // perf counts while this shell runs. The shell reports its start, and exits when its input is closed.
    perf.args(["--", "sh", "-c", "echo; read -r line"]).env("LC_ALL", "C");
    let mut perf = spawn(perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let started = perf.stdout.take().expect("it is piped").read_exact(&mut [0]);
    let result = started.is_ok().then(work).transpose();
    let output = perf.wait_with_output()?;
    let report = String::from_utf8_lossy(&output.stderr);
    let counted = result?.zip(parse_system_calls(&report));
    counted.ok_or_else(|| io::Error::other(format!("perf failed to count the tracepoint {TRACEPOINT}:\n{report}")))
}

fn parse_system_calls(report: &str) -> Option<u64> {
    let line = report.lines().find(|line| line.split(',').nth(2) == Some(TRACEPOINT))?;
    match line.split(',').next()? {
        // No thread of the process has run.
        "<not counted>" => Some(0),
        count => count.parse().ok(),
    }
}

/// Returns the CPU time of each core's thread so far, by thread ID.
fn core_times_ns(pid: u32) -> io::Result<BTreeMap<OsString, u64>> {
    let mut times = BTreeMap::new();
    for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
        // Other threads can exit at any time.
        if fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("core-")) {
            let statistics = fs::read_to_string(thread.path().join("schedstat"))?;
            let time_ns = statistics.split(' ').next().unwrap_or_default();
            times.insert(thread.file_name(), time_ns.parse().map_err(io::Error::other)?);
        }
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_per_message_or_else_per_second() {
        let mut counts = Counts {
            messages: 100,
            seconds: 2.0,
            disk_requests: 25,
            disk_bytes: 409_600,
            system_calls: 350,
            core_times_ns: vec![1_000_000, 3_000_000, 0],
        };
        assert_eq!(counts.disk_cells(), "50 | message | 0.250 | 4096");
        assert_eq!(counts.cpu_cells(), "3.50 | 40 | 75%");
        counts.messages = 0;
        assert_eq!(counts.disk_cells(), "0 | second | 12.500 | 204800");
        assert_eq!(counts.cpu_cells(), "175.00 | 2000 | 75%");
    }

    #[test]
    fn only_a_count_of_the_tracepoint_is_accepted() {
        let parse = |count| parse_system_calls(&format!("a warning\n{count},,{TRACEPOINT},1089644,100.00,,\n"));
        assert_eq!(parse("144"), Some(144));
        assert_eq!(parse("<not counted>"), Some(0));
        assert_eq!(parse("<not supported>"), None);
        assert_eq!(parse_system_calls("event syntax error: 'raw_syscalls:sys_enter'"), None);
    }
}
