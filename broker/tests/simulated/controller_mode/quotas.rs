//! Quotas in a group whose master changes.

use super::Group;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

#[test]
fn a_quota_applies_to_forwarded_sends_and_after_a_failover() {
    let (group, master, slave) = Group::pair("");
    let quota = br#"{"kind":"topic","name":"T","direction":"send","bytesPerSecond":10}"#;
    let update = group.request(&slave.address(), RequestCode::UPDATE_QUOTA, &[], quota);
    assert_eq!(update.unwrap().code(), ResponseCode::SUCCESS);
    let send_twice = || [(); 2].map(|()| group.send_with(slave, "", &[b'x'; 1000]).unwrap());
    assert_eq!(send_twice(), [ResponseCode::SUCCESS, ResponseCode::SYSTEM_BUSY]);
    group.simulation.kill(master.node);
    group.await_master(slave);
    group.run_for(5);
    assert_eq!(send_twice(), [ResponseCode::SUCCESS, ResponseCode::SYSTEM_BUSY]);
}
