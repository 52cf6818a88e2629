//! The decisions of the controller session, as a state machine without I/O or clocks.
//!
//! The session passes in what the controllers and the cores report, and carries out the resulting action. This
//! file decides the broker's role, and [`membership`] a master's SyncStateSet.

pub(super) mod membership;
#[cfg(test)]
mod tests;

use super::disk_level::DiskSamples;
use super::eligibility::{Circumstances, Eligibility, Health, catch_up, eligibility};
use crate::controller_client::GroupState;
use crate::heartbeat::Heartbeat;
use crate::log_trust::{CatchUp, LogTrust};
use crate::persisted_sync_state::PersistedSyncState;
use crate::stop::Shutdown;
use controller::rules::incarnation::Report;
use controller::rules::succession::{Ruling, Succession, TailSource};
use protocol::header::controller::ControllerHeartbeat;
use runtime::invariant::{Broken, require};
use shard::context::Role;
use shard::phase::Phase;
use std::collections::BTreeSet;

/// What a broker knows about its replica group.
#[derive(Debug, Default)]
pub(crate) struct SessionState {
    /// The id by which the controllers know this broker.
    own_id: i64,
    is_learner: bool,
    /// The newest group state that the controllers have reported.
    known: GroupState,
    succession: Succession,
    /// Why the controllers can elect no master.
    obstacle: Option<String>,
    /// The epochs of the group state with which this broker was last promoted.
    promoted_in: (i32, i32),
    /// The members that a new master has inherited, and that have neither caught up nor failed.
    expected_slaves: BTreeSet<i64>,
    /// A proposed SyncStateSet, which the controllers may commit at any moment.
    proposed: Option<BTreeSet<i64>>,
    persisted: PersistedSyncState,
    /// The history of the last group state whose master a learner has replicated.
    replicated_history: Option<String>,
    shutdown: Shutdown,
    pub(super) heartbeat_failed: bool,
    pub(super) disk_samples: DiskSamples,
}

/// The state of core 0, which follows the session's decisions with a delay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Local {
    pub(super) role: Role,
    pub(super) phase: Phase,
    /// Requests are held, because the cores may be changing their role.
    pub(super) is_holding: bool,
}

/// What the session does about the controllers' last report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Wait,
    /// Replicate the master that the controllers name.
    Follow,
    /// Restart as a slave, for this reason. The log may have to be truncated, which needs closed shards.
    StepDown(&'static str),
    RefuseAsLearner,
    TakeOver,
    /// Stay master, in this newer epoch.
    AdvanceEpoch(i32),
    /// Stay master, and wait for the current members.
    Lead,
}

/// The result of controllers that were wiped or restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rollback {
    /// Their epochs have started over, so this slave would ignore their master forever.
    OrphanedSlave,
    /// They have elected another master without a heartbeat from this one.
    SecondMaster,
    /// They would reject this master's SyncStateSet changes for the rest of its epoch.
    FrozenSet,
}

impl SessionState {
    pub(super) fn new(own_id: i64, is_learner: bool) -> SessionState {
        SessionState {
            own_id,
            is_learner,
            ..SessionState::default()
        }
    }

    /// `sending` is set when the proposal is about to be sent, and names the slaves for which sends wait.
    pub(super) fn invariants(&self, sending: Option<&[u32]>) -> Result<(), Broken> {
        require(
            "the known group state is no older than the promotion",
            self.promoted_in <= self.known.epochs(),
        )?;
        require(
            "only a promoted broker proposes a SyncStateSet or expects slaves",
            self.promoted_in != (0, 0) || self.proposed.is_none() && self.expected_slaves.is_empty(),
        )?;
        require(
            "a learner is never promoted",
            !self.is_learner || self.promoted_in == (0, 0),
        )?;
        let has = |slaves: &[u32], id: &i64| *id == self.own_id || slaves.iter().any(|one| i64::from(*one) == *id);
        let required = self.required_slaves();
        require(
            "sends wait for every broker that the controllers can elect",
            self.known.in_sync.iter().all(|id| has(&required, id)),
        )?;
        // The controllers reject the proposal of a deposed master.
        let (Some(awaited), Some(proposed), true) = (sending, &self.proposed, self.is_elected()) else {
            return Ok(());
        };
        let mut joining = proposed.difference(&self.known.in_sync);
        require(
            "a slave is awaited and persisted before it is proposed",
            joining.all(|id| has(awaited, id) && self.persisted.in_sync.contains(id)),
        )
    }

