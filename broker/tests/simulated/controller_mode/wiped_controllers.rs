//! Controllers that have lost their state meet brokers that remember the group.

use super::{Group, Member, SYNC_STATE_FILE};
use crate::world::LIMIT;
use std::path::Path;

impl Group {
    fn wipe_controller(&self) {
        let empty = self.simulation.node("empty", [10, 0, 9, 2].into());
        self.simulation.kill(self.controller);
        self.simulation.set_disk(self.controller, self.simulation.disk(empty));
        self.simulation.restart(self.controller);
    }
}

#[test]
fn a_forgotten_broker_is_elected_with_its_addresses() {
    let (group, master, _slave) = Group::pair("");
    group.send_ok(master, 1);
    group.wipe_controller();
    group.await_that("a master is elected", || group.state().epoch > 0);
    assert_eq!(group.state().master, Some(master.address()));
    group.await_that("the slave replicates", || group.state().in_sync == 2);
}

#[test]
fn a_learner_trusts_the_elections_of_new_controllers_once_it_has_replicated_their_master() {
    let (group, master, _slave) = Group::pair("");
    let learner = group.add(3, "asyncLearner=true\n", None);
    group.send_ok(master, 1);
    let history = |member: Member| {
        let file = group.simulation.file(member.node, Path::new(SYNC_STATE_FILE));
        file.map(|text| serde_json::from_slice::<serde_json::Value>(&text).unwrap()["history"].clone())
    };
    group.await_that("the learner knows the group", || history(learner) == history(master));
    let first = history(master);
    group.simulation.partition(master.node, learner.node);
    group.wipe_controller();
    group.await_that("the group is recreated", || history(master) != first);
    group.run_for(10);
    assert_eq!(history(learner), first, "its log has not been compared yet");
    group.simulation.heal_all();
    group.await_that("the learner knows the new group", || {
        history(learner) == history(master)
    });
}

#[test]
fn an_empty_broker_does_not_receive_the_id_of_a_member_that_is_down() {
    let (group, outdated, newest) = after_failover("");
    group.simulation.kill(newest.node);
    group.wipe_controller();
    group.simulation.restart(outdated.node);
    group.run_for(5);
    group.add(3, "", None);
    group.run_for(10);
    assert_only_elected(&group, newest);
}

#[test]
fn a_broker_that_cannot_read_its_persisted_sync_state_set_is_not_elected() {
    // This role lets a broker with messages be the first master of a new group.
    let (group, outdated, newest) = after_failover("brokerRole=SYNC_MASTER");
    group.simulation.kill(newest.node);
    group.wipe_controller();
    group
        .simulation
        .flip_bit(outdated.node, Path::new(SYNC_STATE_FILE), 0, 0)
        .unwrap();
    group.simulation.restart(outdated.node);
    group.run_for(10);
    assert_only_elected(&group, newest);
}

#[test]
fn a_master_steps_down_if_an_empty_broker_was_elected_in_a_lower_epoch() {
    let (group, _outdated, master) = after_failover("");
    assert_restarts_after_missed_election(&group, master);
}

#[test]
fn a_slave_restarts_if_a_master_was_elected_in_a_lower_epoch() {
    let (group, slave, master) = after_failover("");
    group.simulation.restart(slave.node);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    // Broker 2 must be the slave, because the empty broker will receive id 1.
    super::handover::hand_over(&group, master, slave);
    let (master, slave) = (slave, master);
    group.simulation.partition(master.node, group.controller);
    assert_restarts_after_missed_election(&group, slave);
}

/// Returns broker 1, which is down and has one message, and broker 2, which is master and has two.
fn after_failover(lines: &str) -> (Group, Member, Member) {
    let (group, first, second) = Group::pair(lines);
    group.send_ok(first, 1);
    group.run_for(1);
    group.simulation.kill(first.node);
    group.await_master(second);
    group.send_ok(second, 1);
    (group, first, second)
}

/// Asserts that the group has no master until `newest` returns with both messages.
#[track_caller]
fn assert_only_elected(group: &Group, newest: Member) {
    assert_eq!(group.state().master, None);
    group.simulation.restart(newest.node);
    group.await_master(newest);
    assert_eq!(group.messages(newest), 2);
}

/// Lets a wiped controller elect an empty broker while `member` cannot reach it.
#[track_caller]
fn assert_restarts_after_missed_election(group: &Group, member: Member) {
    let epoch = group.state().epoch;
    group.simulation.partition(member.node, group.controller);
    group.wipe_controller();
    group.await_master(group.add(3, "", None));
    assert!(group.state().epoch < epoch);
    group.simulation.heal(member.node, group.controller);
    let restarts = || group.restarts.borrow().contains(&member.node);
    assert!(
        group.simulation.run_until(restarts, LIMIT).is_ok(),
        "the broker ignores the election"
    );
}
