//! Runs the workers of a load, and reports their rate, errors and latency, and the broker's CPU time.
//!
//! The report uses the field names of `mqbench`.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// `/proc` reports CPU time in hundredths of a second on every architecture that RingMQ supports.
const TICK_US: u64 = 10_000;

/// The work of one thread.
pub(crate) type Worker = Box<dyn FnOnce(&Progress) -> io::Result<()> + Send>;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    messages: AtomicU64,
    errors_by_cause: Mutex<BTreeMap<String, u64>>,
    latencies: Mutex<Vec<Duration>>,
}

impl Progress {
    /// Returns the new total.
    pub(crate) fn add_messages(&self, messages: u64) -> u64 {
        self.messages.fetch_add(messages, Ordering::Relaxed) + messages
    }

    pub(crate) fn add_error(&self, cause: String) {
        *lock(&self.errors_by_cause).entry(cause).or_default() += 1;
    }

    pub(crate) fn add_latencies(&self, latencies: Vec<Duration>) {
        lock(&self.latencies).extend(latencies);
    }
}

/// Measures from the end of the warm-up until the time limit, or until all workers have ended.
pub(crate) fn measure(
    workers: Vec<Worker>,
    warmup: Duration,
    time_limit: Option<Duration>,
    pids: &[String],
) -> io::Result<Value> {
    let progress = Arc::new(Progress::default());
    let mut first = Sample::take(&progress, pids)?;
    let (sender, outcomes) = mpsc::channel();
    for worker in workers {
        let (progress, sender) = (Arc::clone(&progress), sender.clone());
        thread::Builder::new().spawn(move || sender.send(worker(&progress)))?;
    }
    drop(sender);
    if !warmup.is_zero() {
        await_workers(&outcomes, warmup)?;
        lock(&progress.errors_by_cause).clear();
        first = Sample::take(&progress, pids)?;
    }
    await_workers(&outcomes, time_limit.unwrap_or(Duration::MAX))?;
    Ok(report(&progress, &first, &Sample::take(&progress, pids)?))
}

/// Returns early if one worker fails, or if all have ended.
fn await_workers(outcomes: &Receiver<io::Result<()>>, limit: Duration) -> io::Result<()> {
    let start = Instant::now();
    while let Ok(outcome) = outcomes.recv_timeout(limit.saturating_sub(start.elapsed())) {
        outcome?;
    }
    Ok(())
}

struct Sample {
    time: Instant,
    messages: u64,
    server_cpu_us: u64,
}

impl Sample {
    fn take(progress: &Progress, pids: &[String]) -> io::Result<Sample> {
        let cpu_us = |pid| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            parse_cpu_us(&stat).ok_or_else(|| io::Error::other(format!("process {pid} is not running; check --pid")))
        };
        Ok(Sample {
            server_cpu_us: pids.iter().map(cpu_us).sum::<io::Result<u64>>()?,
            time: Instant::now(),
            messages: progress.messages.load(Ordering::Relaxed),
        })
    }
}

/// Adds the user and system time. Fields are counted from the end of the name, which may contain spaces.
fn parse_cpu_us(stat: &str) -> Option<u64> {
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || times.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * TICK_US)
}

fn report(progress: &Progress, first: &Sample, last: &Sample) -> Value {
    let (messages, seconds) = (last.messages - first.messages, (last.time - first.time).as_secs_f64());
    let errors_by_cause = lock(&progress.errors_by_cause);
    let mut latencies = lock(&progress.latencies);
    latencies.sort_unstable();
    let at = |per_mille| percentile_ms(&latencies, per_mille);
    json!({
        "messages": messages,
        "seconds": seconds,
        "messages_per_second": messages as f64 / seconds,
        "server": { "cpu_us_per_message": (last.server_cpu_us - first.server_cpu_us) as f64 / messages as f64 },
        "latency_ms": { "p50": at(500), "p90": at(900), "p99": at(990), "p99.9": at(999) },
        "errors": errors_by_cause.values().sum::<u64>(),
        "errors_by_cause": *errors_by_cause,
    })
}

fn percentile_ms(sorted: &[Duration], per_mille: usize) -> Option<f64> {
    let rank = (sorted.len() * per_mille).div_ceil(1000);
    Some(sorted[rank.checked_sub(1)?].as_secs_f64() * 1000.0)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of the lock panics")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_value_at_its_rank() {
        let latencies: Vec<Duration> = (1..=200).map(Duration::from_secs).collect();
        let values = [500, 990, 999].map(|per_mille| percentile_ms(&latencies, per_mille));
        assert_eq!(values, [100_000.0, 198_000.0, 200_000.0].map(Some));
        assert_eq!(percentile_ms(&[], 500), None);
    }

    #[test]
    fn cpu_time_is_found_after_a_name_with_spaces() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 90 0 0 0 30 12 5 5 20 0";
        assert_eq!(parse_cpu_us(stat), Some(420_000));
    }

    #[test]
    fn a_failed_worker_fails_the_measurement() {
        let worker: Worker = Box::new(|_progress| Err(io::Error::other("refused")));
        let error = measure(vec![worker], Duration::ZERO, None, &[]).unwrap_err();
        assert_eq!(error.to_string(), "refused");
    }
}
