//! Decides whether this broker can be master.

use crate::log_trust::CatchUp;
use crate::replica::Replica;
use crate::replica_state::is_current;
use crate::stop::Shutdown;
use engine::{DiskPressure, Position};
use runtime::Instant;
use std::time::Duration;

/// A master hands over its role if its disk stalls for this long, just as it does on a full disk. Clients time out
/// after 3 s.
const STALL_TIMEOUT: Duration = Duration::from_millis(1200);

/// The most serious reason why another broker should be master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unfit {
    Stopping,
    Learner,
    MetadataLost,
    DiskStalled,
    /// Not even acknowledgements fit. A broker that refuses only messages is fit, and reports its disk level.
    DiskFull,
    /// A slave has truncated or skipped a part of its log, and has not received the master's metadata since.
    MetadataOutdated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Eligibility {
    /// If set, the controllers replace this broker as master, and elect it only to succeed itself.
    pub(super) unfit: Option<Unfit>,
    /// Not even an operator can elect it.
    pub(super) is_excluded: bool,
}

/// The facts that decide eligibility, beside the state of the logs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) shutdown: Shutdown,
    pub(super) is_learner: bool,
    /// The controllers have reported a master of the group at some time.
    pub(super) had_master: bool,
    /// The controllers report that they can elect no broker.
    pub(super) is_election_blocked: bool,
}

pub(super) fn eligibility(cores: &[Health], of: Circumstances) -> Eligibility {
    let any = |holds: fn(&Health) -> bool| cores.iter().any(holds);
    // Only a master can upload or relocate what fills the disk, so a group without one would never recover.
    let must_free_disk = of.is_election_blocked && any(|logs| logs.retention_blocked);
    let reasons = [
        (of.shutdown == Shutdown::Stopping, Unfit::Stopping),
        (of.is_learner, Unfit::Learner),
        (any(|logs| logs.lost_metadata), Unfit::MetadataLost),
        (any(|logs| logs.stalled), Unfit::DiskStalled),
        (
            any(|logs| logs.disk_pressure == DiskPressure::RefusesMetadata) && !must_free_disk,
            Unfit::DiskFull,
        ),
        (
            of.had_master && any(|logs| logs.awaits_metadata),
            Unfit::MetadataOutdated,
        ),
    ];
    let unfit = reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason));
    let is_excluded = of.shutdown != Shutdown::None || matches!(unfit, Some(Unfit::Learner | Unfit::MetadataLost));
    Eligibility { unfit, is_excluded }
}

/// The state of one core's logs.
#[derive(Default)]
pub(super) struct Health {
    /// The sum of the logs' end positions.
    pub(super) end: u64,
    /// The highest epoch in any of the logs; 0 if all are empty.
    pub(super) epoch: i32,
    /// At least one log no longer accepts writes.
    stalled: bool,
    pub(super) disk_pressure: DiskPressure,
    retention_blocked: bool,
    /// A shard has lost its checkpoints, and has not received the master's metadata since.
    lost_metadata: bool,
    awaits_metadata: bool,
    /// The sum of the logs' known acknowledged positions.
    pub(super) acknowledged: u64,
    /// See [`is_current`].
    current: bool,
    /// The acknowledged data that has arrived would survive a kill.
    has_written_acknowledged: bool,
    /// See [`is_connected`].
    pub(super) connected: bool,
    /// Truncation was refused for at least one log.
    pub(super) conflicts: bool,
    /// See [`shard::slave_state::SlaveState::lacks_backlog`].
    pub(super) lacks_backlog: bool,
}

pub(super) fn catch_up(cores: &[Health]) -> CatchUp {
    let of = |logs: &Health| match (logs.current, logs.has_written_acknowledged) {
        (false, _) => CatchUp::Pending,
        (true, false) => CatchUp::Received,
        (true, true) => CatchUp::Complete,
    };
    cores.iter().map(of).min().unwrap_or(CatchUp::Complete)
}

/// Whether the master has accepted every log of this core as a prefix of its own, which it does only after its promotion.
pub(super) fn is_connected(replica: &Replica) -> bool {
    replica.own_shards().all(|shard| shard.slave_state.connected.get())
}

pub(super) fn health(replica: &Replica) -> Health {
    let mut health = Health {
        current: is_current(replica),
        connected: is_connected(replica),
        has_written_acknowledged: replica
            .own_shards()
            .all(|shard| shard.engine.committed_position() >= shard.slave_state.acknowledged.get()),
        ..Health::default()
    };
    for shard in replica.own_shards() {
        let end = shard.engine.end_position();
        health.end += end.get();
        health.acknowledged += shard.acknowledged_position().get();
        health.conflicts |= shard.slave_state.conflicts.get();
        health.lacks_backlog |= shard.slave_state.lacks_backlog.get();
        if end > Position::ZERO {
            health.epoch = health
                .epoch
                .max(i32::try_from(shard.engine.epoch()).unwrap_or(i32::MAX));
        }
        let waits = shard.oldest_uncommitted_send();
        let waits_long = waits.is_some_and(|since| Instant::now() - since > STALL_TIMEOUT);
        let not_writable = !replica.is_slave() && shard.engine.follows() && replica.gate.is_open();
        health.stalled |= not_writable || shard.engine.is_stopping() || waits_long;
        health.lost_metadata |= shard.engine.lost_metadata_marker().is_some();
        health.awaits_metadata |= replica.should_replicate() && shard.engine.has_outdated_metadata();
        health.disk_pressure = health.disk_pressure.max(shard.engine.disk_pressure());
        health.retention_blocked |= shard.engine.is_retention_blocked();
    }
    health
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operator_elects_a_truncated_slave_before_it_has_its_metadata() {
        let cores = [
            Health::default(),
            Health {
                awaits_metadata: true,
                ..Health::default()
            },
        ];
        let of = Circumstances {
            shutdown: Shutdown::None,
            is_learner: false,
            had_master: true,
            is_election_blocked: true,
        };
        assert_eq!(
            eligibility(&cores, of),
            Eligibility {
                unfit: Some(Unfit::MetadataOutdated),
                is_excluded: false
            }
        );
        assert_eq!(eligibility(&cores[..1], of).unfit, None);
    }
}
