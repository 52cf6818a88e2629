//! Decides the limit of each share from the anonymous memory of the process. It does no I/O.

use super::Growth;
use crate::memory::Share;
use std::time::Duration;

/// The levels are sixteenths of the limit apart, but no more than this. A large host needs no larger margin.
const STEP_MAX: usize = 512 << 20;
/// A burst of large messages takes about this much before evictions have freed anything. In a small process, the shares
/// that admit it are small too, but each admits one message of any size.
const BURST_MAX: usize = 128 << 20;
const BURST_MIN: usize = 24 << 20;
/// The fastest growth of a process, in bytes per millisecond.
const GROWTH_PER_MS: usize = 2 << 20;
const PAUSE_MIN_MS: usize = 25;
/// During a shortage, a share keeps this fraction of its size, so that every client still makes progress.
const KEPT_DIVISOR: usize = 8;

/// The amounts of anonymous memory at which a process reacts.
#[derive(Debug)]
pub(super) struct Levels {
    limit: usize,
    step: usize,
    /// No share grows once the process has this size, because other processes use the rest.
    reachable: usize,
}

/// The anonymous memory of the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) used: usize,
    /// The part that waiting requests have borrowed.
    pub(super) borrowed: usize,
    pub(super) is_short: bool,
}

impl Levels {
    pub(super) fn new(limit: usize) -> Levels {
        Levels {
            limit,
            step: (limit / 16).min(STEP_MAX),
            reachable: usize::MAX,
        }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// `reachable` is the size to which the process can grow beside the other processes of its host or cgroup.
    pub(super) fn set_reachable(&mut self, reachable: Option<usize>) {
        self.reachable = reachable.map_or(usize::MAX, |bytes| bytes.saturating_sub(self.step));
    }

    pub(super) fn step(&self) -> usize {
        self.step
    }

    /// Waiting requests borrow up to this amount.
    fn lendable(&self) -> usize {
        let burst = (BURST_MIN + self.limit / 4).min(BURST_MAX);
        self.limit.saturating_sub(burst).min(self.high()).min(self.reachable)
    }

    /// The amount above which memory is taken back: from the borrowers if there are any, and else from the caches.
    pub(super) fn first(&self, borrowed: usize) -> usize {
        if borrowed > 0 { self.lendable() } else { self.high() }
    }

    fn high(&self) -> usize {
        self.limit - 3 * self.step
    }

    /// Whether all shares must shrink.
    pub(super) fn is_short(&self, used: usize) -> bool {
        used > self.high() + self.step
    }

    /// The size of a share that was planned for another limit.
    pub(super) fn scaled(&self, size: usize, planned_for: usize) -> usize {
        let scaled = size as u128 * self.limit as u128 / planned_for.max(1) as u128;
        usize::try_from(scaled).map_or(size, |scaled| scaled.min(size))
    }

    /// The new limit of a share.
    pub(super) fn limit_of(&self, share: &Share, (growth, size): (Growth, usize), sample: Sample) -> usize {
        let least = if sample.is_short { size / KEPT_DIVISOR } else { size };
        let up_to = |level: usize, used| (share.used() + level.min(self.reachable)).saturating_sub(used);
        let wanted = match growth {
            Growth::Borrows => up_to(self.lendable(), sample.used),
            // Borrowed memory counts as free, because this share's growth recalls it. A moderate share also grows beside
            // full caches and buffers.
            Growth::Expands => {
                let kept = sample.used.saturating_sub(sample.borrowed);
                up_to(self.limit / 8 * 5, kept).max(up_to(self.high(), kept).min(self.limit / 8))
            }
            // At 7/8 of its limit, a share refuses its large holders and admits the small ones. It must not follow
            // their growth.
            Growth::Fixed => (share.used() / 7 * 8).min(share.limit()).min(size),
        };
        wanted.max(least)
    }

    /// The bytes that the caches must release, so that they are gone before a share that borrows refuses anything.
    pub(super) fn cache_excess(&self, share: &Share, growth: Growth, used: usize) -> usize {
        let lacking = match growth {
            Growth::Borrows => (share.used() / 2 * 3).saturating_sub(share.limit()),
            Growth::Fixed | Growth::Expands => 0,
        };
        lacking.max(used.saturating_sub(self.high()))
    }

    /// The time in which the process cannot grow beyond the first level.
    pub(super) fn pause(&self, used: usize, borrowed: usize) -> Duration {
        Duration::from_millis((self.first(borrowed).saturating_sub(used) / GROWTH_PER_MS).max(PAUSE_MIN_MS) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// The limit in MiB of a share of 32 MiB in a process with 512 MiB.
    fn limit_mib(levels: &Levels, growth: Growth, held_mib: usize, used_mib: usize) -> usize {
        let share = Share::new(32 * MIB);
        let mut held = share.reservation();
        held.set(held_mib * MIB);
        let (size, used) = (levels.scaled(share.size(), 512 * MIB), used_mib * MIB);
        let (borrowed, is_short) = (0, levels.is_short(used));
        let sample = Sample {
            used,
            borrowed,
            is_short,
        };
        (levels.limit_of(&share, (growth, size), sample) + MIB / 2) / MIB
    }

    #[test]
    fn a_share_borrows_what_the_process_does_not_use() {
        let mut levels = Levels::new(512 * MIB);
        assert_eq!(limit_mib(&levels, Growth::Borrows, 0, 30), 354);
        assert_eq!(limit_mib(&levels, Growth::Borrows, 200, 230), 354);
        assert_eq!(limit_mib(&levels, Growth::Borrows, 200, 404), 180);
        assert_eq!(limit_mib(&levels, Growth::Borrows, 10, 436), 32);
        assert_eq!(limit_mib(&levels, Growth::Fixed, 20, 30), 32);
        assert_eq!(limit_mib(&levels, Growth::Expands, 20, 30), 310);
        levels.set_reachable(Some(162 * MIB));
        assert_eq!(limit_mib(&levels, Growth::Borrows, 0, 30), 100);
    }

    #[test]
    fn a_small_process_keeps_room_for_a_burst_of_large_messages() {
        let lendable_mib = [32, 128, 256, 512, 4096].map(|mib| Levels::new(mib * MIB).lendable() / MIB);
        assert_eq!(lendable_mib, [0, 72, 168, 384, 3328]);
    }

    #[test]
    fn waiting_requests_and_full_buffers_do_not_keep_clients_from_registering() {
        let (levels, share) = (Levels::new(512 * MIB), Share::new(20 * MIB));
        let limit_mib = |borrowed_mib| {
            let sample = Sample {
                used: 380 * MIB,
                borrowed: borrowed_mib * MIB,
                is_short: false,
            };
            levels.limit_of(&share, (Growth::Expands, share.size()), sample) / MIB
        };
        assert_eq!([300, 40, 0].map(limit_mib), [240, 64, 36]);
    }

    #[test]
    fn caches_shrink_before_a_borrower_is_refused() {
        let (levels, share) = (Levels::new(512 * MIB), Share::new(96 * MIB));
        let excess_mib = |growth, used_mib| levels.cache_excess(&share, growth, used_mib * MIB) / MIB;
        let mut held = share.try_reserve(64 * MIB).unwrap();
        assert_eq!(
            [excess_mib(Growth::Borrows, 400), excess_mib(Growth::Borrows, 420)],
            [0, 4]
        );
        held.set(68 * MIB);
        assert!(share.account(usize::MAX).has_headroom());
        assert_eq!(
            [excess_mib(Growth::Borrows, 400), excess_mib(Growth::Fixed, 400)],
            [6, 0]
        );
    }

    #[test]
    fn a_shortage_stops_the_growth_of_every_share() {
        let levels = Levels::new(512 * MIB);
        assert_eq!(limit_mib(&levels, Growth::Fixed, 14, 448), 32);
        assert_eq!(limit_mib(&levels, Growth::Fixed, 14, 449), 16);
        assert_eq!(limit_mib(&levels, Growth::Fixed, 0, 449), 4);
        assert_eq!(limit_mib(&levels, Growth::Borrows, 10, 449), 4);
    }

    #[test]
    fn shares_follow_a_lower_limit_but_not_a_higher_one() {
        assert_eq!(limit_mib(&Levels::new(256 * MIB), Growth::Fixed, 20, 30), 16);
        assert_eq!(limit_mib(&Levels::new(1024 * MIB), Growth::Fixed, 20, 30), 32);
    }
}
