//! Quotas in a group whose master changes.

use super::Group;
use crate::quotas::Client;
use crate::world::LIMIT;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sync::join_all;
use std::time::Duration;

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

#[test]
fn sends_that_wait_during_a_handover_are_stored_in_order() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    let quota = br#"{"kind":"topic","name":"T","direction":"send","messagesPerSecond":10}"#;
    let update = group.request(&master.address(), RequestCode::UPDATE_QUOTA, &[], quota);
    assert_eq!(update.unwrap().code(), ResponseCode::SUCCESS);
    let sends = group.simulation.spawn(group.client, async {
        let client = Client::new().await;
        let mut sends: Vec<_> = (0..10).map(|_send| client.send("T", &[])).collect();
        for _send in 0..10 {
            runtime::sleep(Duration::from_millis(200)).await;
            sends.push(client.send("T", &[]));
        }
        join_all(sends).await
    });
    group.simulation.run_for(Duration::from_millis(100));
    group.request(&master.address(), RequestCode::HAND_OVER_MASTER, &[], b"");
    assert_eq!(group.state().master, Some(slave.address()));
    let responses = group.simulation.block_on(group.client, sends, LIMIT).unwrap().unwrap();
    let offsets: Vec<i64> = responses.iter().map(|sent| sent.0.number("queueOffset")).collect();
    assert_eq!(offsets, (1..=20).collect::<Vec<_>>());
}
