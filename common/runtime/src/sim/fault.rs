//! Fault kinds, their probabilities, and the subset that each seed enables (swarm testing).

use std::fmt;

/// A fault that a simulation can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A power cut drops writes that were not synced.
    DroppedWrite,
    /// A power cut keeps a later write and drops an earlier one.
    ReorderedWrite,
    /// A power cut keeps only some 512-byte sectors of a write.
    TornWrite,
    /// A power cut reverts a change of a file's length.
    LostLength,
    /// A power cut reverts a file creation, rename or deletion because the directory was not synced.
    LostName,
    /// A sync writes a sector to the wrong position in its file.
    MisdirectedWrite,
    /// A bit on the disk flips.
    BitRot,
    /// A read fails with EIO.
    ReadError,
    /// A write fails with EIO after writing only some of its bytes.
    WriteError,
    /// A sync fails with EIO; the kernel forgets that the pages were dirty.
    SyncError,
    /// A sync reports success without doing anything.
    LyingSync,
    /// The disk is full.
    DiskFull,
    /// A disk operation takes seconds.
    DiskStall,
    /// A read returns fewer bytes than have arrived.
    PartialRead,
    /// A write accepts fewer bytes than would fit.
    PartialWrite,
    /// A packet takes much longer than usual.
    NetworkDelay,
    /// A connection is reset.
    ConnectionReset,
    /// A connection stops carrying packets, and neither end is notified.
    HalfOpen,
    /// All packets between two nodes are lost.
    Partition,
    /// Power is cut.
    PowerCut,
    /// The process is killed; what it wrote is still in the page cache.
    Kill,
    /// A node is paused temporarily.
    Pause,
    /// The wall clock of a node jumps.
    ClockJump,
    // Add new kinds at the end, so that existing seeds keep their faults.
    /// All packets from one node to another are lost, but not those in the other direction.
    OneWayPartition,
    /// A packet is lost and retransmitted, which delays the packets after it.
    PacketLoss,
    /// A SYN packet is duplicated, so the server accepts a connection that never carries data.
    DuplicateConnection,
}

impl FaultKind {
    pub const ALL: [FaultKind; 26] = [
        FaultKind::DroppedWrite,
        FaultKind::ReorderedWrite,
        FaultKind::TornWrite,
        FaultKind::LostLength,
        FaultKind::LostName,
        FaultKind::MisdirectedWrite,
        FaultKind::BitRot,
        FaultKind::ReadError,
        FaultKind::WriteError,
        FaultKind::SyncError,
        FaultKind::LyingSync,
        FaultKind::DiskFull,
        FaultKind::DiskStall,
        FaultKind::PartialRead,
        FaultKind::PartialWrite,
        FaultKind::NetworkDelay,
        FaultKind::ConnectionReset,
        FaultKind::HalfOpen,
        FaultKind::Partition,
        FaultKind::PowerCut,
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::ClockJump,
        FaultKind::OneWayPartition,
        FaultKind::PacketLoss,
        FaultKind::DuplicateConnection,
    ];

    /// Whether this fault makes the storage device violate durability, so that an unreplicated broker may lose
    /// acknowledged messages.
    #[must_use]
    pub fn violates_durability(self) -> bool {
        matches!(
            self,
            FaultKind::MisdirectedWrite | FaultKind::BitRot | FaultKind::LyingSync
        )
    }

    const fn index(self) -> usize {
        self as usize
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The denominator of the probabilities in [`Faults`].
pub const MILLION: u32 = 1_000_000;

/// The probability of each fault kind, in parts per million.
///
/// Disk and network faults are sampled once per operation or packet. `DroppedWrite`, `ReorderedWrite`, `TornWrite`,
/// `LostLength` and `LostName` are sampled once per power cut, to decide whether that power cut has the effect at all.
/// `Partition`, `OneWayPartition`, `PowerCut`, `Kill`, `Pause` and `ClockJump` are sampled by
/// [`crate::sim::Simulation::disturb`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    per_million: [u32; FaultKind::ALL.len()],
}

impl Default for Faults {
    fn default() -> Self {
        Faults::power_cuts_only()
    }
}

impl Faults {
    /// No faults. A power cut loses nothing.
    #[must_use]
    pub const fn none() -> Self {
        Faults {
            per_million: [0; FaultKind::ALL.len()],
        }
    }

