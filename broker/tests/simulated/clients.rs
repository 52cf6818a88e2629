//! Clients: offset commits, heartbeat timeouts, and the groups and topics that heartbeats create.

mod lag;
mod progress;
mod retry_policy;
pub(crate) mod send_backs;
mod sends;

use crate::world::World;
use protocol::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData};
use protocol::body::offset::ConsumeStats;
use protocol::body::subscription::SubscriptionData;
use protocol::body::to_java_json;
use protocol::body::topic::TopicConfig;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

fn consumer(group: &str, topic: &str, expression: &str) -> ConsumerData {
    ConsumerData {
        group_name: group.to_owned(),
        subscription_data_set: vec![SubscriptionData {
            sub_version: 1,
            ..SubscriptionData::of_tags(topic, expression).unwrap()
        }]
        .into_iter()
        .collect(),
        ..ConsumerData::default()
    }
}

#[test]
fn a_commit_for_an_unknown_group_or_topic_is_refused() {
    let world = World::new("", &[]);
    world.send("T", 0, b"one");
    let refused = world.commit("nobody", "T", 0, 1);
    assert_eq!(refused.code(), ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
    assert!(refused.remark().contains("nobody"));
    // A pull creates the group, because autoCreateSubscriptionGroup is on.
    world.pull("g", "T", 0, 0);
    assert_eq!(world.commit("g", "T", 0, 1).code(), ResponseCode::SUCCESS);
    assert_eq!(world.commit("g", "nowhere", 0, 1).code(), ResponseCode::TOPIC_NOT_EXIST);
}

#[test]
fn a_client_without_heartbeats_expires_but_its_connection_stays_open() {
    let world = World::new("", &[]);
    world.heartbeat(consumer("g", "T", "*"));
    let members = |world: &World| {
        world
            .request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b"")
            .code()
    };
    // The client keeps sending requests, so its connection is never idle.
    for _ in 0..11 {
        world.run_for(10);
        assert_eq!(members(&world), ResponseCode::SUCCESS);
    }
    world.run_for(21);
    assert_eq!(members(&world), ResponseCode::SYSTEM_ERROR);
    assert!(world.is_connected());
    world.heartbeat(consumer("g", "T", "*"));
    assert_eq!(members(&world), ResponseCode::SUCCESS);
}

#[test]
fn a_retry_topic_inherits_the_order_flag() {
    let world = World::new("", &[]);
    let fields = [
        ("topic", "ordered"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "2"),
        ("writeQueueNums", "2"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("topicSysFlag", "0"),
        ("order", "true"),
    ];
    let created = world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b"");
    assert_eq!(created.code(), ResponseCode::SUCCESS, "{}", created.remark());
    world.heartbeat(consumer("g", "ordered", "*"));
    world.heartbeat(consumer("h", "other", "*"));
    let config = |topic: &str| -> TopicConfig {
        let response = world.request(RequestCode::GET_TOPIC_CONFIG, &[("topic", topic)], b"");
        protocol::body::from_slice(response.0.body()).unwrap()
    };
    assert!(config("%RETRY%g").order && !config("%RETRY%h").order);
}

#[test]
fn blanks_in_a_tag_expression_do_not_hide_messages() {
    let world = World::new("", &[]);
    world.send_tagged("T", 0, "a");
    world.send_tagged("T", 0, "b");
    let pulled = |tags: &str| world.pull_tags("g", "T", 0, 0, tags).code();
    assert_eq!(
        (pulled(" a || c "), pulled(" * ")),
        (ResponseCode::SUCCESS, ResponseCode::SUCCESS)
    );
    assert_eq!(pulled("c"), ResponseCode::PULL_RETRY_IMMEDIATELY);
    // Registered by heartbeat: a client that hashed the tag with its spaces, and one that sends "*" with a space.
    for expression in [" a ", "* "] {
        let mut data = consumer("h", "T", "a");
        for mut subscription in std::mem::take(&mut data.subscription_data_set) {
            subscription.sub_version = 2;
            subscription.sub_string = expression.to_owned();
            subscription.code_set = [12345].into();
            data.subscription_data_set.push(subscription);
        }
        world.heartbeat(data);
        assert_eq!(
            world.pull_registered("h", "T", 0, 0).code(),
            ResponseCode::SUCCESS,
            "{expression:?}"
        );
    }
}

#[test]
fn consumer_status_queries_the_members_for_their_offsets() {
    let world = World::new("", &[]);
    let status = |group: &str, client: &str| {
        let fields = [("topic", "T"), ("group", group), ("clientAddr", client)];
        let response = world.request(RequestCode::INVOKE_BROKER_TO_GET_CONSUMER_STATUS, &fields, b"");
        let body = String::from_utf8_lossy(response.0.body()).into_owned();
        (response.code(), [body, response.remark()].concat())
    };
    let (code, text) = status("g", "");
    assert_eq!(code, ResponseCode::SYSTEM_ERROR);
    assert!(
        text.contains("No Any Consumer online in the consumer group: [g]"),
        "{text}"
    );
    world.heartbeat(consumer("g", "T", "*"));
    for client in ["", "10.0.0.2@1"] {
        let (code, text) = status("g", client);
        assert_eq!(code, ResponseCode::SUCCESS);
        assert!(
            text.contains("10.0.0.2@1") && text.contains("\"queueId\":2") && text.contains(":7"),
            "{text}"
        );
    }
    assert!(!status("g", "somebody").1.contains(":7"));
}

