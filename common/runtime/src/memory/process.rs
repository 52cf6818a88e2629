//! Adjusts the shares to the memory that the process really uses, and to its current limit.
//!
//! One thread measures the anonymous memory of the process. The cgroup's usage would include the page cache. As the
//! process approaches its limit, the caches shrink, then the shares that have borrowed, and finally all shares. That
//! last step is the backstop for memory that no share counts.
//!
//! A simulated server has no such thread, and its shares keep their planned sizes.

mod levels;

use super::Share;
use crate::sync::Notify;
use crate::world::is_simulated;
use crate::{allocator, machine};
use levels::{Levels, Sample};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// The interval at which the limit is read again, and at which freed memory returns to the OS.
const PERIOD: Duration = Duration::from_secs(1);
/// The same for freed memory near the limit. Releasing it delays the other threads.
const RELEASE_PAUSE: Duration = Duration::from_millis(200);
/// A shortage ends after this long below its level, so that the log does not report each measurement.
const CALM_TIME: Duration = Duration::from_secs(5);

static SHARES: Mutex<Vec<Watched>> = Mutex::new(Vec::new());
static THREAD: OnceLock<Option<Thread>> = OnceLock::new();
/// The anonymous memory during a shortage, and otherwise 0.
static SHORTAGE: AtomicUsize = AtomicUsize::new(0);
static LIMIT: AtomicUsize = AtomicUsize::new(0);
static CACHE_EXCESS: AtomicUsize = AtomicUsize::new(0);
static CACHES_MUST_SHRINK: Notify = Notify::const_new();

/// How a share follows the memory of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It never exceeds its planned size.
    Fixed,
    /// It grows into the memory that nothing else uses, and its holders obey a [`super::Recall`].
    Borrows,
    /// It grows too, but cannot be recalled. It therefore leaves enough for the other shares to fill.
    Expands,
}

struct Watched {
    share: Weak<Share>,
    growth: Growth,
    /// The limit of the process from which the share's size was derived.
    planned_for: usize,
}

/// Adjusts these shares for as long as they exist.
pub fn watch<'a>(growth: Growth, shares: impl IntoIterator<Item = &'a Arc<Share>>) {
    let Some(planned_for) = read_limit() else { return };
    watched().extend(shares.into_iter().map(|share| Watched {
        share: Arc::downgrade(share),
        growth,
        planned_for,
    }));
    let start = || {
        let started = start(planned_for).inspect_err(|error| {
            tracing::warn!(%error, "failed to watch the memory usage; the shares keep their planned sizes");
        });
        started.ok()
    };
    if let Some(thread) = THREAD.get_or_init(start) {
        thread.unpark();
    }
}

/// The anonymous memory and the limit of the process, while the backstop is active.
#[must_use]
#[inline]
pub fn shortage() -> Option<(usize, usize)> {
    let used = SHORTAGE.load(Relaxed);
    (used > 0).then(|| (used, LIMIT.load(Relaxed)))
}

/// Waits until the caches of the process must shrink, and returns by how many bytes.
pub async fn cache_excess() -> usize {
    if is_simulated() {
        std::future::pending::<()>().await;
    }
    CACHES_MUST_SHRINK.notified().await;
    CACHE_EXCESS.load(Relaxed)
}

fn watched() -> MutexGuard<'static, Vec<Watched>> {
    SHARES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_limit() -> Option<usize> {
    usize::try_from(machine::memory()?).ok()
}

fn start(limit: usize) -> io::Result<Thread> {
    let watcher = Watcher {
        // It stays open, because a server under load may run out of descriptors.
        statm: File::open("/proc/self/statm")?,
        levels: Levels::new(limit),
        last_reading: limit,
        logged_limit: limit,
        short_until: None,
        released: (Instant::now(), 0),
    };
    watcher.anonymous()?;
    let thread = std::thread::Builder::new().name("memory".to_owned());
    let thread = thread.spawn(move || watcher.run())?.thread().clone();
    allocator::leave_releasing_to_caller();
    Ok(thread)
}

struct Watcher {
    statm: File,
    levels: Levels,
    last_reading: usize,
    logged_limit: usize,
    short_until: Option<Instant>,
    /// When freed memory was last released near the limit, and how much remained in use.
    released: (Instant, usize),
}

impl Watcher {
    fn run(mut self) {
        // The allocator ignores threads that have never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        let mut next_period = Instant::now();
        loop {
            if Instant::now() >= next_period {
                allocator::release_memory();
                self.follow_host();
                next_period = Instant::now() + PERIOD;
            }
            let pause = self.adjust().unwrap_or(PERIOD);
            std::thread::park_timeout(pause.min(next_period.saturating_duration_since(Instant::now())));
        }
    }

