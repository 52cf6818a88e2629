//! `message story` with several replica groups, and with a scan that takes several requests.

use super::messages::{json, mqadmin, until};
use client::{Client, Message, Producer, PullConsumer, PullOptions};
use protocol::header::offset::UpdateConsumerOffsetRequest;
use protocol::request_code::RequestCode;
use runtime::probe::{IoPath, Refusal};
use serde_json::Value;
use tests::harness::{Config, FlushMode, PortBlock, Separate, Setup};

#[test]
fn a_dead_letter_on_another_broker_counts_and_an_unchecked_broker_prevents_consumed() {
    check_dead_letter_on_another_broker(true);
}

#[test]
fn a_dead_letter_on_a_broker_without_the_topic_counts() {
    check_dead_letter_on_another_broker(false);
}

fn check_dead_letter_on_another_broker(has_topic: bool) {
    let lines = "cores=1\nmappedFileSizeCommitLog=8388608";
    let servers = Separate::with(&Setup::new(FlushMode::Async).line(lines));
    let (namesrv, folder) = (servers.ports.namesrv_address(), tempfile::tempdir().unwrap());
    let (home, ports) = (servers.ports.broker_address(), PortBlock::free());
    let other = Config::broker("broker-b", ports, &folder.path().join("store"))
        .name_servers(&[servers.ports])
        .lines(lines)
        .write(folder.path(), "other")
        .boot();
    let run = |command: &str| mqadmin(&namesrv, "root", command);
    until(&namesrv, "clusterList", |list| {
        list.contains("broker-a") && list.contains("broker-b")
    });
    let hosts = if has_topic {
        "-c DefaultCluster"
    } else {
        &format!("-b {home}")
    };
    run(&format!("updateTopic {hosts} -t shop -r 1 -w 1")).unwrap();
    run(&format!(
        "updateTopic -b {} -t %DLQ%orderly -r 1 -w 1",
        ports.broker_address()
    ))
    .unwrap();
    for group in ["billing", "orderly"] {
        run(&format!("updateSubGroup -c DefaultCluster -g {group}")).unwrap();
    }
    until(&namesrv, "topicRoute -t shop", |route| {
        route.contains("broker-a") && route.contains("broker-b") == has_topic
    });
    until(&namesrv, "topicRoute -t %DLQ%orderly", |_route| true);
    let sent = json(run("sendMessage -t shop -p order -b broker-a"));
    let id = sent["messageId"].as_str().unwrap();
    for _count in 0..12 {
        run(&format!("sendMessage -t shop -p {} -b broker-a", "x".repeat(100_000))).unwrap();
    }
    let consume = async {
        let client = Client::new(&namesrv).unwrap();
        // Java's orderly consumer sends its own copy, to any broker.
        let copy = Message::new("%DLQ%orderly", "order")
            .property("UNIQ_KEY", id)
            .property("RETRY_TOPIC", "shop");
        Producer::new(&client, "consumer").send(&copy).await.unwrap();
        let billing = PullConsumer::new(&client, "billing");
        let queues = billing.queues("shop").await.unwrap();
        let queue = queues.iter().find(|queue| &*queue.broker_name == "broker-a").unwrap();
        billing.pull(queue, 0, &PullOptions::default()).await.unwrap();
        let other = ports.broker_address();
        for (broker, commit_offset) in [(&home, 1)].into_iter().chain(has_topic.then_some((&other, 0))) {
            for group in ["billing", "orderly"] {
                let header = UpdateConsumerOffsetRequest {
                    consumer_group: group.to_owned(),
                    topic: "shop".to_owned(),
                    queue_id: 0,
                    commit_offset,
                };
                let committed = client.invoke(
                    broker,
                    RequestCode::UPDATE_CONSUMER_OFFSET,
                    &header,
                    bytes::Bytes::new(),
                );
                committed.await.unwrap();
            }
        }
    };
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), consume).unwrap();
    let command = format!("message story -t shop -i {id}");
    let verdicts = |story: &Value| [0, 1].map(|index| story["groups"][index]["verdict"].clone());
    let first = json(run(&format!("{command} --scan 1")));
    assert_eq!(verdicts(&first), ["CONSUMED", "DEAD_LETTER"], "{first}");
    assert_eq!(first["groups"][0]["events"], serde_json::json!([]));
    let rest = json(run(&format!(
        "{command} --cursor {}",
        first["cursor"].as_str().unwrap()
    )));
    assert!(
        rest["cursor"].is_null() && rest["groups"][0]["events"][0]["kind"] == "OFFSET_PASSED",
        "{rest}"
    );

    drop(other);
    let unchecked = json(run(&command));
    assert_eq!(verdicts(&unchecked)[1], "UNKNOWN", "{unchecked}");
    // Without the topic, the broker is unrelated to billing only while its routes are known.
    assert!(!has_topic || verdicts(&unchecked)[0] == "UNKNOWN", "{unchecked}");
    assert_eq!(unchecked["warnings"][0]["brokerName"], "broker-b");
}

/// The C++ client's unique IDs have a small number where an offset message ID has its port.
#[test]
fn a_unique_id_that_resembles_an_offset_message_id_is_found() {
    let servers = Separate::with(&Setup::new(FlushMode::Async).line("cores=1\nmappedFileSizeCommitLog=8388608"));
    let namesrv = servers.ports.namesrv_address();
    // Nothing listens at this port of the test.
    let id = format!("7F000001{:08X}0000EC979D2D0100", servers.ports.grpc);
    until(&namesrv, "updateTopic -c DefaultCluster -t shop", |_output| true);
    until(&namesrv, "topicRoute -t shop", |_route| true);
    let send = async {
        let (client, message) = (Client::new(&namesrv).unwrap(), Message::new("shop", "order"));
        let message = message.property("UNIQ_KEY", &id);
        Producer::new(&client, "cpp").send(&message).await.unwrap();
    };
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), send).unwrap();
    let run = |command: &str| json(mqadmin(&namesrv, "root", &format!("{command} -t shop -i {id}")));
    assert_eq!(run("queryMsgById")["body"], "order");
    assert_eq!(run("message story")["message"]["messageId"], id);
}
