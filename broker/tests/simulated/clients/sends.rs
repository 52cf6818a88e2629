//! Sends that RocketMQ accepts, and the phrases of its rejections.

use crate::admin::{create_topic, ok};
use crate::pending_messages::{COMMIT, bodies, end, half};
use crate::pop::pop;
use crate::world::{Response, World};
use bytes::BytesMut;
use protocol::message::batch::{BatchItem, put_item};
use protocol::message::properties::names;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

fn send_batch(world: &World, bodies: &[&str]) -> Response {
    send_batch_with(world, bodies, "", "0")
}

fn send_batch_with(world: &World, bodies: &[&str], properties: &str, sys_flag: &str) -> Response {
    let mut batch = BytesMut::new();
    for body in bodies {
        let item = BatchItem {
            flag: 0,
            body: body.as_bytes(),
            properties: properties.into(),
        };
        put_item(&mut batch, &item).unwrap();
    }
    let fields = [
        ("a", "p"),
        ("b", "T"),
        ("c", "TBW102"),
        ("d", "1"),
        ("e", "0"),
        ("f", sys_flag),
        ("g", "1"),
        ("h", "0"),
    ];
    world.request(RequestCode::SEND_BATCH_MESSAGE, &fields, &batch)
}

pub(super) fn make_read_only(world: &World, topic: &str) {
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "1"),
        ("writeQueueNums", "1"),
        ("perm", "4"),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
    ];
    ok(world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b""));
}

#[test]
fn a_read_only_topic_stores_every_kind_of_message_from_producers_with_an_old_route() {
    let world = World::new("", &[]);
    make_read_only(&world, "T");
    ok(world.send("T", 0, b"single"));
    ok(send_batch(&world, &["batch"]));
    ok(end(&world, &half(&world, "T", 0, "", "half"), "p", COMMIT));
    ok(world.send_with("T", 0, "TIMER_DELAY_SEC\u{1}1\u{2}", b"timer"));
    world.run_for(2);
    assert_eq!(bodies(&world, "T", 0), ["single", "batch", "half", "timer"]);
    // A rejected send-back loses nothing, because the consumer keeps the message.
    make_read_only(&world, "%RETRY%g");
    let fields = [("offset", "0"), ("group", "g"), ("delayLevel", "0")];
    let sent_back = world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b"");
    assert_eq!(sent_back.code(), ResponseCode::NO_PERMISSION);
}

#[test]
fn a_batch_queue_topic_gives_each_message_its_own_offset() {
    let world = World::new("", &[]);
    create_topic(&world, "T", 1, "+queue.type=BatchCQ");
    ok(send_batch(&world, &["a", "b", "c"]));
    assert_eq!(ok(world.send("T", 0, b"d")).number("queueOffset"), 3);
    assert_eq!(bodies(&world, "T", 0), ["a", "b", "c", "d"]);
    assert_eq!(pop(&world, &[]).1.len(), 4);
}

#[test]
fn the_consumers_of_an_lmq_find_their_offset_in_the_properties() {
    let world = World::new("enableLmq=true\nenableMultiDispatch=true\n", &[]);
    for lmqs in ["%LMQ%a,", "%LMQ%b,%LMQ%a,"] {
        ok(world.send_with("T", 0, &format!("INNER_MULTI_DISPATCH\u{1}{lmqs}\u{2}"), b"x"));
    }
    for response in [world.pull("g", "%LMQ%a", 0, 0), pop(&world, &[("topic", "%LMQ%a")]).0] {
        let pairs = Records::new(response.0.body()).map(|record| {
            let record = record.unwrap();
            assert_eq!(record.topic, "T");
            [names::INNER_MULTI_DISPATCH, names::INNER_MULTI_QUEUE_OFFSET].map(|name| record.property(name).unwrap())
        });
        assert_eq!(pairs.collect::<Vec<_>>(), [["%LMQ%a", "0"], ["%LMQ%b,%LMQ%a", "-1,1"]]);
    }
}

#[test]
fn rejections_contain_the_phrases_of_rocketmq() {
    let world = World::with_slave("maxMessageSize=1024\nautoCreateSubscriptionGroup=false\n", "");
    create_topic(&world, "C", 1, "+cleanup.policy=COMPACTION");
    crate::admin::create_group(&world, "g");
    let too_large = "the message is illegal, maybe msg body or properties length not matched";
    let mut rejections = vec![
        (world.send("C", 0, &[0; 1025]), too_large),
        (
            world.send_with("C", 0, &format!("k\u{1}{}\u{2}", "v".repeat(32_760)), b"x"),
            too_large,
        ),
        (world.send("C", 0, b"x"), "Required message key is missing"),
        (
            world.pull_registered("g", "C", 0, 0),
            "the consumer's group info not exist",
        ),
        (world.pull("h", "C", 0, 0), "subscription group [h] does not exist"),
        (world.send("%RETRY%h", 0, b"x"), "subscription group not exist, h"),
    ];
    world.use_slave();
    rejections.push((
        world.send_with("C", 0, "KEYS\u{1}k\u{2}", b"x"),
        "service not available now",
    ));
    for (response, phrase) in rejections {
        assert!(response.remark().contains(phrase), "{}", response.remark());
    }
}

#[test]
fn a_batch_can_forward_committed_messages_but_cannot_begin_a_transaction() {
    let world = World::new("", &[]);
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}";
    ok(send_batch_with(&world, &["one", "two"], properties, "0"));
    let prepared = send_batch_with(&world, &["half"], properties, "4");
    assert_eq!(prepared.code(), ResponseCode::MESSAGE_ILLEGAL);
    assert_eq!(bodies(&world, "T", 0), ["one", "two"]);
}
