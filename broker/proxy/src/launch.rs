//! Chooses the number of threads that fits the host, and starts a proxy on them.

use crate::error::Error;
use crate::options::Options;
use crate::service::Proxy;
use runtime::background::{BackgroundService, StartError};
use runtime::machine;
use runtime::sync::race;
use std::convert::Infallible;
use std::rc::Rc;

/// Maximum default number of threads. Each has its own connections to every broker, and all share some locks.
const THREADS_MAX: usize = 16;
/// Host memory required per thread. A thread can hold one response of 16 MiB beyond its share of the buffers.
const HOST_MEMORY_PER_THREAD: u64 = 128 << 20;
/// Descriptors reserved for the broker connections of each thread after the first.
const THREAD_DESCRIPTORS: u64 = 32;
/// By default, the threads reserve at most 1/`RESERVED_FRACTION` of the descriptors.
const RESERVED_FRACTION: u64 = 8;

/// The threads other than the main one. Dropping this stops them.
pub(crate) struct WorkerThreads(Vec<BackgroundService>);

impl Drop for WorkerThreads {
    fn drop(&mut self) {
        for thread in self.0.drain(..) {
            if !thread.stop() {
                tracing::warn!("a background service did not shut down cleanly");
            }
        }
    }
}

/// Runs the proxy on dedicated threads of the current process: by default, one for each of the broker's `cores`.
///
/// # Errors
/// A port is in use, no name server is configured, or a thread cannot be started.
pub fn start_in_background(options: Options, cores: usize) -> Result<BackgroundService, StartError> {
    BackgroundService::start("proxy", move |life| async move {
        let (proxy, _workers) = start(options, cores)?;
        proxy.serve(life.started()).await;
        Ok::<(), Error>(())
    })
}

/// Creates a proxy whose main thread is the current one, and starts its other threads.
pub(crate) fn start(options: Options, cpus: usize) -> Result<(Rc<Proxy>, WorkerThreads), Error> {
    let threads = match options.limits.threads {
        0 => default_threads(cpus, machine::memory(), machine::open_files_max()),
        explicit => explicit,
    };
    let (proxy, workers) = Proxy::start(options, threads)?;
    let mut started = WorkerThreads(Vec::new());
    for (number, worker) in (1..).zip(workers) {
        let thread = BackgroundService::start(&format!("proxy-{number}"), move |life| async move {
            race(worker.serve(), life.started()).await;
            Ok::<(), Infallible>(())
        });
        started.0.push(thread?);
    }
    let reserved_descriptors = started.0.len() as u64 * THREAD_DESCRIPTORS;
    runtime::descriptors::add_to_reserve(reserved_descriptors);
    tracing::info!(threads, reserved_descriptors, "started the proxy's threads");
    Ok((proxy, started))
}

fn default_threads(cpus: usize, memory: Option<u64>, open_files: u64) -> usize {
    let by_memory = memory.map_or(u64::MAX, |memory| memory / HOST_MEMORY_PER_THREAD);
    let fitting = by_memory.min(open_files / RESERVED_FRACTION / THREAD_DESCRIPTORS);
    cpus.min(usize::try_from(fitting).unwrap_or(usize::MAX))
        .clamp(1, THREADS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_resource_limits_the_threads() {
        assert_eq!(default_threads(8, Some(16 << 30), 65_536), 8);
        assert_eq!(default_threads(96, None, u64::MAX), THREADS_MAX);
        assert_eq!(default_threads(8, Some(256 << 20), 65_536), 2);
        assert_eq!(default_threads(8, Some(16 << 30), 1024), 4);
        assert_eq!(default_threads(8, Some(64 << 20), 128), 1);
    }
}
