//! Lite topics, with the requests that RocketMQ's proxy sends.

use crate::world::{Response, World};
use protocol::body::ack_receipts::push_line;
use protocol::body::from_slice;
use protocol::body::lite::{GetLiteGroupInfoResponseBody, GetLiteTopicInfoResponseBody};
use protocol::message::properties::{self, names};
use protocol::message::receipt::{ORDER_REVIVE_QUEUE, PopTopic, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::Moment;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A message of a lite topic, as Apache's proxy reads it.
#[derive(Debug)]
pub(crate) struct Popped {
    text: String,
    lite_topic: String,
    queue_offset: String,
    receipt: String,
}

fn assert_ok(response: &Response) {
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
}

/// A world with the parent topic P and the group g, which consumes its lite topics.
fn world(lines: &str, topic_attributes: &str, group_attributes: &str) -> World {
    with_topic_and_group(World::new(lines, &[]), topic_attributes, group_attributes)
}

pub(crate) fn with_topic_and_group(world: World, topic_attributes: &str, group_attributes: &str) -> World {
    let attributes = format!("+message.type=LITE{topic_attributes}");
    let fields = [
        ("topic", "P"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "4"),
        ("writeQueueNums", "4"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("topicSysFlag", "0"),
        ("order", "false"),
        ("attributes", &attributes),
    ];
    assert_ok(&world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b""));
    let group = format!(r#"{{"groupName":"g","attributes":{{"+lite.bind.topic":"P"{group_attributes}}}}}"#);
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    assert_ok(&world.request(code, &[], group.as_bytes()));
    world
}

pub(crate) fn send(world: &World, lite_topic: &str, body: &str) -> Response {
    let mut text = String::new();
    properties::push(&mut text, names::LITE_TOPIC, lite_topic);
    world.send_with("P", 2, &text, body.as_bytes())
}

pub(crate) fn subscribe(world: &World, client_id: &str, action: &str, lite_topics: &str) -> Response {
    let body = format!(
        r#"{{"subscriptionSet":[{{"action":"{action}","clientId":"{client_id}","group":"g","liteTopicSet":[{lite_topics}],"topic":"P","version":0}}]}}"#
    );
    world.request(RequestCode::LITE_SUBSCRIPTION_CTL, &[], body.as_bytes())
}

pub(crate) fn pop(world: &World, client_id: &str, more: &[(&str, &str)]) -> (ResponseCode, Vec<Popped>) {
    let mut fields = vec![
        ("clientId", client_id),
        ("consumerGroup", "g"),
        ("topic", "P"),
        ("maxMsgNum", "32"),
        ("invisibleTime", "10000"),
        ("pollTime", "0"),
        ("bornTime", "1"),
    ];
    fields.retain(|(known, _)| more.iter().all(|(name, _)| name != known));
    fields.extend_from_slice(more);
    let response = world.request(RequestCode::POP_LITE_MESSAGE, &fields, b"");
    let counts = response
        .0
        .ext()
        .get("orderCountInfo")
        .map(|text| text.to_cow().into_owned());
    let counts: Vec<String> = counts.unwrap_or_default().split(';').map(str::to_owned).collect();
    let mut popped = Vec::new();
    for (record, count) in Records::new(response.0.body()).zip(counts) {
        let record = record.unwrap();
        let property = |name| record.property(name).unwrap().to_owned();
        let (lite_topic, queue_offset) = (property(names::LITE_TOPIC), property(names::INNER_MULTI_QUEUE_OFFSET));
        assert_eq!((record.topic, record.queue_id.to_wire()), ("P", 2));
        assert_eq!(property(names::INNER_MULTI_DISPATCH), format!("%LMQ%$P${lite_topic}"));
        record.check_body().unwrap();
        let receipt = ReceiptHandle {
            start_offset: 0,
            pop_time: response.number("popTime"),
            invisible_time: response.number("invisibleTime"),
            revive_queue_id: i32::try_from(response.number("reviveQid")).unwrap(),
            topic: PopTopic::Normal,
            broker_name: "broker-a".to_owned(),
            queue_id: 0,
            queue_offset: queue_offset.parse().unwrap(),
            physical_offset: None,
        };
        assert_eq!(receipt.revive_queue_id, ORDER_REVIVE_QUEUE);
        popped.push(Popped {
            text: format!("{lite_topic} {} {count}", String::from_utf8_lossy(record.body)),
            lite_topic,
            queue_offset,
            receipt: receipt.to_string(),
        });
    }
    (response.code(), popped)
}

pub(crate) fn texts(popped: &[Popped]) -> Vec<&str> {
    popped.iter().map(|one| one.text.as_str()).collect()
}

fn of_receipt(world: &World, code: RequestCode, message: &Popped, more: &[(&str, &str)]) -> ResponseCode {
    let mut fields = vec![
        ("consumerGroup", "g"),
        ("topic", "P"),
        ("queueId", "0"),
        ("extraInfo", &message.receipt),
        ("offset", &message.queue_offset),
        ("liteTopic", &message.lite_topic),
    ];
    fields.extend_from_slice(more);
    world.request(code, &fields, b"").code()
}

pub(crate) fn acknowledge(world: &World, message: &Popped) {
    let code = of_receipt(world, RequestCode::ACK_MESSAGE, message, &[]);
    assert_eq!(code, ResponseCode::SUCCESS, "{message:?}");
}

fn end_of(world: &World, lite_topic: &str) -> i64 {
    let fields = [("parentTopic", "P"), ("liteTopic", lite_topic)];
    let response = world.request(RequestCode::GET_LITE_TOPIC_INFO, &fields, b"");
    assert_ok(&response);
    let info: GetLiteTopicInfoResponseBody = from_slice(response.0.body()).unwrap();
    info.topic_offset.unwrap().max_offset
}

#[test]
fn each_lite_topic_is_delivered_in_order_and_blocks_no_other() {
    let world = world("", "", "");
    assert_ok(&subscribe(&world, "c", "PARTIAL_ADD", r#""a","b""#));
    for (lite_topic, body) in [("a", "1"), ("b", "1"), ("x", "1")] {
        assert_ok(&send(&world, lite_topic, body));
    }
    let request = [("attemptId", "one")];
    assert_eq!(pop(&world, "c", &request).1.len(), 2);
    assert_eq!(crate::admin::runtime_info(&world, "msgGetTotalTodayNow"), "2");
    // A repeated request returns the same messages.
    let (_, mut first) = pop(&world, "c", &request);
    first.sort_by(|one, other| one.text.cmp(&other.text));
    assert_eq!(texts(&first), ["a 1 0", "b 1 0"]);

    assert_ok(&send(&world, "a", "2"));
    assert_ok(&send(&world, "b", "2"));
    assert!(
        pop(&world, "c", &[]).1.is_empty(),
        "both lite topics have a message in flight"
    );
    acknowledge(&world, &first[1]);
    assert_eq!(texts(&pop(&world, "c", &[("pollTime", "3000")]).1), ["b 2 0"]);
    // An unacknowledged message is redelivered, followed by the next one.
    let started = world.simulation.now();
    let (_, a) = pop(&world, "c", &[("pollTime", "20000")]);
    assert_eq!(texts(&a), ["a 1 1", "a 2 0"]);
    assert!(world.simulation.now() - started > Duration::from_secs(5));
    // A message that is returned with `suspend` does not count as a delivery.
    let change = RequestCode::CHANGE_MESSAGE_INVISIBLETIME;
    for message in &a {
        let changed = of_receipt(&world, change, message, &[("invisibleTime", "0"), ("suspend", "true")]);
        assert_eq!(changed, ResponseCode::SUCCESS);
    }
    let (_, again) = pop(&world, "c", &[("maxMsgNum", "1")]);
    assert_eq!(texts(&again), ["a 1 1"]);
}

#[test]
fn a_blocked_lite_topic_wakes_its_subscriber_only_at_the_acknowledgement() {
    let world = world("", "", "");
    assert_ok(&subscribe(&world, "c", "COMPLETE_ADD", r#""a""#));
    assert_ok(&send(&world, "a", "1"));
    let first = pop(&world, "c", &[("invisibleTime", "60000")]).1.remove(0);
    let fields = [
        ("clientId", "c"),
        ("consumerGroup", "g"),
        ("topic", "P"),
        ("maxMsgNum", "32"),
        ("invisibleTime", "60000"),
        ("pollTime", "20000"),
        ("bornTime", "1"),
    ];
    let held = world.start_request(RequestCode::POP_LITE_MESSAGE, &fields);
    let visits = || world.simulation.hits("pop visits a queue");
    let before = visits();
    (0..5).for_each(|_number| assert_ok(&send(&world, "a", "later")));
    world.run_for(1);
    assert_eq!(visits(), before);
    acknowledge(&world, &first);
    world.run_for(1);
    assert_eq!(Records::new(held.take().unwrap().0.body()).count(), 5);
}

#[test]
fn a_held_pop_is_woken_and_another_client_takes_over_after_an_unsubscribe() {
    let world = world("", "", "");
    assert_ok(&subscribe(&world, "c", "COMPLETE_ADD", r#""a""#));
    assert_ok(&subscribe(&world, "d", "COMPLETE_ADD", r#""a""#));
    let mut later = String::new();
    properties::push(&mut later, names::LITE_TOPIC, "a");
    properties::push(&mut later, names::TIMER_DELAY_MS, "4000");
    assert_ok(&world.send_with("P", 2, &later, b"later"));
    let started = world.simulation.now();
    let (_, got) = pop(&world, "c", &[("pollTime", "20000"), ("invisibleTime", "600000")]);
    assert_eq!(texts(&got), ["a later 0"]);
    let took = world.simulation.now() - started;
    assert!(
        took > Duration::from_secs(3) && took < Duration::from_secs(6),
        "{took:?}"
    );
    acknowledge(&world, &got[0]);
    assert_ok(&subscribe(&world, "c", "COMPLETE_REMOVE", ""));
    assert_ok(&send(&world, "a", "next"));
    assert_eq!(pop(&world, "c", &[]).0, ResponseCode::POLLING_TIMEOUT);
    assert_eq!(texts(&pop(&world, "d", &[]).1), ["a next 0"]);
}

#[test]
fn a_retried_pop_gets_nothing_from_a_lite_topic_that_another_client_took_over() {
    let world = world("", "", r#","+lite.sub.model":"Exclusive""#);
    assert_ok(&subscribe(&world, "c", "PARTIAL_ADD", r#""a""#));
    assert_ok(&send(&world, "a", "1"));
    let request = [("attemptId", "one")];
    acknowledge(&world, &pop(&world, "c", &request).1[0]);
    assert_ok(&subscribe(&world, "d", "PARTIAL_ADD", r#""a""#));
    assert_ok(&send(&world, "a", "2"));
    assert_eq!(pop(&world, "c", &request).0, ResponseCode::POLLING_TIMEOUT);
    assert_eq!(texts(&pop(&world, "d", &[]).1), ["a 2 0"]);
}

#[test]
fn a_full_sync_does_not_restore_a_subscription_that_another_client_took_over() {
    let world = world("", "", r#","+lite.sub.model":"Exclusive""#);
    // After a restart, the broker cannot know which client subscribed last.
    for client_id in ["b", "c"] {
        assert_ok(&subscribe(&world, client_id, "COMPLETE_ADD", r#""a""#));
    }
    assert_ok(&subscribe(&world, "d", "PARTIAL_ADD", r#""a""#));
    for client_id in ["c", "d"] {
        assert_ok(&subscribe(&world, client_id, "COMPLETE_ADD", r#""a","x""#));
    }
    assert_ok(&send(&world, "a", "1"));
    assert_ok(&send(&world, "x", "1"));
    let received = ["b", "c", "d"].map(|client_id| texts(&pop(&world, client_id, &[]).1).join(","));
    assert_eq!(received, ["", "x 1 0", "a 1 0"]);
}

#[test]
fn an_offset_is_reset_in_a_lite_topic_and_not_in_its_parent() {
    let world = world("", "", "");
    assert_ok(&subscribe(&world, "c", "PARTIAL_ADD", r#""a""#));
    assert_ok(&send(&world, "a", "1"));
    acknowledge(&world, &pop(&world, "c", &[]).1[0]);
    assert!(pop(&world, "c", &[("pollTime", "1000")]).1.is_empty());
    let reset = |topic| {
        let fields = [
            ("topic", topic),
            ("group", "g"),
            ("timestamp", "0"),
            ("isForce", "true"),
        ];
        world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"")
    };
    assert!(reset("P").remark().contains("%LMQ%$P$NAME"));
    assert_ok(&reset("%LMQ%$P$a"));
    assert_eq!(texts(&pop(&world, "c", &[("pollTime", "1000")]).1), ["a 1 0"]);
    assert_ok(&world.request(RequestCode::GET_TOPIC_STATS_INFO, &[("topic", "%LMQ%$P$a")], b""));
}

#[test]
fn an_idle_lite_topic_expires_and_can_be_recreated() {
    let lines = "minLiteTTl=60000\nliteTtlCheckInterval=10000\nliteSubscriptionCheckTimeoutMills=100000000\n";
    let world = world(lines, ",+lite.topic.expiration=5", "");
    assert_ok(&subscribe(&world, "c", "COMPLETE_ADD", r#""a""#));
    assert_ok(&send(&world, "a", "old"));
    let (_, got) = pop(&world, "c", &[]);
    acknowledge(&world, &got[0]);
    world.run_for(4 * 60);
    assert_eq!(end_of(&world, "a"), 1);
    world.run_for(90);
    assert_eq!(end_of(&world, "a"), 0);
    assert_ok(&send(&world, "a", "new"));
    let (_, got) = pop(&world, "c", &[("pollTime", "5000")]);
    assert_eq!(texts(&got), ["a new 0"], "the subscription survives the expiration");
}

#[test]
fn lite_topics_that_expire_together_share_syncs() {
    let lines = "minLiteTTl=60000\nliteTtlCheckInterval=10000\n";
    let world = world(lines, ",+lite.topic.expiration=1", "");
    let names = Vec::from_iter((0..300).map(|number| format!("t{number}")));
    for name in &names {
        assert_ok(&send(&world, name, "old"));
    }
    world.run_for(50);
    let syncs = Rc::new(Cell::new(0));
    let counted = Rc::clone(&syncs);
    world.simulation.observe_disk(world.broker, move |point| {
        counted.update(|syncs| syncs + usize::from(point.moment == Moment::Syncing));
    });
    world.run_for(30);
    assert!(names.iter().all(|name| end_of(&world, name) == 0));
    assert!((1..names.len() / 3).contains(&syncs.get()), "{} syncs", syncs.get());
}

#[test]
fn a_clock_that_jumps_ahead_expires_no_lite_topic() {
    let world = world(
        "minLiteTTl=60000\nliteTtlCheckInterval=10000\n",
        ",+lite.topic.expiration=5",
        "",
    );
    assert_ok(&send(&world, "a", "unconsumed"));
    world.simulation.shift_wall_clock(world.broker, 24 * 3_600_000);
    world.run_for(4 * 60);
    assert_eq!(end_of(&world, "a"), 1);
    world.run_for(90);
    assert_eq!(end_of(&world, "a"), 0);
}

#[test]
fn exceeded_quotas_and_unbound_groups_get_distinct_response_codes() {
    let lines = "maxLiteSubscriptionCount=2\nenableLmqQuota=true\nmaxLmqConsumeQueueNum=1\n";
    let world = world(lines, "", "");
    assert_ok(&subscribe(&world, "c", "PARTIAL_ADD", r#""a","b""#));
    let refused = subscribe(&world, "d", "PARTIAL_ADD", r#""a""#);
    assert_eq!(refused.code(), ResponseCode::LITE_SUBSCRIPTION_QUOTA_EXCEEDED);
    assert_ok(&send(&world, "a", "1"));
    assert_ok(&send(&world, "a", "2"));
    assert_eq!(send(&world, "b", "1").code(), ResponseCode::LMQ_QUOTA_EXCEEDED);
    assert_eq!(send(&world, "a b", "1").code(), ResponseCode::MESSAGE_ILLEGAL);
    let (code, _) = pop(&world, "c", &[("consumerGroup", "h")]);
    assert_eq!(code, ResponseCode::INVALID_PARAMETER);

    let (_, got) = pop(&world, "c", &[("maxMsgNum", "1")]);
    acknowledge(&world, &got[0]);
    let response = world.request(RequestCode::GET_LITE_GROUP_INFO, &[("group", "g"), ("topK", "5")], b"");
    assert_ok(&response);
    let info: GetLiteGroupInfoResponseBody = from_slice(response.0.body()).unwrap();
    let names: Vec<_> = info
        .lag_count_top_k
        .iter()
        .map(|lag| (&*lag.lite_topic, lag.lag_count))
        .collect();
    assert_eq!((info.total_lag_count, names), (1, vec![("a", 1)]));
}

#[test]
fn one_list_acknowledges_the_messages_of_several_lite_topics() {
    let world = world("", "", "");
    assert_ok(&subscribe(&world, "c", "COMPLETE_ADD", r#""a","b""#));
    for lite_topic in ["a", "b", "a"] {
        assert_ok(&send(&world, lite_topic, "m"));
    }
    let mut body = String::new();
    for message in pop(&world, "c", &[]).1 {
        push_line(&mut body, Some(&message.lite_topic), &message.receipt);
    }
    assert_eq!(body.lines().count(), 3);
    let response = world.request(
        RequestCode::ACK_RECEIPTS,
        &[("consumerGroup", "g"), ("topic", "P")],
        body.as_bytes(),
    );
    assert_eq!(response.0.body(), "[]");
    world.run_for(15);
    assert!(pop(&world, "c", &[]).1.is_empty());
}

#[test]
fn a_notification_reports_the_messages_of_a_lite_client_without_consuming_them() {
    // The group's other notifications run on another core than the one with its subscriptions.
    let world = with_topic_and_group(World::on_cores(2, "cores=2\n", &[]), "", "");
    assert_ok(&subscribe(&world, "c", "PARTIAL_ADD", r#""a""#));
    let fields = |poll_time| {
        [
            ("topic", "P"),
            ("consumerGroup", "g"),
            ("queueId", "-1"),
            ("bornTime", "1"),
            ("pollTime", poll_time),
            ("isLiteConsumer", "true"),
            ("clientId", "c"),
        ]
    };
    let has_message = |response: Response| response.0.ext().get("hasMsg").unwrap().to_cow() == "true";
    let peek = || has_message(world.request(RequestCode::NOTIFICATION, &fields("0"), b""));
    assert_ok(&send(&world, "other", "0"));
    for body in ["1", "2"] {
        assert!(pop(&world, "c", &[]).1.is_empty() && !peek());
        let held = world.start_request(RequestCode::NOTIFICATION, &fields("20000"));
        world.run_for(1);
        assert!(held.borrow().is_none());
        assert_ok(&send(&world, "a", body));
        world.run_for(1);
        assert!(has_message(held.take().unwrap()) && peek());
        assert_eq!(texts(&pop(&world, "c", &[]).1), [format!("a {body} 0")]);
        assert!(!peek(), "the message is in flight");
        world.run_for(11);
        assert!(peek(), "the message is due again");
        acknowledge(&world, &pop(&world, "c", &[]).1[0]);
    }
}
