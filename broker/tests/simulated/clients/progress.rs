//! Admin requests that read or reset the progress of consumer groups.

use super::consumer;
use crate::admin::{create_group, create_topic, ok};
use crate::world::World;
use metadata::backlog::{GroupBacklog, LmqLag};
use protocol::body::from_slice;
use protocol::body::heartbeat::{ConsumerData, MessageModel};
use protocol::body::offset::{QueryConsumeTimeSpanBody, QueryCorrectionOffsetBody};
use protocol::message::id::OffsetMessageId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

/// A world whose topic T has one queue with five messages, a second apart.
fn with_messages() -> World {
    let world = World::new("", &[]);
    create_topic(&world, "T", 1, "");
    for _message in 0..5 {
        ok(world.send("T", 0, b"x"));
        world.run_for(1);
    }
    world
}

#[test]
fn a_reset_is_sent_to_broadcasting_consumers_and_redirects_the_pulls_of_others() {
    for message_model in [MessageModel::Broadcasting, MessageModel::Clustering] {
        let world = with_messages();
        ok(world.heartbeat(ConsumerData {
            message_model,
            ..consumer("g", "T", "*")
        }));
        let fields = [("group", "g"), ("topic", "T"), ("timestamp", "0"), ("isForce", "true")];
        ok(world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b""));
        let pulled = world.pull_registered("g", "T", 0, 5).code();
        if message_model == MessageModel::Broadcasting {
            let reset = r#"reset: {"offsetTable":{{"brokerName":"broker-a","queueId":0,"topic":"T"}:0}}"#;
            assert_eq!(
                (world.checks(), pulled),
                (vec![reset.to_owned()], ResponseCode::PULL_NOT_FOUND)
            );
        } else {
            assert_eq!((world.checks(), pulled), (vec![], ResponseCode::PULL_OFFSET_MOVED));
        }
    }
}

#[test]
fn a_correction_is_the_lowest_offset_of_the_groups_that_are_not_filtered() {
    let world = with_messages();
    for (group, offset) in [("slow", 1), ("middle", 3), ("fast", 5)] {
        create_group(&world, group);
        ok(world.commit(group, "T", 0, offset));
    }
    let correction = |compared, filtered| {
        let fields = [("topic", "T"), ("compareGroup", compared), ("filterGroups", filtered)];
        let response = ok(world.request(RequestCode::QUERY_CORRECTION_OFFSET, &fields, b""));
        from_slice::<QueryCorrectionOffsetBody>(response.0.body())
            .unwrap()
            .correction_offsets[&0]
    };
    assert_eq!(correction("fast", ""), 1);
    assert_eq!(correction("fast", "slow"), 3);
    assert_eq!(correction("new", "slow,middle"), 5);
    assert_eq!(correction("slow", "slow"), i64::MAX);
    assert_eq!(correction("fast", ""), 1, "the offsets of filtered groups remain");
}

#[test]
fn the_delay_of_a_group_is_the_age_of_its_next_message() {
    let world = with_messages();
    create_group(&world, "g");
    let span = || {
        let fields = [("topic", "T"), ("group", "g")];
        let response = ok(world.request(RequestCode::QUERY_CONSUME_TIME_SPAN, &fields, b""));
        let body: QueryConsumeTimeSpanBody = from_slice(response.0.body()).unwrap();
        let span = &body.consume_time_span_set[0];
        (
            (span.consume_time_stamp - span.min_time_stamp) / 1000,
            span.delay_time / 1000,
        )
    };
    assert_eq!(span(), (0, 5), "a group without an offset has consumed nothing");
    ok(world.commit("g", "T", 0, 3));
    assert_eq!(span(), (2, 2));
    ok(world.commit("g", "T", 0, 5));
    assert_eq!(span(), (4, 0));
}

#[test]
fn an_online_group_without_offsets_is_listed_for_doctor_unless_it_broadcasts() {
    let world = with_messages();
    ok(world.heartbeat(consumer("g", "T", "*")));
    ok(world.heartbeat(ConsumerData {
        message_model: MessageModel::Broadcasting,
        ..consumer("all", "T", "*")
    }));
    let listed: LmqLag = from_slice(ok(world.request(RequestCode::GET_LMQ_LAG, &[], b"")).0.body()).unwrap();
    assert_eq!(Vec::from_iter(listed.keys()), ["g"]);
    assert!(listed["g"].is_empty());
}

#[test]
fn a_backlog_includes_redelivered_dead_letters_before_the_next_pop() {
    let world = with_messages();
    ok(world.heartbeat(consumer("g", "T", "*")));
    create_topic(&world, "%RETRY%g+T", 1, "");
    ok(world.send("%RETRY%g+T", 0, b"x"));
    let response = ok(world.request(RequestCode::GET_GROUP_BACKLOG, &[("consumerGroup", "g")], b""));
    let backlog: GroupBacklog = from_slice(response.0.body()).unwrap();
    assert_eq!(backlog.queues.iter().map(|queue| queue.lag).sum::<i64>(), 6);
    assert!(backlog.queues.iter().all(|queue| queue.is_lag_contiguous));
}

#[test]
fn a_backlog_counts_the_messages_that_were_sent_back() {
    let world = with_messages();
    ok(world.heartbeat(consumer("g", "T", "*")));
    let sent = ok(world.send("T", 0, b"poison"));
    let id = sent.0.ext().get("msgId").unwrap().into_cow();
    let offset = OffsetMessageId::decode(&id)
        .unwrap()
        .physical_offset
        .to_wire()
        .to_string();
    let fields = [
        ("offset", &*offset),
        ("group", "g"),
        ("delayLevel", "0"),
        ("originTopic", "T"),
    ];
    ok(world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b""));
    world.run_for(30);
    let response = ok(world.request(RequestCode::GET_GROUP_BACKLOG, &[("consumerGroup", "g")], b""));
    let backlog: GroupBacklog = from_slice(response.0.body()).unwrap();
    assert_eq!(backlog.sent_back, 1);
}
