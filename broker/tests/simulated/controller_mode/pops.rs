//! Pops across a failover. A delivery is not replicated before its response, so the new master may not know it.

use super::{Group, Member, SYNC_STATE_FILE};
use crate::world::{LIMIT, Response};
use protocol::message::receipt::{PopTopic, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::file;
use std::path::Path;

const INVISIBLE_SECONDS: u64 = 60;

pub(super) fn pop(group: &Group, at: Member) -> Response {
    long_poll(group, at, "0").unwrap()
}

/// The consumer disconnects after 10 s without a response.
fn long_poll(group: &Group, at: Member, poll_ms: &str) -> Option<Response> {
    let invisible_ms = (INVISIBLE_SECONDS * 1000).to_string();
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("maxMsgNums", "32"),
        ("invisibleTime", &invisible_ms),
        ("pollTime", poll_ms),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    group.request(&at.address(), RequestCode::POP_MESSAGE, &fields, b"")
}

pub(super) fn offsets(popped: &Response) -> Vec<i64> {
    let records = Records::new(popped.0.body());
    records.map(|record| record.unwrap().queue_offset.0).collect()
}

pub(super) fn acknowledge(group: &Group, at: Member, popped: &Response, queue_offset: i64) -> ResponseCode {
    let receipt = ReceiptHandle {
        start_offset: 0,
        pop_time: popped.number("popTime"),
        invisible_time: popped.number("invisibleTime"),
        revive_queue_id: i32::try_from(popped.number("reviveQid")).unwrap(),
        topic: PopTopic::of_flag("0").unwrap(),
        broker_name: "a".to_owned(),
        queue_id: 0,
        queue_offset,
        physical_offset: None,
    };
    let (receipt, offset) = (receipt.to_string(), queue_offset.to_string());
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("extraInfo", &receipt),
        ("offset", &offset),
    ];
    let response = group.request(&at.address(), RequestCode::ACK_MESSAGE, &fields, b"");
    response.unwrap().code()
}

#[test]
fn the_new_master_honors_receipts_of_deliveries_that_were_not_replicated() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 3);
    // The group must exist on both replicas, so that the pop below changes no table.
    assert_eq!(group.messages(master), 3);
    group.run_for(1);
    group.simulation.partition(master.node, slave.node);
    let lost = pop(&group, master);
    assert_eq!(offsets(&lost), [0, 1, 2]);
    group.simulation.kill(master.node);
    group.await_master(slave);

    assert_eq!(acknowledge(&group, slave, &lost, 0), ResponseCode::SUCCESS);
    assert_eq!(offsets(&pop(&group, slave)), [1, 2]);
    // This message has been delivered again in the meantime.
    assert_eq!(acknowledge(&group, slave, &lost, 1), ResponseCode::SUCCESS);
    group.run_for(INVISIBLE_SECONDS + 1);
    assert_eq!(offsets(&pop(&group, slave)), [2]);
}

#[test]
fn deliveries_and_receipts_survive_handovers() {
    let (group, first, second) = Group::pair("");
    group.send_ok(first, 2);
    let popped = pop(&group, first);
    assert_eq!(offsets(&popped), [0, 1]);
    super::handover::hand_over(&group, first, second);
    assert_eq!(acknowledge(&group, first, &popped, 0), ResponseCode::SUCCESS);
    group.send_ok(first, 1);
    assert_eq!(offsets(&pop(&group, first)), [2]);
    super::handover::hand_over(&group, second, first);
    assert_eq!(offsets(&pop(&group, first)), [0_i64; 0]);
}

#[test]
fn a_forwarded_pop_does_not_outlast_its_consumer() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    assert_eq!(offsets(&pop(&group, slave)), [0]);
    let empty = long_poll(&group, slave, "30000");
    group.send_ok(master, 1);
    assert_eq!(offsets(&pop(&group, master)), [1]);
    assert_eq!(empty.unwrap().code(), ResponseCode::POLLING_TIMEOUT);
}

#[test]
fn a_forwarded_pop_does_not_keep_waiting_for_a_master_that_lost_power() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    assert_eq!(offsets(&pop(&group, slave)), [0]);
    group.simulation.crash(master.node);
    let code = long_poll(&group, slave, "30000").map(|response| response.code());
    assert_eq!(code, Some(ResponseCode::SERVICE_NOT_AVAILABLE));
}

#[test]
fn a_pop_does_not_rewind_its_group_to_the_confirm_offset_of_a_restarted_master() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 3);
    let popped = pop(&group, master);
    for queue_offset in 0..3 {
        assert_eq!(
            acknowledge(&group, master, &popped, queue_offset),
            ResponseCode::SUCCESS
        );
    }
    // No checkpoint has recorded the confirm offset yet.
    for node in [group.controller, master.node, slave.node] {
        group.simulation.kill(node);
    }
    group.simulation.restart(group.controller);
    group.await_that("the controller leads", || group.state().epoch > 0);
    group.simulation.restart(master.node);
    group.run_for(2);
    // The master waits for the slave until it has persisted a SyncStateSet without it, which a directory prevents.
    let block_writes = async {
        file::remove(Path::new(SYNC_STATE_FILE)).await.unwrap();
        file::create_directory(Path::new(SYNC_STATE_FILE)).await.unwrap();
    };
    group.simulation.block_on(master.node, block_writes, LIMIT).unwrap();
    group.await_master(master);
    assert_eq!(
        group.messages(master),
        0,
        "the confirm offset is below the group's offset"
    );
    assert_eq!(offsets(&pop(&group, master)), [0_i64; 0]);

    group.simulation.restart(slave.node);
    group.await_that("the confirm offset advances", || group.messages(master) == 3);
    group.send_ok(master, 1);
    assert_eq!(offsets(&pop(&group, master)), [3]);
}
