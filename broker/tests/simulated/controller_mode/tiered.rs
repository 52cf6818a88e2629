//! Elections while tiered storage keeps the disks full.

use super::Group;
use protocol::response_code::ResponseCode;
use runtime::sim::{MILLION, ObjectFaults};

#[test]
fn a_slave_that_is_full_of_messages_without_an_upload_is_elected_and_uploads_them() {
    let (group, master, slave) = Group::pair("tieredStoreUrl=/bucket\ncleanResourceInterval=500\n");
    group.run_for(2);
    group.simulation.set_object_faults(ObjectFaults {
        failed: MILLION,
        ..ObjectFaults::default()
    });
    let body = vec![7; 2 << 20];
    for _message in 0..24 {
        assert_eq!(group.send_with(master, "", &body), Some(ResponseCode::SUCCESS));
    }
    group.simulation.set_disk_capacity(slave.node, 1 << 30);
    group.simulation.fill_disk(slave.node, 95 << 20);
    group.run_for(3);
    group.simulation.kill(master.node);
    group.await_master(slave);
    assert_ne!(group.send(slave), Some(ResponseCode::SUCCESS));
    group.simulation.set_object_faults(ObjectFaults::default());
    group.await_that("sends are accepted", || {
        group.send(slave) == Some(ResponseCode::SUCCESS)
    });
}