    pub(super) fn known(&self) -> &GroupState {
        &self.known
    }

    /// Whether the controllers name this broker as master.
    pub(super) fn is_elected(&self) -> bool {
        self.known.master == Some(self.own_id)
    }

    /// Whether they name another broker.
    pub(super) fn has_other_master(&self) -> bool {
        self.names_other(&self.known)
    }

    fn names_other(&self, group: &GroupState) -> bool {
        group.master.is_some_and(|master| master != self.own_id)
    }

    pub(super) fn tail_sources(&self) -> &[TailSource] {
        &self.succession.sources
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.shutdown == Shutdown::Leaving
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.shutdown == Shutdown::Stopping
    }

    /// Advances the shutdown, which never goes back. Returns its previous stage.
    pub(super) fn shut_down(&mut self, stage: Shutdown) -> Shutdown {
        let before = self.shutdown;
        self.shutdown = before.max(stage);
        before
    }

    pub(super) fn eligibility(&self, cores: &[Health]) -> Eligibility {
        let circumstances = Circumstances {
            shutdown: self.shutdown,
            is_learner: self.is_learner,
            had_master: !self.persisted.in_sync.is_empty(),
            is_election_blocked: self.obstacle.is_some(),
        };
        eligibility(cores, circumstances)
    }

    /// Takes note of the logs' state, which must be newer than the last [`Action::Follow`].
    pub(super) fn on_health(&mut self, cores: &[Health]) {
        if self.is_learner && self.has_other_master() && cores.iter().all(|logs| logs.connected) {
            self.replicated_history = Some(self.known.history.clone());
        }
    }

    /// Completes a heartbeat whose `report` has only what this state machine cannot know.
    pub(super) fn heartbeat(&self, cores: &[Health], trust: LogTrust, may_be_first: bool, report: Report) -> Heartbeat {
        let (persisted, eligibility, logs) = (&self.persisted, self.eligibility(cores), catch_up(cores));
        let ids: Vec<String> = persisted.in_sync.iter().map(ToString::to_string).collect();
        let log_epoch = cores.iter().map(|logs| logs.epoch).max().unwrap_or(0);
        // Positions in a diverged log are not comparable with those in the other logs.
        let acknowledged: u64 = match cores.iter().any(|logs| logs.conflicts) {
            true => 0,
            false => cores.iter().map(|logs| logs.acknowledged).sum(),
        };
        Heartbeat {
            // The epoch of a master from which this log has no batch is only in the persisted state. Controllers that
            // have lost their state must not assign it again.
            epoch: log_epoch.max(persisted.master_epoch),
            end: cores.iter().map(|logs| logs.end).sum(),
            more: ControllerHeartbeat {
                may_be_first: may_be_first && !eligibility.is_excluded,
                hands_over: eligibility.unfit.is_some(),
                lost_messages: trust.has_lost_tail(),
                last_in_sync: ids.join(";"),
                last_master_epoch: persisted.master_epoch,
                last_in_sync_epoch: persisted.in_sync_epoch,
            },
            report: Report {
                log_epoch,
                history: persisted.history.clone(),
                acknowledged: i64::try_from(acknowledged).unwrap_or(i64::MAX),
                verified: logs != CatchUp::Pending,
                restored: trust.is_outdated(logs),
                marked: trust.is_marked() && logs == CatchUp::Pending,
                duplicate: trust.is_duplicate(logs),
                ineligible: eligibility.is_excluded,
                can_hand_over: true,
                can_inherit: true,
                lacks_backlog: cores.iter().any(|logs| logs.lacks_backlog),
                ..report
            },
        }
    }

    /// Applies a heartbeat's response to the trust in the log. `following` is set in the phase of a plain slave.
    pub(super) fn judge(&self, trust: &mut LogTrust, group: &GroupState, ruling: &Ruling, following: Option<CatchUp>) {
        let confirmed_in = ruling.succession.inherited_from.unwrap_or(group.master_epoch);
        trust.on_group(group, self.own_id, &self.persisted, confirmed_in);
        if let Some(logs) = following {
            trust.on_following(group, &self.persisted, logs);
        }
    }

