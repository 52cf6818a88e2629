//! The stall detector: finds the tasks that keep a serving thread from running its other tasks.
//!
//! A *run* is one poll of a task. A run that uses more than [`THRESHOLD`] of CPU time is a *stall*, and is logged with
//! the name of its task and request. A run that spends that long off the CPU, because the thread was descheduled or
//! blocked in the kernel, is a *pause*. Pauses are counted, but no task is blamed for them.
//!
//! Each run costs two reads of the monotonic clock, and each request two reads of the coarse clock. The thread's CPU
//! clock needs a system call, so it is read at most twice per [`RESOLUTION`]. The CPU time of a run is therefore a lower
//! bound, at most that much too low. In the simulator nothing is measured or reported.

mod history;
mod task_name;

pub use history::{Delay, Run, Summary};

use crate::clock::Instant;
use crate::world::is_simulated;
use history::History;
use rustix::time::{ClockId, Timespec, clock_gettime};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
pub(crate) use task_name::TaskName;

/// The CPU time above which a run is a stall.
pub const THRESHOLD: Duration = Duration::from_millis(10);
/// Shorter runs are not measured.
const RESOLUTION: Duration = Duration::from_millis(1);
/// Unoptimized code is this many times slower, so its stalls are logged only if they are that much longer.
const SLOWDOWN: u32 = if cfg!(debug_assertions) { 50 } else { 1 };

static SUMMARY: Mutex<Summary> = Mutex::new(Summary::EMPTY);

/// The state of one thread. It has no destructor, so that access is a plain load.
struct Detector {
    watching: Cell<bool>,
    /// The latest reading of the CPU clock, and when it was taken.
    baseline: Cell<Option<(Instant, Duration)>>,
    /// The request that the running code serves.
    request: Cell<Option<&'static str>>,
    /// The request that took the most time in this run, by the coarse clock.
    heaviest: Cell<Option<(&'static str, Duration)>>,
}

thread_local! {
    static DETECTOR: Detector = const {
        Detector {
            watching: Cell::new(false),
            baseline: Cell::new(None),
            request: Cell::new(None),
            heaviest: Cell::new(None),
        }
    };
    static HISTORY: RefCell<History> = RefCell::new(History::default());
}

/// Enables the detector for the tasks of this thread. A server calls this when it starts to serve, because long runs
/// during recovery delay no request.
pub fn watch() {
    if !is_simulated() {
        DETECTOR.with(|detector| detector.watching.set(true));
    }
}

/// The stalls and pauses of all watched threads of this process.
#[must_use]
pub fn summary() -> Summary {
    if is_simulated() {
        return Summary::EMPTY;
    }
    let mut summary = SUMMARY.lock().unwrap_or_else(PoisonError::into_inner);
    summary.expire(Instant::now());
    summary.clone()
}

/// How long stalls and pauses have delayed the tasks of this thread during the `period` that ends now.
#[must_use]
pub fn delay_during_last(period: Duration) -> Delay {
    if is_simulated() {
        return Delay::default();
    }
    HISTORY.with_borrow(|history| history.delay(Instant::now(), period))
}

/// Attributes the work of this thread to a request, until the result is dropped. Tasks spawned meanwhile keep the name.
/// Do not hold the result across an `await`.
#[inline]
pub fn serving(request: &'static str) -> Serving {
    Serving {
        request,
        outer: DETECTOR.with(|detector| detector.request.replace(Some(request))),
        started: clock_gettime(ClockId::MonotonicCoarse),
    }
}

/// The result of [`serving`].
#[derive(Debug)]
#[must_use = "the request is named only until this is dropped"]
pub struct Serving {
    request: &'static str,
    outer: Option<&'static str>,
    started: Timespec,
}

impl Drop for Serving {
    #[inline]
    fn drop(&mut self) {
        let now = clock_gettime(ClockId::MonotonicCoarse);
        DETECTOR.with(|detector| {
            detector.request.set(self.outer);
            if now != self.started {
                detector.charge(self.request, Duration::try_from(now - self.started).unwrap_or_default());
            }
        });
    }
}

/// A task whose runs are measured.
pub(crate) struct Watched<T> {
    task: T,
    name: TaskName,
    request: Option<&'static str>,
}

impl<T> Watched<T> {
    pub(crate) fn new(task: T, name: TaskName) -> Watched<T> {
        let request = DETECTOR.with(|detector| detector.request.get());
        Watched { task, name, request }
    }
}

impl<T: Future + Unpin> Future for Watched<T> {
    type Output = T::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T::Output> {
        let started = start_run(self.request);
        let outcome = Pin::new(&mut self.task).poll(cx);
        if let Some(started) = started {
            end_run(started, &self.name);
        }
        outcome
    }
}

fn start_run(request: Option<&'static str>) -> Option<Instant> {
    DETECTOR.with(|detector| {
        if !detector.watching.get() {
            return None;
        }
        let now = Instant::now();
        if detector.baseline.get().is_none_or(|(at, _cpu)| now >= at + RESOLUTION) {
            detector.baseline.set(Some((now, read(ClockId::ThreadCPUTime))));
        }
        detector.request.set(request);
        detector.heaviest.set(None);
        Some(now)
    })
}

fn end_run(started: Instant, name: &TaskName) {
    let ended = Instant::now();
    DETECTOR.with(|detector| {
        let request = detector.request.take();
        if ended >= started + RESOLUTION {
            record(detector.measure(started, ended, *name, request));
        }
    });
}

impl Detector {
    #[cold]
    fn charge(&self, request: &'static str, took: Duration) {
        self.heaviest.set(Some(match self.heaviest.get() {
            Some((heaviest, before)) if heaviest == request => (request, before + took),
            Some((heaviest, before)) if before > took => (heaviest, before),
            _ => (request, took),
        }));
    }

