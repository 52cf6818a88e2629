//! SQL92 filters: in pulls and by heartbeat, while a pull is held, for messages that are tried again; and what is refused.

use crate::world::{Answer, World};
use protocol::body::from_slice;
use protocol::body::heartbeat::{CheckClientRequestBody, ConsumerData};
use protocol::body::stats::QueryConsumeQueueResponseBody;
use protocol::body::subscription::{SQL92, SubscriptionData};
use protocol::body::to_java_json;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const ON: &str = "enablePropertyFilter=true\n";

fn subscription(topic: &str, expression: &str, sub_version: i64) -> SubscriptionData {
    SubscriptionData {
        topic: topic.to_owned(),
        sub_string: expression.to_owned(),
        expression_type: SQL92.to_owned(),
        sub_version,
        ..SubscriptionData::default()
    }
}

fn consumer(group: &str, subscriptions: &[SubscriptionData]) -> ConsumerData {
    ConsumerData {
        group_name: group.to_owned(),
        subscription_data_set: subscriptions.to_vec(),
        ..ConsumerData::default()
    }
}

/// Sends one message for each of these amounts.
fn send_amounts(world: &World, topic: &str, amounts: &[&str]) {
    for amount in amounts {
        let sent = world.send_with(topic, 0, &format!("amount\u{1}{amount}\u{2}"), amount.as_bytes());
        assert_eq!(sent.code(), ResponseCode::SUCCESS, "{}", sent.remark());
    }
}

fn bodies(answer: &Answer) -> Vec<String> {
    Records::new(answer.0.body())
        .map(|record| String::from_utf8(record.unwrap().body.to_vec()).unwrap())
        .collect()
}

fn pull_sql(world: &World, expression: &str, offset: i64) -> Answer {
    let more = [
        ("sysFlag", "4"),
        ("subscription", expression),
        ("expressionType", SQL92),
    ];
    world.pull_with("g", "T", (0, offset), &more)
}

#[test]
fn a_pull_gets_what_its_expression_wants() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5", "50", "500", "none"]);
    let found = pull_sql(&world, "amount > 10", 0);
    assert_eq!(
        (found.code(), bodies(&found)),
        (ResponseCode::SUCCESS, vec!["50".to_owned(), "500".to_owned()])
    );
    assert_eq!(found.number("nextBeginOffset"), 4);
    let nothing = pull_sql(&world, "amount > 1000", 0);
    assert_eq!(nothing.code(), ResponseCode::PULL_RETRY_IMMEDIATELY);
    assert_eq!(nothing.number("nextBeginOffset"), 4);

    world.heartbeat(consumer("h", &[subscription("T", "amount BETWEEN 1 AND 60", 1)]));
    let registered = |sub_version| {
        let more = [("sysFlag", "0"), ("expressionType", SQL92), ("subVersion", sub_version)];
        world.pull_with("h", "T", (0, 0), &more)
    };
    assert_eq!(bodies(&registered("1")), ["5", "50"]);
    // Nobody looks again behind an SQL filter, so an old one is not used.
    assert_eq!(registered("2").code(), ResponseCode::SUBSCRIPTION_NOT_LATEST);
}

#[test]
fn a_held_pull_is_woken_by_what_it_wants_alone() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["1"]);
    for (level, amount) in [(1, "5"), (2, "50")] {
        world.send_with(
            "T",
            0,
            &format!("DELAY\u{1}{level}\u{2}amount\u{1}{amount}\u{2}"),
            amount.as_bytes(),
        );
    }
    let more = [
        ("sysFlag", "6"),
        ("subscription", "amount > 10"),
        ("expressionType", SQL92),
        ("suspendTimeoutMillis", "15000"),
    ];
    let found = world.pull_with("g", "T", (0, 1), &more);
    assert_eq!(
        (found.code(), bodies(&found)),
        (ResponseCode::SUCCESS, vec!["50".to_owned()])
    );
    assert_eq!(found.number("nextBeginOffset"), 3);
}

