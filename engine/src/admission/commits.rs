//! Group commit across shards: limits the durable writes in flight to what the disk serves in parallel.
//!
//! A shard that waits for its turn keeps filling its batch, so a disk that limits requests gets fewer and larger
//! writes. A write waits only for other writes, unless the disk has been stalling ([`super::pacing`]).
//!
//! The *base latency* is the shortest recent latency of a write. If writes take several times as long, they mostly wait
//! in the disk's queue, and the limit shrinks in proportion. Otherwise it grows up to the shard count, where no write
//! waits for a turn.

use super::pacing::Pacing;
use super::{Slots, lock};
use runtime::Instant;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

/// A write of this size is limited by bandwidth, so waiting for a larger batch would gain nothing.
pub(crate) const LARGE_WRITE: u64 = 256 << 10;

/// The limit changes once per window. It spans several of the bursts and pauses of a throttled disk.
const WINDOW: Duration = Duration::from_millis(250);
const WINDOW_WRITES_MIN: u32 = 64;
/// Shorter latencies say more about thread scheduling than about the disk.
const LATENCY_MIN: Duration = Duration::from_micros(500);
/// The limit lets every shard write once in this time, at the base latency.
const ROUND_MAX: Duration = Duration::from_millis(4);
/// The accepted ratio of the mean to the base latency. It allows for the spread of an idle disk's latencies.
const SLOWDOWN_MAX: u32 = 3;
/// The base latency covers the last one or two of these periods.
const BASE_PERIOD: Duration = Duration::from_secs(10);
/// If no write has started alone for this long, the next one does, so that the base latency includes no queueing.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The disk is saturated if most of this many consecutive writes have waited. That takes a few seconds on such a disk.
const SAMPLE_WRITES: u32 = 4096;

#[derive(Debug)]
pub(crate) struct CommitAdmission {
    schedule: Mutex<Schedule>,
    /// `None` for a single shard, which has only one commit in flight anyway.
    turns: Option<Turns>,
}

impl CommitAdmission {
    pub(crate) fn new(shards: u8) -> CommitAdmission {
        CommitAdmission {
            schedule: Mutex::default(),
            turns: (shards > 1).then(|| Turns::new(shards)),
        }
    }

    /// Runs `commit` in its turn. It must take its batches only then.
    pub(crate) async fn run<T, E>(&self, commit: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let lacks_turn = self.turns.as_ref().is_some_and(|turns| turns.slots.free() == 0);
        let delay = lock(&self.schedule).add(lacks_turn);
        if !delay.is_zero() {
            runtime::sleep(delay).await;
        }
        let measured = pin!(async {
            let began = Instant::now();
            let outcome = commit.await?;
            lock(&self.schedule).pacing.add(began, Instant::now());
            Ok(outcome)
        });
        match &self.turns {
            Some(turns) => turns.run(measured).await,
            None => measured.await,
        }
    }

    /// When writes last had to wait for the disk for some time.
    pub(crate) fn saturated_at(&self) -> Option<Instant> {
        lock(&self.schedule).saturated_at
    }
}

/// Spaces the writes, and counts those that wait, in samples of [`SAMPLE_WRITES`].
#[derive(Debug, Default)]
struct Schedule {
    pacing: Pacing,
    writes: u32,
    waited: u32,
    saturated_at: Option<Instant>,
}

impl Schedule {
    /// Returns how long the write must wait.
    fn add(&mut self, lacks_turn: bool) -> Duration {
        let delay = self.pacing.schedule(Instant::now());
        let has_waited = lacks_turn || !delay.is_zero();
        (self.writes, self.waited) = (self.writes + 1, self.waited + u32::from(has_waited));
        if self.writes == SAMPLE_WRITES {
            if self.waited > SAMPLE_WRITES / 2 {
                self.saturated_at = Some(Instant::now());
            }
            (self.writes, self.waited) = (0, 0);
        }
        delay
    }
}

/// The limit on the writes in flight.
#[derive(Debug)]
pub(super) struct Turns {
    slots: Slots,
    latencies: Mutex<Latencies>,
}

impl Turns {
    pub(super) fn new(shards: u8) -> Turns {
        let latencies = Latencies {
            shards: shards.into(),
            limit: shards.into(),
            shortest: [Duration::MAX; 2],
            period_start: None,
            last_alone: None,
            window: None,
        };
        Turns {
            slots: Slots::new(shards.into()),
            latencies: Mutex::new(latencies),
        }
    }

    pub(super) async fn run<T, E>(&self, commit: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let held = self.slots.acquire(1).await;
        let (began, is_alone) = (Instant::now(), self.slots.held() == 1);
        let measured = async {
            let outcome = commit.await?;
            let limit = lock(&self.latencies).add(began, Instant::now(), is_alone);
            self.slots.resize(|_limit| limit);
            Ok(outcome)
        };
        held.during(measured).await
    }
}

/// Derives the limit from the latencies of writes.
#[derive(Debug)]
struct Latencies {
    shards: u32,
    limit: u32,
    /// The shortest latency in the current and in the previous period.
    shortest: [Duration; 2],
    period_start: Option<Instant>,
    last_alone: Option<Instant>,
    /// The start of the window, and the number and total latency of its writes.
    window: Option<(Instant, u32, Duration)>,
}

impl Latencies {
    /// Adds a write that has just completed. Returns the number of writes that may now be in flight.
    fn add(&mut self, began: Instant, now: Instant, is_alone: bool) -> u32 {
        let latency = now - began;
        if self.period_start.is_none_or(|start| now - start > BASE_PERIOD) {
            (self.period_start, self.shortest) = (Some(now), [latency, self.shortest[0]]);
        }
        self.shortest[0] = self.shortest[0].min(latency);
        let base = self.shortest[0].min(self.shortest[1]);
        let (start, writes, total) = self.window.get_or_insert((began, 0, Duration::ZERO));
        (*writes, *total) = (*writes + 1, *total + latency);
        if now - *start >= WINDOW && *writes >= WINDOW_WRITES_MIN {
            let fitting = scale(self.limit, (base * SLOWDOWN_MAX).max(LATENCY_MIN), *total / *writes);
            let least = scale(self.shards, base.max(LATENCY_MIN), ROUND_MAX);
            (self.limit, self.window) = (fitting.max(least).min(self.shards), None);
        }
        if is_alone {
            self.last_alone = Some(now);
        }
        // On a slow disk, frequent probes would take much of its time.
        let must_probe = self
            .last_alone
            .is_none_or(|last| now - last > PROBE_INTERVAL.max(base * 500));
        if must_probe { 1 } else { self.limit }
    }
}

/// `count` times `numerator` divided by `denominator`, rounded up.
fn scale(count: u32, numerator: Duration, denominator: Duration) -> u32 {
    let scaled = (numerator * count).as_nanos().div_ceil(denominator.as_nanos().max(1));
    u32::try_from(scaled).unwrap_or(u32::MAX)
}