    #[cold]
    fn measure(&self, started: Instant, ended: Instant, task: TaskName, request: Option<&'static str>) -> Run {
        let (elapsed, cpu_now) = (ended - started, read(ClockId::ThreadCPUTime));
        let (at, cpu_then) = self
            .baseline
            .replace(Some((ended, cpu_now)))
            .unwrap_or((started, cpu_now));
        // Earlier runs may have used all the time between the baseline and the start of this one.
        let cpu = cpu_now.saturating_sub(cpu_then).saturating_sub(started - at);
        let heaviest = self.heaviest.get().filter(|(_request, took)| *took >= elapsed / 3);
        Run {
            task,
            request: heaviest.map(|(request, _took)| request).or(request),
            cpu: cpu.min(elapsed),
            elapsed,
            ended,
        }
    }
}

#[cold]
fn record(run: Run) {
    SUMMARY.lock().unwrap_or_else(PoisonError::into_inner).add(run);
    let unlogged = HISTORY.with_borrow_mut(|history| history.add(run, THRESHOLD * SLOWDOWN));
    if let Some(unlogged) = unlogged {
        tracing::warn!(
            thread = std::thread::current().name().unwrap_or_default(),
            task = %run.task,
            request = run.request,
            cpu_ms = run.cpu.as_millis(),
            elapsed_ms = run.elapsed.as_millis(),
            unlogged,
            "a task stalled its core"
        );
    }
}

#[inline]
fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{IoPath, Refusal};

    const LONG: Duration = Duration::from_millis(40);

    fn use_cpu() {
        let end = read(ClockId::ThreadCPUTime) + LONG;
        while read(ClockId::ThreadCPUTime) < end {}
    }

    /// Runs `work` as a task of a new watched thread, and returns the delay that it caused.
    fn delay_by<F: Future + 'static>(work: fn() -> F) -> Delay {
        let watched = async move || {
            watch();
            let start = Instant::now();
            crate::spawn(work()).await;
            delay_during_last(start.elapsed())
        };
        let thread = move || crate::core::run_here(&IoPath::Blocking(Refusal::Configured), watched()).unwrap();
        std::thread::spawn(thread).join().unwrap()
    }

    async fn rebuild_table() {
        use_cpu();
    }

    #[test]
    fn a_stall_names_its_task() {
        let delay = delay_by(rebuild_table);
        assert!(delay.stalled >= LONG - 2 * RESOLUTION, "{delay:?}");
        assert_eq!(delay.longest.unwrap().cause(), "runtime::stalls::tests::rebuild_table");
        assert!(summary().stalls >= 1);
    }

    #[test]
    fn a_stall_names_the_request_that_caused_it() {
        let delay = delay_by(|| async {
            drop(serving("SEND_MESSAGE"));
            let heartbeat = serving("HEART_BEAT");
            use_cpu();
            drop(heartbeat);
        });
        assert_eq!(delay.longest.unwrap().cause(), "HEART_BEAT");
    }

    #[test]
    fn a_task_keeps_the_name_of_the_request_that_spawned_it() {
        let delay = delay_by(|| async {
            let request = serving("GET_CONSUME_STATS");
            let handler = crate::spawn(rebuild_table());
            drop(request);
            handler.await;
        });
        assert_eq!(delay.longest.unwrap().cause(), "GET_CONSUME_STATS");
    }

    #[test]
    fn time_off_the_cpu_is_not_blamed_on_the_task() {
        let delay = delay_by(|| async { std::thread::sleep(LONG) });
        assert!(delay.longest.is_none() && delay.paused >= LONG - THRESHOLD, "{delay:?}");
    }

    #[test]
    fn a_sliced_loop_lets_other_tasks_run() {
        delay_by(|| async {
            let other = crate::spawn(async {});
            let mut slice = crate::TimeSlice::start();
            while !other.is_finished() {
                slice.step().await;
            }
            assert_eq!(other.await, Some(()));
        });
    }
}
