//! A restarted master holds its confirm offset until its log is compared with the new master's.

mod in_flight;

use super::{Group, Member};
use protocol::response_code::ResponseCode;

/// Returns a killed, isolated master with two acknowledged messages and a third that no other replica has.
fn with_unreplicated_message() -> (Group, Member) {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 2);
    assert_eq!(group.messages(master), 2);
    // A checkpoint records the confirm offset.
    group.run_for(12);
    group.simulation.partition(master.node, slave.node);
    group.simulation.partition(master.node, group.controller);
    assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    group.simulation.kill(master.node);
    (group, master)
}

fn messages_after_restart(group: &Group, member: Member) -> usize {
    group.simulation.restart(member.node);
    group.await_that("the broker serves pulls", || group.messages(member) > 0);
    group.messages(member)
}

#[test]
fn a_former_master_does_not_serve_its_unreplicated_tail() {
    let (group, master) = with_unreplicated_message();
    assert_eq!(messages_after_restart(&group, master), 2);
}

#[test]
fn a_checkpoint_during_the_comparison_of_logs_keeps_the_confirm_offset() {
    let (group, master) = with_unreplicated_message();
    let checkpoints = || group.simulation.report().marks["checkpoint taken"];
    let before = checkpoints();
    // A long recovery is followed by a checkpoint, while the comparison still waits for the controller.
    group.checkpoint_bytes.set(Some(1));
    group.simulation.restart(master.node);
    (0..3).for_each(|_step| group.step());
    assert!(checkpoints() > before);
    assert_eq!(group.send(master), None, "the broker is still starting");
    group.simulation.kill(master.node);
    assert_eq!(messages_after_restart(&group, master), 2);
}
