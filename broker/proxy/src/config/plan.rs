//! The proxy's part of the resource plan: its threads, memory and file descriptors.
//!
//! As in the broker's part, defaults shrink to fit, and an explicit setting that cannot fit is rejected.

use crate::config::error::Error;
use crate::config::limits::{Limits, UNKNOWN_MEMORY};
use runtime::machine;
use std::fmt;

/// Maximum default number of threads. Each has its own connections to every broker, and all share some locks.
const THREADS_MAX: usize = 16;
/// Available memory required per thread. It limits the default number of threads.
const HOST_MEMORY_PER_THREAD: u64 = 32 << 20;
/// Descriptors reserved for the broker connections of each thread after the first.
const THREAD_DESCRIPTORS: u64 = 32;
/// By default, the threads reserve at most 1/`RESERVED_FRACTION` of the descriptors.
const RESERVED_FRACTION: u64 = 8;
/// Descriptors for the event loop of one thread.
const EVENT_LOOP_DESCRIPTORS: u64 = 4;
/// Memory for the stack and the event loop of a thread.
const THREAD_MEMORY: u64 = 1 << 20;
/// The threads may take at most 1/`THREADS_FRACTION` of the memory.
const THREADS_FRACTION: u64 = 2;

/// The resources available to a proxy: its host, or the part that its broker's plan leaves.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    pub cpus: usize,
    /// In bytes, if known.
    pub memory: Option<u64>,
    pub open_files: u64,
}

/// How a proxy allocates its [`Resources`]. It displays as a line for the log and for `--check`.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub(crate) threads: usize,
    /// The memory of all shares, in bytes.
    pub(crate) memory: usize,
    open_files: u64,
}

impl Resources {
    /// The resources of a standalone proxy.
    #[must_use]
    pub fn of_host() -> Resources {
        Resources {
            cpus: machine::cpus(),
            // The rest is for the process, its connections and its caches.
            memory: machine::memory().map(|memory| memory / 2),
            open_files: machine::open_files_max(),
        }
    }
}

impl Plan {
    /// # Errors
    /// `grpcThreads` needs more memory or descriptors than are available.
    pub fn new(limits: &Limits, available: Resources) -> Result<Plan, Error> {
        let Resources {
            cpus,
            memory,
            open_files,
        } = available;
        let threads = match limits.threads {
            0 => default_threads(cpus, memory, open_files),
            explicit => explicit,
        };
        let (memory, stacks) = (memory.unwrap_or(UNKNOWN_MEMORY as u64), threads as u64 * THREAD_MEMORY);
        let plan = Plan {
            threads,
            memory: usize::try_from(memory.saturating_sub(stacks)).unwrap_or(usize::MAX),
            open_files,
        };
        for (resource, needed, available) in [
            ("file descriptors", plan.descriptors(), open_files),
            ("MiB of memory", (stacks * THREADS_FRACTION) >> 20, memory >> 20),
        ] {
            if limits.threads > 1 && needed > available {
                return Err(Error::TooManyThreads {
                    threads,
                    resource,
                    needed,
                    available,
                });
            }
        }
        Ok(plan)
    }

    /// Reports threads that take more descriptors than they leave to clients.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let (threads, needed, available) = (self.threads, self.descriptors(), self.open_files);
        (threads > 1 && needed > available / 2).then(|| {
            format!(
                "the proxy's threads leave few file descriptors for clients: {threads} threads need {needed} of \
                 {available}; fix: lower grpcThreads, or raise LimitNOFILE or ulimit -Hn"
            )
        })
    }

    pub(crate) fn reserved_descriptors(&self) -> u64 {
        (self.threads as u64 - 1) * THREAD_DESCRIPTORS
    }

    fn descriptors(&self) -> u64 {
        self.reserved_descriptors() + self.threads as u64 * EVENT_LOOP_DESCRIPTORS
    }

    fn memory_mib(&self) -> u64 {
        (self.memory as u64 + self.threads as u64 * THREAD_MEMORY) >> 20
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "proxy: {} threads; {} MiB of memory; {} of {} available descriptors",
            self.threads,
            self.memory_mib(),
            self.descriptors(),
            self.open_files
        )
    }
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
        assert_eq!(default_threads(8, Some(64 << 20), 65_536), 2);
        assert_eq!(default_threads(8, Some(16 << 30), 1024), 4);
        assert_eq!(default_threads(8, Some(64 << 20), 128), 1);
    }

    fn planned(threads: usize, memory_mib: u64, open_files: u64) -> Result<Plan, String> {
        let (cpus, memory) = (64, Some(memory_mib << 20));
        let limits = Limits {
            threads,
            ..Limits::default()
        };
        Plan::new(
            &limits,
            Resources {
                cpus,
                memory,
                open_files,
            },
        )
        .map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_fit_the_available_resources() {
        for memory_mib in [96, 256, 1024, 65_536] {
            for open_files in [100, 1024, u64::MAX] {
                let plan = planned(0, memory_mib, open_files).unwrap();
                assert!(plan.memory_mib() <= memory_mib && plan.warning().is_none(), "{plan}");
            }
        }
    }

    #[test]
    fn too_many_threads_get_a_warning_and_then_an_error_with_the_numbers() {
        assert!(
            planned(16, 4096, 1024)
                .unwrap()
                .warning()
                .unwrap()
                .contains("544 of 1024")
        );
        assert!(planned(64, 4096, 1024).unwrap_err().contains("2272 file descriptors"));
        assert!(planned(64, 100, 65_536).unwrap_err().contains("128 MiB"));
    }
}
