//! Measures a slave's lag under load by polling the master.

use ::tests::load::run_on_loop;
use client::{Admin, Client};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Polling interval, which limits the time resolution.
const PAUSE: Duration = Duration::from_millis(1);

/// The log positions that the master reported at one time, in bytes.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    end: i64,
    acknowledged: i64,
}

/// Polls the master until stopped.
pub(crate) struct Watch {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Sample>>,
}

/// The 50th and 99th percentiles of the slave's lag.
pub(crate) struct Lag {
    samples: usize,
    bytes: [i64; 2],
    times: [Duration; 2],
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "behind by p50 {} p99 {} KiB, p50 {:.1} p99 {:.1} ms ({} samples)",
            self.bytes[0] >> 10,
            self.bytes[1] >> 10,
            self.times[0].as_secs_f64() * 1e3,
            self.times[1].as_secs_f64() * 1e3,
            self.samples
        )
    }
}

impl Watch {
    pub(crate) fn start(namesrv: String, master: String) -> Watch {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || run_on_loop(poll_until(&stopped, &namesrv, &master)));
        Watch { stop, thread }
    }

    pub(crate) fn end(self) -> Lag {
        self.stop.store(true, Ordering::Relaxed);
        Lag::of(&self.thread.join().expect("the watch has not panicked"))
    }
}

async fn poll_until(stopped: &AtomicBool, namesrv: &str, master: &str) -> Vec<Sample> {
    let client = Client::new(namesrv).expect("the name server address is valid");
    let admin = Admin::new(&client);
    let mut samples = Vec::new();
    while !stopped.load(Ordering::Relaxed) {
        let at = Instant::now();
        let status = admin.ha_status(master).await.expect("the master reports its HA status");
        let slave = status.ha_connection_info.first();
        samples.push(Sample {
            at,
            end: status.master_commit_log_max_offset,
            acknowledged: slave.map_or(0, |slave| slave.slave_ack_offset),
        });
        runtime::sleep(PAUSE).await;
    }
    samples
}

impl Lag {
    /// The lag in bytes is taken at each sample. The lag in time runs from a sample to the first one in which the slave
    /// has reached that sample's end position; positions that it never reached are skipped.
    fn of(samples: &[Sample]) -> Lag {
        let mut bytes: Vec<i64> = samples.iter().map(|sample| sample.end - sample.acknowledged).collect();
        let mut times = Vec::new();
        let mut later = 0;
        for sample in samples {
            while samples.get(later).is_some_and(|there| there.acknowledged < sample.end) {
                later += 1;
            }
            times.extend(
                samples
                    .get(later)
                    .map(|there| there.at.saturating_duration_since(sample.at)),
            );
        }
        bytes.sort_unstable();
        times.sort_unstable();
        Lag {
            samples: samples.len(),
            bytes: [50, 99].map(|percent| at(&bytes, percent)),
            times: [50, 99].map(|percent| at(&times, percent)),
        }
    }
}

fn at<T: Copy + Default>(sorted: &[T], percent: usize) -> T {
    let last = sorted.len().saturating_sub(1);
    sorted.get(last * percent / 100).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_time_from_the_masters_write_to_the_slaves_ack() {
        let begin = Instant::now();
        let sample = |ms: i64, end, acknowledged| Sample {
            at: begin + Duration::from_millis(ms.unsigned_abs()),
            end,
            acknowledged,
        };
        // Each position is acknowledged two samples later; samples are 10 ms apart.
        let samples: Vec<Sample> = (0..100)
            .map(|n| sample(n * 10, n * 1024, (n - 2).max(0) * 1024))
            .collect();
        let lag = Lag::of(&samples);
        assert_eq!(lag.bytes, [2048, 2048]);
        assert_eq!(lag.times, [Duration::from_millis(20); 2]);
        assert_eq!(lag.samples, 100);
    }
}