    /// The resident pages that no file backs, in bytes.
    fn anonymous(&self) -> io::Result<usize> {
        let mut text = [0; 160];
        let length = self.statm.read_at(&mut text, 0)?;
        let text = str::from_utf8(&text[..length]).unwrap_or_default();
        let mut pages = text.split(' ').skip(1).map(str::parse::<usize>);
        match (pages.next(), pages.next()) {
            (Some(Ok(resident)), Some(Ok(shared))) => Ok(resident.saturating_sub(shared) * rustix::param::page_size()),
            _ => Err(io::Error::other(format!("unexpected /proc/self/statm: {text}"))),
        }
    }

    fn follow_host(&mut self) {
        let before = self.levels.limit();
        let reading = read_limit().unwrap_or(before);
        // A cgroup file that could not be opened looks like a higher limit, so that needs a second reading.
        let is_confirmed = std::mem::replace(&mut self.last_reading, reading) == reading;
        if reading < before || (reading > before && is_confirmed) {
            self.levels = Levels::new(reading);
        }
        // The memory of a virtual machine with a balloon changes all the time.
        if self.levels.limit().abs_diff(self.logged_limit) > self.logged_limit / 16 {
            let before = std::mem::replace(&mut self.logged_limit, reading);
            tracing::warn!(
                before_mib = before >> 20,
                limit_mib = reading >> 20,
                "the memory limit has changed; the shares follow it up to their planned sizes, and a restart plans them again"
            );
        }
        let has_borrowed = |one: &Watched| one.share.upgrade().is_some_and(|share| share.used() > share.size() / 2);
        let may_borrow = watched()
            .iter()
            .any(|one| one.growth != Growth::Fixed && has_borrowed(one));
        let free = may_borrow.then(machine::free_memory).flatten();
        let reachable = free.and_then(|free| usize::try_from(free).ok()?.checked_add(self.anonymous().ok()?));
        self.levels.set_reachable(reachable);
    }

    /// Returns the time until the next measurement.
    fn adjust(&mut self) -> io::Result<Duration> {
        let mut all = watched();
        all.retain(|one| one.share.strong_count() > 0);
        let shares = Vec::from_iter(
            all.iter()
                .filter_map(|one| Some((one.share.upgrade()?, one.growth, one.planned_for))),
        );
        drop(all);
        let borrowers = shares
            .iter()
            .filter(|(_share, growth, _limit)| *growth == Growth::Borrows);
        let borrowed = borrowers
            .map(|(share, ..)| share.used().saturating_sub(share.size()))
            .sum();
        let mut used = self.anonymous()?;
        // Memory that is already freed must not cause a refusal, or another eviction.
        if used > self.levels.first(borrowed) {
            let has_grown = used > self.released.1 + self.levels.step() / 2;
            if !has_grown && self.released.0.elapsed() < RELEASE_PAUSE {
                return Ok(self.levels.pause(used, borrowed));
            }
            allocator::release_all_memory();
            used = self.anonymous()?;
            self.released = (Instant::now(), used);
        }
        let is_short = self.note_shortage(used, shares.iter().map(|(share, ..)| share.used()).sum());
        let sample = Sample {
            used,
            borrowed,
            is_short,
        };
        let mut excess = 0;
        for (share, growth, planned_for) in shares {
            let size = self.levels.scaled(share.size(), planned_for);
            share.set_limit(self.levels.limit_of(&share, (growth, size), sample));
            excess = excess.max(self.levels.cache_excess(&share, growth, used));
        }
        if excess > 0 {
            CACHE_EXCESS.store(excess, Relaxed);
            CACHES_MUST_SHRINK.notify_waiters();
        }
        Ok(self.levels.pause(used, borrowed))
    }

    /// Returns whether the backstop is active.
    fn note_shortage(&mut self, used: usize, counted: usize) -> bool {
        let (now, was_short) = (Instant::now(), self.short_until.is_some());
        let (used_mib, limit_mib) = (used >> 20, self.levels.limit() >> 20);
        if self.levels.is_short(used) {
            self.short_until = Some(now + CALM_TIME);
            if !was_short {
                tracing::warn!(
                    used_mib,
                    limit_mib,
                    uncounted_mib = used.saturating_sub(counted) >> 20,
                    "the process is near its memory limit, because of uncounted memory or a lowered limit; shrinking the caches and the shares"
                );
            }
        } else if self.short_until.take_if(|end| *end <= now).is_some() {
            tracing::info!(
                used_mib,
                limit_mib,
                "the memory shortage has ended; restoring the shares"
            );
        }
        LIMIT.store(self.levels.limit(), Relaxed);
        SHORTAGE.store(self.short_until.map_or(0, |_end| used), Relaxed);
        self.short_until.is_some()
    }
}
