//! How many of the newest batches stay in memory where the page cache holds none of them: as many as memory is free for.
//!
//! A log that is written past the page cache would be read from the disk by every consumer that is a little behind. So its tail cache grows
//! into memory that nobody uses, up to half of it, and gives back what somebody else wants. At rest all of it goes: [`crate::rest`].

use crate::log::CommitLog;
use runtime::sync::race;
use runtime::{allocator, machine};
use std::rc::Rc;
use std::time::Duration;

/// It grows by so much before memory is looked at again.
const STEP: usize = 64 << 20;
/// Memory is looked at no more often than this, and at least as often as that while any of it is in use.
const PAUSE: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_secs(1);

/// Lets the tail cache grow and shrink.
pub(crate) async fn run_tail_sizer(log: Rc<CommitLog>) {
    let least = log.options().tail_cache_bytes;
    let shards = usize::from(log.layout.shards().get());
    while !log.stopping() {
        let wanted = log.tail_full.notified();
        if log.tail.borrow().bytes() <= least {
            race(wanted, log.stopped()).await;
        } else {
            race(race(runtime::sleep(INTERVAL), wanted), log.stopped()).await;
        }
        let used = log.tail.borrow().bytes();
        let size = size_max(least, used, machine::free_memory(), shards);
        log.tail.borrow_mut().resize(size);
        if used.saturating_sub(size) > STEP {
            allocator::release_memory();
        }
        race(runtime::sleep(PAUSE), log.stopped()).await;
    }
}

/// What a cache of `used` bytes may have, where `free` bytes of memory are left beside it and `shards` do the same.
pub(crate) fn size_max(least: usize, used: usize, free: Option<u64>, shards: usize) -> usize {
    let free = free.map_or(0, |free| usize::try_from(free).unwrap_or(usize::MAX));
    let share = (free / shards).saturating_add(used) / 2;
    share.min(used.saturating_add(STEP)).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn it_grows_up_to_half_of_what_is_free_and_gives_back_what_others_take() {
        let mut used = 0;
        let mut free = 8_000 * MIB;
        for _ in 0..200 {
            let next = size_max(32 * MIB, used, Some(free as u64), 1);
            free = free + used - next;
            used = next;
        }
        assert!((3_990 * MIB..=4_000 * MIB).contains(&used), "{used}");
        let left = size_max(32 * MIB, used, Some(0), 1);
        assert_eq!(left, used / 2, "others have taken the rest");
        assert_eq!(size_max(32 * MIB, 10 * MIB, Some(0), 1), 32 * MIB);
        assert_eq!(size_max(32 * MIB, 10 * MIB, None, 1), 32 * MIB, "nothing is known");
    }

    #[test]
    fn all_shards_together_leave_half_of_what_is_free() {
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
