//! Sizes the tail cache.
//!
//! With direct writes, every slightly lagging consumer would read from the disk, so the cache grows into up to half of
//! the free memory. With buffered writes, the page cache has the same data, but a read from it takes more CPU time.
//! The cache then grows only to hold a backlog, and only half as far, which leaves the page cache room for a longer one.
//!
//! It shrinks when other processes need the memory. An idle shard releases it all: see [`crate::idle`].

use crate::log::CommitLog;
use runtime::sync::race;
use runtime::{Instant, allocator, machine};
use std::rc::Rc;
use std::time::Duration;

/// The maximum growth between two checks of free memory.
const STEP: usize = 64 << 20;
/// The minimum interval between free memory checks. `INTERVAL` is the maximum while the cache is above its configured
/// size.
const PAUSE: Duration = Duration::from_millis(50);
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the cache keeps its size after a backlog. Faulting in new memory costs about as much as one read from it
/// saves.
const LINGER: Duration = Duration::from_secs(30);
/// The largest backlog that a shard with buffered writes caches.
const BACKLOG_MAX: usize = 2 << 30;

/// Background task that resizes the tail cache according to free memory and the backlog.
pub(crate) async fn run_tail_sizer(log: Rc<CommitLog>) {
    let least = log.options().tail_cache_bytes;
    let shards = usize::from(log.layout.shards().get());
    let (mut size, mut demand) = (least, Demand::default());
    while !log.stopping() {
        let wanted = log.tail_resize.notified();
        if size <= least || (log.layout.is_direct() && log.tail().bytes() <= least) {
            race(wanted, log.stopped()).await;
        } else {
            race(race(runtime::sleep(INTERVAL), wanted), log.stopped()).await;
        }
        let (used, free) = (log.tail().bytes(), free_memory(&log));
        size = size_max(least, used, free, shards);
        if !log.layout.is_direct() {
            let backlog = log.backlog_start.get().map(|start| log.confirmed().bytes_after(start));
            let limit = (share(used, free, shards) / 2).min(BACKLOG_MAX);
            // Freeing blocks the core, so only a lack of memory shrinks the cache by more than a step.
            let gradual = used.saturating_sub(STEP);
            let wanted = demand.update(backlog, limit, Instant::now()).max(least);
            if wanted < gradual {
                log.tail_resize.notify_one();
            }
            size = size.min(wanted.max(gradual));
        }
        log.tail_mut().resize(size);
        if used.saturating_sub(size) > STEP {
            allocator::release_memory();
        }
        race(runtime::sleep(PAUSE), log.stopped()).await;
    }
}

/// The size that recent backlogs have needed, and until when it is kept.
#[derive(Debug, Default)]
struct Demand(Option<(usize, Instant)>);

impl Demand {
    /// Returns the size for a backlog of so many bytes, which is at most `limit`.
    fn update(&mut self, backlog: Option<u64>, limit: usize, now: Instant) -> usize {
        let needed = backlog.map_or(0, |bytes| {
            usize::try_from(bytes).unwrap_or(usize::MAX).saturating_add(STEP)
        });
        let kept = self.0.filter(|&(size, until)| size > needed && now < until);
        // A backlog that outgrows the limit is read from the page cache, which then needs the memory at once.
        self.0 = (needed < limit).then(|| kept.unwrap_or((needed, now + LINGER)));
        self.0.map_or(limit, |(size, _until)| size.min(limit))
    }
}

/// The memory into which caches may grow.
pub(crate) fn free_memory(log: &CommitLog) -> Option<u64> {
    Some(machine::free_memory()?.saturating_sub(log.layout.limits().cache_headroom_bytes))
}

/// The size limit of a cache that holds `used` bytes, when `shards` caches share `free` bytes of memory.
pub(crate) fn size_max(least: usize, used: usize, free: Option<u64>, shards: usize) -> usize {
    share(used, free, shards).min(used.saturating_add(STEP)).max(least)
}

/// Half of the memory that a shard would have free without its cache.
fn share(used: usize, free: Option<u64>, shards: usize) -> usize {
    let free = free.map_or(0, |free| usize::try_from(free).unwrap_or(usize::MAX));
    (free / shards).saturating_add(used) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_cache_grows_to_half_of_free_memory_and_shrinks_under_pressure() {
        let mut used = 0;
        let mut free = 8_000 * MIB;
        for _ in 0..200 {
            let next = size_max(32 * MIB, used, Some(free as u64), 1);
            free = free + used - next;
            used = next;
        }
        assert!((3_990 * MIB..=4_000 * MIB).contains(&used), "{used}");
        let left = size_max(32 * MIB, used, Some(0), 1);
        assert_eq!(left, used / 2, "other processes use the rest");
        assert_eq!(size_max(32 * MIB, 10 * MIB, Some(0), 1), 32 * MIB);
        assert_eq!(
            size_max(32 * MIB, 10 * MIB, None, 1),
            32 * MIB,
            "free memory is unknown"
        );
    }

    #[test]
    fn the_size_lingers_after_a_backlog_unless_that_outgrew_the_limit() {
        let (mut demand, start) = (Demand::default(), Instant::now());
        let mut size_mib = |backlog_mib: Option<u64>, time_s| {
            let now = start + Duration::from_secs(time_s);
            demand.update(backlog_mib.map(|mib| mib << 20), 1000 * MIB, now) / MIB
        };
        assert_eq!(size_mib(None, 0), 0);
        assert_eq!(
            [size_mib(Some(500), 1), size_mib(Some(100), 2), size_mib(None, 30)],
            [564; 3]
        );
        assert_eq!(size_mib(None, 31), 0);
        assert_eq!(
            [size_mib(Some(900), 32), size_mib(Some(990), 33), size_mib(None, 34)],
            [964, 1000, 0]
        );
    }

    #[test]
    fn all_shards_together_leave_half_of_free_memory() {
        let (mut used, mut free) = ([0; 4], 8_000 * MIB);
        for turn in 0..2_000 {
            let own = &mut used[turn % 4];
            let next = size_max(32 * MIB, *own, Some(free as u64), 4);
            free = free + *own - next;
            *own = next;
        }
        let sum: usize = used.iter().sum();
        assert!((3_900 * MIB..=4_010 * MIB).contains(&sum), "{used:?}");
    }
}