#[test]
fn a_rejected_group_does_not_affect_the_other_groups_of_a_heartbeat() {
    let world = World::new("autoCreateSubscriptionGroup=false\n", &[]);
    let created = world.request(
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        &[],
        b"{\"groupName\":\"there\",\"retryQueueNums\":1}",
    );
    assert_eq!(created.code(), ResponseCode::SUCCESS, "{}", created.remark());
    let groups = ["absent", "no name", "there"].map(|group| consumer(group, "T", "*"));
    let producers = ["bad name", "p"].map(|group| ProducerData {
        group_name: group.to_owned(),
    });
    let beat = HeartbeatData {
        client_id: "10.0.0.2@1".to_owned(),
        consumer_data_set: groups.into_iter().collect(),
        producer_data_set: producers.into_iter().collect(),
        ..HeartbeatData::default()
    };
    let response = world.request(RequestCode::HEART_BEAT, &[], &to_java_json(&beat));
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    let list = RequestCode::GET_CONSUMER_LIST_BY_GROUP;
    assert_eq!(
        world.request(list, &[("consumerGroup", "there")], b"").code(),
        ResponseCode::SUCCESS
    );
    assert_eq!(
        world.request(list, &[("consumerGroup", "absent")], b"").code(),
        ResponseCode::SYSTEM_ERROR
    );
    let producers = RequestCode::GET_PRODUCER_CONNECTION_LIST;
    assert_eq!(
        world.request(producers, &[("producerGroup", "p")], b"").code(),
        ResponseCode::SUCCESS
    );
}

#[test]
fn a_group_is_created_when_a_proxy_requests_its_configuration() {
    let request = |world: &World| {
        let response = world.request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "new")], b"");
        (response.code(), String::from_utf8_lossy(response.0.body()).into_owned())
    };
    let (code, body) = request(&World::new("", &[]));
    assert_eq!(code, ResponseCode::SUCCESS);
    assert!(body.contains("\"groupName\":\"new\""), "{body}");
    let (code, _body) = request(&World::new("autoCreateSubscriptionGroup=false\n", &[]));
    assert_eq!(code, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
}

#[test]
fn in_flight_messages_are_counted_for_a_pull_consumer_without_subscriptions() {
    let world = World::new("", &[]);
    for _message in 0..10 {
        world.send("T", 0, b"one");
    }
    let idle = ConsumerData {
        group_name: "g".to_owned(),
        ..ConsumerData::default()
    };
    world.heartbeat(idle);
    assert_eq!(world.pull("g", "T", 0, 0).code(), ResponseCode::SUCCESS);
    let fields = [("consumerGroup", "g"), ("topic", "T")];
    let response = world.request(RequestCode::GET_CONSUME_STATS, &fields, b"");
    let stats: ConsumeStats = protocol::body::lenient::from_slice(response.0.body()).unwrap();
    let offsets = stats
        .offset_table
        .values()
        .map(|queue| (queue.broker_offset, queue.consumer_offset, queue.pull_offset));
    assert_eq!(offsets.max(), Some((10, 0, 10)));
}

#[test]
fn a_reply_without_a_requester_is_refused_and_not_stored() {
    let world = World::new("", &[]);
    world.send("T", 0, b"a topic");
    for (properties, expected) in [
        ("", "REPLY_TO_CLIENT"),
        ("REPLY_TO_CLIENT\u{1}nobody\u{2}", "channel of <nobody> not found"),
    ] {
        let response = world.send_as(RequestCode::SEND_REPLY_MESSAGE, "T", 0, properties, b"reply");
        assert_eq!(response.code(), ResponseCode::SYSTEM_ERROR);
        assert!(response.remark().contains(expected), "{}", response.remark());
    }
    assert_eq!(world.pull("g", "T", 0, 0).number("maxOffset"), 1);
}

#[test]
fn a_reply_that_creates_its_topic_is_pushed_once() {
    let world = World::new("storeReplyMessageEnable=true\n", &[]);
    world.produce("asker");
    let properties = "REPLY_TO_CLIENT\u{1}10.0.0.2@1\u{2}";
    let response = world.send_as(RequestCode::SEND_REPLY_MESSAGE, "Replies", 0, properties, b"yes");
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    assert_eq!(world.checks(), ["reply: yes"]);
    assert_eq!(world.pull("g", "Replies", 0, 0).number("maxOffset"), 1);
}

#[test]
fn a_reply_whose_queue_the_broker_chooses_is_pushed_once() {
    let world = World::new("storeReplyMessageEnable=true\n", &[]);
    world.produce("asker");
    let properties = "REPLY_TO_CLIENT\u{1}10.0.0.2@1\u{2}";
    let response = world.send_as(RequestCode::SEND_REPLY_MESSAGE, "Replies", -1, properties, b"yes");
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    assert_eq!(world.checks(), ["reply: yes"]);
}