    /// Returns whether the obstacle has changed, and whether the succession has.
    pub(super) fn on_ruling(&mut self, ruling: &Ruling) -> (bool, bool) {
        let changed = (self.obstacle != ruling.obstacle, self.succession != ruling.succession);
        (self.obstacle, self.succession) = (ruling.obstacle.clone(), ruling.succession.clone());
        changed
    }

    /// Adopts a group state, and returns the previous one. Returns `None` for a stale state, which usually comes from a
    /// deposed controller leader.
    pub(super) fn accept(&mut self, mut group: GroupState) -> Option<GroupState> {
        let known = &self.known;
        // With an older state, a slave would follow a deposed master, and a master could stop waiting for a member.
        if group.epochs() < known.epochs() {
            return None;
        }
        // A controller whose snapshot a release before 0.3.0 wrote omits the members that the election kept.
        if (group.epochs(), group.master, &group.history) == (known.epochs(), known.master, &known.history)
            && known.epochs() == self.promoted_in
        {
            group.in_sync.extend(&known.in_sync);
        }
        Some(std::mem::replace(&mut self.known, group))
    }

    /// Decides the broker's role, after [`SessionState::accept`] has replaced the group state `before`.
    pub(super) fn next_action(&self, before: &GroupState, local: Local) -> Action {
        let (known, epoch) = (&self.known, self.known.master_epoch);
        if !self.is_elected() {
            // A new epoch needs new connections even at the same address, because the old ones may be half open.
            let endpoint = |group: &GroupState| (group.master, group.master_epoch, group.master_ha_address.clone());
            return match local.role {
                // The handover expects this election, and makes the broker a slave without a restart.
                Role::Master { .. } if local.phase == Phase::HandingOver => Action::Wait,
                Role::Master { .. } => Action::StepDown("the controllers started a newer epoch"),
                Role::Slave if known.master.is_none() => Action::Wait,
                // A tail recovery has stopped replication, and may have fetched data that the winner lacks.
                Role::Slave if local.phase == Phase::Recovering => {
                    Action::StepDown("another broker was elected during tail recovery")
                }
                Role::Slave if endpoint(known) != endpoint(before) => Action::Follow,
                Role::Slave => Action::Wait,
            };
        }
        match local.role {
            // Its next heartbeat makes the controllers elect another broker.
            Role::Slave if self.is_stopping() => Action::Wait,
            // A later heartbeat repeats the election's result.
            _ if local.is_holding => Action::Wait,
            Role::Slave if self.is_learner && before == known => Action::Wait,
            Role::Slave if self.is_learner => Action::RefuseAsLearner,
            Role::Slave => Action::TakeOver,
            // Its slaves may have truncated what they once reported to it.
            Role::Master { epoch: held } if held + 1 < epoch && known.in_sync.len() > 1 => {
                Action::StepDown("another broker was master in between")
            }
            Role::Master { epoch: held } if held != epoch => Action::AdvanceEpoch(epoch),
            Role::Master { .. } => Action::Lead,
        }
    }

    /// Begins a term as master. All other members are expected to connect.
    pub(super) fn on_promotion(&mut self) {
        self.promoted_in = self.known.epochs();
        self.expected_slaves = self.known.in_sync.clone();
    }

    /// What it means for this broker if the controllers really have the stale state `group`.
    pub(super) fn rollback(&self, group: &GroupState, role: Role) -> Option<Rollback> {
        let (known, same_history) = (&self.known, group.history == self.known.history);
        match role {
            _ if group.epochs() >= known.epochs() => None,
            Role::Slave => (!same_history && group.master.is_some()).then_some(Rollback::OrphanedSlave),
            Role::Master { .. } if self.is_stopping() => None,
            Role::Master { .. } if self.names_other(group) => Some(Rollback::SecondMaster),
            Role::Master { .. } if same_history && group.master_epoch == known.master_epoch => {
                Some(Rollback::FrozenSet)
            }
            // The controllers learn the newer epoch from this master's heartbeats.
            Role::Master { .. } => None,
        }
    }
}
