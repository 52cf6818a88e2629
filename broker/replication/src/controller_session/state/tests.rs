//! The rules of the session, without a cluster.

use super::membership::Change;
use super::*;
use crate::controller_session::eligibility::Unfit;

const SLAVE: Local = Local {
    role: Role::Slave,
    phase: Phase::Slave,
    is_holding: false,
};

fn master(epoch: i32) -> Local {
    Local {
        role: Role::Master { epoch },
        phase: Phase::Master,
        is_holding: false,
    }
}

fn group(master: i64, (master_epoch, in_sync_epoch): (i32, i32), in_sync: &[i64]) -> GroupState {
    GroupState {
        master: Some(master),
        master_epoch,
        in_sync_epoch,
        in_sync: set(in_sync),
        history: "first".to_owned(),
        ..GroupState::default()
    }
}

fn set(ids: &[i64]) -> BTreeSet<i64> {
    ids.iter().copied().collect()
}

fn action(state: &mut SessionState, group: GroupState, local: Local) -> Action {
    let before = state.accept(group).unwrap();
    assert_eq!(state.invariants(None), Ok(()));
    state.next_action(&before, local)
}

fn persist(state: &mut SessionState) {
    state.on_persisted(state.unpersisted().unwrap());
}

/// Broker 1, promoted in epoch 5.
fn promoted(in_sync: &[i64]) -> SessionState {
    let mut state = SessionState::new(1, false);
    assert_eq!(action(&mut state, group(1, (5, 5), in_sync), SLAVE), Action::TakeOver);
    state.on_promotion();
    persist(&mut state);
    state
}

#[test]
fn a_slave_reconnects_once_per_epoch_and_ignores_older_states() {
    let mut state = SessionState::new(1, false);
    assert_eq!(action(&mut state, group(2, (1, 1), &[2]), SLAVE), Action::Follow);
    assert_eq!(action(&mut state, group(2, (1, 2), &[1, 2]), SLAVE), Action::Wait);
    assert_eq!(action(&mut state, group(2, (2, 3), &[1, 2]), SLAVE), Action::Follow);
    assert_eq!(state.accept(group(1, (1, 9), &[1])), None);
    assert!(state.has_other_master());
}

#[test]
fn a_learner_or_a_stopping_broker_does_not_take_over() {
    let (mut learner, elected) = (SessionState::new(1, true), group(1, (1, 1), &[1]));
    assert_eq!(action(&mut learner, elected.clone(), SLAVE), Action::RefuseAsLearner);
    assert_eq!(action(&mut learner, elected.clone(), SLAVE), Action::Wait);
    let mut stopping = SessionState::new(1, false);
    stopping.shut_down(Shutdown::Stopping);
    assert_eq!(stopping.shut_down(Shutdown::Leaving), Shutdown::Stopping);
    assert_eq!(action(&mut stopping, elected, SLAVE), Action::Wait);
}

#[test]
fn a_master_steps_down_if_another_broker_is_or_may_have_been_master() {
    let after = |group, local| action(&mut promoted(&[1, 2]), group, local);
    assert_eq!(after(group(1, (5, 6), &[1]), master(5)), Action::Lead);
    assert_eq!(after(group(1, (6, 6), &[1, 2]), master(5)), Action::AdvanceEpoch(6));
    assert_eq!(after(group(1, (7, 7), &[1]), master(5)), Action::AdvanceEpoch(7));
    assert!(matches!(
        after(group(1, (7, 7), &[1, 2]), master(5)),
        Action::StepDown(_)
    ));
    assert!(matches!(
        after(group(2, (6, 6), &[1, 2]), master(5)),
        Action::StepDown(_)
    ));
    let handing_over = Local {
        phase: Phase::HandingOver,
        ..master(5)
    };
    assert_eq!(after(group(2, (6, 6), &[1, 2]), handing_over), Action::Wait);
}

#[test]
fn only_a_stale_state_that_would_block_the_broker_is_a_rollback() {
    let (state, role) = (promoted(&[1, 2]), master(5).role);
    let wiped = |master| GroupState {
        history: "second".to_owned(),
        ..group(master, (1, 1), &[master])
    };
    assert_eq!(state.rollback(&wiped(2), role), Some(Rollback::SecondMaster));
    assert_eq!(state.rollback(&wiped(1), role), None);
    assert_eq!(state.rollback(&group(1, (5, 4), &[1]), role), Some(Rollback::FrozenSet));
    assert_eq!(state.rollback(&group(2, (6, 6), &[2]), role), None);
    assert_eq!(state.rollback(&wiped(2), Role::Slave), Some(Rollback::OrphanedSlave));
    assert_eq!(state.rollback(&group(2, (4, 4), &[2]), Role::Slave), None);
}

#[test]
fn inherited_members_stay_until_they_fail_even_if_a_controller_omits_them() {
    let (mut state, none) = (promoted(&[1, 2, 3]), set(&[]));
    state.accept(group(1, (5, 5), &[1]));
    let expected = state.expect(&none, false);
    assert_eq!(state.next_change(&none, &expected, None), None);
    state.on_slave_failed(3);
    let expected = state.expect(&none, false);
    assert_eq!(state.next_change(&none, &expected, Some(Unfit::DiskStalled)), None);
    assert_eq!(
        state.next_change(&none, &expected, None),
        Some(Change::Keep(set(&[1, 2])))
    );
    assert_eq!(state.expect(&none, true), none);
}

#[test]
fn a_removed_slave_is_awaited_until_the_removal_is_committed_and_persisted() {
    let mut state = promoted(&[1, 2]);
    state.set_proposal(Some(set(&[1])));
    assert_eq!(state.required_slaves(), [2]);
    state.on_proposal_decided(group(1, (5, 6), &[1]), 5);
    state.set_proposal(None);
    assert_eq!(state.required_slaves(), [2]);
    persist(&mut state);
    assert!(state.required_slaves().is_empty());
}

#[test]
fn a_new_member_is_proposed_only_after_it_is_awaited_and_persisted() {
    let (mut state, none) = (promoted(&[1]), set(&[]));
    assert_eq!(
        state.next_change(&set(&[2]), &none, None),
        Some(Change::Expand(set(&[1, 2])))
    );
    state.set_proposal(Some(set(&[1, 2])));
    assert!(state.invariants(Some(&[2])).is_err(), "it is not persisted");
    persist(&mut state);
    assert!(state.invariants(Some(&[])).is_err(), "sends do not wait for it");
    assert_eq!(state.invariants(Some(&[2])), Ok(()));
    state.set_proposal(None);
    let withdrawal = state.next_change(&set(&[2]), &none, None);
    assert_eq!(withdrawal, Some(Change::Keep(set(&[1]))));
}
