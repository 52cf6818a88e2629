//! A second fault during an election or a handover, and power failures of the whole group.

use super::{CONTROLLER, Group, Member};
use crate::world::LIMIT;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const RARE_SYNCS: &str = "flushDiskType=ASYNC_FLUSH\nwritePath=buffered\nflushIntervalCommitLog=1000000\n";

fn run_to(group: &Group, mark: &str) {
    let before = group.simulation.hits(mark);
    group
        .simulation
        .run_until(|| group.simulation.hits(mark) > before, LIMIT)
        .unwrap();
}

#[test]
fn the_former_master_is_elected_if_its_successor_dies_at_its_election() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 3);
    group.simulation.kill(master.node);
    run_to(&group, "election committed");
    group.simulation.kill(slave.node);
    group.simulation.restart(master.node);
    group.await_master(master);
    group.send_ok(master, 1);
    assert_eq!(group.messages(master), 4);
}

#[test]
fn an_inherited_tail_is_hidden_until_every_member_has_it() {
    // With SYNC_FLUSH, the slave hides it even before its promotion.
    ["flushDiskType=SYNC_FLUSH\n", "flushDiskType=ASYNC_FLUSH\n"]
        .into_iter()
        .for_each(inherit_tail);
}

fn inherit_tail(flush: &str) {
    let (group, master, ahead) = Group::pair(&format!("{flush}haMaxTimeSlaveNotCatchup=60000\n"));
    let behind = group.add(3, flush, None);
    group.await_that("all are in sync", || group.state().in_sync == 3);
    group.send_ok(master, 2);
    group.simulation.partition(behind.node, master.node);
    group.simulation.partition(behind.node, ahead.node);
    assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    group.simulation.kill(master.node);
    group.await_master(ahead);
    group.run_for(1);
    assert_eq!((group.state().in_sync, group.messages(ahead)), (2, 2));
    group.simulation.heal(behind.node, ahead.node);
    group.await_that("the tail is visible", || group.messages(ahead) == 3);
}

#[test]
fn a_stopping_master_hands_over_when_the_controller_returns() {
    let (group, master, slave) = Group::pair("");
    group.simulation.kill(group.controller);
    group.step();
    group.simulation.stop(master.node);
    group.run_for(1);
    group.send_ok(master, 1);
    group.simulation.restart(group.controller);
    group.await_master(slave);
    group.await_that("it was a handover", || group.simulation.hits("master handed over") == 1);
}

fn cut_power(group: &Group, member: Member) {
    let disk = group.simulation.crash_point(member.node).cut(&[]);
    group.simulation.crash(member.node);
    group.simulation.set_disk(member.node, disk);
}

/// The outage outlasts the heartbeats. Otherwise a slave that returns first leaves the set, because its master seems
/// intact.
fn cut_all_power(group: &Group, members: [Member; 2]) {
    for member in members {
        cut_power(group, member);
    }
    group.run_for(15);
    for member in members {
        group.simulation.restart(member.node);
    }
}

#[test]
fn a_master_that_lost_power_fetches_its_tail_from_a_learner() {
    let group = Group::new();
    let master = group.add(1, RARE_SYNCS, None);
    group.await_master(master);
    let learner = group.add(2, "asyncLearner=true\n", None);
    group.send_ok(master, 3);
    group.await_that("the learner has the messages", || group.messages(learner) == 3);
    cut_power(&group, master);
    group.simulation.restart(master.node);
    group.await_master(master);
    assert!(group.simulation.hits("end of the log taken back from a slave") > 0);
    group.send_ok(master, 1);
    group.await_that("the learner continues", || group.messages(learner) == 4);
}

#[test]
fn a_winner_waits_for_a_member_that_fails_during_tail_recovery() {
    for member_returns in [true, false] {
        let (group, master, slave) = Group::pair(RARE_SYNCS);
        cut_all_power(&group, [master, slave]);
        group.simulation.partition(master.node, slave.node);
        run_to(&group, "election committed");
        let (winner, other) = if group.state().master == Some(master.address()) {
            (master, slave)
        } else {
            (slave, master)
        };
        group.simulation.kill(other.node);
        group.simulation.heal_all();
        group.run_for(20);
        assert_ne!(group.send(winner), Some(ResponseCode::SUCCESS));
        if member_returns {
            group.simulation.restart(other.node);
        } else {
            let fields = [
                ("clusterName", "DefaultCluster"),
                ("brokerName", "a"),
                ("brokerId", &winner.host.to_string()),
                ("designateElect", "true"),
            ];
            group.request(CONTROLLER, RequestCode::CONTROLLER_ELECT_MASTER, &fields, b"");
        }
        group.await_master(winner);
        group.send_ok(winner, 1);
    }
}

#[test]
fn members_that_catch_up_after_a_power_failure_never_leave_the_set() {
    let (group, master, slave) = Group::pair(RARE_SYNCS);
    cut_all_power(&group, [master, slave]);
    run_to(&group, "promotion began");
    for _check in 0..400 {
        group.simulation.run_for(std::time::Duration::from_millis(5));
        assert_eq!(group.state().in_sync, 2);
    }
}

#[test]
fn tails_are_recovered_although_the_controllers_have_forgotten_the_group() {
    let group = Group::new();
    let master = group.add(1, RARE_SYNCS, None);
    group.await_master(master);
    let learner = group.add(2, "asyncLearner=true\n", None);
    group.send_ok(master, 3);
    group.await_that("the learner has the messages", || group.messages(learner) == 3);
    cut_power(&group, master);
    let cleaned = group.command(RequestCode::CLEAN_BROKER_DATA, ("isCleanLivingBroker", "true"));
    assert_eq!(cleaned, ResponseCode::SUCCESS);
    group.simulation.restart(master.node);
    group.await_master(master);
    assert_eq!(group.messages(master), 3);
}
