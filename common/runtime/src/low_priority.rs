//! Threads for long computations that must not delay the cores.

use crate::sync::oneshot;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, mpsc};

const THREADS: usize = 4;
/// On a saturated CPU, such a thread gets about a tenth of the time.
const NICENESS: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// The threads start at the first use.
static JOBS: LazyLock<mpsc::Sender<Job>> = LazyLock::new(|| {
    let (sender, jobs) = mpsc::channel::<Job>();
    let jobs = Arc::new(Mutex::new(jobs));
    for _thread in 0..THREADS {
        let jobs = Arc::clone(&jobs);
        let started = std::thread::Builder::new()
            .name("low-priority".to_owned())
            .spawn(move || {
                lower_this_thread();
                let next = || jobs.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
                std::iter::from_fn(next).for_each(|job| job());
            });
        // Without any thread, sending fails and the job runs in the blocking pool.
        drop(started);
    }
    sender
});

/// Runs `work` on a thread that yields its CPU to the cores.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if crate::world::is_simulated() {
        return crate::task::blocking(work).await;
    }
    let (done, result) = oneshot::channel();
    let job = move || drop(done.send(catch_unwind(AssertUnwindSafe(work))));
    if let Err(mpsc::SendError(job)) = JOBS.send(Box::new(job)) {
        crate::task::blocking(job).await;
    }
    let result = result.await.expect("every job sends its result");
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Lets the calling thread run on every CPU of the process. A thread inherits the pinning of the core that starts it.
pub fn unpin_this_thread() {
    if let Ok(cpus) = rustix::thread::sched_getaffinity(Some(rustix::process::getpid())) {
        let _only_slower = rustix::thread::sched_setaffinity(None, &cpus);
    }
}

/// Unpins the calling thread and lowers its priority. Threads that it starts inherit both.
pub fn lower_this_thread() {
    unpin_this_thread();
    let _only_slower = rustix::process::nice(NICENESS);
}