#[test]
fn a_wrong_expression_is_refused_with_its_place_and_any_while_filters_are_off() {
    let check = |world: &World, expression: &str| {
        let body = CheckClientRequestBody {
            subscription_data: Some(subscription("T", expression, 1)),
            ..CheckClientRequestBody::default()
        };
        let answer = world.ask(RequestCode::CHECK_CLIENT_CONFIG, &[], &to_java_json(&body));
        (answer.code(), answer.remark())
    };
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5"]);
    assert_eq!(check(&world, "amount > 1").0, ResponseCode::SUCCESS);
    let wrong = "amount > 1 amount < 5";
    world.heartbeat(consumer("h", &[subscription("T", wrong, 1)]));
    let registered = world.pull_registered("h", "T", 0, 0);
    let pulled = pull_sql(&world, wrong, 0);
    for (code, remark) in [
        check(&world, wrong),
        (registered.code(), registered.remark()),
        (pulled.code(), pulled.remark()),
    ] {
        assert_eq!(code, ResponseCode::SUBSCRIPTION_PARSE_FAILED, "{remark}");
        assert!(remark.contains("character 12: found amount, expected AND"), "{remark}");
    }

    let world = World::new("", &[]);
    send_amounts(&world, "T", &["5"]);
    let (code, remark) = check(&world, wrong);
    let pulled = pull_sql(&world, "amount > 1", 0);
    assert_eq!(
        (code, pulled.code()),
        (ResponseCode::SYSTEM_ERROR, ResponseCode::SYSTEM_ERROR)
    );
    assert!(
        remark.contains("filter message by SQL92: enablePropertyFilter=false"),
        "{remark}"
    );
}

#[test]
fn messages_that_are_tried_again_are_filtered_if_that_is_wanted() {
    for (lines, wanted) in [(ON, 2), ("enablePropertyFilter=true\nfilterSupportRetry=true\n", 1)] {
        let world = World::new(lines, &[]);
        let retries = SubscriptionData {
            sub_version: 1,
            ..SubscriptionData::of_tags("%RETRY%g", "*").unwrap()
        };
        world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1), retries]));
        for amount in ["5", "50"] {
            let properties = format!("RETRY_TOPIC\u{1}T\u{2}amount\u{1}{amount}\u{2}");
            let sent = world.send_with("%RETRY%g", 0, &properties, b"");
            assert_eq!(sent.code(), ResponseCode::SUCCESS, "{}", sent.remark());
        }
        let found = world.pull_registered("g", "%RETRY%g", 0, 0);
        assert_eq!(bodies(&found).len(), wanted, "{lines}");
    }
}

#[test]
fn a_consume_queue_is_shown_with_what_a_group_wants_of_it() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5", "50"]);
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1)]));
    let show = |group: &str| -> QueryConsumeQueueResponseBody {
        let fields = [
            ("topic", "T"),
            ("queueId", "0"),
            ("index", "0"),
            ("count", "10"),
            ("consumerGroup", group),
        ];
        let answer = world.ask(RequestCode::QUERY_CONSUME_QUEUE, &fields, b"");
        assert_eq!(answer.code(), ResponseCode::SUCCESS, "{}", answer.remark());
        from_slice(answer.0.body()).unwrap()
    };
    let shown = show("g");
    assert_eq!(shown.subscription_data.unwrap().sub_string, "amount > 10");
    let wanted: Vec<bool> = shown.queue_data.unwrap().iter().map(|entry| entry.eval).collect();
    assert_eq!(wanted, [false, true]);
    let offline = show("nobody");
    assert_eq!(offline.subscription_data, None);
    assert_eq!(offline.filter_data.unwrap(), "nobody@T is not online!");
}

#[test]
fn a_pull_that_overtakes_its_heartbeat_gets_all_and_its_client_takes_its_tags() {
    let world = World::new("", &[]);
    world.send_tagged("T", 0, "a");
    let tags = SubscriptionData {
        sub_version: 1,
        ..SubscriptionData::of_tags("T", "b").unwrap()
    };
    world.heartbeat(consumer("g", &[tags]));
    assert_eq!(
        world.pull_registered("g", "T", 0, 0).code(),
        ResponseCode::PULL_RETRY_IMMEDIATELY
    );
    let newer = world.pull_with("g", "T", (0, 0), &[("sysFlag", "0"), ("subVersion", "2")]);
    assert_eq!((newer.code(), bodies(&newer).len()), (ResponseCode::SUCCESS, 1));
}

#[test]
fn a_held_pull_hears_that_its_group_wants_something_else() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5"]);
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1)]));
    let held = world.hold_registered("g", "T", 1);
    // The same again is no change.
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 2)]));
    world.run_for(1);
    assert!(held.borrow().is_none());
    world.heartbeat(consumer("g", &[subscription("T", "amount > 1", 3)]));
    world.run_for(1);
    let answer = held.borrow_mut().take().unwrap();
    assert_eq!(answer.code(), ResponseCode::PULL_NOT_FOUND);
}
