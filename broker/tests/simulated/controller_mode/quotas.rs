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
fn sends_that_wait_during_a_handover_and_back_are_stored_in_order() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    let quota = br#"{"kind":"topic","name":"T","direction":"send","messagesPerSecond":10}"#;
    let update = group.request(&master.address(), RequestCode::UPDATE_QUOTA, &[], quota);
    assert_eq!(update.unwrap().code(), ResponseCode::SUCCESS);
    let sends = group.simulation.spawn(group.client, async {
        let (client, mut sends) = (Client::new().await, Vec::new());
        for _send in 0..300 {
            sends.push(client.send("T", &[]));
            runtime::sleep(Duration::from_millis(33)).await;
        }
        join_all(sends).await
    });
    for (from, to, after_seconds) in [(master, slave, 1), (slave, master, 6)] {
        group.run_for(after_seconds);
        group.request(&from.address(), RequestCode::HAND_OVER_MASTER, &[], b"");
        assert_eq!(group.state().master, Some(to.address()));
    }
    let responses = group.simulation.block_on(group.client, sends, LIMIT).unwrap().unwrap();
    let stored = responses.iter().filter(|sent| !sent.0.remark().starts_with("[QUOTA]"));
    let offsets: Vec<i64> = stored.map(|sent| sent.0.number("queueOffset")).collect();
    assert!(
        offsets.len() > 90 && offsets.iter().copied().eq((1..).take(offsets.len())),
        "{offsets:?}"
    );
}
