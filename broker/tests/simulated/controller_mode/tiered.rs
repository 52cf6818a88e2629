//! Elections in a group with tiered storage.

use super::Group;
use protocol::request_code::RequestCode;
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

#[test]
fn a_file_that_was_edited_on_a_running_slave_does_not_shorten_the_retention_at_a_later_restart() {
    let lines = |hours: u32| format!("tieredStoreUrl=/bucket\ntieredStoreFileReservedTime={hours}\n");
    let (group, master, slave) = Group::pair(&lines(100));
    group.send_ok(master, 1);
    group.run_for(2);
    group.simulation.kill(master.node);
    group.await_master(slave);
    group.run_for(2);
    // The second edit is certainly one of a master's file.
    for (in_file, expected) in [(1, 100), (2, 2)] {
        group.simulation.kill(slave.node);
        group.start(slave, &lines(in_file));
        group.await_master(slave);
        group.run_for(2);
        let info = group.request(&slave.address(), RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
        let info = String::from_utf8_lossy(info.unwrap().0.body()).into_owned();
        let field = format!(r#""tieredStoreRetentionHours":"{expected}""#);
        assert!(info.contains(&field), "{in_file}: {info}");
    }
}