    /// Disk and network are healthy, but a power cut can have any effect on unsynced data, and socket reads and writes
    /// are sometimes partial.
    #[must_use]
    pub fn power_cuts_only() -> Self {
        Faults::none()
            .with(FaultKind::DroppedWrite, MILLION)
            .with(FaultKind::ReorderedWrite, MILLION * 3 / 4)
            .with(FaultKind::TornWrite, MILLION * 9 / 10)
            .with(FaultKind::LostLength, MILLION / 2)
            .with(FaultKind::LostName, MILLION / 2)
            .with(FaultKind::PartialRead, MILLION / 8)
            .with(FaultKind::PartialWrite, MILLION / 8)
    }

    /// Enables each kind in `allowed` for half of the seeds, with a probability that depends on the seed.
    #[must_use]
    pub fn swarm(seed: u64, allowed: &[FaultKind]) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x7377_6172_6d00_0000);
        let mut faults = Faults::none();
        // Draw for all kinds in a fixed order, so that a kind's setting for a seed does not depend on `allowed`.
        for kind in FaultKind::ALL {
            let on = rng.bool();
            let share = rng.u32(1..=100);
            if on && allowed.contains(&kind) {
                faults.set(kind, usual_maximum(kind) / 100 * share);
            }
        }
        faults
    }

    /// Sets the probability of a kind, in parts per million.
    pub fn set(&mut self, kind: FaultKind, per_million: u32) {
        self.per_million[kind.index()] = per_million.min(MILLION);
    }

    /// The builder form of [`Faults::set`].
    #[must_use]
    pub fn with(mut self, kind: FaultKind, per_million: u32) -> Self {
        self.set(kind, per_million);
        self
    }

    /// The probability of a kind, in parts per million.
    #[must_use]
    pub fn get(&self, kind: FaultKind) -> u32 {
        self.per_million[kind.index()]
    }
}

/// Returns a probability at which the fault triggers often but still lets the system make progress.
const fn usual_maximum(kind: FaultKind) -> u32 {
    match kind {
        FaultKind::DroppedWrite | FaultKind::TornWrite | FaultKind::ReorderedWrite => MILLION,
        FaultKind::LostLength | FaultKind::LostName | FaultKind::PartialRead | FaultKind::PartialWrite => MILLION / 2,
        FaultKind::MisdirectedWrite | FaultKind::BitRot | FaultKind::LyingSync => 5_000,
        FaultKind::ReadError | FaultKind::WriteError | FaultKind::SyncError | FaultKind::DiskFull => 5_000,
        FaultKind::DiskStall => 1_000,
        FaultKind::NetworkDelay => 50_000,
        FaultKind::ConnectionReset => 5_000,
        FaultKind::HalfOpen => 1_000,
        FaultKind::PacketLoss => 20_000,
        FaultKind::DuplicateConnection => 50_000,
        FaultKind::Partition
        | FaultKind::OneWayPartition
        | FaultKind::PowerCut
        | FaultKind::Kill
        | FaultKind::Pause
        | FaultKind::ClockJump => MILLION / 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swarm_switches_each_kind_on_in_some_seeds_and_off_in_others() {
        for kind in FaultKind::ALL {
            let on = (0..100)
                .filter(|&seed| Faults::swarm(seed, &FaultKind::ALL).get(kind) > 0)
                .count();
            assert!((25..=75).contains(&on), "{kind} is on in {on} of 100 seeds");
        }
    }

    #[test]
    fn disallowing_a_kind_does_not_change_the_other_kinds() {
        for seed in 0..50 {
            let all = Faults::swarm(seed, &FaultKind::ALL);
            let one = Faults::swarm(seed, &[FaultKind::SyncError]);
            assert_eq!(one.get(FaultKind::SyncError), all.get(FaultKind::SyncError));
            assert_eq!(one.get(FaultKind::TornWrite), 0);
        }
    }

    #[test]
    fn the_index_of_a_kind_is_its_place_in_the_list() {
        for (place, kind) in FaultKind::ALL.into_iter().enumerate() {
            assert_eq!(kind.index(), place);
        }
    }
}
