//! Runs the workers of a load, and reports their rate, errors and latency, and the broker's CPU time and disk reads.
//!
//! The report uses the field names of `mqbench`.

use crate::options::Options;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// `/proc` reports CPU time in hundredths of a second on every architecture that RingMQ supports.
const TICK_US: u64 = 10_000;
/// A broker is idle if it uses less than a tenth of a CPU for this long.
const IDLE_TIME: Duration = Duration::from_millis(100);
const IDLE_CHECKS_MAX: u32 = 20;

/// The work of one thread.
pub(crate) type Worker = Box<dyn FnOnce(&Progress) -> io::Result<()> + Send>;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    messages: AtomicU64,
    errors_by_cause: Mutex<BTreeMap<String, u64>>,
    latencies: Mutex<Vec<Duration>>,
}

impl Progress {
    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Returns the new total.
    pub(crate) fn add_messages(&self, messages: u64) -> u64 {
        self.messages.fetch_add(messages, Ordering::Relaxed) + messages
    }

    pub(crate) fn add_error(&self, cause: String) {
        *lock(&self.errors_by_cause).entry(cause).or_default() += 1;
    }

    pub(crate) fn add_latencies(&self, latencies: impl IntoIterator<Item = Duration>) {
        lock(&self.latencies).extend(latencies);
    }

    /// Removes the errors and latencies, so that the workers do not wait while those are reported.
    fn take_period(&self) -> Progress {
        Progress {
            messages: AtomicU64::default(),
            errors_by_cause: Mutex::new(std::mem::take(&mut lock(&self.errors_by_cause))),
            latencies: Mutex::new(std::mem::take(&mut lock(&self.latencies))),
        }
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
    let mut first = (Sample::take(pids)?, Instant::now(), 0);
    let outcomes = spawn_workers(workers, &progress)?;
    if !warmup.is_zero() {
        await_workers(&outcomes, warmup)?;
        lock(&progress.errors_by_cause).clear();
        first = (Sample::take(pids)?, Instant::now(), progress.messages());
    }
    await_workers(&outcomes, time_limit.unwrap_or(Duration::MAX))?;
    let ((sample, start, earlier_messages), mut usage) = (first, Usage::default());
    usage.add(
        progress.messages() - earlier_messages,
        start.elapsed(),
        &sample,
        &Sample::take(pids)?,
    );
    Ok(usage.report(&progress))
}

/// Reports `--cycles` periods that follow the warm-up without gaps. `extend` adds to each report when its period ends.
pub(crate) fn measure_periods(
    workers: Vec<Worker>,
    options: &Options,
    mut extend: impl FnMut(&mut Value) -> io::Result<()>,
) -> io::Result<Vec<Value>> {
    let progress = Arc::new(Progress::default());
    let outcomes = spawn_workers(workers, &progress)?;
    await_workers(&outcomes, options.warmup)?;
    drop(progress.take_period());
    let mut first = (Sample::take(&options.pids)?, Instant::now(), progress.messages());
    let measure = |_period| {
        await_workers(&outcomes, options.duration.saturating_sub(first.1.elapsed()))?;
        let last = (Sample::take(&options.pids)?, Instant::now(), progress.messages());
        let mut usage = Usage::default();
        usage.add(last.2 - first.2, last.1 - first.1, &first.0, &last.0);
        first = last;
        let mut report = usage.report(&progress.take_period());
        extend(&mut report).map(|()| report)
    };
    (0..options.cycles).map(measure).collect()
}

/// Returns after a few seconds even if the broker stays busy.
pub(crate) fn await_idle(pids: &[String]) -> io::Result<()> {
    for _check in 0..IDLE_CHECKS_MAX {
        let first = Sample::take(pids)?;
        thread::sleep(IDLE_TIME);
        if Duration::from_micros(Sample::take(pids)?.cpu_us_since(&first)) < IDLE_TIME / 10 {
            break;
        }
    }
    Ok(())
}

fn spawn_workers(workers: Vec<Worker>, progress: &Arc<Progress>) -> io::Result<Receiver<io::Result<()>>> {
    let (sender, outcomes) = mpsc::channel();
    for worker in workers {
        let (progress, sender) = (Arc::clone(progress), sender.clone());
        thread::Builder::new().spawn(move || sender.send(worker(&progress)))?;
    }
    Ok(outcomes)
}

/// Returns early if one worker fails, or if all have ended.
fn await_workers(outcomes: &Receiver<io::Result<()>>, limit: Duration) -> io::Result<()> {
    let start = Instant::now();
    while let Ok(outcome) = outcomes.recv_timeout(limit.saturating_sub(start.elapsed())) {
        outcome?;
    }
    Ok(())
}

/// The sums over the measured periods.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    messages: u64,
    time: Duration,
    cpu_us: u64,
    disk_read_bytes: u64,
}

