//! Event loops: one per core for servers, or one on the calling thread for tools.

use crate::probe::IoPath;
use crate::ring;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, mpsc};
use tokio::runtime::{LocalOptions, LocalRuntime};

/// The CPUs this process may run on (a container may have been given only some), lowest first.
#[must_use]
pub fn allowed_cpus() -> Vec<usize> {
    #[cfg(feature = "sim")]
    if let Some(here) = crate::world::simulated() {
        return (0..here.cores()).collect();
    }
    let Ok(set) = rustix::thread::sched_getaffinity(None) else {
        return vec![0];
    };
    (0..rustix::thread::CpuSet::MAX_CPU)
        .filter(|&cpu| set.is_set(cpu))
        .collect()
}

/// Options for the event loops of a server.
#[derive(Clone, Debug)]
pub struct CoreOptions {
    /// Number of event loops.
    pub cores: usize,
    /// Pins each loop to one of the allowed CPUs.
    pub pin: bool,
    /// The file I/O path: from [`crate::probe::probe`], or `Blocking` if configured.
    pub io: IoPath,
}

/// Runs `work(core)` on a separate event loop for each core. Returns the results in core order once all have finished.
///
/// This blocks the calling thread, so a simulated node cannot call it. [`crate::sim::Simulation::start_cores`] takes
/// the same closure and runs each core as a group of the node's tasks.
///
/// # Errors
/// Fails if a thread or an event loop cannot be created, in which case no core has started its work. Returns
/// `Unsupported` inside a simulated node.
///
/// # Panics
/// Panics as soon as any core panics, because the others may be waiting for it.
pub fn run_cores<T, F, W>(options: &CoreOptions, work: W) -> io::Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = T>,
    W: Fn(usize) -> F + Send + Sync + 'static,
{
    refuse_in_simulation()?;
    let work = Arc::new(work);
    let cpus = allowed_cpus();
    let (ended, endings) = mpsc::channel();
    // Cores wait for each other, so none starts before all have an event loop. Dropping these senders makes the threads
    // exit.
    let mut starts = Vec::new();
    let mut threads = Vec::new();
    for core in 0..options.cores {
        let (work, io, ended) = (Arc::clone(&work), options.io.clone(), ended.clone());
        let cpu = options.pin.then(|| cpus[core % cpus.len()]);
        let (created, creation) = mpsc::channel();
        let (start, started) = mpsc::channel();
        let thread = std::thread::Builder::new().name(format!("core-{core}"));
        threads.push(thread.spawn(move || {
            if let Some(cpu) = cpu {
                pin(cpu);
            }
            let event_loop = match event_loop() {
                Ok(event_loop) => event_loop,
                Err(error) => return drop(created.send(Err(error))),
            };
            if created.send(Ok(())).is_ok() && started.recv().is_ok() {
                let run = || run(event_loop, &io, async move { work(core).await });
                drop(ended.send((core, catch_unwind(AssertUnwindSafe(run)))));
            }
        })?);
        creation.recv().map_err(io::Error::other)??;
        starts.push(start);
    }
    drop(ended);
    for start in starts {
        start.send(()).map_err(io::Error::other)?;
    }
    let outcomes = endings
        .into_iter()
        .map(|(core, outcome)| (core, outcome.unwrap_or_else(|panic| resume_unwind(panic))));
    let outcomes: std::collections::BTreeMap<usize, T> = outcomes.collect();
    for thread in threads {
        thread.join().unwrap_or_else(|panic| resume_unwind(panic));
    }
    Ok(outcomes.into_values().collect())
}

/// Runs `work` on an event loop on the calling thread. Used by the name server, tools and tests.
///
/// # Errors
/// The event loop cannot be created. Returns `Unsupported` inside a simulated node, which already has an event loop.
pub fn run_here<F: Future>(io: &IoPath, work: F) -> io::Result<F::Output> {
    refuse_in_simulation()?;
    Ok(run(event_loop()?, io, work))
}

fn refuse_in_simulation() -> io::Result<()> {
    if crate::world::is_simulated() {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "a simulated node already has an event loop; use Simulation::start or Simulation::start_cores",
        ));
    }
    Ok(())
}

fn event_loop() -> io::Result<LocalRuntime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // Index syncs can occupy several threads while the disk is slow, and log writeback must not queue after them.
        .max_blocking_threads(16)
        .build_local(LocalOptions::default())
}

/// Runs `work` on `event_loop`, with an io_uring if `io` selects it and the kernel allows it.
fn run<F: Future>(event_loop: LocalRuntime, io: &IoPath, work: F) -> F::Output {
    let mut output = None;
    let work = Box::pin(work);
    run_erased(event_loop, io, pin!(async { output = Some(work.await) }));
    output.expect("the work has finished")
}

/// This is not generic, so that tokio's event loop is compiled once.
fn run_erased(event_loop: LocalRuntime, io: &IoPath, work: Pin<&mut dyn Future<Output = ()>>) {
    event_loop.block_on(async {
        // A successful probe is no guarantee: RLIMIT_MEMLOCK may allow rings for only some cores.
        let _ring = (*io == IoPath::Ring).then(|| {
            ring::install().inspect_err(|error| {
                let (thread, cause) = (std::thread::current(), crate::probe::refusal(error));
                let thread = thread.name().unwrap_or_default();
                tracing::warn!(
                    thread,
                    "failed to create an io_uring; this core uses blocking threads: {cause}"
                );
            })
        });
        work.await;
    });
}

fn pin(cpu: usize) {
    let mut set = rustix::thread::CpuSet::new();
    set.set(cpu);
    if let Err(error) = rustix::thread::sched_setaffinity(None, &set) {
        tracing::warn!(cpu, %error, "failed to pin the thread to a CPU; continuing unpinned");
    }
}
