//! A redelivery reports what it has sent, so that repeating it neither loses nor duplicates dead letters.

use super::{Servers, block_on};
use crate::mqadmin::Consumer;
use client::{Client, NoFields};
use protocol::body::queue::WireQueue;
use protocol::body::running_info::{ConsumerRunningInfo, ProcessQueueInfo};
use protocol::body::subscription::SubscriptionData;
use protocol::body::to_java_json;
use protocol::request_code::RequestCode;
use serde_json::{Value, json};
use std::rc::Rc;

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
    assert!(servers.must("group dlq -g billing").contains(r#""pending":4"#));
}

#[test]
fn a_selection_is_sent_once_from_any_broker_until_it_is_wanted_again() {
    let servers = Servers::start();
    // The letters of broker-a must go to broker-b.
    let first = servers.first.ports.broker_address();
    servers.must(&format!("updateTopicPerm -b {first} -t spare -p 4"));
    servers.until("topicRoute -t spare", |route| route.contains(r#""perm":4"#));
    let document = |line: &str| serde_json::from_str::<Value>(&servers.must(line)).unwrap();
    let ids = ["broker-a", "broker-b"].map(|broker| {
        let letter = servers.must(&format!("queryMsgByOffset -t %DLQ%billing -b {broker} -i 0 -o 1"));
        let rest = letter.split(r#""offsetMessageId":""#).nth(1).unwrap();
        rest.split('"').next().unwrap().to_owned()
    });
    let selection = format!("-i {}", ids.join(","));
    for (options, sent, repeated, pending) in [
        (selection.clone(), 2, 0, 2),
        (selection.clone(), 0, 2, 2),
        ("--all".to_owned(), 2, 0, 0),
        (format!("{selection} --again --limit 0"), 0, 0, 2),
        (selection, 2, 0, 0),
        ("--all --again --limit 3".to_owned(), 3, 0, 1),
    ] {
        let report = document(&format!("redeliver -g billing --to-topic {options}"));
        let counts = ["messages", "alreadyRedelivered"].map(|name| report[name].as_array().unwrap().len());
        assert_eq!(counts, [sent, repeated], "{options}: {report}");
        assert_eq!(
            document("group dlq -g billing")["groups"][0]["pending"],
            pending,
            "{options}"
        );
    }
    assert_eq!(
        servers
            .must("message export -t spare")
            .matches("REDELIVERED_FROM")
            .count(),
        9
    );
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
    // The master has stored that copy, and the next run finds it.
    servers.mqadmin("redeliver -g billing --all --to-topic");
    assert_eq!(
        servers
            .must("message export -t spare")
            .matches(r#""broker-a-0""#)
            .count(),
        1
    );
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

#[test]
fn dead_letters_stay_pending_for_consumers_that_would_not_read_them() {
    const RETRY: &str = "%RETRY%billing";
    let mut servers = Servers::start();
    let (first, namesrv) = (
        servers.first.ports.broker_address(),
        servers.first.ports.namesrv_address(),
    );
    let brokers = [first, servers.second[0].1.clone()];
    block_on(async move {
        let handler = Rc::new(Consumer::default());
        let consumer = Client::with_handler(&namesrv, Rc::<Consumer>::clone(&handler)).unwrap();
        for (kind, consume_type, subscribed, assigned, refusal) in [
            (
                "Java lite pull",
                "CONSUME_ACTIVELY",
                &["spare"][..],
                "spare",
                Some("do not read its retry topic"),
            ),
            (
                "broadcasting",
                "CONSUME_PASSIVELY",
                &["spare"],
                "spare",
                Some("do not read its retry topic"),
            ),
            (
                "Go pull with its own queues",
                "CONSUME_ACTIVELY",
                &["spare", RETRY],
                "spare",
                Some("do not read its retry topic"),
            ),
            (
                "pop of another topic",
                "CONSUME_POP",
                &["other"],
                "other",
                Some("subscribes to topic spare"),
            ),
            ("Go pull", "CONSUME_ACTIVELY", &["spare", RETRY], RETRY, None),
        ] {
            let subscription = |topic: &&str| SubscriptionData {
                topic: (*topic).to_owned(),
                ..SubscriptionData::default()
            };
            let queue = WireQueue {
                topic: assigned.to_owned(),
                ..WireQueue::default()
            };
            let info = ConsumerRunningInfo {
                subscription_set: subscribed.iter().map(subscription).collect(),
                mq_table: [(queue, ProcessQueueInfo::default())].into(),
                ..ConsumerRunningInfo::default()
            };
            handler.info.replace(to_java_json(&info).into());
            let data = json!({"groupName": "billing", "consumeType": consume_type, "subscriptionDataSet": info.subscription_set});
            for broker in &brokers {
                let beat = json!({"clientID": "one", "consumerDataSet": [data]}).to_string();
                consumer
                    .invoke(broker, RequestCode::HEART_BEAT, &NoFields, beat.into())
                    .await
                    .unwrap();
            }
            let run = move || {
                servers.until("topicRoute -t %RETRY%billing", |route| route.contains("broker-a"));
                (
                    servers.mqadmin("redeliver -g billing --all"),
                    servers.must("group dlq -g billing"),
                    servers,
                )
            };
            let (reply, counts);
            (reply, counts, servers) = runtime::task::blocking(run).await;
            assert_eq!(reply.is_ok, refusal.is_none(), "{kind}: {reply:?}");
            assert!(reply.notes.contains(refusal.unwrap_or_default()), "{kind}: {reply:?}");
            let pending = if refusal.is_some() {
                r#""pending":4"#
            } else {
                r#""pending":0"#
            };
            assert!(counts.contains(pending), "{kind}: {counts}");
        }
    });
}
