//! A redelivery reports what it has sent, so that repeating it neither loses nor duplicates dead letters.

use super::{Servers, block_on};
use client::{Client, NoFields};
use protocol::request_code::RequestCode;
use serde_json::{Value, json};

#[test]
fn the_console_fails_a_redelivery_that_skips_dead_letters() {
    let servers = Servers::start();
    servers.must("deleteTopic -c DefaultCluster -t spare");
    let reply = servers.http(
        "POST /api/do/redeliver",
        r#"{"group":"billing","all":true,"to-topic":true}"#,
    );
    let document: Value = serde_json::from_str(&reply.output).unwrap();
    assert!(!reply.is_ok && document["error"].is_string(), "{reply:?}");
    assert_eq!(document["skipped"].as_array().unwrap().len(), 4);
}

#[test]
fn a_dead_letter_stays_pending_until_its_copy_is_replicated() {
    let mut servers = Servers::with_second_master("SYNC_MASTER");
    let first = servers.first.ports.broker_address();
    servers.must(&format!("updateTopicPerm -b {first} -t spare -p 4"));
    servers.until("topicRoute -t spare", |route| route.contains(r#""perm":4"#));
    // The slave is killed instead of the master.
    servers.second.reverse();
    servers.kill();
    let reply = servers.mqadmin("redeliver -g billing --all --to-topic");
    assert!(!reply.is_ok && reply.notes.contains("SLAVE"), "{reply:?}");
    assert!(servers.must("group dlq -g billing").contains(r#""pending":4"#));
}

#[test]
fn a_redelivery_succeeds_while_an_unrelated_group_hangs() {
    let servers = Servers::start();
    let (first, namesrv) = (
        servers.first.ports.broker_address(),
        servers.first.ports.namesrv_address(),
    );
    servers.must("deleteTopic -c DefaultCluster -t spare");
    servers.must(&format!("updateTopic -b {first} -t spare"));
    servers.until("topicRoute -t spare", |route| !route.contains("broker-b"));
    let letter = servers.must("queryMsgByOffset -t %DLQ%billing -b broker-a -i 0 -o 0");
    let id = letter.split(r#""offsetMessageId":""#).nth(1).unwrap();
    let line = format!("redeliver -g billing -i {} --timeout 5", id.split('"').next().unwrap());
    servers.second.iter().for_each(|(process, _address)| process.pause());
    let reply = block_on(async move {
        let consumer = Client::new(&namesrv).unwrap();
        let heartbeat =
            json!({"clientID": "one", "consumerDataSet": [{"groupName": "billing", "consumeType": "CONSUME_POP"}]});
        let registered = consumer.invoke(&first, RequestCode::HEART_BEAT, &NoFields, heartbeat.to_string().into());
        registered.await.unwrap();
        runtime::task::blocking(move || servers.mqadmin(&line)).await
    });
    assert!(
        reply.is_ok && reply.output.contains("%RETRY%billing+spare"),
        "{reply:?}"
    );
}
