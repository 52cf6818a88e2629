//! With SYNC_FLUSH, the SyncStateSet writes a batch while the master does, and serves it only once it is acknowledged.

use crate::controller_mode::{Group, Member};
use protocol::body::ha::HaRuntimeInfo;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{MILLION, Transient};
use std::time::Duration;

/// A failed write is then retried, and a send responds before that makes the master request an election.
const LINES: &str = "writePath=buffered\nsyncFlushTimeout=300\n";

/// The committed length of the broker's logs.
fn log_length(group: &Group, member: Member) -> i64 {
    let status = group.request(&member.address(), RequestCode::GET_BROKER_HA_STATUS, &[], b"");
    let status: HaRuntimeInfo = protocol::body::from_slice(status.unwrap().0.body()).unwrap();
    status.master_commit_log_max_offset + status.ha_client_runtime_info.max_offset
}

/// Sends one message, and then a second one that the master cannot write.
fn stall_second_message(group: &Group, master: Member) {
    group.send_ok(master, 1);
    group.run_for(2);
    let period = Duration::from_secs(60);
    group
        .simulation
        .inject(master.node, Transient::WriteError, MILLION, period);
    // It is longer than the records that a new master writes by itself.
    let response = group.send_with(master, "WAIT\u{1}true\u{2}", &[b'x'; 32 << 10]);
    assert_eq!(response, Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
}

fn with_slave_ahead() -> (Group, Member, Member) {
    let (group, master, slave) = Group::pair(LINES);
    stall_second_message(&group, master);
    assert!(log_length(&group, slave) > log_length(&group, master));
    (group, master, slave)
}

#[test]
fn a_slave_serves_a_batch_only_after_the_master_has_written_it_too() {
    let (group, master, slave) = with_slave_ahead();
    assert_eq!((group.messages(master), group.messages(slave)), (1, 1));
    group.simulation.end_injections(master.node);
    group.await_that("the master has written it", || group.messages(master) == 2);
    assert_eq!(group.messages(slave), 2);
}

#[test]
fn a_learner_gets_only_committed_batches() {
    let (group, master, slave) = Group::pair(LINES);
    let learner = group.add(3, "asyncLearner=true\n", None);
    group.run_for(3);
    stall_second_message(&group, master);
    assert_eq!(log_length(&group, learner), log_length(&group, master));
    assert!(log_length(&group, slave) > log_length(&group, master));
}

#[test]
fn a_slave_that_reconnects_during_the_masters_write_has_not_diverged() {
    let (group, master, slave) = with_slave_ahead();
    // No election must end the master's write.
    group.simulation.kill(group.controller);
    group.simulation.reset_connections(master.node, slave.node);
    group.run_for(10);
    assert_eq!(group.messages(slave), 1);
    group.simulation.end_injections(master.node);
    group.await_that("the slave serves the message", || group.messages(slave) == 2);
    assert!(!group.has_truncated(slave));
    group.send_ok(master, 1);
}

#[test]
fn a_slave_that_is_ahead_of_its_dead_master_is_elected_with_the_batch() {
    let (group, master, slave) = with_slave_ahead();
    group.simulation.crash(master.node);
    group.simulation.end_injections(master.node);
    group.await_that("the new master serves the message", || group.messages(slave) == 2);
    group.simulation.restart(master.node);
    group.await_that("the former master has it too", || group.messages(master) == 2);
    assert!(!group.has_truncated(slave));
}

#[test]
fn a_slave_truncates_a_batch_that_the_next_master_lacks_without_ever_serving_it() {
    rejoin_after_a_lost_batch(&[b'y'; 32 << 10]);
}

#[test]
fn a_slave_truncates_a_batch_that_lies_beyond_the_end_of_the_next_masters_log() {
    rejoin_after_a_lost_batch(b"short");
}

/// The master loses a batch that its slave has, and stores two messages with this body before the slave returns.
fn rejoin_after_a_lost_batch(body: &[u8]) {
    let (group, master, slave) = with_slave_ahead();
    // The slave checkpoints its log, and persists the acknowledged position.
    group.simulation.kill(group.controller);
    group.run_for(12);
    // A failed write can store enough of its bytes to complete the batch, and a power failure can keep those.
    let synced = group.simulation.crash_point(master.node).cut(&[]);
    for member in [master, slave] {
        group.simulation.crash(member.node);
    }
    group.simulation.set_disk(master.node, synced);
    group.simulation.end_injections(master.node);
    group.simulation.restart(slave.node);
    group.await_that("the slave serves pulls", || group.messages(slave) > 0);
    assert_eq!(group.messages(slave), 1);
    group.simulation.kill(slave.node);
    group.simulation.restart(group.controller);
    group.simulation.restart(master.node);
    group.await_master(master);
    group.await_that("the master is alone", || group.state().in_sync == 1);
    for _message in 0..2 {
        let response = group.send_with(master, "WAIT\u{1}true\u{2}", body);
        assert_eq!(response, Some(ResponseCode::SUCCESS));
    }
    group.simulation.restart(slave.node);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    assert!(group.has_truncated(slave));
    let served = |member| group.pull_from(member, 0).unwrap().0.body().clone();
    assert_eq!((group.messages(slave), served(slave)), (3, served(master)));
}

#[test]
fn a_slave_does_not_serve_a_message_that_another_member_lacks_even_after_its_restart() {
    let lines = "haMaxTimeSlaveNotCatchup=60000\nminInSyncReplicas=3\n";
    let (group, master, slave) = Group::pair(lines);
    let third = group.add(3, lines, None);
    group.await_that("all are in sync", || group.state().in_sync == 3);
    group.send_ok(master, 1);
    group.simulation.partition(master.node, third.node);
    assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    assert_eq!(group.messages(slave), 1);
    group.simulation.kill(slave.node);
    group.simulation.restart(slave.node);
    for _step in 0..30 {
        group.step();
        assert!(group.messages(slave) <= 1);
    }
    group.simulation.heal_all();
    group.await_that("the slave serves the message", || group.messages(slave) == 2);
}