impl Usage {
    /// Adds one period. `work` returns its number of messages.
    pub(crate) fn measure(&mut self, pids: &[String], work: impl FnOnce() -> io::Result<u64>) -> io::Result<()> {
        let (first, start) = (Sample::take(pids)?, Instant::now());
        let messages = work()?;
        self.add(messages, start.elapsed(), &first, &Sample::take(pids)?);
        Ok(())
    }

    pub(crate) fn report(&self, progress: &Progress) -> Value {
        let (messages, seconds) = (self.messages as f64, self.time.as_secs_f64());
        let errors_by_cause = lock(&progress.errors_by_cause);
        let mut latencies = lock(&progress.latencies);
        latencies.sort_unstable();
        let at = |per_mille| percentile_ms(&latencies, per_mille);
        json!({
            "messages": self.messages,
            "seconds": seconds,
            "messages_per_second": messages / seconds,
            "server": {
                "cpu_us_per_message": self.cpu_us as f64 / messages,
                "disk_read_bytes_per_message": self.disk_read_bytes as f64 / messages,
            },
            "latency_ms": { "p50": at(500), "p90": at(900), "p99": at(990), "p99.9": at(999), "max": at(1000) },
            "errors": errors_by_cause.values().sum::<u64>(),
            "errors_by_cause": *errors_by_cause,
        })
    }

    fn add(&mut self, messages: u64, time: Duration, first: &Sample, last: &Sample) {
        self.messages += messages;
        self.time += time;
        self.cpu_us += last.cpu_us_since(first);
        self.disk_read_bytes += last.disk_read_bytes.saturating_sub(first.disk_read_bytes);
    }
}

/// The counters of the broker's processes.
#[derive(Default)]
struct Sample {
    cpu_us: u64,
    cpu_ns_by_thread: BTreeMap<PathBuf, u64>,
    disk_read_bytes: u64,
}

impl Sample {
    fn take(pids: &[String]) -> io::Result<Sample> {
        let mut sample = Sample::default();
        for pid in pids {
            let process = PathBuf::from(format!("/proc/{pid}"));
            let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
            let missing = || io::Error::other(format!("process {pid} is not running; check --pid"));
            sample.cpu_us += parse_cpu_us(&stat).ok_or_else(missing)?;
            sample.disk_read_bytes += number_after(process.join("io"), "read_bytes:").unwrap_or(0);
            for thread in fs::read_dir(process.join("task"))?.flatten() {
                let cpu_ns = number_after(thread.path().join("schedstat"), "").unwrap_or(0);
                sample.cpu_ns_by_thread.insert(thread.path(), cpu_ns);
            }
        }
        Ok(sample)
    }

    /// Reading a backlog can take only a few ticks. The counters of threads are more precise, but they miss threads
    /// that have exited, so they count only where they are within the rounding error of the ticks.
    fn cpu_us_since(&self, first: &Sample) -> u64 {
        let earlier_ns = |thread| first.cpu_ns_by_thread.get(thread).copied().unwrap_or(0);
        let threads = self.cpu_ns_by_thread.iter();
        let threads_ns: u64 = threads.map(|(thread, ns)| ns.saturating_sub(earlier_ns(thread))).sum();
        let (precise_us, rounded_us) = (threads_ns / 1000, self.cpu_us - first.cpu_us);
        if precise_us + 2 * TICK_US < rounded_us {
            rounded_us
        } else {
            precise_us
        }
    }
}

fn number_after(file: PathBuf, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.split_once(key)?.1.split_whitespace().next()?.parse().ok()
}

/// Adds the user and system time. Fields are counted from the end of the name, which may contain spaces.
fn parse_cpu_us(stat: &str) -> Option<u64> {
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || times.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * TICK_US)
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
    fn cpu_time_is_precise_unless_a_busy_thread_has_exited() {
        let sample = |cpu_us, thread_ns| Sample {
            cpu_us,
            cpu_ns_by_thread: [("7".into(), thread_ns)].into(),
            disk_read_bytes: 0,
        };
        let first = sample(0, 1_000_000);
        assert_eq!(sample(20_000, 15_000_000).cpu_us_since(&first), 14_000);
        assert_eq!(sample(90_000, 15_000_000).cpu_us_since(&first), 90_000);
    }

    #[test]
    fn a_failed_worker_fails_the_measurement() {
        let worker: Worker = Box::new(|_progress| Err(io::Error::other("refused")));
        let error = measure(vec![worker], Duration::ZERO, None, &[]).unwrap_err();
        assert_eq!(error.to_string(), "refused");
    }
}
