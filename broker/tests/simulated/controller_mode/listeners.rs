//! On a listener's port, a replica names itself, also for what another has stored.

use super::Group;
use crate::listeners::{id_of, store_hosts};
use protocol::request_code::RequestCode;

#[test]
fn forwarded_requests_and_messages_of_a_failed_master_name_the_broker_that_responds() {
    let group = Group::new();
    let lines = |port: u16| format!("listeners=external:10910\nadvertisedListeners=external:192.0.2.1:{port}\n");
    let master = group.add(1, &lines(30911), None);
    group.await_master(master);
    let slave = group.add(2, &lines(30915), None);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    let request = |code, fields: &[(&'static str, &str)]| {
        let fields = [&[("topic", "T"), ("queueId", "0"), ("consumerGroup", "g")], fields].concat();
        group.request("10.0.0.2:10910", code, &fields, b"body").unwrap()
    };
    let send = [
        ("producerGroup", "p"),
        ("defaultTopic", "TBW102"),
        ("defaultTopicQueueNums", "1"),
        ("sysFlag", "0"),
        ("bornTimestamp", "1"),
        ("flag", "0"),
    ];
    let peek = || store_hosts(&request(RequestCode::PEEK_MESSAGE, &[("maxMsgNums", "1")]).0);
    group.send_ok(master, 1);
    assert_eq!(
        id_of(&request(RequestCode::SEND_MESSAGE, &send)).store_host.port(),
        30915
    );
    assert_eq!(peek(), ["192.0.2.1:30915"]);
    group.simulation.kill(master.node);
    group.await_master(slave);
    assert_eq!(peek(), ["192.0.2.1:30915"]);
    assert_eq!(store_hosts(&group.pull_from(slave, 0).unwrap().0), [master.address()]);
}
